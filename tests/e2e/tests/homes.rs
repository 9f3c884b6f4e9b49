//! Tenants with `groups`. Group N has the one member `ingester-(N+1)`.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::operator::ENTRY as OPERATOR;
use e2e::process::{self, Process};
use e2e::write::{self, Series};
use e2e::{api, wait};
use harness::{Client, now_ms};
use rig::node::control_plane_flag;

const HOUR_MS: i64 = 3_600_000;

/// Writes the tenants file, and returns its flag.
fn set_tenants(folder: &Path, tenants: &str) -> Result<String> {
    let file = folder.join("tenants.yml");
    std::fs::write(
        &file,
        format!(
            "enabled: true\ntrust_header: true\n{OPERATOR}\ndefaults: {{max_series: 6400}}\ntenants: {{{tenants}}}"
        ),
    )?;
    Ok(format!("--tenants.file={}", file.display()))
}

fn cluster(folder: &Path, groups: usize, tenants: &str) -> Result<Cluster> {
    let mut cluster = Cluster::new(folder, 1)?;
    cluster.flag("ruler-1", "--cluster.replication-factor=1".to_owned());
    cluster.add("querier", "z1")?;
    for _ in 0..groups {
        cluster.add("ingester", "z1")?;
    }
    cluster.flag("ruler-1", format!("--cluster.bootstrap-ingesters={groups}"));
    cluster.flag("ruler-1", "--cluster.move-after=5s".to_owned());
    cluster.flags.push(set_tenants(folder, tenants)?);
    Ok(cluster)
}

fn client(cluster: &Cluster, tenant: &str) -> Client {
    Client::new(cluster.http("querier-1"), PATIENCE).with_header("X-Scope-OrgID", tenant)
}

fn push(cluster: &Cluster, tenant: &str, at_ms: i64, value: f64) -> Result<()> {
    let series = (0..50).map(|n| Series::new("m", &[("n", &n.to_string())]).with_sample(at_ms, value));
    write::push(&mut client(cluster, tenant), &Vec::from_iter(series))
}

fn check(cluster: &Cluster, tenant: &str, expr: &str, expected: f64) -> Result<()> {
    let found = api::query(&mut client(cluster, tenant), expr, now_ms())?;
    ensure!(
        found.annotations.is_empty() && found.result.number() == Some(expected),
        "{tenant}, not {expected}: {found:?}"
    );
    Ok(())
}

/// The groups that have a share of the tenant's `max_series`.
fn groups_of(cluster: &Cluster, tenant: &str) -> Result<Vec<usize>> {
    let metric = format!("narthex_ingester_tenant_series_limit{{tenant=\"{tenant}\"}}");
    let mut groups = Vec::new();
    for group in 0..cluster.running_as("ingester").count() {
        if cluster.metric(&format!("ingester-{}", group + 1), &metric)?[0] > 0.0 {
            groups.push(group);
        }
    }
    Ok(groups)
}

/// Kills all nodes, and starts them so many hours before now, as if they had run until then.
fn start_hours_ago(cluster: &mut Cluster, hours: i64) -> Result<()> {
    for name in cluster.names() {
        if cluster.process(&name).is_ok() {
            cluster.kill(&name)?;
        }
        let clock = cluster.data(&name).join("clock");
        if clock.exists() {
            std::fs::write(clock, (now_ms() - hours * HOUR_MS).to_string())?;
        }
    }
    let behind_ms = harness::clock_behind_ms() + hours * HOUR_MS;
    cluster.environment = vec![("NARTHEX_CLOCK_BEHIND_MS".to_owned(), behind_ms.to_string())];
    cluster.start_all_unsettled()
}

#[test]
fn changes_of_homes_lose_nothing_and_a_home_makes_one_block() -> Result<()> {
    const TENANTS: [&str; 4] = ["wide", "narrow", "removed", "drained"];
    const COUNT: &str = "sum(count_over_time(m[1d]))";
    let folder = tempfile::tempdir()?;
    let file = |sizes: [usize; 4]| {
        let tenants = TENANTS.iter().zip(sizes).map(|(tenant, size)| format!("{tenant}: {{groups: {size}}}, "));
        String::from_iter(tenants) + "one: {groups: 1}"
    };
    let mut cluster = cluster(folder.path(), 4, &file([1, 2, 1, 1]))?;
    cluster.add("store", "z1")?;
    start_hours_ago(&mut cluster, 8)?;
    wait::until_ok("tenants are on", PATIENCE, || check(&cluster, "one", "absent_over_time(m[1d])", 1.0))?;
    let mut written = 0.0;
    let mut write_until = |sizes: [usize; 4], drained: Option<usize>| {
        wait::until("the homes have changed", PATIENCE, || {
            std::thread::sleep(std::time::Duration::from_millis(500));
            let mut is_done = true;
            for (tenant, size) in TENANTS.into_iter().zip(sizes).chain([("one", 1)]) {
                let groups = groups_of(&cluster, tenant).unwrap_or_default();
                is_done &= groups.len() == size && drained.is_none_or(|group| !groups.contains(&group));
            }
            let log = cluster.log("ruler-1");
            is_done &= log.rfind("tenants' groups have changed") > log.rfind("will change");
            written += 150.0;
            for tenant in TENANTS {
                // Late, current and early samples.
                for offset_ms in [-2 * HOUR_MS, 0, 540_000] {
                    push(&cluster, tenant, now_ms() - 8 * HOUR_MS + offset_ms, 1.0)?;
                }
                check(&cluster, tenant, COUNT, written)?;
            }
            Ok(is_done.then_some(()))
        })
    };
    write_until([1, 2, 1, 1], None)?;
    let group = groups_of(&cluster, "drained")?[0];
    set_tenants(folder.path(), &file([2, 1, 0, 1]))?;
    wait::until("the reload", PATIENCE, || Ok(cluster.log("ruler-1").find("tenants file reloaded")))?;
    let mut command = process::command(cluster.binary());
    command.args(["admin", "drain", &format!("--group={group}"), "--cluster.name=c"]);
    command.arg(control_plane_flag(cluster.control_plane()));
    let drain = Process::start(command, &folder.path().join("drain.log"))?;
    write_until([2, 1, 3, 1], Some(group))?;
    drop(drain);
    let home = groups_of(&cluster, "narrow")?[0];
    push(&cluster, "one", now_ms() - 8 * HOUR_MS, 1.0)?;

    // The ranges are closed, then freed, and then the drain ends.
    start_hours_ago(&mut cluster, 2)?;
    for number in 1..=4 {
        wait::until("closed ranges", PATIENCE, || {
            let closed = cluster.metric(&format!("ingester-{number}"), "prometheus_tsdb_compactions_total");
            Ok(closed.ok().filter(|closed| closed[0] >= 2.0))
        })?;
    }
    start_hours_ago(&mut cluster, 1)?;
    let logged = cluster.log("ruler-1").len();
    for other in (0..4).filter(|other| *other != home) {
        let forgotten = format!("group {other} holds no more");
        wait::until(&forgotten, PATIENCE, || Ok(cluster.log("ruler-1")[logged..].find(&forgotten)))?;
    }
    start_hours_ago(&mut cluster, 0)?;
    wait::until("the group is drained", PATIENCE, || {
        let groups = cluster.metric("ruler-1", "narthex_cluster_groups")?;
        Ok((groups == [3.0]).then_some(()))
    })?;
    cluster.kill(&format!("ingester-{}", group + 1))?;
    for tenant in TENANTS {
        wait::until_ok("all samples", PATIENCE, || check(&cluster, tenant, COUNT, written))?;
    }
    let blocks = client(&cluster, "one").request("GET", "/api/v1/status/tsdb/blocks", &[], &[])?;
    ensure!(String::from_utf8_lossy(&blocks.body).matches("ulid").count() == 1, "{}", blocks.excerpt());

    // The samples that other groups once took come from their blocks.
    for other in (0..4).filter(|other| ![home, group].contains(other)) {
        cluster.kill(&format!("ingester-{}", other + 1))?;
    }
    wait::until_ok("all samples", PATIENCE, || check(&cluster, "narrow", COUNT, written))
}

#[test]
fn another_group_without_a_quorum_fails_no_write_query_or_rule() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster =
        cluster(folder.path(), 2, "a: {groups: 1, rule_files: [rules.yml], scrape_jobs: [own]}, spread: {}")?;
    std::fs::write(
        folder.path().join("rules.yml"),
        "groups: [{name: g, interval: 1s, rules: [{alert: A, expr: sum(m) > 0}]}]",
    )?;
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    cluster.add("scraper", "z1")?;
    let job = format!("scrape_interval: 1s, static_configs: [{{targets: ['{}']}}]", cluster.http("querier-1"));
    cluster.config = format!("scrape_configs: [{{job_name: own, {job}}}, {{job_name: other, {job}}}]");
    // Scrapes before the home would keep the other group in its queries.
    for name in ["ruler-1", "ingester-1", "ingester-2", "querier-1"] {
        cluster.launch(name)?;
    }
    cluster.until_logged("ruler-1", &["holds no more samples of 1 tenants"])?;
    cluster.start_all()?;
    cluster.kill(&format!("ingester-{}", 2 - groups_of(&cluster, "a")?[0]))?;
    cluster.until_logged("ruler-1", &["ingester-", "is down"])?;
    ensure!(push(&cluster, "spread", now_ms(), 1.0).is_err());
    // No alert would end during an outage.
    for value in [1.0, 0.0] {
        push(&cluster, "a", now_ms(), value)?;
        check(&cluster, "a", "avg(m)", value)?;
        wait::until_ok("the alert follows", PATIENCE, || check(&cluster, "a", "count(ALERTS) or vector(0)", value))?;
    }
    wait::until_ok("scrapes go on", PATIENCE, || check(&cluster, "a", "count_over_time(up[3s] offset 2s)", 3.0))?;
    let too_old = push(&cluster, "a", now_ms() - 9 * HOUR_MS, 1.0).err().context("an old sample is stored")?;
    ensure!(format!("{too_old:#}").contains("status 400"), "{too_old:#}");
    for path in ["/api/v1/labels?start=2100-01-01T00:00:00Z", "/api/v1/status/tsdb"] {
        let response = client(&cluster, "a").request("GET", path, &[], &[])?.success(path)?;
        ensure!(!String::from_utf8_lossy(&response.body).contains("warnings"), "{path}: {}", response.excerpt());
    }
    Ok(())
}
