//! Why a transfer ends early.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::TimeRange;

/// An error of a transfer. URLs in it have no password.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Send(#[from] httpclient::FetchError),
    #[error("{url} has sent nothing for {} seconds", .after.as_secs())]
    Timeout { url: String, after: Duration },
    #[error("{url} responds with status {status}: {text}{}", advice(*.status, .text))]
    Rejected { url: String, status: u16, text: String },
    #[error("read the response of {url}")]
    Body {
        url: String,
        #[source]
        source: httpclient::BodyError,
    },
    #[error("{url} responds with unexpected text: {text:?}")]
    InvalidResponse { url: String, text: String },
    #[error("{url} is no endpoint of remote read: its response has the type {content_type:?}")]
    NotRemoteRead { url: String, content_type: String },
    #[error("{url} cannot return series as they are stored; it must be a Narthex as new as this binary")]
    NotStored { url: String },
    #[error("{url} does not respond like a server that takes blocks; check the URL")]
    NoUploads { url: String },
    #[error("the server rejects the block {name}: {text}")]
    BlockRejected { name: ulid::Ulid, text: String },
    #[error("decode a response of remote read")]
    Decode(#[from] read_protocol::DecodeError),
    /// Prometheus appends the text of an error to the stream.
    #[error("the response of {url} ends early{}{text}", if text.is_empty() { "" } else { ": " })]
    EndsEarly { url: String, text: String },
    #[error("a limit of the server rejects even a small part of the samples {range}")]
    Limit {
        range: TimeRange,
        #[source]
        source: Box<Error>,
    },
    #[error(transparent)]
    Chunk(#[from] storage::SelectError),
    #[error("{action} {}", .path.display())]
    File {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("write a block")]
    WriteBlock(#[from] block::WriteError),
    #[error("read a block")]
    ReadBlock(#[from] block::ReadError),
    #[error(transparent)]
    Merge(#[from] compaction::MergeError),
}

impl Error {
    /// For `map_err`. `action` is a verb, such as `write`.
    pub fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
        let path = path.to_owned();
        move |source| Error::File { action, path, source }
    }
}

fn advice(status: u16, text: &str) -> &'static str {
    match status {
        401 | 403 => "; check the token and the tenant",
        // A response that names a flag comes from the right server.
        404 | 405 if !text.contains("--web.enable-") => "; check the URL",
        _ => "",
    }
}
