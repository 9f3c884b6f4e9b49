//! What members exchange about `remote_write`.

use cluster::DecodeError;
use cluster::codec::Encoder;
use role_api::{SendingStatus, SentProgress};

use super::{RecordSource, WireRecord};

/// The numbers of shards travel beside the frame, whose layout is released.
pub(crate) fn shards_of(status: &SendingStatus) -> Vec<u32> {
    status.entries.iter().map(|entry| entry.shards).collect()
}

pub(crate) fn with_shards(mut status: SendingStatus, shards: &[u32]) -> SendingStatus {
    for (entry, count) in status.entries.iter_mut().zip(shards) {
        entry.shards = *count;
    }
    status
}

impl WireRecord for SendingStatus {
    const BYTES_MIN: usize = 17;

    fn put(&self, out: &mut Encoder) {
        self.member.put(out);
        self.steady_since.put(out);
        self.abstains.put(out);
        self.entries.put(out);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<SendingStatus, DecodeError> {
        Ok(SendingStatus {
            member: WireRecord::get(from)?,
            steady_since: WireRecord::get(from)?,
            abstains: WireRecord::get(from)?,
            entries: WireRecord::get(from)?,
        })
    }
}

impl WireRecord for SentProgress {
    const BYTES_MIN: usize = 29;

    fn put(&self, out: &mut Encoder) {
        self.name.put(out);
        self.url.put(out);
        self.index.put(out);
        self.since.put(out);
        self.is_in_copy.put(out);
        self.sent.put(out);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<SentProgress, DecodeError> {
        Ok(SentProgress {
            name: WireRecord::get(from)?,
            url: WireRecord::get(from)?,
            index: WireRecord::get(from)?,
            since: WireRecord::get(from)?,
            is_in_copy: WireRecord::get(from)?,
            sent: WireRecord::get(from)?,
            shards: 0,
        })
    }
}
