//! Runs covering for one scraper: sends its confirmations, follows those of its peers, and publishes its [`Cover`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use cluster::{ClusterMap, NodeId, NodeState, Role};
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{FutureExt, StreamExt, future};
use health::Problem;
use membership::MapSource;
use model::{Clock, DurationMs, TimeRange, TimestampMs};
use parking_lot::Mutex;
use process::StallDetector;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::cover::{COVERED_WITHIN, Cover, Silence};
use crate::peers::{LISTED_AFTER_RETURN, Peers, SILENT_AFTER};
use crate::transport::{CoveredPeers, CoveringTransport, JobDigests, ScraperConfirmation};
use crate::unwritten::UnwrittenScrapes;
use crate::verdict::covered_since;

const EXIT_REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between confirmations, and the pause before a failed stream is opened again.
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(500);
/// A stream without a message for this long is opened again. After a broken link, its connection may be dead.
const STREAM_IDLE_MAX: Duration = Duration::from_secs(3);
/// A map older than this may not show failed nodes as down, because there is no Raft leader.
const MAP_AGE_MAX: Duration = Duration::from_secs(5);

const _: () = assert!(3 * CONFIRMATION_INTERVAL.as_millis() < SILENT_AFTER.as_millis(), "two may be late");

pub struct CoveringInputs {
    pub me: NodeId,
    /// Random for each start of the process.
    pub process: u64,
    pub map: Arc<dyn MapSource>,
    pub transport: Arc<dyn CoveringTransport>,
    /// The clock that schedules scrapes.
    pub clock: Clock,
    /// A stalled process sends no confirmations.
    pub stalls: StallDetector,
}

/// Covering for one scraper. Clones share it.
///
/// A scraper creates one with [`Covering::new`]. [`Covering::run`] then tracks each watched peer as unknown, confirming
/// or silent. A confirming peer turns silent after two seconds without a confirmation, or when it has restarted. An
/// unknown or unwatched peer turns silent only on another watcher's report. A silent peer's targets are covered until
/// it confirms again or the cluster map reassigns them. Covering stops early if only the link to the peer is broken, or
/// if more than half of all scrapers are silent. [`Covering::stop`] ends the task and its streams. Nothing survives a
/// restart.
///
/// [`Covering::run`] needs a thread without heavy work. It confirms while the map shows the scraper as up, so the node
/// must serve [`Covering::confirmations`] only once its loops run. The scraper starts loops for each new
/// [`Covering::cover`], and then calls [`Cover::record_applied`].
#[derive(Clone)]
pub struct Covering(Arc<Shared>);

struct Shared {
    inputs: CoveringInputs,
    /// No other lock is taken while it is held.
    peers: Mutex<Peers>,
    /// Wakes `run` after a report.
    reported: Notify,
    jobs: Mutex<JobDigests>,
    confirmation: watch::Sender<Option<ScraperConfirmation>>,
    cover: watch::Sender<Cover>,
    stopped: watch::Sender<bool>,
    pauses: Mutex<Pauses>,
    /// When this scraper last checked whether peers have covered for it, and since which tick they have.
    own_verdict: tokio::sync::Mutex<Option<(Instant, Option<TimestampMs>)>>,
    unwritten: UnwrittenScrapes,
}

/// Detects when this process was paused.
#[derive(Clone, Copy)]
struct Pauses {
    /// When `run` last woke up.
    awake_at: Instant,
    /// When `run` last woke up after such a long pause that peers may have covered.
    resumed_at: Option<Instant>,
}

impl Covering {
    pub fn new(inputs: CoveringInputs) -> Covering {
        Covering(Arc::new(Shared {
            peers: Mutex::new(Peers::new(inputs.me.clone())),
            unwritten: UnwrittenScrapes::for_process(inputs.process),
            inputs,
            reported: Notify::new(),
            jobs: Mutex::default(),
            confirmation: watch::Sender::default(),
            cover: watch::Sender::default(),
            stopped: watch::Sender::new(false),
            pauses: Mutex::new(Pauses { awake_at: Instant::now(), resumed_at: None }),
            own_verdict: tokio::sync::Mutex::default(),
        }))
    }

    /// Sets the jobs whose loops run.
    pub fn set_jobs(&self, jobs: JobDigests) {
        self.0.cover.borrow().record_jobs(&jobs);
        *self.0.jobs.lock() = jobs;
    }

    pub fn cover(&self) -> watch::Receiver<Cover> {
        self.0.cover.subscribe()
    }

    /// Ends `run` and all streams of confirmations.
    pub fn stop(&self) {
        self.0.stopped.send_replace(true);
    }

    /// Ends the last report of [`Covering::run`], so that no rule waits for a scraper that has exited.
    pub async fn report_exit(&self) {
        let CoveringInputs { me, map, transport, .. } = &self.0.inputs;
        let report = self.0.unwritten.last_report();
        let rulers = rulers_of(&map.map().borrow());
        let sent = rulers.iter().map(|ruler| transport.report_unwritten(ruler, me, report.clone()));
        // Cancel-safe because a report is complete or lost.
        drop(timeout(EXIT_REPORT_TIMEOUT, FuturesUnordered::from_iter(sent).count()).await);
    }

    pub fn problems(&self) -> Vec<Problem> {
        self.0.peers.lock().problems(Instant::now())
    }

    /// Whether peers have scraped a tick of this scraper while it was paused. This scraper's late values would replace
    /// the peers' values. Waits only after a pause.
    pub async fn was_scraped_by_peers(&self, tick: TimestampMs) -> bool {
        let age = (self.0.inputs.clock)() - tick;
        if age <= COVERED_WITHIN {
            return false;
        }
        let Pauses { awake_at, resumed_at } = *self.0.pauses.lock();
        if awake_at.elapsed() < SILENT_AFTER && resumed_at.is_none_or(|at| at.elapsed() > age.to_std()) {
            return false;
        }
        self.own_covered_since().await.is_some_and(|since| since <= tick)
    }

    /// A time range in which peers have scraped all ticks of this scraper, because it was cut off until recently.
    pub async fn time_scraped_by_peers(&self) -> Option<TimeRange> {
        let listed_for = LISTED_AFTER_RETURN + SILENT_AFTER;
        let until = (self.0.inputs.clock)() - DurationMs::secs(listed_for.as_secs().cast_signed());
        self.own_covered_since().await.filter(|since| *since < until).map(|since| TimeRange::new(since, until))
    }

    /// The scrapes that [`Covering::run`] reports to the rulers.
    pub fn unwritten(&self) -> &UnwrittenScrapes {
        &self.0.unwritten
    }

    async fn own_covered_since(&self) -> Option<TimestampMs> {
        let CoveringInputs { me, map, transport, .. } = &self.0.inputs;
        // All loops wake up together, and share one verdict.
        let mut verdict = self.0.own_verdict.lock().await;
        if verdict.is_none_or(|(at, _)| at.elapsed() > SILENT_AFTER) {
            let map = map.map().borrow().clone();
            let since = covered_since(&**transport, &map, me).await;
            *verdict = Some((Instant::now(), since));
        }
        verdict.and_then(|(_, since)| since)
    }

    /// Serves [`CoveringTransport::watch`].
    pub fn confirmations(&self) -> BoxStream<'static, ScraperConfirmation> {
        let mut confirmations = self.0.confirmation.subscribe();
        confirmations.mark_changed();
        let all = stream::unfold(confirmations, async |mut confirmations| {
            confirmations.changed().await.ok()?;
            let confirmation = confirmations.borrow_and_update().clone();
            Some((confirmation, confirmations))
        });
        all.filter_map(future::ready).take_until(self.stopped()).boxed()
    }

    /// Serves [`CoveringTransport::report_silence`].
    pub fn on_report(&self, silent: &NodeId, last: ScraperConfirmation) {
        self.0.peers.lock().on_report(silent, last, Instant::now());
        self.0.reported.notify_one();
    }

    /// Serves [`CoveringTransport::list_covered`].
    pub fn covered_peers(&self) -> CoveredPeers {
        self.0.peers.lock().covered()
    }

    /// Sends confirmations and reports, watches peers and publishes the cover. Returns after [`Covering::stop`].
    pub async fn run(self) {
        tokio::select! {
            biased;
            () = self.watch_peers() => {}
            // Cancel-safe because a report is complete or lost. It never ends.
            () = self.report_to_rulers() => {}
        }
    }

    /// Reports to each ruler by itself, so that one that hangs delays no other.
    async fn report_to_rulers(&self) {
        let CoveringInputs { me, map, transport, .. } = &self.0.inputs;
        let mut map = map.map();
        loop {
            let rulers = rulers_of(&map.borrow_and_update());
            let reporters = rulers
                .iter()
                .map(|ruler| self.0.unwritten.report_to(move |report| transport.report_unwritten(ruler, me, report)));
            let mut reporters = FuturesUnordered::from_iter(reporters);
            let rulers_changed = map.wait_for(|map| rulers_of(map) != rulers).map(|changed| changed.is_ok());
            tokio::select! {
                biased;
                // Cancel-safe because each new reporter begins with a report.
                true = rulers_changed => {}
                Some(()) = reporters.next() => {}
                else => return future::pending().await,
            }
        }
    }

    async fn watch_peers(&self) {
        let mut map = self.0.inputs.map.map();
        map.mark_changed();
        let mut streams = BTreeMap::new();
        let mut reports = FuturesUnordered::new();
        let mut stopped = self.stopped().boxed();
        let mut confirm_at = Instant::now();
        loop {
            let due = self.0.peers.lock().next_deadline().map_or(confirm_at, |deadline| deadline.min(confirm_at));
            let mut silences = Vec::new();
            tokio::select! {
                biased;
                // Cancel-safe because streams and reports stay in their collections, and the rest only waits.
                () = &mut stopped => return,
                Ok(()) = map.changed() => {
                    let map = map.borrow_and_update().clone();
                    self.0.peers.lock().on_map(map, Instant::now());
                }
                (peer, response) = next_response(&mut streams) => {
                    silences.extend(self.0.peers.lock().on_response(&peer, response, Instant::now()));
                }
                () = self.0.reported.notified() => {}
                Some(()) = reports.next() => {}
                () = sleep_until(due) => {
                    let now = Instant::now();
                    silences = self.on_timer(due, now);
                    if confirm_at <= now {
                        self.confirm();
                        confirm_at = now + CONFIRMATION_INTERVAL;
                    }
                }
            }
            let (cover, followed, others) = {
                let peers = self.0.peers.lock();
                let others = if silences.is_empty() { Vec::new() } else { peers.others().cloned().collect() };
                (peers.cover(), Vec::from_iter(peers.followed().cloned()), others)
            };
            self.0.cover.send_if_modified(|current| std::mem::replace(current, cover.clone()) != cover);
            let transport = &self.0.inputs.transport;
            for Silence { peer, last, .. } in silences.iter().map(|silence| &**silence) {
                let recipients = others.iter().filter(|recipient| *recipient != peer);
                reports.extend(recipients.map(|recipient| transport.report_silence(recipient, peer, last)));
            }
            streams.retain(|id, _| followed.contains(id));
            for id in followed {
                streams.entry(id).or_insert_with_key(|id| watch_forever(transport.clone(), id.clone()));
            }
        }
    }

    /// Handles the timer, which was set for `due`. Any delay beyond that counts as a pause of this process.
    fn on_timer(&self, due: Instant, now: Instant) -> Vec<Arc<Silence>> {
        {
            let mut pauses = self.0.pauses.lock();
            if now - std::mem::replace(&mut pauses.awake_at, now) >= SILENT_AFTER {
                pauses.resumed_at = Some(now);
            }
        }
        let is_map_current = self.0.inputs.map.age().is_some_and(|age| age < MAP_AGE_MAX);
        let mut peers = self.0.peers.lock();
        peers.on_pause(now - due, now);
        if !is_map_current {
            peers.on_outdated_map(now);
        }
        let silences = peers.on_timer(now);
        let has_uncovered_peer = !is_map_current && peers.has_uncovered_peer(now);
        drop(peers);
        self.0.unwritten.set_has_uncovered_peer(has_uncovered_peer);
        silences
    }

    fn confirm(&self) {
        let CoveringInputs { process, clock, stalls, .. } = &self.0.inputs;
        let is_live = !stalls.is_stalled() && self.0.peers.lock().is_live();
        let jobs = is_live.then(|| self.0.jobs.lock().clone());
        self.0.confirmation.send_replace(jobs.map(|jobs| ScraperConfirmation { process: *process, at: clock(), jobs }));
    }

    fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let mut stopped = self.0.stopped.subscribe();
        async move { process::stopped(&mut stopped).await }
    }
}

/// The rulers that may evaluate rules. One that is down does, if no other ruler has its groups.
fn rulers_of(map: &ClusterMap) -> BTreeSet<NodeId> {
    let rulers = map.nodes().filter(|(_, node)| node.roles.contains(Role::Ruler) && node.state != NodeState::Left);
    rulers.map(|(id, _)| id.clone()).collect()
}

/// Opens the stream of a peer's confirmations again whenever it fails or is idle.
fn watch_forever(transport: Arc<dyn CoveringTransport>, peer: NodeId) -> BoxStream<'static, ScraperConfirmation> {
    let responses = stream::unfold(transport.watch(&peer), move |mut responses| {
        let transport = transport.clone();
        let peer = peer.clone();
        async move {
            loop {
                // Cancel-safe because the stream is replaced.
                if let Ok(Some(confirmation)) = timeout(STREAM_IDLE_MAX, responses.next()).await {
                    return Some((confirmation, responses));
                }
                sleep(CONFIRMATION_INTERVAL).await;
                responses = transport.watch(&peer);
            }
        }
    });
    responses.boxed()
}

async fn next_response(
    streams: &mut BTreeMap<NodeId, BoxStream<'static, ScraperConfirmation>>,
) -> (NodeId, ScraperConfirmation) {
    future::poll_fn(|context| {
        for (peer, responses) in streams.iter_mut() {
            if let Poll::Ready(Some(response)) = responses.poll_next_unpin(context) {
                return Poll::Ready((peer.clone(), response));
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::test_map::{TestMap, node};
    use crate::testing::Network;

    /// Pauses the scraper `a`, and perhaps its peer too. Returns whether `a` then skips the ticks of these seconds. The
    /// pause lasts from 10 s to 20 s.
    async fn skipped_ticks<const N: usize>(is_peer_paused: bool, seconds: [i64; N]) -> [bool; N] {
        let began = Instant::now();
        let clock: Clock = Arc::new(move || TimestampMs(i64::try_from(began.elapsed().as_millis()).unwrap()));
        let map = watch::Sender::new(TestMap::new(&["a", "b"]).get());
        let network = Network::default();
        let [a, b] = ["a", "b"].map(|name| network.add(&node(name), 1, map.subscribe(), clock.clone()));
        let mut covers = b.cover();
        tokio::spawn(async move {
            while covers.changed().await.is_ok() {
                covers.borrow().record_applied(&JobDigests::default());
            }
        });
        let mut run_a = a.clone().run().boxed();
        let mut run_b = b.run().boxed();
        let ten_seconds = Duration::from_secs(10);
        tokio::time::timeout(ten_seconds, future::join(&mut run_a, &mut run_b)).await.unwrap_err();
        if is_peer_paused {
            sleep(ten_seconds).await;
        } else {
            tokio::time::timeout(ten_seconds, &mut run_b).await.unwrap_err();
        }
        tokio::spawn(future::join(run_a, run_b));
        let mut skipped = Vec::new();
        for second in seconds {
            skipped.push(a.was_scraped_by_peers(TimestampMs(second * 1000)).await);
            sleep(Duration::from_millis(100)).await;
        }
        skipped.try_into().unwrap()
    }

    /// Runs the scrapers `a` and `b`, of which `a` stalls while the flag is set. Returns the peers that `b` covers for.
    fn start_pair(network: &Network, is_stalled: &Arc<AtomicBool>) -> watch::Receiver<Cover> {
        let began = Instant::now();
        let clock: Clock = Arc::new(move || TimestampMs(i64::try_from(began.elapsed().as_millis()).unwrap()));
        let map = watch::Sender::new(TestMap::new(&["a", "b"]).get());
        let [a, b] = ["a", "b"].map(|name| network.add(&node(name), 1, map.subscribe(), clock.clone()));
        let is_stalled = is_stalled.clone();
        a.0.inputs
            .stalls
            .watch_disk(move || if is_stalled.load(Ordering::Relaxed) { Duration::MAX } else { Duration::ZERO });
        let mut covers = b.cover();
        tokio::spawn(async move {
            while covers.changed().await.is_ok() {
                covers.borrow().record_applied(&JobDigests::default());
            }
        });
        let covers = b.cover();
        tokio::spawn(future::join(a.run(), b.run()));
        covers
    }

    async fn covers_after(seconds: u64, covers: &watch::Receiver<Cover>) -> bool {
        sleep(Duration::from_secs(seconds)).await;
        *covers.borrow() != Cover::default()
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_a_broken_link_has_silenced_is_opened_again() {
        let network = Network::default();
        let covers = start_pair(&network, &Arc::default());
        assert!(!covers_after(5, &covers).await);
        network.block(&node("b"), &node("a"));
        assert!(covers_after(10, &covers).await);
        network.unblock_all();
        assert!(!covers_after(5, &covers).await);
    }

    #[tokio::test(start_paused = true)]
    async fn peers_cover_for_a_stalled_scraper() {
        let is_stalled = Arc::default();
        let covers = start_pair(&Network::default(), &is_stalled);
        assert!(!covers_after(5, &covers).await);
        is_stalled.store(true, Ordering::Relaxed);
        assert!(covers_after(3, &covers).await);
        assert!(covers_after(10, &covers).await);
        is_stalled.store(false, Ordering::Relaxed);
        assert!(!covers_after(2, &covers).await);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_pause_a_scraper_skips_the_old_ticks_that_a_peer_has_covered() {
        assert_eq!(skipped_ticks(false, [16, 11, 8, 18]).await, [true, true, false, false]);
        assert_eq!(skipped_ticks(true, [16, 11, 8, 18]).await, [false; 4]);
    }
}
