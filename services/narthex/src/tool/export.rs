//! `narthex tool export`: the command line.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::Context;
use backup_export::export::{Export, ExportFormat};
use clap::{ArgGroup, Args, ValueEnum};
use model::TimeRange;
use process::clock;

use super::connection::ConnectionFlags;
use super::tsdb::block_name;

#[derive(Args, Debug, Clone)]
#[command(group = ArgGroup::new("from").arg("start").required(true))]
pub(super) struct ExportFlags {
    /// Output directory, with one file or block per day. Run the same command again to resume.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// The server: one process, or a querier.
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    url: String,
    /// A selector. May be repeated. All series if absent.
    #[arg(long = "match", value_name = "SELECTOR")]
    matches: Vec<String>,
    /// Start time: -30d, 2026-01-31, an RFC 3339 time, or Unix seconds.
    #[arg(long = "start", value_name = "TIME", allow_hyphen_values = true)]
    start: Option<String>,
    /// Export only samples before this time.
    #[arg(long = "end", value_name = "TIME", default_value = "now", allow_hyphen_values = true)]
    end: String,
    /// Output format. Only blocks hold native histograms and staleness markers.
    #[arg(long = "format", value_name = "FORMAT", default_value = "parquet")]
    format: FormatFlag,
    /// Comma-separated labels that get their own CSV column.
    #[arg(long = "labels", value_name = "NAME,…", value_delimiter = ',')]
    labels: Vec<String>,
    /// Continue past time ranges in which the server has permanently lost data.
    #[arg(long = "allow-gaps")]
    allow_gaps: bool,
    #[command(flatten)]
    connection: ConnectionFlags,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FormatFlag {
    Parquet,
    Csv,
    Openmetrics,
    Blocks,
}

impl ExportFlags {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let now = clock::now();
        let start = sample_transfer::parse_time(self.start.as_deref().unwrap_or_default(), now).context("--start")?;
        let end = sample_transfer::parse_time(&self.end, now).context("--end")?;
        let export = Export {
            matches: self.matches.clone(),
            range: TimeRange { mint: start, maxt: end },
            format: match self.format {
                FormatFlag::Parquet => ExportFormat::Parquet,
                FormatFlag::Csv => ExportFormat::Csv,
                FormatFlag::Openmetrics => ExportFormat::OpenMetrics,
                FormatFlag::Blocks => ExportFormat::Blocks,
            },
            labels: self.labels.clone(),
            folder: self.folder.clone(),
            caller: self.connection.caller(),
            allows_gaps: self.allow_gaps,
            now,
        };
        let summary = export.run(&self.connection.connect(&self.url)?, &mut block_name)?;
        Ok(writeln!(io::stderr(), "{summary}")?)
    }
}
