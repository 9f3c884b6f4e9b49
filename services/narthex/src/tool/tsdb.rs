//! `narthex tool tsdb`: the command line.

use std::io;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use httpclient::{HeaderName, HeaderValue};
use model::DurationMs;
use process::clock;
use promql::ParseOptions;
use rules::LoadOptions;
use tool::tsdb::analyze::{self, BlockAnalysis};
use tool::tsdb::backfill::{self, OfflineBackfill};
use tool::tsdb::convert::{self, BlockConversion, Format};
use tool::tsdb::create::{self, Creation};
use tool::tsdb::dump::{self, Dump, DumpForm};
use tool::tsdb::list;
use tool::{CommandOutcome, Console};
use ulid::Ulid;

use super::connection::{ConnectionFlags, QUERY_TIMEOUT};
use crate::flags::model_duration;

#[derive(Subcommand, Debug, Clone)]
pub(super) enum Tsdb {
    /// Prints a table of blocks.
    List(List),
    /// Analyses the label cardinality of a block.
    Analyze(Analyze),
    /// Prints the samples of blocks.
    Dump(DumpSamples),
    /// Prints the samples of blocks as OpenMetrics, which `create-blocks-from` reads.
    DumpOpenmetrics(Selection),
    /// Creates blocks.
    CreateBlocksFrom(CreateBlocks),
    /// Copies blocks to another directory, converting them to Parquet or Prometheus' format.
    Convert(Convert),
}

#[derive(Args, Debug, Clone)]
pub(super) struct Convert {
    /// The format of the new blocks: parquet or prometheus.
    #[arg(long = "format", value_name = "FORMAT")]
    format: Format,
    /// A data directory, or another directory with blocks. It is not changed.
    #[arg(value_name = "FROM")]
    from: PathBuf,
    /// The directory for the new blocks.
    #[arg(value_name = "TO")]
    to: PathBuf,
}

#[derive(Args, Debug, Clone)]
pub(super) struct List {
    /// The data directory.
    #[arg(value_name = "DIR", default_value = "data/")]
    path: PathBuf,
    /// Print human-readable times and sizes.
    #[arg(long = "human-readable", short = 'r')]
    human_readable: bool,
}

#[derive(Args, Debug, Clone)]
pub(super) struct Analyze {
    /// The data directory.
    #[arg(value_name = "DIR", default_value = "data/")]
    path: PathBuf,
    /// The block. The newest if absent.
    #[arg(value_name = "BLOCK", default_value = "", hide_default_value = true)]
    block: String,
    /// Maximum number of lines per list.
    #[arg(long = "limit", value_name = "COUNT", default_value = "20")]
    limit: usize,
    /// Also analyse chunks.
    #[arg(long = "extended")]
    extended: bool,
    /// A selector of series. All if absent.
    #[arg(long = "match", value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    selector: String,
}

#[derive(Args, Debug, Clone)]
pub(super) struct Selection {
    /// The data directory.
    #[arg(value_name = "DIR", default_value = "data/")]
    path: PathBuf,
    /// Start time, in Unix milliseconds, as a date, or relative, such as -2h.
    #[arg(long = "min-time", value_name = "MS", allow_hyphen_values = true, value_parser = time_ms)]
    min_time: Option<i64>,
    /// End time.
    #[arg(long = "max-time", value_name = "MS", allow_hyphen_values = true, value_parser = time_ms)]
    max_time: Option<i64>,
    /// A selector of series. May be repeated.
    #[arg(long = "match", value_name = "SELECTOR", default_value = "{__name__=~'(?s:.*)'}")]
    matches: Vec<String>,
}

#[derive(Args, Debug, Clone)]
pub(super) struct DumpSamples {
    #[command(flatten)]
    selection: Selection,
    /// Whether to print samples or only labels.
    #[arg(long = "format", value_name = "FORMAT", default_value = "prom")]
    format: DumpFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum DumpFormat {
    Prom,
    #[value(name = "seriesjson")]
    SeriesJson,
}

#[derive(Args, Debug, Clone)]
pub(super) struct CreateBlocks {
    /// Print human-readable times and sizes.
    #[arg(long = "human-readable", short = 'r', global = true)]
    human_readable: bool,
    /// Do not list the created blocks.
    #[arg(long = "quiet", short = 'q', global = true)]
    quiet: bool,
    /// Maximum time range of a block.
    #[arg(long = "max-block-duration", value_name = "DURATION", default_value = "2h", value_parser = model_duration, global = true)]
    max_block_duration: DurationMs,
    #[command(subcommand)]
    source: BlockSource,
}

#[derive(Subcommand, Debug, Clone)]
enum BlockSource {
    /// Creates blocks from OpenMetrics text with timestamps.
    Openmetrics(Openmetrics),
    /// Backfills recording rules into blocks by querying a server.
    Rules(Rules),
}

#[derive(Args, Debug, Clone)]
#[command(group = clap::ArgGroup::new("from").arg("start").required(true))]
struct Rules {
    /// The rule files. Alerting rules are ignored.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<String>,
    /// The server's URL.
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    url: String,
    /// Start time: -2h, an RFC 3339 time, or Unix seconds.
    #[arg(long = "start", value_name = "TIME", allow_hyphen_values = true)]
    start: Option<String>,
    /// End time. Three hours ago if absent.
    #[arg(
        long = "end",
        value_name = "TIME",
        allow_hyphen_values = true,
        default_value = "",
        hide_default_value = true
    )]
    end: String,
    /// The data directory.
    #[arg(long = "output-dir", value_name = "DIR", default_value = "data/")]
    output: PathBuf,
    /// Evaluation interval for groups that set none.
    #[arg(long = "eval-interval", value_name = "DURATION", default_value = "60s", value_parser = model_duration)]
    interval: DurationMs,
    #[command(flatten)]
    connection: ConnectionFlags,
}

#[derive(Args, Debug, Clone)]
struct Openmetrics {
    #[arg(value_name = "FILE")]
    input: PathBuf,
    /// The data directory.
    #[arg(value_name = "DIR", default_value = "data/")]
    output: PathBuf,
    /// Extra label for every series. May be repeated.
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = label)]
    labels: Vec<(String, String)>,
}

/// A plain number is milliseconds, as in promtool.
fn time_ms(text: &str) -> Result<i64, String> {
    let is_number = text.parse::<f64>().is_ok();
    let other = || sample_transfer::parse_time(text, clock::now()).ok().filter(|_| !is_number).map(|time| time.0);
    text.parse()
        .ok()
        .or_else(other)
        .ok_or_else(|| "write -2h, now, a date, or whole milliseconds since 1970".to_owned())
}

/// Parses `name=value` or `name:value`, as promtool does.
pub(super) fn label(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once(['=', ':']).ok_or_else(|| format!("expected KEY=VALUE got '{text}'"))?;
    Ok((name.to_owned(), value.to_owned()))
}

impl Tsdb {
    pub(super) fn run(&self, promql: ParseOptions, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        match self {
            Tsdb::List(List { path, human_readable }) => list(path, *human_readable, console),
            Tsdb::Analyze(Analyze { path, block, limit, extended, selector }) => {
                let path = path.clone();
                let block = block.clone();
                let selector = selector.clone();
                analyze::run(&BlockAnalysis { path, block, limit: *limit, extended: *extended, selector }, console)
            }
            Tsdb::Dump(DumpSamples { selection, format }) => {
                let form = if *format == DumpFormat::Prom { DumpForm::Prom } else { DumpForm::SeriesJson };
                selection.dump(form, console)
            }
            Tsdb::DumpOpenmetrics(selection) => selection.dump(DumpForm::OpenMetrics, console),
            Tsdb::CreateBlocksFrom(create) => create.run(promql, console),
            Tsdb::Convert(Convert { format, from, to }) => convert::run(
                &BlockConversion { from: from.clone(), to: to.clone(), format: *format, now: clock::now() },
                &mut block_name,
                console,
            ),
        }
    }
}

impl Selection {
    fn dump(&self, form: DumpForm, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let dump = Dump {
            path: self.path.clone(),
            min_time: self.min_time.unwrap_or(i64::MIN),
            max_time: self.max_time.unwrap_or(i64::MAX),
            matches: self.matches.clone(),
            form,
        };
        dump::run(&dump, console)
    }
}

impl CreateBlocks {
    fn run(&self, promql: ParseOptions, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        match &self.source {
            BlockSource::Openmetrics(source) => self.convert(source, console),
            BlockSource::Rules(source) => self.backfill(source, promql, console),
        }
    }

    fn backfill(&self, source: &Rules, promql: ParseOptions, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let backfill = OfflineBackfill {
            url: source.url.clone(),
            files: source.files.clone(),
            load: LoadOptions { promql, interval: source.interval, ..LoadOptions::default() },
            start: source.start.clone().unwrap_or_default(),
            end: source.end.clone(),
            now: clock::now(),
            output: source.output.clone(),
            block_duration_max: self.max_block_duration,
            human_readable: self.human_readable,
            quiet: self.quiet,
        };
        // Without this header, the usage report would advise keeping the metrics for as long as the backfill reads
        // back.
        let background = (HeaderName::from_static("x-narthex-background"), HeaderValue::from_static("true"));
        source.connection.with(&[background], QUERY_TIMEOUT, console, |connection, console| {
            backfill::run(&backfill, &|call| connection.send(call), &mut block_name, console)
        })
    }

    fn convert(&self, source: &Openmetrics, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let creation = Creation {
            input: source.input.clone(),
            output: source.output.clone(),
            labels: source.labels.clone(),
            block_duration_max: self.max_block_duration,
            human_readable: self.human_readable,
            quiet: self.quiet,
        };
        create::run(&creation, &mut block_name, console)
    }
}

pub(super) fn block_name() -> Ulid {
    Ulid::from_parts(clock::now().0.unsigned_abs(), rand::random())
}
