//! Two replicas scrape counters and send them to three distributors, whose maps and reports are delayed or lost.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use cluster::{ClusterMap, ReplicatedState};
use ha_pairs::{DedupPlan, Election, OwnerProgress, PairReport, Tracker};
use harness::Random;
use limits::{Budget, MemoryPurpose};
use model::{SampleValue, TimestampMs, stale_nan};

use crate::support::{
    Item, REQUEST_BYTES, Request, Value, Written, admit, apply, cluster_of, name, node, pair, sample,
};

const STEP: i64 = 250;
const INTERVAL: i64 = 5000;
const END: i64 = 600_000;
const SERIES: [&str; 3] = ["x", "y", "z"];
const REPLICAS: [&str; 2] = ["a", "b"];
const DISTRIBUTORS: usize = 3;
const LEAD: i64 = 120_000;
/// How far a clock is behind. With a timeout or more, its replica would not stay the owner.
const LOSS: i64 = 12_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    OwnerKilled,
    /// It ends all of its series.
    OwnerShutsDown,
    /// It goes on scraping, and sends its backlog later.
    OwnerCutOff,
    /// The owner is killed, and returns. Later its successor is killed.
    EachKilled,
    BothDown,
    /// Neither replica reaches a distributor, and both keep their backlog.
    Outage(Narthex),
    /// The owner restarts during an outage, and loses its backlog.
    OwnerRestartsInOutage(Narthex),
    StandbyRestartsInOutage(Narthex),
    /// In these, the owner is killed too.
    StandbyLags,
    StandbyClockAhead,
    OwnerClockAhead,
    OwnerClockBehind,
}

/// What happens to distributors and the leader during an outage.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Narthex {
    Runs,
    Restarts,
}

#[derive(Default)]
struct Replica {
    down: Range<i64>,
    cut_off: Range<i64>,
    ends_series: bool,
    lead: i64,
    lag: i64,
    /// When it scrapes each series, within an interval.
    offsets: [i64; 3],
    /// With the time of the scrape.
    queue: VecDeque<(i64, Item)>,
    /// How many items of the queue are being retried.
    retried: usize,
    next_send: i64,
}

enum Message {
    Map(usize, Box<ClusterMap>),
    Reports(usize, Vec<PairReport>),
    Reply(usize, Vec<OwnerProgress>),
}

struct World {
    random: Random,
    now: i64,
    state: ReplicatedState,
    election: Election,
    trackers: Vec<Tracker<Request>>,
    replicas: [Replica; 2],
    /// With the time of their arrival.
    messages: Vec<(i64, Message)>,
    /// By series and timestamp: the value, and the replica.
    stored: BTreeMap<(String, i64), (f64, &'static str)>,
    /// Both replicas may be stored at these times: the standby had not sent them when the owner's progress was lost.
    overlap: Range<i64>,
    leader_changes: Vec<i64>,
}

impl World {
    fn step(&mut self) {
        self.now += STEP;
        for number in 0..REPLICAS.len() {
            self.scrape(number);
            self.send(number);
        }
        self.deliver();
        if self.now % 1000 == 0 {
            (0..DISTRIBUTORS).for_each(|number| self.run_distributor(number));
        }
        if self.random.one_in(1500) {
            self.election = Election::default();
            self.leader_changes.push(self.now);
        }
        if let Some(command) = self.election.next_command(self.state.map(), self.elapsed()) {
            apply(&mut self.state, &command);
            (0..DISTRIBUTORS).for_each(|to| self.post(8000, Message::Map(to, Box::new(self.state.map().clone()))));
        }
    }

    fn elapsed(&self) -> Duration {
        Duration::from_millis(self.now.unsigned_abs())
    }

    fn post(&mut self, delay_max: i64, message: Message) {
        self.messages.push((self.now + self.random.between(0, delay_max), message));
    }

    fn scrape(&mut self, number: usize) {
        let now = self.now;
        let replica = &mut self.replicas[number];
        // The standby starts later, so that the first owner is known.
        if number == 1 && now < 20_000 {
            return;
        }
        if now == replica.down.start {
            let markers = SERIES.iter().filter(|_| replica.ends_series);
            replica.queue = markers.map(|series| (now, sample(series, REPLICAS[number], now, stale_nan()))).collect();
            (replica.retried, replica.next_send) = (0, now);
        }
        for (series, offset) in SERIES.iter().zip(replica.offsets) {
            if now % INTERVAL == offset && !replica.down.contains(&now) {
                replica.queue.push_back((now, sample(series, REPLICAS[number], now + replica.lead, now as f64)));
            }
        }
    }

    fn send(&mut self, number: usize) {
        let now = self.now;
        let replica = &mut self.replicas[number];
        let ready = replica.queue.iter().take(8).take_while(|(scraped, _)| scraped + replica.lag <= now).count();
        let count = if replica.retried > 0 { replica.retried } else { ready };
        if count == 0 || now < replica.next_send || replica.cut_off.contains(&now) {
            return;
        }
        let request = Request(replica.queue.iter().take(count).map(|(_, item)| item.clone()).collect());
        let Ok(plan) = admit(&mut self.trackers[self.random.index(DISTRIBUTORS)], &request, now) else {
            (replica.retried, replica.next_send) = (count, now + self.random.between(500, 3000));
            return;
        };
        replica.queue.drain(..count);
        let pause = if count == 8 { 0 } else { self.random.between(0, 4000) };
        (replica.retried, replica.next_send) = (0, now + pause);
        self.store(&request, &plan);
    }

    fn store(&mut self, request: &Request, plan: &DedupPlan) {
        let replica = REPLICAS[usize::from(request.0[0].labels.get("__replica__") == Some("b"))];
        for Item { labels, at, value } in Written::from_plan(request, plan).items {
            let (Some(series), Value::Sample(SampleValue::Float(value))) = (labels.metric_name(), value) else {
                panic!("{labels} was not sent");
            };
            assert_eq!(labels.len(), 2, "{labels}");
            let before = self.stored.insert((series.to_owned(), at), (value, replica));
            let is_alone = before.is_none_or(|(_, other)| other == replica);
            assert!(is_alone || self.overlap.contains(&at), "both replicas are stored at {at}");
        }
    }

    fn deliver(&mut self) {
        let now = self.now;
        for (_, message) in self.messages.extract_if(.., |(arrival, _)| *arrival <= now).collect::<Vec<_>>() {
            match message {
                Message::Map(to, map) => drop(self.trackers[to].follow(&map)),
                Message::Reports(..) | Message::Reply(..) if self.random.one_in(10) => {}
                Message::Reports(from, reports) => {
                    let reply = self.election.on_reports(self.state.map(), &node(from), reports, self.elapsed());
                    self.post(1000, Message::Reply(from, reply));
                }
                Message::Reply(to, reply) => drop(self.trackers[to].on_reply(reply)),
            }
        }
    }

    fn run_distributor(&mut self, number: usize) {
        let now = TimestampMs(self.now);
        let reports = self.trackers[number].reports(now);
        self.post(1000, Message::Reports(number, reports));
        self.trackers[number].review(now);
        for due in self.trackers[number].due() {
            // Writes fail at times.
            if !self.random.one_in(5) {
                self.store(&due.request, &due.plan);
                self.trackers[number].on_written(&due);
            }
        }
    }
}

fn replicas(fault: Fault, random: &mut Random) -> [Replica; 2] {
    let mut steps = |low: i64, high: i64| random.between(low / STEP, high / STEP) * STEP;
    let [mut a, mut b] =
        [(); 2].map(|()| Replica { offsets: [(); 3].map(|()| steps(0, INTERVAL - STEP)), ..Replica::default() });
    let at = steps(60_000, 120_000);
    a.down = at..i64::MAX;
    match fault {
        Fault::None => a.down = 0..0,
        Fault::OwnerKilled => {}
        Fault::OwnerShutsDown => a.ends_series = true,
        Fault::OwnerCutOff => (a.down, a.cut_off) = (0..0, at..at + steps(10_000, 90_000)),
        Fault::EachKilled => (a.down, b.down) = (at..at + 120_000, at + steps(180_000, 240_000)..i64::MAX),
        Fault::BothDown => [a.down, b.down] = [(); 2].map(|()| at + steps(0, 10_000)..at + steps(100_000, 160_000)),
        Fault::Outage(_) | Fault::OwnerRestartsInOutage(_) | Fault::StandbyRestartsInOutage(_) => {
            // By then the standby is in sync, also with a new leader or two.
            let from = at + 90_000;
            let until = at + steps(200_000, 300_000);
            [a.cut_off, b.cut_off] = [(); 2].map(|()| from..until + steps(0, 5000));
            let restart = steps(from + 80_000, until - 10_000);
            let down = restart..restart + steps(STEP, 10_000);
            (a.down, b.down) = match fault {
                Fault::OwnerRestartsInOutage(_) => (down, 0..0),
                Fault::StandbyRestartsInOutage(_) => (0..0, down),
                _ => (0..0, 0..0),
            };
        }
        Fault::StandbyLags => b.lag = steps(10_000, 90_000),
        Fault::StandbyClockAhead => b.lead = LEAD,
        Fault::OwnerClockAhead => a.lead = LEAD,
        Fault::OwnerClockBehind => a.lead = -LOSS,
    }
    [a, b]
}

fn simulate(fault: Fault, seed: u64) {
    let mut random = Random::new(seed);
    let state = cluster_of(DISTRIBUTORS);
    let held_bytes_max = random.pick(&[4, 1000]) * REQUEST_BYTES;
    let start_trackers = |state: &ReplicatedState| {
        let mut trackers: Vec<_> =
            (0..DISTRIBUTORS).map(|_| Tracker::new(Budget::new(MemoryPurpose::HeldWrites, held_bytes_max))).collect();
        trackers.iter_mut().for_each(|tracker| drop(tracker.follow(state.map())));
        trackers
    };
    let trackers = start_trackers(&state);
    let restarts = matches!(
        fault,
        Fault::Outage(Narthex::Restarts)
            | Fault::OwnerRestartsInOutage(Narthex::Restarts)
            | Fault::StandbyRestartsInOutage(Narthex::Restarts)
    );
    let replicas = replicas(fault, &mut random);
    let (election, messages, stored, leader_changes) = Default::default();
    let outage = replicas[0].cut_off.start;
    let overlap =
        if fault == Fault::OwnerRestartsInOutage(Narthex::Restarts) { outage - 3 * INTERVAL..outage } else { 0..0 };
    let mut world =
        World { random, now: 0, state, election, trackers, replicas, messages, stored, overlap, leader_changes };
    while world.now < END {
        if restarts && world.replicas.iter().all(|replica| replica.cut_off.contains(&(world.now + STEP))) {
            (world.trackers, world.election, world.messages) =
                (start_trackers(&world.state), Election::default(), Vec::new());
        }
        world.step();
        assert!(world.trackers.iter().all(|tracker| tracker.held_bytes() <= held_bytes_max));
    }

    let case = format!("{fault:?}, case {seed}");
    let [a, b] = &world.replicas;
    let pair = pair(&world.state).expect("the pair has an owner");
    assert!(fault != Fault::None || pair.since == TimestampMs::MIN, "{case}: a failover without a fault");
    let gap_max = match fault {
        Fault::None => INTERVAL,
        Fault::BothDown => a.down.end.max(b.down.end) - a.down.start.min(b.down.start) + 3 * INTERVAL,
        Fault::StandbyClockAhead => LEAD + 4 * INTERVAL,
        Fault::OwnerClockBehind => LOSS + 3 * INTERVAL,
        _ => 3 * INTERVAL,
    };
    // Each new leader waits a timeout. Staleness markers are stored when no replica has taken over after three.
    if a.ends_series && world.leader_changes.iter().filter(|at| (0..90_000).contains(&(*at - a.down.start))).count() > 1
    {
        world.stored.retain(|_, (value, _)| !value.is_nan());
    }
    for series in SERIES {
        let samples: Vec<_> = world.stored.iter().filter(|((of, _), _)| of == series).collect();
        for ((_, at), (_, replica)) in &samples {
            let is_owned = pair.ranges_of(&name(replica)).any(|range| range.contains(TimestampMs(*at)));
            assert!(is_owned || world.overlap.contains(at), "{case}: {replica} is stored at {at}: {pair:?}");
        }
        for [((_, from), (before, _)), ((_, to), (after, _))] in samples.array_windows() {
            assert!(before <= after, "{case}: {series} goes from {before} at {from} to {after} at {to}: {pair:?}");
            assert!(to - from <= gap_max, "{case}: {series} has a gap from {from} to {to}: {pair:?}");
        }
        let first = samples[0].0.1;
        let last = samples[samples.len() - 1].0.1;
        assert!(first <= INTERVAL + a.lead && last >= END - b.lag - 3 * INTERVAL, "{case}: {first} to {last}");
    }
}

#[test]
fn one_replica_is_stored_for_each_time_counters_never_fall_and_gaps_are_short() {
    let mut random = Random::new(harness::seed("simulation of pairs"));
    for _ in 0..30 {
        for fault in [
            Fault::None,
            Fault::OwnerKilled,
            Fault::OwnerShutsDown,
            Fault::OwnerCutOff,
            Fault::EachKilled,
            Fault::BothDown,
            Fault::Outage(Narthex::Runs),
            Fault::Outage(Narthex::Restarts),
            Fault::OwnerRestartsInOutage(Narthex::Runs),
            Fault::OwnerRestartsInOutage(Narthex::Restarts),
            Fault::StandbyRestartsInOutage(Narthex::Runs),
            Fault::StandbyRestartsInOutage(Narthex::Restarts),
            Fault::StandbyLags,
            Fault::StandbyClockAhead,
            Fault::OwnerClockAhead,
            Fault::OwnerClockBehind,
        ] {
            simulate(fault, random.bits());
        }
    }
}

#[test]
fn held_requests_that_the_owner_has_passed_do_not_cut_its_backlog_short() {
    for seed in [13_569_157_521_124_166_957, 2_509_001_422_584_616_396] {
        simulate(Fault::StandbyRestartsInOutage(Narthex::Runs), seed);
    }
}
