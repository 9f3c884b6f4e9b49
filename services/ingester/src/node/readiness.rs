//! The status that an ingester of a cluster reports in `/-/ready` and with its heartbeats.

use cluster::{ClusterMap, Member, NodeState, Replica};
use model::{TimeRange, TimestampMs};
use proto::v1::MemberStatus;

use crate::member_slot::{MemberSlot, entry_of};
use crate::{CopyStatus, Ingester};

/// The line of `/-/ready` for a member that holds everything.
pub const REPAIRED: &str = "repaired";

const ALL_TIME: TimeRange = TimeRange { mint: TimestampMs::MIN, maxt: TimestampMs::MAX };

/// A line for `/-/ready` if this node is a member of a group, but with an earlier data directory.
pub(super) fn lost_directory(map: &ClusterMap, replica: &Replica) -> Option<String> {
    let is_earlier = |member: &Member| member.replica.node == replica.node && member.replica != *replica;
    let group = map.groups_in_use().find(|group| group.newest().members.iter().any(is_earlier))?;
    Some(format!(
        "group {} counts on the directory that this ingester had before; this one holds nothing of it",
        group.id()
    ))
}

/// A line for `/-/ready` if an operator has drained this node.
pub(super) fn drained(map: &ClusterMap, replica: &Replica) -> Option<String> {
    let node = &replica.node;
    let line = || format!("this ingester is drained, and joins no group until `narthex admin drain {node} --cancel`");
    (map.is_node_drained(node) || map.is_left_over(replica)).then(line)
}

/// After a restart, a member is not ready until it has pulled from each peer that responds.
pub(super) fn not_ready_reasons(ingester: &Ingester, wal_bytes_max: u64) -> Vec<String> {
    let mut reasons = Vec::new();
    let status = ingester.status();
    if let Some(error) = status.wal_failure {
        reasons.push(format!("the WAL accepts no samples: {error}"));
    }
    if status.wal_bytes > wal_bytes_max {
        let wal_bytes = status.wal_bytes;
        reasons.push(format!(
            "the WAL accepts no samples: it holds {wal_bytes} bytes for members that are away, more than \
             --wal.retention-bytes={wal_bytes_max}"
        ));
    }
    for (peer, status) in status.peers {
        if status.pulled.is_none() && status.failure.is_none() {
            reasons.push(format!("nothing was pulled from {} yet", peer.node));
        }
    }
    reasons
}

/// The line `repaired` if the group survives the next loss: all members are filled and store samples, this one has the
/// WAL of each peer, and each peer has this one's. Otherwise what is missing.
pub(crate) fn notes(slot: &MemberSlot, map: &ClusterMap, replica: &Replica) -> Vec<String> {
    let Some(ingester) = slot.ingester() else {
        // Readiness probes pass a spare without `repaired`, so a new member must not look like one.
        return vec![match entry_of(map, replica) {
            Some(entry) => format!("group {}: this ingester is joining", entry.id()),
            None => "this ingester is a member of no group".to_owned(),
        }];
    };
    let now = ingester.now();
    let mut notes = Vec::from_iter(slot.unrecorded_loss(ALL_TIME));
    let entry = ingester.entry();
    let status = ingester.status();
    let is_learner = entry.is_learner(ingester.replica());
    if let Some(learner) = entry.learner().filter(|_| is_learner) {
        let when = awaited_store(slot, map).map_or("soon".to_owned(), |url| {
            format!("when the destination of remote_write at {url} has the samples that wait for it")
        });
        notes.push(format!("group {}: this ingester takes the place of {} {when}", entry.id(), learner.leaving.node));
    }
    if status.wal_failure.is_some() || ingester.is_out_of_memory() {
        notes.push(format!("group {}: this ingester stores no samples", entry.id()));
    }
    if !entry.newest().all_filled() {
        notes.push(format!("group {}: a member is not filled yet", entry.id()));
    }
    if let Some(copying) = &status.copying {
        let node = &copying.from.node;
        let percent = percent(copying);
        notes.push(format!("group {}: copying the samples of {node}: {percent} %", entry.id()));
    }
    notes.extend(status.fill_error.map(|error| format!("group {}: {error}", entry.id())));
    for (peer, status) in status.peers {
        let node = &peer.node;
        if let Some(failure) = &status.failure {
            notes.push(format!("group {}: pulling from {node}: {failure}", entry.id()));
        } else if !status.was_pulled_lately(now) {
            notes.push(format!("group {}: nothing was pulled from {node} lately", entry.id()));
        } else if let Some(behind) = status.behind.filter(|behind| *behind > 0) {
            notes.push(format!("group {}: {behind} positions of {node} are not held here yet", entry.id()));
        } else if !is_learner && !status.keeps_up(now) {
            notes.push(format!("group {}: {node} has not stored the latest samples of this ingester", entry.id()));
        }
    }
    if notes.is_empty() {
        notes.push(REPAIRED.to_owned());
    }
    notes
}

/// The URL of a `remote_write` destination for which this learner waits, because the leaving member is needed to send
/// its backlog. A member that is lost is replaced in any case.
fn awaited_store(slot: &MemberSlot, map: &ClusterMap) -> Option<String> {
    let ingester = slot.ingester()?;
    let entry = ingester.entry();
    let leaving = &entry.learner().filter(|learner| learner.replica == *ingester.replica())?.leaving;
    map.node(&leaving.node).filter(|node| node.state != NodeState::Lost && node.incarnation == leaving.incarnation)?;
    let members: Vec<Replica> = entry.newest().members.iter().map(|member| member.replica.clone()).collect();
    slot.statuses.awaited_store(leaving, &members)
}

fn percent(copying: &CopyStatus) -> u32 {
    100 * copying.done / copying.all.max(1)
}

/// What a member reports with its heartbeats.
pub(super) fn member_status(ingester: &Ingester, slot: &MemberSlot, map: &ClusterMap) -> MemberStatus {
    let status = ingester.status();
    let notes = notes(slot, map, ingester.replica());
    let repaired = notes == [REPAIRED];
    let open = ingester.open_time(ingester.now());
    let inherited = slot.inherited.lock().clone().transpose();
    let is_wal_failing = status.wal_failure.is_some();
    let problem = status.wal_failure.or(inherited.clone().err()).or(status.fill_error);
    let problem = problem.or_else(|| notes.first().filter(|_| !repaired).cloned());
    let closed = ingester.closed_ranges();
    let may_take_over = ingester.entry().is_learner(ingester.replica()) && awaited_store(slot, map).is_none();
    let caught_up = status.peers.iter().filter(|(_, peer)| may_take_over && peer.is_held(ingester.now()));
    MemberStatus {
        group: ingester.entry().id().0,
        repaired,
        behind: status.peers.values().filter_map(|peer| peer.behind).max().unwrap_or(0),
        copies_from: status.copying.as_ref().map(|copying| copying.from.node.to_string()).unwrap_or_default(),
        copied_percent: status.copying.as_ref().map_or(0, percent),
        problem: problem.unwrap_or_default(),
        closed_before_ms: closed.map_or(0, |closed| closed.before.0),
        empty: closed.is_some_and(|closed| closed.is_empty),
        open_mint: open.mint.0,
        open_maxt: open.maxt.0,
        caught_up_with: caught_up.map(|(peer, _)| peer.node.to_string()).collect(),
        in_bucket_before_ms: inherited.ok().flatten().map(|before| before.0),
        destination_with_backlog: slot.statuses.destination_with_backlog().unwrap_or_default(),
        is_wal_failing,
        sync_age_ms: sync_age(ingester, map).map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        is_full_substitute: ingester.is_full_substitute(),
    }
}

/// The time since this member last pulled a peer's WAL to its end. The age stops growing when the group loses its
/// quorum, because a later leader does not know when that was.
fn sync_age(ingester: &Ingester, map: &ClusterMap) -> Option<std::time::Duration> {
    let now = tokio::time::Instant::now();
    let has_quorum = map.group(ingester.entry().id()).is_none_or(|group| replication::has_quorum_up(map, group));
    let synced_at = *ingester.pulls.complete_at.lock();
    let mut lost_at = ingester.pulls.quorum_lost_at.lock();
    *lost_at = (!has_quorum).then(|| lost_at.unwrap_or(now));
    Some(lost_at.unwrap_or(now).saturating_duration_since(synced_at?))
}

#[cfg(test)]
mod tests {
    use cluster::{Address, ClusterCommand, ClusterId, Incarnation, NodeId, ReplicatedState, Roles, Zone, next_growth};

    use super::*;

    #[test]
    fn a_member_that_has_not_opened_its_wal_yet_is_no_spare() {
        let replica = |name| Replica { node: NodeId::new(name).unwrap(), incarnation: Incarnation(1) };
        let mut state = ReplicatedState::default();
        let cluster = ClusterId(1);
        state.apply(
            1,
            &ClusterCommand::CreateCluster {
                cluster,
                partition_count: 4,
                replication_factor: 1,
                bootstrap_ingesters: 1,
            },
        );
        let Replica { node, incarnation } = replica("a");
        let zone = Zone::new("a").unwrap();
        state.apply(
            2,
            &ClusterCommand::Join { node, roles: Roles::ALL, zone, address: Address::new("a:1").unwrap(), incarnation },
        );
        while let Some(command) = next_growth(state.map()) {
            state.apply(state.applied() + 1, &command);
        }
        let notes_of = |name| notes(&MemberSlot::default(), state.map(), &replica(name));
        assert_eq!(notes_of("a"), ["group 0: this ingester is joining"]);
        assert_eq!(notes_of("b"), ["this ingester is a member of no group"]);
    }
}
