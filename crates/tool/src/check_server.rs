//! `check healthy` and `check ready`: for the health checks of containers.

use std::io;

use sample_transfer::Endpoint;

use crate::console::{CommandOutcome, Console};
use crate::query::{HttpCall, HttpSender};

/// The endpoint that is probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    Healthy,
    Ready,
}

/// Succeeds if the server at `url` responds with 200.
pub fn run(url: &str, probe: Probe, send: HttpSender<'_>, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
    let path = match probe {
        Probe::Healthy => "/-/healthy",
        Probe::Ready => "/-/ready",
    };
    let reply = match send(&HttpCall { url: Endpoint::new(url, path).with_query(""), form: None }) {
        Ok(reply) => reply,
        Err(problem) => return console.fail(problem),
    };
    let text = String::from_utf8_lossy(&reply.body);
    if reply.status != 200 {
        return console.fail(format!("check failed: URL={url}, status={}\n{text}", reply.status).trim_end());
    }
    writeln!(console.err, "  SUCCESS:  {text}").map(|()| CommandOutcome::Good)
}
