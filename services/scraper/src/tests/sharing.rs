//! Several scrapers with real sockets. Each has its own storage, and gets its cluster map from the test.
//!
//! The tests check written ticks, not elapsed time. If the machine is suspended for more than a quarter of an interval,
//! ticks are lost even without a fault. So a run that fails on such a machine does not count and is repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cluster::{ClusterMap, NodeState};
use config::ScrapeFeatures;
use covering::testing::Network;
use model::TimestampMs;
use parking_lot::Mutex;
use role_api::ScrapingNode;
use target_status::{TargetFilter, TargetsSnapshot};
use tokio::sync::watch;

use super::control_plane::{TestControlPlane, node};
use super::support::{Reply, ScraperFixture, TestServer, parse_with};
use crate::{Limits, Scraper, ShareInputs};

const INTERVAL_MS: i64 = 1000;
/// So many that each of three scrapers gets some, whatever the hashes of their ports.
const TARGETS: usize = 60;
/// A suspension of this length disturbs a test.
const STALL: Duration = Duration::from_millis(250);
const RUNS_MAX: usize = 60;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Measures the longest time for which neither a thread nor a task of the test was scheduled.
struct Stalls {
    longest_ms: Arc<AtomicU64>,
    is_over: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<()>,
}

impl Stalls {
    fn watch() -> Stalls {
        let longest_ms = Arc::new(AtomicU64::new(0));
        let is_over = Arc::new(AtomicBool::new(false));
        let note = |longest: &AtomicU64, since: Instant| {
            longest.fetch_max(u64::try_from(since.elapsed().as_millis()).unwrap(), Ordering::SeqCst);
        };
        let longest = longest_ms.clone();
        let over = is_over.clone();
        drop(std::thread::spawn(move || {
            while !over.load(Ordering::SeqCst) {
                let before = Instant::now();
                std::thread::sleep(Duration::from_millis(5));
                note(&longest, before);
            }
        }));
        let longest = longest_ms.clone();
        let task = tokio::spawn(async move {
            loop {
                let before = Instant::now();
                tokio::time::sleep(Duration::from_millis(5)).await;
                note(&longest, before);
            }
        });
        Stalls { longest_ms, is_over, task }
    }

    fn longest(self) -> Duration {
        self.is_over.store(true, Ordering::SeqCst);
        self.task.abort();
        Duration::from_millis(self.longest_ms.load(Ordering::SeqCst))
    }
}

type Outcome = Result<(), String>;

/// Runs a scenario until it succeeds. Panics if it fails on a machine without long stalls.
async fn retry_after_stalls<F: Future<Output = Outcome>>(scenario: impl Fn() -> F) {
    for _ in 0..RUNS_MAX {
        let stalls = Stalls::watch();
        let Err(error) = scenario().await else { return };
        let longest = stalls.longest();
        assert!(longest >= STALL, "{error} (the longest stall was {longest:?})");
    }
    panic!("the machine stood still in each of {RUNS_MAX} runs");
}

fn check(holds: bool, what: impl FnOnce() -> String) -> Outcome {
    if holds { Ok(()) } else { Err(what()) }
}

async fn until(what: &str, mut condition: impl FnMut() -> bool) -> Outcome {
    let begin = Instant::now();
    while !condition() {
        check(begin.elapsed() < TIMEOUT, || format!("timed out waiting for: {what}"))?;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

/// A scraper, and the sender of its cluster maps.
struct Node {
    name: String,
    fixture: ScraperFixture,
    map: watch::Sender<Arc<ClusterMap>>,
}

struct Cluster {
    control_plane: TestControlPlane,
    server: TestServer,
    /// Number of scrapes by path.
    scrapes: Arc<Mutex<BTreeMap<String, usize>>>,
    features: ScrapeFeatures,
    nodes: Vec<Node>,
}

impl Cluster {
    /// Starts scrapers with the same configuration, which contains all targets.
    async fn start(names: &[&str]) -> Cluster {
        Cluster::start_with(names, ScrapeFeatures::default(), |_| "a 1\n".to_owned()).await
    }

    /// `body` gets the number of the target's scrape.
    async fn start_with(names: &[&str], features: ScrapeFeatures, body: fn(usize) -> String) -> Cluster {
        let scrapes: Arc<Mutex<BTreeMap<String, usize>>> = Arc::default();
        let counted = scrapes.clone();
        let server = TestServer::start(move |request| {
            Reply::text(body(*counted.lock().entry(request.target.clone()).and_modify(|n| *n += 1).or_insert(1)))
        })
        .await;
        let mut cluster = Cluster {
            control_plane: TestControlPlane::with_scrapers(names),
            server,
            scrapes,
            features,
            nodes: Vec::new(),
        };
        for name in names {
            cluster.add(name).await;
        }
        cluster
    }

    fn yaml(&self, targets: usize) -> String {
        let mut yaml = format!(
            "scrape_configs:\n- job_name: j\n  scrape_interval: {INTERVAL_MS}ms\n  scrape_timeout: {INTERVAL_MS}ms\n  static_configs:\n"
        );
        for n in 0..targets {
            let address = &self.server.address;
            yaml += &format!(
                "  - {{targets: ['{address}'], labels: {{n: '{n}', instance: t{n}, __metrics_path__: /{n}}}}}\n"
            );
        }
        yaml
    }

    /// Starts a scraper. The map need not contain it yet.
    async fn add(&mut self, name: &str) {
        let map = watch::channel(Arc::new(self.control_plane.map().clone())).0;
        let limits = Limits { propagation: Duration::from_millis(500), ..Limits::default() };
        // Nothing runs it, so only the map moves targets.
        let covering = Network::default().add(&node(name), 1, map.subscribe(), Arc::new(process::clock::now));
        let sharing = ShareInputs { me: node(name), map: map.subscribe(), covering };
        let fixture = ScraperFixture::with(|writer, process_settings, metrics| {
            Scraper::in_cluster(writer, process_settings, limits, metrics, sharing).unwrap()
        });
        fixture.scraper.apply_config(&parse_with(&self.yaml(TARGETS), self.features)).await.unwrap();
        fixture.scraper.discovered().await;
        self.nodes.push(Node { name: name.to_owned(), fixture, map });
    }

    /// Sends the map to all scrapers except those in `but`.
    fn publish(&self, but: &[&str]) {
        for node in self.nodes.iter().filter(|node| !but.contains(&node.name.as_str())) {
            node.map.send_replace(Arc::new(self.control_plane.map().clone()));
        }
    }

    fn node(&self, name: &str) -> &Node {
        self.nodes.iter().find(|node| node.name == name).unwrap()
    }

    /// The targets that a scraper holds.
    fn held(&self, name: &str) -> BTreeSet<usize> {
        let pools = self.node(name).fixture.scraper.snapshot(&[model::TenantId::anonymous()]);
        pools.iter().flat_map(|pool| &pool.active).map(|t| t.labels.get("n").unwrap().parse().unwrap()).collect()
    }

    /// All written ticks of a target.
    fn ticks(&self, target: usize) -> BTreeSet<i64> {
        self.nodes.iter().flat_map(|node| node.ticks(target)).collect()
    }

    async fn until_each_has(&self, what: &str, names: &[&str], count: usize) -> Outcome {
        let held: Vec<(&Node, BTreeSet<usize>)> = names.iter().map(|n| (self.node(n), self.held(n))).collect();
        let begun: Vec<Vec<usize>> =
            held.iter().map(|(node, targets)| targets.iter().map(|n| node.ticks(*n).len()).collect()).collect();
        until(what, || {
            held.iter().zip(&begun).all(|((node, targets), begun)| {
                targets.iter().zip(begun).all(|(n, begun)| node.ticks(*n).len() >= begun + count)
            })
        })
        .await
    }

    /// Checks that no tick is missing or duplicated, and that no series was ended.
    fn check_no_gap(&self) -> Outcome {
        for target in 0..TARGETS {
            let ticks: Vec<i64> = self.ticks(target).into_iter().collect();
            let is_complete = ticks.len() > 2 && ticks.windows(2).all(|w| w[1] - w[0] == INTERVAL_MS);
            check(is_complete, || format!("target {target}: {:?}", self.by_node(target)))?;
        }
        let ended = self.nodes.iter().find(|node| node.fixture.replica.values(&[]).contains(&None));
        check(ended.is_none(), || format!("{} has ended a series", ended.unwrap().name))
    }

    fn by_node(&self, target: usize) -> Vec<(&str, Vec<i64>)> {
        self.nodes.iter().map(|node| (node.name.as_str(), node.ticks(target))).collect()
    }

    async fn stop(&self) {
        for node in &self.nodes {
            node.fixture.scraper.stop().await;
        }
    }
}

impl Node {
    fn ticks(&self, target: usize) -> Vec<i64> {
        let n = target.to_string();
        self.fixture.replica.series(&[("__name__", "up"), ("n", &n)]).into_iter().map(|(at, _)| at).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_target_is_scraped_by_exactly_one_scraper() {
    retry_after_stalls(|| async {
        let names = ["s0", "s1", "s2"];
        let cluster = Cluster::start(&names).await;
        cluster.until_each_has("three ticks of each", &names, 3).await?;
        let held: Vec<BTreeSet<usize>> = names.iter().map(|name| cluster.held(name)).collect();
        cluster.stop().await;
        let all: BTreeSet<usize> = held.iter().flatten().copied().collect();
        assert_eq!((all.len(), held.iter().map(BTreeSet::len).sum::<usize>()), (TARGETS, TARGETS), "{held:?}");
        assert!(held.iter().all(|held| !held.is_empty()), "{held:?}");
        for (name, held) in names.iter().zip(&held) {
            let node = cluster.node(name);
            assert!((0..TARGETS).all(|n| held.contains(&n) != node.ticks(n).is_empty()), "{name} {held:?}");
        }
        let scrapes = cluster.scrapes.lock().clone();
        for n in 0..TARGETS {
            let scraped = scrapes[&format!("/{n}")];
            let written = cluster.ticks(n).len();
            check(scraped == written, || format!("{scraped} scrapes of {n}, {written} written"))?;
        }
        cluster.check_no_gap()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn targets_of_a_dead_scraper_move_within_an_interval_of_the_map() {
    retry_after_stalls(|| async {
        let mut cluster = Cluster::start(&["s0", "s1", "s2"]).await;
        cluster.until_each_has("two ticks of each", &["s0", "s1", "s2"], 2).await?;
        let orphans = cluster.held("s1");
        let before = [cluster.held("s0"), cluster.held("s2")];
        // Like `kill -9`: nothing is finished.
        let dead = cluster.nodes.remove(1);
        let replica = dead.fixture.replica.clone();
        drop(dead);
        cluster.control_plane.set("s1", NodeState::Down);
        let known = process::clock::now();
        cluster.publish(&[]);
        until("its targets are held", || cluster.held("s0").union(&cluster.held("s2")).count() == TARGETS).await?;
        let written = replica.0.lock().samples.len();
        cluster.until_each_has("three more ticks of each", &["s0", "s2"], 3).await?;
        check(replica.0.lock().samples.len() == written, || "the dead one writes".to_owned())?;
        for (name, before) in ["s0", "s2"].iter().zip(&before) {
            assert!(cluster.held(name).is_superset(before), "a target of another moved");
        }
        for n in orphans {
            let ticks = cluster.ticks(n);
            let first = TimestampMs(*ticks.first().unwrap());
            let late = (first - known).0;
            check(late <= INTERVAL_MS + 250, || format!("target {n} was taken over after {late} ms"))?;
        }
        cluster.stop().await;
        cluster.check_no_gap()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrapers_leave_and_join_without_missing_a_tick_or_ending_a_series() {
    retry_after_stalls(|| async {
        let mut cluster = Cluster::start(&["s0", "s1", "s2"]).await;
        cluster.until_each_has("two ticks of each", &["s0", "s1", "s2"], 2).await?;
        let given = cluster.held("s2");
        cluster.control_plane.set("s2", NodeState::Left);
        // The scraper that leaves starts first. The others get the new map when it is already handing over its targets.
        let leaving = &cluster.node("s2").fixture;
        let leave = async {
            leaving.scraper.leave().await;
            leaving.replica.0.lock().samples.len()
        };
        let others = async {
            until("it has begun", || leaving.scraper.snapshot(&[model::TenantId::anonymous()])[0].active.is_empty())
                .await?;
            cluster.publish(&[]);
            until("all are held", || cluster.held("s0").union(&cluster.held("s1")).count() == TARGETS).await
        };
        let (samples, done) = tokio::join!(leave, others);
        done?;
        cluster.until_each_has("three more ticks of each", &["s0", "s1"], 3).await?;
        let later = cluster.node("s2").fixture.replica.0.lock().samples.len();
        check(later == samples, || "one that left writes".to_owned())?;
        let overlaps = given.iter().filter(|n| {
            let of_the_old = cluster.node("s2").ticks(**n);
            ["s0", "s1"].iter().any(|name| cluster.node(name).ticks(**n).iter().any(|t| of_the_old.contains(t)))
        });
        check(overlaps.count() > 0, || "nobody went on while others began".to_owned())?;
        cluster.check_no_gap()?;

        cluster.add("s3").await;
        assert!(cluster.held("s3").is_empty(), "it has not joined yet");
        let before = [cluster.held("s0"), cluster.held("s1")];
        cluster.control_plane.join("s3");
        // The new scraper gets the map last.
        cluster.publish(&["s3"]);
        until("they give", || cluster.held("s0").len() + cluster.held("s1").len() < TARGETS).await?;
        cluster.publish(&[]);
        until("it holds its share", || !cluster.held("s3").is_empty()).await?;
        let taken = cluster.held("s3");
        let live = ["s0", "s1", "s3"];
        until("all are held once", || live.iter().map(|name| cluster.held(name).len()).sum::<usize>() == TARGETS)
            .await?;
        for (name, before) in ["s0", "s1"].iter().zip(&before) {
            assert!(cluster.held(name).is_subset(before), "a target moved between those that stayed");
        }
        cluster.until_each_has("four ticks of each", &live, 4).await?;
        // The old scrapers have long stopped scraping these targets.
        for n in taken {
            let of_the_new = *cluster.node("s3").ticks(n).last().unwrap();
            for name in ["s0", "s1"] {
                let last = cluster.node(name).ticks(n).last().copied().unwrap_or(0);
                check(last < of_the_new, || format!("{name} still scrapes {n}"))?;
            }
        }
        cluster.stop().await;
        cluster.check_no_gap()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scraper_without_new_maps_continues_with_the_same_timestamps() {
    retry_after_stalls(|| async {
        let mut cluster = Cluster::start(&["s0", "s1"]).await;
        cluster.until_each_has("a tick of each", &["s0", "s1"], 1).await?;
        let contested = cluster.held("s1");
        cluster.control_plane.set("s1", NodeState::Down);
        cluster.publish(&["s1"]);
        until("the other holds all", || cluster.held("s0").len() == TARGETS).await?;
        cluster.until_each_has("four more ticks of each", &["s0", "s1"], 4).await?;
        assert_eq!(cluster.held("s1"), contested, "it cannot know");
        for n in &contested {
            let [a, b] = ["s0", "s1"].map(|name| cluster.node(name).ticks(*n).into_iter().collect::<BTreeSet<i64>>());
            let common = a.intersection(&b).count();
            check(common >= 3, || format!("{common} ticks in common: {a:?} {b:?}"))?;
        }
        cluster.check_no_gap()?;
        // The scraper gets the new map, hands its targets over, and gets them back: once immediately, and once after it
        // has stopped scraping them.
        for ticks_between in [0, 3] {
            cluster.publish(&[]);
            until("it holds nothing", || cluster.held("s1").is_empty()).await?;
            cluster.until_each_has("ticks of the other", &["s0"], ticks_between).await?;
            cluster.control_plane.join("s1");
            cluster.publish(&[]);
            until("each holds its share", || {
                cluster.held("s1") == contested && cluster.held("s0").is_disjoint(&contested)
            })
            .await?;
            cluster.until_each_has("three more ticks of each", &["s0", "s1"], 3).await?;
            cluster.control_plane.set("s1", NodeState::Down);
        }
        cluster.stop().await;
        cluster.check_no_gap()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn series_of_removed_targets_are_ended_and_those_of_changed_ones_are_not() {
    retry_after_stalls(|| async {
        let cluster = Cluster::start(&["s0", "s1"]).await;
        cluster.until_each_has("two ticks of each", &["s0", "s1"], 2).await?;
        let gone = TARGETS - 1;
        let (holder, other) = if cluster.held("s0").contains(&gone) { ("s0", "s1") } else { ("s1", "s0") };
        // A different timeout makes a different target. It writes the same series, and keeps its scraper.
        let yaml = cluster.yaml(gone).replace("scrape_timeout: 1000ms", "scrape_timeout: 999ms");
        let before = cluster.held("s0");
        for node in &cluster.nodes {
            node.fixture.apply(&yaml).await;
        }
        let moved = before.symmetric_difference(&cluster.held("s0")).filter(|n| **n != gone).count();
        assert_eq!(moved, 0);
        let n = gone.to_string();
        for name in ["a", "up"] {
            let series = [("__name__", name), ("n", n.as_str())];
            until("its end", || cluster.node(holder).fixture.replica.values(&series).last() == Some(&None)).await?;
            assert!(cluster.node(other).fixture.replica.values(&series).is_empty());
        }
        cluster.until_each_has("three more ticks of each", &["s0", "s1"], 3).await?;
        cluster.stop().await;
        for node in &cluster.nodes {
            for target in 0..gone {
                let values = node.fixture.replica.values(&[("n", &target.to_string())]);
                assert!(!values.contains(&None), "{} ended series of {target}, which has changed", node.name);
            }
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn targets_that_are_removed_while_they_move_are_ended() {
    for new_scraper_scrapes in [false, true] {
        retry_after_stalls(|| async {
            let mut cluster = Cluster::start(&["s0"]).await;
            cluster.until_each_has("a tick of each", &["s0"], 1).await?;
            cluster.add("s1").await;
            cluster.control_plane.join("s1");
            cluster.publish(if new_scraper_scrapes { &[] } else { &["s1"] });
            until("it gives", || cluster.held("s0").len() < TARGETS).await?;
            let none = cluster.yaml(0);
            let mut moved = BTreeSet::from_iter(0..TARGETS);
            if new_scraper_scrapes {
                // The discovery of the old scraper lags until its overlap is over.
                until("it scrapes", || (0..TARGETS).any(|n| !cluster.node("s1").ticks(n).is_empty())).await?;
                moved = cluster.held("s1");
                cluster.node("s1").fixture.apply(&none).await;
                moved.retain(|n| !cluster.node("s1").ticks(*n).is_empty());
                cluster.until_each_has("three more ticks", &["s0"], 3).await?;
            }
            cluster.node("s0").fixture.apply(&none).await;
            let is_ended = |n: &usize| {
                let series = |node: &Node| node.fixture.replica.series(&[("__name__", "up"), ("n", &n.to_string())]);
                let last = cluster.nodes.iter().flat_map(series).max_by_key(|(at, value)| (*at, value.is_some()));
                last.is_some_and(|(_, value)| value.is_none())
            };
            until("the end of each series", || !moved.is_empty() && moved.iter().all(is_ended)).await?;
            cluster.stop().await;
            Ok(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn up_ends_for_targets_that_are_removed_around_the_stop_of_their_scraper() {
    for is_removed_first in [true, false] {
        let mut cluster = Cluster::start(&["s0", "s1"]).await;
        cluster.until_each_has("a tick of each", &["s1"], 1).await.unwrap();
        cluster.node("s1").fixture.scraper.stop().await;
        cluster.control_plane.set("s1", NodeState::Left);
        let orphans = Vec::from_iter((0..TARGETS).filter(|n| !cluster.node("s1").ticks(*n).is_empty()));
        if !is_removed_first {
            cluster.publish(&[]);
            until("the other holds all", || cluster.held("s0").len() == TARGETS).await.unwrap();
        }
        let heir = &cluster.node("s0").fixture;
        heir.apply(&cluster.yaml(0)).await;
        until("they are removed", || cluster.held("s0").is_empty()).await.unwrap();
        cluster.publish(&[]);
        let is_ended =
            |n: &usize| heir.replica.values(&[("__name__", "up"), ("n", &n.to_string())]).last() == Some(&None);
        until("the end of each", || !orphans.is_empty() && orphans.iter().all(is_ended)).await.unwrap();
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scraper_that_leaves_does_not_scrape_removed_targets() {
    retry_after_stalls(|| async {
        let cluster = Cluster::start(&["s0", "s1"]).await;
        cluster.until_each_has("a tick of each", &["s1"], 1).await?;
        let leaving = cluster.node("s1");
        let remove = async {
            until("it has begun", || cluster.held("s1").is_empty()).await.unwrap();
            leaving.fixture.apply(&cluster.yaml(0)).await;
            process::clock::now().0
        };
        let ((), removed_at) = tokio::join!(leaving.fixture.scraper.leave(), remove);
        cluster.stop().await;
        let late = (0..TARGETS).flat_map(|n| leaving.ticks(n)).max().unwrap() - removed_at;
        check(late < INTERVAL_MS / 2, || format!("a scrape {late} ms after the removal"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_states_of_all_scrapers_contain_all_targets() {
    let cluster = Cluster::start(&["s0", "s1", "s2"]).await;
    let yaml = cluster.yaml(TARGETS).replace(
        "  static_configs:",
        "  target_limit: 5\n  relabel_configs: [{source_labels: [n], regex: '[0-9]|[1-4][0-9]|5[0-3]', action: drop}]\n  static_configs:",
    );
    for node in &cluster.nodes {
        node.fixture.apply(&yaml).await;
    }
    let mut parts = Vec::new();
    for node in &cluster.nodes {
        let scraper: &dyn ScrapingNode = &node.fixture.scraper;
        parts.push((
            node.name.clone(),
            scraper.targets(&[model::TenantId::anonymous()], TargetFilter::all(), Default::default()).await.unwrap(),
        ));
    }
    let all = TargetsSnapshot::united(parts);
    let named: BTreeSet<&str> = all.active.iter().map(|t| t.labels.get("n").unwrap()).collect();
    assert_eq!((all.active.len(), named.len()), (6, 6));
    assert!(
        all.active.iter().all(|t| cluster
            .held(t.scraper.as_deref().unwrap())
            .contains(&t.labels.get("n").unwrap().parse().unwrap()))
    );
    let dropped: BTreeSet<&str> = all.dropped.iter().map(|t| t.discovered_labels.get("n").unwrap()).collect();
    assert_eq!((all.dropped.len(), dropped.len(), all.dropped_counts["j"]), (54, 54, 54));
    // The limit applies to the whole job, even if a scraper has only a few of its targets.
    let error = "target_limit exceeded (number of targets: 6, limit: 5)";
    super::support::until("scrapes that are refused", || {
        cluster.nodes.iter().flat_map(|node| node.fixture.pool().active).all(|t| t.last_error == error)
    })
    .await;
    for node in &cluster.nodes {
        let scraper: &dyn ScrapingNode = &node.fixture.scraper;
        assert_eq!(scraper.scrape_pools(&[model::TenantId::anonymous()]).await.unwrap(), ["j"]);
        let rules = scraper.relabel_rules(&[model::TenantId::anonymous()], "j".to_owned()).await.unwrap().unwrap();
        assert_eq!(rules[0].regex(), "[0-9]|[1-4][0-9]|5[0-3]");
        assert!(scraper.relabel_rules(&[model::TenantId::anonymous()], "x".to_owned()).await.unwrap().is_none());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_scrape_after_a_handover_gets_no_zeros() {
    retry_after_stalls(|| async {
        let features = ScrapeFeatures { new_counter_zeros: true, ..ScrapeFeatures::default() };
        let new_counter = |scrape| format!("# TYPE c counter\nc{{scrape=\"{scrape}\"}} 7\n");
        let mut cluster = Cluster::start_with(&["s0"], features, new_counter).await;
        cluster.until_each_has("two ticks", &["s0"], 2).await?;
        cluster.control_plane.join("s1");
        cluster.add("s1").await;
        cluster.publish(&[]);
        until("s1 holds its share", || !cluster.held("s1").is_empty()).await?;
        let moved = cluster.held("s1");
        cluster.until_each_has("five ticks of s1", &["s1"], 5).await?;
        cluster.control_plane.set("s1", NodeState::Left);
        cluster.publish(&[]);
        until("the targets are back", || cluster.held("s0").len() == TARGETS).await?;
        cluster.until_each_has("three more ticks", &["s0"], 3).await?;
        cluster.stop().await;
        for n in moved {
            for (node, run_count) in cluster.nodes.iter().zip([2, 1]) {
                let ticks = node.ticks(n);
                let runs = Vec::from_iter(ticks.chunk_by(|a, b| b - a == INTERVAL_MS));
                // The first scrape of a run gets no zero, and each other gets one at the tick before it.
                let expected = Vec::from_iter(runs.iter().flat_map(|run| &run[..run.len() - 1]).copied());
                let samples = node.fixture.replica.series(&[("__name__", "c"), ("n", &n.to_string())]);
                let zeros = Vec::from_iter(samples.iter().filter(|(_, value)| *value == Some(0.0)).map(|(at, _)| *at));
                check(runs.len() == run_count && zeros == expected, || format!("{n}: {zeros:?} for {runs:?}"))?;
            }
        }
        Ok(())
    })
    .await;
}
