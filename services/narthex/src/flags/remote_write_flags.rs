//! Flags for `remote_write`.

use std::time::Duration;

use clap::Args;
use config::ByteSize;
use remote_write_sender::Options;

use super::{byte_size, duration};

/// A smaller backlog would drop samples of a store that is only slow for a moment.
const BACKLOG_BYTES_MIN: u64 = 64 << 20;

#[derive(Args, Debug, Clone)]
pub(crate) struct RemoteWriteFlags {
    /// How long a shutdown or reload waits to flush pending samples. The rest is sent later.
    #[arg(long = "storage.remote.flush-deadline", value_name = "DURATION", default_value = "1m", value_parser = duration)]
    pub(crate) flush_deadline: Duration,
    /// Maximum size of the WAL backlog for an unavailable destination. Beyond it, the oldest samples are not sent.
    #[arg(long = "storage.remote.backlog-size", value_name = "SIZE", default_value = "4GB", value_parser = byte_size)]
    pub(crate) backlog_size: ByteSize,
}

impl RemoteWriteFlags {
    pub(crate) fn options(&self) -> Options {
        Options { flush_deadline: self.flush_deadline, backlog_bytes_max: self.backlog_bytes(), ..Options::default() }
    }

    pub(crate) fn backlog_bytes(&self) -> u64 {
        u64::try_from(self.backlog_size.0).unwrap_or(0).max(BACKLOG_BYTES_MIN)
    }
}
