//! A scraper is stopped, killed or paused. Its targets are scraped by others with a short gap at most, and no scrape is stored twice.
//!
//! The tests check the stored timestamps. Each round must pass, unless [`SchedulingDelays`] has measured a delay that explains its gap.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use e2e::api::{self, Range};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::process::Signal;
use e2e::wait;
use harness::{Client, now_ms};

const INTERVAL_MS: i64 = 4_000;
/// The targets of a scraper are moved after this time without a heartbeat.
const LEASE_MS: i64 = 10_000;
const TARGETS: usize = 24;
const SCRAPERS: [&str; 3] = ["scraper-1", "scraper-2", "scraper-3"];
const QUERIERS: [&str; 2] = ["querier-1", "querier-2"];
/// Handovers in a row, each of which is checked.
const ROUNDS: usize = 2;
/// The leader looks for expired leases this often.
const LEADER_TICK_MS: i64 = 500;
/// A machine that stands still for this long can miss a scrape.
const STALL_MS: i64 = INTERVAL_MS / 2;

/// Timestamps of scrapes by target.
type Ticks = BTreeMap<String, Vec<i64>>;

/// Responds to each request with a counter that always grows.
fn serve(stream: &TcpStream, began: Instant) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut out = stream;
    for line in BufReader::new(stream).lines() {
        if !line?.is_empty() {
            continue;
        }
        let body = format!("# TYPE x counter\nx {}\n", began.elapsed().as_millis());
        let head = format!("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n\r\n", body.len());
        out.write_all(format!("{head}{body}").as_bytes())?;
    }
    Ok(())
}

/// Starts a target that runs until the test process ends, and returns its address.
fn start_target() -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").context("listen")?;
    let address = listener.local_addr()?.to_string();
    let began = Instant::now();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // The scraper notices a broken connection.
            std::thread::spawn(move || serve(&stream, began).ok());
        }
    });
    Ok(address)
}

/// Measures how long threads wait for a CPU.
struct SchedulingDelays {
    total_ms: Arc<AtomicI64>,
    longest_ms: Arc<AtomicI64>,
    ended: Arc<AtomicBool>,
}

impl SchedulingDelays {
    fn measure() -> SchedulingDelays {
        let delays = SchedulingDelays { total_ms: Arc::default(), longest_ms: Arc::default(), ended: Arc::default() };
        let total_ms = delays.total_ms.clone();
        let longest_ms = delays.longest_ms.clone();
        let ended = delays.ended.clone();
        std::thread::spawn(move || {
            let pause = Duration::from_millis(20);
            while !ended.load(Ordering::SeqCst) {
                let began = Instant::now();
                std::thread::sleep(pause);
                let late = began.elapsed().saturating_sub(pause).as_millis();
                // The timer itself is a few milliseconds late.
                if late > 5 {
                    total_ms.fetch_add(late as i64, Ordering::SeqCst);
                    longest_ms.fetch_max(late as i64, Ordering::SeqCst);
                }
            }
        });
        delays
    }

    fn total_ms(&self) -> i64 {
        self.total_ms.load(Ordering::SeqCst)
    }

    /// The longest delay since the last call.
    fn take_longest_ms(&self) -> i64 {
        self.longest_ms.swap(0, Ordering::SeqCst)
    }
}

impl Drop for SchedulingDelays {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::SeqCst);
    }
}

/// A cluster with three scrapers that share the targets.
struct ScrapingCluster {
    nodes: Cluster,
    delays: SchedulingDelays,
}

impl ScrapingCluster {
    fn start(folder: &Path) -> Result<ScrapingCluster> {
        let mut cluster = Cluster::new(folder, 1)?;
        cluster.flag("ruler-1", "--cluster.replication-factor=1".to_owned());
        cluster.flag("ruler-1", "--cluster.bootstrap-ingesters=1".to_owned());
        for (role, count) in [("ingester", 1), ("querier", QUERIERS.len()), ("scraper", SCRAPERS.len())] {
            for n in 1..=count {
                cluster.add(role, &format!("z{n}"))?;
            }
        }
        let address = start_target()?;
        let target = |n| {
            format!("  - {{targets: ['{address}'], labels: {{__metrics_path__: '/{n}', n: '{n}', instance: t{n}}}}}\n")
        };
        let targets: String = (0..TARGETS).map(target).collect();
        cluster.config = format!(
            "global: {{scrape_interval: {INTERVAL_MS}ms, scrape_timeout: {INTERVAL_MS}ms}}\nscrape_configs:\n- job_name: t\n  \
             static_configs:\n{targets}"
        );
        cluster.start_all()?;
        let cluster = ScrapingCluster { nodes: cluster, delays: SchedulingDelays::measure() };
        // A new cluster enables `stable-targets` after its first scrapes, which changes owners and ticks once.
        wait::until_ok("the old ticks have ended", PATIENCE, || {
            let since_ms = now_ms();
            cluster.until_scraped(since_ms, 3)?;
            check_on_ticks(&cluster.ticks(since_ms)?)
        })?;
        cluster.until_held_by(&SCRAPERS)?;
        Ok(cluster)
    }

    /// The scraper of each target, as a querier reports it.
    fn holders(&self, querier: &str) -> Result<BTreeMap<String, String>> {
        let data = self.nodes.data_of(querier, "/api/v1/targets?state=active")?;
        let targets = data["activeTargets"].as_array().context("activeTargets")?;
        let text = |value: &serde_json::Value| value.as_str().map(str::to_owned).with_context(|| data.to_string());
        let holders = targets.iter().map(|target| Ok((text(&target["labels"]["n"])?, text(&target["scraper"])?)));
        let holders: BTreeMap<String, String> = holders.collect::<Result<_>>()?;
        ensure!(holders.len() == targets.len(), "a target has two scrapers: {data}");
        Ok(holders)
    }

    /// Waits until all queriers report that exactly these scrapers have all targets.
    fn until_held_by(&self, scrapers: &[&str]) -> Result<BTreeMap<String, String>> {
        let expected: BTreeSet<&str> = scrapers.iter().copied().collect();
        let mut last = BTreeMap::new();
        for querier in QUERIERS {
            last = wait::until_ok(&format!("{querier}: targets of {expected:?}"), PATIENCE, || {
                let holders = self.holders(querier)?;
                let found: BTreeSet<&str> = holders.values().map(String::as_str).collect();
                ensure!(holders.len() == TARGETS && found == expected, "{holders:?}");
                Ok(holders)
            })?;
        }
        Ok(last)
    }

    /// Waits until the other scrapers have all targets.
    fn until_held_without(&self, gone: &str) -> Result<()> {
        let others: Vec<&str> = SCRAPERS.into_iter().filter(|name| *name != gone).collect();
        self.until_held_by(&others).map(drop)
    }

    /// The scraper with the most targets, and its targets.
    fn busiest(&self) -> Result<(String, Vec<String>)> {
        let mut held = BTreeMap::<String, Vec<String>>::new();
        for (target, scraper) in self.until_held_by(&SCRAPERS)? {
            held.entry(scraper).or_default().push(target);
        }
        held.into_iter().max_by_key(|(_, targets)| targets.len()).context("no scraper has a target")
    }

    /// The stored timestamps of scrapes since `since_ms`.
    fn ticks(&self, since_ms: i64) -> Result<Ticks> {
        wait::until_ok("a complete answer", PATIENCE, || self.ticks_at_once(since_ms))
    }

    fn ticks_at_once(&self, since_ms: i64) -> Result<Ticks> {
        let seconds = (now_ms() - since_ms) / 1000 + 1;
        let found = self.nodes.query("querier-1", &format!("x[{seconds}s]"))?;
        ensure!(found.annotations.is_empty(), "{:?}", found.annotations);
        let of = |one: &api::Points| one.samples.iter().map(|sample| sample.0).filter(|at| *at >= since_ms).collect();
        Ok(found.result.series().iter().map(|one| (one.labels["n"].clone(), of(one))).collect())
    }

    /// Waits until each target has this number of scrapes since `since_ms`.
    fn until_scraped(&self, since_ms: i64, times: usize) -> Result<()> {
        wait::until_ok(&format!("every target is scraped {times} times since {since_ms}"), PATIENCE, || {
            let ticks = self.ticks_at_once(since_ms)?;
            ensure!(ticks.len() == TARGETS && ticks.values().all(|at| at.len() >= times), "{ticks:?}");
            Ok(())
        })
    }
}

/// Checks that all scrapes of a target have the same phase and different timestamps, whichever scraper they are from.
fn check_on_ticks(ticks: &Ticks) -> Result<()> {
    for (target, at) in ticks {
        let phases: BTreeSet<i64> = at.iter().map(|at| at.rem_euclid(INTERVAL_MS)).collect();
        ensure!(phases.len() == 1, "target {target} is scraped off its ticks: {at:?}");
        ensure!(at.is_sorted_by(|a, b| a < b), "target {target} is scraped twice at a time: {at:?}");
    }
    Ok(())
}

/// The longest time between two scrapes of one of these targets.
fn longest_gap_ms(ticks: &Ticks, targets: &[String]) -> i64 {
    let gaps = targets.iter().flat_map(|target| ticks[target].windows(2).map(|pair| pair[1] - pair[0]));
    gaps.max().unwrap_or(i64::MAX)
}

#[test]
fn stopping_a_scraper_causes_no_gap() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = ScrapingCluster::start(folder.path())?;
    let mut passed = 0;
    for _ in 0..3 * ROUNDS {
        let (stopped, targets) = cluster.busiest()?;
        cluster.delays.take_longest_ms();
        let began_ms = now_ms();
        cluster.until_scraped(began_ms, 3)?;
        cluster.nodes.stop(&stopped)?;
        cluster.until_held_without(&stopped)?;
        let left_ms = now_ms();
        cluster.until_scraped(left_ms, 3)?;

        let ticks = cluster.ticks(began_ms)?;
        check_on_ticks(&ticks)?;
        let gap_ms = longest_gap_ms(&ticks, &targets);
        let end_ms = left_ms + INTERVAL_MS;
        let range = Range { start_ms: began_ms + 3 * INTERVAL_MS, end_ms, step_ms: 1000 };
        let steps = ((range.end_ms - range.start_ms) / range.step_ms + 1) as usize;
        // Four intervals, like `[1m]` with an interval of 15 s. A rate needs two of the scrapes.
        let rates = wait::until_ok("rates", PATIENCE, || {
            let mut client = Client::new(cluster.nodes.http("querier-2"), PATIENCE);
            api::query_range(&mut client, "rate(x[16s])", &range)
        })?;
        let whole = rates.result.series().iter().filter(|one| one.samples.len() == steps).count();
        let stall_ms = cluster.delays.take_longest_ms();
        let is_whole = gap_ms == INTERVAL_MS && whole == TARGETS;
        ensure!(
            is_whole || stall_ms >= STALL_MS,
            "{stopped}: gap {gap_ms} ms, {whole} whole rates, stall {stall_ms} ms"
        );
        passed += usize::from(is_whole);
        if passed == ROUNDS {
            return Ok(());
        }
        cluster.nodes.start(&stopped)?;
    }
    bail!("the machine stood still in all but {passed} rounds")
}

#[test]
fn targets_of_a_killed_scraper_are_scraped_again_within_the_lease_and_an_interval() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = ScrapingCluster::start(folder.path())?;
    for _ in 0..ROUNDS {
        let (killed, targets) = cluster.busiest()?;
        let began_ms = now_ms();
        cluster.until_scraped(began_ms, 2)?;
        cluster.nodes.kill(&killed)?;
        let killed_ms = now_ms();
        let waited_before_ms = cluster.delays.total_ms();
        cluster.until_held_without(&killed)?;
        let waited_ms = cluster.delays.total_ms() - waited_before_ms;
        cluster.until_scraped(now_ms(), 2)?;

        let ticks = cluster.ticks(began_ms)?;
        check_on_ticks(&ticks)?;
        let again =
            |target: &String| ticks[target].iter().find(|at| **at > killed_ms).map_or(i64::MAX, |at| at - killed_ms);
        let away_ms = targets.iter().map(again).max().context("targets")?;
        let allowed_ms = LEASE_MS + LEADER_TICK_MS + INTERVAL_MS + waited_ms;
        ensure!(away_ms <= allowed_ms, "{killed}: not scraped for {away_ms} ms; threads waited for {waited_ms} ms");
        cluster.nodes.start(&killed)?;
    }
    Ok(())
}

#[test]
fn a_scraper_that_was_paused_beyond_its_lease_stores_no_scrape_twice() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = ScrapingCluster::start(folder.path())?;
    let (paused, targets) = cluster.busiest()?;
    let began_ms = now_ms();
    cluster.until_scraped(began_ms, 2)?;
    cluster.nodes.process(&paused)?.signal(Signal::Stop)?;
    let paused_ms = now_ms();
    // These scrapes are from other scrapers, because the lease of the paused one is over.
    cluster.until_scraped(paused_ms + INTERVAL_MS, 3)?;
    cluster.nodes.process(&paused)?.signal(Signal::Continue)?;
    let again_ms = now_ms();
    // It gets its targets back.
    for querier in QUERIERS {
        wait::until_ok(&format!("{querier}: {paused} has its targets again"), PATIENCE, || {
            let holders = cluster.holders(querier)?;
            ensure!(targets.iter().all(|target| holders.get(target) == Some(&paused)), "{holders:?}");
            Ok(())
        })?;
    }
    cluster.until_scraped(again_ms + INTERVAL_MS, 4)?;
    let ticks = cluster.ticks(began_ms)?;
    check_on_ticks(&ticks)?;
    // A window has at most one sample per interval.
    let window_s = (now_ms() - began_ms) / 1000;
    let most = window_s * 1000 / INTERVAL_MS + 1;
    let expr = format!("count_over_time(x[{window_s}s])");
    let counts = wait::until_ok("counts", PATIENCE, || cluster.nodes.query("querier-2", &expr))?;
    ensure!(counts.result.series().len() == TARGETS, "{counts:?}");
    for one in counts.result.series() {
        ensure!(one.samples[0].1 <= most as f64, "{one:?}, {most} at most");
    }
    Ok(())
}

#[test]
fn a_querier_shows_the_next_scrape_of_any_scraper_and_the_delivery_of_alerts() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    for zone in ["z1", "z2"] {
        cluster.add("scraper", zone)?;
    }
    cluster.flag("querier-1", "--web.enable-admin-api".to_owned());
    let address = start_target()?;
    let targets =
        Vec::from_iter((0..TARGETS).map(|n| format!("{{targets: ['{address}'], labels: {{instance: t{n}}}}}")));
    cluster.config = format!(
        "global: {{scrape_interval: 1s}}\nscrape_configs: [{{job_name: t, static_configs: [{}]}}, \
         {{job_name: empty, file_sd_configs: [{{files: [missing.json]}}]}}]",
        targets.join(", ")
    );
    std::fs::write(
        folder.path().join("rules.yml"),
        "groups: [{name: g, interval: 1s, rules: [{alert: A, expr: vector(1)}]}]",
    )?;
    std::fs::write(folder.path().join("rulers.yml"), "rule_files: [rules.yml]")?;
    cluster.flag("ruler-1", format!("--config.file={}", folder.path().join("rulers.yml").display()));
    cluster.start_all()?;
    for scraper in &SCRAPERS[..2] {
        wait::until_ok(&format!("the next scrape of {scraper}"), PATIENCE, || {
            let data = cluster.data_of("querier-1", "/api/v1/targets?details=true")?;
            ensure!(data["jobs"]["t"]["found"] == TARGETS, "{data}");
            ensure!(data["jobs"]["empty"]["discoveryErrors"].to_string().contains("missing.json"), "{data}");
            let mut targets = data["activeTargets"].as_array().context("activeTargets")?.iter();
            let target = targets.find(|target| target["scraper"] == *scraper).context("no target")?;
            let instance = &target["labels"]["instance"];
            let labels = harness::percent(&format!(r#"{{"instance":{instance}}}"#));
            let scrape = cluster.data_of("querier-1", &format!("/api/v1/next_scrape?scrapePool=t&labels={labels}"))?;
            let series = format!(r#"{{__name__="x", instance={instance}, job="t"}}"#);
            ensure!(scrape["lines"][0]["fate"] == "stored" && scrape["lines"][0]["series"] == series, "{scrape}");
            Ok(())
        })?;
    }
    for (parameters, expected) in [
        ("scrapePool=empty&labels=%7B%7D", "no active target has"),
        ("scrapePool=t&labels=%5B%5D", "must be a JSON object"),
        ("scrapePool=t&labels=%7B%7D&timeout=0", "was not scraped within"),
    ] {
        let mut client = Client::new(cluster.http("querier-1"), PATIENCE);
        let body = String::from_utf8(client.get(&format!("/api/v1/next_scrape?{parameters}"))?.body)?;
        ensure!(body.contains(expected), "{parameters}: {body}");
    }
    wait::until_ok("the alert has its delivery", PATIENCE, || {
        let data = cluster.data_of("querier-1", "/api/v1/alerts")?;
        ensure!(data["alerts"][0]["delivery"]["state"] == "noAlertmanager", "{data}");
        Ok(())
    })
}
