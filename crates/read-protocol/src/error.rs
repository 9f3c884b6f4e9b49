//! Why a message is rejected.

use model::Labels;
use protowire::Malformed;

/// The messages for remote read requests are those of Prometheus.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error(transparent)]
    Protobuf(#[from] Malformed),
    #[error("proto: ReadRequest: wiretype end group for non-group")]
    EndGroup,
    #[error("snappy: corrupt input")]
    Snappy,
    #[error("a text is not UTF-8")]
    NotUtf8,
    #[error("more than {max} {what}")]
    TooMany { what: &'static str, max: usize },
    #[error("the request takes too much memory")]
    Memory,
    #[error("invalid matcher type")]
    MatcherType,
    #[error(transparent)]
    Regexp(#[from] regexp::Error),
    #[error(
        "server does not support any of the requested response types: {0:?}; supported: SAMPLES, STREAMED_XOR_CHUNKS"
    )]
    ResponseTypes(Vec<u64>),
    #[error("a label name is empty or occurs twice")]
    LabelNames,
    #[error("series {labels}: {reason}")]
    Series { labels: Labels, reason: String },
    #[error("the checksum of a frame is wrong")]
    Checksum,
    #[error("a message is compressed, although no compression was agreed")]
    Compressed,
}

pub(crate) fn text(bytes: &[u8]) -> Result<&str, DecodeError> {
    str::from_utf8(bytes).map_err(|_| DecodeError::NotUtf8)
}

pub(crate) fn at_most(count: usize, max: usize, what: &'static str) -> Result<(), DecodeError> {
    if count > max { Err(DecodeError::TooMany { what, max }) } else { Ok(()) }
}
