//! Rules fire and resolve on a schedule while the rulers of a cluster are killed, stand still and are cut off. The
//! recorded series and the alerts that arrive must equal those of one process that nothing happens to.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos::owner::Owners;
use chaos::proxy::{Mode, TcpProxy};
use e2e::alertmanager::Alertmanager;
use e2e::narthex::Setup;
use harness::{Client, now_ms};
use rig::api::{self, Labels};
use rig::cluster::{Cluster, PATIENCE, metric_values};
use rig::process::Signal;
use rig::wait;
use rig::write::{self, Series};

const GROUPS: usize = 12;
/// How long another ruler may take to continue, with a margin for a busy machine.
const FAILOVER_MAX: Duration = Duration::from_secs(25);
/// When the alerts begin and end, in seconds. They last longer than a failover, because an alert that ends before
/// another ruler continues is only sent as resolved.
const FIRING: [(i64, i64); 3] = [(2, 24), (12, 38), (26, 46)];
const SAMPLES_S: i64 = 50;
/// The samples are written this long before their first timestamp. An evaluation does not wait for a slow write, and is
/// not repeated after it.
const WRITE_AHEAD_MS: i64 = 5000;

fn rules() -> String {
    let group = |n: usize| {
        format!(
            "- name: g{n}\n  rules:\n  - {{record: 'g{n}:double', expr: 'm * 2'}}\n  - {{record: 'g{n}:sum', expr: \
             'sum(g{n}:double)'}}\n  - {{alert: High{n}, expr: 'm > 5', for: 3s, annotations: {{v: '{{{{ $value \
             }}}}'}}}}\n"
        )
    };
    format!("groups:\n{}", (0..GROUPS).map(group).collect::<String>())
}

/// The series that the rules read, up to a minute in the future.
fn series(start_ms: i64) -> Vec<Series> {
    let one = |(n, (from, until)): (usize, (i64, i64))| Series {
        samples: (0..SAMPLES_S)
            .map(|s| (start_ms + s * 1000, if (from..until).contains(&s) { 9.0 } else { 1.0 }))
            .collect(),
        ..Series::new("m", &[("n", &n.to_string())])
    };
    FIRING.into_iter().enumerate().map(one).collect()
}

fn config(rules: &Path, alertmanager: &str) -> String {
    format!(
        "global: {{evaluation_interval: 2s}}\nrule_files: [{rules:?}]\nalerting:\n  alertmanagers:\n  - static_configs:\n    \
         - targets: ['{alertmanager}']\n"
    )
}

/// What rules have written in the time of the samples.
fn written(client: &mut Client, start_ms: i64) -> Result<BTreeMap<Labels, Vec<(i64, f64)>>> {
    let expr = format!("{{__name__=~\"g.*|ALERTS.*\"}}[{SAMPLES_S}s]");
    let found = api::query(client, &expr, start_ms + SAMPLES_S * 1000)?;
    ensure!(found.annotations.is_empty(), "{:?}", found.annotations);
    Ok(found.result.series().iter().map(|series| (series.labels.clone(), series.samples.clone())).collect())
}

struct Rulers {
    cluster: Cluster,
    owners: Arc<Owners>,
    proxies: BTreeMap<String, TcpProxy>,
}

impl Rulers {
    fn start(folder: &Path, config: String) -> Result<Rulers> {
        let mut cluster = Cluster::new(folder, 3)?;
        cluster.has_short_timers = false;
        cluster.config = config;
        cluster.add("ingester", "z1")?;
        cluster.add("querier", "z1")?;
        let owners = Arc::new(Owners::default());
        let mut proxies = BTreeMap::new();
        for name in ["ruler-1", "ruler-2", "ruler-3", "ingester-1"] {
            let proxy = TcpProxy::start(cluster.grpc(name), Arc::clone(&owners))?;
            cluster.advertise(name, &proxy.address());
            proxies.insert(name.to_owned(), proxy);
            if name != "ingester-1" {
                let file = cluster.config_file(name);
                cluster.flag(name, format!("--config.file={}", file.display()));
                cluster.flag(name, "--cluster.replication-factor=1".to_owned());
                cluster.flag(name, "--cluster.bootstrap-ingesters=1".to_owned());
                cluster.flag(name, "--cluster.downgrade-window=0s".to_owned());
                cluster.flag(name, "--web.enable-rules-api".to_owned());
            }
        }
        cluster.start_all()?;
        Ok(Rulers { cluster, owners, proxies })
    }

    /// The number of groups that each ruler evaluates, as one of them knows it.
    fn shares(&self, at: &str) -> Result<BTreeMap<String, u64>> {
        let status = self.cluster.data_of(at, "/api/v1/status/cluster")?;
        let rulers = status["rules"]["rulers"].as_array().context("no rulers")?;
        let share =
            |ruler: &serde_json::Value| Some((ruler["name"].as_str()?.to_owned(), ruler["evaluates"].as_u64()?));
        rulers.iter().map(|ruler| share(ruler).context("no share")).collect()
    }

    /// Waits until `lost` evaluates nothing, and other rulers evaluate all groups.
    fn until_taken_over(&self, lost: &str, at: &str) -> Result<()> {
        let began = Instant::now();
        wait::until_ok("other rulers continue", FAILOVER_MAX, || {
            let shares = self.shares(at)?;
            let others: u64 = shares.iter().filter(|(name, _)| *name != lost).map(|(_, share)| share).sum();
            ensure!(others == GROUPS as u64, "{shares:?}");
            Ok(())
        })?;
        eprintln!("the groups of {lost} moved after {:?}", began.elapsed());
        Ok(())
    }

    fn until_all_evaluate(&self, at: &str) -> Result<()> {
        wait::until_ok("all rulers have reported their groups", PATIENCE, || {
            let shares = self.shares(at)?;
            ensure!(shares.len() == 3 && shares.values().sum::<u64>() == GROUPS as u64, "{shares:?}");
            Ok(())
        })
    }

    /// Creates a group at one ruler. The cluster evaluates it.
    fn create_by_api(&self, at: &str) -> Result<()> {
        let mut client = Client::new(self.cluster.http(at), PATIENCE);
        let group = b"name: by-api\nrules: [{record: 'by:api', expr: vector(1)}]";
        let created = client.request("POST", "/config/v1/rules/team", &[], group)?;
        ensure!(created.status == 202, "{created:?}");
        wait::until_ok("the group is evaluated", PATIENCE, || {
            let rules = self.cluster.data_of("querier-1", "/api/v1/rules")?;
            let mut groups = rules["groups"].as_array().into_iter().flatten();
            ensure!(groups.any(|group| group["file"] == "team" && group["name"] == "by-api"), "{rules}");
            Ok(())
        })
    }

    /// What the rulers have warned of, to explain a failure.
    fn warnings(&self) -> String {
        let names = ["ruler-1", "ruler-2", "ruler-3"];
        let logs = names.map(|name| (name, self.cluster.log(name)));
        let warnings = logs.iter().flat_map(|(name, log)| {
            log.lines()
                .filter(|line| line.contains("WARN") || line.contains("rule group"))
                .map(move |l| format!("{name} {l}"))
        });
        warnings.collect::<Vec<_>>().join("\n")
    }

    /// The ruler that leads.
    fn leader(&self) -> Result<String> {
        let status = self.cluster.data_of("ruler-1", "/api/v1/status/cluster")?;
        status["raft"]["leader"]["name"].as_str().map(str::to_owned).context("no leader")
    }

    /// Cuts a ruler off in both directions, or connects it again.
    fn cut(&mut self, name: &str, is_cut: bool) -> Result<()> {
        // All processes, because a proxy looks for the owner of a connection until it knows it.
        for node in self.cluster.names() {
            self.owners.set(&node, self.cluster.process(&node)?.id());
        }
        for (other, proxy) in &self.proxies {
            match (other == name, is_cut) {
                (true, true) => proxy.set(Mode::Stall),
                (true, false) => proxy.set(Mode::Pass),
                (false, true) => proxy.cut_off(name),
                (false, false) => proxy.restore(name),
            }
        }
        Ok(())
    }
}

#[test]
fn rules_go_on_while_rulers_are_killed_stand_still_and_are_cut_off() -> Result<()> {
    let mut has_stalled = false;
    match perform(&mut has_stalled) {
        Err(error) if has_stalled && harness::variable("NARTHEX_REPEAT_WITHOUT_VERDICT").is_some() => {
            eprintln!("{error:#}");
            perform(&mut has_stalled)
        }
        result => result,
    }
}

/// A single process skips evaluations when the machine stalls. Its results then differ, because rulers catch up on them.
fn skipped_evaluations(single: &mut Client) -> Result<f64> {
    let metrics = String::from_utf8(single.get("/metrics")?.success("metrics")?.body)?;
    Ok(metric_values(&metrics, "prometheus_rule_group_iterations_missed_total")?.iter().sum())
}

/// Sets `has_stalled` if a stall of the machine has spoilt the comparison.
fn perform(has_stalled: &mut bool) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("rules.yml");
    std::fs::write(&file, rules())?;
    let (expected, address) = Alertmanager::start()?;
    let mut single = Setup::narthex(&folder.path().join("single"))?.with_config(&config(&file, &address)).start()?;
    let (found, address) = Alertmanager::start()?;
    let mut rulers = Rulers::start(folder.path(), config(&file, &address))?;
    rulers.until_all_evaluate("ruler-1")?;
    wait::until_ok("every rule was evaluated", PATIENCE, || {
        let rules = rulers.cluster.data_of("querier-1", "/api/v1/rules")?;
        let groups = rules["groups"].as_array().context("no groups")?;
        let all = groups.iter().flat_map(|group| group["rules"].as_array().into_iter().flatten());
        ensure!(all.filter(|rule| rule["health"] == "ok").count() == 3 * GROUPS, "{rules}");
        Ok(())
    })?;

    let start_ms = now_ms() + WRITE_AHEAD_MS;
    write::push(&mut single.client, &series(start_ms))?;
    rulers.cluster.write("querier-1", &series(start_ms))?;
    let skipped_before = skipped_evaluations(&mut single.client)?;
    *has_stalled = now_ms() >= start_ms;
    ensure!(!*has_stalled, "writing the samples took over {WRITE_AHEAD_MS} ms");
    wait::until("the samples begin", PATIENCE, || Ok((now_ms() >= start_ms).then_some(())))?;
    let first = rulers.leader()?;
    let rest: Vec<String> = (1..=3).map(|n| format!("ruler-{n}")).filter(|name| *name != first).collect();
    let [second, third] = &rest[..] else { anyhow::bail!("{rest:?}") };

    rulers.cluster.kill(&first)?;
    rulers.until_taken_over(&first, second)?;
    rulers.cluster.start(&first)?;
    rulers.until_all_evaluate(&first)?;

    rulers.cluster.process(second)?.signal(Signal::Stop)?;
    rulers.until_taken_over(second, &first)?;
    rulers.cluster.process(second)?.signal(Signal::Continue)?;
    rulers.until_all_evaluate(&first)?;

    rulers.cut(third, true)?;
    rulers.until_taken_over(third, &first)?;
    rulers.cut(third, false)?;

    let mut querier = Client::new(rulers.cluster.http("querier-1"), PATIENCE);
    wait::until("the samples end", PATIENCE, || Ok((now_ms() > start_ms + SAMPLES_S * 1000).then_some(())))?;
    let skipped = skipped_evaluations(&mut single.client)? - skipped_before;
    *has_stalled = skipped > 0.0;
    wait::until_ok("the cluster has written and sent the same", Duration::from_secs(20), || {
        let one = written(&mut single.client, start_ms)?;
        let other = written(&mut querier, start_ms)?;
        ensure!(one.len() > 2 * GROUPS * FIRING.len(), "{} series", one.len());
        for (labels, samples) in &one {
            let found = other.get(labels).with_context(|| format!("{labels:?} is missing"))?;
            ensure!(samples == found, "{labels:?}:\n{samples:?}\n{found:?}");
        }
        ensure!(one.len() == other.len(), "{} and {} series", one.len(), other.len());
        let one = expected.alerts();
        let other = found.alerts();
        ensure!(one.len() == GROUPS * FIRING.len(), "{one:?}");
        ensure!(one == other, "{one:#?}\n{other:#?}");
        Ok(())
    })
    .with_context(|| format!("the single process has skipped {skipped} evaluations\n{}", rulers.warnings()))?;
    let rules = rulers.cluster.data_of("querier-1", "/api/v1/rules")?;
    ensure!(rules["groups"].as_array().map(Vec::len) == Some(GROUPS), "{rules}");
    let alertmanagers = rulers.cluster.data_of("querier-1", "/api/v1/alertmanagers")?;
    ensure!(
        alertmanagers["activeAlertmanagers"][0]["url"] == format!("http://{address}/api/v2/alerts"),
        "{alertmanagers}"
    );
    rulers.create_by_api(&first)
}
