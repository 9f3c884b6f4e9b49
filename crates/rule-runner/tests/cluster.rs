//! Three rulers evaluate rules while they are killed and cut off, and while the control plane has no leader. Series and
//! notifications must equal those of an undisturbed run. Time is simulated, and series are in memory.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::unwrap_used, reason = "what fails is to fail the test")]

#[path = "cluster/failover.rs"]
mod failover;
#[path = "cluster/gaps.rs"]
mod gaps;
#[path = "cluster/pace.rs"]
mod pace;
#[path = "cluster/scrapers.rs"]
mod scrapers;
#[path = "cluster/waiting.rs"]
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, Feature, Incarnation, MapVersion, NodeId,
    NodeState, Replica, ReplicatedState, Role, Roles, RuleGroupId, RuleGroups, Zone,
};
use futures::FutureExt;
use futures::future::BoxFuture;
use harness::Random;
use membership::ClusterClock;
use model::{DurationMs, Labels, SampleValue, TimestampMs};
use process::Process;
use promql::ast::Expr;
use promql_engine::Value;
use proto::v1::{Clocks, Standby};
use rule_runner::{
    ClusterGroups, ClusterRuler, ControlPlaneView, Dependencies, Propose, ProposeError, Runner, RunnerSettings,
    SavedStates, Storage, StorageError,
};
use rules::simulation::{EvaluationOutput, Settings as SimulationSettings, Simulation};
use rules::{GroupDefinition, LoadOptions, Notification, RejectedSample, RuleWrite, TimeNs, load};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const START: TimestampMs = TimestampMs(1_700_000_000_000);
const RULERS: [&str; 3] = ["a", "b", "c"];
const LEASE: Duration = Duration::from_secs(10);
/// The longest time until a node that is cut off stands by.
const NOTICED_AFTER: Duration = Duration::from_secs(24);
/// Length of a run, and the time at its end without faults.
const RUN: Duration = Duration::from_secs(30 * 60);
const CALM: Duration = Duration::from_secs(150);

const SERIES: &str = r#"load 15s
  m{i="0"} 0x20 9x30 0x40 9x100
  m{i="1"} 9x15 0x20 9x20 0x60 9x15 0x10
  m{i="2"} 1x33 stale _x20 9x30 stale _x10 1x100
"#;

fn groups() -> Vec<GroupDefinition> {
    let group = |n: usize| {
        let delay = 20 * n;
        format!(
            "- name: g{n}\n  interval: 15s\n  rules:\n  \
             - {{record: 'r{n}:double', expr: 'm * 2'}}\n  \
             - {{record: 'r{n}:sum', expr: 'sum(r{n}:double)'}}\n  \
             - {{alert: High{n}, expr: 'm > 5', for: {delay}s, annotations: {{v: '{{{{ $value }}}}'}}}}\n  \
             - {{alert: Kept{n}, expr: 'r{n}:sum > 20', keep_firing_for: 2m}}\n"
        )
    };
    let text = format!("groups:\n{}", (0..6).map(group).collect::<String>());
    load("r.yml", &text, &LoadOptions::default()).unwrap().groups
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StorageState {
    Works,
    Rejects,
    Hangs,
    /// Queries work, as when the WALs of two ingesters hang.
    HangsWrites,
}

/// What all rulers share: time, series, Alertmanager and the control plane.
struct SimulatedCluster {
    began: Instant,
    seed: u64,
    /// Draws faults.
    random: Mutex<Random>,
    /// When each call to the storage returned, and for which ruler.
    calls: Mutex<BTreeSet<(TimeNs, String)>>,
    simulation: Mutex<Simulation>,
    written: Mutex<BTreeSet<String>>,
    sent: Mutex<BTreeSet<String>>,
    /// When the Alertmanager ends each alert, by its labels.
    ends_at: Mutex<BTreeMap<String, TimeNs>>,
    state: Mutex<ReplicatedState>,
    map: watch::Sender<Arc<ClusterMap>>,
    rule_groups: watch::Sender<Arc<RuleGroups>>,
    has_leader: Mutex<bool>,
    groups: Vec<GroupDefinition>,
    storage: watch::Sender<StorageState>,
    /// A query that lacks data, while others work.
    failing_query: Mutex<Option<&'static str>>,
    /// How long each query takes.
    query_time: Mutex<Duration>,
    /// A ruler that reaches the leader, but not the storage.
    without_storage: Mutex<Option<&'static str>>,
    /// A ruler that reaches the storage and gets the map, but not the leader. Its queries take three seconds.
    without_leader: Mutex<Option<String>>,
    /// A ruler that has had no leader for so long that its map is not current.
    outdated: Mutex<Option<String>>,
    /// What the leader concludes from the reports of nodes.
    standby: Mutex<Standby>,
    /// Whether rulers join with all roles.
    has_equal_nodes: Mutex<bool>,
    evaluation_lag: Mutex<DurationMs>,
    /// The scrapers that cover for each other.
    scrapers: covering::testing::Network,
    /// How far the clocks of nodes are ahead, without the leader noticing.
    clock_steps: Mutex<BTreeMap<String, DurationMs>>,
}

impl SimulatedCluster {
    fn new(seed: u64) -> Arc<SimulatedCluster> {
        SimulatedCluster::with(seed, SERIES, groups())
    }

    fn with(seed: u64, series: &str, groups: Vec<GroupDefinition>) -> Arc<SimulatedCluster> {
        let simulation = Simulation::new(SimulationSettings::default(), series, START).unwrap();
        let simulated = SimulatedCluster {
            began: Instant::now(),
            seed,
            calls: Mutex::default(),
            random: Mutex::new(Random::new(seed)),
            simulation: Mutex::new(simulation),
            written: Mutex::default(),
            sent: Mutex::default(),
            ends_at: Mutex::default(),
            state: Mutex::default(),
            map: watch::Sender::default(),
            rule_groups: watch::Sender::default(),
            has_leader: Mutex::new(true),
            groups,
            storage: watch::Sender::new(StorageState::Works),
            failing_query: Mutex::default(),
            query_time: Mutex::default(),
            without_storage: Mutex::default(),
            without_leader: Mutex::default(),
            outdated: Mutex::default(),
            standby: Mutex::default(),
            has_equal_nodes: Mutex::default(),
            evaluation_lag: Mutex::default(),
            scrapers: covering::testing::Network::default(),
            clock_steps: Mutex::default(),
        };
        let cluster = ClusterId(1);
        let partition_count = 4;
        simulated.apply(&ClusterCommand::CreateCluster {
            cluster,
            partition_count,
            replication_factor: 1,
            bootstrap_ingesters: 1,
        });
        let seen = simulated.map.borrow().version();
        simulated.apply(&ClusterCommand::EnableFeature { feature: Feature::Rules, seen });
        Arc::new(simulated)
    }

    fn now(&self) -> TimeNs {
        TimeNs(START.0 * 1_000_000 + i64::try_from(self.began.elapsed().as_nanos()).unwrap())
    }

    fn clock_of(&self, name: &str) -> TimestampMs {
        self.now().to_ms() + self.clock_steps.lock().unwrap().get(name).copied().unwrap_or_default()
    }

    /// Adds a group with one ingester.
    fn add_ingester(&self) {
        self.join("ingester", Role::Ingester);
        let growth = || cluster::next_growth(&self.map.borrow());
        while let Some(command) = growth() {
            self.apply(&command);
        }
    }

    fn apply(&self, command: &ClusterCommand) -> ClusterCommandOutcome {
        let mut state = self.state.lock().unwrap();
        let index = state.applied() + 1;
        let outcome = state.apply(index, command);
        self.map.send_replace(Arc::new(state.map().clone()));
        if self.rule_groups.borrow().version() != state.rule_groups().version() {
            self.rule_groups.send_replace(Arc::new(state.rule_groups().clone()));
        }
        outcome
    }

    fn random(&self, low: i64, high: i64) -> i64 {
        self.random.lock().unwrap().between(low, high)
    }

    fn join(&self, name: &str, role: Role) {
        let Replica { node, incarnation } = replica(name);
        let zone = Zone::new("z").unwrap();
        let address = Address::new(&format!("{name}:1")).unwrap();
        let roles = if *self.has_equal_nodes.lock().unwrap() { Roles::ALL } else { Roles::one(role) };
        self.apply(&ClusterCommand::Join { node, roles, zone, address, incarnation });
    }

    fn set_state(&self, name: &str, state: NodeState) {
        let Replica { node, incarnation } = replica(name);
        self.apply(&ClusterCommand::SetNodeState { node, incarnation, state });
    }
}

fn replica(name: &str) -> Replica {
    Replica { node: NodeId::new(name).unwrap(), incarnation: Incarnation(1) }
}

/// The connections of a ruler process. While they are cut, every call hangs. They stay cut if it is killed.
#[derive(Clone)]
struct Connection {
    simulated: Arc<SimulatedCluster>,
    name: String,
    is_cut: watch::Receiver<bool>,
    applied_map: Arc<Mutex<MapVersion>>,
}

impl Connection {
    /// Depends on seed, ruler and time, but not on the order of calls: Tokio wakes the tasks of a channel at random.
    fn delay(&self, low: i64, high: i64) -> u64 {
        let key = (self.simulated.seed, &self.name, self.simulated.now(), high);
        Random::new(BuildHasherDefault::<DefaultHasher>::new().hash_one(key)).between(low, high).unsigned_abs()
    }

    fn has_leader(&self) -> bool {
        *self.simulated.has_leader.lock().unwrap() && !self.is_without_leader()
    }

    fn is_without_leader(&self) -> bool {
        self.simulated.without_leader.lock().unwrap().as_ref() == Some(&self.name)
    }

    /// Waits as long as a call takes.
    async fn pass(&self) {
        sleep(Duration::from_millis(self.delay(1, 30))).await;
        if self.is_cut.clone().wait_for(|is_cut| !is_cut).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Connection {
    /// Waits as long as a call to the storage takes. It fails if the connections stay cut.
    async fn wait_for_response(&self, hangs_in: &[StorageState]) -> Result<(), StorageError> {
        let limit = Duration::from_secs(self.delay(1, 10));
        let passed = tokio::time::timeout(limit, self.pass()).await;
        passed.map_err(|_| no_response())?;
        self.simulated.calls.lock().unwrap().insert((self.simulated.now(), self.name.clone()));
        if *self.simulated.without_storage.lock().unwrap() == Some(&self.name) {
            return Err(no_response());
        }
        let mut storage = self.simulated.storage.subscribe();
        let responded = storage.wait_for(|state| !hangs_in.contains(state));
        match tokio::time::timeout(Duration::from_secs(30), responded).await {
            Ok(Ok(state)) if *state != StorageState::Rejects => Ok(()),
            _ => Err(no_response()),
        }
    }
}

fn no_response() -> StorageError {
    StorageError::Unavailable("no answer".to_owned())
}

impl ControlPlaneView for Connection {
    fn is_current(&self) -> bool {
        self.simulated.outdated.lock().unwrap().as_ref() != Some(&self.name)
    }

    fn has_leader_contact(&self) -> bool {
        !*self.is_cut.borrow() && self.has_leader()
    }

    fn applied_map_version(&self) -> MapVersion {
        *self.applied_map.lock().unwrap()
    }

    fn committed_group(&self, group: RuleGroupId) -> Option<Arc<cluster::RuleGroupRecord>> {
        self.simulated.state.lock().unwrap().rule_groups().group(group).cloned()
    }

    fn undelivered(&self) -> Vec<(NodeId, model::TenantId)> {
        Vec::new()
    }

    fn stands_by(&self, ruler: &NodeId) -> bool {
        self.simulated.standby.lock().unwrap().nodes.contains(&ruler.to_string())
    }

    fn is_alive(&self, node: &NodeId) -> bool {
        self.has_leader_contact() && self.simulated.map.borrow().is_node_up(node)
    }
}

impl Storage for Connection {
    fn across(self: Arc<Self>, _: &[model::TenantId]) -> Arc<dyn Storage> {
        self
    }

    fn query<'a>(
        &'a self,
        expr: &'a Expr,
        text: &Arc<str>,
        at: TimestampMs,
        lookback: Option<DurationMs>,
    ) -> BoxFuture<'a, Result<Value, StorageError>> {
        let fails = *self.simulated.failing_query.lock().unwrap() == Some(&**text);
        async move {
            self.wait_for_response(&[StorageState::Hangs]).await?;
            let usual_time = *self.simulated.query_time.lock().unwrap();
            let query_time = if self.is_without_leader() { Duration::from_secs(3) } else { usual_time };
            if !query_time.is_zero() {
                sleep(query_time).await;
            }
            if fails {
                return Err(no_response());
            }
            let mut simulation = self.simulated.simulation.lock().unwrap();
            simulation.advance(self.simulated.now().to_ms());
            let result = simulation.query_back(expr, at, lookback.unwrap_or(DurationMs::mins(5)));
            result.map(|result| result.value).map_err(|e| StorageError::Failed(e.to_string()))
        }
        .boxed()
    }

    fn write<'a>(&'a self, writes: &'a [RuleWrite]) -> BoxFuture<'a, Result<Vec<Vec<RejectedSample>>, StorageError>> {
        async move {
            self.wait_for_response(&[StorageState::Hangs, StorageState::HangsWrites]).await?;
            for write in writes {
                for sample in &write.samples {
                    // Samples that exist already are rejected or have no effect.
                    if self.simulated.simulation.lock().unwrap().append(&sample.labels, write.at, sample.value.clone())
                        == Ok(true)
                    {
                        self.written(&sample.labels, write.at, &sample.value);
                    }
                }
                self.end(&write.ended, write.at).await?;
            }
            self.wait_for_response(&[StorageState::Hangs, StorageState::HangsWrites]).await?;
            Ok(vec![Vec::new(); writes.len()])
        }
        .boxed()
    }

    fn end<'a>(&'a self, series: &'a [Labels], at: TimestampMs) -> BoxFuture<'a, Result<(), StorageError>> {
        let mut done = EvaluationOutput::default();
        self.simulated.simulation.lock().unwrap().end(series, at, &mut done);
        done.written.iter().for_each(|stored| self.written(&stored.labels, stored.at, &stored.value));
        async { Ok(()) }.boxed()
    }
}

impl Connection {
    fn written(&self, labels: &Labels, at: TimestampMs, value: &SampleValue) {
        self.simulated.written.lock().unwrap().insert(format!("{:>5} {labels} {value:?}", (at.0 - START.0) / 1000));
    }

    /// A firing alert is noted once, and its end once, however often they are sent.
    fn send(&self, alerts: &[Notification]) {
        if *self.is_cut.borrow() || self.is_cut.has_changed().is_err() {
            return;
        }
        let now = self.simulated.now();
        let second = |t: TimeNs| t.to_secs() - START.0 / 1000;
        for alert in alerts {
            let end = (alert.ends_at <= now).then(|| second(alert.ends_at));
            let note = format!("{:>5} {} ends {end:?}", second(alert.starts_at), alert.labels);
            self.simulated.sent.lock().unwrap().insert(note);
            self.simulated.ends_at.lock().unwrap().insert(alert.labels.to_string(), alert.ends_at);
        }
    }

    fn propose(&self) -> Propose {
        let connection = self.clone();
        Arc::new(move |command| {
            let connection = connection.clone();
            async move {
                connection.pass().await;
                if !connection.has_leader() {
                    return Err(ProposeError::NoLeader(String::new()));
                }
                let outcome = connection.simulated.apply(&command);
                connection.pass().await;
                match outcome {
                    ClusterCommandOutcome::Committed { rejected } => Ok(rejected),
                    ClusterCommandOutcome::Changed(_) | ClusterCommandOutcome::Unchanged => Ok(Vec::new()),
                    ClusterCommandOutcome::Rejected(rejection) => Err(ProposeError::Refused(rejection.to_string())),
                }
            }
            .boxed()
        })
    }

    /// Copies of the map and the rule groups, which are not updated while the connections are cut. The groups come
    /// only from the leader.
    fn follow(&self) -> (watch::Receiver<Arc<ClusterMap>>, watch::Receiver<Arc<RuleGroups>>) {
        let mut source = self.simulated.map.subscribe();
        let map = watch::Sender::new(source.borrow_and_update().clone());
        let groups = watch::Sender::new(self.simulated.rule_groups.borrow().clone());
        let copies = (map.subscribe(), groups.subscribe());
        *self.applied_map.lock().unwrap() = map.borrow().version();
        let connection = self.clone();
        drop(tokio::spawn(async move {
            // Each command marks the map as changed.
            while source.changed().await.is_ok() {
                connection.pass().await;
                map.send_replace(source.borrow_and_update().clone());
                if !connection.is_without_leader() {
                    groups.send_replace(connection.simulated.rule_groups.borrow().clone());
                    *connection.applied_map.lock().unwrap() = map.borrow().version();
                }
            }
        }));
        copies
    }
}

/// A ruler process. Dropping it kills it.
struct Ruler {
    cut: watch::Sender<bool>,
    process: Process,
    runner: Arc<Runner>,
}

impl Drop for Ruler {
    fn drop(&mut self) {
        self.cut.send_replace(true);
    }
}

fn start(simulated: &Arc<SimulatedCluster>, name: &str) -> Ruler {
    start_with_clock(simulated, name, DurationMs::ZERO, &[])
}

/// Starts a ruler whose clock is ahead by `offset`. The leader finds the clocks of `wrong_rulers` to be off.
fn start_with_clock(simulated: &Arc<SimulatedCluster>, name: &str, offset: DurationMs, wrong_rulers: &[&str]) -> Ruler {
    let cluster = simulated.clone();
    let node = name.to_owned();
    let clock = ClusterClock::new(move || cluster.clock_of(&node) + offset);
    let wrong_rulers = wrong_rulers.iter().map(|ruler| (*ruler).to_owned()).collect();
    clock
        .on_reply(Some(Clocks { is_pending: false, time_ms: simulated.now().to_ms().0, wrong_rulers }), Instant::now());
    let (cut, is_cut) = watch::channel(false);
    let connection =
        Connection { simulated: simulated.clone(), name: name.to_owned(), is_cut, applied_map: Arc::default() };
    simulated.join(name, Role::Ruler);
    let (map, rule_groups) = connection.follow();
    let ruler = ClusterRuler {
        replica: replica(name),
        process: simulated.random(0, i64::MAX).unsigned_abs(),
        map,
        rule_groups,
        control_plane: Arc::new(connection.clone()),
        scrapers: simulated.scrapers.transport_for(&replica(name).node),
        propose: connection.propose(),
        clock: clock.clone(),
    };
    let sending = connection.clone();
    let dependencies = Dependencies {
        storage: Box::new(move |_| Arc::new(connection.clone())),
        send: Box::new(move |_, alerts: Vec<Notification>| sending.send(&alerts)),
        log: None,
        now: Box::new(move || TimeNs::from(clock.now())),
        window: Box::new(|| DurationMs::hours(3)),
        tenants: tenants::Tenants::default(),
    };
    let evaluation_lag = *simulated.evaluation_lag.lock().unwrap();
    let settings = RunnerSettings {
        resend_delay: DurationMs::secs(30),
        evaluation_lag,
        expands_inline: true,
        ..RunnerSettings::default()
    };
    let process = Process::default();
    let runner = Arc::new(Runner::new(settings, dependencies, SavedStates::default(), &process));
    simulated.scrapers.add_ruler(&replica(name).node, runner.on_unwritten_report());
    let running = runner.clone();
    let groups_of_ruler = ClusterGroups::new(ruler);
    groups_of_ruler.define(simulated.groups.clone(), Arc::default());
    drop(tokio::spawn(async move {
        let (_running, stopped) = watch::channel(false);
        groups_of_ruler.run(&running, stopped).await;
    }));
    Ruler { cut, process, runner }
}

async fn seconds(count: u64) {
    sleep(Duration::from_secs(count)).await;
}

/// Starts a scraper that only reports the scrapes which a test marks as unwritten.
fn start_reporting(simulated: &Arc<SimulatedCluster>, name: &str) -> covering::Covering {
    simulated.join(name, Role::Scraper);
    let clock = simulated.clone();
    let clock = Arc::new(move || clock.now().to_ms());
    let process = simulated.now().0.unsigned_abs();
    let covering = simulated.scrapers.add(&replica(name).node, process, simulated.map.subscribe(), clock);
    drop(tokio::spawn(covering.clone().run()));
    covering
}

/// Does what the leader does when a ruler is silent for `time`.
async fn silence(simulated: &SimulatedCluster, name: &str, time: Duration) {
    sleep(time.min(LEASE)).await;
    if time > LEASE {
        simulated.set_state(name, NodeState::Down);
        sleep(time - LEASE).await;
    }
}

/// Runs the rules and returns the samples and notifications. `faults` may break one thing at a time.
async fn run(seed: u64, faults: bool) -> (BTreeSet<String>, BTreeSet<String>) {
    let simulated = simulate(seed, faults).await;
    let written = simulated.written.lock().unwrap().clone();
    let sent = simulated.sent.lock().unwrap().clone();
    (written, sent)
}

async fn simulate(seed: u64, faults: bool) -> Arc<SimulatedCluster> {
    let simulated = SimulatedCluster::new(seed);
    let mut rulers: Vec<Ruler> = RULERS.iter().map(|name| start(&simulated, name)).collect();
    sleep(Duration::from_secs(60)).await;
    while faults && simulated.began.elapsed() < RUN - CALM {
        let seconds = |low, high| Duration::from_secs(simulated.random(low, high).unsigned_abs());
        let millis = |high| Duration::from_millis(simulated.random(0, high).unsigned_abs());
        sleep(millis(40_000)).await;
        let place = usize::try_from(simulated.random(0, 3)).unwrap();
        let name = RULERS[place];
        match simulated.random(0, 5) {
            0 | 1 => {
                rulers.remove(place);
                silence(&simulated, name, seconds(0, 40)).await;
                rulers.insert(place, start(&simulated, name));
            }
            2 | 3 => {
                rulers[place].cut.send_replace(true);
                silence(&simulated, name, seconds(0, 40)).await;
                rulers[place].cut.send_replace(false);
                sleep(millis(3000)).await;
                simulated.set_state(name, NodeState::Up);
            }
            _ => {
                *simulated.has_leader.lock().unwrap() = false;
                sleep(seconds(1, 40)).await;
                *simulated.has_leader.lock().unwrap() = true;
            }
        }
        // A fault lasts until the rulers have committed again. One that restarts before cannot tell it from an outage.
        sleep(Duration::from_secs(1)).await;
    }
    sleep(RUN.saturating_sub(simulated.began.elapsed())).await;
    simulated
}

fn compare(what: &str, seed: u64, expected: &BTreeSet<String>, found: &BTreeSet<String>) {
    let missing: Vec<_> = expected.difference(found).take(10).collect();
    let surplus: Vec<_> = found.difference(expected).take(10).collect();
    assert!(
        missing.is_empty() && surplus.is_empty(),
        "seed {seed}: {what}: missing {missing:#?}, surplus {surplus:#?}"
    );
}

/// Gives a run its own runtime, so that no task of an earlier run takes part.
fn alone<T>(run: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(run)
}

#[test]
fn a_seed_repeats_its_run() {
    let seed = harness::seed("rulers that fail");
    let [first, second] = [seed; 2].map(|seed| alone(simulate(seed, true)).calls.lock().unwrap().clone());
    assert!(first.len() > 1000);
    assert_eq!(first.symmetric_difference(&second).next(), None);
}

#[test]
fn rules_go_on_as_if_nothing_had_happened() {
    let (samples, alerts) = alone(run(1, false));
    assert!(samples.len() > 4000 && alerts.len() > 50, "{} samples, {} alerts", samples.len(), alerts.len());
    let first = harness::seed("rulers that fail");
    for seed in first..first + 8 {
        let (found_samples, found_alerts) = alone(run(seed, true));
        compare("samples", seed, &samples, &found_samples);
        compare("alerts", seed, &alerts, &found_alerts);
    }
}

#[tokio::test(start_paused = true)]
async fn a_ruler_with_a_wrong_clock_gives_up_its_groups_or_uses_the_time_of_the_cluster() {
    let (samples, alerts) = run(1, false).await;
    let simulated = SimulatedCluster::new(1);
    let owners = || BTreeSet::from_iter(simulated.rule_groups.borrow().groups().map(|(_, g)| g.owner.to_string()));
    let _wrong = [("a", 10), ("b", -10)]
        .map(|(name, minutes)| start_with_clock(&simulated, name, DurationMs::mins(minutes), &["a", "b"]));
    sleep(RUN / 2).await;
    assert_eq!(Vec::from_iter(owners()), ["a", "b"]);
    let _right = start(&simulated, "c");
    sleep(RUN / 2).await;
    assert_eq!(Vec::from_iter(owners()), ["c"]);
    compare("samples", 1, &samples, &simulated.written.lock().unwrap());
    compare("alerts", 1, &alerts, &simulated.sent.lock().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_ruler_that_is_cut_off_from_the_storage_gives_up_its_groups_even_to_one_with_a_wrong_clock() {
    let (samples, alerts) = run(1, false).await;
    for (minutes, wrong_rulers, usual) in [(0, &[][..], &["a", "b"][..]), (10, &["b"], &["a"])] {
        let simulated = SimulatedCluster::new(1);
        let owners = || BTreeSet::from_iter(simulated.rule_groups.borrow().groups().map(|(_, g)| g.owner.to_string()));
        let _rulers = [("a", 0), ("b", minutes)]
            .map(|(name, minutes)| start_with_clock(&simulated, name, DurationMs::mins(minutes), wrong_rulers));
        sleep(RUN / 3).await;
        *simulated.without_storage.lock().unwrap() = Some("a");
        sleep(NOTICED_AFTER).await;
        simulated.standby.lock().unwrap().nodes.push("a".to_owned());
        sleep(RUN / 3 - NOTICED_AFTER).await;
        assert_eq!(Vec::from_iter(owners()), ["b"]);
        *simulated.without_storage.lock().unwrap() = None;
        simulated.standby.lock().unwrap().nodes.clear();
        sleep(RUN / 3).await;
        assert_eq!(Vec::from_iter(owners()), usual);
        compare("samples", 1, &samples, &simulated.written.lock().unwrap());
        compare("alerts", 1, &alerts, &simulated.sent.lock().unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_owner_adds_no_sample_to_the_last_evaluation() {
    let rules = "[{record: late, expr: early}, {record: early, expr: 'vector(1)'}]";
    let text = format!("groups: [{{name: g, interval: 1m, rules: {rules}}}]");
    let simulated = SimulatedCluster::with(1, SERIES, load("r.yml", &text, &LoadOptions::default()).unwrap().groups);
    let first_owner = start(&simulated, "a");
    while simulated.written.lock().unwrap().is_empty() {
        sleep(Duration::from_secs(1)).await;
    }
    sleep(Duration::from_secs(5)).await;
    let first_evaluation = simulated.written.lock().unwrap().clone();
    drop(first_owner);
    let _next_owner = start(&simulated, "a");
    sleep(Duration::from_secs(30)).await;
    assert_eq!(*simulated.written.lock().unwrap(), first_evaluation);
    sleep(Duration::from_secs(30)).await;
    assert_eq!(simulated.written.lock().unwrap().len(), 3);
}
