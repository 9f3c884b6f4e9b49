//! Why an import ends without success.

use std::path::PathBuf;

use model::{Labels, TimestampMs, date};

use crate::import::naming::label_flags;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Transfer(#[from] sample_transfer::Error),
    #[error(transparent)]
    Folder(#[from] prometheus_import::ImportError),
    #[error("read a block")]
    Block(#[from] block::ReadError),
    #[error("parse --match")]
    Selector(#[from] promql::ParseErrors),
    #[error("the import compares by remote read, which needs the `read` permission, and a querier as --url")]
    NoComparison(#[source] sample_transfer::Error),
    #[error("the source does not say when its samples begin; give --start")]
    NoStart(#[source] Box<Error>),
    #[error("the source does not say which external labels it adds; --keep-external-labels imports them")]
    NoExternalLabels(#[source] Box<Error>),
    #[error("parse the configuration of the source")]
    Configuration(#[from] config::TextError),
    #[error(
        "the source is a Thanos querier, which has no remote read. Copy the blocks of its bucket into a folder and give \
         that as --from, or read each Prometheus behind it"
    )]
    Thanos,
    #[error("write NAME=VALUE, or NAME= to remove a label; the name cannot be __name__")]
    LabelFlag,
    #[error("read {}", .path.display())]
    Parquet {
        path: PathBuf,
        #[source]
        source: parquet::errors::ParquetError,
    },
    #[error("{} does not have the columns and labels that `narthex tool export` writes", .0.display())]
    NoExport(PathBuf),
    #[error("{}, line {line}: {defect}", .path.display())]
    Text { path: PathBuf, line: usize, defect: TextDefect },
    #[error(
        "the blocks have different external labels, without which their series would mix: {0}, {1}. Import each with its \
         own --label=NAME=VALUE. If they are replicas, give --fill-gaps"
    )]
    SeveralOrigins(Labels, Labels),
    #[error(
        "the server has series such as {example}, and nothing shows that they come from {external} too. If they do,{} \
         continues them. If not,{} keeps the two apart",
        label_flags(.external, &Labels::empty()),
        label_flags(.external, .external)
    )]
    UnknownOrigin { example: Labels, external: Labels },
    #[error("two series of the same time would both become {0}; change --label, or select one with --match")]
    SameLabels(Labels),
    #[error("two series arrive as {0}, because the source adds its external labels; remove these there for the import")]
    Collision(String),
    #[error("the source has no such samples; check its URL and tenant, --match, --start and --end")]
    NoSamples,
    #[error(transparent)]
    Intake(#[from] crate::intake::Error),
}

#[derive(Debug, thiserror::Error)]
pub enum TextDefect {
    #[error("{0}")]
    Syntax(#[from] exposition::ParseError),
    #[error("{0}")]
    Labels(#[from] exposition::LabelsError),
    #[error("the file is neither UTF-8 nor gzip")]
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
