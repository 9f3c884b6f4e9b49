//! What a distributor has seen of the replicas of one pair.

use cluster::PairName;
use model::{DurationMs, TimestampMs};

use crate::report::{REPLICAS_MAX, ReplicaReport};
use crate::survey::Sender;

/// A sender that had to wait, and has not tried again for this long, has gone elsewhere or is down.
const RETRY_WITHIN: DurationMs = DurationMs::mins(1);

pub(super) struct SeenPair {
    pub(super) timeout: DurationMs,
    pub(super) first_request: TimestampMs,
    pub(super) last_request: TimestampMs,
    /// Whether a request has come since the last report.
    pub(super) is_unreported: bool,
    /// The leader's last reply.
    pub(super) owner_progress: Option<(PairName, TimestampMs)>,
    pub(super) replicas: Vec<SeenReplica>,
}

pub(super) struct SeenReplica {
    pub(super) name: PairName,
    last_request: TimestampMs,
    progress: TimestampMs,
    newest_on_time: TimestampMs,
    newest_ahead: TimestampMs,
    /// The current period and the one before.
    periods: [Period; 2],
    waiting: Option<Waiting>,
}

/// The samples of half a timeout. The clock of a replica is ahead if most samples are: single targets may have
/// timestamps of their own.
#[derive(Clone, Copy, Default)]
struct Period {
    began: TimestampMs,
    on_time: u64,
    ahead: u64,
    lead: DurationMs,
}

/// Requests that the replica has to send again.
#[derive(Clone, Copy)]
struct Waiting {
    began: TimestampMs,
    last_attempt: TimestampMs,
    oldest_sample: TimestampMs,
    /// The wait is over when the owner has come this far.
    progress: TimestampMs,
    stalled: DurationMs,
}

impl SeenPair {
    pub(super) fn new(timeout: DurationMs, now: TimestampMs) -> SeenPair {
        let (first_request, last_request) = (now, now);
        SeenPair {
            timeout,
            first_request,
            last_request,
            is_unreported: true,
            owner_progress: None,
            replicas: Vec::new(),
        }
    }

    /// Records the samples of a request, and returns their progress.
    pub(super) fn observe(&mut self, sender: &Sender, owner: Option<&PairName>, now: TimestampMs) -> TimestampMs {
        (self.last_request, self.is_unreported) = (now, true);
        if sender.oldest_sample().is_none() {
            return TimestampMs::MIN;
        }
        let place = self.replicas.iter().position(|replica| replica.name == sender.replica).unwrap_or_else(|| {
            if self.replicas.len() == REPLICAS_MAX {
                self.replicas.sort_by_key(|replica| (Some(&replica.name) == owner, replica.last_request));
                self.replicas.remove(0);
            }
            self.replicas.push(SeenReplica::new(sender.replica.clone()));
            self.replicas.len() - 1
        });
        self.replicas[place].observe(sender, DurationMs(self.timeout.0 / 2), now)
    }

    pub(super) fn replica(&mut self, name: &PairName) -> Option<&mut SeenReplica> {
        self.replicas.iter_mut().find(|replica| replica.name == *name)
    }

    /// How far the owner is, by what this distributor has seen or the leader has replied. `MIN` if that is unknown.
    pub(super) fn progress_of(&self, owner: &PairName) -> TimestampMs {
        let seen = self.replicas.iter().find(|replica| replica.name == *owner).map(|replica| replica.progress);
        let replied = self.owner_progress.as_ref().filter(|(name, _)| name == owner).map(|(_, progress)| *progress);
        seen.max(replied).unwrap_or(TimestampMs::MIN)
    }

    /// Records that the owner's staleness markers are stored, although they are its newest samples.
    pub(super) fn on_markers_stored(&mut self, owner: &PairName, newest: TimestampMs) {
        if let Some(replica) = self.replica(owner) {
            replica.newest_on_time = replica.newest_on_time.max(newest);
        }
    }
}

impl SeenReplica {
    fn new(name: PairName) -> SeenReplica {
        let never = TimestampMs::MIN;
        SeenReplica {
            name,
            last_request: never,
            progress: never,
            newest_on_time: never,
            newest_ahead: never,
            periods: Default::default(),
            waiting: None,
        }
    }

    fn observe(&mut self, sender: &Sender, period: DurationMs, now: TimestampMs) -> TimestampMs {
        let [current, before] = &mut self.periods;
        if !(DurationMs::ZERO..period).contains(&(now - current.began)) {
            *before = std::mem::replace(current, Period { began: now, ..Period::default() });
        }
        current.on_time += sender.on_time.count;
        current.ahead += sender.ahead.count;
        current.lead = current.lead.max(sender.ahead.newest - now);
        self.newest_on_time = self.newest_on_time.max(sender.on_time.newest);
        self.newest_ahead = self.newest_ahead.max(sender.ahead.newest);
        let progress = if sender.ahead.count > 0 && self.is_ahead() { now } else { sender.on_time.newest.min(now) };
        (self.progress, self.last_request) = (self.progress.max(progress), now);
        progress
    }

    fn is_ahead(&self) -> bool {
        let [current, before] = &self.periods;
        current.ahead + before.ahead > current.on_time + before.on_time
    }

    /// Records that a request has to be sent again.
    pub(super) fn on_wait(&mut self, oldest: TimestampMs, owner: TimestampMs, is_full: bool, now: TimestampMs) {
        let progress = self.progress;
        let new = Waiting { began: now, last_attempt: now, oldest_sample: oldest, progress, stalled: DurationMs::ZERO };
        let earlier = self.waiting(owner, now).unwrap_or(new);
        self.waiting = Some(Waiting {
            last_attempt: now,
            oldest_sample: earlier.oldest_sample.min(oldest),
            stalled: if is_full { now - earlier.began } else { earlier.stalled },
            ..earlier
        });
    }

    fn waiting(&self, owner: TimestampMs, now: TimestampMs) -> Option<Waiting> {
        self.waiting.filter(|waiting| owner < waiting.progress && now - waiting.last_attempt < RETRY_WITHIN)
    }

    /// `owner` is the owner's progress, and `held` the oldest held sample of this replica.
    pub(super) fn report(&self, owner: TimestampMs, held: Option<TimestampMs>, now: TimestampMs) -> ReplicaReport {
        let (waiting, [current, before]) = (self.waiting(owner, now), &self.periods);
        let (newest, lead) = if self.is_ahead() {
            (self.newest_ahead.max(self.newest_on_time), current.lead.max(before.lead))
        } else {
            (self.newest_on_time, DurationMs::ZERO)
        };
        ReplicaReport {
            name: self.name.clone(),
            progress: self.progress,
            newest,
            lead,
            pending_since: held.into_iter().chain(waiting.map(|waiting| waiting.oldest_sample)).min(),
            stalled: waiting.map_or(DurationMs::ZERO, |waiting| waiting.stalled),
            silent: now - self.last_request,
        }
    }
}
