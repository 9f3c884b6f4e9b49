//! Why an import ends without success.

use std::path::PathBuf;

use model::{TimestampMs, date};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Transfer(#[from] transfer::Error),
    #[error(transparent)]
    Folder(#[from] prometheus_import::ImportError),
    #[error("read a block")]
    Block(#[from] block::ReadError),
    #[error("ask for the limits of uploads (in a cluster, --compactor-url must name a compactor)")]
    NoUploads(#[source] transfer::Error),
    #[error("parse --match")]
    Selector(#[from] promql::ParseErrors),
    #[error("the import compares by remote read, which needs the right `read`, and a querier as --url")]
    NoComparison(#[source] transfer::Error),
    #[error("the source does not say when its samples begin; give --start")]
    NoStart(#[source] Box<Error>),
    #[error("the source does not say which external labels it adds; --keep-external-labels imports them")]
    NoExternalLabels(#[source] Box<Error>),
    #[error("parse the configuration of the source")]
    Configuration(#[from] config::TextError),
    #[error("{url} answers with unexpected text: {text:?}")]
    Answer { url: String, text: String },
    #[error("{}, line {line}: {fault}", .path.display())]
    Text { path: PathBuf, line: usize, fault: TextFault },
    #[error("the blocks have different external labels, without which their series would mix: {}", .0.join(", "))]
    SeveralOrigins(Vec<String>),
    #[error("two series arrive as {0}, because the source adds its external labels; remove these there for the import")]
    Collision(String),
    #[error("the source has no such samples; check its URL and tenant, --match, --start and --end")]
    NoSamples,
    #[error("the retention would delete imported samples: raise it, or give --accept-retention")]
    Retention,
    #[error("not all samples of the source are in the server")]
    Incomplete,
}

#[derive(Debug, thiserror::Error)]
pub enum TextFault {
    #[error("{0}")]
    Syntax(#[from] exposition::ParseError),
    #[error("{0}")]
    Labels(#[from] exposition::LabelsError),
    #[error("the file is compressed, or is not UTF-8")]
    NoText,
    #[error("it is too long")]
    TooLong,
    #[error("the sample has no time")]
    NoTime,
    #[error("the time looks like milliseconds, but OpenMetrics has seconds")]
    Milliseconds,
    #[error("the time {} is before 1970 or in the future", date::format(*.0))]
    Time(TimestampMs),
}

impl Error {
    pub(crate) fn answer(url: &str, body: &[u8]) -> Error {
        Error::Answer { url: url.to_owned(), text: String::from_utf8_lossy(&body[..body.len().min(300)]).into_owned() }
    }
}
