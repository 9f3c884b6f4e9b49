//! What members exchange about `remote_write`.

use cluster::DecodeError;
use cluster::codec::Encoder;
use role_api::{SendingStatus, SentProgress};

use super::{Record, Source};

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

impl Record for SendingStatus {
    const BYTES_MIN: usize = 17;

    fn put(&self, out: &mut Encoder) {
        self.member.put(out);
        self.steady_since.put(out);
        self.abstains.put(out);
        self.entries.put(out);
    }

    fn get(from: &mut Source<'_>) -> Result<SendingStatus, DecodeError> {
        Ok(SendingStatus {
            member: Record::get(from)?,
            steady_since: Record::get(from)?,
            abstains: Record::get(from)?,
            entries: Record::get(from)?,
        })
    }
}

impl Record for SentProgress {
    const BYTES_MIN: usize = 29;

    fn put(&self, out: &mut Encoder) {
        self.name.put(out);
        self.url.put(out);
        self.index.put(out);
        self.since.put(out);
        self.is_in_copy.put(out);
        self.sent.put(out);
    }

    fn get(from: &mut Source<'_>) -> Result<SentProgress, DecodeError> {
        Ok(SentProgress {
            name: Record::get(from)?,
            url: Record::get(from)?,
            index: Record::get(from)?,
            since: Record::get(from)?,
            is_in_copy: Record::get(from)?,
            sent: Record::get(from)?,
            shards: 0,
        })
    }
}
