//! The utilisation of each role, and which capacity to add.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use cluster::{ClusterMap, Group, NodeId, Role};
use health::{Problem, ProblemName};
use model::{TimestampMs, date};
use process::LimitedResource;
use proto::v1;

use crate::replication::ReplicationReports;

/// From this share of a limit on, the status recommends what to add.
const HIGH: f64 = 0.7;
/// A role is a problem if it stays above this share for `FULL_TIME`. Catching up after a restart takes less.
const FULL: f64 = 0.85;
const FULL_TIME: Duration = Duration::from_secs(15 * 60);

/// Maximum number of tenant names in the problem about a group.
const TENANT_NAMES_MAX: usize = 5;
const HOME_ADVICE: &str = "Raise `groups` of its largest tenants in --tenants.file, or add memory.";

/// What nodes have reported to this leader.
#[derive(Default)]
pub(crate) struct LoadReports {
    nodes: BTreeMap<NodeId, Vec<(LimitedResource, f64)>>,
    /// Since when each role has been above `FULL`.
    full_since: BTreeMap<&'static str, Duration>,
    /// The load summary as of the last update.
    pub(crate) summary: v1::Load,
    pub(crate) problems: Vec<Problem>,
}

/// What one node uses of one limit.
struct Usage<'a> {
    node: &'a NodeId,
    /// `None` for an all-in-one node.
    role: Option<Role>,
    limit: LimitedResource,
    share: f64,
}

impl LoadReports {
    /// Records a node's utilisation. Call it only for nodes that are in the map.
    pub(crate) fn on_report(&mut self, node: &NodeId, shares: &HashMap<String, f64>) {
        let known = LimitedResource::ALL.into_iter().filter_map(|limit| Some((limit, *shares.get(limit.as_str())?)));
        self.nodes.insert(node.clone(), known.filter(|(_, share)| (0.0..=1.0).contains(share)).collect());
    }

    pub(crate) fn update(&mut self, map: &ClusterMap, ingesters: &ReplicationReports, now: Duration) {
        self.nodes.retain(|id, _| map.is_node_up(id));
        let mut by_role = BTreeMap::<&'static str, Vec<Usage<'_>>>::new();
        for (node, shares) in &self.nodes {
            let role = map.node(node).filter(|node| !node.is_all_in_one()).and_then(|node| node.roles.iter().next());
            let usages = shares.iter().map(|&(limit, share)| Usage { node, role, limit, share });
            by_role.entry(role.map_or("all", Role::as_str)).or_default().extend(usages);
        }
        let groups = map.groups_in_use().map(|group| ingesters.load_of(group)).collect();
        self.summary = v1::Load { roles: Vec::new(), groups };
        self.problems = map.groups_in_use().filter_map(|group| full_home(map, ingesters, group)).collect();
        let full_before = std::mem::take(&mut self.full_since);
        for (role, mut usages) in by_role {
            let nodes = u32::try_from(usages.chunk_by(|a, b| a.node == b.node).count()).unwrap_or(u32::MAX);
            usages.sort_by(|a, b| b.share.total_cmp(&a.share));
            let Some(largest) = usages.first() else { continue };
            let mut high = usages.iter().take_while(|usage| usage.share >= HIGH);
            let advice = match high.find(|usage| usage.ends_at(map, ingesters).is_none()) {
                Some(lasting) if lasting.is_of_homes(map, ingesters) => Some(HOME_ADVICE.to_owned()),
                Some(lasting) => Some(lasting.advice().to_owned()),
                None => largest
                    .ends_at(map, ingesters)
                    .map(|at| format!("Wait: moved series are freed at about {}.", date::format(at))),
            };
            self.summary.roles.push(v1::RoleLoad {
                role: role.to_owned(),
                nodes,
                node: largest.node.to_string(),
                limit: largest.limit.as_str().to_owned(),
                share: largest.share,
                advice: advice.unwrap_or_default(),
            });
            if let Some(full) = usages.iter().find(|usage| usage.is_overload()) {
                let since = full_before.get(role).copied().unwrap_or(now);
                self.full_since.insert(role, since);
                if now >= since + FULL_TIME {
                    self.problems.push(full.problem(role));
                }
            }
        }
    }
}

/// The share of its memory for series that a group uses, excluding the series of partitions that have moved away.
fn staying_share(map: &ClusterMap, ingesters: &ReplicationReports, group: &Group) -> Option<f64> {
    let owners = Vec::from_iter(map.owners());
    ingesters.share_of(group, |partition| owners.get(partition) == Some(&group.id()))
}

/// Returns a problem if a group is full, mostly with the series of homes. An additional group would take none of those
/// series.
fn full_home(map: &ClusterMap, ingesters: &ReplicationReports, group: &Group) -> Option<Problem> {
    let of_homes = ingesters.share_of(group, |_| false).filter(|share| *share >= HIGH / 2.0)?;
    let share = staying_share(map, ingesters, group).filter(|share| *share >= HIGH)?;
    let id = group.id();
    let homes = map.homes().iter().filter(|(_, home)| home.newest().contains(&id));
    let mut tenants = homes.map(|(tenant, _)| tenant.as_str());
    let names = Vec::from_iter(tenants.by_ref().take(TENANT_NAMES_MAX)).join(", ");
    let more = if tenants.next().is_some() { " and more" } else { "" };
    let description = format!(
        "Group {id} uses {:.0} % of its memory for series, and {:.0} % as the group of {names}{more}.",
        100.0 * share,
        100.0 * of_homes
    );
    (!names.is_empty())
        .then(|| Problem::warning(ProblemName::HomeFull, format!("group {id}"), description, HOME_ADVICE))
}

impl Usage<'_> {
    fn is_overload(&self) -> bool {
        match (self.limit, self.role) {
            // These limits have their own alerts. Rules also take long while they wait for other nodes.
            (LimitedResource::Series | LimitedResource::Disk | LimitedResource::Rules, _) => false,
            // Compaction uses whatever resources are available.
            (LimitedResource::Cpu, None) | (_, Some(Role::Compactor)) => false,
            _ => self.share >= FULL,
        }
    }

    /// When a high usage ends by itself, because the series of moved partitions are freed.
    fn ends_at(&self, map: &ClusterMap, ingesters: &ReplicationReports) -> Option<TimestampMs> {
        let group = map
            .group_of(self.node)
            .filter(|_| matches!(self.limit, LimitedResource::Series | LimitedResource::Memory))?;
        let load = ingesters.load_of(group);
        let freed_at = load.freed_at_ms.filter(|_| load.share >= Some(HIGH))?;
        (staying_share(map, ingesters, group)? < HIGH).then_some(TimestampMs(freed_at))
    }

    fn is_of_homes(&self, map: &ClusterMap, ingesters: &ReplicationReports) -> bool {
        let group =
            map.group_of(self.node).filter(|_| matches!(self.limit, LimitedResource::Series | LimitedResource::Memory));
        group.is_some_and(|group| full_home(map, ingesters, group).is_some())
    }

    fn advice(&self) -> &'static str {
        match (self.limit, self.role) {
            (LimitedResource::Disk, _) => "Enlarge the disk.",
            (LimitedResource::Rules, _) => "Split slow rule groups, or add cores.",
            (LimitedResource::Series | LimitedResource::Memory, None) => "Add memory, or a group of nodes.",
            (LimitedResource::Cpu, None) => "Add a node, unless it is merging blocks.",
            (_, None) => "Add a node.",
            (_, Some(Role::Ingester)) => "Add a group of ingesters.",
            (LimitedResource::Memory, Some(Role::Compactor | Role::Ruler)) => "Add memory.",
            (_, Some(Role::Compactor)) => "",
            (_, Some(Role::Ruler)) => "Add cores, or two rulers.",
            (_, Some(Role::Distributor)) => "Add a distributor.",
            (_, Some(Role::Querier)) => "Add a querier.",
            (_, Some(Role::Scraper)) => "Add a scraper.",
            (_, Some(Role::Store)) => "Add a store.",
        }
    }

    fn problem(&self, role: &str) -> Problem {
        let description = format!(
            "The role {role} is at capacity: {} uses {:.0} % of its limit for {}.",
            self.node,
            100.0 * self.share,
            self.limit.as_str()
        );
        Problem::warning(ProblemName::RoleFull, role, description, self.advice())
    }
}

#[cfg(test)]
mod tests {
    use cluster::{ClusterCommand, Feature, GroupId, HomeStep};

    use super::*;
    use crate::test_cluster::{TestCluster, replica};

    fn report(loads: &mut LoadReports, number: u32, limit: &str, share: f64) {
        loads.on_report(&replica(number).node, &HashMap::from([("disk".to_owned(), 0.1), (limit.to_owned(), share)]));
    }

    #[test]
    fn a_role_that_stays_full_is_one_problem_and_merges_are_none() {
        let mut cluster = TestCluster::new(1, [0; 4]);
        let mut loads = LoadReports::default();
        for (number, role) in [(1, Role::Querier), (2, Role::Querier), (3, Role::Compactor)] {
            cluster.join(number, role);
        }
        report(&mut loads, 3, "cpu", 1.0);
        for (minute, share, problems) in [(0, 0.9, 0), (10, 0.5, 0), (11, 0.9, 0), (25, 0.9, 0), (26, 0.9, 1)] {
            report(&mut loads, 1, "cpu", share);
            report(&mut loads, 2, "queries", share + 0.05);
            loads.update(cluster.map(), &cluster.reports, Duration::from_secs(minute * 60));
            assert_eq!(loads.problems.len(), problems, "minute {minute}");
        }
        assert_eq!(
            loads.problems[0].description,
            "The role querier is at capacity: n2 uses 95 % of its limit for queries."
        );
        let rows =
            loads.summary.roles.iter().map(|row| format!("{} {} {} {}", row.nodes, row.role, row.limit, row.advice));
        assert_eq!(Vec::from_iter(rows), ["1 compactor cpu ", "2 querier queries Add a querier."]);
    }

    #[test]
    fn a_group_that_homes_fill_is_a_problem_that_names_the_setting() {
        let mut cluster = TestCluster::new(2, [0, 0, 1, 1]);
        cluster.apply(&ClusterCommand::EnableFeature { feature: Feature::Homes, seen: cluster.map().version() });
        let homes = [("a", 0), ("b", 1)].map(|(name, n)| (model::TenantId::new(name).unwrap(), vec![GroupId(n)]));
        for step in [HomeStep::Announce(homes.into()), HomeStep::Begin(TimestampMs(1)), HomeStep::Settle] {
            cluster.apply(&ClusterCommand::ChangeHomes { seen: cluster.map().homes().version(), step });
        }
        let mut loads = LoadReports::default();
        report(&mut loads, 0, "series", 0.8);
        for (owned, moved, home_bytes, is_full) in [(70, 0, 10, false), (0, 20, 60, false), (20, 0, 60, true)] {
            let bytes = vec![owned, 0, moved, 0];
            let series = Some(v1::SeriesMemory { bytes, bytes_max: 100, home_bytes, ..Default::default() });
            let status = v1::IngesterStatus { series, member: Some(Default::default()), ..Default::default() };
            cluster.reports.on_report(&replica(0), status);
            loads.update(cluster.map(), &cluster.reports, Duration::ZERO);
            assert_eq!(loads.problems.len(), usize::from(is_full));
            assert_eq!(loads.summary.roles[0].advice.contains("`groups`"), is_full);
        }
        let problem = &loads.problems[0];
        assert_eq!(problem.description, "Group 0 uses 80 % of its memory for series, and 60 % as the group of a.");
        assert!(problem.advice.contains("`groups`"));
    }

    #[test]
    fn series_that_have_moved_away_need_no_further_group() {
        for (owners, advice) in [([0; 4], "Add a group"), ([0, 0, 1, 1], "Wait: moved series are freed at about 1970")]
        {
            let mut cluster = TestCluster::new(2, owners);
            cluster.report(0, [20; 4], 100);
            let mut loads = LoadReports::default();
            report(&mut loads, 0, "series", 0.8);
            loads.update(cluster.map(), &cluster.reports, Duration::ZERO);
            assert!(loads.summary.roles[0].advice.starts_with(advice), "{:?}", loads.summary);
        }
    }
}
