//! One distributor and the leader, without delays. Times are in seconds.

use std::time::Duration;

use cluster::{ClusterCommand, PairChange, PairKey, PairStep, ReplicatedState};
use ha_pairs::{Election, Tracker, Wait};
use limits::{Budget, MemoryPurpose};
use model::{Histogram, Labels, SampleValue, TenantId, TimestampMs, stale_nan};

use crate::support::{
    Item, REQUEST_BYTES, Request, Value, Written, admit, apply, cluster_of, name, node, pair, sample,
};

struct World {
    state: ReplicatedState,
    election: Election,
    tracker: Tracker<Request>,
    now: i64,
    stored: Vec<String>,
}

fn replica_item(replica: &str, at: i64) -> Item {
    sample("m", replica, at * 1000, f64::from(replica.as_bytes()[0] - b'a'))
}

fn marker(replica: &str, at: i64) -> Item {
    sample("m", replica, at * 1000, stale_nan())
}

fn labelled(labels: &[(&str, &str)], at: i64) -> Item {
    Item { labels: Labels::from_pairs(labels.iter().copied()).expect("labels"), ..replica_item("a", at) }
}

impl World {
    /// At second 100, with `a` as the owner and its sample at that time.
    fn new(requests_held_max: usize) -> World {
        let tracker = Tracker::new(Budget::new(MemoryPurpose::HeldWrites, requests_held_max * REQUEST_BYTES * 3 / 2));
        let mut world =
            World { state: cluster_of(1), election: Election::default(), tracker, now: 99, stored: Vec::new() };
        assert_eq!(world.send(&[replica_item("a", 99)]), Err(Wait::Feature));
        world.tracker.follow(world.state.map());
        assert!(matches!(world.send(&[replica_item("a", 99)]), Err(Wait::NewPair { .. })));
        world.until(100);
        assert_eq!(world.send(&[replica_item("a", 100)]), Ok(204));
        world.stored.clear();
        world
    }

    fn send(&mut self, items: &[Item]) -> Result<u16, Wait> {
        let request = Request(items.to_vec());
        let plan = admit(&mut self.tracker, &request, self.now * 1000)?;
        self.store(Written::from_plan(&request, &plan));
        Ok(if plan.counts_if_dropping().is_some() { 202 } else { 204 })
    }

    fn store(&mut self, written: Written) {
        self.stored.extend(written.rejections);
        for Item { labels, at, value } in written.items {
            let what = match value {
                Value::Sample(value) if value.is_stale() => "stale",
                Value::Sample(SampleValue::Float(value)) => ["a", "b"][value as usize],
                Value::Sample(_) => "histogram",
                Value::Exemplar => "exemplar",
            };
            let is_usual = labels.len() == 2 && labels.get("cluster") == Some("c");
            let labels = if is_usual { String::new() } else { format!(" {labels}") };
            self.stored.push(format!("{what}@{}{labels}", at / 1000));
        }
    }

    fn until(&mut self, second: i64) {
        while self.now < second {
            self.now += 1;
            let now = TimestampMs(self.now * 1000);
            let elapsed = Duration::from_secs(self.now.unsigned_abs());
            let reply = self.election.on_reports(self.state.map(), &node(0), self.tracker.reports(now), elapsed);
            self.tracker.on_reply(reply);
            if let Some(command) = self.election.next_command(self.state.map(), elapsed) {
                apply(&mut self.state, &command);
                self.tracker.follow(self.state.map());
            }
            self.tracker.review(now);
            for due in self.tracker.due() {
                self.store(Written::from_plan(&due.request, &due.plan));
                self.tracker.on_written(&due);
            }
        }
    }

    fn send_at(&mut self, second: i64, items: &[Item]) -> Result<u16, Wait> {
        self.until(second);
        self.send(items)
    }

    /// At second 200, with both replicas up to then, and `b` in sync.
    fn in_sync() -> World {
        let mut world = World::new(10);
        world.send_steadily(&["a", "b"], 200);
        assert!(pair(&world.state).is_some_and(|pair| pair.is_in_sync(&name("b"))));
        world
    }

    /// The replicas send every ten seconds, without waiting.
    fn send_steadily(&mut self, replicas: &[&str], until: i64) {
        for second in (self.now + 10..=until).step_by(10) {
            for replica in replicas {
                assert_eq!(self.send_at(second, &[replica_item(replica, second)]).err(), None);
            }
        }
        self.stored.clear();
    }

    /// Distributor and leader start again at this second.
    fn restart(&mut self, second: i64) {
        (self.election, self.tracker, self.now) =
            (Election::default(), Tracker::new(Budget::new(MemoryPurpose::HeldWrites, 10 * REQUEST_BYTES)), second);
        self.tracker.follow(self.state.map());
    }

    /// Each replica sends its samples one by one from a second on, and retries after five seconds. Returns the seconds at
    /// which they are done.
    fn drain<const N: usize>(&mut self, mut queues: [(&str, i64, &[i64]); N]) -> [i64; N] {
        while queues.iter().any(|(.., samples)| !samples.is_empty()) {
            assert!(self.now < 2000, "{queues:?}");
            self.until(self.now + 1);
            for (replica, next_send, samples) in &mut queues {
                while let Some(at) = samples.first().filter(|_| *next_send <= self.now) {
                    match self.send(&[replica_item(replica, *at)]) {
                        Ok(_) => *samples = &samples[1..],
                        Err(_) => *next_send = self.now + 5,
                    }
                }
            }
        }
        queues.map(|(_, next_send, _)| next_send)
    }

    /// Sends a sample of `b` at 135, until it is stored.
    fn fail_over(&mut self) {
        let behind = Wait::OwnerBehind { cluster: name("c"), owner: name("a") };
        assert_eq!(self.send_at(135, &[replica_item("b", 135)]), Err(behind));
        assert_eq!(self.send_at(136, &[replica_item("b", 135)]), Err(Wait::Failover { cluster: name("c") }));
        assert_eq!(self.send_at(137, &[replica_item("b", 135)]), Ok(204));
    }
}

#[test]
fn held_samples_of_all_kinds_are_written_after_a_failover_and_the_old_owner_keeps_its_time() {
    let mut world = World::new(10);
    let histogram =
        Item { value: Value::Sample(SampleValue::Histogram(Box::<Histogram>::default())), ..replica_item("b", 110) };
    let exemplar = |at| Item { value: Value::Exemplar, ..replica_item("b", at) };
    assert_eq!(world.send_at(105, &[replica_item("b", 95), exemplar(95), replica_item("b", 105)]), Ok(202));
    assert_eq!(world.send_at(115, &[histogram, exemplar(110), marker("b", 115)]), Ok(202));
    assert!(world.stored.is_empty());
    world.fail_over();
    assert_eq!(world.send(&[replica_item("a", 99), replica_item("a", 104)]), Ok(202));
    assert_eq!(world.stored, ["b@105", "histogram@110", "exemplar@110", "stale@115", "b@135", "a@99"]);
    world.until(139);
    assert_eq!(world.tracker.held_bytes(), 0);
}

#[test]
fn a_request_may_mix_replicas_and_series_without_a_pair() {
    let mut world = World::new(10);
    let others = [labelled(&[("cluster", "x")], 100), labelled(&[("__replica__", "b")], 100)];
    assert_eq!(
        world.send_at(
            110,
            &[&[replica_item("b", 110)], &others[..], &[replica_item("a", 110), replica_item("b", 109)]].concat()
        ),
        Ok(202)
    );
    assert_eq!(world.stored, ["a@100 {cluster=\"x\"}", "a@100 {__replica__=\"b\"}", "a@110"]);
    assert_eq!(world.tracker.held_bytes(), 0);
}

#[test]
fn a_standby_waits_when_its_samples_cannot_be_held_and_still_takes_over() {
    let mut world = World::new(1);
    assert_eq!(world.send_at(105, &[replica_item("b", 105)]), Ok(202));
    assert_eq!(world.send_at(110, &[replica_item("b", 110)]), Err(Wait::MemoryLimit));
    let stored_at = (111..200).find(|second| world.send_at(*second, &[replica_item("b", 110)]).is_ok());
    assert_eq!((stored_at, world.stored), (Some(132), vec!["b@105".to_owned(), "b@110".to_owned()]));
}

#[test]
fn markers_of_an_owner_that_shuts_down_or_restarts_are_not_stored() {
    let mut world = World::new(10);
    assert_eq!(world.send_at(101, &[marker("a", 101)]), Ok(202));
    world.fail_over();
    world.until(300);
    assert_eq!(world.stored, ["b@135"]);

    let mut world = World::new(10);
    assert_eq!(world.send_at(101, &[marker("a", 101)]), Ok(202));
    assert_eq!(world.send_at(120, &[replica_item("a", 120)]), Ok(204));
    world.until(300);
    assert_eq!(world.stored, ["a@120"]);
}

#[test]
fn markers_are_stored_if_the_owner_goes_on_or_all_replicas_end() {
    let mut world = World::new(10);
    assert_eq!(world.send_at(105, &[marker("a", 105), replica_item("a", 105)]), Ok(204));
    assert_eq!(world.send_at(110, &[marker("a", 110)]), Ok(202));
    assert_eq!(world.send_at(112, &[replica_item("a", 110)]), Ok(204));
    assert_eq!(world.send_at(115, &[marker("a", 115), marker("b", 115)]), Ok(202));
    world.until(300);
    assert_eq!(world.stored, ["stale@105", "a@105", "a@110", "stale@110", "stale@115"]);
}

#[test]
fn one_target_with_timestamps_in_the_future_makes_no_gap() {
    let mut world = World::new(10);
    assert_eq!(world.send(&[replica_item("a", 100), replica_item("a", 500)]), Ok(204));
    assert_eq!(world.send_at(105, &[replica_item("b", 104), replica_item("b", 105), replica_item("b", 505)]), Ok(202));
    world.fail_over();
    assert_eq!(world.stored, ["a@100", "a@500", "b@104", "b@105", "b@505", "b@135"]);
}

#[test]
fn the_successor_begins_later_if_the_owners_clock_is_behind_but_not_for_its_backlog() {
    // The owner's samples up to second 1000 arrive 4 s late: all of them, or only the last ones.
    for (late_since, stored) in [(0, &["b@1006", "b@1035"][..]), (980, &["b@1003", "b@1006", "b@1035"])] {
        let mut world = World::new(10);
        world.restart(900);
        for at in (910..=1000).step_by(10) {
            assert_eq!(world.send_at(if at < late_since { at } else { at + 4 }, &[replica_item("a", at)]), Ok(204));
        }
        world.stored.clear();
        assert_eq!(world.send_at(1006, &[replica_item("b", 1003), replica_item("b", 1006)]), Ok(202));
        world.drain([("b", 1035, &[1035])]);
        assert_eq!(world.stored, stored);
    }
}

#[test]
fn each_shard_of_the_operator_is_a_pair_of_its_own() {
    let mut world = World::new(10);
    let send = |world: &mut World, replica| world.send(&[sample("m", replica, 100_000, 1.0)]);
    for first in ["prometheus-k8s-shard-1-0", "prometheus-k8s-shard-12-1"] {
        assert!(matches!(send(&mut world, first), Err(Wait::NewPair { .. })));
        world.until(world.now + 1);
        assert_eq!(send(&mut world, first), Ok(204));
    }
    for standby in ["prometheus-k8s-shard-1-1", "prometheus-k8s-1", "prometheus-shard-eu-1"] {
        assert_eq!(send(&mut world, standby), Ok(202), "{standby}");
    }
    let pairs = Vec::from_iter(world.state.map().pairs().iter().map(|(key, _)| key.cluster.as_str()));
    assert_eq!(pairs, ["c", "c/shard-1", "c/shard-12"]);
    assert_eq!(world.stored, ["b@100", "b@100"]);
}

#[test]
fn samples_outside_of_the_accepted_times_are_left_to_the_writer_and_are_no_progress() {
    let mut world = World::new(10);
    assert_eq!(world.send_at(130, &[replica_item("a", 4000), replica_item("b", 4001)]), Ok(204));
    world.fail_over();
    assert_eq!(world.stored, ["a@4000", "b@4001", "b@135"]);
}

#[test]
fn the_old_owner_keeps_the_time_for_which_its_successor_has_no_samples() {
    let mut world = World::new(10);
    world.fail_over();
    assert_eq!(world.send(&[replica_item("a", 120), replica_item("a", 136)]), Ok(202));
    assert_eq!(world.stored, ["b@135", "a@120"]);
}

#[test]
fn the_backlog_of_the_owner_is_stored_if_the_standby_restarted_during_an_outage() {
    let mut world = World::in_sync();
    assert_eq!(world.send_at(202, &[replica_item("b", 202)]), Ok(202));
    assert!(matches!(world.send_at(300, &[replica_item("b", 300)]), Err(Wait::OwnerBehind { .. })));
    assert_eq!(world.send_at(305, &[replica_item("b", 300)]), Ok(204));
    assert_eq!(world.send(&[replica_item("a", 210), replica_item("a", 290), replica_item("a", 301)]).err(), None);
    assert_eq!(world.stored, ["b@300", "a@210", "a@290"]);
}

#[test]
fn an_owner_that_returns_during_a_failover_stays() {
    let mut world = World::new(10);
    assert!(world.send_at(135, &[replica_item("b", 135)]).is_err());
    assert_eq!(world.send_at(136, &[replica_item("a", 134)]), Err(Wait::Failover { cluster: name("c") }));
    assert_eq!(world.send_at(137, &[replica_item("a", 134), replica_item("b", 135)]), Ok(202));
    assert_eq!(world.stored, ["a@134"]);
}

#[test]
fn an_owner_that_returns_too_late_for_the_decision_costs_no_held_sample() {
    let mut world = World::new(10);
    assert_eq!(world.send_at(105, &[replica_item("b", 105)]), Ok(202));
    assert!(world.send_at(135, &[replica_item("b", 135)]).is_err());
    world.until(136);
    let now = TimestampMs(136_000);
    let elapsed = Duration::from_secs(136);
    world.election.on_reports(world.state.map(), &node(0), world.tracker.reports(now), elapsed);
    let replace = world.election.next_command(world.state.map(), elapsed).unwrap();
    assert!(world.send(&[replica_item("a", 110)]).is_err());
    world.tracker.review(now);
    apply(&mut world.state, &replace);
    world.tracker.follow(world.state.map());
    world.until(137);
    assert_eq!(world.stored, ["b@105"]);
}

#[test]
fn after_a_restart_the_standby_waits_until_it_takes_over_from_its_first_sample() {
    let mut world = World::new(10);
    (world.election, world.tracker) =
        (Election::default(), Tracker::new(Budget::new(MemoryPurpose::HeldWrites, REQUEST_BYTES)));
    world.tracker.follow(world.state.map());
    let stored_at = (105..200).find(|second| world.send_at(*second, &[replica_item("b", 102)]).is_ok());
    assert_eq!((stored_at, world.stored), (Some(132), vec!["b@102".to_owned()]));
}

/// What a replica has scraped during an outage from 200 to 300.
const BACKLOG: &[i64] = &[210, 230, 250, 270, 290];

#[test]
fn the_backlog_of_the_standby_is_stored_if_the_owner_restarted_during_an_outage() {
    let losses: [fn(&mut World); 3] =
        [|_| {}, |world| world.restart(299), |world| (world.election, world.now) = (Election::default(), 299)];
    for lose_progress in losses {
        let mut world = World::in_sync();
        lose_progress(&mut world);
        assert_eq!(
            world.send_at(300, &[replica_item("a", 300)]),
            Err(Wait::Gap { cluster: name("c"), owner: name("a") })
        );
        world.drain([("a", 301, &[300]), ("b", 305, BACKLOG)]);
        assert_eq!(world.stored, ["b@210", "b@230", "b@250", "b@270", "b@290"]);
    }
}

#[test]
fn an_owner_with_a_backlog_stays_and_waits_only_after_a_restart_until_the_standby_has_sent() {
    let mut world = World::in_sync();
    assert_eq!(world.drain([("a", 300, BACKLOG), ("b", 303, BACKLOG)]), [300, 303]);
    let mut restarted = World::in_sync();
    restarted.restart(299);
    assert_eq!(restarted.drain([("a", 300, BACKLOG), ("b", 303, BACKLOG)]), [305, 308]);
    for world in [world, restarted] {
        assert_eq!(world.stored, ["a@210", "a@230", "a@250", "a@270", "a@290"]);
    }
}

#[test]
fn the_owner_goes_on_after_a_gap_if_the_standby_does_not_return() {
    let mut world = World::in_sync();
    assert_eq!(world.drain([("a", 300, &[300])]), [345]);
    assert_eq!(world.stored, ["a@300"]);
}

#[test]
fn without_a_leader_the_owner_waits_once() {
    let mut world = World::in_sync();
    let stored_at = (300..400).find(|second| {
        world.now = *second;
        world.send(&[replica_item("a", 300)]).is_ok()
    });
    world.now = 400;
    assert_eq!((stored_at, world.send(&[replica_item("a", 400)])), (Some(340), Ok(204)));
}

#[test]
fn new_leaders_prolong_the_wait_of_the_owner_up_to_a_limit() {
    let mut world = World::in_sync();
    let stored_at = (300..600).step_by(5).find(|second| {
        world.election = Election::default();
        world.send_at(*second, &[replica_item("a", 300)]).is_ok()
    });
    assert_eq!(stored_at, Some(460));
}

#[test]
fn a_single_replica_never_waits() {
    let mut world = World::new(10);
    world.send_steadily(&["a"], 200);
    assert_eq!(world.send_at(300, &[replica_item("a", 300)]), Ok(204));
    world.restart(400);
    assert_eq!(world.send(&[replica_item("a", 400)]), Ok(204));
}

#[test]
fn scrapes_that_are_further_apart_than_the_timeout_do_not_wait() {
    let mut world = World::new(10);
    // Three targets, whose scrapes span more than a timeout.
    for second in (400..3000).step_by(300).flat_map(|second| [second, second + 20, second + 40]) {
        assert_eq!(world.send_at(second, &[replica_item("a", second)]), Ok(204));
        assert_eq!(world.send_at(second + 5, &[replica_item("b", second + 5)]), Ok(202));
    }
}

#[test]
fn a_standby_that_lagged_before_a_restart_is_not_stored_beside_the_owner() {
    // In the first case it is still in sync.
    for until in [250, 290] {
        let mut world = World::in_sync();
        world.send_steadily(&["a"], until);
        world.until(until + 1);
        world.restart(299);
        world.drain([("a", 300, &[until + 5, 300]), ("b", 300, BACKLOG)]);
        assert_eq!(world.stored, [format!("a@{}", until + 5), "a@300".to_owned()]);
    }
}

#[test]
fn the_owner_does_not_wait_at_a_distributor_that_it_seldom_reaches() {
    let mut world = World::in_sync();
    let mut seldom = Tracker::new(Budget::new(MemoryPurpose::HeldWrites, REQUEST_BYTES));
    seldom.follow(world.state.map());
    assert!(admit(&mut seldom, &Request(vec![replica_item("a", 200)]), 200_000).is_err());
    for second in (210..=300).step_by(10) {
        world.send_steadily(&["a", "b"], second);
        let reports = seldom.reports(TimestampMs(second * 1000));
        let elapsed = Duration::from_secs(second.unsigned_abs());
        seldom.on_reply(world.election.on_reports(world.state.map(), &node(1), reports, elapsed));
    }
    assert!(admit(&mut seldom, &Request(vec![replica_item("a", 305)]), 305_000).is_ok());
}

#[test]
fn a_pair_with_a_standby_in_sync_is_forgotten_too() {
    let mut world = World::in_sync();
    world.until(3802);
    assert!(pair(&world.state).is_none());
}

#[test]
fn a_pair_is_forgotten_after_an_idle_hour() {
    let mut world = World::new(10);
    world.until(3700);
    assert!(pair(&world.state).is_some());
    world.until(3702);
    assert!(pair(&world.state).is_none());
}

#[test]
fn pairs_beyond_their_limits_are_rejected_and_others_are_stored() {
    let mut world = World::new(10);
    for first in (1..1500).step_by(100) {
        let add = |n: usize| PairChange {
            key: PairKey { tenant: TenantId::anonymous(), cluster: name(&n.to_string()) },
            step: PairStep::Add { owner: name("a"), at: TimestampMs(0) },
        };
        apply(&mut world.state, &ClusterCommand::ChangePairs((first..first + 100).map(add).collect()));
    }
    world.tracker.follow(world.state.map());
    let named = |cluster: &str| labelled(&[("cluster", cluster), ("__replica__", "a")], 100);
    assert_eq!(world.send(&[named("more"), named(&"x".repeat(129)), replica_item("a", 100)]), Ok(204));
    let [no_capacity, too_long, stored] = &world.stored[..] else { panic!("{:?}", world.stored) };
    assert!(
        no_capacity.contains("no capacity for \"more\"") && too_long.contains("at most 128 bytes"),
        "{no_capacity} {too_long}"
    );
    assert!(too_long.contains("label cluster of") && too_long.contains("129 bytes and begins with \"xx"), "{too_long}");
    assert_eq!(stored, "a@100");
}
