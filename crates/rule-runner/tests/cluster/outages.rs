//! Samples are lost while the storage or a scraper fails. No alert ends for that, whichever ruler evaluates it.

use cluster::next_growth;

use super::*;

/// When the failure begins, in seconds.
const FAILS_AT: u64 = 120;
/// How much longer than the failure samples are missing.
const NEXT_SCRAPE: u64 = 15;
/// When the series `m` ends for good.
const ENDS_AT: u64 = 360;
/// Enough for each ruler to get some.
const ALERTS: usize = 8;

/// A cluster whose alerts fire until [`ENDS_AT`], unless they see a gap in their samples.
struct Scenario {
    simulated: Arc<SimulatedCluster>,
    rulers: Vec<Ruler>,
}

impl Scenario {
    /// Runs until the failure begins. Each alert has a group of its own. `m` has no samples for `lost` seconds.
    async fn start(expr: &str, interval: &str, lost: u64) -> Scenario {
        Scenario::with_offsets(expr, interval, lost, 0, 0).await
    }

    /// Like `start`, with the `query_offset` of the alerts and of the recording rule `first`, in seconds.
    async fn with_offsets(expr: &str, interval: &str, lost: u64, offset: u64, recording_offset: u64) -> Scenario {
        let is_lost = |second: &u64| (FAILS_AT..FAILS_AT + lost).contains(second);
        let values: String = (0..ENDS_AT).step_by(5).map(|second| if is_lost(&second) { " _" } else { " 1" }).collect();
        let timing = format!("interval: {interval}, query_offset: {offset}s");
        let alert = |n| format!("{{name: g{n}, {timing}, rules: [{{alert: A{n}, expr: '{expr}'}}]}}, ");
        let text = format!(
            "groups: [{}{{name: first, interval: 5s, query_offset: {recording_offset}s, \
             rules: [{{record: first, expr: 'count_over_time(m[20s])'}}]}}, \
             {{name: second, interval: 5s, rules: [{{record: second, expr: 'last_over_time(first[1m])'}}]}}]",
            (0..ALERTS).map(alert).collect::<String>()
        );
        let groups = load("r.yml", &text, &LoadOptions::default()).unwrap().groups;
        let simulated = SimulatedCluster::with(1, &format!("load 5s\n  m{values}\n"), groups);
        for (name, role) in [("ingester", Role::Ingester), ("scraper1", Role::Scraper), ("scraper2", Role::Scraper)] {
            simulated.join(name, role);
        }
        let growth = || next_growth(&simulated.map.borrow());
        while let Some(command) = growth() {
            simulated.apply(&command);
        }
        let rulers = RULERS.iter().map(|name| start(&simulated, name)).collect();
        seconds(FAILS_AT).await;
        Scenario { simulated, rulers }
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

async fn seconds(count: u64) {
    sleep(Duration::from_secs(count)).await;
}

/// When alerts with a window of 20 seconds and an interval of 5 end without a failure.
const AS_USUAL: std::ops::Range<u64> = ENDS_AT + 15..ENDS_AT + 21;

#[tokio::test(start_paused = true)]
async fn a_failure_that_retries_overcome_ends_no_alert() {
    for (time, has_leader) in [(9, true), (22, true), (22, false), (55, true)] {
        let scenario = Scenario::with_short_windows("5s", time).await;
        *scenario.simulated.has_leader.lock().unwrap() = has_leader;
        scenario.reject(time).await;
        *scenario.simulated.has_leader.lock().unwrap() = true;
        scenario.check(&format!("{time} s, leader: {has_leader}"), AS_USUAL).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hang_ends_no_alert_even_between_two_evaluations() {
    for (time, interval, ends) in [(25, "5s", AS_USUAL), (50, "5s", AS_USUAL), (25, "1m", ENDS_AT..ENDS_AT + 80)] {
        let scenario = Scenario::with_short_windows(interval, time).await;
        scenario.hang(time).await;
        scenario.check(&format!("{time} s, every {interval}"), ends).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_one_scraper_ends_no_alert() {
    let scenario = Scenario::with_short_windows("5s", 10).await;
    silence(&scenario.simulated, "scraper1", Duration::from_secs(11)).await;
    scenario.check("a scraper", AS_USUAL).await;
}

#[tokio::test(start_paused = true)]
async fn a_query_offset_delays_the_end_of_a_hold_by_only_the_offset() {
    let settled = FAILS_AT + LEASE.as_secs() + 120;
    for offset in [0, 15, 60, 300] {
        for (lost, ends) in [(ENDS_AT, settled..settled + 10), (10 + NEXT_SCRAPE, AS_USUAL)] {
            let scenario = Scenario::with_offsets("count_over_time(m[20s])", "5s", lost, offset, 0).await;
            silence(&scenario.simulated, "scraper1", Duration::from_secs(11)).await;
            scenario.check(&format!("offset {offset}, {lost} s lost"), ends.start + offset..ends.end + offset).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_holds_no_alert_before_the_query_time_reaches_it() {
    let scenario = Scenario::with_offsets("count_over_time(m[20s])", "5s", 0, 300, 0).await;
    seconds(ENDS_AT + 200 - FAILS_AT).await;
    silence(&scenario.simulated, "scraper1", Duration::from_secs(11)).await;
    scenario.check("a later outage", AS_USUAL.start + 300..AS_USUAL.end + 300).await;
}

#[tokio::test(start_paused = true)]
async fn a_later_outage_does_not_replace_one_that_the_query_time_has_not_reached() {
    let scenario = Scenario::with_offsets("count_over_time(m[20s])", "5s", 10 + NEXT_SCRAPE, 600, 0).await;
    silence(&scenario.simulated, "scraper1", Duration::from_secs(11)).await;
    scenario.simulated.set_state("scraper1", NodeState::Up);
    seconds(400).await;
    silence(&scenario.simulated, "scraper2", Duration::from_secs(11)).await;
    scenario.check("two outages", AS_USUAL.start + 600..AS_USUAL.end + 600).await;
}

#[tokio::test(start_paused = true)]
async fn a_hold_waits_for_a_recording_rule_with_a_larger_query_offset() {
    for (offset, recording) in [(0, 60), (60, 120)] {
        let scenario = Scenario::with_offsets("first", "5s", 10 + NEXT_SCRAPE, offset, recording).await;
        silence(&scenario.simulated, "scraper1", Duration::from_secs(11)).await;
        // The alert may be evaluated just before the recording rule.
        let ends = AS_USUAL.start + recording..AS_USUAL.end + recording + 5;
        scenario.check(&format!("offsets {offset} and {recording}"), ends).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_storage_outage_resolves_no_alert_with_a_query_offset() {
    for (time, offset) in [(9, 60), (22, 15), (55, 60), (55, 300)] {
        let scenario = Scenario::with_offsets("count_over_time(m[20s])", "5s", time + NEXT_SCRAPE, offset, 0).await;
        scenario.reject(time).await;
        scenario.check(&format!("{time} s, offset {offset}"), AS_USUAL.start + offset..AS_USUAL.end + offset).await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_write_outage_rules_wait_while_scrape_buffers_shrink() {
    for (shrinks, is_recorded) in [(true, true), (false, false)] {
        let text = "groups: [{name: g, interval: 5s, rules: [{record: r, expr: 'count_over_time(buffered[5s])'}]}]";
        let simulated = SimulatedCluster::with(1, "", load("r.yml", text, &LoadOptions::default()).unwrap().groups);
        simulated.join("scraper", Role::Scraper);
        let clock = simulated.clone();
        let clock = Arc::new(move || clock.now().to_ms());
        let scraper = simulated.scrapers.add(&replica("scraper").node, 1, simulated.map.subscribe(), clock);
        let _ruler = start(&simulated, "a");
        seconds(FAILS_AT).await;
        simulated.storage.send_replace(StorageState::Rejects);
        let mut buffer = Vec::from_iter((0..20).map(|_| scraper.unwritten().add(&model::TenantId::anonymous())));
        seconds(20).await;
        simulated.storage.send_replace(StorageState::Works);
        for _ in 1..20 {
            seconds(1).await;
            buffer.truncate(buffer.len() - usize::from(shrinks));
        }
        let labels = Labels::from_pairs([("__name__", "buffered")]).unwrap();
        for second in (FAILS_AT..FAILS_AT + 20).step_by(5) {
            let at = START + DurationMs::secs(second.cast_signed());
            simulated.simulation.lock().unwrap().append(&labels, at, SampleValue::Float(1.0)).unwrap();
        }
        drop(buffer);
        seconds(10).await;
        let written = simulated.written.lock().unwrap();
        assert_eq!(
            written.iter().filter(|sample| sample.contains("1.0")).count(),
            4 * usize::from(is_recorded),
            "{written:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_scraper_that_is_up_but_cut_off_from_the_ingesters_ends_no_alert() {
    let scenario = Scenario::with_short_windows("5s", 90).await;
    seconds(14).await;
    scenario.simulated.standby.lock().unwrap().loses_scrapes = true;
    seconds(76).await;
    scenario.simulated.standby.lock().unwrap().loses_scrapes = false;
    scenario.check("cut off", AS_USUAL).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_all_scrapers_ends_no_alert() {
    let scenario = Scenario::with_short_windows("5s", 30).await;
    let scrapers = ["scraper1", "scraper2"];
    scrapers.iter().for_each(|name| scenario.simulated.set_state(name, NodeState::Left));
    seconds(30).await;
    scrapers.iter().for_each(|name| scenario.simulated.join(name, Role::Scraper));
    scenario.check("all scrapers", AS_USUAL).await;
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

#[tokio::test(start_paused = true)]
async fn other_ruler_processes_keep_the_alerts_after_an_outage() {
    for time in [22, 55] {
        let mut scenario = Scenario::with_short_windows("5s", time).await;
        scenario.reject(time).await;
        seconds(2).await;
        scenario.restart_rulers();
        scenario.check(&format!("{time} s"), AS_USUAL).await;
    }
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
    scenario.hang(50).await;
    let settled = FAILS_AT + 50 + 120;
    scenario.check("ended", settled..settled + 15).await;
}

#[tokio::test(start_paused = true)]
async fn an_alert_fires_on_while_a_recording_rule_of_another_ruler_fails() {
    let mut scenario = Scenario::start("second", "5s", 0).await;
    *scenario.simulated.failing_query.lock().unwrap() = Some("count_over_time(m[20s])");
    seconds(90).await;
    scenario.restart_rulers();
    seconds(90).await;
    *scenario.simulated.failing_query.lock().unwrap() = None;
    scenario.check("recorded", ENDS_AT + 60..ENDS_AT + 100).await;
}
