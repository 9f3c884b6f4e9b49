//! Pairs that send no `up`, in the requests of a pair that does. Times are in seconds.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use ha_pairs::{LabelCollision, Tracker};
use limits::Budget;
use model::{SampleValue, TenantId, TimestampMs};

use crate::fleet::{Fleet, labelled};
use crate::support::{Request, Value, name};

const CLUSTER: &[&str] = &["cluster"];
const STALE_NAN: u64 = 0x7ff0_0000_0000_0002;

fn series(metric: &str, cluster: &str, replica: &str, at: i64) -> Request {
    labelled(&[("__name__", metric), ("cluster", cluster), ("prometheus", "k8s"), ("__replica__", replica)], at)
}

/// The `up` of the site `eu`, and a sample of the pair `db`.
fn mixed(replica: &str, at: i64) -> Request {
    Request([series("up", "eu", replica, at).0, series("m", "db", replica, at).0].concat())
}

impl Fleet {
    /// At second 200. Both pairs have the owner `a`, and `b` is in sync.
    fn with_collision(setting: &'static [&'static str]) -> Fleet {
        let mut fleet = Fleet::new(setting);
        fleet.scrape(100..=200, |replica, at| vec![mixed(replica, at)]);
        assert!(fleet.state.map().pairs().iter().all(|(_, pair)| pair.has_standby_in_sync()));
        fleet.stored.clear();
        fleet
    }

    /// Each replica sends to its own distributor every 10 seconds. Returns the time that requests have waited.
    fn scrape(&mut self, seconds: RangeInclusive<i64>, requests: impl Fn(&str, i64) -> Vec<Request>) -> i64 {
        let mut waited = 0;
        for at in seconds.step_by(10) {
            self.until(at);
            for (to, replica) in ["a", "b"].into_iter().enumerate() {
                let began = self.now;
                requests(replica, at).iter().for_each(|request| self.deliver(to, request));
                waited += self.now - began;
            }
        }
        waited
    }

    fn times_in(&self, cluster: &str) -> Vec<i64> {
        let mut times = Vec::from_iter(self.stored.iter().filter(|(name, _)| name == cluster).map(|(_, at)| *at));
        times.sort_unstable();
        times
    }

    fn collisions(&self) -> Vec<LabelCollision> {
        self.trackers[0].label_collisions(TimestampMs(self.now * 1000))
    }
}

#[test]
fn a_pair_without_up_in_the_requests_of_a_site_is_reported_with_its_label() {
    for (setting, pair, site) in [(CLUSTER, "db", "eu"), (&["cluster", "prometheus"], "db,k8s", "eu,k8s")] {
        let mut fleet = Fleet::with_collision(setting);
        let expected = LabelCollision {
            tenant: TenantId::anonymous(),
            label: "cluster".to_owned(),
            pair: name(pair),
            companion: name(site),
            pair_count: 1,
        };
        assert_eq!(fleet.collisions(), [expected]);
        fleet.scrape(210..=400, |replica, at| vec![series("up", "eu", replica, at)]);
        assert_eq!(fleet.collisions(), []);
    }
}

#[test]
fn pairs_that_send_up_or_share_no_request_are_not_reported() {
    let check = |requests: &dyn Fn(&str, i64) -> Vec<Request>| {
        let mut fleet = Fleet::new(CLUSTER);
        for at in (100..=200).step_by(10) {
            fleet.scrape(at..=at, requests);
            assert_eq!(fleet.collisions(), [], "{at}");
        }
    };
    check(&|replica, at| vec![series("up", "eu", replica, at), series("m", "db", replica, at)]);
    check(&|replica, at| vec![Request([series("m", "eu", replica, at).0, series("m", "db", replica, at).0].concat())]);
    // A relay, with other names of replicas.
    check(&|replica, at| vec![Request([series("up", "eu", replica, at).0, series("m", "db", "c", at).0].concat())]);
    // Only the other distributor gets the `up` of `db`.
    check(&|replica, at| vec![if replica == "a" { mixed("a", at) } else { series("up", "db", "b", at) }]);

    let mut fleet = Fleet::with_collision(CLUSTER);
    fleet.scrape(210..=210, |replica, at| vec![series("up", "db", replica, at)]);
    assert_eq!(fleet.collisions(), []);
}

#[test]
fn a_target_that_returns_does_not_delay_its_site() {
    let mut fleet = Fleet::with_collision(CLUSTER);
    fleet.scrape(210..=290, |replica, at| vec![series("up", "eu", replica, at)]);
    assert_eq!(fleet.scrape(300..=320, |replica, at| vec![mixed(replica, at)]), 0);
    assert_eq!(fleet.times_in("db"), [300, 300, 310, 310, 320, 320]);
}

#[test]
fn a_restarted_distributor_waits_only_for_its_first_reply() {
    let mut fleet = Fleet::with_collision(CLUSTER);
    fleet.scrape(210..=290, |replica, at| vec![series("up", "eu", replica, at)]);
    fleet.trackers[0] = Tracker::new(Budget::default());
    assert_eq!(fleet.scrape(300..=320, |replica, at| vec![mixed(replica, at)]), 1);
}

#[test]
fn no_scrape_interval_or_offset_delays_a_healthy_site() {
    for (interval, offset) in [(30, 1), (30, 29), (31, 15), (60, 1), (60, 31), (60, 59), (120, 45), (300, 150)] {
        let mut fleet = Fleet::with_collision(CLUSTER);
        let mut queues = [VecDeque::new(), VecDeque::new()];
        for at in 201..1500 {
            fleet.until(at);
            for (to, replica, phase) in [(0, "a", 0), (1, "b", offset)] {
                let is_scraped = (at - phase) % interval == 0;
                let request = if is_scraped { mixed(replica, at) } else { series("up", "eu", replica, at) };
                let queue = &mut queues[to];
                queue.push_back(request);
                while queue.front().is_some_and(|request| fleet.send(to, request)) {
                    queue.pop_front();
                }
                assert!(queue.is_empty(), "{interval} {offset}: {replica} at {at}");
            }
        }
        let times = fleet.times_in("db");
        assert!(times.windows(2).all(|two| two[1] - two[0] <= interval), "{times:?}");
        assert!(times.last() >= Some(&(1500 - 2 * interval)), "{times:?}");
    }
}

#[test]
fn a_site_keeps_its_series_while_another_site_has_the_owner_of_their_pair() {
    let of_rome = |metric: &str, replica: &str, at| {
        let own = [("__name__", metric), ("cluster", "db"), ("host", "rome"), ("__replica__", replica)];
        Request([series("up", "rome", replica, at).0, labelled(&own, at).0].concat())
    };
    let mut fleet = Fleet::with_collision(CLUSTER);
    // Only the replica `b` of Rome runs, and `a` owns `db`.
    fleet.scrape(210..=220, |replica, at| vec![if replica == "a" { mixed("a", at) } else { of_rome("m", "b", at) }]);
    assert_eq!(fleet.times_in("db"), [210, 210, 220, 220]);
    fleet.deliver(1, &of_rome("job:m", "b", 221));
    assert_eq!(fleet.times_in("db").last(), Some(&221));
}

#[test]
fn markers_and_recorded_series_come_only_from_the_owner_of_the_companion() {
    let marker = |replica: &str| {
        let mut request = mixed(replica, 210);
        request.0[1].value = Value::Sample(SampleValue::Float(f64::from_bits(STALE_NAN)));
        request
    };
    let recorded =
        |replica: &str| Request([series("up", "eu", replica, 210).0, series("job:m", "db", replica, 210).0].concat());
    for request in [&marker as &dyn Fn(&str) -> Request, &recorded] {
        let mut fleet = Fleet::with_collision(CLUSTER);
        fleet.until(210);
        fleet.deliver(1, &request("b"));
        assert_eq!(fleet.times_in("db"), [0; 0]);
        fleet.deliver(0, &request("a"));
        fleet.until(215);
        assert_eq!(fleet.times_in("db"), [210]);
    }
}

#[test]
fn after_a_failover_recorded_series_resume_a_timeout_later() {
    let mut fleet = Fleet::with_collision(CLUSTER);
    let both = |at| vec![series("up", "eu", "b", at), series("job:m", "eu", "b", at)];
    fleet.scrape(210..=260, |replica, at| if replica == "b" { both(at) } else { Vec::new() });
    assert_eq!(fleet.times_in("eu"), [210, 220, 230, 240, 240, 250, 250, 260, 260]);
}

#[test]
fn a_site_that_drops_up_behind_a_relay_fails_over_without_a_gap() {
    let mut fleet = Fleet::with_collision(CLUSTER);
    // The replica `a` of `db` has stopped, but the replica of that name in `eu` is healthy.
    let requests = |replica: &str, at| vec![if replica == "a" { series("up", "eu", "a", at) } else { mixed("b", at) }];
    assert_eq!(fleet.scrape(210..=250, requests), 0);
    assert_eq!(fleet.times_in("db"), [210, 220, 230, 240, 250]);
    assert_eq!(fleet.times_in("eu"), [210, 220, 230, 240, 250]);
}

#[test]
fn an_owner_that_lost_its_backlog_still_waits_for_the_standby() {
    let mut fleet = Fleet::with_collision(CLUSTER);
    fleet.until(300);
    for at in (210..=300).step_by(10) {
        fleet.send(0, &mixed("a", 300));
        fleet.deliver(1, &mixed("b", at));
    }
    fleet.until(fleet.now + 5);
    for cluster in ["eu", "db"] {
        assert_eq!(BTreeSet::from_iter(fleet.times_in(cluster)), (210..=300).step_by(10).collect(), "{cluster}");
    }
}
