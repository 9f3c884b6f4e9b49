//! `narthex tool changes`: the command line.

use std::io;

use clap::Args;
use model::TimestampMs;
use tool::changes::ChangesOptions;
use tool::{CommandOutcome, Console};

use super::connection::{ConnectionFlags, QUERY_TIMEOUT};
use super::preview::{Format, time};

#[derive(Args, Debug, Clone)]
pub(super) struct ChangesFlags {
    /// The series to compare, such as '{instance="a:9100"}'.
    #[arg(value_name = "SELECTOR")]
    selector: String,
    /// The server: one process, or a querier.
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    url: String,
    /// The start of the range: -2h, 2026-01-31, an RFC 3339 time, or Unix seconds.
    #[arg(long = "start", value_name = "TIME", default_value = "-15m", allow_hyphen_values = true, value_parser = time)]
    start: TimestampMs,
    /// The end of the range.
    #[arg(long = "end", value_name = "TIME", default_value = "now", allow_hyphen_values = true, value_parser = time)]
    end: TimestampMs,
    /// Maximum number of changes to list.
    #[arg(long = "limit", value_name = "N", default_value_t = 20)]
    limit: usize,
    /// Output format. JSON includes the curves.
    #[arg(long = "format", short = 'o', value_name = "FORMAT", default_value = "text")]
    format: Format,
    #[command(flatten)]
    connection: ConnectionFlags,
}

impl ChangesFlags {
    pub(super) fn run(&self, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let changes = ChangesOptions {
            url: self.url.clone(),
            selector: self.selector.clone(),
            start: self.start,
            end: self.end,
            limit: self.limit,
            prints_json: self.format == Format::Json,
        };
        self.connection
            .with(&[], QUERY_TIMEOUT, console, |server, console| changes.run(&|call| server.send(call), console))
    }
}
