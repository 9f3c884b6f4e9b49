//! `narthex admin senders`: the command line. It calls the HTTP API, so that a single process and tenants have it, too.

use clap::Args;

use super::connection::ConnectionFlags;
use super::usage::print_response;

#[derive(Args, Debug, Clone)]
pub(crate) struct SendersFlags {
    /// The server: one process, or a querier.
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    url: String,
    #[command(flatten)]
    connection: ConnectionFlags,
}

impl SendersFlags {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let (text, warnings) = tool::senders::run(&self.connection.connect(&self.url)?)?;
        print_response(&text, &warnings)
    }
}
