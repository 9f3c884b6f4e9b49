//! What the commands that move samples share: a [`Connection`] to a server, a [`Reader`] of remote read, a
//! [`BlockBuilder`], [`TransferProgress`], and times.
//!
//! All functions block, and must not be called inside an async runtime. Their memory does not depend on the time range.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod api;
mod blocks;
mod connection;
mod error;
mod progress;
mod read;
mod scratch;
mod slices;
mod time;
mod upload;

pub use api::{api_data, match_query};
pub use blocks::BlockBuilder;
pub use connection::{Connection, Endpoint, Response};
pub use error::Error;
pub use progress::TransferProgress;
pub use read::{Reader, SeriesView, is_victoria, sample_count};
pub use read_protocol::RawSeries;
pub use scratch::ScratchFolder;
pub use time::{DAY, TimeError, days, parse_time};
pub use upload::{
    AcceptedLoss, UploadLimits, Uploaded, is_uploaded, series_retentions, upload, upload_limits, with_retries,
};
