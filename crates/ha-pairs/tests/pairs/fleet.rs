//! Many pairs, two distributors and the leader. Times are in seconds.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::ReplicatedState;
use ha_pairs::{DiscardedSites, Election, SITES_MAX, Tracker};
use limits::Budget;
use model::{Labels, TimestampMs};

use crate::support::{Item, Request, Written, admit_by, apply, cluster_of, node, sample};

const OLD_RECIPE: &[&str] = &["prometheus"];
const RECIPE: &[&str] = &["cluster", "prometheus"];

pub(crate) struct Fleet {
    pub(crate) state: ReplicatedState,
    election: Election,
    pub(crate) trackers: [Tracker<Request>; 2],
    /// The `cluster_label` of each distributor.
    settings: [&'static [&'static str]; 2],
    pub(crate) now: i64,
    pub(crate) has_leader: bool,
    /// The cluster and the time of each sample.
    pub(crate) stored: Vec<(String, i64)>,
    /// Of the last replies.
    discarded: Vec<DiscardedSites>,
}

pub(crate) fn labelled(labels: &[(&str, &str)], at: i64) -> Request {
    let labels = Labels::from_pairs(labels.iter().copied()).expect("labels");
    Request(vec![Item { labels, ..sample("up", "a", at * 1000, 1.0) }])
}

fn up(cluster: usize, replica: &str, at: i64) -> Request {
    let cluster = cluster.to_string();
    labelled(&[("__name__", "up"), ("cluster", &cluster), ("prometheus", "k8s"), ("__replica__", replica)], at)
}

impl Fleet {
    pub(crate) fn new(setting: &'static [&'static str]) -> Fleet {
        let mut fleet = Fleet {
            state: cluster_of(2),
            election: Election::default(),
            trackers: [(); 2].map(|()| Tracker::new(Budget::default())),
            settings: [setting; 2],
            now: 0,
            has_leader: true,
            stored: Vec::new(),
            discarded: Vec::new(),
        };
        fleet.until(1);
        fleet
    }

    /// At second 200. In each cluster, `a` is the owner and `b` is in sync.
    fn in_sync(setting: &'static [&'static str], clusters: usize) -> Fleet {
        let mut fleet = Fleet::new(setting);
        for at in (100..=200).step_by(10) {
            fleet.until(at);
            for replica in ["a", "b"] {
                fleet.relay((0..clusters).map(|cluster| up(cluster, replica, at)));
            }
        }
        assert!(fleet.state.map().pairs().iter().all(|(_, pair)| pair.has_standby_in_sync()));
        fleet.stored.clear();
        fleet
    }

    fn restart(&mut self) {
        self.election = Election::default();
        self.trackers = [(); 2].map(|()| Tracker::new(Budget::default()));
        self.until(self.now + 1);
    }

    pub(crate) fn until(&mut self, second: i64) {
        while self.now < second {
            self.now += 1;
            let now = TimestampMs(self.now * 1000);
            let elapsed = Duration::from_secs(self.now.unsigned_abs());
            self.discarded.clear();
            for (number, tracker) in self.trackers.iter_mut().enumerate().filter(|_| self.has_leader) {
                let reply = self.election.on_reports(self.state.map(), &node(number), tracker.reports(now), elapsed);
                self.discarded.extend(tracker.on_reply(reply));
            }
            if self.has_leader
                && let Some(command) = self.election.next_command(self.state.map(), elapsed)
            {
                apply(&mut self.state, &command);
            }
            for number in 0..2 {
                self.trackers[number].follow(self.state.map());
                self.trackers[number].review(now);
                for due in self.trackers[number].due() {
                    self.store(Written::from_plan(&due.request, &due.plan));
                    self.trackers[number].on_written(&due);
                }
            }
        }
    }

    fn store(&mut self, written: Written) {
        assert_eq!(written.rejections, [""; 0]);
        for Item { labels, at, .. } in written.items {
            self.stored.push((labels.get("cluster").unwrap_or_default().to_owned(), at / 1000));
        }
    }

    /// Returns false if the sender has to retry.
    pub(crate) fn send(&mut self, to: usize, request: &Request) -> bool {
        let plan = admit_by(self.settings[to], &mut self.trackers[to], request, self.now * 1000);
        plan.map(|plan| self.store(Written::from_plan(request, &plan))).is_ok()
    }

    /// Retries each second.
    pub(crate) fn deliver(&mut self, to: usize, request: &Request) {
        while !self.send(to, request) {
            assert!(self.now < 5000, "{request:?}");
            self.until(self.now + 1);
        }
    }

    /// Sends through one queue, and returns how long that takes.
    fn relay(&mut self, requests: impl IntoIterator<Item = Request>) -> i64 {
        let began = self.now;
        for request in requests {
            self.deliver(0, &request);
        }
        self.now - began
    }

    fn times_of(&self, cluster: usize) -> Vec<i64> {
        self.stored.iter().filter(|(name, _)| *name == cluster.to_string()).map(|(_, at)| *at).collect()
    }

    /// The owner and the standby send so many sites, to different distributors. Returns when a site is first reported.
    fn send_sites(&mut self, of_owner: usize, of_standby: usize, interval: i64, seconds: i64) -> Option<i64> {
        let began = self.now;
        let mut reported = None;
        for second in 0..seconds {
            self.until(began + second);
            // The replicas take turns in being first.
            let lag = second / interval % 2 * 4;
            for (to, replica, sites, offset) in [(0, "a", of_owner, lag), (1, "b", of_standby, 2)] {
                self.deliver(to, &labelled(&[("prometheus", "k8s"), ("__replica__", replica)], self.now));
                if second % interval == offset {
                    let request = Request((0..sites).flat_map(|site| up(site, replica, self.now).0).collect());
                    self.deliver(to, &request);
                }
            }
            reported = reported.or((!self.discarded.is_empty()).then_some(second));
        }
        reported
    }
}

#[test]
fn each_combination_of_the_listed_labels_is_a_pair() {
    let mut fleet = Fleet::new(RECIPE);
    let long = "é".repeat(64);
    let combinations = [("x", "y"), ("x", ""), ("", "x"), ("x,y", "z"), ("x", "y,z"), (&long, "1"), (&long, "2")];
    for (cluster, prometheus) in combinations {
        for replica in ["p-0", "p-1", "p-shard-1-0", "p-shard-1-1"] {
            let labels = [("cluster", cluster), ("prometheus", prometheus), ("__replica__", replica)];
            fleet.relay([labelled(&labels, 1)]);
        }
    }
    assert_eq!(fleet.stored.len(), 14);
    fleet.relay(["p-0", "p-1"].map(|replica| labelled(&[("__replica__", replica)], 1)));
    let names = BTreeSet::from_iter(fleet.state.map().pairs().iter().map(|(key, _)| key.cluster.as_str()));
    assert_eq!((names.len(), fleet.stored.len()), (14, 16));
    assert!(names.is_superset(&["x,y", "x,y/shard-1", "x,", ",x", r"x\,y,z"].into()), "{names:?}");
}

#[test]
fn distributors_with_the_old_and_the_new_setting_store_the_same_replica() {
    let mut fleet = Fleet::in_sync(OLD_RECIPE, 2);
    fleet.settings[1] = RECIPE;
    fleet.until(210);
    // The standby is first to reach the new setting. From then on, the replicas always reach different distributors.
    assert!(!fleet.send(1, &up(0, "b", 210)));
    fleet.until(212);
    for (at, to) in [(210, 1), (220, 0), (230, 1), (240, 0)] {
        fleet.until(at);
        fleet.deliver(to, &up(0, "a", at));
        fleet.deliver(1 - to, &up(0, "b", at));
    }
    assert_eq!(fleet.times_of(0), [210, 220, 230, 240]);
    // This cluster has lost the replica that owns the old pair.
    fleet.deliver(1, &up(1, "b", 210));
    assert_eq!((fleet.times_of(1), fleet.now), (vec![210], 241));
}

#[test]
fn a_site_that_only_the_standby_sends_is_reported_within_two_minutes() {
    for interval in [5, 15, 30, 60] {
        let mut fleet = Fleet::new(OLD_RECIPE);
        assert_eq!(fleet.send_sites(3, 3, interval, 300), None);
        assert!(fleet.send_sites(2, 3, interval, 120).is_some(), "{interval}");
        let DiscardedSites { key, sites, .. } = &fleet.discarded[0];
        assert_eq!((key.cluster.as_str(), sites.concat().as_str()), ("k8s", r#"{cluster="2"}"#));
        fleet.send_sites(3, 3, interval, 5);
        assert_eq!(fleet.discarded, []);
    }
}

#[test]
fn sites_that_the_owner_sends_or_that_have_ended_are_not_reported() {
    let many = 2 * SITES_MAX;
    // An owner without sites is what a distributor of an older version reports.
    for (of_owner, of_standby, interval) in [(3, 2, 15), (3, 3, 120), (3, 3, 300), (many, many - 99, 60), (0, 3, 15)] {
        let mut fleet = Fleet::new(OLD_RECIPE);
        assert_eq!(fleet.send_sites(of_owner, of_standby, interval, 700), None, "{of_owner} {interval}");
        assert_eq!(fleet.send_sites(of_owner.min(1), 1, interval, 300), None, "{of_owner} {interval}");
    }
}

#[test]
fn pairs_behind_a_relay_share_one_wait() {
    for has_restarted in [false, true] {
        // The queue begins with the standbys of so many pairs. Each of them fails over.
        for standbys in 0..4 {
            let mut fleet = Fleet::in_sync(RECIPE, 20);
            fleet.until(300);
            if has_restarted {
                fleet.restart();
            }
            let round = |replica, clusters| (0..clusters).map(move |cluster| up(cluster, replica, 300));
            let took = fleet.relay(round("b", standbys).chain(round("a", 20)).chain(round("b", 20).skip(standbys)));
            assert!(took <= 42, "{took} s: {has_restarted} {standbys}");
            assert!((0..20).all(|cluster| fleet.times_of(cluster) == [300]), "{:?}", fleet.stored);
        }
    }
}

#[test]
fn a_standby_takes_over_with_its_backlog_during_a_shared_wait_and_long_after_it() {
    for returns_at in [320, 420] {
        let mut fleet = Fleet::in_sync(RECIPE, 2);
        for second in 300..=returns_at {
            fleet.until(second);
            fleet.send(0, &up(0, "a", 300));
        }
        assert!(!fleet.send(0, &up(1, "a", returns_at)));
        fleet.until(returns_at + 5);
        assert!(!fleet.send(0, &up(1, "a", returns_at)));
        fleet.relay([210, 240, 270].map(|at| up(1, "b", at)));
        assert_eq!(fleet.times_of(1), [210, 240, 270]);
    }
}

#[test]
fn a_gap_that_does_not_overlap_has_its_own_deadline() {
    let mut fleet = Fleet::in_sync(RECIPE, 2);
    for at in (210..=310).step_by(10) {
        fleet.until(at);
        fleet.relay(["a", "b"].map(|replica| up(1, replica, at)));
    }
    assert_eq!([up(0, "a", 300), up(1, "a", 350)].map(|request| fleet.relay([request])), [41, 41]);
}

#[test]
fn first_requests_to_a_restarted_distributor_do_not_use_up_the_wait_for_a_backlog() {
    let mut fleet = Fleet::in_sync(RECIPE, 3);
    // Cluster 2 is cut off, and its owner restarts. The others reach the restarted distributor 20 seconds apart.
    for at in (210..=350).step_by(10) {
        fleet.until(at);
        if at == 300 {
            fleet.trackers[0] = Tracker::new(Budget::default());
            fleet.until(301);
        }
        for replica in ["a", "b"] {
            fleet.deliver(0, &up(0, replica, at));
            fleet.deliver(usize::from(at < 320), &up(1, replica, at));
        }
    }
    assert!(!fleet.send(0, &up(2, "a", 350)));
    fleet.relay([210, 240, 270].map(|at| up(2, "b", at)));
    assert_eq!(fleet.times_of(2), [210, 240, 270]);
}

#[test]
fn a_waiting_standby_takes_over_with_its_backlog_just_after_the_shared_deadline() {
    let mut fleet = Fleet::in_sync(RECIPE, 2);
    fleet.until(300);
    fleet.relay([up(0, "a", 300), up(1, "b", 210)]);
    assert!(!fleet.send(0, &up(1, "b", 240)));
    assert!(!fleet.send(0, &up(1, "a", 340)));
    fleet.relay([240, 270].map(|at| up(1, "b", at)));
    assert_eq!(fleet.times_of(1), [210, 240, 270]);
}
