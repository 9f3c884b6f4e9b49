//! Ingester groups lose their quorum. `chaos/scenarios/50-cluster-zone-and-one-more.yml` checks merged blocks.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::alertmanager::Alertmanager;
use e2e::api::{self, Range};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::fake_server::{self, Page};
use e2e::wait;
use e2e::write::Series;
use harness::{Client, now_ms};

use crate::backups::{setup, tool};
use crate::equal_nodes::admin;
use crate::two_groups::two_groups;

const QUERIER: &str = "querier-1";
const SERIES: usize = 40;
const STEP_MS: i64 = 60_000;

/// A target whose series `broken` are 0 until the flag is set, and alerts on them.
fn monitor(cluster: &mut Cluster, folder: &Path) -> Result<(Arc<AtomicBool>, Alertmanager)> {
    let is_broken = Arc::new(AtomicBool::new(false));
    let flag = is_broken.clone();
    let target = fake_server::start(move |_| {
        let value = u8::from(flag.load(Ordering::SeqCst));
        let body = String::from_iter((0..SERIES).map(|n| format!("broken{{n=\"{n}\"}} {value}\n")));
        Page { status: "200 OK", content_type: "text/plain", body: body.into_bytes() }
    })?;
    let (alertmanager, address) = Alertmanager::start()?;
    let rules = folder.join("rules.yml");
    let alerts = "{alert: Old, expr: 'count_over_time(broken[10s])'}, {alert: New, expr: broken == 1}";
    std::fs::write(&rules, format!("groups: [{{name: g, rules: [{alerts}]}}]"))?;
    cluster.config = format!(
        "global: {{scrape_interval: 4s, evaluation_interval: 4s}}\nrule_files: [{rules:?}]\n\
         alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}\n\
         scrape_configs: [{{job_name: j, static_configs: [{{targets: ['{target}']}}]}}]\n"
    );
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    cluster.add("scraper", "z1")?;
    Ok((is_broken, alertmanager))
}

fn until_firing(alertmanager: &Alertmanager, name: &str) -> Result<()> {
    wait::until_ok(&format!("all alerts {name} fire"), PATIENCE, || {
        let count = alertmanager.alerts().keys().filter(|(labels, _)| labels.contains(&format!("{name:?}"))).count();
        ensure!(count == SERIES, "{count} fire");
        Ok(())
    })
}

/// Each series has a sample for each scrape since `since_ms`, and no alert of the user has resolved.
fn check_undisturbed(cluster: &Cluster, alertmanager: &Alertmanager, since_ms: i64) -> Result<()> {
    let at_ms = now_ms();
    let scrapes = (at_ms - since_ms) / 4000;
    let expr = format!("sum(count_over_time(broken[{}s] @ {}))", 4 * scrapes, api::seconds(at_ms));
    let missed = cluster.metric("scraper-1", "narthex_scraper_missed_ticks_total")?[0];
    // A busy machine can miss a tick. An outage that blocked scraping would miss many.
    ensure!(missed <= 1.0, "{missed} ticks were missed");
    let expected = (scrapes as f64 - missed) * SERIES as f64;
    cluster.until_number(QUERIER, &format!("{expr} >= bool {expected}"), 1.0)?;
    let resolved = alertmanager.resolved();
    ensure!(resolved.iter().all(|labels| labels.contains("Narthex")), "{resolved:?}");
    Ok(())
}

fn members_of_first_group(cluster: &Cluster) -> Result<Vec<String>> {
    let status = cluster.data_of(QUERIER, "/api/v1/status/cluster")?;
    let members = status["groups"][0]["members"].as_array().context("no members")?;
    members.iter().map(|member| Ok(member["node"].as_str().context("no name")?.to_owned())).collect()
}

fn until_status_says(cluster: &Cluster, words: &str) -> Result<()> {
    wait::until_ok(words, PATIENCE, || {
        // The command fails while the cluster has critical problems.
        let status = admin(cluster, &["status"]).unwrap_or_else(|error| error.to_string());
        ensure!(status.contains(words), "{status}");
        Ok(())
    })
}

/// A sample of 1 for each series, at these steps of the range.
fn sales(range: &Range, steps: std::ops::Range<i64>) -> Vec<Series> {
    let samples = Vec::from_iter(steps.map(|step| (range.start_ms + step * STEP_MS, 1.0)));
    let one = |n: usize| Series { samples: samples.clone(), ..Series::new("sales", &[("n", &n.to_string())]) };
    (0..SERIES).map(one).collect()
}

/// Checks the sum at each step with tasks, with the result cache, and with neither.
fn check_sums(address: &str, range: &Range, expected: &[usize]) -> Result<()> {
    let mut client = Client::new(address, PATIENCE);
    for query in [api::query_range, api::query_range_with_tasks, api::query_range, api::plain_query_range] {
        let found = wait::until_ok("a complete result", PATIENCE, || {
            let found = query(&mut client, "sum(count_over_time(sales[1m]))", range)?;
            ensure!(found.annotations.is_empty(), "{found:?}");
            Ok(found)
        })?;
        let sums = found.result.series().iter().flat_map(|series| &series.samples).map(|sample| sample.1);
        ensure!(sums.eq(expected.iter().map(|sum| *sum as f64)), "not {expected:?}: {found:?}");
    }
    Ok(())
}

#[test]
fn writes_and_alerts_continue_without_a_group_and_each_sample_counts_once() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = two_groups(folder.path())?;
    cluster.add("querier", "z1")?;
    cluster.add("store", "z1")?;
    let compactor = cluster.add("compactor", "z1")?;
    cluster.flag(&compactor, "--web.enable-backup-api".to_owned());
    for flag in ["--query.cache-min-samples=0", "--web.enable-admin-api", "--web.enable-backup-api"] {
        cluster.flag(QUERIER, flag.to_owned());
    }
    let (is_broken, alertmanager) = monitor(&mut cluster, folder.path())?;
    cluster.start_all()?;
    until_firing(&alertmanager, "Old")?;
    let since_ms = now_ms();
    until_status_says(&cluster, "failover: groups 0, 1 can fail over")?;
    let start_ms = (since_ms / STEP_MS - 30) * STEP_MS;
    let range = Range { start_ms, end_ms: start_ms + 3 * STEP_MS, step_ms: STEP_MS };
    cluster.write(QUERIER, &sales(&range, 0..2))?;
    check_sums(cluster.http(QUERIER), &range, &[SERIES; 2])?;

    let members = members_of_first_group(&cluster)?;
    members[..2].iter().try_for_each(|name| cluster.kill(name))?;
    is_broken.store(true, Ordering::SeqCst);
    // The sender repeats a sample, which both groups then have.
    cluster.write(QUERIER, &sales(&range, 1..3))?;
    until_firing(&alertmanager, "New")?;
    until_status_says(&cluster, &format!("the writes of group 0 go to group 1; its survivor is {}", members[2]))?;
    let status = cluster.data_of(QUERIER, "/api/v1/status/cluster")?;
    ensure!(status["failover"]["group"] == 0 && status["overview"]["writes"]["state"] == "degraded", "{status}");
    ensure!(status["overview"]["canLoseNode"]["reason"] == "Group 0 has failed over", "{status}");
    let partial = cluster.query(QUERIER, "count(broken)")?;
    ensure!(partial.annotations.iter().any(|text| text.contains("group 0")), "{partial:?}");
    ensure!(cluster.get(QUERIER, "/api/v1/query?query=broken&partial_response=false")?.status == 503);

    members[..2].iter().try_for_each(|name| cluster.start(name))?;
    check_sums(cluster.http(QUERIER), &range, &[SERIES; 3])?;
    until_status_says(&cluster, "failover: groups 0, 1 can fail over")?;
    cluster.write(QUERIER, &sales(&range, 2..4))?;
    check_sums(cluster.http(QUERIER), &range, &[SERIES; 4])?;
    check_undisturbed(&cluster, &alertmanager, since_ms)?;

    cluster.post(QUERIER, "/api/v1/admin/tsdb/delete_series?match[]=sales%7Bn=~%221.%22%7D")?;
    check_sums(cluster.http(QUERIER), &range, &[SERIES - 10; 4])?;
    tool(folder.path(), &format!("backup --url=http://{} backup", cluster.http(QUERIER)), 0, "recent samples")?;
    let restored = setup(folder.path(), "restored")?.start()?;
    tool(folder.path(), &format!("restore --url=http://{} backup", restored.setup.address()), 0, "restored")?;
    check_sums(&restored.setup.address(), &range, &[SERIES - 10; 4])
}

#[test]
fn a_restart_of_all_ingesters_loses_no_scrape() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    let (_, alertmanager) = monitor(&mut cluster, folder.path())?;
    cluster.start_all()?;
    until_firing(&alertmanager, "Old")?;
    let since_ms = now_ms();
    let ingesters = members_of_first_group(&cluster)?;
    ingesters.iter().try_for_each(|name| cluster.kill(name))?;
    wait::until("five scrapes are buffered", PATIENCE, || {
        Ok((cluster.metric("scraper-1", "narthex_scraper_buffered_scrapes")?[0] >= 5.0).then_some(()))
    })?;
    cluster.start_all()?;
    cluster.until_metric("scraper-1", "narthex_scraper_buffered_scrapes", 0.0)?;
    check_undisturbed(&cluster, &alertmanager, since_ms)
}

#[test]
fn a_disk_that_returns_after_a_recovery_with_one_spare_brings_its_samples() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    cluster.flag("ruler-1", "--cluster.replace-after=20s".to_owned());
    cluster.start_all()?;
    let range = Range { start_ms: now_ms() - 30 * STEP_MS, end_ms: now_ms(), step_ms: STEP_MS };
    cluster.write(QUERIER, &sales(&range, 0..1))?;
    cluster.kill("ingester-3")?;
    cluster.write(QUERIER, &sales(&range, 1..2))?;
    // The querier would repeat its write to the third ingester.
    [QUERIER, "ingester-1", "ingester-2"].iter().try_for_each(|name| cluster.kill(name))?;
    std::fs::remove_dir_all(cluster.data("ingester-1"))?;
    ["ingester-3", "ingester-1", QUERIER].iter().try_for_each(|name| cluster.launch(name))?;
    let advice = cluster.until_says(QUERIER, "start only one of them empty")?;
    ensure!(advice.find("narthex admin status") < advice.find("narthex admin recover-group"), "{advice}");

    wait::until_ok("the group is recovered", PATIENCE, || admin(&cluster, &["recover-group", "ingester-3"]))?;
    cluster.write(QUERIER, &sales(&range, 2..3))?;
    let count = || Ok(cluster.query(QUERIER, "sum(count_over_time(sales[1h]))")?.result.number());
    ensure!(wait::until("a result", PATIENCE, count)? == 2.0 * SERIES as f64);
    cluster.start("ingester-2")?;
    wait::until("the samples return", Duration::from_secs(120), || {
        Ok(cluster.query(QUERIER, &format!("sum(count_over_time(sales[1h])) == {}", 3 * SERIES))?.result.number())
    })?;
    Ok(())
}
