//! A small HTTP/1.1 server for loopback, with a thread per connection. The fake system and the fault proxy use it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use anyhow::{Context, Result, ensure};
use harness::Client;

const HEAD_LINE_BYTES_MAX: u64 = 64 << 10;
const HEADERS_MAX: usize = 100;
const BODY_BYTES_MAX: usize = 64 << 20;
/// Further connections are closed at once.
const CONNECTIONS_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub method: String,
    /// Path and query.
    pub path: String,
    /// Names are in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Request {
    pub fn is_remote_write_2(&self) -> bool {
        self.headers.iter().any(|(name, value)| name == "content-type" && value.contains("write.v2"))
    }

    /// Passes the request on. The reply has the headers of remote write.
    pub fn relay(&self, client: &mut Client) -> Result<Reply> {
        let headers = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let headers = Vec::from_iter(headers.filter(|(name, _)| !["host", "content-length"].contains(name)));
        let mut response = client.request(&self.method, &self.path, &headers, &self.body)?;
        response.headers.retain(|(name, _)| name.starts_with("x-prometheus"));
        Ok(Reply { status: response.status, headers: response.headers, body: response.body })
    }
}

impl Reply {
    pub fn text(status: u16, text: &str) -> Reply {
        Reply { status, headers: Vec::new(), body: text.as_bytes().to_vec() }
    }
}

/// Handles requests. `None` closes the connection without a response.
pub type Handler = dyn Fn(&Request) -> Option<Reply> + Send + Sync;

/// The open connections of a listener, to close them from another thread.
pub(crate) struct Connections {
    ended: AtomicBool,
    streams: Mutex<Vec<Weak<TcpStream>>>,
}

impl Connections {
    pub(crate) fn new() -> Arc<Connections> {
        Arc::new(Connections { ended: AtomicBool::new(false), streams: Mutex::default() })
    }

    /// Adds a connection. It is forgotten when the returned value is dropped.
    pub(crate) fn add(&self, stream: TcpStream) -> Arc<TcpStream> {
        let stream = Arc::new(stream);
        let mut streams = self.streams.lock().expect("nothing panics while it holds the list");
        streams.retain(|stream| stream.strong_count() > 0);
        streams.push(Arc::downgrade(&stream));
        stream
    }

    pub(crate) fn is_ended(&self) -> bool {
        self.ended.load(Ordering::SeqCst)
    }

    /// Closes all connections.
    pub(crate) fn close_all(&self) {
        let streams = self.streams.lock().expect("nothing panics while it holds the list");
        for stream in streams.iter().filter_map(Weak::upgrade) {
            // Fails if the other side has closed it.
            stream.shutdown(Shutdown::Both).ok();
        }
    }

    /// Stops the thread that accepts at `address`, and closes all connections.
    pub(crate) fn end(&self, address: SocketAddr) {
        self.ended.store(true, Ordering::SeqCst);
        // Wakes the accepting thread. Fails if that has ended.
        TcpStream::connect(address).ok();
        self.close_all();
    }
}

/// Runs until it is dropped.
pub struct Server {
    address: SocketAddr,
    connections: Arc<Connections>,
}

impl Server {
    /// Listens on a free port of 127.0.0.1.
    pub fn start(handler: Arc<Handler>) -> Result<Server> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).context("listen on 127.0.0.1")?;
        let address = listener.local_addr().context("the address that it listens on")?;
        let connections = Connections::new();
        let shared = connections.clone();
        std::thread::spawn(move || accept(&listener, &shared, &handler));
        Ok(Server { address, connections })
    }

    /// host:port.
    pub fn address(&self) -> String {
        self.address.to_string()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.connections.end(self.address);
    }
}

fn accept(listener: &TcpListener, connections: &Arc<Connections>, handler: &Arc<Handler>) {
    let running = Arc::new(());
    for stream in listener.incoming() {
        if connections.is_ended() {
            break;
        }
        let (Ok(stream), true) = (stream, Arc::strong_count(&running) <= CONNECTIONS_MAX) else { continue };
        let stream = connections.add(stream);
        let handler = handler.clone();
        let ticket = running.clone();
        std::thread::spawn(move || {
            // The client notices a broken connection.
            serve(&stream, &*handler).ok();
            drop(ticket);
        });
    }
}

fn serve(stream: &TcpStream, handler: &Handler) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream);
    let mut writer = stream;
    while let Some(request) = read_request(&mut reader)? {
        let Some(reply) = handler(&request) else { break };
        // A response with status 204 has no length.
        let length =
            if reply.status == 204 { String::new() } else { format!("Content-Length: {}\r\n", reply.body.len()) };
        let headers: String =
            reply.headers.iter().flat_map(|(name, value)| [name.as_str(), ": ", value, "\r\n"]).collect();
        write!(writer, "HTTP/1.1 {} .\r\n{headers}{length}\r\n", reply.status)?;
        if reply.status != 204 {
            writer.write_all(&reply.body)?;
        }
    }
    writer.shutdown(Shutdown::Both).context("close a connection")
}

/// The next request, or `None` if the client has closed the connection.
fn read_request(reader: &mut impl BufRead) -> Result<Option<Request>> {
    let first = read_line(reader)?;
    if first.is_empty() {
        return Ok(None);
    }
    let mut words = first.split(' ');
    let method = words.next().unwrap_or_default();
    let path = words.next().context("a request without a path")?;
    let mut headers = Vec::new();
    let mut length = 0;
    loop {
        let line = read_line(reader)?;
        let Some((name, value)) = line.split_once(':') else {
            ensure!(line.is_empty(), "not a header: {line:?}");
            break;
        };
        ensure!(headers.len() < HEADERS_MAX, "more than {HEADERS_MAX} headers");
        let name = name.to_ascii_lowercase();
        let value = value.trim().to_string();
        if name == "content-length" {
            length = value.parse::<usize>().context("content-length")?;
        }
        headers.push((name, value));
    }
    ensure!(length <= BODY_BYTES_MAX, "a body of {length} bytes");
    let mut body = vec![0; length];
    reader.read_exact(&mut body).context("read a body")?;
    Ok(Some(Request { method: method.to_string(), path: path.to_string(), headers, body }))
}

/// A line without its end. Empty at the end of the stream, too.
fn read_line(reader: &mut impl BufRead) -> Result<String> {
    let mut line = String::new();
    reader.take(HEAD_LINE_BYTES_MAX).read_line(&mut line).context("read a line")?;
    line.truncate(line.trim_end().len());
    Ok(line)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn requests_of_one_connection_are_answered_in_turn() {
        let handler = |request: &Request| match request.path.as_str() {
            "/none" => Some(Reply::text(204, "")),
            "/close" => None,
            _ => Some(Reply { status: 200, headers: Vec::new(), body: request.body.clone() }),
        };
        let server = Server::start(Arc::new(handler)).unwrap();
        let mut client = Client::new(&server.address(), Duration::from_secs(10));
        for text in ["one", "", "three"] {
            let reply = client.request("POST", "/echo", &[], text.as_bytes()).unwrap();
            assert_eq!((reply.status, reply.body), (200, text.as_bytes().to_vec()));
            assert_eq!(client.get("/none").unwrap().status, 204);
        }
        assert!(client.get("/close").is_err());
        assert_eq!(client.get("/").unwrap().status, 200);
        let address = server.address();
        drop(server);
        assert!(client.get("/").is_err(), "{address} still answers");
    }
}
