//! `narthex tool compare`: the command line.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use clap::Args;
use compare::{Conclusion, Options, Servers};
use model::{DurationMs, MatchOp, TimestampMs};

use super::connection::ConnectionFlags;
use super::preview::{Format, time};
use crate::flags::model_duration;

#[derive(Args, Debug, Clone)]
pub(super) struct CompareFlags {
    /// Grafana dashboards and alerts, rule files, Prometheus' query log, lists with one query per line, or folders.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<String>,
    /// Narthex: one process, or a querier.
    #[arg(long = "url", value_name = "URL")]
    url: String,
    #[command(flatten)]
    connection: ConnectionFlags,
    /// The server whose results count as correct. Any Prometheus API works.
    #[arg(long = "reference", value_name = "URL")]
    reference: String,
    /// HTTP client configuration file for the reference, in the format of `http_config`.
    #[arg(long = "reference.http.config.file", value_name = "FILE")]
    reference_http_config_file: Option<PathBuf>,
    /// The tenant in the reference, sent as X-Scope-OrgID.
    #[arg(long = "reference.tenant", value_name = "NAME")]
    reference_tenant: Option<String>,
    /// A file with a token for the reference.
    #[arg(long = "reference.token-file", value_name = "FILE")]
    reference_token_file: Option<PathBuf>,
    /// The labels that the reference's series have only in Narthex, such as {cluster="eu"}, or {} for none. Default: its
    /// external labels that Narthex stores.
    #[arg(long = "match", value_name = "SELECTOR", value_parser = site_labels)]
    site_labels: Option<BTreeMap<String, String>>,
    /// Also ignore this label in results. May be repeated.
    #[arg(long = "ignore-label", value_name = "NAME", value_delimiter = ',')]
    ignored_labels: Vec<String>,
    /// The value of a dashboard variable. Repeat it for several values; $__all selects All.
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = variable)]
    variables: Vec<(String, String)>,
    /// The oldest sample that queries may read: -6h, 2026-01-31, an RFC 3339 time, or Unix seconds. Default: the oldest up
    /// that both servers have.
    #[arg(long = "start", value_name = "TIME", allow_hyphen_values = true, value_parser = time)]
    start: Option<TimestampMs>,
    /// The newest sample that queries may read. Newer ones may not have reached Narthex.
    #[arg(long = "end", value_name = "TIME", default_value = "-2m", allow_hyphen_values = true, value_parser = time)]
    end: TimestampMs,
    /// How far back the servers look for samples.
    #[arg(long = "query.lookback-delta", value_name = "DURATION", default_value = "5m", value_parser = model_duration)]
    lookback: DurationMs,
    /// By how much values may differ, such as 5% or 0.05.
    #[arg(long = "tolerance", value_name = "SHARE", default_value = "0", value_parser = share)]
    tolerance: f64,
    /// Maximum number of concurrent queries.
    #[arg(long = "concurrency", value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=64))]
    concurrency: u8,
    /// Output format. JSON lists every query.
    #[arg(long = "format", short = 'o', value_name = "FORMAT", default_value = "text")]
    format: Format,
    /// List every query, also those that are equal, empty or skipped.
    #[arg(long = "verbose")]
    verbose: bool,
    /// Also report how long the queries took on each server.
    #[arg(long = "latencies")]
    latencies: bool,
}

impl CompareFlags {
    pub(super) fn run(&self) -> anyhow::Result<ExitCode> {
        let workers: Vec<Servers> = (0..self.concurrency).map(|_| self.connect()).collect::<Result<_, _>>()?;
        let is_same_tenant = self.connection == self.reference_connection();
        let is_same_server = workers[0].narthex.name() == workers[0].reference.name();
        ensure!(!(is_same_server && is_same_tenant), "--url and --reference name the same server");
        let report = compare::run(&workers, &self.options())?;
        let mut out = io::stdout().lock();
        match self.format {
            Format::Json => writeln!(out, "{}", report.to_json())?,
            Format::Text if self.verbose => report.write_all_queries(&mut out)?,
            Format::Text => report.write_summary(&mut out)?,
        }
        match report.conclusion() {
            Conclusion::Equal => Ok(ExitCode::SUCCESS),
            Conclusion::Different => Ok(ExitCode::from(3)),
            Conclusion::Failed => bail!("some queries failed, or some files cannot be read"),
            Conclusion::NothingCompared => bail!("nothing was compared: all queries were skipped, or found no series"),
        }
    }

    fn reference_connection(&self) -> ConnectionFlags {
        ConnectionFlags {
            http_config_file: self.reference_http_config_file.clone(),
            tenant: self.reference_tenant.clone(),
            token_file: self.reference_token_file.clone(),
        }
    }

    fn connect(&self) -> anyhow::Result<Servers> {
        let reference = self.reference_connection().connect(&self.reference).context("connect to the reference")?;
        Ok(Servers { narthex: self.connection.connect(&self.url)?, reference })
    }

    fn options(&self) -> Options {
        let mut variables = BTreeMap::<String, Vec<String>>::new();
        for (name, value) in &self.variables {
            variables.entry(name.clone()).or_default().push(value.clone());
        }
        Options {
            files: self.files.clone(),
            site_labels: self.site_labels.clone(),
            ignored_labels: self.ignored_labels.iter().cloned().collect(),
            variables,
            start: self.start,
            end: self.end,
            lookback: self.lookback,
            tolerance: self.tolerance,
            reports_latencies: self.latencies,
        }
    }
}

fn site_labels(text: &str) -> anyhow::Result<BTreeMap<String, String>> {
    const EXPECTED: &str = r#"expected labels with their values, such as '{cluster="eu"}'"#;
    let matchers = promql::parse_selector(text).ok().context(EXPECTED)?;
    let is_label = |matcher: &model::Matcher| {
        matcher.op() == MatchOp::Equal && matcher.name() != model::METRIC_NAME && !matcher.value().is_empty()
    };
    ensure!(matchers.iter().all(is_label), EXPECTED);
    Ok(matchers.iter().map(|matcher| (matcher.name().to_owned(), matcher.value().to_owned())).collect())
}

fn variable(text: &str) -> anyhow::Result<(String, String)> {
    let (name, value) = text.split_once('=').context("expected NAME=VALUE")?;
    Ok((name.trim_start_matches('$').to_owned(), value.to_owned()))
}

fn share(text: &str) -> anyhow::Result<f64> {
    let share = match text.strip_suffix('%') {
        Some(percent) => percent.trim().parse::<f64>().map(|percent| percent / 100.0),
        None => text.parse(),
    };
    share.ok().filter(|share| (0.0..1.0).contains(share)).context("expected a share below 100%, such as 5% or 0.05")
}
