//! What a distributor has seen of the replicas of one pair.

use cluster::{HaPair, PairName};
use model::{DurationMs, TimestampMs};

use super::collisions::Collision;
use crate::election::GAP_WAIT;
use crate::report::{REPLICAS_MAX, ReplicaReport};
use crate::shared_waits::SharedWait;
use crate::sites::SeenSites;
use crate::survey::SurveyedSender;

/// A sender that had to wait, and has not tried again for this long, has gone elsewhere or is down.
pub(super) const RETRY_WITHIN: DurationMs = DurationMs::mins(1);
/// Each new leader restarts the owner's wait after a gap. In total, the owner waits for at most this many full waits.
const GAP_WAITS_MAX: i64 = 4;
/// A clock is assumed to lose at most one second in this many. Samples that fall behind faster are a backlog.
const DRIFT_DIVISOR: i64 = 300;

pub(super) struct SeenPair {
    pub(super) timeout: DurationMs,
    pub(super) first_request: TimestampMs,
    pub(super) last_request: TimestampMs,
    /// Whether a request has come since the last report.
    pub(super) is_unreported: bool,
    pub(super) last_report: TimestampMs,
    /// The leader's last reply.
    owner_progress: Option<(PairName, TimestampMs)>,
    /// Only a reply of the leader removes the gap. So without a leader the owner waits only once.
    gap: Option<Gap>,
    pub(super) replicas: Vec<SeenReplica>,
    pub(super) sites: SeenSites,
    /// See [`crate::OwnerProgress::has_up`].
    pub(super) has_up: Option<bool>,
    pub(super) collision: Option<Collision>,
}

/// The owner has offered samples that are more than a timeout after its progress.
#[derive(Clone, Copy)]
struct Gap {
    noticed: TimestampMs,
    /// The time of the last report to which the leader replied. The leader ends the wait; without its replies, the wait
    /// expires.
    last_reply: TimestampMs,
    /// The timestamp of the oldest sample that the owner waits with.
    until: TimestampMs,
}

pub(super) struct SeenReplica {
    pub(super) name: PairName,
    last_request: TimestampMs,
    progress: TimestampMs,
    newest_on_time: TimestampMs,
    newest_ahead: TimestampMs,
    /// The current period and the one before.
    periods: [Period; 2],
    /// The newest sample of the request that came with the least delay, and the time of its arrival.
    fastest: Option<(TimestampMs, TimestampMs)>,
    waiting: Option<PendingRetries>,
}

/// Sample counts for half a timeout. A replica's clock counts as ahead only if most of its samples are, because single
/// targets may have timestamps of their own.
#[derive(Clone, Copy, Default)]
struct Period {
    began: TimestampMs,
    on_time: u64,
    ahead: u64,
    lead: DurationMs,
}

/// Requests that the replica has to send again.
#[derive(Clone, Copy)]
struct PendingRetries {
    began: TimestampMs,
    last_attempt: TimestampMs,
    oldest_sample: TimestampMs,
    /// The wait is over when the owner's progress reaches this time.
    progress: TimestampMs,
    stalled: DurationMs,
}

impl SeenPair {
    pub(super) fn new(timeout: DurationMs, now: TimestampMs) -> SeenPair {
        let first_request = now;
        let last_request = now;
        SeenPair {
            timeout,
            first_request,
            last_request,
            is_unreported: true,
            last_report: now,
            owner_progress: None,
            gap: None,
            replicas: Vec::new(),
            sites: SeenSites::default(),
            has_up: None,
            collision: None,
        }
    }

    /// Records the samples of a request, and returns their progress. `None` if they have to wait after a gap.
    pub(super) fn observe(
        &mut self,
        sender: &SurveyedSender,
        pair: Option<&HaPair>,
        shared: Option<&SharedWait>,
        now: TimestampMs,
    ) -> Option<TimestampMs> {
        (self.last_request, self.is_unreported) = (now, true);
        let Some(oldest) = sender.oldest_sample() else { return Some(TimestampMs::MIN) };
        let owner = pair.map(|pair| &pair.owner);
        let place = self.replicas.iter().position(|replica| replica.name == sender.replica).unwrap_or_else(|| {
            if self.replicas.len() == REPLICAS_MAX {
                self.replicas.sort_by_key(|replica| (Some(&replica.name) == owner, replica.last_request));
                self.replicas.remove(0);
            }
            self.replicas.push(SeenReplica::new(sender.replica.clone()));
            self.replicas.len() - 1
        });
        let oldest = oldest.min(now);
        if let Some(pair) = pair.filter(|pair| pair.owner == sender.replica)
            && self.collision.is_none()
            && self.owner_waits(pair, oldest, shared, now)
        {
            self.replicas[place].last_request = now;
            return None;
        }
        Some(self.replicas[place].observe(sender, DurationMs(self.timeout.0 / 2), now))
    }

    /// Decides whether a request of the owner waits after a gap, and records that gap.
    fn owner_waits(
        &mut self,
        pair: &HaPair,
        oldest: TimestampMs,
        shared: Option<&SharedWait>,
        now: TimestampMs,
    ) -> bool {
        if !self.is_after_gap(pair, oldest) || shared.is_some_and(|shared| self.skips_wait(pair, shared, now)) {
            return false;
        }
        let gap = self.gap.get_or_insert(Gap { noticed: now, last_reply: now, until: oldest });
        gap.until = gap.until.min(oldest);
        let wait_ms = self.timeout.0 + GAP_WAIT.0;
        // The clock may have been set back.
        let is_within = |since: TimestampMs, waits: i64| (now - since).0.abs() < waits * wait_ms;
        pair.paused.is_some() || (is_within(gap.last_reply, 1) && is_within(gap.noticed, GAP_WAITS_MAX))
    }

    /// Whether the owner skips its wait because the gap shows only after the shared deadline. A round trip to the
    /// leader would cost a retry for each pair.
    fn skips_wait(&self, pair: &HaPair, shared: &SharedWait, now: TimestampMs) -> bool {
        let is_over = (now - shared.began).0 >= self.timeout.0 + GAP_WAIT.0;
        let progress = self.progress_of(&pair.owner);
        let has_backlog = self.replicas.iter().any(|replica| replica.waiting(progress, now).is_some());
        is_over && shared.has_blocked(self.timeout) && !has_backlog && self.gap.is_none() && pair.paused.is_none()
    }

    /// Whether the standby may have samples between the owner's progress and `at`. Unknown progress counts as a gap.
    fn is_after_gap(&self, pair: &HaPair, at: TimestampMs) -> bool {
        pair.has_standby_in_sync() && at - self.progress_of(&pair.owner) > self.timeout
    }

    /// The oldest sample of the owner that waits after a gap.
    pub(super) fn gap_until(&self, pair: &HaPair) -> Option<TimestampMs> {
        self.gap.map(|gap| gap.until).filter(|until| self.is_after_gap(pair, *until))
    }

    pub(super) fn on_reply(&mut self, pair: &HaPair, owner: PairName, progress: TimestampMs) {
        let progress = progress.max(self.progress_of(&owner));
        self.owner_progress = Some((owner, progress));
        let open = self.gap.filter(|gap| self.is_after_gap(pair, gap.until));
        self.gap = open.map(|gap| Gap { last_reply: self.last_report, ..gap });
    }

    pub(super) fn replica(&mut self, name: &PairName) -> Option<&mut SeenReplica> {
        self.replicas.iter_mut().find(|replica| replica.name == *name)
    }

    /// The owner's progress, as this distributor has seen it or the leader has reported it. `MIN` if it is unknown.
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
            fastest: None,
            waiting: None,
        }
    }

    fn observe(&mut self, sender: &SurveyedSender, period: DurationMs, now: TimestampMs) -> TimestampMs {
        let [current, before] = &mut self.periods;
        if !(DurationMs::ZERO..period).contains(&(now - current.began)) {
            *before = std::mem::replace(current, Period { began: now, ..Period::default() });
        }
        current.on_time += sender.on_time.count;
        current.ahead += sender.ahead.count;
        current.lead = current.lead.max(sender.ahead.newest - now);
        self.newest_on_time = self.newest_on_time.max(sender.on_time.newest);
        self.newest_ahead = self.newest_ahead.max(sender.ahead.newest);
        let newest = sender.on_time.newest;
        let is_fastest = self.fastest.is_none_or(|(sample, arrival)| {
            let drift = DurationMs((now - arrival).0.abs() / DRIFT_DIVISOR);
            newest + drift - now >= sample - arrival
        });
        if sender.on_time.count > 0 && is_fastest {
            self.fastest = Some((newest, now));
        }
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
        let new = PendingRetries {
            began: now,
            last_attempt: now,
            oldest_sample: oldest,
            progress,
            stalled: DurationMs::ZERO,
        };
        let earlier = self.waiting(owner, now).unwrap_or(new);
        self.waiting = Some(PendingRetries {
            last_attempt: now,
            oldest_sample: earlier.oldest_sample.min(oldest),
            stalled: if is_full { now - earlier.began } else { earlier.stalled },
            ..earlier
        });
    }

    fn waiting(&self, owner: TimestampMs, now: TimestampMs) -> Option<PendingRetries> {
        self.waiting.filter(|waiting| owner < waiting.progress && now - waiting.last_attempt < RETRY_WITHIN)
    }

    /// `owner` is the owner's progress, and `held` the oldest sample of this replica that is held or waits after a gap.
    pub(super) fn report(
        &self,
        owner: TimestampMs,
        held: Option<TimestampMs>,
        held_until: Option<TimestampMs>,
        now: TimestampMs,
    ) -> ReplicaReport {
        let waiting = self.waiting(owner, now);
        let [current, before] = &self.periods;
        let (newest, lead) = if self.is_ahead() {
            (self.newest_ahead.max(self.newest_on_time), current.lead.max(before.lead))
        } else {
            let lead = self.fastest.map_or(DurationMs::ZERO, |(sample, arrival)| sample - arrival);
            (self.newest_on_time, lead.min(DurationMs::ZERO))
        };
        let waiting_since = waiting.map(|waiting| waiting.oldest_sample);
        ReplicaReport {
            name: self.name.clone(),
            progress: self.progress,
            newest,
            lead,
            pending_since: held.into_iter().chain(waiting_since).min(),
            held_until,
            waiting_since,
            stalled: waiting.map_or(DurationMs::ZERO, |waiting| waiting.stalled),
            silent: now - self.last_request,
        }
    }
}
