//! `narthex admin status`: the groups of ingesters, and the other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{BinaryVersion, ClusterMap, Group, Node, NodeId, NodeState, Replica, Role, Roles};
use membership::{
    AllInOneNode, MapFollower, MapSource as _, add_all_in_one_nodes, add_compactors, add_replication, all_in_one_nodes,
    decode_problems, map_as_json, problems_as_json,
};
use model::text::Columns;
use process::clock;
use proto::v1::{CompactorReport, MemberStatus, NodeSummary, Replication};
use serde_json::json;

use crate::control_plane::RulerReply;
use crate::{AdminClient, Error, groups, homes};

/// How often the progress of a replacement is read.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The cluster as the leader of the control plane knows it.
pub(crate) struct ClusterSnapshot {
    pub(crate) map: std::sync::Arc<ClusterMap>,
    pub(crate) age: Option<Duration>,
    pub(crate) replication: Replication,
    pub(crate) compactors: Vec<CompactorReport>,
    pub(crate) problems: Vec<health::ListedProblem>,
    pub(crate) summaries: Vec<NodeSummary>,
    /// Which nodes respond. Set only if no leader confirms the states in `map`.
    pub(crate) probes: Option<BTreeMap<NodeId, bool>>,
}

impl ClusterSnapshot {
    /// The state to print for a node whose state in the map is `recorded`.
    fn state(&self, id: &NodeId, recorded: &'static str) -> &'static str {
        match &self.probes {
            None => recorded,
            Some(probes) if probes.get(id) == Some(&true) => "up",
            Some(_) => "unknown",
        }
    }
}

impl AdminClient {
    pub(crate) async fn snapshot(&self) -> Result<ClusterSnapshot, Error> {
        self.snapshot_of(self.status_within(self.timeout).await?, self.timeout).await
    }

    /// Adds the cluster map to the status of a ruler.
    pub(crate) async fn snapshot_of(&self, reply: RulerReply, timeout: Duration) -> Result<ClusterSnapshot, Error> {
        let RulerReply { address, status } = reply;
        // The ruler that has just responded comes first, because a hung ruler can use up the timeout.
        let addresses = [vec![address], self.addresses.clone()].concat();
        let own = NodeId::new("admin").expect("a short name");
        let follower = MapFollower::start(&self.cluster, own, &addresses, self.dialer.clone(), None, clock::now).await;
        let held = follower.held();
        let mut map = held.map();
        let is_new =
            |map: &std::sync::Arc<ClusterMap>| map.cluster().is_some() && map.version().0 >= status.map_version;
        let map = tokio::time::timeout(timeout, map.wait_for(is_new)).await.map_err(|_| Error::NoMap)?;
        let map = map.map_err(|_| Error::NoMap)?.clone();
        let problems = decode_problems(status.problems, clock::now());
        let replication = status.replication.unwrap_or_default();
        Ok(ClusterSnapshot {
            map,
            age: held.age(),
            problems,
            replication,
            compactors: status.compactors,
            summaries: status.summaries,
            probes: None,
        })
    }
}

pub(crate) fn as_json(snapshot: &ClusterSnapshot) -> serde_json::Value {
    let ClusterSnapshot { map, age, replication, compactors, problems, summaries, .. } = snapshot;
    let mut data = map_as_json(map, *age, None);
    add_replication(&mut data, map, Some(replication));
    add_compactors(&mut data, compactors);
    add_all_in_one_nodes(&mut data, map, summaries);
    let members = replication.members.iter().map(|member| {
        let status = member.status.clone().unwrap_or_default();
        json!({
            "node": member.node,
            "group": status.group,
            "repaired": status.repaired,
            "behind": status.behind,
            "copiesFrom": status.copies_from,
            "copiedPercent": status.copied_percent,
            "problem": status.problem,
        })
    });
    data["problems"] = problems_as_json(problems);
    data["members"] = members.collect();
    data
}

pub(crate) fn as_table(snapshot: &ClusterSnapshot) -> String {
    let ClusterSnapshot { map, replication, .. } = snapshot;
    let noun = if map.has_only_all_in_one_nodes() { "NODE" } else { "INGESTER" };
    let mut rows = vec![["GROUP", noun, "ZONE", "STATE", "SAMPLES"].map(str::to_owned)];
    let row = |group: String, id: &NodeId, node: &Node, samples: String| {
        let machine = all_in_one_nodes(map, &[]).find(|machine| machine.name == id);
        let state = machine.map_or(node.state.as_str(), |machine| machine.state);
        let samples = if snapshot.probes.is_some() { "unknown".to_owned() } else { samples };
        [group, id.to_string(), node.zone.to_string(), snapshot.state(id, state).to_owned(), samples]
    };
    for group in map.groups() {
        let learner = group.learner().map(|learner| learner.replica.clone());
        // A node that replaces itself is in the group with both of its directories. The newer one comes first.
        let mut listed = BTreeSet::new();
        let replicas = replication::live_members(group).into_iter().chain(learner);
        for replica in replicas.filter(|replica| listed.insert(replica.node.clone())) {
            let Some(node) = map.node(&replica.node) else { continue };
            // With a new data directory, a node of a drained group is a spare or a member of another group.
            if map.is_drained(group.id()) && node.incarnation != replica.incarnation {
                continue;
            }
            let samples = samples(map, group, &replica, node, replication);
            rows.push(row(group.id().to_string(), &replica.node, node, samples));
        }
    }
    let is_spare = |id: &NodeId, node: &Node| {
        node.roles.contains(Role::Ingester) && map.group_of(id).is_none() && !map.is_left_over(&node.replica(id))
    };
    for (id, node) in map.nodes().filter(|(id, node)| is_spare(id, node)) {
        let samples = if map.is_node_drained(id) { "none: drained, can be switched off" } else { "none: a spare" };
        rows.push(row("-".to_owned(), id, node, samples.to_owned()));
    }
    let mut text = Columns::NARROW.table(&rows);
    for line in groups::lines(map, replication, clock::now()) {
        text.push_str(&format!("{line}\n"));
    }
    for reason in &replication.waiting {
        text.push_str(&format!("waiting: {reason}\n"));
    }
    for hole in map.holes().iter() {
        text.push_str(&format!("group {}: samples {} may be missing\n", hole.group, hole.range));
    }
    let others = if map.has_only_all_in_one_nodes() { String::new() } else { other_nodes(snapshot) + &versions(map) };
    text + &formats(&snapshot.compactors)
        + &load(replication)
        + &homes::table(map, replication)
        + &equal_nodes(snapshot)
        + &others
}

/// A paragraph with the fullest node of each role.
fn load(replication: &Replication) -> String {
    let mut rows = vec![["LOAD", "LIMIT", "ROLE", "FULLEST", "ADVICE"].map(str::to_owned)];
    for load in replication.load.iter().flat_map(|load| load.roles.clone()) {
        rows.push([format!("{:.0} %", 100.0 * load.share), load.limit, load.role, load.node, load.advice]);
    }
    if rows.len() > 1 { format!("\n{}", Columns::NARROW.table(&rows)) } else { String::new() }
}

/// A paragraph with a row for each all-in-one node. Empty if there is none.
fn equal_nodes(snapshot: &ClusterSnapshot) -> String {
    let row = |machine: AllInOneNode<'_>| {
        let disk = machine.summary.filter(|summary| summary.disk_bytes > 0);
        let gibibytes = |bytes: u64| bytes as f64 / f64::from(1 << 30);
        let cells = [
            Some(machine.name.to_string()),
            Some(snapshot.state(machine.name, machine.state).to_owned()),
            machine.version.map(ToString::to_string),
            machine.configuration(),
            machine.summary.map(|summary| summary.targets.to_string()),
            machine.summary.map(|summary| summary.rule_groups.to_string()),
            disk.map(|disk| {
                format!("{:.1} of {:.1} GiB free", gibibytes(disk.disk_free_bytes), gibibytes(disk.disk_bytes))
            }),
            Some(machine.node.address.to_string()),
        ];
        cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
    };
    let heads = ["NODE", "STATE", "VERSION", "CONFIGURATION", "TARGETS", "RULE GROUPS", "DISK", "ADDRESS"];
    let mut rows = vec![heads.map(str::to_owned)];
    rows.extend(all_in_one_nodes(&snapshot.map, &snapshot.summaries).map(row));
    if rows.len() > 1 { format!("\n{}", Columns::NARROW.table(&rows)) } else { String::new() }
}

/// A line for each compactor that has `--compactor.format` or sees Parquet blocks.
fn formats(compactors: &[CompactorReport]) -> String {
    let line = |report: &CompactorReport| {
        let formats = report.status.as_ref()?.formats.as_ref()?;
        let saved_mib = formats.saved_bytes >> 20;
        let mut line = format!("{}: {} Parquet blocks save about {saved_mib} MiB", report.node, formats.parquet_blocks);
        if formats.pending_conversions > 0 {
            line += &format!("; {} blocks wait for the format {}", formats.pending_conversions, formats.wanted);
        }
        Some(line + "\n")
    };
    compactors.iter().filter_map(line).collect()
}

/// A line for each binary version. Nodes are named only if their versions differ.
fn versions(map: &ClusterMap) -> String {
    let mut by_version = BTreeMap::<&str, Vec<&str>>::new();
    for (id, _) in map.nodes().filter(|(_, node)| node.state != NodeState::Left) {
        by_version.entry(map.version_of(id).map_or("unknown", BinaryVersion::as_str)).or_default().push(id.as_str());
    }
    let nodes = |names: &[&str]| if by_version.len() > 1 { names.join(", ") } else { "all nodes".to_owned() };
    let lines = by_version.iter().map(|(version, names)| format!("version {version}: {}\n", nodes(names)));
    format!("\n{}", lines.collect::<String>())
}

/// A paragraph with the single-role nodes other than ingesters, by role. Empty if there is none.
fn other_nodes(snapshot: &ClusterSnapshot) -> String {
    let map = &snapshot.map;
    let mut rows = vec![["ROLE", "NODE", "ZONE", "STATE", "ADDRESS"].map(str::to_owned)];
    for role in Role::ALL.into_iter().filter(|role| *role != Role::Ingester) {
        for (id, node) in
            map.nodes().filter(|(_, node)| node.roles == Roles::one(role) && node.state != NodeState::Left)
        {
            let cells = [
                role.as_str(),
                id.as_str(),
                node.zone.as_str(),
                snapshot.state(id, node.state.as_str()),
                node.address.as_str(),
            ];
            rows.push(cells.map(str::to_owned));
        }
    }
    if rows.len() > 1 { format!("\n{}", Columns::NARROW.table(&rows)) } else { String::new() }
}

/// Describes the progress of a group's new member, and what replacements wait for.
pub(crate) fn copy_progress(snapshot: &ClusterSnapshot, group: &Group) -> String {
    let ClusterSnapshot { map, replication, .. } = snapshot;
    let joining = group.joining().and_then(|joining| {
        Some(format!("{}: {}", joining.node, samples(map, group, joining, map.node(&joining.node)?, replication)))
    });
    let waiting = replication.waiting.iter().map(|reason| format!("waiting: {reason}"));
    let lines: Vec<String> = joining.into_iter().chain(waiting).collect();
    if lines.is_empty() { "waiting for a spare".to_owned() } else { lines.join("\n") }
}

/// Describes which samples a member holds.
pub(crate) fn samples(
    map: &ClusterMap,
    group: &Group,
    replica: &Replica,
    node: &Node,
    replication: &Replication,
) -> String {
    if map.is_drained(group.id()) {
        return "none: can be switched off".to_owned();
    }
    let member = group.newest().members.iter().find(|member| member.replica == *replica);
    let has_learner = group.learner().is_some_and(|learner| learner.leaving == *replica);
    if has_learner || member.is_none() && !group.is_learner(replica) {
        return "leaves when the new member is filled".to_owned();
    }
    if node.incarnation != replica.incarnation {
        return "lost: it came back with an empty directory".to_owned();
    }
    if node.state != NodeState::Up {
        // The last report of a node that is not up is outdated.
        return "unknown".to_owned();
    }
    match reported_status(replication, replica) {
        Some(status) => progress(status),
        None if member.is_some_and(|member| member.filled) => "not reported".to_owned(),
        None => "none yet".to_owned(),
    }
}

/// The last report of a member.
pub(crate) fn reported_status<'a>(replication: &'a Replication, replica: &Replica) -> Option<&'a MemberStatus> {
    let mut members = replication.members.iter();
    let report = members.find(|m| m.node == replica.node.as_str() && m.incarnation == replica.incarnation.0)?;
    report.status.as_ref()
}

fn progress(status: &MemberStatus) -> String {
    if status.repaired {
        "complete".to_owned()
    } else if !status.copies_from.is_empty() {
        format!("copies from {}: {} %", status.copies_from, status.copied_percent)
    } else if !status.problem.is_empty() {
        status.problem.clone()
    } else {
        format!("{} batches behind", status.behind)
    }
}

#[cfg(test)]
mod tests {
    use cluster::{
        Address, ClusterCommand, ClusterCommandOutcome, ClusterId, GenerationNumber, Incarnation, ReplicatedState,
        Roles, Zone,
    };
    use proto::v1::{CompactorStatus, FormatStatus, MemberReport};

    use cluster::GroupId;

    use super::*;

    fn replica(name: &str) -> Replica {
        Replica { node: NodeId::new(name).unwrap(), incarnation: Incarnation(1) }
    }

    #[test]
    fn the_table_has_a_wiped_ingester_once_and_the_nodes_of_all_roles() {
        let mut cluster = crate::test_cluster::TestCluster::new("a@z1 b@z2", 2);
        cluster.apply(&ClusterCommand::EnableFeature {
            feature: cluster::Feature::MemberReplacement,
            seen: cluster.snapshot().map.version(),
        });
        cluster.join("a", "z1", Role::Ingester, 2);
        let joining = Replica { incarnation: Incarnation(2), ..replica("a") };
        let seen = GenerationNumber::FIRST;
        cluster.apply(&ClusterCommand::ReplaceMember { group: GroupId(0), seen, leaving: replica("a"), joining });
        for (name, role) in [("store-1", Role::Store), ("store-2", Role::Store), ("ruler-1", Role::Ruler)] {
            cluster.join(name, "z1", role, 1);
        }
        cluster.set("store-1", NodeState::Down);
        cluster.set("store-2", NodeState::Left);
        let table = as_table(&cluster.snapshot());
        let mut lines: Vec<&str> = table.lines().collect();
        lines[5..7].sort_unstable();
        let expected = [
            "GROUP  INGESTER  ZONE  STATE  SAMPLES",
            "0      a         z1    up     none yet",
            "0      b         z2    up     not reported",
            "",
            "ROLE   NODE     ZONE  STATE  ADDRESS",
            "ruler  ruler-1  z1    up     ruler-1:1",
            "store  store-1  z1    down   store-1:1",
            "",
            "version unknown: all nodes",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn the_table_shows_the_progress_of_conversions() {
        let formats =
            FormatStatus { wanted: "parquet".into(), parquet_blocks: 2, pending_conversions: 3, saved_bytes: 4 << 20 };
        let status = Some(CompactorStatus { formats: Some(formats), ..CompactorStatus::default() });
        let compactors = vec![CompactorReport { node: "c".into(), status }, CompactorReport::default()];
        let table =
            as_table(&ClusterSnapshot { compactors, ..crate::test_cluster::TestCluster::new("a@z1", 1).snapshot() });
        assert!(
            table.contains("\nc: 2 Parquet blocks save about 4 MiB; 3 blocks wait for the format parquet\n"),
            "{table}"
        );
    }

    #[test]
    fn the_table_shows_members_spares_and_what_waits() {
        let mut state = ReplicatedState::default();
        let mut apply = |command: ClusterCommand| {
            let outcome = state.apply(state.applied() + 1, &command);
            assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
        };
        apply(ClusterCommand::CreateCluster {
            cluster: ClusterId(1),
            partition_count: 4,
            replication_factor: 2,
            bootstrap_ingesters: 2,
        });
        for (name, zone) in [("ingester-1", "z1"), ("ingester-2", "z2"), ("ingester-3", "z1"), ("ingester-4", "z2")] {
            let Replica { node, incarnation } = replica(name);
            let zone = Zone::new(zone).unwrap();
            let roles = Roles::one(Role::Ingester);
            let address = Address::new("h:1").unwrap();
            apply(ClusterCommand::Join { node, roles, zone, address, incarnation });
        }
        let group = GroupId(0);
        apply(ClusterCommand::CreateGroup { group, members: vec![replica("ingester-1"), replica("ingester-2")] });
        let leaving = replica("ingester-1");
        let joining = replica("ingester-3");
        apply(ClusterCommand::ReplaceMember { group, seen: GenerationNumber::FIRST, leaving, joining });
        let Replica { node, incarnation } = replica("ingester-1");
        apply(ClusterCommand::SetNodeState { node, incarnation, state: NodeState::Lost });
        let report = |node: &str, status| MemberReport { node: node.into(), incarnation: 1, status: Some(status) };
        let copying = MemberStatus { copies_from: "ingester-2".into(), copied_percent: 35, ..Default::default() };
        let members = vec![
            report("ingester-2", MemberStatus { repaired: true, ..Default::default() }),
            report("ingester-3", copying),
        ];
        let replication = Replication { members, waiting: vec!["a reason".into()], ..Default::default() };
        let snapshot = ClusterSnapshot {
            map: std::sync::Arc::new(state.map().clone()),
            age: None,
            replication,
            compactors: Vec::new(),
            problems: Vec::new(),
            summaries: Vec::new(),
            probes: None,
        };
        let expected = "\
GROUP  INGESTER    ZONE  STATE  SAMPLES
0      ingester-3  z1    up     copies from ingester-2: 35 %
0      ingester-2  z2    up     complete
0      ingester-1  z1    lost   leaves when the new member is filled
-      ingester-4  z2    up     none: a spare
waiting: a reason

version unknown: all nodes
";
        assert_eq!(as_table(&snapshot), expected);
        let data = as_json(&snapshot);
        assert_eq!(data["replacements"][0]["copiedPercent"], 35);
        assert_eq!(data["members"][0]["repaired"], true);

        let Replica { node, incarnation } = replica("ingester-2");
        state.apply(state.applied() + 1, &ClusterCommand::SetNodeState { node, incarnation, state: NodeState::Down });
        let table = as_table(&ClusterSnapshot { map: std::sync::Arc::new(state.map().clone()), ..snapshot });
        assert!(table.contains("ingester-2  z2    down   unknown"), "{table}");
    }

    #[test]
    fn without_a_leader_only_nodes_that_respond_are_up() {
        let mut cluster = crate::test_cluster::TestCluster::new("a@z1 b@z2", 2);
        cluster.join("s", "z1", Role::Store, 1);
        let table =
            as_table(&ClusterSnapshot { probes: Some([(replica("a").node, true)].into()), ..cluster.snapshot() });
        for row in ["z1    up       unknown", "z2    unknown  unknown", "z1    unknown  s:1"] {
            assert!(table.contains(row), "{table}");
        }
    }
}
