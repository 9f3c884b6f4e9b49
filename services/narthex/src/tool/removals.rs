//! `narthex tool removals`: the command line.

use std::io::{self, Write};

use clap::Args;

use super::connection::ConnectionFlags;

#[derive(Args, Debug, Clone)]
pub(super) struct RemovalsFlags {
    /// The server.
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    url: String,
    /// Skip the delay of all announced removals. This cannot be undone, and needs --web.enable-admin-api.
    #[arg(long = "now")]
    now: bool,
    #[command(flatten)]
    connection: ConnectionFlags,
}

impl RemovalsFlags {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let server = self.connection.connect(&self.url)?;
        let text = if self.now { tool::removals::end_wait(&server)? } else { tool::removals::list(&server)? };
        match io::stdout().write_all(text.as_bytes()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => Ok(written?),
        }
    }
}
