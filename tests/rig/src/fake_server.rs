//! An HTTP server whose pages a test chooses, to be scraped or probed.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};

/// The content type of scraped pages in protobuf.
pub const MESSAGES: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

#[derive(Clone, Debug)]
pub struct Page {
    /// As `200 OK`.
    pub status: &'static str,
    pub content_type: &'static str,
    pub body: Vec<u8>,
}

/// Starts a server that runs until the test process ends, and returns its address. `response` gets the head of a
/// request in lower case.
pub fn start(response: impl Fn(&str) -> Page + Send + Sync + 'static) -> Result<String> {
    listen(move |head, _| response(head))
}

/// The bodies of all requests that a server has got.
pub type Bodies = Arc<Mutex<Vec<Vec<u8>>>>;

/// Starts a server that responds with 200 and keeps the bodies of requests.
pub fn start_receiver() -> Result<(String, Bodies)> {
    let bodies = Bodies::default();
    let received = Arc::clone(&bodies);
    let address = listen(move |_, body| {
        received.lock().unwrap_or_else(PoisonError::into_inner).push(body.to_vec());
        Page { status: "200 OK", content_type: "text/plain", body: Vec::new() }
    })?;
    Ok((address, bodies))
}

/// As [`start`], and `response` also gets the body.
pub fn listen(response: impl Fn(&str, &[u8]) -> Page + Send + Sync + 'static) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").context("listen")?;
    let address = listener.local_addr()?.to_string();
    let response = Arc::new(response);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let response = Arc::clone(&response);
            // The client notices a broken connection.
            std::thread::spawn(move || serve(stream, &*response).ok());
        }
    });
    Ok(address)
}

fn serve(mut stream: TcpStream, response: &dyn Fn(&str, &[u8]) -> Page) -> std::io::Result<()> {
    let mut request = Vec::new();
    let mut buffer = [0; 4096];
    let end = loop {
        if let Some(at) = request.windows(4).position(|end| end == b"\r\n\r\n") {
            break at + 4;
        }
        match stream.read(&mut buffer)? {
            0 => return Ok(()),
            n => request.extend_from_slice(&buffer[..n]),
        }
    };
    let head = String::from_utf8_lossy(&request[..end]).to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length:"));
    let length = length.and_then(|length| length.trim().parse().ok()).unwrap_or(0);
    let mut sent = request.split_off(end);
    while sent.len() < length {
        match stream.read(&mut buffer)? {
            0 => return Ok(()),
            n => sent.extend_from_slice(&buffer[..n]),
        }
    }
    let Page { status, content_type, body } = response(&head, &sent);
    let length = body.len();
    let head = format!("Content-Type: {content_type}\r\nContent-Length: {length}\r\nConnection: close");
    stream.write_all(format!("HTTP/1.1 {status}\r\n{head}\r\n\r\n").as_bytes())?;
    stream.write_all(&body)
}
