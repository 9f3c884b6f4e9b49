//! Tests how maps assign targets, and that no tick is lost while scrapers learn of a new map at different times.

use cluster::Roles;

use super::*;
use crate::target::tests::target;
use crate::tests::control_plane::{TestControlPlane, node};

fn hashes(count: u64) -> impl Iterator<Item = u64> {
    (0..count).map(|n| xxhash_rust::xxh3::xxh3_64(format!("http://host-{n}:9100/metrics").as_bytes()))
}

/// The owner of each hash. Each hash must have exactly one.
fn owners<'a>(names: &[&'a str], map: &ClusterMap) -> Vec<&'a str> {
    let shares: Vec<(&str, TargetShare)> =
        names.iter().map(|name| (*name, TargetShare::from_map(&node(name), map))).collect();
    hashes(3000)
        .map(|hash| {
            let of: Vec<&str> = shares.iter().filter(|(_, share)| share.is_mine(hash)).map(|(name, _)| *name).collect();
            assert_eq!(of.len(), 1, "{hash} is held by {of:?}");
            of[0]
        })
        .collect()
}

#[test]
fn adding_or_removing_a_scraper_only_moves_its_share() {
    let names = ["s0", "s1", "s2", "s3", "s4", "s5", "s6", "s7"];
    for count in 2..names.len() {
        let names = &names[..count];
        let (last, others) = names.split_last().unwrap();
        let mut control_plane = TestControlPlane::with_scrapers(others);
        let before = owners(others, control_plane.map());
        control_plane.join(last);
        let after = owners(names, control_plane.map());
        let moved = before.iter().zip(&after).filter(|(b, a)| b != a).inspect(|(_, a)| assert_eq!(*a, last)).count();
        let share = 3000 / count;
        assert!(moved.abs_diff(share) < share / 4, "{moved} of 3000 moved to one of {count}");
        // When the new scraper is down or has left, its targets return to their old owners.
        for state in [NodeState::Down, NodeState::Left] {
            control_plane.set(last, state);
            assert_eq!(owners(others, control_plane.map()), before);
            control_plane.join(last);
        }
    }
}

#[test]
fn a_share_only_changes_with_the_live_scrapers() {
    let me = node("s0");
    let mut control_plane = TestControlPlane::with_scrapers(&[]);
    let nothing = TargetShare::from_map(&me, control_plane.map());
    assert!(!nothing.is_mine(7) && nothing.updated(&me, &ClusterMap::default()).is_none());
    control_plane.join("s1");
    let of_another = nothing.updated(&me, control_plane.map()).unwrap();
    assert!(hashes(100).all(|hash| !of_another.is_mine(hash)), "before it has joined nothing is its");
    control_plane.join("s0");
    let both = of_another.updated(&me, control_plane.map()).unwrap();
    assert_eq!((both.scrapers(), both.has_others()), (2, true));
    assert!(both.updated(&me, control_plane.map()).is_none());
    control_plane.set("s1", NodeState::Down);
    let alone = both.updated(&me, control_plane.map()).unwrap();
    assert!(!alone.has_others() && hashes(100).all(|hash| alone.is_mine(hash)));
    // Without a live scraper nothing changes.
    control_plane.set("s0", NodeState::Down);
    assert!(alone.updated(&me, control_plane.map()).is_none());
    let everything = TargetShare::Everything { offset_seed: 0 };
    assert!(everything.is_mine(7) && !everything.has_others());
}

/// The ticks in `(from, to]` that a scraper scrapes if it receives the target at `from`.
fn taken(schedule: ScrapeSchedule, from: i64, to: i64) -> Vec<i64> {
    let mut last = None;
    let mut ticks = Vec::new();
    loop {
        let tick = schedule.next(last, TimestampMs(last.map_or(from, |t: TimestampMs| t.0)));
        if tick.0 > to {
            return ticks;
        }
        ticks.push(tick.0);
        last = Some(tick);
    }
}

#[test]
fn no_tick_is_lost_while_a_target_moves() {
    let overlap = Overlap { propagation: Duration::from_secs(5), max: Duration::from_secs(60) };
    for (n, hash) in (0..).zip(hashes(2000)) {
        let interval = [1000, 5000, 15_000, 40_000][n % 4];
        let schedule = ScrapeSchedule::new(DurationMs(interval), hash);
        // The old scraper gets the map at `given`, the new one up to five seconds earlier or later.
        let given = 1_000_000 + i64::try_from(hash % 100_000).unwrap();
        let found = given - 5000 + i64::try_from(hash / 7 % 10_000).unwrap();
        let last = overlap.last_tick_max(TimestampMs(given), DurationMs(interval)).0;
        let end = given + 300_000;
        let mut both: Vec<i64> = taken(schedule, 900_000, last);
        both.extend(taken(schedule, found, end));
        both.sort_unstable();
        both.dedup();
        assert_eq!(both, taken(schedule, 900_000, end), "{interval} {given} {found}");
    }
}

#[test]
fn the_overlap_is_limited() {
    let overlap = Overlap { propagation: Duration::from_secs(5), max: Duration::from_secs(60) };
    let last = |interval| overlap.last_tick_max(TimestampMs(1000), interval).0;
    assert_eq!((last(DurationMs::secs(15)), last(DurationMs::mins(60))), (21_000, 61_000));
    let unbounded = Overlap { propagation: Duration::MAX, max: Duration::MAX };
    assert_eq!(unbounded.last_tick_max(TimestampMs(5), DurationMs(1)).0, i64::MAX);
}

/// All-in-one nodes `a`, `b` and `c`, whose addresses have this host, or else their names.
fn equal_nodes(host: Option<&str>) -> TestControlPlane {
    let mut control_plane = TestControlPlane::with_scrapers(&[]);
    for name in ["a", "b", "c"] {
        control_plane.join_as(name, Roles::ALL, &format!("{}:9095", host.unwrap_or(name)));
    }
    control_plane
}

/// What the nodes do with a target, as `node instance`, with `down` if the node only reports that.
fn duties(map: &ClusterMap, found: &Target) -> Vec<String> {
    let mut duties = Vec::new();
    for (id, _) in map.nodes() {
        let share = TargetShare::from_map(id, map);
        for target in share.expand(vec![found.clone()]) {
            let instance = target.labels.get("instance").unwrap();
            match share.duty(&target) {
                Duty::Scrape => duties.push(format!("{id} {instance}")),
                Duty::ReportDown(_) => duties.push(format!("{instance} down")),
                Duty::Remote => {}
            }
        }
    }
    duties.sort();
    duties
}

#[test]
fn a_target_keeps_its_scraper_when_its_settings_change() {
    let moves = |map: &ClusterMap| {
        (0..50).any(|n| {
            let address = format!("host-{n}:9100");
            let changed = target(&address, &[("team", "x")], "    scrape_timeout: 3s\n    metrics_path: /other\n");
            duties(map, &target(&address, &[], "")) != duties(map, &changed)
        })
    };
    let control_plane = TestControlPlane::with_scrapers(&["s0", "s1", "s2"]);
    assert!(!moves(control_plane.map()));
}

#[test]
fn each_equal_node_scrapes_its_own_localhost_and_another_reports_one_that_is_down() {
    let mut control_plane = equal_nodes(None);
    for address in ["localhost:9100", "127.0.0.1:9100", "[::1]:9100"] {
        assert_eq!(duties(control_plane.map(), &target(address, &[], "")), ["a a:9100", "b b:9100", "c c:9100"]);
    }
    assert_eq!(duties(control_plane.map(), &target("localhost", &[], "")), ["a a", "b b", "c c"]);
    let without_port =
        "    relabel_configs: [{source_labels: [__address__], regex: '(.*):.*', target_label: instance}]\n";
    assert_eq!(duties(control_plane.map(), &target("localhost:9100", &[], without_port)), ["a a", "b b", "c c"]);
    let local = target("localhost:9100", &[], "");
    // A node that stops keeps its localhost.
    control_plane.join_as("c", Roles::one(Role::Ingester).with(Role::Ruler), "c:9095");
    assert_eq!(duties(control_plane.map(), &local), ["a a:9100", "b b:9100", "c c:9100"]);
    let share = TargetShare::from_map(&node("a"), control_plane.map());
    let copies = share.expand(vec![local.clone()]);
    assert_eq!(Vec::from_iter(copies.iter().map(|copy| share.is_unreported(copy))), [false, false, true]);
    control_plane.set("c", NodeState::Down);
    assert_eq!(duties(control_plane.map(), &local), ["a a:9100", "b b:9100", "c:9100 down"]);
    control_plane.set("c", NodeState::Left);
    assert_eq!(duties(control_plane.map(), &local), ["a a:9100", "b b:9100"]);
}

#[test]
fn localhost_stays_one_target_with_its_own_instance_and_on_one_machine() {
    let probe = target("localhost:9115", &[("instance", "example.com")], "");
    assert!(matches!(&duties(equal_nodes(None).map(), &probe)[..], [one] if one.ends_with(" example.com")));
    let local = target("localhost:9100", &[], "");
    assert!(
        matches!(&duties(equal_nodes(Some("127.0.0.1")).map(), &local)[..], [one] if one.ends_with(" localhost:9100"))
    );
}

#[test]
fn localhost_doubles_no_target_that_the_job_has_already() {
    let share = TargetShare::from_map(&node("a"), equal_nodes(None).map());
    let mut targets = Vec::from(["localhost:9100", "127.0.0.1:9100", "a:9100"].map(|address| target(address, &[], "")));
    let urls = |targets| Vec::from_iter(share.expand(targets).into_iter().map(|target| target.url));
    let local = "http://localhost:9100/metrics";
    assert_eq!(urls(targets.clone()), ["http://a:9100/metrics", local, local]);
    targets.push(target("localhost:9100", &[], "    metrics_path: /other\n"));
    assert_eq!(urls(targets).len(), 6);
}

#[test]
fn only_separate_scrapers_on_several_hosts_mix_machines() {
    let mixes =
        |control_plane: &TestControlPlane| TargetShare::from_map(&node("s0"), control_plane.map()).mixes_hosts();
    let mut control_plane = TestControlPlane::with_scrapers(&["s0", "s1"]);
    assert!(!mixes(&control_plane) && !mixes(&equal_nodes(None)));
    control_plane.join_as("s2", Roles::one(Role::Scraper), "other:1");
    assert!(mixes(&control_plane));
}

#[test]
fn a_new_cluster_of_equal_nodes_never_has_the_instance_localhost() {
    let mut control_plane = TestControlPlane::with_id(ClusterId(1), &[]);
    control_plane.join_as("a", Roles::ALL, "a:9095");
    assert_eq!(duties(control_plane.map(), &target("localhost:9100", &[], "")), ["a a:9100"]);
}
