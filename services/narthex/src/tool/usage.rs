//! `narthex tool usage`: the command line.

use std::io::{self, Write};

use anyhow::Context;
use clap::Args;
use process::clock;
use tool::usage::UsageRequest;

use super::connection::ConnectionFlags;

#[derive(Args, Debug, Clone)]
pub(super) struct UsageFlags {
    /// Shows the labels and selectors of this metric, and the configuration to copy.
    #[arg(value_name = "METRIC")]
    metric: Option<String>,
    /// The server: one process, or a querier.
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    url: String,
    /// Number of highest-cardinality metrics to list.
    #[arg(long = "limit", value_name = "N", default_value_t = 20)]
    limit: usize,
    /// Ignore usage before this time: -30d, 2026-01-31, an RFC 3339 time, or Unix seconds.
    #[arg(long = "since", value_name = "TIME", allow_hyphen_values = true)]
    since: Option<String>,
    /// Prints the sum over this label, even if it is used. May be repeated.
    #[arg(long = "label", value_name = "NAME", requires = "metric")]
    labels: Vec<String>,
    #[command(flatten)]
    connection: ConnectionFlags,
}

impl UsageFlags {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let since = self.since.as_ref().map(|text| sample_transfer::parse_time(text, clock::now())).transpose();
        let since = since.context("--since")?;
        let request = UsageRequest { metric: self.metric.as_deref(), labels: &self.labels, limit: self.limit, since };
        let (text, warnings) = request.run(&self.connection.connect(&self.url)?)?;
        print_response(&text, &warnings)
    }
}

pub(super) fn print_response(text: &str, warnings: &[String]) -> anyhow::Result<()> {
    for warning in warnings {
        writeln!(io::stderr(), "warning: {warning}")?;
    }
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => Ok(written?),
    }
}
