//! A request, which a client need not finish.

use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use anyhow::Result;
use harness::{Client, Response};

use super::site::{GREEDY, Site};
use crate::cluster::PATIENCE;
use crate::wait;

/// An unfinished upload also ends where the server reads nothing for this long.
const STALL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct Request {
    method: &'static str,
    /// Below `/thanos.`, it goes to the listener of StoreAPI.
    target: String,
    headers: Vec<(&'static str, &'static str)>,
    body: Vec<u8>,
    ending: Ending,
    /// It names no tenant.
    is_of_operator: bool,
}

#[derive(Clone, Copy, Debug)]
enum Ending {
    Complete,
    /// This many connections send all but the last byte.
    Unfinished(usize),
    /// It is repeated while the response has this text.
    While(&'static str),
}

impl Request {
    pub fn get(target: &str) -> Request {
        Request { method: "GET", headers: Vec::new(), ..Request::post(target, "", "") }
    }

    pub fn post(target: &str, content_type: &'static str, body: impl Into<Vec<u8>>) -> Request {
        let headers = vec![("Content-Type", content_type)];
        Request {
            method: "POST",
            target: target.to_owned(),
            headers,
            body: body.into(),
            ending: Ending::Complete,
            is_of_operator: false,
        }
    }

    pub fn by_operator(self) -> Request {
        Request { is_of_operator: true, ..self }
    }

    pub fn with_header(mut self, name: &'static str, value: &'static str) -> Request {
        self.headers.push((name, value));
        self
    }

    pub fn unfinished(self, connections: usize) -> Request {
        Request { ending: Ending::Unfinished(connections), ..self }
    }

    pub fn repeated_while(self, text: &'static str) -> Request {
        Request { ending: Ending::While(text), ..self }
    }

    /// The request without its repetitions.
    pub fn once(self) -> Request {
        if matches!(self.ending, Ending::While(_)) { Request { ending: Ending::Complete, ..self } } else { self }
    }

    /// Sends it as the greedy tenant. An unfinished request has no response, and adds its connections to `open`.
    pub fn send(&self, site: &Site, open: &mut Vec<TcpStream>) -> Result<Option<Response>> {
        let address = if self.target.starts_with("/thanos.") { site.store_api.clone() } else { site.setup.address() };
        let client = Client::new(&address, PATIENCE);
        let mut client = if self.is_of_operator {
            client.with_default_token(Some(crate::operator::TOKEN))
        } else {
            client.with_header("X-Scope-OrgID", GREEDY)
        };
        let mut send = || client.request(self.method, &self.target, &self.headers, &self.body);
        match self.ending {
            Ending::Complete => send().map(Some),
            Ending::While(text) => wait::until(&format!("{} without {text}", self.target), PATIENCE, || {
                std::thread::sleep(Duration::from_millis(200));
                Ok(Some(send()?).filter(|response| !String::from_utf8_lossy(&response.body).contains(text)))
            })
            .map(Some),
            Ending::Unfinished(connections) => {
                open.extend((0..connections).map_while(|_| self.begin(&address).ok()));
                Ok(None)
            }
        }
    }

    fn begin(&self, address: &str) -> std::io::Result<TcpStream> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_write_timeout(Some(STALL))?;
        let headers = String::from_iter(self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        let start = format!("{} {} HTTP/1.1\r\nHost: {address}\r\nX-Scope-OrgID: {GREEDY}", self.method, self.target);
        let head = format!("{start}\r\n{headers}Content-Length: {}\r\n\r\n", self.body.len() + 1);
        stream.write_all(head.as_bytes())?;
        stream.write_all(&self.body)?;
        Ok(stream)
    }
}
