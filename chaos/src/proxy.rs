//! A TCP proxy before a port. It forwards bytes, holds them back like a network partition, or refuses connections. It can
//! also hold back the bytes of some client processes only.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::owner::{self, Owners};
use crate::serve::Connections;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a stalled connection looks for a change of the mode.
const POLL: Duration = Duration::from_millis(20);
/// In each direction, so that a round trip takes 150 ms more.
const DELAY: Duration = Duration::from_millis(75);
/// Further connections are closed at once.
const CONNECTIONS_MAX: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Pass,
    /// Bytes arrive late.
    Delay,
    /// Bytes wait, as if packets were dropped. They arrive when the mode changes.
    Stall,
    /// Open connections are closed, and new ones are refused.
    Refuse,
}

/// Runs until it is dropped.
pub struct TcpProxy {
    state: Arc<State>,
    connections: Arc<Connections>,
}

struct State {
    address: SocketAddr,
    mode: AtomicU8,
    /// Client processes whose bytes wait in every mode.
    cut: Mutex<BTreeSet<String>>,
    owners: Arc<Owners>,
}

struct Connection {
    state: Arc<State>,
    client: SocketAddr,
    /// The name of the client process, once it is known.
    owner: OnceLock<String>,
}

impl Connection {
    fn is_stalled(&self) -> bool {
        if self.state.is(Mode::Stall) {
            return true;
        }
        let cut = self.state.cut().clone();
        if cut.is_empty() {
            return false;
        }
        if self.owner.get().is_none()
            && let Some(name) = self.state.owners.process_name(self.client, self.state.address)
        {
            // The thread of the other direction may have set it.
            self.owner.get_or_init(|| name);
        }
        self.owner.get().is_some_and(|name| cut.contains(name))
    }
}

impl State {
    fn is(&self, which: Mode) -> bool {
        self.mode.load(Ordering::SeqCst) == which as u8
    }

    fn cut(&self) -> std::sync::MutexGuard<'_, BTreeSet<String>> {
        self.cut.lock().expect("nothing panics while it holds the set")
    }
}

impl TcpProxy {
    /// Listens on a free port of 127.0.0.1 and forwards to `upstream` (host:port), which may start later. `owners` finds the
    /// process of a connection.
    pub fn start(upstream: &str, owners: Arc<Owners>) -> Result<TcpProxy> {
        let listener = TcpListener::bind(("127.0.0.1", harness::free_port()?)).context("listen on 127.0.0.1")?;
        let address = listener.local_addr().context("the address that it listens on")?;
        ensure!(owner::is_supported(address), "the kernel lacks sock_diag for TCP; try: modprobe tcp_diag");
        let state = Arc::new(State { address, mode: AtomicU8::new(Mode::Pass as u8), cut: Mutex::default(), owners });
        let connections = Connections::new();
        let upstream = upstream.to_string();
        let shared_state = state.clone();
        let shared_connections = connections.clone();
        std::thread::spawn(move || accept(&listener, &upstream, &shared_state, &shared_connections));
        Ok(TcpProxy { state, connections })
    }

    /// host:port.
    pub fn address(&self) -> String {
        self.state.address.to_string()
    }

    /// Holds back the bytes of a client process, on open connections too.
    pub fn cut_off(&self, name: &str) {
        self.state.cut().insert(name.to_string());
    }

    /// Reverts [`TcpProxy::cut_off`].
    pub fn restore(&self, name: &str) {
        self.state.cut().remove(name);
    }

    /// Sets the mode, for open connections too.
    pub fn set(&self, mode: Mode) {
        self.state.mode.store(mode as u8, Ordering::SeqCst);
        if mode == Mode::Refuse {
            self.connections.close_all();
        }
    }
}

impl Drop for TcpProxy {
    fn drop(&mut self) {
        self.connections.end(self.state.address);
    }
}

fn accept(listener: &TcpListener, upstream: &str, state: &Arc<State>, connections: &Arc<Connections>) {
    let running = Arc::new(());
    for stream in listener.incoming() {
        if connections.is_ended() {
            break;
        }
        let (Ok(stream), true) = (stream, Arc::strong_count(&running) <= CONNECTIONS_MAX) else { continue };
        let (Ok(client), false) = (stream.peer_addr(), state.is(Mode::Refuse)) else { continue };
        let connection = Connection { state: state.clone(), client, owner: OnceLock::new() };
        let upstream = upstream.to_string();
        let connections = connections.clone();
        let ticket = running.clone();
        std::thread::spawn(move || {
            // Both sides notice a broken connection.
            connect(stream, &upstream, &connection, &connections).ok();
            drop(ticket);
        });
    }
}

fn connect(stream: TcpStream, upstream: &str, connection: &Connection, connections: &Arc<Connections>) -> Result<()> {
    while connection.is_stalled() && !connections.is_ended() {
        std::thread::sleep(POLL);
    }
    let upstream: SocketAddr = upstream.parse().context("an address")?;
    let other = connections.add(TcpStream::connect_timeout(&upstream, CONNECT_TIMEOUT)?);
    let stream = connections.add(stream);
    for one in [&stream, &other] {
        one.set_nodelay(true)?;
    }
    std::thread::scope(|scope| {
        scope.spawn(|| copy(&other, &stream, connection, connections));
        copy(&stream, &other, connection, connections);
    });
    Ok(())
}

/// Copies bytes until one side closes, then closes both.
fn copy(mut from: &TcpStream, mut to: &TcpStream, connection: &Connection, connections: &Connections) {
    let mut buffer = vec![0; 64 << 10];
    while !connections.is_ended() {
        if connection.is_stalled() {
            std::thread::sleep(POLL);
            continue;
        }
        let length = match from.read(&mut buffer) {
            Ok(0) => break,
            Ok(length) => length,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(_) => break,
        };
        if connection.state.is(Mode::Delay) {
            std::thread::sleep(DELAY);
        }
        // The mode may have changed during the read.
        while connection.is_stalled() && !connections.is_ended() {
            std::thread::sleep(POLL);
        }
        if to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    for stream in [from, to] {
        // Fails if it is closed.
        stream.shutdown(Shutdown::Both).ok();
    }
}

#[cfg(test)]
mod tests {
    use harness::Client;

    use super::*;
    use crate::serve::{Reply, Request, Server};

    #[test]
    fn the_proxy_forwards_stalls_and_rejects() {
        let server = Server::start(Arc::new(|_: &Request| Some(Reply::text(200, "here")))).unwrap();
        let proxy = TcpProxy::start(&server.address(), Arc::default()).unwrap();
        let mut kept = Client::new(&proxy.address(), Duration::from_secs(10));
        let fresh = || Client::new(&proxy.address(), Duration::from_millis(200));
        assert_eq!(kept.get("/").unwrap().body, b"here");

        proxy.set(Mode::Delay);
        let began = std::time::Instant::now();
        assert!(kept.get("/").is_ok() && began.elapsed() >= 2 * DELAY);

        proxy.set(Mode::Stall);
        assert!(fresh().get("/").is_err(), "a new connection gets an answer");
        let waiting = std::thread::spawn(move || (kept.get("/").map(|response| response.body), kept));
        proxy.set(Mode::Pass);
        let (response, mut kept) = waiting.join().unwrap();
        assert_eq!(response.unwrap(), b"here", "bytes that waited arrive");

        proxy.set(Mode::Refuse);
        assert!(kept.get("/").is_err() && fresh().get("/").is_err());
        proxy.set(Mode::Pass);
        assert_eq!(kept.get("/").unwrap().status, 200);
    }

    #[test]
    fn only_connections_of_the_process_that_is_cut_off_wait() {
        let server = Server::start(Arc::new(|_: &Request| Some(Reply::text(200, "here")))).unwrap();
        let owners = Arc::new(Owners::default());
        let proxy = TcpProxy::start(&server.address(), owners.clone()).unwrap();
        let mut kept = Client::new(&proxy.address(), Duration::from_secs(60));
        let fresh = |patience| Client::new(&proxy.address(), Duration::from_millis(patience));
        // Connections of unknown processes do not wait.
        proxy.cut_off("this");
        assert_eq!(kept.get("/").unwrap().body, b"here");
        owners.set("this", std::process::id());
        assert!(fresh(200).get("/").is_err(), "a new connection gets an answer");
        let waiting = std::thread::spawn(move || kept.get("/").map(|response| response.body));
        proxy.restore("this");
        assert_eq!(waiting.join().unwrap().unwrap(), b"here", "bytes that waited arrive");
        proxy.cut_off("another");
        assert_eq!(fresh(60_000).get("/").unwrap().status, 200);
    }
}
