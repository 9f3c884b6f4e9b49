use super::*;
use crate::test_map::{TestMap, confirmation, node};

const THREE: [&str; 3] = ["a1", "b1", "c1"];
/// `a1` watches `b2` and `c2`.
const SIX: [&str; 6] = ["a1", "a2", "b1", "b2", "c1", "c2"];

/// The scraper `a1`.
struct Scraper {
    peers: Peers,
    map: TestMap,
    began: Instant,
    now_ms: i64,
    is_map_current: bool,
    reported: Vec<String>,
}

impl Scraper {
    fn new(scrapers: &[&str]) -> Scraper {
        let map = TestMap::new(scrapers);
        let began = Instant::now();
        let mut peers = Peers::new(node("a1"));
        peers.on_map(map.get(), began);
        let mut scraper = Scraper { peers, map, began, now_ms: 0, is_map_current: true, reported: Vec::new() };
        scraper.run(1000, scrapers);
        scraper
    }

    fn now(&self) -> Instant {
        self.began + Duration::from_millis(self.now_ms.unsigned_abs())
    }

    /// Lets time pass in which only these peers confirm.
    fn run(&mut self, duration_ms: i64, confirming: &[&str]) {
        for _ in 0..duration_ms / 500 {
            self.peers.cover().record_applied(&confirmation(1, 0).jobs);
            self.now_ms += 500;
            for peer in confirming {
                self.respond(peer, confirmation(1, self.now_ms));
            }
            if !self.is_map_current {
                self.peers.on_outdated_map(self.now());
            }
            let silences = self.peers.on_timer(self.now());
            self.reported.extend(silences.iter().map(|silence| silence.peer.to_string()));
        }
    }

    fn respond(&mut self, peer: &str, response: ScraperConfirmation) {
        let silence = self.peers.on_response(&node(peer), response, self.now());
        self.reported.extend(silence.map(|silence| silence.peer.to_string()));
    }

    fn report(&mut self, peer: &str, last_ms: i64) {
        self.peers.on_report(&node(peer), confirmation(1, last_ms), self.now());
    }

    fn set(&mut self, peer: &str, state: NodeState) {
        self.map.set(peer, state);
        self.peers.on_map(self.map.get(), self.now());
    }

    fn covering(&self) -> Vec<&str> {
        self.peers.silent().filter(|silent| silent.is_covering).map(|silent| silent.silence.peer.as_str()).collect()
    }

    fn covered(&self) -> Vec<String> {
        self.peers.covered().keys().map(NodeId::to_string).collect()
    }
}

#[test]
fn a_peer_is_covered_from_two_seconds_of_silence_until_it_confirms() {
    let mut scraper = Scraper::new(&THREE);
    scraper.run(1500, &["c1"]);
    assert_eq!(scraper.covering(), [""; 0]);
    scraper.run(500, &["c1"]);
    assert_eq!(scraper.covering(), ["b1"]);
    scraper.run(5000, &["c1"]);
    scraper.run(500, &THREE);
    assert_eq!(scraper.covering(), [""; 0]);
    assert_eq!(scraper.reported, ["b1"]);
}

#[test]
fn a_covered_peer_is_listed_while_it_is_down_and_shortly_after() {
    let mut scraper = Scraper::new(&THREE);
    scraper.run(10_000, &["c1"]);
    scraper.set("b1", NodeState::Down);
    scraper.run(60_000, &["c1"]);
    assert_eq!((scraper.covering().len(), scraper.covered()), (0, vec!["b1".to_owned()]));
    scraper.set("b1", NodeState::Up);
    scraper.run(14_000, &THREE);
    assert_eq!(scraper.covered(), ["b1"]);
    scraper.run(1000, &THREE);
    assert_eq!(scraper.covered(), [""; 0]);
}

#[test]
fn a_peer_that_is_back_does_not_count_as_skipped_in_the_next_silence() {
    let mut scraper = Scraper::new(&THREE);
    scraper.run(3000, &["c1"]);
    scraper.run(500, &THREE);
    scraper.run(3000, &["b1"]);
    assert_eq!(scraper.covered(), ["c1"]);
}

#[test]
fn a_quick_restart_is_covered_until_the_loops_have_started() {
    let mut scraper = Scraper::new(&THREE);
    for _ in 0..2 {
        scraper.respond("b1", confirmation(2, 1200));
        assert_eq!(scraper.covering(), ["b1"]);
    }
    scraper.peers.cover().record_applied(&confirmation(1, 0).jobs);
    scraper.respond("b1", confirmation(2, 1700));
    assert_eq!(scraper.covering(), [""; 0]);
    assert_eq!(scraper.reported, ["b1"]);
}

#[test]
fn a_reported_peer_is_covered_at_once_and_followed_until_it_confirms() {
    let mut scraper = Scraper::new(&SIX);
    for peer in ["b1", "b2", "a1", "unknown"] {
        scraper.report(peer, 500);
    }
    assert_eq!(scraper.covering(), ["b1"]);
    assert_eq!(scraper.peers.followed().count(), 3);
    scraper.run(500, &SIX);
    // The second watcher reports the same silence.
    scraper.report("b1", 500);
    assert_eq!((scraper.covering().len(), scraper.peers.followed().count(), scraper.reported.len()), (0, 2, 0));
}

#[test]
fn a_pause_of_this_scraper_makes_no_peer_silent() {
    for pause_ms in [1600, 60_000] {
        let mut scraper = Scraper::new(&THREE);
        scraper.now_ms += pause_ms;
        scraper.peers.on_pause(Duration::from_millis(pause_ms.unsigned_abs()), scraper.now());
        scraper.run(1500, &[]);
        assert_eq!(scraper.reported, [""; 0]);
    }
}

#[test]
fn nothing_is_covered_once_more_than_half_are_silent() {
    let mut scraper = Scraper::new(&THREE);
    scraper.run(1000, &["c1"]);
    scraper.run(1500, &[]);
    assert_eq!(scraper.covering(), ["b1"]);
    scraper.run(1000, &[]);
    scraper.run(1000, &["c1"]);
    assert_eq!((scraper.covering().len(), scraper.covered().len()), (0, 0));
}

#[test]
fn covering_stops_after_thirty_seconds_only_if_a_current_map_shows_the_peer_as_up() {
    let mut scraper = Scraper::new(&THREE);
    scraper.is_map_current = false;
    scraper.run(120_000, &["c1"]);
    scraper.is_map_current = true;
    scraper.run(29_500, &["c1"]);
    assert_eq!((scraper.covering(), scraper.peers.problems(scraper.now()).len()), (vec!["b1"], 0));
    scraper.run(500, &["c1"]);
    assert_eq!((scraper.covering().len(), scraper.peers.problems(scraper.now()).len()), (0, 1));
    // The peer fails, and its other watcher notices.
    scraper.report("b1", scraper.now_ms - 2000);
    assert_eq!((scraper.covering(), scraper.peers.problems(scraper.now()).len()), (vec!["b1"], 0));
}

#[test]
fn a_relieved_watcher_still_notices_a_failure() {
    let mut scraper = Scraper::new(&SIX);
    scraper.set("a2", NodeState::Left);
    scraper.set("b1", NodeState::Left);
    assert!(!scraper.peers.watched.contains(&node("b2")));
    scraper.run(2000, &["c1", "c2"]);
    assert_eq!(scraper.reported, ["b2"]);
}
