//! `narthex tool query`: the command line.

use std::io;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use model::DurationMs;
use process::clock;
use tool::query::analyze::{self, HistogramAnalysis};
use tool::query::{self, ApiQuery, PrintFormat};
use tool::{CommandOutcome, Console};

use super::connection::{ConnectionFlags, Header, QUERY_TIMEOUT, header};
use crate::flags::{duration, model_duration};

#[derive(Args, Debug, Clone)]
pub(super) struct Query {
    /// Output format.
    #[arg(long = "format", short = 'o', value_name = "FORMAT", default_value = "promql", global = true)]
    format: OutputFormat,
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    kind: QueryKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    Promql,
    Json,
}

#[derive(Subcommand, Debug, Clone)]
enum QueryKind {
    /// Runs an instant query.
    Instant(Instant),
    /// Runs a range query.
    Range(Range),
    /// Lists the series that match selectors.
    Series(Series),
    /// Lists the values of a label.
    Labels(Labels),
    /// Shows how many histogram buckets are populated.
    Analyze(Analyze),
}

#[derive(Args, Debug, Clone)]
struct Expression {
    /// The server's URL.
    #[arg(value_name = "SERVER")]
    server: String,
    #[arg(value_name = "EXPR")]
    expr: String,
    /// Extra HTTP header. May be repeated.
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = header)]
    headers: Vec<Header>,
}

#[derive(Args, Debug, Clone)]
struct Instant {
    #[command(flatten)]
    expression: Expression,
    /// Evaluation time: -2h, an RFC 3339 time, or Unix seconds. Now if absent.
    #[arg(
        long = "time",
        value_name = "TIME",
        allow_hyphen_values = true,
        default_value = "",
        hide_default_value = true
    )]
    time: String,
}

#[derive(Args, Debug, Clone)]
struct Span {
    /// Start time: -2h, an RFC 3339 time, or Unix seconds.
    #[arg(
        long = "start",
        value_name = "TIME",
        allow_hyphen_values = true,
        default_value = "",
        hide_default_value = true
    )]
    start: String,
    /// End time.
    #[arg(
        long = "end",
        value_name = "TIME",
        allow_hyphen_values = true,
        default_value = "",
        hide_default_value = true
    )]
    end: String,
}

#[derive(Args, Debug, Clone)]
struct Range {
    #[command(flatten)]
    expression: Expression,
    #[command(flatten)]
    span: Span,
    /// Query resolution step. Default: 1/250 of the range.
    #[arg(long = "step", value_name = "DURATION", value_parser = duration)]
    step: Option<Duration>,
}

#[derive(Args, Debug, Clone)]
#[group(required = true, multiple = true)]
struct Selectors {
    /// A selector. May be repeated.
    #[arg(long = "match", value_name = "SELECTOR")]
    matches: Vec<String>,
}

#[derive(Args, Debug, Clone)]
struct Series {
    /// The server's URL.
    #[arg(value_name = "SERVER")]
    server: String,
    #[command(flatten)]
    selectors: Selectors,
    #[command(flatten)]
    span: Span,
}

#[derive(Args, Debug, Clone)]
struct Labels {
    /// The server's URL.
    #[arg(value_name = "SERVER")]
    server: String,
    #[arg(value_name = "NAME")]
    name: String,
    /// A selector. May be repeated.
    #[arg(long = "match", value_name = "SELECTOR")]
    matches: Vec<String>,
    #[command(flatten)]
    span: Span,
}

#[derive(Args, Debug, Clone)]
struct Analyze {
    /// The server's URL.
    #[arg(long = "server", value_name = "URL")]
    server: String,
    /// Metric type to analyse.
    #[arg(long = "type", value_name = "TYPE", default_value = "histogram", value_parser = ["histogram"])]
    metric_type: String,
    /// How far back samples are read.
    #[arg(long = "duration", value_name = "DURATION", default_value = "1h", value_parser = model_duration)]
    duration: DurationMs,
    /// End time: -2h, an RFC 3339 time, or Unix seconds. Now if absent.
    #[arg(
        long = "time",
        value_name = "TIME",
        allow_hyphen_values = true,
        default_value = "",
        hide_default_value = true
    )]
    time: String,
    #[command(flatten)]
    selectors: Selectors,
}

impl Query {
    pub(super) fn run(&self, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let (server, headers, request): (&str, &[Header], ApiQuery) = match &self.kind {
            QueryKind::Instant(Instant { expression: Expression { server, expr, headers }, time }) => {
                (server, headers, ApiQuery::Instant { expr: expr.clone(), time: time.clone() })
            }
            QueryKind::Range(Range { expression: Expression { server, expr, headers }, span, step }) => {
                let start = span.start.clone();
                let end = span.end.clone();
                let step_seconds = step.map(|step| step.as_secs_f64());
                (server, headers, ApiQuery::Range { expr: expr.clone(), start, end, step_seconds })
            }
            QueryKind::Series(Series { server, selectors, span }) => {
                let start = span.start.clone();
                let end = span.end.clone();
                (server, &[], ApiQuery::Series { matches: selectors.matches.clone(), start, end })
            }
            QueryKind::Labels(Labels { server, name, matches, span }) => {
                let start = span.start.clone();
                let end = span.end.clone();
                (server, &[], ApiQuery::Labels { name: name.clone(), matches: matches.clone(), start, end })
            }
            QueryKind::Analyze(Analyze { server, duration, time, selectors, .. }) => {
                let url = server.clone();
                let matches = selectors.matches.clone();
                let analysis = HistogramAnalysis { url, matches, duration: *duration, time: time.clone() };
                return self.connection.with(&[], QUERY_TIMEOUT, console, |connection, console| {
                    analyze::run(&analysis, clock::now(), &|call| connection.send(call), console)
                });
            }
        };
        let format = if self.format == OutputFormat::Json { PrintFormat::Json } else { PrintFormat::Promql };
        self.connection.with(headers, QUERY_TIMEOUT, console, |connection, console| {
            query::run(server, &request, format, clock::now(), &|call| connection.send(call), console)
        })
    }
}
