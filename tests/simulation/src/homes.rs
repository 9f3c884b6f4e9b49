//! Changes homes, drains groups, lets them fail over and deletes samples, with old maps everywhere, late samples,
//! kills, and times without a Raft majority. A group that fails over is only cut off: it still accepts the writes of
//! nodes with an old map.
//!
//! The state machine, the leader's decisions and the owners of samples are the real ones. A group is a model of what
//! the other simulation checks: two members acknowledge a sample, and one member can respond with all samples.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::{
    Address, ClosedRanges, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, Deletion, FailoverRecord,
    Feature, Group, GroupId, HomePlanner, HomeStep, HomesReport, Incarnation, NodeId, Replica, ReplicatedState, Role,
    Roles, Zone,
};
use harness::Random;
use model::{DurationMs, PartitionId, SeriesId, TenantId, TimeRange, TimestampMs};

const GROUPS: u32 = 4;
const STEPS: usize = 600;
const LEAD: DurationMs = DurationMs(8);
/// Samples are up to this late or early.
const WINDOW: DurationMs = DurationMs(30);

/// `docs/internals/tenants.md` states them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    ReadersFirst,
    ReportedWhenStored,
    OthersRejected,
    RepliesNameChanges,
    FormerGroupsQueried,
    VacatedByAll,
    ListedBlocksCount,
    /// Of `docs/internals/group-failover.md`.
    SubstitutesAtHome,
    DeletionsAwaitFailedGroup,
}

#[derive(Debug)]
struct Sample {
    tenant: TenantId,
    at: TimestampMs,
    group: GroupId,
    is_in_block: bool,
    /// The first deletion that covers it.
    deleted_by: Option<u64>,
}

#[derive(Clone)]
struct Member {
    map: Arc<ClusterMap>,
    on_disk: Arc<ClusterMap>,
    /// Indexes of samples.
    head: Vec<usize>,
    closed_before: TimestampMs,
    /// What the leader has of its last heartbeat.
    report: Option<(HomesReport, ClosedRanges)>,
}

struct Simulation {
    random: Random,
    without: Option<Rule>,
    now: TimestampMs,
    control: ReplicatedState,
    has_majority: bool,
    /// These members get no maps.
    cut_off: Vec<usize>,
    /// These cannot store them.
    full_disks: Vec<usize>,
    /// All versions. A reader or writer may have any of them.
    maps: Vec<Arc<ClusterMap>>,
    sizes: BTreeMap<TenantId, usize>,
    /// By incarnation, three for each group.
    members: Vec<Member>,
    acknowledged: Vec<Sample>,
    happened: BTreeSet<&'static str>,
}

fn members_of(group: GroupId) -> std::ops::Range<usize> {
    group.0 as usize * 3..group.0 as usize * 3 + 3
}

impl Simulation {
    fn new(seed: u64, without: Option<Rule>) -> Simulation {
        let mut this = Simulation {
            random: Random::new(seed),
            without,
            now: TimestampMs(0),
            control: ReplicatedState::default(),
            has_majority: true,
            cut_off: Vec::new(),
            full_disks: Vec::new(),
            maps: Vec::new(),
            sizes: BTreeMap::new(),
            members: Vec::new(),
            acknowledged: Vec::new(),
            happened: BTreeSet::new(),
        };
        let cluster = ClusterId(1);
        this.commit(&ClusterCommand::CreateCluster {
            cluster,
            partition_count: 4,
            replication_factor: 3,
            bootstrap_ingesters: 3,
        });
        for group in (0..GROUPS).map(GroupId) {
            let members = members_of(group).map(|number| this.join(number)).collect();
            this.commit(&ClusterCommand::CreateGroup { group, members });
        }
        this.commit(&ClusterCommand::PlacePartitions {
            owners: (0..GROUPS).map(|n| (PartitionId(n), GroupId(n))).collect(),
        });
        for feature in [Feature::Compaction, Feature::PartitionMoves, Feature::Homes, Feature::GroupFailover] {
            this.commit(&ClusterCommand::EnableFeature { feature, seen: this.control.map().version() });
        }
        let map = this.newest();
        this.maps = vec![map.clone()];
        let member =
            Member { on_disk: map.clone(), map, head: Vec::new(), closed_before: TimestampMs::MIN, report: None };
        this.members = vec![member; GROUPS as usize * 3];
        this
    }

    fn join(&mut self, number: usize) -> Replica {
        let node = NodeId::new(&format!("n{number}")).unwrap();
        let zone = Zone::new(&format!("z{}", number % 3)).unwrap();
        let address = Address::new("host:1").unwrap();
        let incarnation = Incarnation(number as u64);
        self.commit(&ClusterCommand::Join {
            node: node.clone(),
            roles: Roles::one(Role::Ingester),
            zone,
            address,
            incarnation,
        });
        Replica { node, incarnation }
    }

    fn commit(&mut self, command: &ClusterCommand) -> bool {
        let outcome = self.control.apply(self.control.applied() + 1, command);
        self.maps.push(Arc::new(self.control.map().clone()));
        matches!(outcome, ClusterCommandOutcome::Changed(_))
    }

    fn newest(&self) -> Arc<ClusterMap> {
        self.maps.last().unwrap().clone()
    }

    fn any_map(&mut self) -> Arc<ClusterMap> {
        let age_max = self.random.pick(&[1, 4, usize::MAX]).min(self.maps.len());
        self.maps[self.maps.len() - 1 - self.random.index(age_max)].clone()
    }

    /// A group, a zone, or all.
    fn some_members(&mut self) -> Vec<usize> {
        let one = self.random.index(self.members.len());
        let kind = self.random.index(3);
        (0..self.members.len()).filter(|other| [other / 3 == one / 3, other % 3 == one % 3, true][kind]).collect()
    }

    fn enforces(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn step(&mut self) -> Result<(), String> {
        let tenant = TenantId::new(self.random.pick(&["a", "b"])).unwrap();
        let group = GroupId(self.random.below(GROUPS.into()) as u32);
        match self.random.weighted(&[50, 60, 40, 30, 50, 150, 10, 1, 4, 8, 8, 3, 12, 8, 30]) {
            0 => self.write(tenant),
            1 => {
                for number in 0..self.members.len() {
                    let map = self.newest();
                    let member = &mut self.members[number];
                    if !self.cut_off.contains(&number) {
                        member.map = map;
                    }
                    if !self.full_disks.contains(&number) {
                        member.on_disk = member.map.clone();
                    }
                    self.heartbeat(number);
                }
            }
            2 => self.some_members().into_iter().for_each(|number| self.close(number)),
            3 => {
                for number in self.some_members() {
                    self.members[number].map = self.members[number].on_disk.clone();
                }
            }
            4 => self.now = self.now + DurationMs(self.random.between(0, 8)),
            5 if self.has_majority => self.lead(),
            6 => {
                self.sizes.insert(tenant, self.random.pick(&[0, 1, 1, 2, 4]));
            }
            7 if self.has_majority => {
                let drains = !self.random.one_in(3);
                self.commit(&ClusterCommand::DrainGroup { group, drains });
            }
            8 => self.has_majority = !self.random.one_in(5),
            9 => self.cut_off = if self.random.one_in(3) { self.some_members() } else { Vec::new() },
            10 => self.full_disks = if self.random.one_in(3) { self.some_members() } else { Vec::new() },
            11 if self.has_majority => self.fail_over(group),
            12 if self.has_majority => self.end_failover(),
            13 if self.has_majority => self.delete(tenant),
            14 if self.has_majority => self.forget_deletions()?,
            _ => {}
        }
        let old = self.any_map();
        self.read(&old)?;
        self.read(&self.newest())
    }

    /// Some of the other groups may lack a quorum, too.
    fn fail_over(&mut self, group: GroupId) {
        let map = self.newest();
        let mut substitutes = Vec::from_iter(BTreeSet::from_iter(map.owners()));
        substitutes.retain(|other| *other != group && !self.random.one_in(4));
        let survivor = map.group(group).unwrap().newest().members[0].replica.clone();
        if self.commit(&ClusterCommand::FailOver(FailoverRecord {
            group,
            survivor,
            substitutes,
            since: self.now,
            until: None,
        })) {
            self.happened.insert(if map.last_failover().is_some() { "failed over again" } else { "failed over" });
        }
    }

    fn end_failover(&mut self) {
        if let Some(failover) = self.newest().failover() {
            assert!(self.commit(&ClusterCommand::EndFailover { group: failover.group, at: self.now }));
        }
    }

    /// Deletes the samples of one window.
    fn delete(&mut self, tenant: TenantId) {
        let id = self.control.applied();
        let range = TimeRange::new(self.now - WINDOW, self.now);
        for sample in &mut self.acknowledged {
            if sample.tenant == tenant && (range.mint..range.maxt).contains(&sample.at) {
                sample.deleted_by.get_or_insert(id);
            }
        }
        let deletion = Deletion { id, tenant, selector: "m".to_owned(), range, requested: None };
        assert!(self.commit(&ClusterCommand::DeleteSeries(deletion)));
    }

    /// The compactor has rewritten all blocks. Checks that no head has a sample whose deletion the leader forgets.
    fn forget_deletions(&mut self) -> Result<(), String> {
        let map = self.newest();
        let closed = |member: &Replica| {
            let number = member.incarnation.0 as usize;
            if map.has_failed_over(GroupId(number as u32 / 3)) && !self.enforces(Rule::DeletionsAwaitFailedGroup) {
                return Some(ClosedRanges { before: TimestampMs::MAX, is_empty: true });
            }
            Some(self.members[number].report.as_ref()?.1)
        };
        let ids = map.deletions_not_held(&Vec::from_iter(map.deletions().map(|deletion| deletion.id)), &closed);
        let mut held = self.members.iter().flat_map(|member| &member.head).map(|index| &self.acknowledged[*index]);
        if let Some(sample) = held.find(|sample| sample.deleted_by.is_some_and(|id| ids.contains(&id))) {
            return Err(format!("a reader with map {} misses the deletion of {sample:?}", map.version()));
        }
        if self.commit(&ClusterCommand::ForgetDeletions { ids }) && map.failover().is_some() {
            self.happened.insert("deletion ended during a failover");
        }
        Ok(())
    }

    fn owner(&self, tenant: &TenantId, id: SeriesId, at: TimestampMs, map: &ClusterMap) -> Option<GroupId> {
        let owner = cluster::owner(tenant, id, at, map)?;
        match map.failover().filter(|failover| failover.group == owner && !self.enforces(Rule::SubstitutesAtHome)) {
            Some(failover) => failover.substitute(None, id.partition(map.partition_count())),
            None => Some(owner),
        }
    }

    fn write(&mut self, tenant: TenantId) {
        let id = SeriesId(u128::from(self.random.bits()) << 64);
        let at = self.now + DurationMs(self.random.between(-WINDOW.0, WINDOW.0));
        let writer_map = self.any_map();
        let group = self.owner(&tenant, id, at, &writer_map).unwrap();
        let missed = members_of(group).start + self.random.index(4);
        let accepts = |number: &usize| {
            let map = &self.members[*number].map;
            let is_unchecked = !self.enforces(Rule::OthersRejected) && map.homes().get(&tenant).is_some();
            *number != missed && (is_unchecked || self.owner(&tenant, id, at, map) == Some(group))
        };
        let accepting = Vec::from_iter(members_of(group).filter(accepts));
        if accepting.len() >= 2 {
            for number in accepting {
                self.members[number].head.push(self.acknowledged.len());
            }
            if self.newest().has_failed_over(group) {
                self.happened.insert("stored by a failed group");
            }
            self.acknowledged.push(Sample { tenant, at, group, is_in_block: false, deleted_by: None });
        }
    }

    fn close(&mut self, number: usize) {
        let before = self.now - WINDOW;
        self.members[number].closed_before = before;
        self.members[number].head.retain(|index| {
            let sample = &mut self.acknowledged[*index];
            sample.is_in_block = sample.at < before;
            !sample.is_in_block
        });
    }

    fn heartbeat(&mut self, number: usize) {
        let Member { map, on_disk, head, closed_before, .. } = &self.members[number];
        if on_disk.version() < map.version() && self.enforces(Rule::ReportedWhenStored) {
            return;
        }
        let group = GroupId(number as u32 / 3);
        let holds = |tenant: &TenantId| {
            self.enforces(Rule::FormerGroupsQueried)
                && head.iter().any(|index| self.acknowledged[*index].tenant == *tenant)
        };
        let vacated = map.homes().iter().filter(|(tenant, home)| home.former.contains(&group) && !holds(tenant));
        let vacated = vacated.map(|(tenant, _)| tenant.clone()).collect();
        let homes = HomesReport { version: map.homes().version(), vacated, closed_before: *closed_before };
        let is_over = map.owners().all(|owner| owner != group)
            && cluster::moves(map).all(|moved| moved.from != group || moved.last <= *closed_before);
        let closed = ClosedRanges {
            before: *closed_before,
            is_empty: head.is_empty() && is_over && !map.homes().involve(group),
        };
        self.members[number].report = Some((homes, closed));
    }

    fn lead(&mut self) {
        let map = self.newest();
        let choice = self.random.index(4);
        let report = |member: &Replica| {
            let mut number = member.incarnation.0 as usize;
            if choice == 1 && !self.enforces(Rule::VacatedByAll) {
                number -= number % 3;
            }
            let (mut report, _) = self.members[number].report.clone()?;
            if choice == 0 && !self.enforces(Rule::ReadersFirst) {
                report.version = map.homes().version();
            }
            Some(report)
        };
        let planner = HomePlanner { map: &map, sizes: Some(&self.sizes), report: &report, load: &|_| 0.0 };
        let closed = |group: &Group| {
            let mut all = ClosedRanges { before: TimestampMs::MAX, is_empty: true };
            for member in &self.members[members_of(group.id())] {
                let (_, closed) = member.report.as_ref()?;
                all = ClosedRanges { before: all.before.min(closed.before), is_empty: all.is_empty && closed.is_empty };
            }
            planner.is_known_to(group).then_some(all)
        };
        let command = match choice {
            0 => planner.next_change(self.now, LEAD).ok().flatten(),
            1 => planner.next_forgotten(),
            2 => cluster::next_move(&map, self.now, LEAD, &|_| true).ok().flatten(),
            _ => cluster::next_forgotten(&map, self.now, &closed),
        };
        let Some(command) = command else { return };
        assert!(self.commit(&command), "{command}");
        self.happened.insert(match command {
            ClusterCommand::ChangeHomes { step: HomeStep::Announce(changes), .. } => {
                let (tenant, groups) = &changes[0];
                match (map.homes().get(tenant).map_or(0, |home| home.groups.len()), groups.len()) {
                    (0, _) => "set",
                    (_, 0) => "removed",
                    (old, new) if old < new => "widened",
                    (old, new) if old > new => "narrowed",
                    _ => "moved",
                }
            }
            ClusterCommand::ChangeHomes { step: HomeStep::Forget { .. }, .. } => "forgotten",
            ClusterCommand::ForgetOwners { group, .. } if self.control.map().is_drained(group) => "drained",
            _ => return,
        });
    }

    /// Checks that a reader with this map finds each sample, or warns. The newest map gives no warning.
    fn read(&self, map: &ClusterMap) -> Result<(), String> {
        let homes = map.homes();
        for sample in &self.acknowledged {
            let is_requested = |group: &GroupId| !map.is_drained(*group) && homes.may_hold(&sample.tenant, *group);
            let is_listed = || {
                map.is_drained(sample.group)
                    || self.enforces(Rule::ListedBlocksCount) && Some(sample.at) < homes.listed_before(&sample.tenant)
            };
            // The member with the oldest map responds.
            let warns = |group: GroupId| {
                self.enforces(Rule::RepliesNameChanges)
                    && self.members[members_of(group)].iter().all(|member| member.map.homes().widened() > map.version())
            };
            let is_found = is_requested(&sample.group) || sample.is_in_block && is_listed();
            if !is_found && !(0..GROUPS).map(GroupId).filter(is_requested).any(warns) {
                return Err(format!("a reader with map {} misses {sample:?}", map.version()));
            }
        }
        Ok(())
    }

    /// Without faults, all changes and drains end.
    fn settle(&mut self) -> Result<(), String> {
        self.end_failover();
        for _ in 0..200 {
            self.now = self.now + LEAD;
            for number in 0..self.members.len() {
                self.members[number].map = self.newest();
                self.members[number].on_disk = self.newest();
                self.close(number);
                self.heartbeat(number);
            }
            self.lead();
        }
        self.forget_deletions()?;
        let map = self.newest();
        let is_settled = map.homes().iter().all(|(tenant, home)| {
            home.next.is_none() && home.former.is_empty() && home.groups.len() == self.sizes[tenant]
        });
        if !is_settled || map.deletions().next().is_some() || map.drains().any(|(group, _)| !map.is_drained(group)) {
            return Err(format!("changes do not end: {map:?}"));
        }
        self.read(&map)
    }
}

fn run(seed: u64, without: Option<Rule>) -> Result<BTreeSet<&'static str>, String> {
    let mut simulation = Simulation::new(seed, without);
    (0..STEPS).try_for_each(|step| simulation.step().map_err(|what| format!("seed {seed}, step {step}: {what}")))?;
    simulation.settle().map_err(|what| format!("seed {seed}: {what}"))?;
    Ok(simulation.happened)
}

#[test]
fn no_change_of_a_home_and_no_failover_hides_a_sample() {
    let happened = BTreeSet::from_iter(harness::seeds(500).flat_map(|seed| run(seed, None).unwrap()));
    let of_homes = ["drained", "forgotten", "moved", "narrowed", "removed", "set", "widened"];
    let of_failovers =
        ["failed over", "failed over again", "stored by a failed group", "deletion ended during a failover"];
    assert_eq!(happened, BTreeSet::from_iter(of_homes.into_iter().chain(of_failovers)));
}

#[test]
fn each_rule_of_homes_that_is_left_out_hides_a_sample() {
    for rule in [
        Rule::ReadersFirst,
        Rule::ReportedWhenStored,
        Rule::OthersRejected,
        Rule::RepliesNameChanges,
        Rule::FormerGroupsQueried,
        Rule::VacatedByAll,
        Rule::ListedBlocksCount,
        Rule::SubstitutesAtHome,
        Rule::DeletionsAwaitFailedGroup,
    ] {
        let found = (0..1000).find_map(|seed| run(seed, Some(rule)).err()).unwrap_or_default();
        println!("{rule:?} left out: {found}");
        assert!(found.contains("misses"), "{rule:?}");
    }
}
