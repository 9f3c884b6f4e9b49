//! Too many series, targets and queries at once end no process and stop no rule.

mod greedy_tenant;

use std::fmt::Write as _;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::fake_server::{self, Page};
use e2e::narthex::Setup;
use e2e::watchdog::Watchdog;
use e2e::write::Series;
use e2e::{api, wait, write};
use harness::{Client, now_ms};

const OLD_SERIES: u32 = 100;
const NEW_PER_REQUEST: u32 = 5000;
const SENDERS: u32 = 4;

fn is_full_size() -> bool {
    harness::variable("NARTHEX_FULL").is_some()
}

/// A metric that gets new series with each request, beside old ones that get a sample.
struct Explosion {
    watchdog: Watchdog,
    requests: u32,
    began_ms: i64,
    /// The labels whose values no two series share.
    unique_labels: &'static [&'static str],
}

impl Explosion {
    fn new() -> Explosion {
        let (mebibytes, series) = if is_full_size() { (512, 5_000_000) } else { (192, 200_000) };
        Explosion {
            watchdog: Watchdog::new(mebibytes),
            requests: series / NEW_PER_REQUEST,
            began_ms: now_ms() - 60_000,
            unique_labels: &["id"],
        }
    }

    /// Sends a request until it needs no repetition, and returns its status. The first has only the old series.
    fn send(&self, client: &mut Client, request: u32) -> Result<u16> {
        let series = |name, ids: Range<u32>| {
            ids.map(move |id| {
                let id = format!("{id:032x}");
                let mut labels = vec![("job", "api")];
                labels.extend(self.unique_labels.iter().map(|label| (*label, id.as_str())));
                Series::new(name, &labels).with_sample(self.began_ms + i64::from(request), 1.0)
            })
        };
        let new = series("requests", request.saturating_sub(1) * NEW_PER_REQUEST..request * NEW_PER_REQUEST);
        let body = write::compress(&write::encode(&series("old", 0..OLD_SERIES).chain(new).collect::<Vec<_>>()))?;
        wait::until("an answer that is final", PATIENCE, || {
            self.watchdog.check()?;
            Ok(Some(write::post(client, &body)?).filter(|status| *status != 503))
        })
    }

    fn run(&self, address: &str) -> Result<()> {
        ensure!(self.send(&mut Client::new(address, PATIENCE), 0)? == 204);
        let sender = |first: u32| -> Result<Vec<u16>> {
            let mut client = Client::new(address, PATIENCE);
            (first..=self.requests).step_by(SENDERS as usize).map(|request| self.send(&mut client, request)).collect()
        };
        let statuses = std::thread::scope(|scope| {
            let senders: Vec<_> = (1..=SENDERS).map(|first| scope.spawn(move || sender(first))).collect();
            senders.into_iter().map(|sender| sender.join().map_err(|_| anyhow!("a panic"))?).collect::<Result<Vec<_>>>()
        })?;
        let mut statuses = statuses.concat();
        statuses.sort_unstable();
        statuses.dedup();
        ensure!(statuses == [204, 400], "{statuses:?}");
        Ok(())
    }

    /// After a restart, new series are still rejected, and the old ones have all their samples.
    fn check(&self, writes: &str, reads: &str) -> Result<()> {
        ensure!(self.send(&mut Client::new(writes, PATIENCE), self.requests + 1)? == 400);
        let found = wait::until_ok("a complete answer", PATIENCE, || {
            let found = api::query(&mut Client::new(reads, PATIENCE), "sum(count_over_time(old[2h]))", now_ms())?;
            ensure!(found.annotations.is_empty(), "{found:?}");
            Ok(found.result.number())
        })?;
        ensure!(found == Some(f64::from(OLD_SERIES * (self.requests + 2))), "{found:?} samples of old series");
        eprintln!("at most {} MiB", self.watchdog.peak_mebibytes());
        self.watchdog.check()
    }
}

#[test]
fn an_exploding_metric_costs_one_process_no_sample_of_old_series() -> Result<()> {
    explode_one_process(&Explosion::new())
}

#[test]
fn series_whose_labels_are_all_unique_stay_within_the_memory_also_at_a_restart() -> Result<()> {
    let usual = Explosion::new();
    let unique_labels = &["a", "b", "c", "d", "e", "f", "g", "h", "i", "k"];
    explode_one_process(&Explosion { unique_labels, requests: usual.requests / 3, ..usual })
}

fn explode_one_process(explosion: &Explosion) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut server = Setup::narthex(folder.path())?.with_flag(&explosion.watchdog.flag()).start()?;
    let address = server.setup.address();
    explosion.watchdog.watch(&server.process, &server.setup.address());
    explosion.run(&address)?;
    server.process.kill()?;
    let mut process = server.setup.launch()?;
    explosion.watchdog.watch(&process, &address);
    process.until_ready(&address, "/-/ready", PATIENCE)?;
    explosion.check(&address, &address)
}

#[test]
fn an_exploding_metric_costs_a_cluster_no_node_and_no_sample_of_old_series() -> Result<()> {
    const INGESTERS: [&str; 3] = ["ingester-1", "ingester-2", "ingester-3"];
    let folder = tempfile::tempdir()?;
    let explosion = Explosion::new();
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    let distributor = cluster.add("distributor", "z1")?;
    cluster.flags.push(explosion.watchdog.flag());
    cluster.start_all()?;
    for name in cluster.names() {
        let address = cluster.http(&name).to_owned();
        explosion.watchdog.watch(cluster.process(&name)?, &address);
        wait::until_ok("the feature series-limits", PATIENCE, || {
            let features = cluster.data_of(&name, "/api/v1/status/cluster")?["features"].take();
            let mut all = features.as_array().into_iter().flatten();
            ensure!(all.any(|one| one["name"] == "series-limits" && one["enabled"] == true), "{features}");
            Ok(())
        })?;
    }
    explosion.run(cluster.http(&distributor))?;
    for name in INGESTERS {
        cluster.until_says(name, "repaired")?;
    }
    INGESTERS.iter().try_for_each(|name| cluster.kill(name))?;
    for name in INGESTERS {
        cluster.launch(name)?;
        let address = cluster.http(name).to_owned();
        explosion.watchdog.watch(cluster.process(name)?, &address);
    }
    cluster.start_all()?;
    explosion.check(cluster.http(&distributor), cluster.http("querier-1"))?;
    cluster.names().iter().try_for_each(|name| cluster.process(name)?.ensure_running())
}

/// Each body is far below the limit for one. What the scraper remembers of all is more than the memory.
#[test]
fn many_large_targets_stay_within_the_memory_and_show_why_they_are_down() -> Result<()> {
    let (mebibytes, targets, lines) = if is_full_size() { (512, 100, 100_000) } else { (256, 30, 75_000) };
    let folder = tempfile::tempdir()?;
    let watchdog = Watchdog::new(mebibytes);
    let mut body = String::new();
    (0..lines).try_for_each(|id| writeln!(body, "requests{{id=\"{id:064}\"}} 1"))?;
    let page = Page { status: "200 OK", content_type: "text/plain", body: body.into_bytes() };
    let address = fake_server::start(move |_| page.clone())?;
    let groups: Vec<_> = (0..targets).map(|n| format!("{{targets: ['{address}'], labels: {{n: '{n}'}}}}")).collect();
    let interval = if is_full_size() { "15s" } else { "5s" };
    let job = format!("job_name: large, scrape_interval: {interval}, static_configs: [{}]", groups.join(", "));
    let config = format!("scrape_configs: [{{{job}}}]");
    let mut server = Setup::narthex(folder.path())?.with_flag(&watchdog.flag()).with_config(&config).start()?;
    watchdog.watch(&server.process, &server.setup.address());
    let until = Instant::now() + Duration::from_secs(if is_full_size() { 120 } else { 0 });
    wait::until("a target without room", PATIENCE, || {
        watchdog.check()?;
        let targets = api::get(&mut server.client, "/api/v1/targets")?["activeTargets"].take();
        let mut errors = targets.as_array().into_iter().flatten().filter_map(|target| target["lastError"].as_str());
        let is_rejected = errors.any(|error| error.contains("too little of --memory.limit left"));
        Ok((is_rejected && Instant::now() >= until).then_some(()))
    })?;
    let other = [Series { samples: vec![(now_ms(), 1.0)], ..Series::new("other", &[]) }];
    wait::until_ok("a write of another job", PATIENCE, || write::push(&mut server.client, &other))?;
    eprintln!("at most {} MiB", watchdog.peak_mebibytes());
    watchdog.check()
}

/// Each subquery is one job that takes hours.
#[test]
fn a_panel_is_answered_beside_a_long_subquery_on_each_thread() -> Result<()> {
    const LONG: &str = "max_over_time(quantile_over_time(0.5, vector(time())[5d:1s])[5d:1s])";
    let folder = tempfile::tempdir()?;
    let setup =
        Setup::narthex(folder.path())?.with_flag("--query.timeout=1h").with_flag("--query.max-concurrency=1000");
    let mut server = setup.start()?;
    let threads =
        api::get(&mut server.client, "/api/v1/status/runtimeinfo")?["GOMAXPROCS"].as_u64().context("threads")?;
    // They end when the server does.
    let queries = Vec::from_iter((0..threads).map(|n| {
        let mut client = Client::new(&setup.address(), 10 * PATIENCE);
        std::thread::spawn(move || api::query(&mut client, &format!("{LONG} + {n}"), now_ms()).map(drop))
    }));
    wait::until("the subqueries", PATIENCE, || {
        let page = String::from_utf8(server.client.get("/metrics")?.body)?;
        Ok(page.contains(&format!("\nprometheus_engine_queries {threads}\n")).then_some(()))
    })?;
    // It is too large for the thread of its socket.
    for _ in 0..3 {
        ensure!(server.number("count_over_time(vector(time())[5d:1s])", now_ms())? == 432_000.0);
    }
    ensure!(!queries.iter().any(std::thread::JoinHandle::is_finished));
    Ok(())
}

/// Times count only at full size, on a machine that does nothing else. Otherwise the order of events does: half of the
/// queries take hours, so a rule or a probe that waited for their threads would never be done.
#[test]
fn rules_and_probes_go_on_beside_twenty_heavy_queries() -> Result<()> {
    const HEAVY: [&str; 2] = [
        "max_over_time(quantile_over_time(0.5, vector(time())[5d:1s])[5d:1s])",
        "sum(max_over_time(quantile_over_time(0.5, m[10m:1s])[10m:100ms]))",
    ];
    let folder = tempfile::tempdir()?;
    let rule = "{record: r, expr: 'sum(max_over_time(rate(m[5m])[5m:5s]))'}";
    std::fs::write(folder.path().join("rules.yml"), format!("groups: [{{name: g, interval: 1s, rules: [{rule}]}}]"))?;
    let setup = Setup::narthex(folder.path())?.with_flag("--query.timeout=1h").with_config("rule_files: [rules.yml]");
    let mut server = setup.start()?;
    let now = now_ms();
    let samples: Vec<_> = (0..80).map(|n| (now - 15_000 * (80 - n), n as f64)).collect();
    let one = |n: u32| Series { samples: samples.clone(), ..Series::new("m", &[("n", &n.to_string())]) };
    write::push(&mut server.client, &(0..200).map(one).collect::<Vec<_>>())?;
    // They end when the server does.
    let queries = (0..20).map(|n| {
        let mut client = Client::new(&setup.address(), 10 * PATIENCE);
        std::thread::spawn(move || {
            std::iter::repeat_with(|| api::query(&mut client, HEAVY[n % 2], now)).find_map(Result::err)
        })
    });
    let mut queries: Vec<_> = queries.collect();
    let mut metric = |name: &str| -> Result<f64> {
        let page = String::from_utf8(server.client.get("/metrics")?.body)?;
        let line = page.lines().find(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{'])));
        Ok(line.and_then(|line| line.rsplit(' ').next()).with_context(|| format!("no {name}"))?.parse()?)
    };
    wait::until_ok("twenty queries and a rule", PATIENCE, || {
        ensure!(metric("prometheus_engine_queries")? >= 20.0 && metric("prometheus_rule_evaluations_total")? > 0.0);
        Ok(())
    })?;
    let wanted = metric("prometheus_rule_evaluations_total")? + if is_full_size() { 60.0 } else { 3.0 };
    let mut slowest = Duration::ZERO;
    wait::until("evaluations", PATIENCE, || {
        let requested = Instant::now();
        setup.client().get("/-/healthy")?.success("healthy")?;
        slowest = slowest.max(requested.elapsed());
        Ok((metric("prometheus_rule_evaluations_total")? >= wanted).then_some(()))
    })?;
    if let Some(ended) = queries.iter().position(std::thread::JoinHandle::is_finished) {
        return Err(anyhow!("a query has failed: {:?}", queries.remove(ended).join()));
    }
    ensure!(metric("prometheus_rule_evaluation_failures_total")? == 0.0);
    let missed = metric("prometheus_rule_group_iterations_missed_total")?;
    eprintln!("{missed} evaluations missed; the slowest probe took {slowest:?}");
    ensure!(!is_full_size() || missed == 0.0 && slowest < Duration::from_secs(1));
    Ok(())
}
