//! Finds the end of what a store has already, after a change of the sender or a request without a response.
//!
//! A store that needs order refuses a sample if it has a newer one of the same series. A shard sends in order. So if the
//! store refuses a sample that is sent alone, a *probe*, it has everything that comes before the probe in that shard.
//!
//! That holds if the shard has the series and the order of the earlier sender's, and if the store refuses nothing for
//! other reasons. A [checkpoint](crate::Checkpoint) provides the first two, and says whether the last was true.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use foldhash::fast::FixedState;

use crate::shard::{OpenRequest, QueueEntry};
use crate::{Counts, Position};

/// After this many refusals, the store probably has another reason.
const REFUSALS_MAX: u32 = 1024;
/// Maximum number of later samples in which the next sample of a series is searched.
const LOOKAHEAD_MAX: usize = 1 << 14;

/// The state of a shard whose next samples the store may have already.
pub(crate) struct Doubt {
    /// Samples behind this position were never sent.
    pub(crate) until: Position,
    /// Samples that count as delivered because of refusals.
    pub(crate) repeated: Counts,
    /// Whether the last refusal was about the age of samples. Then they count as lost.
    pub(crate) is_too_old: bool,
    refusals: u32,
    /// Keys of the series of which the store has accepted a sample.
    accepted: HashSet<u64, FixedState>,
}

impl Doubt {
    pub(crate) fn new(until: Position) -> Doubt {
        Doubt { until, repeated: Counts::default(), is_too_old: false, refusals: 0, accepted: HashSet::default() }
    }

    /// Returns whether the doubt is over: the store has accepted two samples of a series, so it lacked the second.
    pub(crate) fn accepted(&mut self, request: &OpenRequest) -> bool {
        let mut is_over = false;
        for (tag, item) in request.tags.iter().zip(request.items.iter()) {
            if Counts::of(item) != Counts::EXEMPLAR && !tag.is_late {
                is_over |= !self.accepted.insert(tag.key);
            }
        }
        is_over
    }

    /// Returns whether the doubt has to be given up.
    pub(crate) fn refused(&mut self, is_too_old: bool) -> bool {
        self.is_too_old = is_too_old;
        self.refusals += 1;
        self.refusals > REFUSALS_MAX
    }
}

/// Chooses a probe among `samples`, which `later` follow. Returns its index.
///
/// A probe must be the first sample of its series, because the store may accept it. Series with short intervals are
/// refused first, so one of them is chosen. Among those, the last one proves the most.
pub(crate) fn choose_probe<'a>(samples: &[QueueEntry], later: impl Iterator<Item = &'a QueueEntry>) -> Option<usize> {
    struct Candidate {
        index: usize,
        at: i64,
        /// The order of magnitude of the series' interval; 0 if `samples` has two of the series.
        interval: u32,
    }
    let mut candidates = HashMap::<u64, Candidate, FixedState>::default();
    for (index, sample) in samples.iter().enumerate().filter(|(_, sample)| !sample.is_exemplar()) {
        let first = Candidate { index, at: sample.tag.at, interval: u32::MAX };
        candidates.entry(sample.tag.key).and_modify(|known| known.interval = 0).or_insert(first);
    }
    for sample in later.take(LOOKAHEAD_MAX).filter(|sample| !sample.is_exemplar()) {
        if let Some(known) = candidates.get_mut(&sample.tag.key) {
            known.interval = known.interval.min(sample.tag.at.abs_diff(known.at).max(2).ilog2());
        }
    }
    candidates.into_values().max_by_key(|known| (Reverse(known.interval), known.index)).map(|known| known.index)
}
