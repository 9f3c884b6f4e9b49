//! Samples are known to be missing. No alert ends for that, whichever ruler evaluates it.

use model::TenantId;

use super::*;

/// When the failure begins, in seconds.
const FAILS_AT: u64 = 120;
/// How much longer than the failure samples are missing.
const NEXT_SCRAPE: u64 = 15;
/// When the series `m` ends for good.
const ENDS_AT: u64 = 420;
/// Enough for each ruler to get some.
const ALERTS: usize = 8;

/// A cluster whose alerts fire until [`ENDS_AT`], unless they see a gap in their samples.
struct Scenario {
    simulated: Arc<SimulatedCluster>,
    rulers: Vec<Ruler>,
    /// The only scraper.
    scraper: covering::Covering,
}

impl Scenario {
    /// Runs until the failure begins. Each alert has a group of its own. `m` has no samples for `lost` seconds.
    async fn start(expr: &str, interval: &str, lost: u64) -> Scenario {
        Scenario::with_offset(expr, interval, lost, 0).await
    }

    /// Like `start`, with the `query_offset` of the alerts, in seconds.
    async fn with_offset(expr: &str, interval: &str, lost: u64, offset: u64) -> Scenario {
        let is_lost = |second: &u64| (FAILS_AT..FAILS_AT + lost).contains(second);
        let values: String = (0..ENDS_AT).step_by(5).map(|second| if is_lost(&second) { " _" } else { " 1" }).collect();
        let timing = format!("interval: {interval}, query_offset: {offset}s");
        let alert = |n| format!("{{name: g{n}, {timing}, rules: [{{alert: A{n}, expr: '{expr}'}}]}}, ");
        let text = format!("groups: [{}]", (0..ALERTS).map(alert).collect::<String>());
        let groups = load("r.yml", &text, &LoadOptions::default()).unwrap().groups;
        let simulated = SimulatedCluster::with(1, &format!("load 5s\n  m{values}\n"), groups);
        simulated.add_ingester();
        let scraper = start_reporting(&simulated, "scraper");
        let rulers = RULERS.iter().map(|name| start(&simulated, name)).collect();
        seconds(FAILS_AT).await;
        Scenario { simulated, rulers, scraper }
    }

    /// Alerts with a window that is shorter than the gap that a failure of so many seconds leaves in the samples.
    async fn with_short_windows(interval: &str, failure: u64) -> Scenario {
        Scenario::start("count_over_time(m[20s])", interval, failure + NEXT_SCRAPE).await
    }

    /// Lets the storage fail, while its nodes send heartbeats.
    async fn reject(&self, time: u64) {
        self.simulated.storage.send_replace(StorageState::Rejects);
        seconds(time).await;
        self.simulated.storage.send_replace(StorageState::Works);
    }

    /// Lets the ingester stand still.
    async fn hang(&self, time: u64) {
        self.simulated.storage.send_replace(StorageState::Hangs);
        silence(&self.simulated, "ingester", Duration::from_secs(time)).await;
        self.simulated.storage.send_replace(StorageState::Works);
        self.simulated.set_state("ingester", NodeState::Up);
    }

    /// The scraper cannot write for this time, while rules can.
    async fn buffer_scrapes(&self, time: u64) {
        let _unwritten = self.scraper.unwritten().add(&TenantId::anonymous(), self.simulated.now().to_ms());
        seconds(time).await;
    }

    async fn drop_scrapes(&self, time: u64) {
        for _ in 0..time {
            self.scraper.unwritten().record_dropped(&TenantId::anonymous());
            seconds(1).await;
        }
    }

    /// The distinct causes that the API shows.
    fn causes(&self) -> BTreeSet<String> {
        let groups = self.rulers.iter().flat_map(|ruler| ruler.runner.groups(&TenantId::anonymous()));
        let alerts = groups.flat_map(|group| group.rules[0].alerting.clone().unwrap().alerts);
        alerts.filter_map(|alert| Some(alert.held_because?.to_string())).collect()
    }

    /// The new processes know only what was committed.
    fn restart_rulers(&mut self) {
        self.rulers.clear();
        self.rulers.extend(RULERS.iter().map(|name| start(&self.simulated, name)));
    }

    /// Checks that each alert has begun once, and has ended within `ends`, in seconds.
    async fn check(self, what: &str, ends: std::ops::Range<u64>) {
        sleep(Duration::from_secs(ends.end).saturating_sub(self.simulated.began.elapsed())).await;
        let sent = self.simulated.sent.lock().unwrap();
        let end = |note: &String| note.split_once("Some(")?.1.trim_end_matches(')').parse::<u64>().ok();
        let in_time = sent.iter().filter_map(end).filter(|end| ends.contains(end)).count();
        assert!(sent.len() == 2 * ALERTS && in_time == ALERTS, "{what}: {sent:#?}");
    }
}

/// When alerts with a window of 20 seconds and an interval of 5 end without a failure.
const AS_USUAL: std::ops::Range<u64> = ENDS_AT + 15..ENDS_AT + 21;

/// When alerts end whose series has ended for good at [`FAILS_AT`], if a gap ends this many seconds later.
fn after_gap(length: u64) -> std::ops::Range<u64> {
    FAILS_AT + length + 120..FAILS_AT + length + 135
}

#[tokio::test(start_paused = true)]
async fn evaluations_that_fail_for_a_minute_end_no_alert() {
    for (time, has_leader, offset) in [(70, true, 0), (70, false, 0), (130, true, 0), (70, true, 60), (70, true, 100)] {
        let scenario = Scenario::with_offset("count_over_time(m[20s])", "5s", time + NEXT_SCRAPE, offset).await;
        *scenario.simulated.has_leader.lock().unwrap() = has_leader;
        scenario.reject(time).await;
        *scenario.simulated.has_leader.lock().unwrap() = true;
        let what = format!("{time} s, leader: {has_leader}, offset {offset}");
        scenario.check(&what, AS_USUAL.start + offset..AS_USUAL.end + offset).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_of_under_a_minute_holds_no_alert() {
    for hangs in [false, true] {
        let scenario = Scenario::start("count_over_time(m[20s])", "5s", ENDS_AT).await;
        if hangs {
            scenario.hang(50).await
        } else {
            scenario.reject(50).await
        }
        scenario.check(&format!("hangs: {hangs}"), FAILS_AT + 15..FAILS_AT + 60).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_the_only_scraper_holds_alerts_for_two_minutes_and_the_query_offset() {
    for offset in [0, 15, 60, 300] {
        for (lost, ends) in [(ENDS_AT, after_gap(29)), (30 + NEXT_SCRAPE, AS_USUAL)] {
            let scenario = Scenario::with_offset("count_over_time(m[20s])", "5s", lost, offset).await;
            silence(&scenario.simulated, "scraper", Duration::from_secs(30)).await;
            scenario.simulated.set_state("scraper", NodeState::Up);
            scenario.check(&format!("offset {offset}, {lost} s lost"), ends.start + offset..ends.end + offset).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_one_of_two_scrapers_holds_no_alert() {
    let scenario = Scenario::start("count_over_time(m[20s])", "5s", ENDS_AT).await;
    scenario.simulated.join("other", Role::Scraper);
    silence(&scenario.simulated, "scraper", Duration::from_secs(11)).await;
    scenario.check("one scraper", FAILS_AT + 15..FAILS_AT + 21).await;
}

#[tokio::test(start_paused = true)]
async fn a_gap_that_does_not_end_holds_an_alert_for_an_hour_and_names_its_cause() {
    let scenario = Scenario::start("count_over_time(m[20s])", "5s", ENDS_AT).await;
    silence(&scenario.simulated, "scraper", Duration::from_secs(60)).await;
    assert_eq!(Vec::from_iter(scenario.causes()), ["Samples are missing, because no scraper was running."]);
    scenario.check("no scraper", FAILS_AT + 3615..FAILS_AT + 3626).await;
}

#[tokio::test(start_paused = true)]
async fn a_scrape_that_is_unwritten_for_a_minute_opens_a_gap() {
    for (time, ends) in [(55, FAILS_AT + 15..FAILS_AT + 60), (90, after_gap(89))] {
        let scenario = Scenario::start("count_over_time(m[20s])", "5s", ENDS_AT).await;
        scenario.buffer_scrapes(time).await;
        scenario.check(&format!("{time} s"), ends).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_unwritten_scrape_resolves_no_alert_of_a_ruler_without_a_current_map() {
    for (from, until) in [(50, 53), (0, 200)] {
        let text = "groups: [{name: g, interval: 5s, rules: [{alert: A, expr: 'count_over_time(m[20s])'}]}]";
        let groups = load("r.yml", text, &LoadOptions::default()).unwrap().groups;
        let simulated = SimulatedCluster::with(1, "load 5s\n  m 1x23\n", groups);
        let scraper = start_reporting(&simulated, "scraper");
        let _ruler = start(&simulated, "a");
        seconds(FAILS_AT).await;
        let _unwritten = scraper.unwritten().add(&TenantId::anonymous(), simulated.now().to_ms());
        for second in 0..200 {
            *simulated.outdated.lock().unwrap() = (from..until).contains(&second).then(|| "a".to_owned());
            *simulated.has_leader.lock().unwrap() = !(from..until).contains(&second);
            seconds(1).await;
        }
        let sent = simulated.sent.lock().unwrap();
        assert_eq!(sent.len(), 1, "outdated from {from} s: {sent:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_gap_holds_an_alert_that_its_query_offset_has_activated_later() {
    let text =
        "groups: [{name: g, interval: 5s, query_offset: 5m, rules: [{alert: A, expr: 'count_over_time(m[10s])'}]}]";
    let groups = load("r.yml", text, &LoadOptions::default()).unwrap().groups;
    // The series begins at 100 seconds, and has no samples from 120 to 150.
    let simulated = SimulatedCluster::with(1, "load 5s\n  m _x20 1x3 _x6 1x100\n", groups);
    let scraper = start_reporting(&simulated, "scraper");
    let scenario = Scenario { rulers: vec![start(&simulated, "a")], simulated, scraper };
    seconds(FAILS_AT).await;
    scenario.drop_scrapes(30).await;
    seconds(450).await;
    assert_eq!(scenario.simulated.sent.lock().unwrap().len(), 1);
}

struct OutdatedMap(watch::Receiver<Arc<ClusterMap>>);

impl membership::MapSource for OutdatedMap {
    fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.0.clone()
    }

    fn age(&self) -> Option<Duration> {
        None
    }
}

#[tokio::test(start_paused = true)]
async fn scrapers_that_nobody_covers_open_a_gap_only_without_a_leader() {
    for (has_leader, has_jobs, is_held) in [(true, true, false), (false, true, true), (false, false, false)] {
        let scenario = Scenario::start("count_over_time(m[40s])", "5s", ENDS_AT).await;
        let simulated = &scenario.simulated;
        scenario.scraper.set_jobs(Arc::new(has_jobs.then_some(1).into_iter().collect()));
        simulated.join("watcher", Role::Scraper);
        let me = replica("watcher").node;
        // It runs no scrape loops, so it covers nothing.
        let watcher = simulated.scrapers.add_with(covering::CoveringInputs {
            transport: simulated.scrapers.transport_for(&me),
            me,
            process: 1,
            map: Arc::new(OutdatedMap(simulated.map.subscribe())),
            clock: Arc::new(|| START),
            stalls: Default::default(),
        });
        drop(tokio::spawn(watcher.run()));
        seconds(5).await;
        *simulated.has_leader.lock().unwrap() = has_leader;
        simulated.scrapers.kill(&replica("scraper").node);
        seconds(60).await;
        let expected = is_held.then_some("Samples are missing, because scrapers failed without a Raft quorum.");
        assert_eq!(scenario.causes().first().map(String::as_str), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_scrapes_open_a_gap() {
    let scenario = Scenario::start("count_over_time(m[20s])", "5s", ENDS_AT).await;
    scenario.drop_scrapes(30).await;
    assert_eq!(Vec::from_iter(scenario.causes()), ["Samples are missing, because a scraper has dropped scrapes."]);
    scenario.check("dropped", after_gap(30)).await;
}

#[tokio::test(start_paused = true)]
async fn only_scrapes_that_are_lost_hold_a_pending_alert() {
    for (is_dropped, fires) in [(false, false), (true, true)] {
        let text = "groups: [{name: g, interval: 5s, rules: [{alert: A, expr: 'count_over_time(m[5s])', for: 200s}]}]";
        let groups = load("r.yml", text, &LoadOptions::default()).unwrap().groups;
        // The series has no samples from 190 to 210 seconds.
        let simulated = SimulatedCluster::with(1, "load 5s\n  m 1x37 _x4 1x10\n", groups);
        let scraper = start_reporting(&simulated, "scraper");
        let scenario = Scenario { rulers: vec![start(&simulated, "a")], simulated, scraper };
        seconds(FAILS_AT).await;
        if is_dropped {
            scenario.drop_scrapes(100).await
        } else {
            scenario.buffer_scrapes(100).await
        }
        seconds(30).await;
        assert_eq!(!scenario.simulated.sent.lock().unwrap().is_empty(), fires, "dropped: {is_dropped}");
    }
}

/// Other scrapers have had its targets.
#[tokio::test(start_paused = true)]
async fn the_buffer_of_a_scraper_that_was_cut_off_opens_no_gap() {
    let scenario = Scenario::start("count_over_time(m[20s])", "5s", 0).await;
    let Scenario { simulated, scraper, .. } = &scenario;
    simulated.join("other", Role::Scraper);
    seconds(150).await;
    let unwritten = scraper.unwritten().add(&TenantId::anonymous(), simulated.now().to_ms());
    // The ruler `a` is cut off with the scraper, and learns late that it is down.
    for ruler in ["b", "c"] {
        simulated.scrapers.block(&replica("scraper").node, &replica(ruler).node);
    }
    scenario.rulers[0].cut.send_replace(true);
    seconds(10).await;
    ["a", "scraper"].into_iter().for_each(|name| simulated.set_state(name, NodeState::Down));
    seconds(10).await;
    *simulated.outdated.lock().unwrap() = Some("a".to_owned());
    seconds(90).await;
    ["a", "scraper"].into_iter().for_each(|name| simulated.set_state(name, NodeState::Up));
    simulated.scrapers.unblock_all();
    scenario.rulers[0].cut.send_replace(false);
    *simulated.outdated.lock().unwrap() = None;
    seconds(3).await;
    drop(unwritten);
    seconds(55).await;
    assert_eq!(scenario.causes(), BTreeSet::new());
    scenario.check("cut off", AS_USUAL).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_the_only_scraper_ends_no_alert() {
    let scenario = Scenario::with_short_windows("5s", 30).await;
    scenario.simulated.set_state("scraper", NodeState::Left);
    seconds(30).await;
    scenario.simulated.join("scraper", Role::Scraper);
    scenario.check("the only scraper", AS_USUAL).await;
}

#[tokio::test(start_paused = true)]
async fn a_power_failure_that_no_ruler_has_seen_ends_no_alert() {
    let mut scenario = Scenario::with_short_windows("5s", 22).await;
    scenario.rulers.clear();
    seconds(22).await;
    scenario.restart_rulers();
    scenario.check("all nodes", AS_USUAL).await;
}

#[tokio::test(start_paused = true)]
async fn equal_nodes_make_up_no_alerts_for_a_time_in_which_all_were_down() {
    for has_equal_nodes in [false, true] {
        // The series has no samples from 120 to 250 seconds.
        let series = "load 5s\n  m 1x23 _x26 1x100\n";
        let rule = "{alert: Gone, expr: 'absent_over_time(m[15s])', for: 30s}";
        let text = format!("groups: [{{name: g, interval: 5s, rules: [{rule}]}}]");
        let simulated =
            SimulatedCluster::with(1, series, load("r.yml", &text, &LoadOptions::default()).unwrap().groups);
        *simulated.has_equal_nodes.lock().unwrap() = has_equal_nodes;
        for _ in 0..2 {
            let rulers = RULERS.map(|name| start(&simulated, name));
            seconds(FAILS_AT).await;
            drop(rulers);
            seconds(120).await;
        }
        let sent = simulated.sent.lock().unwrap();
        assert_eq!(sent.is_empty(), has_equal_nodes, "{sent:#?}");
    }
}

/// Senders repeat what they could not write, so no sample is missing.
#[tokio::test(start_paused = true)]
async fn a_stop_of_under_a_minute_is_no_gap_for_nodes_that_scrape_nothing() {
    for (stop, fires) in [(40, false), (70, true)] {
        // The condition is false from 130 to 140 seconds, so it never lasts for 200.
        let text = "groups: [{name: g, interval: 5s, rules: [{alert: A, expr: 'm > 0', for: 200s}]}]";
        let groups = load("r.yml", text, &LoadOptions::default()).unwrap().groups;
        let simulated = SimulatedCluster::with(1, "load 5s\n  m 1x25 0x1 1x30\n", groups);
        *simulated.has_equal_nodes.lock().unwrap() = true;
        for time in [FAILS_AT, 100] {
            let rulers = RULERS.map(|name| start(&simulated, name));
            rulers.iter().for_each(|ruler| ruler.runner.set_has_scrape_jobs(false));
            seconds(time).await;
            drop(rulers);
            seconds(stop).await;
        }
        assert_eq!(!simulated.sent.lock().unwrap().is_empty(), fires, "after {stop} s");
    }
}

#[tokio::test(start_paused = true)]
async fn other_ruler_processes_keep_a_gap() {
    let mut scenario = Scenario::with_short_windows("5s", 70).await;
    scenario.reject(70).await;
    seconds(6).await;
    scenario.restart_rulers();
    scenario.check("restarted", AS_USUAL).await;
}

#[tokio::test(start_paused = true)]
async fn no_alert_expires_while_no_owner_completes_an_evaluation() {
    let mut scenario = Scenario::start("m", "5s", 0).await;
    scenario.simulated.storage.send_replace(StorageState::Hangs);
    for round in 0..8 {
        scenario.restart_rulers();
        seconds(25).await;
        let ends_at = scenario.simulated.ends_at.lock().unwrap().clone();
        let now = scenario.simulated.now();
        assert_eq!(ends_at.values().filter(|end| **end > now).count(), ALERTS, "round {round}: {ends_at:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_alert_whose_condition_ends_during_an_outage_ends_two_minutes_after_it() {
    let scenario = Scenario::start("count_over_time(m[20s])", "5s", ENDS_AT).await;
    scenario.hang(100).await;
    scenario.check("ended", after_gap(100)).await;
}
