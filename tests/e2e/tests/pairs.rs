//! HA pairs: one copy is stored, and the standby takes over without a gap.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::alertmanager::Alertmanager;
use e2e::cluster::{Cluster, PATIENCE};
use e2e::fake_server::{self, Page};
use e2e::narthex::{Server, Setup};
use e2e::{api, wait, write};
use harness::protobuf::{put_bytes, put_double, put_whole};
use harness::{Response, now_ms};
use serde_json::Value;

fn tenants_flag(folder: &Path, text: &str) -> Result<String> {
    let file = folder.join("tenants.yml");
    std::fs::write(&file, text)?;
    Ok(format!("--tenants.file={}", file.display()))
}

#[test]
fn two_prometheus_servers_are_stored_once_and_without_a_gap_or_a_resolved_alert_when_the_owner_is_killed() -> Result<()>
{
    const INTERVAL_MS: i64 = 1000;
    let folder = tempfile::tempdir()?;
    let setups = ["a", "b"].map(|replica| Setup::prometheus(&folder.path().join(replica)));
    let [Some(a), Some(b)] = setups.map(Result::transpose) else { return Ok(()) };
    let started = Instant::now();
    let target = fake_server::start(move |_| {
        let body = format!("events_total {}\n", started.elapsed().as_secs_f64() * 10.0).into_bytes();
        Page { status: "200 OK", content_type: "text/plain; version=0.0.4", body }
    })?;
    let mut cluster = Cluster::with_replication_factor(&folder.path().join("cluster"), 1)?;
    cluster.add("distributor", "z1")?;
    cluster.flags.push(tenants_flag(folder.path(), "defaults: {ha_pairs: {enabled: true, failover_timeout: 5s}}")?);
    // The range of the rule is empty for some seconds of the failover.
    let rules = folder.path().join("rules.yml");
    std::fs::write(
        &rules,
        "groups: [{name: g, interval: 500ms, rules: [{alert: Busy, expr: 'rate(events_total[3s]) > 1'}]}]",
    )?;
    let (alertmanager, address) = Alertmanager::start()?;
    cluster.config = format!(
        "rule_files: [{rules:?}]\nalerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}\n"
    );
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    cluster.launch_all()?;
    // Each replica writes to its own node, which learns of the other only from the leader.
    let start = |setup: Setup, replica: &str, node: &str| {
        let config = format!(
            "global: {{scrape_interval: {INTERVAL_MS}ms, external_labels: {{cluster: eu, __replica__: {replica}}}}}\n\
             scrape_configs: [{{job_name: events, static_configs: [{{targets: ['{target}']}}]}}]\n\
             remote_write: [{{url: 'http://{}/api/v1/write', queue_config: {{batch_send_deadline: 200ms, max_backoff: 1s}}}}]\n",
            cluster.http(node)
        );
        setup.with_config(&config).start()
    };
    let mut servers = vec![("a", start(a?, "a", "distributor-1")?), ("b", start(b?, "b", "querier-1")?)];
    cluster.start_all()?;

    let stored = || -> Result<Vec<(i64, f64)>> {
        let response = cluster.query("querier-1", "events_total[10m]")?.result;
        let [series] = response.series() else { anyhow::bail!("not one series: {response:?}") };
        ensure!(series.labels["cluster"] == "eu" && !series.labels.contains_key("__replica__"), "{:?}", series.labels);
        Ok(series.samples.clone())
    };
    let owner =
        || Ok::<_, anyhow::Error>(cluster.data_of("querier-1", "/api/v1/status/pairs")?["pairs"][0]["replica"].take());
    let sum = |metric: &str| -> Result<f64> {
        Ok(cluster.metric("distributor-1", metric)?.iter().chain(&cluster.metric("querier-1", metric)?).sum())
    };
    wait::until_ok("both replicas send", PATIENCE, || {
        ensure!(stored()?.len() >= 3 && sum("narthex_distributor_pair_dropped_samples_total")? >= 12.0);
        ensure!(!alertmanager.alerts().is_empty(), "no alert fires");
        Ok(())
    })?;
    let first = owner()?;
    let place = servers.iter().position(|(replica, _)| first == *replica).context("no owner")?;
    servers.remove(place).1.kill()?;
    let killed_ms = now_ms();

    wait::until_ok("the standby takes over", PATIENCE, || {
        let samples = stored()?;
        ensure!(
            owner()? == servers[0].0 && samples.last().is_some_and(|last| last.0 > killed_ms + 6000),
            "{samples:?}"
        );
        for [before, after] in samples.array_windows() {
            ensure!((INTERVAL_MS / 2..=3 * INTERVAL_MS).contains(&(after.0 - before.0)), "{samples:?}");
            ensure!(before.1 <= after.1, "{samples:?}");
        }
        Ok(())
    })?;
    let samples = stored()?;
    let first = samples[0].0;
    let last = samples[samples.len() - 1].0;
    let rate = format!("sum(rate(events_total[{}ms] @ {}))", last - first, api::seconds(last));
    let rate = cluster.query("querier-1", &rate)?.result.number().context("no rate")?;
    ensure!((8.0..12.0).contains(&rate), "the rate is {rate}, not 10");
    ensure!(sum("narthex_distributor_pair_failovers_total")? >= 2.0);
    ensure!(alertmanager.resolved().is_empty() && alertmanager.alerts().len() == 1, "{:?}", alertmanager.alerts());
    cluster.until_logged("distributor-1", &["an HA pair has failed over", "eu"])
}

/// A server of the Prometheus Operator. All clusters use the same names.
#[derive(Clone, Copy, PartialEq)]
struct Pod {
    cluster: usize,
    shard: usize,
    replica: usize,
}

impl Pod {
    fn name(self) -> String {
        format!("prometheus-k8s{}-{}", ["", "-shard-1"][self.shard], self.replica)
    }

    fn pair(self) -> String {
        format!("c{},monitoring/k8s{}", self.cluster, ["", "/shard-1"][self.shard])
    }

    fn config(self, target: &str, receiver: &str) -> String {
        let Pod { cluster, shard, .. } = self;
        let labels = format!("cluster: c{cluster}, prometheus: monitoring/k8s, prometheus_replica: {}", self.name());
        format!(
            "global: {{scrape_interval: 1s, external_labels: {{{labels}}}}}\n\
             scrape_configs: [{{job_name: s{shard}, static_configs: [{{targets: ['{target}']}}]}}]\n\
             remote_write: [{{url: 'http://{receiver}/api/v1/write', queue_config: {{batch_send_deadline: 200ms, max_backoff: 1s}}}}]\n"
        )
    }

    /// Sends an `up` for each second, in order and with retries, while `runs` is true.
    fn imitate(self, mut client: harness::Client, runs: impl Fn() -> bool) {
        let labels = [
            ("__name__", "up".to_owned()),
            ("cluster", format!("c{}", self.cluster)),
            ("job", format!("s{}", self.shard)),
            ("prometheus", "monitoring/k8s".to_owned()),
            ("prometheus_replica", self.name()),
        ];
        let labels = Vec::from(labels.map(|(name, value)| (name.to_owned(), value)));
        let mut at_ms = now_ms();
        while runs() {
            let series = write::Series { labels: labels.clone(), samples: vec![(at_ms, 1.0)], ..Default::default() };
            if at_ms <= now_ms() && write::push(&mut client, &[series]).is_ok() {
                at_ms += 1000;
            } else {
                std::thread::sleep(Duration::from_millis(200));
            }
        }
    }
}

/// Two clusters run real Prometheus servers. The fleet begins with one cluster label, under which it forms two pairs.
#[test]
fn ten_clusters_of_two_shards_get_a_list_of_labels_and_fail_over_one_by_one_without_a_gap() -> Result<()> {
    harness::use_real_clock();
    let folder = tempfile::tempdir()?;
    let set_label = |label: &str| {
        let keys = format!("cluster_label: {label}, replica_label: prometheus_replica, failover_timeout: 5s");
        tenants_flag(folder.path(), &format!("defaults: {{ha_pairs: {{enabled: true, {keys}}}}}"))
    };
    let setup = Setup::narthex(&folder.path().join("narthex"))?.with_flag("--web.enable-lifecycle");
    let setup = setup.with_flag(&set_label("prometheus")?);
    let server = &mut setup.start()?;
    let target =
        fake_server::start(|_| Page { status: "200 OK", content_type: "text/plain; version=0.0.4", body: Vec::new() })?;
    let pods = Vec::from_iter((0..40).map(|n| Pod { cluster: n / 4, shard: n / 2 % 2, replica: n % 2 }));
    let mut real = Vec::new();
    for (number, pod) in pods[..8].iter().enumerate() {
        let Some(prometheus) = Setup::prometheus(&folder.path().join(number.to_string()))? else { return Ok(()) };
        real.push((*pod, prometheus.with_config(&pod.config(&target, &setup.address())).start()?));
    }
    std::thread::scope(|scope| {
        // A thread runs until its entry is dropped.
        let mut imitated = Vec::from_iter(pods[8..].iter().map(|pod| (*pod, Arc::new(()))));
        for (pod, entry) in &imitated {
            let pod = *pod;
            let entry = Arc::downgrade(entry);
            let client = setup.client();
            scope.spawn(move || pod.imitate(client, || entry.strong_count() > 0));
        }
        until_fleet_is_stored(server, now_ms())?;
        set_label("[cluster, prometheus]")?;
        server.client.request("POST", "/-/reload", &[], &[])?.success("reload")?;
        until_fleet_is_stored(server, now_ms() + 6000)?;

        let pairs = api::get(&mut server.client, "/api/v1/status/pairs")?["pairs"].take();
        let pairs = pairs.as_array().context("no pairs")?;
        let is_owner =
            |pod: Pod| pairs.iter().any(|pair| pair["cluster"] == pod.pair() && pair["replica"] == pod.name());
        ensure!(pods.iter().filter(|pod| is_owner(**pod)).count() == 20, "{pairs:?}");
        // Each cluster loses the owner of one shard, whose namesakes in five other clusters go on.
        let fails = |pod: Pod| is_owner(pod) && pod.shard == pod.cluster % 2;
        imitated.retain(|(pod, _)| !fails(*pod));
        for (_, prometheus) in real.extract_if(.., |(pod, _)| fails(*pod)) {
            prometheus.kill()?;
        }
        until_fleet_is_stored(server, now_ms() + 6000)
    })
}

/// Waits until each shard has one copy of its samples up to a time, and no gap longer than that of a failover.
fn until_fleet_is_stored(server: &mut Server, until_ms: i64) -> Result<()> {
    wait::until_ok("all shards are stored", PATIENCE, || {
        let response = server.query("up{cluster!=''}[10m]", now_ms())?;
        ensure!(response.series().len() == 20, "{response:?}");
        for series in response.series() {
            let is_even = series.samples.array_windows().all(|[a, b]| (500..=3000).contains(&(b.0 - a.0)));
            ensure!(is_even && series.samples.last().is_some_and(|last| last.0 > until_ms), "{series:?}");
        }
        Ok(())
    })
}

/// A request of remote write 2.0 with one sample of the counter `m`, and its start time.
fn send(server: &mut Server, tenant: &str, replica: &str, at_ms: i64, value: f64, start_ms: i64) -> Result<Response> {
    let mut message = Vec::new();
    let mut series = Vec::new();
    let mut sample = Vec::new();
    let mut metadata = Vec::new();
    for symbol in ["", "__name__", "m", "server", replica, "site", "eu", "Events."] {
        put_bytes(&mut message, 4, symbol.as_bytes());
    }
    put_double(&mut sample, 1, value);
    put_whole(&mut sample, 2, at_ms.cast_unsigned());
    put_whole(&mut sample, 3, start_ms.cast_unsigned());
    put_whole(&mut metadata, 1, 1);
    put_whole(&mut metadata, 3, 7);
    for (field, bytes) in [(1, &[1, 2, 3, 4, 5, 6][..]), (2, &sample), (5, &metadata)] {
        put_bytes(&mut series, field, bytes);
    }
    put_bytes(&mut message, 5, &series);
    let headers = [
        ("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request"),
        ("Content-Encoding", "snappy"),
        ("X-Scope-OrgID", tenant),
    ];
    server.client.request("POST", "/api/v1/write", &headers, &write::compress(&message)?)
}

fn get(server: &mut Server, tenant: &str, path: &str) -> Result<Value> {
    let response = server.client.request("GET", path, &[("X-Scope-OrgID", tenant)], &[])?.success(path)?;
    Ok(serde_json::from_slice::<Value>(&response.body)?["data"].take())
}

#[test]
fn tenants_have_their_own_pairs_whose_owners_survive_a_restart() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = "enabled: true\ntrust_header: true\n\
        defaults: {ha_pairs: {enabled: true, cluster_label: site, replica_label: server, failover_timeout: 2s}}\n\
        tenants: {x: {}, y: {}, plain: {ha_pairs: {enabled: false}}}\n";
    let setup = Setup::narthex(&folder.path().join("narthex"))?
        .with_flag(&tenants_flag(folder.path(), &format!("{file}{}", e2e::operator::ENTRY))?);
    let server = &mut setup.with_flag("--enable-feature=created-timestamp-zero-ingestion").start()?;
    let t = now_ms() - 60_000;
    // The replicas disagree about the start time, as collectors do that take it from their first scrape.
    let status = |server: &mut Server, tenant, replica, offset_ms: i64| {
        let start_ms = t - if replica == "a" { 2000 } else { 500 };
        send(server, tenant, replica, t + offset_ms, (offset_ms + 2000) as f64, start_ms)
            .map(|response| response.status)
    };
    let until_stored = |server: &mut Server, tenant, replica, offset_ms| {
        wait::until("the sample is stored", PATIENCE, || {
            Ok((status(server, tenant, replica, offset_ms)? == 204).then_some(()))
        })
    };
    until_stored(server, "x", "a", -1000)?;
    until_stored(server, "y", "b", 0)?;
    ensure!(
        [status(server, "x", "a", 0)?, status(server, "plain", "a", 0)?, status(server, "plain", "b", 0)?] == [204; 3]
    );
    let standby = send(server, "x", "b", t + 1500, 3500.0, t - 500)?;
    ensure!(standby.status == 202, "{}", standby.excerpt());
    let ahead = send(server, "x", "b", t + 3000, 5000.0, t - 500)?;
    ensure!(ahead.status == 503 && ahead.excerpt().contains("HA pair"), "{}", ahead.excerpt());
    until_stored(server, "x", "b", 3000)?;

    let values = |server: &mut Server, tenant| -> Result<Vec<Vec<String>>> {
        let data = get(server, tenant, "/api/v1/query?query=m%5B5m%5D")?;
        let text = |value: &Value| value[1].as_str().unwrap_or_default().to_owned();
        let of_series = |series: &Value| series["values"].as_array().into_iter().flatten().map(text).collect();
        Ok(data["result"].as_array().into_iter().flatten().map(of_series).collect())
    };
    wait::until_ok("the held sample is written", Duration::from_secs(30), || {
        let found = values(server, "x")?;
        ensure!(found == [["0", "1000", "2000", "3500", "5000"]], "{found:?}");
        Ok(())
    })?;
    ensure!(values(server, "plain")?.len() == 2);
    ensure!(get(server, "x", "/api/v1/metadata")?["m"][0]["help"] == "Events.");

    server.replace()?;
    let pairs = get(server, "x", "/api/v1/status/pairs")?["pairs"].take();
    ensure!(pairs[0]["tenant"] == "x" && pairs[0]["cluster"] == "eu" && pairs[0]["replica"] == "b", "{pairs}");
    ensure!(pairs[1].is_null() && api::get(&mut server.client, "/api/v1/status/pairs")?["pairs"][1]["tenant"] == "y");
    ensure!(
        [status(server, "x", "b", 4000)?, status(server, "x", "a", 500)?, status(server, "x", "a", 2000)?]
            == [204, 204, 202]
    );
    let found = values(server, "x")?;
    ensure!(found == [["0", "1000", "2000", "2500", "3500", "5000", "6000"]], "{found:?}");
    Ok(())
}

#[test]
fn the_backlog_of_the_standby_is_stored_when_the_owner_and_narthex_have_restarted() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = "enabled: true\ntrust_header: true\ntenants: {x: {}}\n\
        defaults: {ha_pairs: {enabled: true, cluster_label: site, replica_label: server, failover_timeout: 2s}}\n";
    let setup = Setup::narthex(&folder.path().join("narthex"))?.with_flag(&tenants_flag(folder.path(), file)?);
    let server = &mut setup.start()?;
    let start_ms = now_ms() - 60_000;
    let send_at = |server: &mut Server, replica, at_ms: i64| send(server, "x", replica, at_ms, at_ms as f64, start_ms);
    let until_accepted = |server: &mut Server, replica, at_ms| {
        wait::until_ok("the sample is accepted", PATIENCE, || send_at(server, replica, at_ms)?.success("write"))
    };
    let last_ms = wait::until("the standby is in sync", PATIENCE, || {
        let at_ms = now_ms() - 50_000;
        until_accepted(server, "a", at_ms)?;
        until_accepted(server, "b", at_ms)?;
        Ok((get(server, "x", "/api/v1/status/pairs")?["pairs"][0]["standbyInSync"] == true).then_some(at_ms))
    })?;

    server.replace()?;
    let after_gap = send_at(server, "a", last_ms + 8000)?;
    ensure!(after_gap.status == 503 && after_gap.excerpt().contains("may lack samples"), "{}", after_gap.excerpt());
    let backlog = [2000, 4000, 6000, 8000].map(|offset_ms| last_ms + offset_ms);
    for at_ms in backlog {
        until_accepted(server, "b", at_ms)?;
    }
    ensure!(send_at(server, "a", last_ms + 8000)?.status == 202);
    let data = get(server, "x", "/api/v1/query?query=m%5B5m%5D")?;
    let values = data["result"][0]["values"].as_array().into_iter().flatten();
    let stored: Vec<i64> = values.filter_map(|value| value[1].as_str()?.parse().ok()).collect();
    ensure!(stored.ends_with(&backlog) && stored.contains(&last_ms) && data["result"][1].is_null(), "{data}");
    Ok(())
}
