//! `narthex demo`: a cluster of local processes that a user or a random schedule breaks, while the canary writes to it.
//!
//! The nodes are ordinary `narthex all`. The demo knows them only by their command lines, signals and HTTP API.

mod firewall;
mod nodes;
mod observer;
mod sandbox;
mod screen;
mod session;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

pub use session::run;

pub struct Options {
    /// The binary that the nodes run.
    pub binary: PathBuf,
    /// Nodes serve HTTP on the free ports from this address on.
    pub address: SocketAddr,
    /// How long random faults are injected. `None` reads commands from standard input.
    pub chaos: Option<Duration>,
    /// Fetches the status of the nodes.
    pub client: httpclient::Client,
    pub canary: canary::Options,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {0}: {1}")]
    Io(&'static str, io::Error),
    /// A command that cannot be carried out.
    #[error("{0}")]
    Rejected(String),
    #[error("{node} has ended: {last_log_line}")]
    Ended { node: String, last_log_line: String },
    #[error("the cluster is not repaired after {0:?}")]
    NotRepaired(Duration),
    #[error("the alert TargetDown still fires {0:?} after the repair")]
    NotResolved(Duration),
    #[error("the demo was stopped before the cluster was ready")]
    Stopped,
}

/// Returns a function for `map_err` that adds `action` to an I/O error.
fn failed(action: &'static str) -> impl Fn(io::Error) -> Error {
    move |error| Error::Io(action, error)
}
