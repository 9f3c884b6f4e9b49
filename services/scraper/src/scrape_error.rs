//! Why a scrape fails.

use std::sync::Arc;

use exposition::{LinesError, ParseErrorKind};
use httpclient::{BodyError, FetchCause, FetchError};
use target_status::{ScrapeDetails, ScrapeErrorKind};

use crate::body::BodyReadError;
use crate::body_memory::BodyMemoryError;

/// How much of a response the status of a target repeats.
const QUOTE_BYTES_MAX: usize = 256;
/// How much of a response is masked before the quote is cut from it, because a cut secret would not be recognised.
const MASKED_BYTES_MAX: usize = 8 << 10;

/// An error that every scrape of a target gets, without a request.
pub(crate) type ForcedError = (ScrapeErrorKind, Arc<str>);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ScrapeError {
    #[error("{1}")]
    Forced(ScrapeErrorKind, Arc<str>),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error("Get {0:?}: context deadline exceeded")]
    Timeout(String),
    #[error("Get {url:?}: dial tcp: lookup {host}: context deadline exceeded")]
    LookupTimeout { url: String, host: String },
    #[error("server returned HTTP status {text}")]
    Status { code: u16, text: String, body_start: Vec<u8> },
    #[error(transparent)]
    Read(#[from] BodyReadError),
    #[error(transparent)]
    BodyMemory(#[from] BodyMemoryError),
    #[error("reading the body panicked")]
    Panicked,
}

impl ScrapeError {
    /// `body` is the response as it was parsed.
    pub(crate) fn details(&self, body: &[u8], health: &health::ProblemRegistry) -> ScrapeDetails {
        let kind = self.kind(body);
        let line = match self {
            ScrapeError::Read(BodyReadError::Parse(error) | BodyReadError::Lines(LinesError::Parse(error)))
                if kind == ScrapeErrorKind::InvalidLine =>
            {
                Some(error.line)
            }
            _ => None,
        };
        let quoted = match (self, kind, line) {
            (ScrapeError::Status { body_start, .. }, ..) => body_start.as_slice(),
            (_, ScrapeErrorKind::WebPage | ScrapeErrorKind::ContentType, _) => body,
            // A body whose histograms were converted ends before the line.
            (ScrapeError::Read(BodyReadError::Parse(_)), _, Some(line)) => line_of(body, line),
            _ => &[],
        };
        let quoted = quoted.trim_ascii();
        let masked = health.masked(&String::from_utf8_lossy(&quoted[..quoted.len().min(MASKED_BYTES_MAX)]));
        let quote = &masked[..masked.floor_char_boundary(QUOTE_BYTES_MAX)];
        ScrapeDetails {
            last_error_kind: Some(kind),
            last_error_line: line,
            last_response: (!quote.is_empty()).then(|| quote.to_owned()),
            ..ScrapeDetails::default()
        }
    }

    fn kind(&self, body: &[u8]) -> ScrapeErrorKind {
        match self {
            ScrapeError::Forced(kind, _) => *kind,
            ScrapeError::Fetch(error) => kind_of_fetch(error),
            ScrapeError::Body(BodyError::TooLong { .. }) => ScrapeErrorKind::Limit,
            ScrapeError::Body(BodyError::Gzip(_)) => ScrapeErrorKind::InvalidBody,
            ScrapeError::Body(BodyError::Connection(_)) => ScrapeErrorKind::Connection,
            ScrapeError::Timeout(_) => ScrapeErrorKind::Timeout,
            ScrapeError::LookupTimeout { .. } => ScrapeErrorKind::Lookup,
            ScrapeError::Status { code: 401 | 403, .. } => ScrapeErrorKind::AccessDenied,
            ScrapeError::Status { code: 404, .. } => ScrapeErrorKind::NotFound,
            ScrapeError::Status { .. } => ScrapeErrorKind::HttpStatus,
            ScrapeError::Read(error) => kind_of_read(error, body),
            ScrapeError::BodyMemory(_) => ScrapeErrorKind::Memory,
            ScrapeError::Panicked => ScrapeErrorKind::Other,
        }
    }
}

fn kind_of_fetch(error: &FetchError) -> ScrapeErrorKind {
    match error.cause() {
        FetchCause::Credentials => ScrapeErrorKind::Credentials,
        FetchCause::Lookup => ScrapeErrorKind::Lookup,
        FetchCause::ConnectionRefused => ScrapeErrorKind::ConnectionRefused,
        FetchCause::Unreachable => ScrapeErrorKind::Unreachable,
        FetchCause::Timeout => ScrapeErrorKind::Timeout,
        FetchCause::Proxy => ScrapeErrorKind::Proxy,
        FetchCause::Tls => ScrapeErrorKind::Tls,
        FetchCause::Connection => ScrapeErrorKind::Connection,
        FetchCause::Other => ScrapeErrorKind::Other,
    }
}

fn kind_of_read(error: &BodyReadError, body: &[u8]) -> ScrapeErrorKind {
    match error {
        BodyReadError::Parse(_) | BodyReadError::ContentType(_) if body.trim_ascii_start().starts_with(b"<") => {
            ScrapeErrorKind::WebPage
        }
        BodyReadError::Parse(error) | BodyReadError::Lines(LinesError::Parse(error))
            if *error.kind == ParseErrorKind::NoEof =>
        {
            ScrapeErrorKind::InvalidBody
        }
        BodyReadError::Parse(_) | BodyReadError::Lines(LinesError::Parse(_)) => ScrapeErrorKind::InvalidLine,
        BodyReadError::ContentType(_) => ScrapeErrorKind::ContentType,
        BodyReadError::Lines(_) | BodyReadError::Histogram(_) => ScrapeErrorKind::InvalidBody,
        BodyReadError::Series(error) if error.is_limit() => ScrapeErrorKind::Limit,
        BodyReadError::Series(_) | BodyReadError::Labels(_) => ScrapeErrorKind::InvalidSeries,
        BodyReadError::SampleLimit | BodyReadError::BucketLimit => ScrapeErrorKind::Limit,
        BodyReadError::CacheFull(_) => ScrapeErrorKind::Other,
    }
}

/// The line with this number, counted from 1.
pub(crate) fn line_of(body: &[u8], number: usize) -> &[u8] {
    body.split(|byte| *byte == b'\n').nth(number.saturating_sub(1)).unwrap_or_default()
}
