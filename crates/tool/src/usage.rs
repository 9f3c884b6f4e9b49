//! `narthex tool usage`: prints the response of `/api/v1/status/usage`.

use std::fmt::{self, Write};

use model::TimestampMs;
use sample_transfer::Connection;
use serde::Deserialize;
use usage::{MetricReport, SelectorReport, UsageReport, UsageState};

const RESPONSE_BYTES_MAX: usize = 256 << 20;

pub struct UsageRequest<'a> {
    pub metric: Option<&'a str>,
    pub labels: &'a [String],
    pub limit: usize,
    pub since: Option<TimestampMs>,
}

#[derive(Debug, thiserror::Error)]
pub enum UsageError {
    #[error("{0} records no usage; it must be one process or a querier, as new as this binary")]
    NotServed(String),
    #[error(transparent)]
    Request(#[from] sample_transfer::Error),
    #[error("read the response of the server")]
    Response(#[from] serde_json::Error),
    #[error("the metric {0:?} has no recent series")]
    NoMetric(String),
}

#[derive(Deserialize)]
struct Envelope {
    data: UsageReport,
    #[serde(default)]
    warnings: Vec<String>,
}

impl UsageRequest<'_> {
    /// Returns the text, and the server's warnings.
    pub fn run(&self, connection: &Connection) -> Result<(String, Vec<String>), UsageError> {
        let response = match connection.get(&self.path()) {
            Err(sample_transfer::Error::Rejected { status: 404, .. }) => {
                return Err(UsageError::NotServed(connection.name()));
            }
            response => response?,
        };
        let Envelope { data: report, warnings } = serde_json::from_slice(&response.read(RESPONSE_BYTES_MAX)?)?;
        if let Some(metric) = self.metric.filter(|_| report.metrics.is_empty()) {
            return Err(UsageError::NoMetric(metric.to_owned()));
        }
        let mut text = String::new();
        write_report(&mut text, &report, self.metric.is_some()).expect("a String takes every write");
        Ok((text, warnings))
    }

    fn path(&self) -> String {
        let mut path = format!("/api/v1/status/usage?limit={}", self.limit);
        let since = self.since.map(model::date::format_seconds);
        let labels = self.labels.iter().map(|label| ("label", Some(label.as_str())));
        for (name, value) in [("since", since.as_deref()), ("metric", self.metric)].into_iter().chain(labels) {
            if let Some(value) = value {
                path += &format!("&{name}={}", model::percent::escape_query(value));
            }
        }
        path
    }
}

fn write_report(out: &mut String, report: &UsageReport, has_details: bool) -> fmt::Result {
    writeln!(
        out,
        "{} of {} metrics, with {} of {} series, were not queried since {}, {}.\n",
        report.unused_metric_count,
        report.metric_count,
        report.unused_series_count,
        report.series_count,
        model::date::format_seconds(TimestampMs(report.since)),
        report.reason_text
    )?;
    writeln!(out, "{:>10} {:>10} {:>12}  {:20}  METRIC", "CAN SAVE", "SERIES", "BYTES", "LAST USED")?;
    for metric in &report.metrics {
        let MetricReport { saved_series, series, bytes, .. } = metric;
        let last_used = metric.last_used.map_or("-".to_owned(), |at| model::date::format_seconds(TimestampMs(at)));
        let name = printable(&metric.name);
        writeln!(out, "{saved_series:>10} {series:>10} {bytes:>12}  {last_used:20}  {name}{}", finding(metric))?;
        if has_details {
            write_details(out, metric)?;
        }
    }
    if report.unnamed_count > 0 {
        writeln!(out, "\nSelectors without a metric name, which may read any of these ({}):", report.unnamed_count)?;
        report.unnamed.iter().try_for_each(|selector| write_selector(out, selector))?;
    }
    if !has_details && report.metrics.iter().any(|metric| !metric.lines.is_empty()) {
        writeln!(out, "\nAdd the name of a metric to this command for the lines to copy.")?;
    }
    Ok(())
}

fn finding(metric: &MetricReport) -> String {
    let unused = metric.labels.iter().filter(|label| label.is_summed && !label.is_used);
    let unused = Vec::from_iter(unused.map(|label| printable(&label.name))).join(", ");
    match metric.state {
        UsageState::Used if metric.is_perhaps_used => " (perhaps used)".to_owned(),
        UsageState::Used if unused.is_empty() => String::new(),
        UsageState::Used => format!(" (unused labels: {unused})"),
        UsageState::Unused => " (unused)".to_owned(),
        UsageState::SentOn => " (sent on by remote_write)".to_owned(),
        UsageState::Unknown => " (use unknown)".to_owned(),
    }
}

fn write_details(out: &mut String, metric: &MetricReport) -> fmt::Result {
    if !metric.labels.is_empty() {
        writeln!(out, "\nLabels:")?;
    }
    for label in &metric.labels {
        let state = if label.is_used { "used" } else { "unused" };
        writeln!(out, "  {}: {state}, values: {}", printable(&label.name), label.values)?;
    }
    if !metric.selectors.is_empty() {
        writeln!(out, "\nSelectors:")?;
    }
    metric.selectors.iter().try_for_each(|selector| write_selector(out, selector))?;
    metric.lines.iter().try_for_each(|lines| write!(out, "\n# {}\n{}", lines.help, lines.yaml))
}

fn write_selector(out: &mut String, used: &SelectorReport) -> fmt::Result {
    let selector = if used.selector.is_empty() { "(of a request for several tenants)" } else { &used.selector };
    write!(
        out,
        "  {}  {:11} {:>8}x  {selector}",
        model::date::format_seconds(TimestampMs(used.last_used)),
        used.source.as_str(),
        used.count
    )?;
    if let Some(days) = used.needed_days {
        write!(out, " (needs {days}d)")?;
    }
    if !used.loses.is_empty() {
        write!(out, " (would lose {})", printable(&used.loses.join(", ")))?;
    }
    writeln!(out)
}

/// Senders choose the names, and must not control the terminal.
pub(crate) fn printable(name: &str) -> String {
    if name.contains(char::is_control) { promql::quoted(name.as_bytes()) } else { name.to_owned() }
}
