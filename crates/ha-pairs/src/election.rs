//! The leader's decisions about the owners of pairs. Its records are not replicated: a new leader starts without any.
//!
//! Times of type `Duration` are those of the leader's monotonic clock.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use cluster::{
    ClusterCommand, ClusterMap, HaPair, HaPairs, MapVersion, NodeId, NodeState, PairChange, PairKey, PairName,
    PairStep, Role,
};
use model::{DurationMs, TimestampMs};

use crate::report::{OwnerProgress, PairReport, REPLICAS_MAX, ReplicaReport};
use crate::shared_waits::SharedWaits;
use crate::sites::WatchedSites;
use crate::survey::CLOCK_TOLERANCE;

/// A pair without requests is forgotten after this time.
const IDLE: Duration = Duration::from_secs(3600);
/// A replica that has been silent for longer does not become the owner.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long a failover waits for distributors that are up but do not report the pause.
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// Added to a clock's measured lead, which is too small by the time that samples take to arrive.
const LEAD_MARGIN: DurationMs = DurationMs::secs(5);
/// After a gap, the owner waits a timeout and this long for the standby. A new leader begins no failover within the
/// timeout, and Prometheus retries after 5 s at most.
pub(crate) const GAP_WAIT: DurationMs = DurationMs::secs(10);
/// After a gap, the owner is steady again when it has sent for the length of that gap, but at most this long.
const STEADY_AFTER_MAX: DurationMs = DurationMs::mins(5);

/// Elects the owner of each HA pair on the control plane's leader.
///
/// Each new leader creates an empty election; only the decisions in the cluster map survive a change of leader.
/// Distributors feed it through [`Election::on_reports`], and [`Election::next_command`] turns its state into changes
/// of the map. A new pair gets the replica with the newest samples as its owner. When a standby is a timeout ahead of
/// the owner, the election pauses the pair and waits until all distributors report the pause, or for `PAUSE_MAX`. It
/// then replaces the owner, or resumes the pair if no standby is far enough ahead any more. A pair without requests for
/// `IDLE` is removed.
#[derive(Debug, Default)]
pub struct Election {
    /// The pairs that are in the cluster map.
    pairs: BTreeMap<PairKey, WatchedPair>,
    /// Pairs that wait for their first owner, each with the replica that has the greatest progress.
    new_pairs: BTreeMap<PairKey, (TimestampMs, PairName)>,
    shared_waits: SharedWaits,
}

#[derive(Debug)]
struct WatchedPair {
    timeout: DurationMs,
    /// When this leader first saw the pair, or last saw it paused. The next failover begins a timeout later at the
    /// earliest, so that distributors can report the owner's progress first.
    settled: Duration,
    last_request: Duration,
    replicas: BTreeMap<PairName, Replica>,
    pause: Option<Pause>,
    gap: Option<Gap>,
    sites: WatchedSites,
    has_up: bool,
}

/// The owner waits with samples that are more than a timeout after its progress, or whose progress is unknown.
#[derive(Clone, Copy, Debug)]
struct Gap {
    /// When the wait began, for this pair or for one with which it shares the deadline.
    noticed: Duration,
    /// The timestamp of the oldest sample that the owner waits with.
    until: TimestampMs,
}

#[derive(Clone, Copy, Debug)]
struct Replica {
    progress: TimestampMs,
    /// The first progress that this leader has seen.
    first_progress: Option<TimestampMs>,
    /// The progress that the replica would have if it did not have to wait for memory.
    potential: TimestampMs,
    last_request: Duration,
    /// The replica is steady once its progress reaches this. A scrape interval above the timeout prevents that.
    steady_at: TimestampMs,
    is_clock_ahead: bool,
    /// The oldest sample that was ever reported as pending.
    first_pending: Option<TimestampMs>,
}

/// The reports that distributors have sent while they observed a pause.
#[derive(Debug)]
struct Pause {
    version: MapVersion,
    began: Duration,
    reporters: BTreeSet<NodeId>,
    replicas: BTreeMap<PairName, Final>,
}

#[derive(Clone, Debug, Default)]
struct Final {
    newest: Option<TimestampMs>,
    lead: Option<DurationMs>,
    /// The oldest pending and the newest held sample of each distributor.
    held: BTreeSet<[TimestampMs; 2]>,
    waiting_since: Option<TimestampMs>,
}

impl Election {
    /// Records the reports of a distributor, and returns the reply.
    pub fn on_reports(
        &mut self,
        map: &ClusterMap,
        from: &NodeId,
        reports: Vec<PairReport>,
        now: Duration,
    ) -> Vec<OwnerProgress> {
        let mut reply = Vec::new();
        for report in reports {
            let Some(pair) = map.pairs().get(&report.key) else {
                self.on_new_pair(map.pairs(), report);
                continue;
            };
            let watched = self.watch(&report.key, pair, now);
            watched.on_report(pair, from, &report, now);
            if let Some(owner) = watched.replicas.get(&pair.owner) {
                reply.push(OwnerProgress {
                    key: report.key,
                    owner: pair.owner.clone(),
                    progress: owner.progress,
                    discarded_sites: watched.sites.discarded(now),
                    has_up: watched.reported_up(owner),
                });
            }
        }
        reply
    }

    fn on_new_pair(&mut self, pairs: &HaPairs, report: PairReport) {
        let furthest = report.replicas.into_iter().map(|replica| (replica.progress, replica.name)).max();
        let has_capacity = pairs.has_capacity(&report.key.tenant) && self.new_pairs.len() < HaPairs::PAIRS_MAX;
        if let Some(furthest) = furthest.filter(|_| has_capacity) {
            let known = self.new_pairs.entry(report.key).or_insert_with(|| furthest.clone());
            *known = furthest.max(known.clone());
        }
    }

    fn watch(&mut self, key: &PairKey, pair: &HaPair, now: Duration) -> &mut WatchedPair {
        let watched = self.pairs.entry(key.clone()).or_insert_with(|| WatchedPair {
            timeout: DurationMs::ZERO,
            settled: now,
            last_request: now,
            replicas: BTreeMap::new(),
            pause: None,
            gap: None,
            sites: WatchedSites::default(),
            has_up: false,
        });
        if watched.pause.as_ref().map(|pause| pause.version) != pair.paused {
            let (reporters, replicas) = Default::default();
            watched.pause = pair.paused.map(|version| Pause { version, began: now, reporters, replicas });
            watched.settled = now;
            watched.sites = WatchedSites::default();
        }
        watched
    }

    /// The command that is due, if any. The election does not remember it: if it fails, later reports lead to another.
    pub fn next_command(&mut self, map: &ClusterMap, now: Duration) -> Option<ClusterCommand> {
        let pairs = map.pairs();
        self.pairs.retain(|key, _| pairs.get(key).is_some());
        self.share_deadlines(pairs, now);
        let mut changes = Vec::new();
        for (key, pair) in pairs.iter() {
            let step = self.watch(key, pair, now).next_step(pair, map, now);
            changes.extend(step.map(|step| PairChange { key: key.clone(), step }));
        }
        changes.truncate(HaPairs::CHANGES_MAX);
        while changes.len() < HaPairs::CHANGES_MAX
            && let Some((key, (at, owner))) = self.new_pairs.pop_first()
        {
            if pairs.get(&key).is_none() {
                changes.push(PairChange { key, step: PairStep::Add { owner, at } });
            }
        }
        (!changes.is_empty()).then_some(ClusterCommand::ChangePairs(changes))
    }

    fn share_deadlines(&mut self, pairs: &HaPairs, now: Duration) {
        let clock = TimestampMs(i64::try_from(now.as_millis()).unwrap_or(i64::MAX));
        self.shared_waits.expire(GAP_WAIT, clock);
        for (key, watched) in &mut self.pairs {
            let Some(missing) = pairs.get(key).and_then(|pair| watched.awaited_range(pair, now)) else { continue };
            let waited = self.shared_waits.join(&key.tenant, missing, clock);
            if let Some(gap) = &mut watched.gap {
                gap.noticed = gap.noticed.min(now.saturating_sub(waited.to_std()));
            }
        }
    }
}

impl WatchedPair {
    fn on_report(&mut self, pair: &HaPair, from: &NodeId, report: &PairReport, now: Duration) {
        if report.timeout > DurationMs::ZERO {
            (self.timeout, self.last_request) = (report.timeout, now);
        }
        report.replicas.iter().for_each(|replica| self.record(&pair.owner, replica, now));
        self.sites.record(&report.sites, now);
        self.has_up |= !report.sites.of_owner.is_empty() || !report.sites.of_standbys.is_empty();
        let of_owner = report.replicas.iter().find(|replica| replica.name == pair.owner);
        self.record_gap(pair, of_owner.and_then(|owner| owner.pending_since), now);
        let Some(pause) = self.pause.as_mut().filter(|pause| Some(pause.version) == report.paused) else { return };
        pause.reporters.insert(from.clone());
        for replica in &report.replicas {
            let known = pause.replicas.entry(replica.name.clone()).or_default();
            known.newest = known.newest.max(Some(replica.newest));
            known.lead = known.lead.max((replica.progress > TimestampMs::MIN).then_some(replica.lead));
            if let Some((oldest, newest)) = replica.pending_since.zip(replica.held_until) {
                known.held.insert([oldest, newest]);
            }
            known.waiting_since = known.waiting_since.into_iter().chain(replica.waiting_since).min();
        }
        pause.replicas.retain(|name, _| self.replicas.contains_key(name));
    }

    /// See [`OwnerProgress::has_up`].
    fn reported_up(&self, owner: &Replica) -> Option<bool> {
        let has_scraped_all = owner.first_progress.is_some_and(|first| owner.progress - first >= self.timeout);
        (self.has_up || has_scraped_all).then_some(self.has_up)
    }

    fn record(&mut self, owner: &PairName, report: &ReplicaReport, now: Duration) {
        let last_request = now.saturating_sub(report.silent.to_std());
        let new = Replica {
            progress: report.progress,
            first_progress: Some(report.progress).filter(|progress| *progress > TimestampMs::MIN),
            potential: report.progress + report.stalled,
            last_request,
            steady_at: report.progress + self.timeout,
            is_clock_ahead: report.lead > CLOCK_TOLERANCE,
            first_pending: report.pending_since,
        };
        let known = self.replicas.entry(report.name.clone()).or_insert(new);
        let step = new.progress - known.progress;
        if step > self.timeout {
            let is_first = known.progress == TimestampMs::MIN;
            let steady_at = if is_first { new.steady_at } else { new.progress + step.min(STEADY_AFTER_MAX) };
            known.steady_at = known.steady_at.max(steady_at);
        }
        if step >= DurationMs::ZERO {
            known.is_clock_ahead = new.is_clock_ahead;
        }
        known.first_pending = known.first_pending.into_iter().chain(new.first_pending).min();
        known.first_progress = known.first_progress.or(new.first_progress);
        known.progress = known.progress.max(new.progress);
        known.potential = known.potential.max(new.potential);
        known.last_request = known.last_request.max(last_request);
        if self.replicas.len() > REPLICAS_MAX {
            let standbys = self.replicas.iter().filter(|(name, _)| *name != owner);
            let silent = standbys.min_by_key(|(_, replica)| replica.last_request).map(|(name, _)| name.clone());
            self.replicas.retain(|name, _| Some(name) != silent.as_ref());
        }
    }

    /// `pending` is the oldest sample that the owner has to send again.
    fn record_gap(&mut self, pair: &HaPair, pending: Option<TimestampMs>, now: Duration) {
        let Some(owner) = self.replicas.get_mut(&pair.owner).filter(|_| pair.has_standby_in_sync()) else {
            self.gap = None;
            return;
        };
        let is_after_gap = |at: &TimestampMs| *at - owner.progress > self.timeout;
        self.gap = self.gap.filter(|gap| is_after_gap(&gap.until));
        if let Some(until) = pending.filter(is_after_gap) {
            let gap = self.gap.get_or_insert(Gap { noticed: now, until });
            gap.until = gap.until.min(until);
            // Otherwise the standby would be in sync again before the owner has retried.
            owner.steady_at = owner.steady_at.max(until + self.timeout);
        }
    }

    /// The gap in the owner's samples because of which the owner or a standby waits.
    fn awaited_range(&self, pair: &HaPair, now: Duration) -> Option<Range<TimestampMs>> {
        let until = match self.gap.filter(|_| pair.has_standby_in_sync()) {
            Some(gap) => gap.until,
            None => self.replicas.get(self.successor(pair, self.timeout, now)?)?.progress,
        };
        Some(self.owner_progress(pair)..until)
    }

    fn next_step(&self, pair: &HaPair, map: &ClusterMap, now: Duration) -> Option<PairStep> {
        let Some(pause) = &self.pause else {
            if now.saturating_sub(self.last_request) >= IDLE {
                return Some(PairStep::Forget);
            }
            let is_settled = now.saturating_sub(self.settled) >= self.timeout.to_std();
            if is_settled && self.successor(pair, self.timeout, now).is_some() {
                return Some(PairStep::Pause);
            }
            if pair.has_standby_in_sync() {
                return self.is_out_of_sync(pair, is_settled, now).then_some(PairStep::OutOfSync);
            }
            return self.standby_in_sync(pair).map(|standby| PairStep::InSync { standby: standby.clone() });
        };
        let mut distributors = map.nodes().filter(|(_, node)| {
            node.state == NodeState::Up
                && (node.roles.contains(Role::Distributor) || node.roles.contains(Role::Querier))
        });
        if now.saturating_sub(pause.began) < PAUSE_MAX && !distributors.all(|(id, _)| pause.reporters.contains(id)) {
            return None;
        }
        // An owner that is merely slow has caught up a little by now, so half a timeout of lag is enough.
        Some(match self.successor(pair, DurationMs(self.timeout.0 / 2), now) {
            Some(successor) => self.replacement(pair, pause, successor),
            None => PairStep::Resume { paused: pause.version },
        })
    }

    /// The standby with the greatest progress, among those that still send and are at least `lag` ahead of the owner.
    fn successor(&self, pair: &HaPair, lag: DurationMs, now: Duration) -> Option<&PairName> {
        let owner = self.owner_progress(pair);
        let candidates = self.replicas.iter().filter(|(name, replica)| {
            let sends = now.saturating_sub(replica.last_request) <= SILENCE_MAX;
            let may_repeat = self.gap.is_some_and(|gap| {
                owner == TimestampMs::MIN && !(pair.is_in_sync(name) && self.proves_gap(replica, gap) == Some(true))
            });
            **name != pair.owner && sends && replica.potential - owner >= lag && !may_repeat
        });
        candidates.max_by_key(|(_, replica)| replica.progress).map(|(name, _)| name)
    }

    /// The owner's progress, or `MIN` if it is unknown.
    fn owner_progress(&self, pair: &HaPair) -> TimestampMs {
        self.replicas.get(&pair.owner).map_or(TimestampMs::MIN, |owner| owner.progress)
    }

    /// How far a standby that is in sync may be behind the owner.
    fn lag_max(&self) -> DurationMs {
        DurationMs(self.timeout.0.saturating_mul(2))
    }

    /// Whether the standby's backlog begins earlier than its lag explains. Without the owner's progress, that is the
    /// only evidence of a gap. `None` until the standby has reported pending samples.
    fn proves_gap(&self, standby: &Replica, gap: Gap) -> Option<bool> {
        standby.first_pending.map(|oldest| gap.until - oldest > self.lag_max())
    }

    /// Whether the standby loses its status as in sync. Then the owner stops waiting for it.
    fn is_out_of_sync(&self, pair: &HaPair, is_settled: bool, now: Duration) -> bool {
        let standby = self.replicas.iter().find(|(name, _)| pair.is_in_sync(name)).map(|(_, standby)| standby);
        let is_unknown = self.owner_progress(pair) == TimestampMs::MIN;
        match self.gap {
            Some(gap) => {
                now.saturating_sub(gap.noticed) >= self.timeout.to_std() + GAP_WAIT.to_std()
                    || (is_unknown && standby.is_some_and(|standby| self.proves_gap(standby, gap) == Some(false)))
            }
            None => is_settled && !is_unknown && !standby.is_some_and(|one| self.keeps_up(pair, one, self.lag_max())),
        }
    }

    /// A standby that keeps up with a steady owner.
    fn standby_in_sync(&self, pair: &HaPair) -> Option<&PairName> {
        self.replicas.get(&pair.owner).filter(|owner| owner.progress >= owner.steady_at)?;
        let mut standbys = self.replicas.iter().filter(|(name, _)| **name != pair.owner);
        standbys.find(|(_, standby)| self.keeps_up(pair, standby, self.timeout)).map(|(name, _)| name)
    }

    /// Whether the standby is at most `lag` behind the owner, and neither clock is ahead. A backlog does not show that
    /// a clock is ahead, so a failover within it could cause a false counter reset.
    fn keeps_up(&self, pair: &HaPair, standby: &Replica, lag: DurationMs) -> bool {
        self.replicas.get(&pair.owner).is_some_and(|owner| {
            owner.progress - standby.progress <= lag && !owner.is_clock_ahead && !standby.is_clock_ahead
        })
    }

    fn replacement(&self, pair: &HaPair, pause: &Pause, successor: &PairName) -> PairStep {
        let [old, new] = [&pair.owner, successor].map(|name| pause.replicas.get(name).cloned().unwrap_or_default());
        let progress = |name| self.replicas.get(name).map(|replica| replica.progress);
        // If the successor's clock is ahead of the owner's, it gives later timestamps to older values. They would look
        // like a counter reset. Late samples count as a clock that is behind only for the owner, and up to a timeout.
        let new_lead = new.lead.unwrap_or_default().max(DurationMs::ZERO);
        let old_lead = old.lead.filter(|lead| lead.0 >= -self.timeout.0).unwrap_or_default();
        let lead = Some(DurationMs(new_lead.0.saturating_sub(old_lead.0))).filter(|lead| *lead > CLOCK_TOLERANCE);
        let margin = if new_lead > DurationMs::ZERO { LEAD_MARGIN } else { DurationMs::ZERO };
        let old_newest = old.newest.max(progress(&pair.owner)).filter(|newest| *newest > TimestampMs::MIN);
        let after_old = old_newest.map(|newest| newest + CLOCK_TOLERANCE);
        // The old owner keeps the time for which its successor has no samples: it may return with a backlog.
        let by_old_clock = |at: TimestampMs| at - lead.unwrap_or_default();
        let waiting = new.waiting_since.map(by_old_clock);
        // Held samples do not count if the owner has passed them. Nor do they before a gap, where the successor has
        // restarted: they span at most a timeout, and the owner's backlog may be much longer.
        let held = || new.held.iter().map(|span| span.map(by_old_clock)).filter(|[_, last]| Some(*last) > old_newest);
        let follows_held = |at: TimestampMs| held().any(|[_, last]| at - last <= self.timeout);
        let pending = held().map(|[first, _]| first).chain(waiting).min();
        let before_new = waiting.filter(|at| !follows_held(*at)).or(pending);
        let until = after_old.max(before_new).or(progress(successor)).map_or(pair.since, |at| at.max(pair.since));
        let since = lead.map_or(until, |lead| until + lead + margin);
        PairStep::Replace { paused: pause.version, until, owner: successor.clone(), since }
    }
}
