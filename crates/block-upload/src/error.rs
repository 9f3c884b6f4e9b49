//! Errors that stop an upload.

use axum::http::StatusCode;
use block::VerifyError;
use model::{DurationMs, TimestampMs, date};
use server::BodyError;
use tenant_access::Denial;

/// The message is sent to the client. Error sources that are not part of it contain paths and bucket names, so they are
/// only logged.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Denied(#[from] Denial),
    #[error("the name of a block is a ULID")]
    Name,
    #[error("the body is rejected: {0}")]
    Body(#[from] BodyError),
    #[error("{0}")]
    Meta(#[from] block::ReadError),
    #[error("minTime must be before maxTime, and not before 1970")]
    Range,
    #[error("the block reaches into the future, until {}", date::format(*.0))]
    Future(TimestampMs),
    #[error("the block is downsampled: upload the raw one")]
    Downsampled,
    #[error("the server takes no Parquet blocks of version {0}: use `narthex tool import`, which converts them")]
    Parquet(u32),
    #[error("the block belongs to the tenant {0:?}, as its meta.json says")]
    OtherTenant(String),
    #[error("the block has the external label {0:?}, which its series would lose: remove it from meta.json")]
    ExternalLabel(String),
    #[error("thanos.files must list `index` and `chunks/000001` once each, with sizes; {0:?} does not fit")]
    File(String),
    #[error("the block has {0} chunk files, which is too many for its size")]
    SmallFiles(usize),
    #[error("the block has deleted samples, but no file `tombstones`: use `narthex tool import`")]
    Tombstones,
    #[error("the block has {bytes} bytes, more than the {bytes_max} of --web.block-upload.max-size")]
    TooLarge { bytes: u64, bytes_max: u64 },
    #[error("the tenant has too many imported blocks that are not merged yet")]
    TooManyBlocks,
    #[error("the block ends at {}, so the retention of {retention} would remove it: raise the retention", date::format(*.end))]
    Expired { end: TimestampMs, retention: DurationMs },
    #[error(
        "with this block, storage.tsdb.retention.size would remove the oldest blocks: raise it, or give --accept-retention"
    )]
    BeyondSize,
    /// Uses the same message as Mimir.
    #[error("block already exists")]
    Exists,
    #[error("no upload of this block has started here")]
    NotStarted,
    #[error("{0} is missing, or has another size than thanos.files says")]
    Incomplete(String),
    #[error("the block is being received or checked")]
    Busy,
    #[error("the unfinished uploads of the tenant are too many or too large: try again later")]
    TooManyUploads,
    #[error("the block is rejected: {0}")]
    Check(#[from] VerifyError),
    #[error("the block has {series} series within two hours; raise the tenant's max_series of {series_max}")]
    TooManySeries { series: u64, series_max: u64 },
    #[error("the disk of the server has no space for {0} more bytes")]
    NoSpace(u64),
    #[error("the server is starting or stopping, or has not listed its bucket yet")]
    NotReady,
    #[error("the server cannot use its disk: {}", .0.kind())]
    Disk(#[from] std::io::Error),
    #[error("the server cannot use its bucket")]
    Bucket(#[from] bucket::Error),
}

impl Error {
    pub(crate) fn status(&self) -> StatusCode {
        use Error::*;
        match self {
            Denied(denial) => denial.status(),
            Body(BodyError::Late) => StatusCode::REQUEST_TIMEOUT,
            Body(error @ (BodyError::Slow | BodyError::Memory(_))) => error.status(),
            Body(BodyError::TooLong) | TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Name | Body(_) | Meta(_) | Range | Future(_) | Downsampled | Parquet(_) | OtherTenant(_)
            | ExternalLabel(_) | File(_) | SmallFiles(_) | Tombstones | Incomplete(_) => StatusCode::BAD_REQUEST,
            Check(_) | TooManySeries { .. } | TooManyBlocks | Expired { .. } | BeyondSize => {
                StatusCode::UNPROCESSABLE_ENTITY
            }
            Exists => StatusCode::CONFLICT,
            NotStarted => StatusCode::NOT_FOUND,
            Busy | TooManyUploads => StatusCode::TOO_MANY_REQUESTS,
            NoSpace(_) => StatusCode::INSUFFICIENT_STORAGE,
            NotReady | Disk(_) | Bucket(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}
