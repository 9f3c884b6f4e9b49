//! The cluster map as JSON, for `/api/v1/status/cluster`.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{
    BinaryVersion, ClusterMap, Group, GroupDrain, GroupId, Home, NodeId, Promise, Role, Roles, Shortcoming,
    shortcomings,
};
use model::TimestampMs;
use proto::v1::CompactorReport;
use serde_json::{Value, json};

use crate::ShortcomingTimes;
use crate::upgrade::features_as_json;

/// The node that serves the status.
#[derive(Clone, Debug)]
pub struct LocalNode {
    pub node: NodeId,
    pub roles: Roles,
}

/// Adds the node that serves the status, and each shortcoming as an object.
pub fn add_status(data: &mut Value, map: &ClusterMap, noticed: &ShortcomingTimes, now: TimestampMs, own: &LocalNode) {
    let problem = |shortcoming: &Shortcoming| {
        let since = noticed.age(shortcoming).map(|age| now.0 as f64 / 1000.0 - age.as_secs_f64());
        json!({
            "kind": shortcoming.kind(),
            "group": shortcoming.group().map(|group| group.0),
            "node": shortcoming.member().map(|member| member.node.as_str()),
            "since": since,
            "endangers": shortcoming.endangers(),
            "text": shortcoming.to_string(),
        })
    };
    data["mode"] = json!("cluster");
    data["self"] = json!({
        "name": own.node.as_str(),
        "roles": own.roles.iter().map(Role::as_str).collect::<Vec<_>>(),
        "queries": own.roles.contains(Role::Querier),
    });
    data["problems"] = shortcomings(map).iter().map(problem).collect();
}

/// Adds the members that are being filled, why others are not replaced, which samples are in the bucket, the load, and
/// the homes. `report` is the last one of the leader.
pub fn add_replication(data: &mut Value, map: &ClusterMap, report: Option<&proto::v1::Replication>) {
    let replacements = map.groups_in_use().filter_map(|group| replacement(group, report));
    data["replacements"] = replacements.collect();
    data["replacementsWaiting"] = json!(report.map(|report| report.waiting.clone()).unwrap_or_default());
    let before = report.map(|report| report.in_blocks_before_ms).filter(|before| *before > 0);
    data["bucket"] = json!({ "completeBefore": before });
    if let Some(load) = report.and_then(|report| report.load.as_ref()) {
        data["load"] = load_as_json(load);
    }
    let numbers = |groups: &[GroupId]| Vec::from_iter(groups.iter().map(|group| group.0));
    let homes = map.homes().iter().map(|(tenant, home)| {
        json!({
            "tenant": tenant.as_str(),
            "groups": numbers(&home.groups),
            "nextGroups": home.next.as_deref().map(numbers),
            "formerGroups": Vec::from_iter(home.former.iter().map(|group| group.0)),
            "share": report.and_then(|report| home_share(home, report)),
        })
    });
    data["homes"] = homes.collect();
}

/// The share of its memory for series that the fullest group of a home uses.
pub fn home_share(home: &Home, report: &proto::v1::Replication) -> Option<f64> {
    let loads = report.load.as_ref()?.groups.iter().filter(|load| home.groups.contains(&GroupId(load.group)));
    loads.filter_map(|load| load.share).reduce(f64::max)
}

fn load_as_json(load: &proto::v1::Load) -> Value {
    let roles = load.roles.iter().map(|proto::v1::RoleLoad { role, nodes, node, limit, share, advice }| {
        json!({ "role": role, "nodes": nodes, "node": node, "limit": limit, "share": share, "advice": advice })
    });
    let groups = load.groups.iter().map(|of| {
        let obstacle = &of.failover_obstacle;
        json!({ "group": of.group, "share": of.share, "freedAt": of.freed_at_ms, "failoverObstacle": obstacle })
    });
    json!({ "roles": Vec::from_iter(roles), "groups": Vec::from_iter(groups) })
}

/// The member of a group that is being filled, with its progress as far as the leader knows it.
fn replacement(group: &Group, report: Option<&proto::v1::Replication>) -> Option<Value> {
    let joining = group.joining()?;
    // The oldest generation that counts is all filled. The others differ at the same place. If the group continues from
    // one survivor, that generation has only this member, and the lost ones are not known any more.
    let place = group.newest().position(joining).filter(|_| group.survivor().is_none());
    let left = place.map(|place| &group.generations()[0].members[place].replica);
    let leaving = group.learner().map(|learner| &learner.leaving).or(left);
    let known = report.into_iter().flat_map(|report| &report.members);
    let mut known = known.filter(|one| one.node == joining.node.as_str() && one.incarnation == joining.incarnation.0);
    let status = known.find_map(|one| one.status.clone()).unwrap_or_default();
    Some(json!({
        "group": group.id().0,
        "joining": joining.node.as_str(),
        "leaving": leaving.map(|member| member.node.as_str()),
        "copiesFrom": status.copies_from,
        "copiedPercent": status.copied_percent,
        "problem": status.problem,
    }))
}

/// Adds what compactors are doing.
pub fn add_compactors(data: &mut Value, reports: &[CompactorReport]) {
    let compactor = |report: &CompactorReport| {
        let status = report.status.clone().unwrap_or_default();
        let merge = status.merge.map(
            |merge| json!({ "mint": merge.mint, "maxt": merge.maxt, "blocks": merge.blocks, "series": merge.series }),
        );
        let corrupt = status.damaged.iter().map(|block| json!({ "block": block.ulid, "problem": block.problem }));
        let formats = status.formats.map(|formats| {
            json!({
                "wanted": Some(formats.wanted).filter(|format| !format.is_empty()),
                "parquetBlocks": formats.parquet_blocks,
                "pendingConversions": formats.pending_conversions,
                "savedBytes": formats.saved_bytes,
            })
        });
        json!({
            "node": report.node,
            "formats": formats,
            "pendingMerges": status.pending_merges,
            "merge": merge,
            "damagedBlocks": corrupt.collect::<Vec<_>>(),
            "lastRound": Some(status.last_round_ms).filter(|at| *at > 0).map(|at| at as f64 / 1000.0),
        })
    };
    data["compactors"] = reports.iter().map(compactor).collect();
}

/// The map as JSON. `age` is the time since the control plane confirmed it. `upgrade` is the leader's last report of
/// features that wait for older nodes.
pub fn map_as_json(map: &ClusterMap, age: Option<Duration>, upgrade: Option<&proto::v1::Upgrade>) -> Value {
    let nodes = map.nodes().map(|(id, node)| {
        json!({
            "name": id.as_str(),
            "roles": node.roles.iter().map(|role| role.as_str()).collect::<Vec<_>>(),
            "zone": node.zone.as_str(),
            "address": node.address.as_str(),
            "incarnation": node.incarnation.to_string(),
            "state": node.state.as_str(),
            "drained": map.is_node_drained(id) || map.is_idle(id),
            "changed": node.changed.0,
            "version": map.version_of(id).map(BinaryVersion::as_str),
        })
    });
    let mut owned = BTreeMap::<GroupId, usize>::new();
    map.owners().for_each(|group| *owned.entry(group).or_default() += 1);
    let holes = map
        .holes()
        .iter()
        .map(|hole| json!({ "group": hole.group.0, "mint": hole.range.mint.0, "maxt": hole.range.maxt.0 }));
    json!({
        "cluster": map.cluster().map(|id| id.to_string()),
        "version": map.version().0,
        "ageSeconds": age.map(|age| age.as_secs_f64()),
        "replicationFactor": map.replication_factor(),
        "bootstrapIngesters": map.bootstrap_ingesters(),
        "partitions": map.partition_count(),
        "partitionsWithoutOwner": map.unplaced().count(),
        "promise": Promise::from_map(map).map(|promise| promise.to_string()),
        "shortcomings": shortcomings(map).iter().map(ToString::to_string).collect::<Vec<_>>(),
        "nodes": nodes.collect::<Vec<_>>(),
        "groups": map.groups().iter().map(|g| group(map, g, owned.get(&g.id()).copied().unwrap_or(0))).collect::<Vec<_>>(),
        "holes": holes.collect::<Vec<_>>(),
        "moves": cluster::moves(map).map(moved).collect::<Vec<_>>(),
        "failover": map.failover().map(failover),
        "features": features_as_json(map, upgrade),
    })
}

fn failover(failover: &cluster::FailoverRecord) -> Value {
    json!({
        "group": failover.group.0,
        "survivor": failover.survivor.node.as_str(),
        "substitutes": Vec::from_iter(failover.substitutes.iter().map(|group| group.0)),
        "since": failover.since.0,
    })
}

/// Partitions that get another owner, or got one while older samples are not in blocks yet.
fn moved(moved: cluster::MovedPartitions) -> Value {
    json!({
        "from": moved.from.0,
        "to": moved.to.0,
        "partitions": moved.partitions,
        "first": moved.first.0,
        "last": moved.last.0,
    })
}

fn group(map: &ClusterMap, group: &Group, partitions: usize) -> Value {
    let drain = map.drains().find(|(id, _)| *id == group.id()).map(|(_, drain)| match drain {
        GroupDrain::Draining => "draining",
        GroupDrain::Drained { .. } => "drained",
    });
    let newest = group.newest();
    let members = newest.members.iter().map(|member| {
        json!({
            "node": member.replica.node.as_str(),
            "incarnation": member.replica.incarnation.to_string(),
            "filled": member.filled,
        })
    });
    json!({
        "group": group.id().0,
        "generation": newest.number.0,
        "generationsThatCount": group.generations().len(),
        "members": members.collect::<Vec<_>>(),
        "partitions": partitions,
        "drain": drain,
    })
}

#[cfg(test)]
mod tests {
    use cluster::{Address, ClusterCommand, ClusterId, GenerationNumber, Incarnation, Zone};
    use proto::v1;

    use super::*;

    #[test]
    fn the_status_names_nodes_and_what_is_missing() {
        let data = map_as_json(&crate::held::tests::map(3), Some(Duration::from_millis(1500)), None);
        assert_eq!(data["version"], 3);
        assert_eq!(data["ageSeconds"], 1.5);
        assert_eq!(data["nodes"][1]["name"], "n3");
        assert_eq!(data["nodes"][1]["roles"], json!(["ruler"]));
        assert_eq!(data["shortcomings"][0], "the first groups wait for 3 ingesters, and 0 are up");
        assert_eq!(map_as_json(&ClusterMap::default(), None, None)["cluster"], Value::Null);
    }

    #[test]
    fn a_replacement_is_shown_with_its_progress() {
        let mut state = cluster::ReplicatedState::default();
        let mut apply = |command: ClusterCommand| {
            let outcome = state.apply(state.applied() + 1, &command);
            assert!(matches!(outcome, cluster::ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
        };
        let replica = |name: &str| cluster::Replica { node: NodeId::new(name).unwrap(), incarnation: Incarnation(1) };
        apply(ClusterCommand::CreateCluster {
            cluster: ClusterId(1),
            partition_count: 4,
            replication_factor: 1,
            bootstrap_ingesters: 1,
        });
        for name in ["a", "b"] {
            let node = replica(name).node;
            let roles = Roles::one(Role::Ingester);
            let zone = Zone::new("z").unwrap();
            let address = Address::new("h:1").unwrap();
            let incarnation = Incarnation(1);
            apply(ClusterCommand::Join { node, roles, zone, address, incarnation });
        }
        apply(ClusterCommand::CreateGroup { group: GroupId(0), members: vec![replica("a")] });
        let group = GroupId(0);
        let seen = GenerationNumber::FIRST;
        apply(ClusterCommand::ReplaceMember { group, seen, leaving: replica("a"), joining: replica("b") });
        let status = v1::MemberStatus { copies_from: "a".into(), copied_percent: 35, ..Default::default() };
        let member = v1::MemberReport { node: "b".into(), incarnation: 1, status: Some(status) };
        let report = v1::Replication {
            members: vec![member],
            waiting: vec!["why".into()],
            in_blocks_before_ms: 7,
            ..Default::default()
        };
        let mut data = json!({});
        add_replication(&mut data, state.map(), Some(&report));
        let expected = json!({
            "group": 0, "joining": "b", "leaving": "a", "copiesFrom": "a", "copiedPercent": 35, "problem": "",
        });
        assert_eq!(
            data,
            json!({ "replacements": [expected], "replacementsWaiting": ["why"], "bucket": { "completeBefore": 7 }, "homes": [] })
        );
    }

    #[test]
    fn compactors_are_shown_with_their_merge() {
        let merge = v1::MergeStatus { mint: 1, maxt: 2, blocks: 3, series: 4 };
        let corrupt = vec![v1::DamagedBlock { ulid: "01".into(), problem: "no index".into() }];
        let formats =
            v1::FormatStatus { wanted: "parquet".into(), parquet_blocks: 6, pending_conversions: 7, saved_bytes: 8 };
        let status = v1::CompactorStatus {
            pending_merges: 5,
            merge: Some(merge),
            formats: Some(formats),
            damaged: corrupt,
            last_round_ms: 1500,
            retention: None,
        };
        let idle = CompactorReport { node: "b".into(), status: None };
        let mut data = json!({});
        add_compactors(&mut data, &[CompactorReport { node: "a".into(), status: Some(status) }, idle]);
        let busy = json!({
            "node": "a",
            "pendingMerges": 5,
            "formats": { "wanted": "parquet", "parquetBlocks": 6, "pendingConversions": 7, "savedBytes": 8 },
            "merge": { "mint": 1, "maxt": 2, "blocks": 3, "series": 4 },
            "damagedBlocks": [{ "block": "01", "problem": "no index" }],
            "lastRound": 1.5,
        });
        let idle = json!({ "node": "b", "pendingMerges": 0, "formats": null, "merge": null, "damagedBlocks": [], "lastRound": null });
        assert_eq!(data["compactors"], json!([busy, idle]));
    }

    #[test]
    fn the_status_names_the_node_and_each_problem_as_an_object() {
        let own = LocalNode { node: NodeId::new("q").unwrap(), roles: Roles::one(Role::Querier) };
        let map = crate::held::tests::map(3);
        let mut status = map_as_json(&map, None, None);
        add_status(&mut status, &map, &ShortcomingTimes::default(), TimestampMs(0), &own);
        assert_eq!(status["mode"], "cluster");
        assert_eq!(status["self"], json!({ "name": "q", "roles": ["querier"], "queries": true }));
        let text = &status["shortcomings"][0];
        let expected = json!({
            "kind": "waiting-for-ingesters", "group": null, "node": null, "since": null, "endangers": true, "text": text,
        });
        assert_eq!(status["problems"][0], expected);
        assert_eq!(status["problems"].as_array().unwrap().len(), status["shortcomings"].as_array().unwrap().len());
    }
}
