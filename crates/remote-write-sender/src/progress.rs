//! Turns the progress of a queue into what is saved and sent to peers.

use std::collections::VecDeque;
use std::time::Duration;

use remote_write_queue::{Now, Position, Queue};
use role_api::SentCheckpoint;

use crate::positions::SavedPosition;
use crate::sample_log::PeerPosition;

/// Minimum time between two checkpoints, because each looks at all samples in the shards.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(200);
/// Positions are saved early after this many responses for each shard. It bounds what the next sender has to probe.
const UNSAVED_RESPONSES_MAX: usize = 2;
/// Checkpoints list the finished batches since this many covers. A member logs about one a second for each peer.
const LISTED_COVERS: usize = 8;

#[derive(Default)]
pub(crate) struct Recorder {
    /// Covers that were read, and that the queue has not passed.
    covers: VecDeque<(Position, PeerPosition)>,
    /// Where the last covers that it has passed are logged.
    passed: VecDeque<Position>,
    checkpoint_at: Duration,
    shard_count: usize,
    is_store_away: bool,
    unsaved_responses: usize,
}

impl Recorder {
    pub(crate) fn add_covers(&mut self, covers: Vec<(Position, PeerPosition)>) {
        self.covers.extend(covers);
    }

    pub(crate) fn count_response(&mut self) {
        self.unsaved_responses += 1;
    }

    /// Whether the last checkpoint would mislead the next sender.
    pub(crate) fn is_outdated(&self, queue: &Queue) -> bool {
        self.shard_count != queue.shard_count() || self.is_store_away != queue.is_store_away()
    }

    /// Makes the next [`Recorder::record`] write a checkpoint.
    pub(crate) fn expire(&mut self) {
        self.shard_count = 0;
    }

    /// Updates `saved`. Returns whether it should be written to the disk now.
    pub(crate) fn record(&mut self, queue: &mut Queue, now: Now, saved: &mut SavedPosition) -> bool {
        let needed_from = queue.needed_from();
        while let Some((at, PeerPosition { peer, position })) = self.covers.pop_front_if(|(at, _)| *at < needed_from) {
            let sent = saved.sent.entry(peer).or_default();
            *sent = position.max(*sent);
            self.passed.push_back(at);
            if self.passed.len() > LISTED_COVERS {
                self.passed.pop_front();
            }
        }
        let is_outdated = self.is_outdated(queue);
        if !is_outdated && now.elapsed < self.checkpoint_at + CHECKPOINT_INTERVAL {
            return false;
        }
        if self.passed.is_empty() && saved.reported.is_empty() && self.covers.is_empty() {
            queue.forget_finished_before(needed_from);
        } else if self.passed.len() == LISTED_COVERS {
            queue.forget_finished_before(self.passed[0]);
        }
        let Some(checkpoint) = queue.checkpoint() else { return false };
        self.checkpoint_at = now.elapsed;
        self.shard_count = queue.shard_count();
        self.is_store_away = queue.is_store_away();
        let text = checkpoint.encode();
        if saved.checkpoint.as_ref().is_none_or(|known| *known.text != text) {
            let earliest = saved.checkpoint.as_ref().map_or(i64::MIN, |known| known.at_ms.saturating_add(1));
            saved.checkpoint = Some(SentCheckpoint { at_ms: now.wall.0.max(earliest), text: text.into() });
        }
        let is_due = is_outdated || self.unsaved_responses >= UNSAVED_RESPONSES_MAX * self.shard_count;
        if is_due {
            // New shards have no requests yet, so the next checkpoint is saved too.
            self.unsaved_responses = if is_outdated { UNSAVED_RESPONSES_MAX * self.shard_count } else { 0 };
        }
        is_due
    }
}
