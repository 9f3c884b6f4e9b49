//! Plays a scenario: senders, a receiver, a storage and an Alertmanager around the real runner and the real sites.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cluster::NodeId;
use futures::future::{BoxFuture, pending, ready};
use futures::{FutureExt, StreamExt, stream};
use model::{DurationMs, Labels, SampleValue, SeriesId, TenantId, TimeRange, TimestampMs, stale_nan};
use parking_lot::Mutex;
use process::Process;
use promql::ast::Expr;
use promql_engine::promqltest::Store;
use promql_engine::{QueryParams, Value};
use rules::{Alert, AlertChange, GroupDefinition, LoadOptions, Notification, RejectedSample, RuleWrite, TimeNs, load};
use sender_stats::{TenantWrites, WriteReport};
use sites::Sites;
use storage::{LabelQuery, LabelQueryResult, Missing, Queryable, SelectError, SelectRequest, Selection, Series};
use tenants::Tenants;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::{Dependencies, Runner, RunnerSettings, SavedStates, Storage, StorageError};

pub(super) const SECONDS: i64 = 2000;
pub(super) const FAILOVER_TIMEOUT: i64 = 30;
/// No rule reads further back.
const LOOKBACK: DurationMs = DurationMs::mins(5);

/// Each alert has a group of its name.
const RULES: &str = r#"groups:
- {name: Threshold, rules: [{alert: Threshold, expr: errors_total > 0, for: 1m}]}
- {name: Rate, rules: [{alert: Rate, expr: "sum by (cluster) (rate(errors_total[5m])) > 0", for: 15s}]}
- {name: recording, rules: [{record: recorded, expr: "rate(prompt_total[2m])"}]}
- {name: Recorded, rules: [{alert: Recorded, expr: recorded > 0, for: 15s}]}
- {name: Early, rules: [{alert: Early, expr: early == 1, annotations: {narthex_hold: "true"}}]}
- {name: Later, rules: [{alert: Later, expr: later == 1, for: 15s}]}
- {name: Total, rules: [{alert: Total, expr: "sum(rate(errors_total[3m])) > 0"}]}
- {name: Gone, rules: [{alert: Gone, expr: "absent(up{cluster='0'})", for: 2m}]}
- {name: Heartbeat, rules: [{alert: Heartbeat, expr: up, annotations: {narthex_hold: "false"}}]}
- {name: Switch, rules: [{alert: Switch, expr: up}]}
"#;

#[derive(Debug)]
pub(super) struct Scenario {
    /// Of evaluations.
    pub(super) interval: i64,
    pub(super) has_pairs: bool,
    /// The tenant of the rules. The senders write to `shop`.
    pub(super) owner: &'static str,
    /// Whether all groups have `shop` as their source tenant.
    pub(super) is_federated: bool,
    /// The index is the label `cluster`.
    pub(super) senders: Vec<Sender>,
    pub(super) event: Event,
    /// When reads of the sites fail, although queries succeed.
    pub(super) unreadable: Range<i64>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Event {
    None,
    /// Narthex is down. The ruler returns with its alerts, as from Raft, and with an empty disk.
    Restart(Range<i64>),
    /// The receiver is replaced by one that no sender reaches.
    BadRollout(i64),
    /// The storage rejects the writes of senders and rules, while the receiver stays up.
    FullDisk(Range<i64>),
}

#[derive(Debug)]
pub(super) struct Sender {
    pub(super) interval: i64,
    pub(super) batch: i64,
    pub(super) behind: i64,
    /// The seconds of a backlog that it delivers in a second.
    pub(super) speed: i64,
    /// When `early` and `later` become 0.
    pub(super) recovers_at: [i64; 2],
    pub(super) cut: Range<i64>,
}

#[derive(Default)]
pub(super) struct History {
    /// The alerts in the Alertmanager at each second.
    pub(super) firing: Vec<BTreeSet<Labels>>,
    /// For each second, whether Narthex is down or the backlog of that is draining.
    pub(super) is_recovering: Vec<bool>,
    pub(super) resolved: Vec<(i64, Labels)>,
    pub(super) problems: BTreeSet<String>,
    pub(super) held_because: BTreeSet<Arc<str>>,
    /// The samples of the recording rule.
    pub(super) recorded: Vec<(i64, SampleValue)>,
}

struct World {
    began: Instant,
    unwritable: Range<i64>,
    unreadable: Range<i64>,
    series: Mutex<BTreeMap<Labels, BTreeMap<i64, SampleValue>>>,
    /// The second and the lag of each write to the current receiver.
    writes: Mutex<Vec<(i64, i64)>>,
    notifications: Mutex<Vec<Notification>>,
}

struct Ruler {
    owner: TenantId,
    runner: Runner,
    process: Process,
    groups: Vec<GroupDefinition>,
    watch: JoinHandle<()>,
}

pub(super) async fn play(scenario: &Scenario, settings: RunnerSettings) -> History {
    let world = Arc::new(World {
        began: Instant::now(),
        unwritable: if let Event::FullDisk(full) = &scenario.event { full.clone() } else { 0..0 },
        unreadable: scenario.unreadable.clone(),
        series: Mutex::default(),
        writes: Mutex::default(),
        notifications: Mutex::default(),
    });
    let mut ruler = Ruler::start(&world, scenario, &settings, SavedStates::default()).await;
    let mut saved = None;
    let mut sent_until = vec![0; scenario.senders.len()];
    let mut ends = BTreeMap::new();
    let mut history = History::default();
    let mut is_recovering = false;
    for second in 0..SECONDS {
        sleep_until(world.began + Duration::from_secs(second.unsigned_abs())).await;
        match &scenario.event {
            Event::Restart(down) if second == down.start => saved = Some(ruler.stop().await),
            Event::Restart(down) if second == down.end => {
                ruler = Ruler::start(&world, scenario, &settings, saved.take().unwrap()).await;
            }
            _ => {}
        }
        let is_rolled_out = matches!(scenario.event, Event::BadRollout(at) if second >= at);
        let mut has_backlog = false;
        if saved.is_some() || is_rolled_out {
            world.writes.lock().clear();
        } else {
            for (index, (sender, sent_until)) in scenario.senders.iter().zip(&mut sent_until).enumerate() {
                has_backlog |= sender.deliver(&world, index, sent_until, second);
            }
        }
        is_recovering = saved.is_some() || is_recovering && has_backlog;
        if second % 2 == 0 {
            let reports = [(NodeId::new(if is_rolled_out { "new" } else { "old" }).unwrap(), Ok(world.report()))];
            ruler.runner.shared.backlogs.lock().observe(&reports, &|_| false, world.now());
            history.problems.extend(
                ruler.process.health.own(TimestampMs(0)).into_iter().map(|listed| listed.problem.name.to_string()),
            );
        }
        if second % 60 == 0 {
            for status in ruler.runner.groups(&ruler.owner) {
                let alerts = status.rules[0].alerting.iter().flat_map(|alerting| &alerting.alerts);
                history.held_because.extend(alerts.filter_map(|alert| alert.held_because.clone()));
            }
        }
        for Notification { labels, ends_at, .. } in world.notifications.lock().drain(..) {
            if ends_at <= world.now() {
                history.resolved.push((second, labels.clone()));
            }
            ends.insert(labels, ends_at);
        }
        ends.retain(|_, end| *end > world.now());
        history.firing.push(ends.keys().cloned().collect());
        history.is_recovering.push(is_recovering);
    }
    ruler.stop().await;
    let recorded = world.read("recorded", TimeRange::new(TimestampMs(0), world.now().to_ms()));
    history.recorded = recorded.into_iter().flat_map(|(_, samples)| samples).collect();
    history
}

/// It is not the default tenant, which is the only one to get other problems.
fn tenant() -> TenantId {
    TenantId::new("shop").unwrap()
}

impl Sender {
    /// The largest age of a scrape on arrival, without a backlog.
    pub(super) fn lag(&self) -> i64 {
        self.batch + self.behind.max(0)
    }

    /// Sends what is due. Returns whether it is draining a backlog.
    fn deliver(&self, world: &World, index: usize, sent_until: &mut i64, second: i64) -> bool {
        if self.cut.contains(&second) || world.unwritable.contains(&second) {
            return false;
        }
        let due = second - second % self.batch;
        let until = if due - *sent_until <= self.batch { due } else { due.min(*sent_until + self.speed) };
        for at in (*sent_until + 1..=until).filter(|at| at % self.interval == 0) {
            let [early, later] = self.recovers_at.map(|end| i64::from(at < end));
            // Only a sender within the allowed lag of the recording rule has its input.
            let prompt = (self.lag() + self.interval < 60).then_some(("prompt_total", at));
            for (name, value) in
                [("up", 1), ("errors_total", at), ("early", early), ("later", later)].into_iter().chain(prompt)
            {
                let labels =
                    Labels::from_pairs([("__name__", name), ("cluster", index.to_string().as_str()), ("job", "shop")])
                        .unwrap();
                world.store(&labels, TimestampMs((at - self.behind) * 1000), SampleValue::Float(value as f64));
            }
            world.writes.lock().push((second, second - at + self.behind));
        }
        *sent_until = until;
        until < due
    }
}

impl Ruler {
    async fn start(world: &Arc<World>, scenario: &Scenario, settings: &RunnerSettings, saved: SavedStates) -> Ruler {
        let [of_process, clock, storage, alertmanager, receiver] = [(); 5].map(|()| Arc::clone(world));
        let process = Process { clock: Arc::new(move || of_process.now().to_ms()), ..Process::default() };
        let pairs = format!("{{enabled: {}, failover_timeout: {FAILOVER_TIMEOUT}s}}", scenario.has_pairs);
        let others = "platform: {allowed_source_tenants: [shop]}, stranger: {}";
        let file = format!("{{enabled: true, trust_header: true, tenants: {{{others}, shop: {{ha_pairs: {pairs}}}}}}}");
        let owner = TenantId::new(scenario.owner).unwrap();
        let recipient = owner.clone();
        let tenants = Tenants::default();
        tenants.set(Arc::new(config::tenants::parse_tenants(&file, "").unwrap()));
        let options =
            sites::Options { site_labels: vec!["cluster".to_owned()], lookback: LOOKBACK, ..Default::default() };
        let sites = Arc::new(Sites::new(options, world.clone(), tenants.clone(), &process));
        let dependencies = Dependencies {
            storage: Box::new(move |_| storage.clone()),
            send: Box::new(move |to, alerts| {
                assert_eq!(*to, recipient);
                alertmanager.notifications.lock().extend(alerts);
            }),
            log: None,
            now: Box::new(move || clock.now()),
            window: Box::new(|| DurationMs::ZERO),
            tenants,
        };
        let runner =
            Runner::new(RunnerSettings { expands_inline: true, ..settings.clone() }, dependencies, saved, &process);
        runner.shared.sites.get_or_init(|| Arc::clone(&sites));
        let options = LoadOptions {
            tenant: owner.clone(),
            interval: DurationMs::secs(scenario.interval),
            ..LoadOptions::default()
        };
        let mut groups = load("r.yml", RULES, &options).unwrap().groups;
        for group in groups.iter_mut().filter(|_| scenario.is_federated) {
            group.source_tenants = vec![tenant()];
            group.apply_tenants(&runner.shared.tenants.current());
        }
        runner.apply(groups.clone(), DurationMs::ZERO).await;
        let pushing =
            move || ready(Vec::from_iter(receiver.report().into_iter().map(|(tenant, writes)| (tenant, writes.lag))));
        Ruler { owner, runner, process, groups, watch: tokio::spawn(async move { sites.run(pushing).await }) }
    }

    async fn stop(&self) -> SavedStates {
        let mut saved = SavedStates { alive_at: Some(self.runner.now()), ..SavedStates::default() };
        for status in self.runner.groups(&self.owner) {
            let rule = self.groups.iter().find(|group| group.name == status.name).unwrap().rule_key(0);
            for alert in status.rules[0].alerting.iter().flat_map(|alerting| &alerting.alerts) {
                let stored = Alert { held_because: None, last_sent_at: None, ..alert.clone() };
                saved.states.apply(AlertChange { rule, labels: alert.labels.clone(), alert: Some(stored) });
            }
        }
        self.watch.abort();
        self.runner.stop().await;
        saved
    }
}

impl World {
    fn now(&self) -> TimeNs {
        TimeNs(i64::try_from(self.began.elapsed().as_nanos()).unwrap())
    }

    fn store(&self, labels: &Labels, at: TimestampMs, value: SampleValue) {
        self.series.lock().entry(labels.clone()).or_default().insert(at.0, value);
    }

    fn read(&self, name: &str, range: TimeRange) -> Vec<(Labels, Vec<(i64, SampleValue)>)> {
        let series = self.series.lock();
        let named = series.iter().filter(|(labels, _)| labels.get("__name__") == Some(name));
        Vec::from_iter(named.map(|(labels, samples)| {
            (
                labels.clone(),
                samples.range(range.mint.0..=range.maxt.0).map(|(at, value)| (*at, value.clone())).collect(),
            )
        }))
    }

    fn report(&self) -> WriteReport {
        let now = self.now().to_secs();
        let writes = self.writes.lock();
        let lag = writes
            .iter()
            .rev()
            .take_while(|(at, _)| *at >= now - now % 5 - 5)
            .map(|(_, lag)| DurationMs::secs(*lag))
            .max();
        let rejected_at =
            (!self.unwritable.is_empty() && now >= self.unwritable.start).then(|| now.min(self.unwritable.end - 1));
        let unavailable_age = rejected_at.map(|at| DurationMs::secs(now - at));
        WriteReport::from_iter(writes.last().map(|(at, _)| {
            (tenant(), TenantWrites { idle: DurationMs::secs(now - at), lag, unavailable_age, ..Default::default() })
        }))
    }
}

impl Storage for World {
    fn across(self: Arc<Self>, _: &[TenantId]) -> Arc<dyn Storage> {
        self
    }

    fn query<'a>(
        &'a self,
        expr: &'a Expr,
        _: &Arc<str>,
        at: TimestampMs,
        _: Option<DurationMs>,
    ) -> BoxFuture<'a, Result<Value, StorageError>> {
        let mut store = Store::default();
        for (labels, samples) in self.read(&expr.selectors()[0].name, TimeRange::new(at - LOOKBACK, at)) {
            for (at, value) in samples {
                store.insert(labels.clone(), TimestampMs(at), value);
            }
        }
        ready(Ok(store.evaluate(expr, QueryParams { lookback: LOOKBACK, ..QueryParams::instant(at) }).unwrap().value))
            .boxed()
    }

    fn write<'a>(&'a self, writes: &'a [RuleWrite]) -> BoxFuture<'a, Result<Vec<Vec<RejectedSample>>, StorageError>> {
        if self.unwritable.contains(&self.now().to_secs()) {
            return ready(Err(StorageError::Unavailable("the disk is full".to_owned()))).boxed();
        }
        for write in writes {
            write.samples.iter().for_each(|sample| self.store(&sample.labels, write.at, sample.value.clone()));
            write.ended.iter().for_each(|labels| self.store(labels, write.at, SampleValue::Float(stale_nan())));
        }
        ready(Ok(vec![Vec::new(); writes.len()])).boxed()
    }

    fn end<'a>(&'a self, _: &'a [Labels], _: TimestampMs) -> BoxFuture<'a, Result<(), StorageError>> {
        ready(Ok(())).boxed()
    }
}

impl Queryable for World {
    fn select(&self, request: SelectRequest) -> Selection {
        let series = self.read("up", request.range).into_iter().map(|(labels, samples)| Series {
            id: SeriesId::from_packed(labels.as_packed()),
            labels,
            chunks: storage::chunks::encode(samples),
        });
        let batch = match self.unreadable.contains(&self.now().to_secs()) {
            true => Err(SelectError::Unavailable("an ingester".to_owned())),
            false => Ok(Vec::from_iter(series.filter(|_| request.tenant == tenant()))),
        };
        Selection::new(stream::iter([batch]).boxed(), Missing::new())
    }

    fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        pending().boxed()
    }

    fn label_values(&self, _: &str, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        pending().boxed()
    }
}
