//! Finds the end of what a store has already, after a change of the sender or a request without a response.
//!
//! A store that needs order refuses a sample if it has a newer one of the same series. A shard sends in order. So if the
//! store refuses a sample that is sent alone, a *probe*, it has everything that comes before the probe in that shard.
//! Those samples are sent once more without the series of the probe, and dropped if the store refuses that too.
//! If the earlier sender had the probe in the same request as this one, the store has that whole request.
//!
//! That holds if the shard has the series and the order of the earlier sender's, and if the store refuses nothing for
//! other reasons. A [checkpoint](crate::Checkpoint) provides the first two, and says whether the last was true.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet, VecDeque};

use foldhash::fast::FixedState;

use crate::checkpoint::Span;
use crate::parts::Kind;
use crate::shard::{OpenRequest, QueueEntry};
use crate::{Counts, Position, Response};

/// After this many refusals, the store probably has another reason.
const REFUSALS_MAX: u32 = 1024;
/// After this many accepted requests in a row, the store probably lacks all later samples.
const ACCEPTANCES_MAX: u32 = 8;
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
    /// The requests of the earlier sender that this one has not reached.
    pub(crate) requests: VecDeque<Span>,
    refusals: u32,
    acceptances_in_a_row: u32,
    /// Keys of the series of which the store has accepted a sample.
    accepted: HashSet<u64, FixedState>,
}

impl Doubt {
    pub(crate) fn new(until: Position, requests: Vec<Span>) -> Doubt {
        Doubt {
            until,
            repeated: Counts::default(),
            is_too_old: false,
            requests: requests.into(),
            refusals: 0,
            acceptances_in_a_row: 0,
            accepted: HashSet::default(),
        }
    }

    pub(crate) fn extend_to(&mut self, position: Position) {
        self.until = self.until.max(position);
    }

    /// The number of samples at the front of `waiting` that were one request of the earlier sender.
    pub(crate) fn earlier_request(&mut self, waiting: &VecDeque<QueueEntry>, samples_max: usize) -> Option<usize> {
        let first = waiting.front()?.tag.id();
        let span = self.requests.pop_front_if(|span| span.first == first)?;
        Some(waiting.range(..samples_max.min(waiting.len())).rposition(|sample| sample.tag.id() == span.last)? + 1)
    }

    /// Returns whether the doubt is over. If the store has accepted two samples of a series, it lacked the second.
    pub(crate) fn accepted(&mut self, request: &OpenRequest) -> bool {
        let mut has_second = false;
        for (tag, item) in request.tags.iter().zip(request.items.iter()) {
            if Counts::of(item) != Counts::EXEMPLAR && !tag.is_late {
                has_second |= !self.accepted.insert(tag.key);
            }
        }
        self.acceptances_in_a_row += u32::from(!request.is_repeated);
        // A probe overtakes other samples, which the store may still refuse.
        request.kind != Kind::Probe && (has_second || self.acceptances_in_a_row >= ACCEPTANCES_MAX)
    }

    /// Returns whether the doubt has to be given up.
    pub(crate) fn refused(&mut self, response: &Response) -> bool {
        self.is_too_old = response.is_about_age();
        self.refusals += 1;
        self.acceptances_in_a_row = 0;
        self.refusals > REFUSALS_MAX || !(self.is_too_old || response.may_be_about_order())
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
    let candidates = candidates.into_values().filter(|known| !samples[known.index].tag.is_misplaced);
    candidates.max_by_key(|known| (Reverse(known.interval), known.index)).map(|known| known.index)
}
