//! `narthex tool preview`: the command line.

use std::io;

use clap::{Args, Subcommand, ValueEnum};
use model::TimestampMs;
use process::clock;
use promql::ParseOptions;
use rules::LoadOptions;
use tool::preview_rules::PreviewRules;
use tool::{CommandOutcome, Console};

use super::connection::{ConnectionFlags, QUERY_TIMEOUT};

#[derive(Subcommand, Debug, Clone)]
pub(super) enum Preview {
    /// Shows how often each alert in the rule files would have fired, compared with the loaded rule of the same name.
    Rules(RulesFlags),
}

#[derive(Args, Debug, Clone)]
pub(super) struct RulesFlags {
    /// The rule files.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<String>,
    /// The server: one process, or a querier.
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    url: String,
    /// The start of the range: -30d, 2026-01-31, an RFC 3339 time, or Unix seconds.
    #[arg(long = "start", value_name = "TIME", default_value = "-7d", allow_hyphen_values = true, value_parser = time)]
    start: TimestampMs,
    /// The end of the range.
    #[arg(long = "end", value_name = "TIME", default_value = "now", allow_hyphen_values = true, value_parser = time)]
    end: TimestampMs,
    /// Output format. JSON also lists the episodes.
    #[arg(long = "format", short = 'o', value_name = "FORMAT", default_value = "text")]
    format: Format,
    /// Exit with code 3 if an alert would have fired more often than this.
    #[arg(long = "max-firings", value_name = "N")]
    max_firings: Option<u64>,
    #[command(flatten)]
    connection: ConnectionFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    Text,
    Json,
}

impl Preview {
    pub(super) fn run(&self, promql: ParseOptions, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let Preview::Rules(flags) = self;
        let preview = PreviewRules {
            url: flags.url.clone(),
            files: flags.files.clone(),
            load: LoadOptions { promql, ..LoadOptions::default() },
            start: flags.start,
            end: flags.end,
            prints_json: flags.format == Format::Json,
            firings_max: flags.max_firings,
        };
        flags
            .connection
            .with(&[], QUERY_TIMEOUT, console, |server, console| preview.run(&|call| server.send(call), console))
    }
}

pub(super) fn time(text: &str) -> Result<TimestampMs, sample_transfer::TimeError> {
    sample_transfer::parse_time(text, clock::now())
}
