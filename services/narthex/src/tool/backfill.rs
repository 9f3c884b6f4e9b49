//! `narthex tool backfill`: the command line.

use std::io;

use clap::Args;
use model::{DurationMs, TimestampMs};
use process::clock;
use promql::ParseOptions;
use rules::LoadOptions;
use tool::backfill::OnlineBackfill;
use tool::{CommandOutcome, Console};

use super::connection::ConnectionFlags;
use super::preview::time;
use crate::flags::model_duration;

#[derive(Args, Debug, Clone)]
pub(super) struct BackfillFlags {
    /// The rule files.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<String>,
    /// The server: one process, or a querier. It needs --web.enable-block-upload.
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    url: String,
    /// The start of the range: -30d, 2026-01-31, an RFC 3339 time, or Unix seconds.
    #[arg(long = "start", value_name = "TIME", required = true, allow_hyphen_values = true, value_parser = time)]
    start: TimestampMs,
    /// The end of the range.
    #[arg(long = "end", value_name = "TIME", default_value = "now", allow_hyphen_values = true, value_parser = time)]
    end: TimestampMs,
    /// Evaluation interval for groups that set none and that the server has not loaded.
    #[arg(long = "eval-interval", value_name = "DURATION", default_value = "60s", value_parser = model_duration)]
    eval_interval: DurationMs,
    /// How long to wait for an uploaded block to become queryable.
    #[arg(long = "compare-timeout", value_name = "DURATION", default_value = "2m", value_parser = model_duration)]
    compare_timeout: DurationMs,
    #[command(flatten)]
    connection: ConnectionFlags,
}

impl BackfillFlags {
    pub(super) fn run(&self, promql: ParseOptions, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        if self.eval_interval == DurationMs::ZERO {
            return console.fail("--eval-interval must not be 0");
        }
        let backfill = OnlineBackfill {
            files: self.files.clone(),
            load: LoadOptions { promql, interval: self.eval_interval, ..LoadOptions::default() },
            start: self.start,
            end: self.end,
            now: clock::now(),
            compare_timeout: self.compare_timeout.to_std(),
        };
        match self.connection.connect(&self.url) {
            Ok(server) => backfill.run(&server, console),
            Err(problem) => console.fail(format!("{problem:#}")),
        }
    }
}
