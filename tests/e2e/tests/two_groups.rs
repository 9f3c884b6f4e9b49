//! A cluster of two groups.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::operator::ENTRY as OPERATOR;
use e2e::write::{self, Series};
use e2e::{api, features, wait};
use harness::{Client, now_ms};

pub(crate) fn two_groups(folder: &Path) -> Result<Cluster> {
    let mut cluster = Cluster::new(folder, 1)?;
    cluster.flag("ruler-1", "--cluster.bootstrap-ingesters=6".to_owned());
    for zone in ["z1", "z1", "z2", "z2", "z3", "z3"] {
        cluster.add("ingester", zone)?;
    }
    Ok(cluster)
}

#[test]
fn a_query_reads_both_groups_after_each_has_lost_an_ingester() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = two_groups(folder.path())?;
    let querier = cluster.add("querier", "z1")?;
    cluster.start_all()?;

    // The test harness has waited for all that the first request needs.
    let status = cluster.data_of(&querier, "/api/v1/status/cluster")?;
    ensure!(features::are_defaults(&status), "{status}");
    ensure!([0, 1].iter().all(|group| status["groups"][group]["partitions"].as_u64() > Some(0)), "{status}");
    let one = |n: u32| Series::new("m", &[("n", &n.to_string())]).with_sample(now_ms(), n.into());
    ensure!(cluster.push(&querier, &Vec::from_iter((1..=100).map(one)))? == 204);

    cluster.kill("ingester-1")?;
    cluster.kill("ingester-2")?;
    cluster.write(&querier, &Vec::from_iter((101..=200).map(one)))?;
    let found = cluster.query(&querier, "sum(m)")?;
    ensure!(found.annotations.is_empty() && found.result.number() == Some(20_100.0), "{found:?}");
    Ok(())
}

fn hundred_series() -> Vec<Series> {
    Vec::from_iter((0..100).map(|n| Series::new("m", &[("n", &n.to_string())]).with_sample(now_ms(), 1.0)))
}

fn calls(cluster: &Cluster, node: &str, method: &str) -> Result<f64> {
    Ok(cluster.metric(node, &format!("narthex_grpc_calls_total{{method=\"Ingester/{method}\"}}"))?[0])
}

#[test]
fn writes_of_several_tenants_share_a_call() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = two_groups(folder.path())?;
    let file = folder.path().join("tenants.yml");
    std::fs::write(&file, format!("{{enabled: true, trust_header: true, {OPERATOR}, tenants: {{a: , b: }}}}"))?;
    cluster.flags.push(format!("--tenants.file={}", file.display()));
    let querier = cluster.add("querier", "z1")?;
    cluster.start_all()?;
    let mut clients =
        ["a", "b"].map(|id| Client::new(cluster.http(&querier), PATIENCE).with_header("X-Scope-OrgID", id));
    wait::until_ok("a shared call", PATIENCE, || {
        // A sender without a pause does not wait.
        std::thread::sleep(Duration::from_millis(550));
        std::thread::scope(|scope| {
            let senders = clients.each_mut().map(|client| scope.spawn(|| write::push(client, &hundred_series())));
            senders.into_iter().try_for_each(|sender| sender.join().expect("no panic"))
        })?;
        calls(&cluster, &querier, "PushMany")
    })?;
    for client in &mut clients {
        ensure!(api::query(client, "sum(m)", now_ms())?.result.number() == Some(100.0));
    }
    Ok(())
}

#[test]
fn small_rules_share_calls_and_still_read_what_earlier_rules_have_written() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = two_groups(folder.path())?;
    let file = folder.path().join("rules.yml");
    let rules = String::from_iter((0..16).map(|n| format!("{{record: r{n}, expr: 'm{{n=\"{n}\"}} * time()'}}, ")));
    let last = "{record: age, expr: 'time() - r15'}";
    std::fs::write(&file, format!("groups: [{{name: g, interval: 1s, rules: [{rules}{last}]}}]"))?;
    let config = folder.path().join("rulers.yml");
    std::fs::write(&config, "rule_files: [rules.yml]")?;
    cluster.flag("ruler-1", format!("--config.file={}", config.display()));
    let querier = cluster.add("querier", "z1")?;
    cluster.start_all()?;
    cluster.write(&querier, &hundred_series())?;
    // One after another, each rule would call both groups.
    wait::until_ok("fewer calls than rules", PATIENCE, || {
        let evaluations = cluster.metric("ruler-1", "prometheus_rule_evaluations_total")?[0];
        let calls = calls(&cluster, "ruler-1", "SelectMany")?;
        ensure!(evaluations > 85.0 && calls < evaluations / 2.0, "{calls} calls for {evaluations} rules");
        Ok(())
    })?;
    cluster.until_number(&querier, "max_over_time(age[5m])", 0.0)
}
