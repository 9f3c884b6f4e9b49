//! What members exchange about `remote_write`.

use cluster::DecodeError;
use cluster::codec::Encoder;
use role_api::{SendingStatus, SentCheckpoint, SentProgress};

use super::{Record, Source};

/// The encoding of [`SendingStatus`] itself has no checkpoints, because older versions read it.
#[derive(Debug)]
pub(crate) struct WithCheckpoints(pub(crate) SendingStatus);

impl Record for WithCheckpoints {
    const BYTES_MIN: usize = SendingStatus::BYTES_MIN;

    fn put(&self, out: &mut Encoder) {
        self.0.put(out);
        for entry in &self.0.entries {
            entry.checkpoint.as_ref().map(|checkpoint| (checkpoint.at_ms, checkpoint.text.clone())).put(out);
        }
    }

    fn get(from: &mut Source<'_>) -> Result<WithCheckpoints, DecodeError> {
        let mut status = SendingStatus { has_checkpoints: true, ..Record::get(from)? };
        for entry in &mut status.entries {
            entry.checkpoint = Option::get(from)?.map(|(at_ms, text)| SentCheckpoint { at_ms, text });
        }
        Ok(WithCheckpoints(status))
    }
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
            has_checkpoints: false,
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
            checkpoint: None,
        })
    }
}
