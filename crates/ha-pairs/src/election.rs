//! The leader's decisions about the owners of pairs. Its records are not replicated: a new leader starts without any.
//!
//! Times of type `Duration` are those of the leader's monotonic clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{
    ClusterMap, Command, MapVersion, NodeId, NodeState, Pair, PairChange, PairKey, PairName, PairStep, Pairs, Role,
};
use model::{DurationMs, TimestampMs};

use crate::report::{OwnerProgress, PairReport, REPLICAS_MAX, ReplicaReport};
use crate::survey::CLOCK_TOLERANCE;

/// A pair without requests is forgotten after this time.
const IDLE: Duration = Duration::from_secs(3600);
/// A replica that has been silent for longer does not become the owner.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long a failover waits for distributors that are up but do not report the pause.
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// The lead of a clock is seen too small by the time that samples take to arrive.
const LEAD_MARGIN: DurationMs = DurationMs::secs(5);

#[derive(Debug, Default)]
pub struct Election {
    /// Pairs of the map.
    pairs: BTreeMap<PairKey, Watched>,
    /// Pairs that wait for their first owner, with the replica that is furthest.
    new_pairs: BTreeMap<PairKey, (TimestampMs, PairName)>,
}

#[derive(Debug)]
struct Watched {
    timeout: DurationMs,
    /// When this leader first saw the pair, or last saw it paused. The next failover begins a timeout later at the
    /// earliest, so that distributors can report the owner's progress first.
    settled: Duration,
    last_request: Duration,
    replicas: BTreeMap<PairName, Replica>,
    pause: Option<Pause>,
}

#[derive(Clone, Copy, Debug)]
struct Replica {
    progress: TimestampMs,
    /// The progress that it would have if it did not have to wait for memory.
    potential: TimestampMs,
    last_request: Duration,
}

/// What distributors have reported while they obeyed a pause.
#[derive(Debug)]
struct Pause {
    version: MapVersion,
    began: Duration,
    reporters: BTreeSet<NodeId>,
    replicas: BTreeMap<PairName, Final>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Final {
    newest: Option<TimestampMs>,
    lead: DurationMs,
    pending_since: Option<TimestampMs>,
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
            watched.on_report(&pair.owner, from, &report, now);
            if let Some(owner) = watched.replicas.get(&pair.owner) {
                reply.push(OwnerProgress { key: report.key, owner: pair.owner.clone(), progress: owner.progress });
            }
        }
        reply
    }

    fn on_new_pair(&mut self, pairs: &Pairs, report: PairReport) {
        let furthest = report.replicas.into_iter().map(|replica| (replica.progress, replica.name)).max();
        let has_room = pairs.has_room(&report.key.tenant) && self.new_pairs.len() < Pairs::PAIRS_MAX;
        if let Some(furthest) = furthest.filter(|_| has_room) {
            let known = self.new_pairs.entry(report.key).or_insert_with(|| furthest.clone());
            *known = furthest.max(known.clone());
        }
    }

    fn watch(&mut self, key: &PairKey, pair: &Pair, now: Duration) -> &mut Watched {
        let watched = self.pairs.entry(key.clone()).or_insert_with(|| Watched {
            timeout: DurationMs::ZERO,
            settled: now,
            last_request: now,
            replicas: BTreeMap::new(),
            pause: None,
        });
        if watched.pause.as_ref().map(|pause| pause.version) != pair.paused {
            let (reporters, replicas) = Default::default();
            watched.pause = pair.paused.map(|version| Pause { version, began: now, reporters, replicas });
            watched.settled = now;
        }
        watched
    }

    /// The command that is due, if any. It is not remembered: if it fails, later reports lead to another.
    pub fn next_command(&mut self, map: &ClusterMap, now: Duration) -> Option<Command> {
        let pairs = map.pairs();
        self.pairs.retain(|key, _| pairs.get(key).is_some());
        let mut changes = Vec::new();
        for (key, pair) in pairs.iter() {
            let step = self.watch(key, pair, now).next_step(pair, map, now);
            changes.extend(step.map(|step| PairChange { key: key.clone(), step }));
        }
        changes.truncate(Pairs::CHANGES_MAX);
        while changes.len() < Pairs::CHANGES_MAX
            && let Some((key, (at, owner))) = self.new_pairs.pop_first()
        {
            changes.extend(pairs.get(&key).is_none().then_some(PairChange { key, step: PairStep::Add { owner, at } }));
        }
        (!changes.is_empty()).then_some(Command::ChangePairs(changes))
    }
}

impl Watched {
    fn on_report(&mut self, owner: &PairName, from: &NodeId, report: &PairReport, now: Duration) {
        if report.timeout > DurationMs::ZERO {
            (self.timeout, self.last_request) = (report.timeout, now);
        }
        report.replicas.iter().for_each(|replica| self.record(owner, replica, now));
        let Some(pause) = self.pause.as_mut().filter(|pause| Some(pause.version) == report.paused) else { return };
        pause.reporters.insert(from.clone());
        for replica in &report.replicas {
            let known = pause.replicas.entry(replica.name.clone()).or_default();
            known.newest = known.newest.max(Some(replica.newest));
            known.lead = known.lead.max(replica.lead);
            known.pending_since = known.pending_since.into_iter().chain(replica.pending_since).min();
        }
        pause.replicas.retain(|name, _| self.replicas.contains_key(name));
    }

    fn record(&mut self, owner: &PairName, report: &ReplicaReport, now: Duration) {
        let last_request = now.saturating_sub(report.silent.to_std());
        let new = Replica { progress: report.progress, potential: report.progress + report.stalled, last_request };
        let known = self.replicas.entry(report.name.clone()).or_insert(new);
        known.progress = known.progress.max(new.progress);
        known.potential = known.potential.max(new.potential);
        known.last_request = known.last_request.max(last_request);
        if self.replicas.len() > REPLICAS_MAX {
            let standbys = self.replicas.iter().filter(|(name, _)| *name != owner);
            let silent = standbys.min_by_key(|(_, replica)| replica.last_request).map(|(name, _)| name.clone());
            self.replicas.retain(|name, _| Some(name) != silent.as_ref());
        }
    }

    fn next_step(&self, pair: &Pair, map: &ClusterMap, now: Duration) -> Option<PairStep> {
        let Some(pause) = &self.pause else {
            if now.saturating_sub(self.last_request) >= IDLE {
                return Some(PairStep::Forget);
            }
            let is_settled = now.saturating_sub(self.settled) >= self.timeout.to_std();
            return self.successor(pair, self.timeout, now).filter(|_| is_settled).map(|_| PairStep::Pause);
        };
        let mut distributors = map.nodes().filter(|(_, node)| {
            node.state == NodeState::Up
                && (node.roles.contains(Role::Distributor) || node.roles.contains(Role::Querier))
        });
        if now.saturating_sub(pause.began) < PAUSE_MAX && !distributors.all(|(id, _)| pause.reporters.contains(id)) {
            return None;
        }
        // A slow owner has always come a little closer by now.
        Some(match self.successor(pair, DurationMs(self.timeout.0 / 2), now) {
            Some(successor) => self.replacement(pair, pause, successor),
            None => PairStep::Resume { paused: pause.version },
        })
    }

    /// The replica that is furthest, if it sends and the owner is at least `lag` behind it.
    fn successor(&self, pair: &Pair, lag: DurationMs, now: Duration) -> Option<&PairName> {
        let owner = self.replicas.get(&pair.owner).map_or(TimestampMs::MIN, |owner| owner.progress);
        let candidates = self.replicas.iter().filter(|(name, replica)| {
            let sends = now.saturating_sub(replica.last_request) <= SILENCE_MAX;
            **name != pair.owner && sends && replica.potential - owner >= lag
        });
        candidates.max_by_key(|(_, replica)| replica.progress).map(|(name, _)| name)
    }

    fn replacement(&self, pair: &Pair, pause: &Pause, successor: &PairName) -> PairStep {
        let [old, new] = [&pair.owner, successor].map(|name| pause.replicas.get(name).copied().unwrap_or_default());
        let progress = |name| self.replicas.get(name).map(|replica| replica.progress);
        // A clock that is ahead gives later timestamps to older values. They would look like a counter reset.
        let lead = Some(DurationMs(new.lead.0.saturating_sub(old.lead.0))).filter(|lead| *lead > CLOCK_TOLERANCE);
        let after_old = old.newest.max(progress(&pair.owner)).map(|newest| newest + CLOCK_TOLERANCE);
        // The old owner keeps the time for which its successor has no samples: it may return with a backlog.
        let before_new = new.pending_since.map(|oldest| oldest - lead.unwrap_or_default());
        let until = after_old.max(before_new).or(progress(successor)).map_or(pair.since, |at| at.max(pair.since));
        let since = lead.map_or(until, |lead| until + lead + LEAD_MARGIN);
        PairStep::Replace { paused: pause.version, until, owner: successor.clone(), since }
    }
}
