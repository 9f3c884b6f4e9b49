//! Requests that were acknowledged, and of which a part may have to be written later.

use std::sync::Arc;

use cluster::{HaPair, PairKey, PairName};
use model::{DurationMs, TimestampMs};

use super::seen::SeenPair;
use crate::plan::{DedupPass, DedupPlan, SenderIndex, SenderRule};
use crate::survey::SenderTimes;

pub(super) struct HeldRequest<R> {
    pub(super) request: R,
    pub(super) _memory: limits::Reservation,
    pub(super) arrived: TimestampMs,
    pub(super) senders: Arc<SenderIndex>,
    pub(super) sender_count: usize,
    pub(super) parts: Vec<HeldPart>,
}

/// One sender's part of a held request.
pub(super) struct HeldPart {
    pub(super) place: usize,
    pub(super) key: PairKey,
    pub(super) replica: PairName,
    pub(super) content: HeldContent,
}

pub(super) enum HeldContent {
    /// Samples of a standby. They are written if the standby comes to own them, and dropped when the owner has passed
    /// them.
    Standby { times: SenderTimes, oldest_sample: Option<TimestampMs> },
    /// Staleness markers of the owner that are newer than all its samples. An owner that shuts down may end all of its
    /// series, which the standby continues.
    Markers { after: TimestampMs, newest: TimestampMs },
    /// The part is ready to be written with this rule.
    Due(SenderRule),
}

impl HeldPart {
    /// Decides whether the part is due. Returns false if it is not needed any more.
    pub(super) fn review(
        &mut self,
        pair: &HaPair,
        seen: &mut SeenPair,
        arrived: TimestampMs,
        now: TimestampMs,
    ) -> bool {
        let owner_progress = seen.progress_of(&pair.owner);
        match self.content {
            HeldContent::Standby { times, .. } => {
                let ranges: Vec<_> = pair.ranges_of(&self.replica).filter(|range| times.overlaps(range)).collect();
                // Samples that the owner sends during a pause may come too late for the leader's decision.
                let is_passed = pair.paused.is_none() && times.newest.min(arrived) <= owner_progress;
                if pair.owner != self.replica && times.newest >= pair.since && !is_passed {
                    return true;
                }
                if ranges.is_empty() {
                    return false;
                }
                self.content =
                    HeldContent::Due(SenderRule::Keep { ranges, newest_marker: TimestampMs::MAX, all_values: false });
            }
            HeldContent::Markers { after, newest } => {
                let age = now - arrived;
                let has_gone_on = owner_progress >= newest.min(arrived);
                // An owner that continues only after a long silence has restarted.
                if pair.owner != self.replica || (has_gone_on && age > DurationMs(seen.timeout.0 / 2)) {
                    return false;
                }
                // Without a failover by then, the series have ended at all replicas.
                if pair.paused.is_none() && (has_gone_on || age > DurationMs(3 * seen.timeout.0)) {
                    seen.on_markers_stored(&self.replica, newest);
                    self.content = HeldContent::Due(SenderRule::Markers { after });
                }
            }
            HeldContent::Due(_) => {}
        }
        true
    }
}

impl<R> HeldRequest<R> {
    /// The plan that writes the parts which are due, if there are any.
    pub(super) fn plan(&self) -> Option<DedupPlan> {
        let mut rules = None;
        for part in &self.parts {
            if let HeldContent::Due(rule) = &part.content {
                rules.get_or_insert_with(|| vec![SenderRule::Drop; self.sender_count])[part.place] = rule.clone();
            }
        }
        Some(DedupPlan { senders: self.senders.clone(), rules: rules?, pass: DedupPass::Later })
    }
}
