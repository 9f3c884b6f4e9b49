use cluster::{Incarnation, NodeState};
use proto::v1::{IngesterStatus, MemberStatus, SeriesMemory};

use super::*;
use crate::test_cluster::{TestCluster, replica};

/// Three groups of three ingesters. Group 0, with `n0` to `n2`, owns half of the partitions.
struct Fixture {
    cluster: TestCluster,
    planner: FailoverPlanner,
    reached: BTreeSet<String>,
    voters: BTreeSet<NodeId>,
    failover_after: Option<Duration>,
    uptime: u64,
}

impl Fixture {
    fn new() -> Fixture {
        let mut cluster = TestCluster::with_factor(3, 3, [0, 0, 1, 2]);
        cluster
            .apply(&ClusterCommand::EnableFeature { feature: Feature::GroupFailover, seen: cluster.map().version() });
        let failover_after = Some(Duration::from_secs(20));
        let planner = FailoverPlanner::default();
        let mut fixture = Fixture {
            cluster,
            planner,
            reached: BTreeSet::new(),
            voters: BTreeSet::new(),
            failover_after,
            uptime: 100,
        };
        (0..9).for_each(|number| fixture.report(number, in_sync()));
        fixture
    }

    fn report(&mut self, number: u32, status: MemberStatus) {
        self.cluster.reports.on_report(&replica(number), IngesterStatus { member: Some(status), ..Default::default() });
    }

    fn set(&mut self, numbers: &[u32], state: NodeState) {
        for number in numbers {
            let node = NodeId::new(&format!("n{number}")).unwrap();
            self.cluster.apply(&ClusterCommand::SetNodeState { node, incarnation: Incarnation(1), state });
        }
    }

    /// Commits the next command. Returns after how many seconds it was due, or the obstacle of group 0 after 20 minutes.
    fn run(&mut self) -> Result<u64, String> {
        for second in 0..1200 {
            let inputs = FailoverInputs {
                map: self.cluster.map(),
                reports: &self.cluster.reports,
                reached: &self.reached,
                voters: &self.voters,
                lease: Duration::from_secs(10),
                failover_after: self.failover_after,
            };
            self.uptime += 1;
            if let Some(command) = self.planner.next_command(&inputs, Duration::from_secs(self.uptime), TimestampMs(0))
            {
                self.cluster.apply(&command);
                return Ok(second);
            }
        }
        Err(self.planner.obstacle(GroupId(0)).map(ToString::to_string).unwrap_or_default())
    }

    fn check_blocked(&mut self, expected: &str) {
        let found = self.run().unwrap_err();
        assert!(found.contains(expected), "{found}");
    }
}

fn in_sync() -> MemberStatus {
    MemberStatus { sync_age_ms: Some(2000), ..Default::default() }
}

#[test]
fn a_group_fails_over_ten_seconds_after_the_lease_and_returns_a_minute_after_its_quorum() {
    let mut fixture = Fixture::new();
    fixture.set(&[0, 3, 6], NodeState::Down);
    assert_eq!(fixture.run(), Err(String::new()), "a zone");
    fixture.set(&[1], NodeState::Down);
    assert_eq!(fixture.run(), Ok(10));
    let failover = fixture.cluster.map().failover().unwrap();
    assert_eq!((&failover.survivor, &failover.substitutes[..]), (&replica(2), &[GroupId(1), GroupId(2)][..]));
    assert!(fixture.run().is_err());
    fixture.set(&[1], NodeState::Up);
    assert_eq!(fixture.run(), Ok(60));
    assert_eq!(fixture.cluster.map().failover(), None);
}

#[test]
fn a_failing_wal_counts_as_a_failed_member() {
    let mut fixture = Fixture::new();
    fixture.set(&[0], NodeState::Down);
    fixture.report(1, MemberStatus { is_wal_failing: true, ..in_sync() });
    assert_eq!(fixture.run(), Ok(20));
}

#[test]
fn a_failed_over_group_that_loses_its_survivor_gets_another_that_is_in_sync() {
    let mut fixture = Fixture::new();
    fixture.set(&[0, 1], NodeState::Down);
    assert_eq!(fixture.run(), Ok(10));
    fixture.set(&[0], NodeState::Up);
    fixture.set(&[2], NodeState::Down);
    fixture.report(0, MemberStatus { sync_age_ms: None, ..in_sync() });
    assert!(fixture.run().is_err(), "writes stay rerouted");
    fixture.report(0, in_sync());
    assert_eq!([fixture.run(), fixture.run()], [Ok(0), Ok(0)]);
    assert_eq!(fixture.cluster.map().failover().unwrap().survivor, replica(0));
    assert!(fixture.run().is_err());
}

#[test]
fn a_group_that_is_only_cut_off_from_the_leader_stays() {
    let mut fixture = Fixture::new();
    fixture.set(&[0, 1], NodeState::Down);
    fixture.reached.insert("n1".to_owned());
    fixture.check_blocked("still reach a quorum");
    fixture.reached.clear();
    assert_eq!(fixture.run(), Ok(0));
}

#[test]
fn a_group_needs_a_survivor_that_was_up_and_in_sync() {
    for (down, sync_age_ms) in [(&[0, 1, 2][..], Some(0)), (&[0, 1], None), (&[0, 1], Some(3_600_000))] {
        let mut fixture = Fixture::new();
        fixture.set(down, NodeState::Down);
        fixture.report(2, MemberStatus { sync_age_ms, ..in_sync() });
        fixture.check_blocked("no member is up that was in sync");
    }
}

#[test]
fn substitutes_stay_under_80_percent_of_their_series_memory() {
    for (mib, expected) in [(39, None), (41, Some("group 1 would use 82 %"))] {
        let mut fixture = Fixture::new();
        for (number, held) in [(2, [mib, 0, 0, 0]), (3, [0, 0, mib, 0]), (6, [0, 0, 0, mib])] {
            let series =
                SeriesMemory { bytes: held.map(|mib| mib << 20).into(), bytes_max: 100 << 20, ..Default::default() };
            let status = IngesterStatus { member: Some(in_sync()), series: Some(series), ..Default::default() };
            fixture.cluster.reports.on_report(&replica(number), status);
        }
        // The obstacle is known before the failure.
        fixture.check_blocked(expected.unwrap_or_default());
        fixture.set(&[0, 1], NodeState::Down);
        assert_eq!(fixture.run().is_ok(), expected.is_none());
    }
}

#[test]
fn a_second_group_waits_until_the_first_has_its_quorum_again() {
    let mut fixture = Fixture::new();
    fixture.set(&[3, 4], NodeState::Down);
    assert_eq!(fixture.run(), Ok(10));
    fixture.set(&[0, 1], NodeState::Down);
    fixture.check_blocked("group 1 has failed over already");
    fixture.set(&[3], NodeState::Up);
    assert_eq!([fixture.run(), fixture.run()], [Ok(0), Ok(0)]);
    assert!(fixture.cluster.map().has_failed_over(GroupId(0)));
}

#[test]
fn the_end_waits_15_minutes_for_a_backlog_of_remote_write() {
    let mut fixture = Fixture::new();
    fixture.set(&[0, 1], NodeState::Down);
    assert_eq!(fixture.run(), Ok(10));
    fixture.report(3, MemberStatus { destination_with_backlog: "http://d".to_owned(), ..in_sync() });
    fixture.set(&[0], NodeState::Up);
    assert_eq!(fixture.run(), Ok(16 * 60));
}

#[test]
fn the_flag_disables_failovers() {
    let mut fixture = Fixture { failover_after: None, ..Fixture::new() };
    fixture.set(&[0, 1], NodeState::Down);
    fixture.check_blocked("--cluster.failover-after is 0");
}

#[test]
fn a_group_whose_failure_can_cost_the_raft_quorum_is_not_shown_as_ready() {
    for (voters, is_ready) in
        [(&[0, 1, 2][..], false), (&[0, 1, 5], false), (&[0, 4, 8], true), (&[0, 1, 2, 3, 4], true)]
    {
        let mut fixture = Fixture::new();
        fixture.voters = voters.iter().map(|number| replica(*number).node).collect();
        assert_eq!(fixture.run().unwrap_err().contains("Raft voters"), !is_ready, "{voters:?}");
    }
}

#[test]
fn a_voter_that_is_down_does_not_count_for_the_raft_quorum() {
    let mut fixture = Fixture::new();
    fixture.voters = [0, 4, 8].map(|number| replica(number).node).into();
    fixture.set(&[4], NodeState::Down);
    fixture.check_blocked("Raft voters are down");
}
