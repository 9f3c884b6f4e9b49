//! An evaluation waits for unwritten scrapes, and the group then catches up.

use covering::{Covering, UnwrittenScrape};
use model::TenantId;

use super::*;

/// Three rulers and a scraper, after two minutes.
async fn start_all(groups: &str) -> (Arc<SimulatedCluster>, Covering, [Ruler; 3]) {
    let groups = load("r.yml", &format!("groups: [{groups}]"), &LoadOptions::default()).unwrap().groups;
    let simulated = SimulatedCluster::with(1, "load 1s\n  m 0+1x1000\n", groups);
    let scraper = start_reporting(&simulated, "scraper");
    let rulers = RULERS.map(|name| start(&simulated, name));
    seconds(120).await;
    (simulated, scraper, rulers)
}

fn buffer(simulated: &SimulatedCluster, scraper: &Covering) -> UnwrittenScrape {
    scraper.unwritten().add(&TenantId::anonymous(), simulated.now().to_ms())
}

/// The seconds for which a series is recorded.
fn recorded(simulated: &SimulatedCluster, name: &str) -> Vec<u64> {
    let written = simulated.written.lock().unwrap();
    let of_series = written.iter().filter(|sample| sample.contains(&format!("{name:?}")));
    of_series.map(|sample| sample.split_whitespace().next().unwrap().parse().unwrap()).collect()
}

/// How many seconds the newest sample of `r` is old.
fn lag(simulated: &SimulatedCluster) -> u64 {
    simulated.began.elapsed().as_secs() - recorded(simulated, "r").last().unwrap()
}

const ONE_RULE: &str = "{name: g, interval: 2s, rules: [{record: r, expr: m}]}";

#[tokio::test(start_paused = true)]
async fn only_rules_that_reach_an_unwritten_scrape_wait_and_none_skips_an_evaluation() {
    let others = "{name: h, interval: 2s, rules: [{record: switch, expr: 'vector(1)'}]}, \
                  {name: i, interval: 2s, query_offset: 1m, rules: [{record: past, expr: m}]}";
    let (simulated, scraper, rulers) = start_all(&format!("{ONE_RULE}, {others}")).await;
    let unwritten = buffer(&simulated, &scraper);
    seconds(50).await;
    let newest = ["r", "switch", "past"].map(|name| recorded(&simulated, name).last().unwrap().next_multiple_of(10));
    assert_eq!(newest, [120, 170, 110]);
    drop(unwritten);
    seconds(10).await;
    assert!(lag(&simulated) <= 2 && recorded(&simulated, "r").windows(2).all(|pair| pair[1] - pair[0] == 2));
    assert!(rulers.iter().all(|ruler| ruler.process.health.own(START).is_empty()), "the group is not slow");
}

#[tokio::test(start_paused = true)]
async fn evaluations_wait_for_a_minute_once_and_for_another_when_writes_succeed_again() {
    let (simulated, scraper, _rulers) = start_all(ONE_RULE).await;
    let _unwritten = buffer(&simulated, &scraper);
    seconds(58).await;
    assert!(lag(&simulated) >= 58);
    for _ in 0..10 {
        seconds(10).await;
        assert!(lag(&simulated) <= 2);
    }
    scraper.unwritten().set_draining(&TenantId::anonymous(), true);
    seconds(58).await;
    assert!(lag(&simulated) >= 56);
    seconds(10).await;
    assert!(lag(&simulated) <= 2 && recorded(&simulated, "r").windows(2).all(|pair| pair[1] - pair[0] == 2));
}

#[tokio::test(start_paused = true)]
async fn a_buffer_that_never_empties_delays_rules_only_once() {
    let (simulated, scraper, _rulers) = start_all(ONE_RULE).await;
    let _unwritten = buffer(&simulated, &scraper);
    for second in 0..300 {
        scraper.unwritten().set_draining(&TenantId::anonymous(), second % 4 != 0);
        seconds(1).await;
        assert!(second < 70 || lag(&simulated) <= 3, "after {second} s");
    }
}

#[tokio::test(start_paused = true)]
async fn no_rule_waits_for_a_scraper_that_has_exited() {
    let (simulated, scraper, _rulers) = start_all(ONE_RULE).await;
    let _unwritten = buffer(&simulated, &scraper);
    seconds(10).await;
    simulated.set_state("scraper", NodeState::Left);
    scraper.stop();
    seconds(2).await;
    scraper.report_exit().await;
    seconds(5).await;
    assert!(lag(&simulated) <= 2);
}

#[tokio::test(start_paused = true)]
async fn after_a_long_outage_the_first_evaluation_waits_until_the_scraper_has_noticed_its_end() {
    let (simulated, scraper, _rulers) = start_all(ONE_RULE).await;
    let _unwritten = buffer(&simulated, &scraper);
    simulated.storage.send_replace(StorageState::Rejects);
    seconds(200).await;
    simulated.storage.send_replace(StorageState::Works);
    seconds(8).await;
    assert!(lag(&simulated) >= 200);
    seconds(8).await;
    assert!(lag(&simulated) <= 2);
}

#[tokio::test(start_paused = true)]
async fn a_report_ends_when_its_scraper_is_down_or_has_restarted() {
    for restarts in [false, true] {
        let (simulated, scraper, _rulers) = start_all(ONE_RULE).await;
        let _unwritten = buffer(&simulated, &scraper);
        seconds(10).await;
        simulated.scrapers.kill(&replica("scraper").node);
        seconds(10).await;
        assert!(lag(&simulated) >= 20);
        if restarts {
            start_reporting(&simulated, "scraper");
        } else {
            simulated.set_state("scraper", NodeState::Down);
        }
        seconds(5).await;
        assert!(lag(&simulated) <= 2, "restarts: {restarts}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_while_groups_wait_makes_up_their_evaluations() {
    let (simulated, scraper, rulers) = start_all(ONE_RULE).await;
    *simulated.has_equal_nodes.lock().unwrap() = true;
    let unwritten = buffer(&simulated, &scraper);
    seconds(45).await;
    drop(rulers);
    let _rulers = RULERS.map(|name| start(&simulated, name));
    seconds(5).await;
    drop(unwritten);
    seconds(20).await;
    let recorded = recorded(&simulated, "r");
    assert!(lag(&simulated) <= 2 && recorded.windows(2).all(|pair| pair[1] - pair[0] == 2), "{recorded:?}");
}

#[tokio::test(start_paused = true)]
async fn a_scraper_of_version_0_9_is_polled() {
    let (simulated, _, _rulers) = start_all(ONE_RULE).await;
    simulated.join("old", Role::Scraper);
    let Replica { node, incarnation } = replica("old");
    let seen = simulated.map.borrow().version();
    simulated.apply(&ClusterCommand::EnableFeature { feature: Feature::NodeVersions, seen });
    let version = cluster::BinaryVersion::new("0.9.0").unwrap();
    simulated.apply(&ClusterCommand::RecordVersion { node: node.clone(), incarnation, version });
    // It does not run, so it sends no reports.
    let old = simulated.scrapers.add(&node, 1, simulated.map.subscribe(), Arc::new(|| START));
    let unwritten = buffer(&simulated, &old);
    seconds(30).await;
    assert!(lag(&simulated) >= 28);
    drop(unwritten);
    seconds(5).await;
    assert!(lag(&simulated) <= 2);
}

#[tokio::test(start_paused = true)]
async fn groups_that_catch_up_read_the_earlier_results_of_other_groups_even_in_a_cycle() {
    let link = |n: usize| {
        let input = if n == 0 { "max(m) + 0 * (count(r5) or vector(0))".to_owned() } else { format!("r{} + 1", n - 1) };
        // Some groups take longer than those that read them.
        let padding = String::from_iter((0..n % 2 * 3).map(|i| format!("{{record: p{n}_{i}, expr: m}}, ")));
        format!("{{name: g{n}, interval: 15s, rules: [{padding}{{record: r{n}, expr: '{input}'}}]}}, ")
    };
    let run = async |wait: u64| {
        let (simulated, scraper, _rulers) = start_all(&String::from_iter((0..6).map(link))).await;
        let unwritten = buffer(&simulated, &scraper);
        seconds(wait).await;
        drop(unwritten);
        seconds(150 - wait).await;
        simulated.written.lock().unwrap().clone()
    };
    compare("samples", 1, &run(0).await, &run(55).await);
}
