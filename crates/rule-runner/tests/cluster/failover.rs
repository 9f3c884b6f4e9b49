//! Nodes and zones fail while scrapers cover for each other. Scrapes, recorded series and notifications must equal those
//! of an undisturbed run. Covering and the rulers are the real ones; a model stands for the scrape loops.

use cluster::{Ring, live_scrapers};
use covering::{CatchUp, Covering};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::task::JoinHandle;

use super::*;

const TARGETS: u64 = 18;
const JOB_DIGEST: u64 = 1;
/// How long a scrape waits for others before it is written.
const WRITE_DELAY: Duration = Duration::from_millis(200);
/// A scraper continues with a target that it has lost for this long, and one interval.
const PROPAGATION: DurationMs = DurationMs::secs(5);
const EVALUATION_LAG: DurationMs = DurationMs::secs(3);
/// The rules have two scrapes of each target from this second on, in query time.
const WARM_SECONDS: i64 = 150;
const FAULTS_DURATION: Duration = Duration::from_secs(8 * 60);

#[derive(Clone, Copy, Debug)]
struct Scenario {
    seed: u64,
    has_equal_nodes: bool,
    interval: DurationMs,
    query_offset: DurationMs,
    evaluation_lag: DurationMs,
    has_covering: bool,
    has_faults: bool,
    /// Whether each fault lasts until the map shows it.
    has_only_long_faults: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Kill,
    Restart,
    Freeze,
    CutOff,
}

#[derive(Debug, PartialEq)]
struct Observed {
    scrapes: BTreeSet<String>,
    recorded: BTreeSet<String>,
    notifications: BTreeSet<String>,
}

impl Scenario {
    /// Six seeds in a row have each interval in both layouts, and 18 have each offset with each of these.
    fn from_seed(seed: u64) -> Scenario {
        Scenario {
            seed,
            has_equal_nodes: seed.is_multiple_of(2),
            interval: DurationMs::secs([15, 30, 60][(seed % 3) as usize]),
            query_offset: DurationMs::mins([0, 1, 5][((seed + seed / 6) % 3) as usize]),
            evaluation_lag: EVALUATION_LAG,
            has_covering: true,
            has_faults: true,
            has_only_long_faults: false,
        }
    }

    /// An alert over the recording rule of another group depends on when that group's ruler takes over. So it is steady.
    fn groups(&self) -> Vec<GroupDefinition> {
        let rate = format!("rate(seconds_total[{}ms])", 2 * self.interval.0);
        let groups = [
            format!("{{record: seen, expr: 'count({rate})'}}"),
            format!("{{alert: Steady, expr: '{rate} > 0'}}"),
            "{alert: SteadyRecorded, expr: 'last_over_time(seen[1m]) > 0'}".to_owned(),
            "{alert: Broken, expr: 'broken == 1'}, {alert: BrokenFor, expr: 'broken == 1', for: 30s}".to_owned(),
            "{record: many, expr: 'sum(broken)'}, {alert: Many, expr: 'many > 9'}".to_owned(),
            "{alert: Pushed, expr: 'pushed == 1'}".to_owned(),
        ];
        let offset = self.query_offset.0;
        let group =
            |(n, rules)| format!("- {{name: g{n}, interval: 15s, query_offset: {offset}ms, rules: [{rules}]}}\n");
        let text = format!("groups:\n{}", groups.iter().enumerate().map(group).collect::<String>());
        load("r.yml", &text, &LoadOptions::default()).unwrap().groups
    }

    async fn run(self) -> Observed {
        let pushed = format!("load 15s\n  pushed{}\n", " 1x3 0x3".repeat(20));
        let simulated = SimulatedCluster::with(self.seed, &pushed, self.groups());
        *simulated.has_equal_nodes.lock().unwrap() = self.has_equal_nodes;
        *simulated.evaluation_lag.lock().unwrap() = self.evaluation_lag;
        let mut nodes = Nodes { scenario: self, simulated, scrapes: Arc::default(), running: BTreeMap::new() };
        for name in nodes.names() {
            nodes.start(&name);
        }
        sleep(Duration::from_secs(WARM_SECONDS.unsigned_abs()) + self.query_offset.to_std()).await;
        let calm_at = Instant::now() + FAULTS_DURATION;
        while self.has_faults && Instant::now() + Duration::from_secs(90) < calm_at {
            nodes.fail_and_recover().await;
        }
        tokio::time::sleep_until(calm_at + self.query_offset.to_std() + Duration::from_secs(60)).await;
        let scrapes = nodes.scrapes.lock().unwrap().clone();
        let recorded = nodes.simulated.written.lock().unwrap().clone();
        let notifications = nodes.simulated.sent.lock().unwrap().clone();
        Observed { scrapes, recorded, notifications }
    }
}

struct Nodes {
    scenario: Scenario,
    simulated: Arc<SimulatedCluster>,
    scrapes: Arc<Mutex<BTreeSet<String>>>,
    running: BTreeMap<String, Node>,
}

struct Node {
    ruler: Option<Ruler>,
    scraper: Option<JoinHandle<()>>,
    is_frozen: watch::Sender<bool>,
    is_cut: watch::Sender<bool>,
}

impl Nodes {
    /// The first letter of a name is the zone. Separate roles have a ruler and two scrapers in each.
    fn names(&self) -> Vec<String> {
        let suffixes = if self.scenario.has_equal_nodes { &[""][..] } else { &["", "1", "2"] };
        RULERS.iter().flat_map(|zone| suffixes.iter().map(move |suffix| format!("{zone}{suffix}"))).collect()
    }

    fn start(&mut self, name: &str) {
        let Replica { node, incarnation } = replica(name);
        let ruler = RULERS.contains(&name).then(|| start(&self.simulated, name));
        if ruler.is_none() {
            let zone = Zone::new(&name[..1]).unwrap();
            let address = Address::new("s:1").unwrap();
            let roles = Roles::one(Role::Scraper);
            self.simulated.apply(&ClusterCommand::Join { node, roles, zone, address, incarnation });
        }
        let is_frozen = watch::Sender::new(false);
        let is_cut = watch::Sender::new(false);
        let connection = Connection {
            simulated: self.simulated.clone(),
            name: name.into(),
            is_cut: is_cut.subscribe(),
            applied_map: Arc::default(),
        };
        let scraper = (self.scenario.has_equal_nodes || ruler.is_none())
            .then(|| tokio::spawn(unless_frozen(is_frozen.subscribe(), self.scraper(connection))));
        self.running.insert(name.to_owned(), Node { ruler, scraper, is_frozen, is_cut });
    }

    fn scraper(&self, connection: Connection) -> impl Future<Output = ()> + use<> {
        let simulated = self.simulated.clone();
        let process = simulated.now().0.unsigned_abs();
        let (map, _) = connection.follow();
        let me = replica(&connection.name).node;
        let covering =
            self.simulated.scrapers.add(&me, process, map.clone(), Arc::new(move || simulated.now().to_ms()));
        covering.set_jobs(Arc::new([JOB_DIGEST].into()));
        let Scenario { interval, has_covering, .. } = self.scenario;
        let scraper = Scraper { me, connection, interval, scrapes: self.scrapes.clone(), loops: BTreeMap::new() };
        async move {
            let watch_peers = futures::future::OptionFuture::from(has_covering.then(|| covering.clone().run()));
            futures::join!(watch_peers, scraper.run(map, &covering));
        }
    }

    /// Lets a node or a zone fail, and does what the leader does about that.
    async fn fail_and_recover(&mut self) {
        let simulated = self.simulated.clone();
        let below = |count: usize| usize::try_from(simulated.random(0, count as i64)).unwrap();
        let millis = |low, high| Duration::from_millis(simulated.random(low, high).unsigned_abs());
        let mut failing = self.names();
        let chosen = failing[below(failing.len())].clone();
        let is_zone = below(2) == 0;
        failing.retain(|name| *name == chosen || is_zone && name[..1] == chosen[..1]);
        let (faults, millis_min) = match self.scenario.has_only_long_faults {
            true => (&[Fault::Kill, Fault::Freeze, Fault::CutOff][..], 11_000),
            false => (&[Fault::Kill, Fault::Restart, Fault::Freeze, Fault::CutOff][..], 2000),
        };
        let fault = faults[below(faults.len())];
        for name in &failing {
            self.fail(name, fault);
        }
        let duration = if fault == Fault::Restart { millis(0, 1500) } else { millis(millis_min, 40_000) };
        let back_at = Instant::now() + duration;
        if duration > LEASE {
            // The last heartbeats were up to three seconds before the failure.
            sleep(LEASE - Duration::from_secs(3)).await;
            for name in &failing {
                sleep(millis(0, 1000)).await;
                simulated.set_state(name, NodeState::Down);
            }
        }
        tokio::time::sleep_until(back_at).await;
        for name in &failing {
            match fault {
                Fault::Kill | Fault::Restart => self.start(name),
                Fault::Freeze | Fault::CutOff => self.reconnect(name),
            }
        }
        sleep(millis(0, 3000)).await;
        for name in &failing {
            simulated.set_state(name, NodeState::Up);
        }
        sleep(millis(5000, 40_000)).await;
    }

    fn fail(&mut self, name: &str, fault: Fault) {
        let id = replica(name).node;
        let node = &self.running[name];
        node.is_cut.send_replace(true);
        node.is_frozen.send_replace(fault == Fault::Freeze);
        if let Some(ruler) = &node.ruler {
            ruler.cut.send_replace(true);
        }
        if matches!(fault, Fault::Freeze | Fault::CutOff) {
            return self.simulated.scrapers.cut_off(&id);
        }
        self.simulated.scrapers.kill(&id);
        if let Some(scraper) = self.running.remove(name).unwrap().scraper {
            scraper.abort();
        }
    }

    fn reconnect(&self, name: &str) {
        let node = &self.running[name];
        node.is_cut.send_replace(false);
        node.is_frozen.send_replace(false);
        if let Some(ruler) = &node.ruler {
            ruler.cut.send_replace(false);
        }
        self.simulated.scrapers.reconnect(&replica(name).node);
    }
}

async fn unless_frozen(mut is_frozen: watch::Receiver<bool>, work: impl Future<Output = ()>) {
    let mut work = std::pin::pin!(work);
    while is_frozen.wait_for(|is_frozen| !is_frozen).await.is_ok() {
        tokio::select! {
            biased;
            _ = is_frozen.wait_for(|is_frozen| *is_frozen) => {}
            () = &mut work => return,
        }
    }
}

/// Models the pools and loops of a scraper.
struct Scraper {
    me: NodeId,
    connection: Connection,
    interval: DurationMs,
    scrapes: Arc<Mutex<BTreeSet<String>>>,
    /// By the number of the target.
    loops: BTreeMap<u64, ScrapeLoop>,
}

struct ScrapeLoop {
    next_tick: TimestampMs,
    /// Set while the target is handed over.
    last_tick_max: Option<TimestampMs>,
}

impl Scraper {
    async fn run(mut self, mut map: watch::Receiver<Arc<ClusterMap>>, covering: &Covering) {
        let mut covers = covering.cover();
        let mut writes = FuturesUnordered::new();
        loop {
            let cover = covers.borrow_and_update().clone();
            let ring = Ring::new(live_scrapers(&map.borrow_and_update()).cloned(), 64);
            self.update_loops(&ring, &cover);
            cover.record_applied(&Arc::new([JOB_DIGEST].into()));
            loop {
                let now = self.now();
                for target in 0..TARGETS {
                    let tick = self.last_tick(target);
                    if let Some(due) = self.loops.get_mut(&target).filter(|one| one.next_tick <= now) {
                        due.next_tick = tick + self.interval;
                        writes.push(self.write(target, tick));
                    }
                }
                self.loops.retain(|_, one| one.last_tick_max.is_none_or(|last| one.next_tick <= last));
                let next_tick = self.loops.values().map(|one| one.next_tick).min().unwrap_or(now + self.interval);
                tokio::select! {
                    biased;
                    Ok(()) = map.changed() => break,
                    Ok(()) = covers.changed() => break,
                    Some(()) = writes.next() => {}
                    () = sleep((next_tick - now).to_std()) => {}
                }
            }
        }
    }

    fn update_loops(&mut self, ring: &Ring<NodeId>, cover: &covering::Cover) {
        let now = self.now();
        for target in 0..TARGETS {
            let hash = u64::MAX / TARGETS * target;
            let covered = cover.target(&self.me, ring, hash, JOB_DIGEST);
            let is_mine = covered.is_some() || ring.owner(hash) == Some(&self.me);
            let last_tick = self.last_tick(target);
            match self.loops.get_mut(&target) {
                Some(running) if is_mine => running.last_tick_max = None,
                Some(running) => _ = running.last_tick_max.get_or_insert(now + self.interval + PROPAGATION),
                None if is_mine => {
                    let next_tick = match covered.map(|covered| covered.catch_up(last_tick, self.interval, now)) {
                        Some(CatchUp::ScrapeLastTick) => last_tick,
                        Some(CatchUp::WaitForNextTick) | None => last_tick + self.interval,
                    };
                    self.loops.insert(target, ScrapeLoop { next_tick, last_tick_max: None });
                }
                None => {}
            }
        }
    }

    /// The values depend only on the tick, so that late scrapes can be compared exactly.
    fn write(&self, target: u64, tick: TimestampMs) -> impl Future<Output = ()> + use<> {
        let connection = self.connection.clone();
        let scrapes = self.scrapes.clone();
        async move {
            sleep(WRITE_DELAY).await;
            if *connection.is_cut.borrow() {
                return;
            }
            let second = (tick - START).0 / 1000;
            let broken = (second + 7 * target as i64) / 75 % 2;
            for (name, value) in [("seconds_total", second), ("broken", broken)] {
                let mut labels = model::LabelsBuilder::default();
                labels.set("__name__", name).set("instance", &target.to_string());
                let mut simulation = connection.simulated.simulation.lock().unwrap();
                simulation.append(&labels.build(), tick, SampleValue::Float(value as f64)).ok();
            }
            scrapes.lock().unwrap().insert(format!("{second:>5} {target}"));
        }
    }

    /// The phases are spread evenly, so that some tick is just before each evaluation.
    fn last_tick(&self, target: u64) -> TimestampMs {
        let phase = 100 + self.interval.0 * target as i64 / TARGETS as i64;
        let now = self.now();
        now - DurationMs(((now - START).0 - phase).rem_euclid(self.interval.0))
    }

    fn now(&self) -> TimestampMs {
        self.connection.simulated.now().to_ms()
    }
}

#[test]
fn a_failed_node_or_zone_loses_no_scrape_and_changes_no_alert() {
    let first = harness::seed("nodes that fail while scrapers cover");
    for seed in first..first + 6 {
        let scenario = Scenario::from_seed(seed);
        let expected = alone(Scenario { has_faults: false, ..scenario }.run());
        assert!(expected.scrapes.len() > 150 && expected.notifications.len() > 150, "{scenario:?}: {expected:?}");
        let found = alone(scenario.run());
        compare(&format!("scrapes of {scenario:?}"), seed, &expected.scrapes, &found.scrapes);
        compare(&format!("alerts of {scenario:?}"), seed, &expected.notifications, &found.notifications);
        compare(&format!("samples of {scenario:?}"), seed, &expected.recorded, &found.recorded);
    }
}

#[test]
fn without_covering_failures_lose_scrapes_and_change_alerts() {
    let scenario = Scenario { has_covering: false, ..Scenario::from_seed(0) };
    let expected = alone(Scenario { has_faults: false, ..scenario }.run());
    let found = alone(scenario.run());
    assert!(!found.scrapes.is_superset(&expected.scrapes));
    assert!(!found.notifications.is_superset(&expected.notifications));
}

#[test]
fn lost_scrapes_resolve_no_alert_at_any_interval_and_query_offset() {
    let first = harness::seed("nodes that fail without covering");
    for seed in first..first + 9 {
        let query_offset = DurationMs::mins([0, 1, 5][(seed / 3 % 3) as usize]);
        let scenario =
            Scenario { has_covering: false, has_only_long_faults: true, query_offset, ..Scenario::from_seed(seed) };
        let mut steady = alone(scenario.run()).notifications;
        steady.retain(|note| note.contains("\"Steady\""));
        assert_eq!(steady.len() as u64, TARGETS, "{scenario:?}: {steady:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_covered_failure_holds_the_alerts_over_the_localhost_targets_of_its_node() {
    // No scraper reaches the targets of `b` from 120 s to 165 s. The series of the other host ends for good.
    let series = "load 5s\n  m{instance='b:9100', job='own'} 1x23 _x9 1x60\n  \
                  m{instance='bb:9100', job='other'} 1x23\n  late{instance='b:9100'} _x21 1x1 _x9 1x60\n";
    let text = "groups:
      - name: g
        interval: 5s
        rules:
          - {alert: Own, expr: 'count_over_time(m{job=\"own\"}[20s])'}
          - {alert: Sum, expr: 'sum(count_over_time(m{job=\"own\"}[20s]))'}
          - {record: own, expr: 'sum(count_over_time(m{job=\"own\"}[20s]))'}
          - {alert: Recorded, expr: own}
          - {alert: Other, expr: 'count_over_time(m[20s]) unless on (job) last_over_time(m{job=\"own\"}[5m])'}
          - {alert: OtherSum, expr: 'sum(count_over_time(m{job=\"other\"}[20s]))'}
      - name: offset
        interval: 5s
        query_offset: 30s
        rules:
          - {alert: Late, expr: 'count_over_time(late[20s])'}";
    let simulated = SimulatedCluster::with(1, series, load("r.yml", text, &LoadOptions::default()).unwrap().groups);
    *simulated.has_equal_nodes.lock().unwrap() = true;
    let scenario = Scenario::from_seed(0);
    let mut nodes = Nodes { scenario, simulated: simulated.clone(), scrapes: Arc::default(), running: BTreeMap::new() };
    for name in RULERS {
        nodes.start(name);
    }
    sleep(Duration::from_secs(120)).await;
    nodes.fail("b", Fault::Kill);
    silence(&simulated, "b", Duration::from_secs(30)).await;
    nodes.start("b");
    sleep(Duration::from_secs(55)).await;
    let sent = simulated.sent.lock().unwrap();
    for (name, resolves) in
        [("Own", false), ("Sum", false), ("Recorded", false), ("Late", false), ("Other", true), ("OtherSum", true)]
    {
        let notes = Vec::from_iter(sent.iter().filter(|note| note.contains(&format!("{name:?}"))));
        assert!(!notes.is_empty(), "{name}: {sent:#?}");
        assert_eq!(notes.iter().any(|note| note.contains("Some")), resolves, "{name}: {sent:#?}");
    }
}

#[test]
fn only_with_a_lag_or_a_query_offset_rules_see_the_newest_scrape_of_each_target() {
    for (lag_ms, offset_ms, sees_all) in [(0, 0, false), (500, 0, true), (0, 500, true)] {
        let scenario = Scenario {
            evaluation_lag: DurationMs(lag_ms),
            query_offset: DurationMs(offset_ms),
            // Every tick is then in the last 200 ms before some evaluation.
            interval: DurationMs(14_900),
            has_faults: false,
            ..Scenario::from_seed(0)
        };
        let resolves_steady = |note: &String| note.contains("\"Steady\"") && note.contains("Some");
        assert_eq!(!alone(scenario.run()).notifications.iter().any(resolves_steady), sees_all, "{scenario:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_evaluation_starts_after_the_lag_less_the_query_offset_and_is_not_late() {
    for (interval, query_offset, lag_ms) in
        [("1m", "0s", 3000), ("5s", "0s", 1000), ("1m", "2s", 1000), ("1m", "1m", 0)]
    {
        let rules = "[{record: r, expr: 'vector(1)'}]";
        let text = format!("groups: [{{name: g, interval: {interval}, query_offset: {query_offset}, rules: {rules}}}]");
        let groups = load("r.yml", &text, &LoadOptions::default()).unwrap().groups;
        let schedule = groups[0].schedule();
        let simulated = SimulatedCluster::with(1, SERIES, groups);
        *simulated.evaluation_lag.lock().unwrap() = EVALUATION_LAG;
        let ruler = start(&simulated, "a");
        sleep(Duration::from_secs(200)).await;
        let calls = simulated.calls.lock().unwrap().clone();
        assert!(calls.len() >= 3);
        for (at, _) in &calls {
            let after_ms = at.since(schedule.last(*at)) / 1_000_000;
            assert!((lag_ms..lag_ms + 100).contains(&after_ms), "{interval}, {query_offset}: {after_ms} ms");
        }
        let metrics = ruler.process.metrics.encode();
        let lag = metrics
            .lines()
            .find(|line| line.starts_with("narthex_ruler_rule_group_lag_seconds"))
            .unwrap()
            .rsplit(' ')
            .next()
            .unwrap();
        assert!(lag.parse::<f64>().unwrap() < 0.2, "{lag}");
    }
}
