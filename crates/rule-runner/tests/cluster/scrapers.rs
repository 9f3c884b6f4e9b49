//! Models the pools, loops and buffer of a scraper.

use cluster::{Ring, live_scrapers};
use covering::{CatchUp, Covering, UNWRITTEN_AFTER, UnwrittenScrapes};
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::*;

pub(super) const TARGETS: u64 = 18;
pub(super) const JOB_DIGEST: u64 = 1;
/// How long a scrape waits for others before it is written.
const WRITE_DELAY: Duration = Duration::from_millis(200);
/// A scraper continues with a target that it has lost for this long, and one interval.
const PROPAGATION: DurationMs = DurationMs::secs(5);

pub(super) struct Scraper {
    me: NodeId,
    connection: Connection,
    interval: DurationMs,
    scrapes: Arc<Mutex<BTreeSet<String>>>,
    /// By the number of the target.
    loops: BTreeMap<u64, ScrapeLoop>,
    /// For each target. The simulated storage rejects samples that are out of order.
    write_turns: [Arc<tokio::sync::Mutex<()>>; TARGETS as usize],
}

struct ScrapeLoop {
    next_tick: TimestampMs,
    /// Set while the target is handed over.
    last_tick_max: Option<TimestampMs>,
}

impl Scraper {
    pub(super) fn new(connection: Connection, interval: DurationMs, scrapes: Arc<Mutex<BTreeSet<String>>>) -> Scraper {
        Scraper {
            me: replica(&connection.name).node,
            connection,
            interval,
            scrapes,
            loops: BTreeMap::new(),
            write_turns: Default::default(),
        }
    }

    pub(super) async fn run(mut self, mut map: watch::Receiver<Arc<ClusterMap>>, covering: &Covering) {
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
                        writes.push(self.write(target, tick, covering.unwritten().clone()));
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
    fn write(&self, target: u64, tick: TimestampMs, unwritten: UnwrittenScrapes) -> impl Future<Output = ()> + use<> {
        let connection = self.connection.clone();
        let scrapes = self.scrapes.clone();
        let turn = self.write_turns[target as usize].clone();
        async move {
            sleep(WRITE_DELAY).await;
            let mut is_writable = std::pin::pin!(async {
                let _turn = turn.lock().await;
                wait_until_writable(&connection, target).await;
            });
            if tokio::time::timeout(UNWRITTEN_AFTER, &mut is_writable).await.is_err() {
                let _unwritten = unwritten.add(&model::TenantId::anonymous(), tick);
                is_writable.await;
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
        self.connection.simulated.clock_of(&self.connection.name)
    }
}

/// After a failure, the scrapes of some targets are written seconds before those of others.
async fn wait_until_writable(connection: &Connection, target: u64) {
    let mut storage = connection.simulated.storage.subscribe();
    let mut is_cut = connection.is_cut.clone();
    if *storage.borrow() != StorageState::Works || *is_cut.borrow() {
        drop(storage.wait_for(|state| *state == StorageState::Works).await);
        drop(is_cut.wait_for(|is_cut| !is_cut).await);
        sleep(Duration::from_millis(200 * target)).await;
    }
}
