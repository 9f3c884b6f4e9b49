//! Nodes, zones, links and disks fail, and no sample is lost. Scrapes, recorded series and notifications must equal those
//! of an undisturbed run. Covering and the rulers are the real ones; a model stands for the scrape loops.

use covering::CoveringInputs;
use membership::MapSource;
use process::StallDetector;
use tokio::task::JoinHandle;

use super::scrapers::{JOB_DIGEST, Scraper, TARGETS};
use super::*;

/// The Raft leader, where that matters.
const LEADER: &str = "a";
/// A process is stalled when its disk has hung for this long.
const STALLED_AFTER: Duration = Duration::from_secs(30);
const EVALUATION_LAG: DurationMs = DurationMs::secs(3);
/// The rules have two scrapes of each target from this second on, in query time.
const WARM_SECONDS: i64 = 150;
/// Each fault has this time, with its recovery.
const FAULT_SLOT: Duration = Duration::from_secs(100);

#[derive(Clone, Copy, Debug)]
struct Scenario {
    seed: u64,
    has_equal_nodes: bool,
    interval: DurationMs,
    query_offset: DurationMs,
    evaluation_lag: DurationMs,
    has_covering: bool,
    has_faults: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Kill,
    Restart,
    Freeze,
    CutOff,
    /// One node cannot call another. The numbers are places in [`RULERS`].
    OneWayLink(usize, usize),
    Link(usize, usize),
    /// The leader gets no heartbeats from the majority of a group, which works.
    LeaderWithoutIngesters,
    HungDisk,
    /// No write is acknowledged for under a minute.
    Stall(StorageState),
    /// A node restarts again and again.
    Flap,
    ClockStep,
}

impl Fault {
    fn all() -> Vec<Fault> {
        use Fault::*;
        let mut all = vec![Kill, Restart, Freeze, CutOff, LeaderWithoutIngesters, HungDisk, Flap, ClockStep];
        all.extend([StorageState::HangsWrites, StorageState::Hangs, StorageState::Rejects].map(Stall));
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            all.extend([Link(one, other), OneWayLink(one, other), OneWayLink(other, one)]);
        }
        all
    }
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
            // The condition is visible for at most two minutes.
            "{alert: Never, expr: 'broken == 1', for: 135s}".to_owned(),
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
        let pushed = format!("load 15s\n  pushed{}\n", " 1x3 0x3".repeat(40));
        let simulated = SimulatedCluster::with(self.seed, &pushed, self.groups());
        *simulated.evaluation_lag.lock().unwrap() = self.evaluation_lag;
        let mut nodes = Nodes { scenario: self, simulated, scrapes: Arc::default(), running: BTreeMap::new() };
        nodes.simulated.add_ingester();
        *nodes.simulated.has_equal_nodes.lock().unwrap() = self.has_equal_nodes;
        for name in nodes.names() {
            nodes.start(&name);
        }
        sleep(Duration::from_secs(WARM_SECONDS.unsigned_abs()) + self.query_offset.to_std()).await;
        let mut faults = Fault::all();
        while !faults.is_empty() {
            let fault = faults.remove(nodes.below(faults.len()));
            let calm_at = Instant::now() + FAULT_SLOT;
            if self.has_faults {
                sleep(nodes.millis(0, 15_000)).await;
                nodes.perform(fault).await;
            }
            tokio::time::sleep_until(calm_at).await;
        }
        sleep(self.query_offset.to_std() + Duration::from_secs(60)).await;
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
    disk_hangs_since: Arc<Mutex<Option<Instant>>>,
}

/// The map of a scraper, which is current while the scraper has a leader.
struct FollowedMap(watch::Receiver<Arc<ClusterMap>>, Connection);

impl MapSource for FollowedMap {
    fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.0.clone()
    }

    fn age(&self) -> Option<Duration> {
        self.1.has_leader_contact().then_some(Duration::ZERO)
    }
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
        let disk_hangs_since = Arc::<Mutex<Option<Instant>>>::default();
        let stalls = StallDetector::default();
        let since = disk_hangs_since.clone();
        stalls.watch_disk(move || since.lock().unwrap().map_or(Duration::ZERO, |since| since.elapsed()));
        let scraper = (self.scenario.has_equal_nodes || ruler.is_none())
            .then(|| tokio::spawn(unless_frozen(is_frozen.subscribe(), self.scraper(connection, stalls))));
        self.running.insert(name.to_owned(), Node { ruler, scraper, is_frozen, is_cut, disk_hangs_since });
    }

    fn scraper(&self, connection: Connection, stalls: StallDetector) -> impl Future<Output = ()> + use<> {
        let (map, _) = connection.follow();
        let me = replica(&connection.name).node;
        let clock = connection.clone();
        let covering = self.simulated.scrapers.add_with(CoveringInputs {
            me: me.clone(),
            process: self.simulated.now().0.unsigned_abs(),
            map: Arc::new(FollowedMap(map.clone(), connection.clone())),
            transport: self.simulated.scrapers.transport_for(&me),
            clock: Arc::new(move || clock.simulated.clock_of(&clock.name)),
            stalls,
        });
        covering.set_jobs(Arc::new([JOB_DIGEST].into()));
        let Scenario { interval, has_covering, .. } = self.scenario;
        let scraper = Scraper::new(connection, interval, self.scrapes.clone());
        async move {
            let watch_peers = futures::future::OptionFuture::from(has_covering.then(|| covering.clone().run()));
            futures::join!(watch_peers, scraper.run(map, &covering));
        }
    }

    fn below(&self, count: usize) -> usize {
        usize::try_from(self.simulated.random(0, count as i64)).unwrap()
    }

    fn millis(&self, low: i64, high: i64) -> Duration {
        Duration::from_millis(self.simulated.random(low, high).unsigned_abs())
    }

    /// Returns when the fault has ended.
    async fn perform(&mut self, fault: Fault) {
        let simulated = self.simulated.clone();
        let name = self.names().remove(self.below(self.names().len()));
        match fault {
            Fault::Kill | Fault::Restart | Fault::Freeze | Fault::CutOff => self.fail_and_recover(&name, fault).await,
            Fault::OneWayLink(caller, peer) => self.break_links(&[(RULERS[caller], RULERS[peer])]).await,
            Fault::Link(one, other) => {
                self.break_links(&[(RULERS[one], RULERS[other]), (RULERS[other], RULERS[one])]).await
            }
            Fault::LeaderWithoutIngesters => {
                silence(&simulated, "ingester", self.millis(20_000, 70_000)).await;
                simulated.set_state("ingester", NodeState::Up);
            }
            Fault::HungDisk => {
                *self.running[&name].disk_hangs_since.lock().unwrap() = Some(Instant::now());
                *simulated.without_leader.lock().unwrap() = Some(name.clone());
                sleep(STALLED_AFTER).await;
                silence(&simulated, &name, self.millis(0, 35_000)).await;
                *self.running[&name].disk_hangs_since.lock().unwrap() = None;
                self.rejoin(&name);
            }
            Fault::Stall(state) => {
                simulated.storage.send_replace(state);
                sleep(self.millis(2000, 55_000)).await;
                simulated.storage.send_replace(StorageState::Works);
            }
            Fault::Flap => {
                for _ in 0..4 {
                    self.fail_and_recover(&name, Fault::Restart).await;
                    sleep(self.millis(5000, 10_000)).await;
                }
            }
            Fault::ClockStep => {
                // Within the evaluation lag. The leader corrects no clock that is off by less than 30 seconds.
                for step in [-2000, 2000, 0] {
                    simulated.clock_steps.lock().unwrap().insert(name.clone(), DurationMs(step));
                    sleep(self.millis(5000, 25_000)).await;
                }
            }
        }
    }

    /// Breaks the calls of all nodes in one zone to those in another. The third zone still reaches both.
    async fn break_links(&self, zones: &[(&str, &str)]) {
        let in_zone = |zone| self.names().into_iter().filter(move |name| name.starts_with(zone));
        for (callers, peers) in zones {
            for caller in in_zone(*callers) {
                in_zone(*peers)
                    .for_each(|peer| self.simulated.scrapers.block(&replica(&caller).node, &replica(&peer).node));
            }
        }
        let duration = self.millis(5000, 70_000);
        match zones.iter().find(|(_, peers)| *peers == LEADER) {
            Some((zone, _)) => {
                *self.simulated.without_leader.lock().unwrap() = Some((*zone).to_owned());
                silence(&self.simulated, zone, duration).await;
                self.rejoin(zone);
            }
            None => sleep(duration).await,
        }
        self.simulated.scrapers.unblock_all();
    }

    fn rejoin(&self, name: &str) {
        *self.simulated.without_leader.lock().unwrap() = None;
        self.simulated.set_state(name, NodeState::Up);
    }

    /// Lets a node or its zone fail, and does what the leader does about that.
    async fn fail_and_recover(&mut self, chosen: &str, fault: Fault) {
        let simulated = self.simulated.clone();
        let millis = |low, high| Duration::from_millis(simulated.random(low, high).unsigned_abs());
        let mut failing = self.names();
        let is_zone = self.below(2) == 0;
        failing.retain(|name| name == chosen || is_zone && name[..1] == chosen[..1]);
        for name in &failing {
            self.fail(name, fault);
        }
        let duration = if fault == Fault::Restart { millis(0, 1500) } else { millis(2000, 40_000) };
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
            if self.running.contains_key(name) { self.reconnect(name) } else { self.start(name) }
        }
        sleep(millis(0, 3000)).await;
        for name in &failing {
            simulated.set_state(name, NodeState::Up);
        }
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

#[test]
fn a_failure_that_loses_no_sample_changes_no_recorded_series_and_no_alert() {
    let first = harness::seed("nodes that fail while scrapers cover");
    for seed in first..first + 6 {
        let scenario = Scenario::from_seed(seed);
        let expected = alone(Scenario { has_faults: false, ..scenario }.run());
        assert!(expected.scrapes.len() > 150 && expected.notifications.len() > 150, "{scenario:?}: {expected:?}");
        assert!(expected.notifications.iter().all(|note| !note.contains("Never")), "{scenario:?}");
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

/// The third node cannot know whether it is the one that is cut off. It is not, because it keeps its rule groups.
#[tokio::test(start_paused = true)]
async fn the_survivor_of_three_all_in_one_nodes_resolves_no_alert_for_the_scrapes_of_the_others() {
    let scenario = Scenario::from_seed(0);
    let alert =
        |n| format!("{{name: g{n}, interval: 15s, rules: [{{alert: A{n}, expr: 'rate(seconds_total[45s]) > 0'}}]}}, ");
    let text = format!("groups: [{}]", String::from_iter((0..8).map(alert)));
    let simulated = SimulatedCluster::with(1, "", load("r.yml", &text, &LoadOptions::default()).unwrap().groups);
    *simulated.has_equal_nodes.lock().unwrap() = true;
    let mut nodes = Nodes { scenario, simulated: simulated.clone(), scrapes: Arc::default(), running: BTreeMap::new() };
    RULERS.into_iter().for_each(|name| nodes.start(name));
    seconds(120).await;
    *simulated.has_leader.lock().unwrap() = false;
    simulated.storage.send_replace(StorageState::Rejects);
    ["b", "c"].into_iter().for_each(|name| nodes.fail(name, Fault::Kill));
    seconds(45).await;
    ["b", "c"].into_iter().for_each(|name| nodes.start(name));
    simulated.storage.send_replace(StorageState::Works);
    *simulated.has_leader.lock().unwrap() = true;
    seconds(200).await;
    let sent = simulated.sent.lock().unwrap();
    assert_eq!(sent.len() as u64, 8 * TARGETS, "{sent:#?}");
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
