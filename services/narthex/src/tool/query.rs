//! `narthex tool query`: the command line, and the connection to the server.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::http::Method;
use clap::{Args, Subcommand, ValueEnum};
use config::HttpClientConfig;
use httpclient::header::CONTENT_TYPE;
use httpclient::{Client, HeaderMap, HeaderName, HeaderValue};
use server::clock;
use tokio::runtime::Runtime;
use tool::query::{self, Call, Format, Question, Reply};
use tool::{Console, Outcome};

use crate::environment;
use crate::flags::duration;

/// The timeout of promtool.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args, Debug, Clone)]
pub(super) struct Query {
    /// How answers are printed.
    #[arg(long = "format", short = 'o', value_name = "FORMAT", default_value = "promql", global = true)]
    format: OutputFormat,
    /// How to connect: `http_config` in a file of its own.
    #[arg(long = "http.config.file", value_name = "FILE", global = true)]
    http_config_file: Option<PathBuf>,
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
    /// The value of an expression at a time.
    Instant(Instant),
    /// The values of an expression over a time.
    Range(Range),
    /// The series that selectors find.
    Series(Series),
    /// The values of a label.
    Labels(Labels),
}

#[derive(Args, Debug, Clone)]
struct Expression {
    /// The server's URL.
    #[arg(value_name = "SERVER")]
    server: String,
    #[arg(value_name = "EXPR")]
    expr: String,
    /// More headers. May be repeated.
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = header)]
    headers: Vec<(HeaderName, HeaderValue)>,
}

#[derive(Args, Debug, Clone)]
struct Instant {
    #[command(flatten)]
    expression: Expression,
    /// When: a date of RFC 3339 or seconds since 1970. Now if absent.
    #[arg(long = "time", value_name = "TIME", default_value = "", hide_default_value = true)]
    time: String,
}

#[derive(Args, Debug, Clone)]
struct Span {
    /// The first time: a date of RFC 3339 or seconds since 1970.
    #[arg(long = "start", value_name = "TIME", default_value = "", hide_default_value = true)]
    start: String,
    /// The last time.
    #[arg(long = "end", value_name = "TIME", default_value = "", hide_default_value = true)]
    end: String,
}

#[derive(Args, Debug, Clone)]
struct Range {
    #[command(flatten)]
    expression: Expression,
    #[command(flatten)]
    span: Span,
    /// From one value to the next. A 250th of the time if absent.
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

/// Parses `name=value` or `name:value`, as promtool does.
fn header(text: &str) -> Result<(HeaderName, HeaderValue), String> {
    let (name, value) = text.split_once(['=', ':']).ok_or_else(|| format!("expected KEY=VALUE got '{text}'"))?;
    let name = HeaderName::try_from(name).map_err(|e| e.to_string())?;
    Ok((name, HeaderValue::try_from(value).map_err(|e| e.to_string())?))
}

impl Query {
    pub(super) fn run(&self, console: &mut Console<'_>) -> io::Result<Outcome> {
        let (server, headers, question) = self.kind.question();
        let connection = match self.connect(headers) {
            Ok(connection) => connection,
            Err(problem) => {
                writeln!(console.err, "{problem}")?;
                return Ok(Outcome::Failed);
            }
        };
        let format = if self.format == OutputFormat::Json { Format::Json } else { Format::Promql };
        query::run(server, &question, format, clock::now(), &|call| connection.send(call), console)
    }

    fn connect(&self, headers: &[(HeaderName, HeaderValue)]) -> Result<Connection, String> {
        let failed = |problem: String| format!("Failed to load HTTP config file: {problem}");
        let config = match &self.http_config_file {
            None => HttpClientConfig::parse("proxy_from_environment: true", ""),
            Some(file) => {
                let text = fs::read_to_string(file).map_err(|e| failed(format!("{}: {e}", file.display())))?;
                HttpClientConfig::parse(&text, &file.parent().unwrap_or(Path::new("")).to_string_lossy())
            }
        };
        let config = config.map_err(|e| failed(e.to_string()))?;
        let client = Client::new(&config, &environment::proxies(), &environment::user_agent());
        let client = client.map_err(|e| failed(e.to_string()))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|e| e.to_string())?;
        Ok(Connection { client, headers: headers.to_vec(), runtime })
    }
}

impl QueryKind {
    fn question(&self) -> (&str, &[(HeaderName, HeaderValue)], Question) {
        match self {
            QueryKind::Instant(Instant { expression: Expression { server, expr, headers }, time }) => {
                (server, headers, Question::Instant { expr: expr.clone(), time: time.clone() })
            }
            QueryKind::Range(Range { expression: Expression { server, expr, headers }, span, step }) => {
                let (start, end) = (span.start.clone(), span.end.clone());
                let step_seconds = step.map(|step| step.as_secs_f64());
                (server, headers, Question::Range { expr: expr.clone(), start, end, step_seconds })
            }
            QueryKind::Series(Series { server, selectors, span }) => {
                let (start, end) = (span.start.clone(), span.end.clone());
                (server, &[], Question::Series { matches: selectors.matches.clone(), start, end })
            }
            QueryKind::Labels(Labels { server, name, matches, span }) => {
                let (start, end) = (span.start.clone(), span.end.clone());
                (server, &[], Question::Labels { name: name.clone(), matches: matches.clone(), start, end })
            }
        }
    }
}

struct Connection {
    client: Client,
    headers: Vec<(HeaderName, HeaderValue)>,
    runtime: Runtime,
}

impl Connection {
    fn send(&self, call: &Call) -> Result<Reply, String> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            headers.append(name, value.clone());
        }
        let method = if call.form.is_some() { Method::POST } else { Method::GET };
        if call.form.is_some() {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
        }
        let form = call.form.clone().unwrap_or_default();
        let answered = async {
            let response =
                self.client.send(method, &call.url, &headers, form.into()).await.map_err(|e| e.to_string())?;
            let status = response.status().as_u16();
            let body = response.read(usize::MAX, 0).await.map_err(|e| e.to_string())?;
            Ok(Reply { status, body })
        };
        self.runtime.block_on(async {
            tokio::time::timeout(TIMEOUT, answered)
                .await
                .unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
        })
    }
}
