//! Divides samples into requests so that a sample that the store refuses costs no others.
//!
//! Prometheus refuses a whole request with 400 if one sample is older than the newest of its series, or than an hour.
//! Late samples get requests of their own. A refused request is divided into old and current samples, or else sorted as in
//! the log and halved, until the refused samples are alone. A shard [in doubt](crate::doubt) sends a probe instead.
//!
//! Halving a request of which nothing is accepted takes two requests per sample, so a [`Budget`] limits it. Without
//! budget, two series are tried first: that of the request's newest sample, and that of the sample that was logged last. If
//! the store takes nothing of them, the other samples count as refused, too.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use crate::doubt::choose_probe;
use crate::shard::QueueEntry;

/// Samples that are this much older than the newest of a refused request go first, in a request of their own.
const OLD_AFTER_MS: i64 = 30 * 60_000;
/// Number of splits that a queue may make at once. It covers what is sent again without a checkpoint.
const BUDGET_MAX: u32 = 4096;
/// The budget grows by one split per interval.
const BUDGET_INTERVAL: Duration = Duration::from_millis(500);
/// Number of splits of one request and its parts when the budget is used up.
const SPLITS_WITHOUT_BUDGET_MAX: u32 = 128;
/// Beyond these, only parts with more samples are split. The oldest samples may have used up the splits, and this limits
/// what they cost of the newer ones.
const UNSPLIT_SAMPLES_MAX: usize = 32;

/// The samples of one request.
pub(crate) struct Part {
    pub(crate) kind: Kind,
    pub(crate) samples: Vec<QueueEntry>,
    /// Whether the samples were in a refused request.
    pub(crate) is_repeated: bool,
}

impl Part {
    fn can_be_split(&self) -> bool {
        self.kind != Kind::Late && self.samples.iter().filter(|waiting| !waiting.is_exemplar()).count() > 1
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Each sample is newer than those of its series that this queue has sent.
    InOrder,
    /// No sample is. Such a request is never split.
    Late,
    /// Samples of one series of a refused request.
    Probe,
    /// Samples of that request that are dropped if the store refuses the probe.
    AfterProbe,
    /// Samples of other series that a refused probe says the store has. They are dropped if the store refuses them too.
    Confirmation,
    /// The rest of a request in doubt. If the store refuses the probe, the next probe is taken from these.
    InDoubt,
    /// A [witness](crate::witness), before a request with its series.
    WitnessBefore,
    /// The same sample, after that request was refused.
    WitnessAfter,
}

impl Kind {
    /// A witness was delivered earlier, so nothing waits for it.
    pub(crate) fn is_witness(self) -> bool {
        matches!(self, Kind::WitnessBefore | Kind::WitnessAfter)
    }
}

/// What a shard does next.
pub(crate) enum Next {
    Send(Part),
    /// The store has refused these samples.
    Drop(Vec<QueueEntry>),
}

/// The splits that the shards of a queue may still make.
pub(crate) struct Budget {
    left: u32,
    refilled_at: Duration,
}

impl Budget {
    pub(crate) fn new(now: Duration) -> Budget {
        Budget { left: BUDGET_MAX, refilled_at: now }
    }

    fn take(&mut self, now: Duration) -> bool {
        let earned = now.saturating_sub(self.refilled_at).as_millis() / BUDGET_INTERVAL.as_millis();
        if earned > 0 {
            self.left = self.left.saturating_add(u32::try_from(earned).unwrap_or(u32::MAX)).min(BUDGET_MAX);
            self.refilled_at = now;
        }
        let is_left = self.left > 0;
        self.left -= u32::from(is_left);
        is_left
    }
}

/// The requests that a shard sends before it takes other samples, in order.
#[derive(Default)]
pub(crate) struct Parts {
    parts: VecDeque<Part>,
    splits_without_budget: u32,
    /// Whether the store has taken a sample of the current probe.
    is_probe_accepted: bool,
    /// Whether an earlier attempt or sender had all parts in one request.
    pub(crate) was_one_request: bool,
    /// The witness, if the store has accepted it right before the open request.
    pub(crate) accepted_witness: Vec<QueueEntry>,
}

impl Parts {
    pub(crate) fn new(mut samples: Vec<QueueEntry>) -> Parts {
        let late: Vec<_> = samples.extract_if(.., |waiting| waiting.tag.is_late).collect();
        // A store that accepted a late sample earlier would refuse older ones of its series.
        let parts = [(Kind::InOrder, samples), (Kind::Late, late)].into_iter();
        let parts = parts.filter(|(_, samples)| !samples.is_empty());
        Parts {
            parts: parts.map(|(kind, samples)| Part { kind, samples, is_repeated: false }).collect(),
            ..Parts::default()
        }
    }

    /// Takes the witness if a part has its series, and sends it before that part.
    pub(crate) fn add_witness(&mut self, witness: &mut Option<QueueEntry>) {
        let Some(key) = witness.as_ref().map(|witness| witness.tag.key) else { return };
        let has_series = |part: &Part| part.kind == Kind::InOrder && part.samples.iter().any(|s| s.tag.key == key);
        if let Some(at) = self.parts.iter().position(has_series) {
            let samples = witness.take().into_iter().collect();
            self.parts.insert(at, Part { kind: Kind::WitnessBefore, samples, is_repeated: true });
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// All samples but witnesses.
    pub(crate) fn samples(&self) -> impl Iterator<Item = &QueueEntry> + Clone {
        self.parts.iter().filter(|part| !part.kind.is_witness()).flat_map(|part| &part.samples)
    }

    /// `waiting` are the shard's samples that follow its parts.
    pub(crate) fn pop(&mut self, waiting: &VecDeque<QueueEntry>) -> Option<Next> {
        let part = self.parts.pop_front()?;
        match (part.kind, self.is_probe_accepted) {
            (Kind::AfterProbe, false) => return Some(Next::Drop(part.samples)),
            // The probe may have held the only samples that the store refuses.
            (Kind::AfterProbe, true) => self.push_halves(Kind::InOrder, part.samples),
            (Kind::InDoubt, false) => self.push_probe(part.samples, waiting),
            (Kind::InDoubt, true) => self.push_front(Kind::InOrder, part.samples),
            (Kind::InOrder | Kind::Late | Kind::Probe | Kind::Confirmation, _)
            | (Kind::WitnessBefore | Kind::WitnessAfter, _) => return Some(Next::Send(part)),
        }
        self.pop(waiting)
    }

    /// The store has refused a part of a shard in doubt as a whole. Returns the samples that are not tried again.
    pub(crate) fn refused_in_doubt(&mut self, part: Part, waiting: &VecDeque<QueueEntry>) -> Vec<QueueEntry> {
        if part.kind == Kind::Probe {
            return self.refused_probe(part.samples);
        }
        if part.kind == Kind::Confirmation || !part.can_be_split() {
            return part.samples;
        }
        self.push_probe(part.samples, waiting);
        Vec::new()
    }

    /// The store may refuse the series of the probe for another reason, so the other series are tried once more.
    fn refused_probe(&mut self, mut refused: Vec<QueueEntry>) -> Vec<QueueEntry> {
        let mut take = |kind| self.parts.pop_front_if(|part| part.kind == kind).map_or(Vec::new(), |part| part.samples);
        let mut others = take(Kind::AfterProbe);
        if self.was_one_request {
            let key = refused[0].tag.key;
            for sample in take(Kind::InDoubt) {
                if sample.tag.key == key { refused.push(sample) } else { others.push(sample) }
            }
        }
        self.push_front(Kind::Confirmation, others);
        refused
    }

    /// Ends the probes of a doubt that is given up.
    pub(crate) fn cancel_probes(&mut self) {
        for part in self.parts.iter_mut().filter(|part| matches!(part.kind, Kind::AfterProbe | Kind::InDoubt)) {
            part.kind = Kind::InOrder;
        }
    }

    /// The store has accepted a part of this kind.
    pub(crate) fn accepted(&mut self, kind: Kind) {
        self.is_probe_accepted |= kind == Kind::Probe;
    }

    /// The store has refused a part as a whole. Returns the samples that are not tried again.
    pub(crate) fn refused(&mut self, part: Part, budget: &mut Budget, now: Duration) -> Vec<QueueEntry> {
        if !part.can_be_split() {
            return part.samples;
        }
        let Part { kind, mut samples, is_repeated } = part;
        if !is_repeated {
            let newest = samples.iter().map(|waiting| waiting.tag.at).max().unwrap_or(i64::MIN);
            let is_old = |waiting: &mut QueueEntry| waiting.tag.at < newest.saturating_sub(OLD_AFTER_MS);
            let old: Vec<_> = samples.extract_if(.., is_old).collect();
            if !old.is_empty() {
                self.push_front(kind, samples);
                self.push_front(kind, old);
                return Vec::new();
            }
        }
        let has_budget = budget.take(now);
        if !has_budget {
            // The newest sample of a probe decides about the whole request, so it is tried alone if need be.
            let is_other_series = |next: &Part| next.samples[0].tag.key != samples[0].tag.key;
            let ends_probe = kind == Kind::Probe && self.parts.front().is_some_and(is_other_series);
            let may_stay_whole = samples.len() <= UNSPLIT_SAMPLES_MAX && !ends_probe;
            if self.splits_without_budget >= SPLITS_WITHOUT_BUDGET_MAX && may_stay_whole {
                return samples;
            }
            self.splits_without_budget += 1;
        }
        let samples = in_log_order(samples);
        let newest = samples.iter().max_by_key(|waiting| waiting.tag.at).map(|waiting| waiting.tag.key);
        if has_budget || samples.iter().all(|waiting| Some(waiting.tag.key) == newest) {
            self.push_halves(kind, samples);
        } else {
            let last_logged = samples.last().map(|waiting| waiting.tag.key);
            let (probe, others): (_, Vec<_>) = samples.into_iter().partition(|waiting| Some(waiting.tag.key) == newest);
            let (lagging, others) = others.into_iter().partition(|waiting| Some(waiting.tag.key) == last_logged);
            self.is_probe_accepted = false;
            self.push_front(Kind::AfterProbe, others);
            self.push_front(Kind::Probe, lagging);
            self.push_front(Kind::Probe, probe);
        }
        Vec::new()
    }

    pub(crate) fn push_front(&mut self, kind: Kind, samples: Vec<QueueEntry>) {
        if !samples.is_empty() {
            self.parts.push_front(Part { kind, samples, is_repeated: true });
        }
    }

    /// Cuts in front of the middle sample, so never between a sample and its exemplar.
    fn push_halves(&mut self, kind: Kind, mut samples: Vec<QueueEntry>) {
        let starts: Vec<usize> = (0..samples.len()).filter(|at| !samples[*at].is_exemplar()).collect();
        let newer = samples.split_off(starts.get(starts.len() / 2).copied().unwrap_or(0));
        self.push_front(kind, newer);
        self.push_front(kind, samples);
    }

    fn push_probe(&mut self, mut samples: Vec<QueueEntry>, waiting: &VecDeque<QueueEntry>) {
        let Some(at) = choose_probe(&samples, self.samples().chain(waiting)) else {
            return self.push_halves(Kind::InOrder, samples);
        };
        let exemplars = samples[at + 1..].iter().take_while(|waiting| waiting.is_exemplar()).count();
        let rest = samples.split_off(at + 1 + exemplars);
        let probe = samples.split_off(at);
        self.is_probe_accepted = false;
        self.push_front(Kind::InDoubt, rest);
        self.push_front(Kind::AfterProbe, samples);
        self.push_front(Kind::Probe, probe);
    }
}

/// Sorts by batch and then by time, and keeps the order of each series. An earlier sender has stopped at a place in the log,
/// so what it has sent comes first, even if the timestamps of other series lag.
fn in_log_order(samples: Vec<QueueEntry>) -> Vec<QueueEntry> {
    let mut next_batches = HashMap::new();
    let mut placed = Vec::with_capacity(samples.len());
    for waiting in samples.into_iter().rev() {
        let batch = next_batches.entry(waiting.tag.key).or_insert(waiting.tag.batch);
        *batch = waiting.tag.batch.min(*batch);
        placed.push((*batch, waiting));
    }
    placed.reverse();
    // Stable, so that exemplars stay behind their samples.
    placed.sort_by_key(|(batch, waiting)| (*batch, waiting.tag.at));
    placed.into_iter().map(|(_, waiting)| waiting).collect()
}
