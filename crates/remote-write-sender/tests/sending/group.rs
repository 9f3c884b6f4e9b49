//! A group whose members have logs of different orders sends to a store that wants each series in order.

mod kills;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster::{Incarnation, NodeId, Replica};
use disk::{Disk, SimDisk};
use futures::FutureExt;
use model::{Labels, SampleValue, TimestampMs};
use remote_write_sender::{
    Dependencies, GroupMember, Options, RemoteWriteSender, SampleWal, SenderGroup, SenderMembership, SenderMetrics,
    Statuses, WalCoverage, send_for_group,
};
use role_api::{RpcError, RpcFuture, SendingStatus};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::fake_wal::{FakeWal, Series};
use crate::store::{FakeTransport, Store};

const START: i64 = 1_700_000_000_000;
const SERIES: usize = 3;
/// Limit of samples that are sent again when the sender changes: those of half a minute, a quarter of the history.
const REPEATED_MAX: usize = 30 * SERIES;

struct Member {
    log: Arc<FakeWal>,
    disk: SimDisk,
    covers: BTreeMap<Replica, u64>,
    process: Option<Process>,
    is_live: bool,
    is_learner: bool,
    has_capacity: bool,
    is_cut_off: bool,
    pulls_fail: bool,
    gained_at: Option<TimestampMs>,
}

struct Process {
    sender: Option<Arc<RemoteWriteSender>>,
    statuses: Arc<Statuses>,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Member {
    fn is_reachable(&self) -> bool {
        self.process.is_some() && !self.is_cut_off
    }

    fn end(&self) -> u64 {
        *self.log.end().borrow()
    }
}

type Members = Arc<Mutex<Vec<Member>>>;

/// The group as one member sees it.
struct View(Members, usize);

fn replica(n: usize) -> Replica {
    Replica { node: NodeId::new(&format!("member{n}")).unwrap(), incarnation: Incarnation(1) }
}

fn series(times: &[i64]) -> Vec<Series> {
    let labels = (0..SERIES).map(|n| Labels::from_pairs([("__name__", format!("m{n}").as_str())]).unwrap());
    labels.map(|labels| (labels, times.iter().map(|at| (*at, SampleValue::Float(1.0))).collect())).collect()
}

impl SenderGroup for View {
    fn membership(&self) -> SenderMembership {
        let members = self.0.lock().unwrap();
        let own = &members[self.1];
        let coverage = WalCoverage { end: own.end(), covers: own.covers.clone() };
        SenderMembership {
            peers: (0..members.len()).filter(|n| *n != self.1 && members[*n].is_live).map(replica).collect(),
            is_filling: own.is_learner,
            has_left: !own.is_live && !own.is_learner,
            is_receiving: own.has_capacity,
            pulls_fail: own.pulls_fail,
            gained_at: own.gained_at,
            pulled: own.is_learner.then(|| coverage.clone()),
            coverage,
        }
    }

    fn exchange(&self, peer: &Replica, own: SendingStatus) -> RpcFuture<SendingStatus> {
        let members = self.0.lock().unwrap();
        let peer = &members[(0..members.len()).find(|n| replica(*n) == *peer).unwrap()];
        let silence = || RpcError("no answer".to_owned());
        let reply = match &peer.process {
            _ if peer.is_cut_off || members[self.1].is_cut_off => return std::future::pending().boxed(),
            Some(process) => process.statuses.exchange(own).ok_or_else(silence),
            None => Err(silence()),
        };
        std::future::ready(reply).boxed()
    }
}

struct Cluster {
    began: Instant,
    /// Has every acknowledged batch.
    written: FakeWal,
    members: Members,
    store: Arc<Store>,
    times: Vec<i64>,
    /// How late samples arrive, in ms.
    lag: i64,
    /// The disk of the next learner, if it is not empty.
    used_disk: Option<SimDisk>,
    queue_config: String,
}

impl Cluster {
    /// Member 0 starts first, so it sends.
    async fn new() -> Cluster {
        Cluster::with_size(3).await
    }

    async fn with_size(size: usize) -> Cluster {
        Cluster::start_all(size, Store::new(Vec::new()), "max_samples_per_send: 50").await
    }

    async fn start_all(size: usize, mut store: Store, queue_config: &str) -> Cluster {
        store.in_order = Some(Mutex::default());
        Cluster::start_at(Instant::now(), size, Arc::new(store), queue_config).await
    }

    /// Another group with the same store and clock.
    async fn start_another(&self) -> Cluster {
        Cluster::start_at(self.began, 3, self.store.clone(), &self.queue_config).await
    }

    async fn start_at(began: Instant, size: usize, store: Arc<Store>, queue_config: &str) -> Cluster {
        let cluster = Cluster {
            began,
            written: FakeWal::new(),
            members: Members::default(),
            store,
            times: Vec::new(),
            lag: 0,
            used_disk: None,
            queue_config: queue_config.to_owned(),
        };
        (0..size).for_each(|_| cluster.add());
        for n in 0..size {
            cluster.start(n);
            sleep(Duration::from_millis(70)).await;
        }
        cluster
    }

    fn add(&self) {
        let disk = SimDisk::new();
        disk.create_dir_all(Path::new("/data")).unwrap();
        self.members.lock().unwrap().push(Member {
            log: Arc::new(FakeWal::new()),
            disk,
            covers: BTreeMap::new(),
            process: None,
            is_live: true,
            is_learner: false,
            has_capacity: true,
            is_cut_off: false,
            pulls_fail: false,
            gained_at: None,
        });
    }

    fn with<T>(&self, n: usize, change: impl FnOnce(&mut Member) -> T) -> T {
        change(&mut self.members.lock().unwrap()[n])
    }

    fn start(&self, n: usize) {
        let began = self.began;
        let parts = self.with(n, |member| Dependencies {
            wal: member.log.clone(),
            transport: Arc::new(FakeTransport(self.store.clone())),
            clock: Arc::new(move || TimestampMs(START + i64::try_from(began.elapsed().as_millis()).unwrap())),
            disk: Arc::new(member.disk.clone()),
            folder: "/data".into(),
            metrics: SenderMetrics::default(),
        });
        let options = Options { flush_deadline: Duration::from_secs(1), ..Options::default() };
        let text = format!("remote_write: [{{url: 'http://store', queue_config: {{{}}}}}]", self.queue_config);
        let config = Arc::new(config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap());
        let statuses = Arc::<Statuses>::default();
        let stop = watch::Sender::new(false);
        let member = GroupMember {
            replica: replica(n),
            group: Arc::new(View(self.members.clone(), n)),
            statuses: statuses.clone(),
            config: watch::channel(config).1,
        };
        let sender = Arc::new(RemoteWriteSender::open(options, parts));
        let task = tokio::spawn(send_for_group(sender.clone(), member, stop.subscribe()));
        self.with(n, |member| member.process = Some(Process { sender: Some(sender), statuses, stop, task }));
    }

    async fn kill(&self, n: usize) {
        let process = self.with(n, |member| member.process.take().unwrap());
        process.task.abort();
        process.task.await.unwrap_err();
    }

    async fn stop(&self, n: usize) {
        let process = self.with(n, |member| member.process.take().unwrap());
        process.stop.send_replace(true);
        process.task.await.unwrap();
    }

    /// Starts a learner, which copies all samples of the last member, series by series. Returns its number.
    async fn learn(&self) -> usize {
        self.pull(None);
        let source = self.members.lock().unwrap().len() - 1;
        let (mut covers, end) = self.with(source, |member| (member.covers.clone(), member.end()));
        covers.insert(replica(source), end);
        self.add();
        self.with(source + 1, |learner| (learner.is_live, learner.is_learner) = (false, true));
        if let Some(disk) = &self.used_disk {
            self.with(source + 1, |learner| learner.disk = disk.clone());
        }
        self.start(source + 1);
        sleep(Duration::from_millis(70)).await;
        self.with(source + 1, |learner| learner.covers = covers);
        let copy = series(&self.times);
        self.with(source + 1, |learner| learner.log.write(TimestampMs(*self.times.last().unwrap()), &copy));
        source + 1
    }

    /// Lets a learner replace a member as soon as it does not wait for the store. Returns false if it still does after
    /// a minute.
    async fn drain(&mut self, leaving: usize, learner: usize) -> bool {
        let statuses = self.with(learner, |learner| learner.process.as_ref().unwrap().statuses.clone());
        let members = View(self.members.clone(), learner).membership().peers;
        for _ in 0..30 {
            self.run(2).await;
            if statuses.awaited_store(&replica(leaving), &members).is_none() {
                self.hand_over(leaving, learner);
                self.stop(leaving).await;
                return true;
            }
        }
        false
    }

    fn hand_over(&self, leaving: usize, learner: usize) {
        let mut members = self.members.lock().unwrap();
        (members[leaving].is_live, members[learner].is_live, members[learner].is_learner) = (false, true, false);
        for (_, member) in members.iter_mut().enumerate().filter(|(n, _)| *n != learner) {
            // The copy is the first batch, and is not pulled.
            member.covers.insert(replica(learner), 1);
        }
        members.iter_mut().for_each(|member| member.covers.retain(|of, _| *of != replica(leaving)));
    }

    fn open_store(&self, is_open: bool) {
        self.store.is_open.store(is_open, Ordering::Relaxed);
    }

    /// Writes a sample of each series per second. Each member misses some pushes, and pulls them behind a newer one.
    async fn run(&mut self, seconds: usize) {
        for _ in 0..seconds {
            let now = START + i64::try_from(self.began.elapsed().as_millis()).unwrap();
            let at = now - self.lag;
            self.written.write(TimestampMs(now), &series(&[at]));
            self.times.push(at);
            // In smaller groups, a write needs all members.
            let may_miss = self.members.lock().unwrap().iter().filter(|member| member.is_live).count() >= 3;
            self.pull(may_miss.then_some(self.times.len() % 7));
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// All members but `missing` get the newest batch, and then what they lack.
    fn pull(&self, missing: Option<usize>) {
        let mut members = self.members.lock().unwrap();
        let newest = self.written.batches().pop().unwrap();
        let has_peers = members.iter().filter(|member| member.is_reachable()).count() > 1;
        let is_working = |(n, member): &(usize, &Member)| {
            member.is_reachable() && member.has_capacity && !(has_peers && (member.pulls_fail || Some(*n) == missing))
        };
        let working: Vec<usize> = members.iter().enumerate().filter(is_working).map(|(n, _)| n).collect();
        let sources: Vec<usize> = working.iter().copied().filter(|n| !members[*n].is_learner).collect();
        for n in &sources {
            members[*n].log.copy(&newest, &self.written);
        }
        for (to, from) in working.iter().flat_map(|to| sources.iter().map(move |from| (*to, *from))) {
            if to != from {
                let batches = members[from].log.batches();
                let end = members[from].end();
                let cover = members[to].covers.insert(replica(from), end).unwrap_or(0);
                members[to].log.pull(&replica(from), &batches, cover, &self.written);
            }
        }
    }

    /// The store has every sample, and the members have released their logs. Returns how many samples were sent
    /// more than once.
    async fn check(&mut self, case: &str) -> usize {
        self.open_store(true);
        self.run(20).await;
        self.pull(None);
        sleep(Duration::from_secs(20)).await;
        let stored = self.store.in_order.as_ref().unwrap().lock().unwrap();
        assert_eq!(stored.len(), SERIES, "{case}");
        stored.values().for_each(|times| assert_eq!(*times, self.times, "{case}"));
        for member in self.members.lock().unwrap().iter().filter(|member| member.is_reachable() && member.has_capacity)
        {
            assert_eq!(member.log.held_from(), Some(member.end() + 1), "{case}");
        }
        let seen = self.store.seen.lock().unwrap();
        let mut sends = BTreeMap::<_, usize>::new();
        for sample in seen.iter().flat_map(|request| &request.samples) {
            *sends.entry((&sample.series, sample.at)).or_default() += 1;
        }
        sends.values().filter(|count| **count > 1).count()
    }
}

#[tokio::test(start_paused = true)]
async fn one_member_sends_each_sample_once_and_in_order() {
    let mut cluster = Cluster::new().await;
    cluster.run(30).await;
    cluster.kill(1).await;
    cluster.run(20).await;
    cluster.start(1);
    assert_eq!(cluster.check("").await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_missed_batch_is_sent_in_order_although_its_pull_is_slow() {
    let mut cluster = Cluster::start_all(3, Store::new(Vec::new()), "batch_send_deadline: 100ms").await;
    cluster.open_store(true);
    cluster.run(20).await;
    for receivers in [1..3, 0..3] {
        let at = cluster.times.last().unwrap() + 1;
        cluster.written.write(TimestampMs(at), &series(&[at]));
        cluster.times.push(at);
        let batch = cluster.written.batches().pop().unwrap();
        for n in receivers {
            cluster.with(n, |member| member.log.copy(&batch, &cluster.written));
        }
    }
    sleep(Duration::from_secs(7)).await;
    assert_eq!(cluster.check("slow pull").await, 0);
}

#[tokio::test(start_paused = true)]
async fn the_only_member_that_was_up_goes_on_sending_when_the_others_return() {
    let mut cluster = Cluster::new().await;
    cluster.run(20).await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    cluster.run(10).await;
    cluster.with(0, |member| member.pulls_fail = true);
    cluster.run(110).await;
    cluster.start(1);
    cluster.start(2);
    cluster.run(2).await;
    cluster.with(0, |member| member.pulls_fail = false);
    assert_eq!(cluster.check("").await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_hears_its_peers_and_gets_no_samples_gives_way() {
    let mut cluster = Cluster::new().await;
    cluster.run(20).await;
    cluster.with(0, |member| member.pulls_fail = true);
    assert!(cluster.check("").await <= REPEATED_MAX);
}

#[tokio::test(start_paused = true)]
async fn no_fault_of_the_sender_loses_samples_or_its_backlog() {
    for fault in ["loss", "kill", "restart", "cut", "full disk"] {
        for (is_store_open, lag) in [(true, 0), (false, 0), (true, 1_000_000)] {
            let mut cluster = Cluster::new().await;
            cluster.lag = lag;
            cluster.run(20).await;
            cluster.open_store(is_store_open);
            cluster.run(if is_store_open { 3 } else { 150 }).await;
            match fault {
                "loss" | "kill" => cluster.kill(0).await,
                "restart" => cluster.stop(0).await,
                "cut" => cluster.with(0, |member| member.is_cut_off = true),
                _ => cluster.with(0, |member| member.has_capacity = false),
            }
            cluster.run(if fault == "kill" { 3 } else { 20 }).await;
            match fault {
                "kill" | "restart" => cluster.start(0),
                _ => cluster.with(0, |member| member.is_cut_off = false),
            }
            let case = format!("{fault}, store open: {is_store_open}, lag {lag}");
            let repeated = cluster.check(&case).await;
            assert!(repeated < REPEATED_MAX, "{case}: {repeated} samples were sent again");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn drains_of_all_members_neither_lose_the_backlog_nor_send_the_history_again() {
    for (size, is_store_open) in [(3, true), (3, false), (2, false), (1, true), (1, false)] {
        let mut cluster = Cluster::with_size(size).await;
        let case = format!("{size} members, store open: {is_store_open}");
        cluster.run(120).await;
        cluster.open_store(is_store_open);
        cluster.run(10).await;
        let mut waited = Vec::new();
        for old in 0..size {
            let learner = cluster.learn().await;
            if !cluster.drain(old, learner).await {
                waited.push(old);
                cluster.open_store(true);
                assert!(cluster.drain(old, learner).await, "{case}");
            }
        }
        // One drain does not wait for the store, if others stay.
        assert_eq!(waited, Vec::from_iter((!is_store_open).then_some(1.min(size - 1))), "{case}");
        let repeated = cluster.check(&case).await;
        assert!(repeated < REPEATED_MAX, "{case}: {repeated} samples were sent again");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_member_leaves_the_backlog_to_older_ones_that_have_restarted() {
    let mut cluster = Cluster::new().await;
    cluster.run(120).await;
    cluster.open_store(false);
    cluster.run(10).await;
    let learner = cluster.learn().await;
    assert!(cluster.drain(0, learner).await);
    for n in [learner, 1, 2] {
        cluster.stop(n).await;
        cluster.start(n);
        cluster.run(20).await;
    }
    cluster.kill(1).await;
    let repeated = cluster.check("").await;
    assert!(repeated < REPEATED_MAX, "{repeated} samples were sent again");
}

#[tokio::test(start_paused = true)]
async fn positions_from_an_earlier_membership_do_not_end_a_drain_early() {
    let mut cluster = Cluster::new().await;
    cluster.run(30).await;
    cluster.open_store(false);
    cluster.run(10).await;
    let learner = cluster.learn().await;
    assert!(cluster.drain(0, learner).await);
    cluster.used_disk = Some(cluster.with(0, |member| member.disk.clone()));
    let learner = cluster.learn().await;
    assert!(!cluster.drain(1, learner).await, "it waits for the store");
}

#[tokio::test(start_paused = true)]
async fn members_report_a_backlog_until_it_is_sent() {
    let mut cluster = Cluster::new().await;
    let reports = |cluster: &Cluster| {
        let report = |member: &mut Member| member.process.as_ref().unwrap().statuses.destination_with_backlog();
        (0..3).filter_map(|n| cluster.with(n, report)).count()
    };
    cluster.run(20).await;
    for (is_open, seconds, expected) in [(true, 60, 0), (false, 200, 3), (true, 30, 0)] {
        cluster.open_store(is_open);
        cluster.run(25).await;
        for second in 0..seconds {
            cluster.run(1).await;
            assert_eq!(reports(&cluster), expected, "open: {is_open}, second {second}");
        }
    }
    cluster.check("").await;
}

#[tokio::test(start_paused = true)]
async fn a_new_member_waits_for_older_ones_that_are_away() {
    let mut cluster = Cluster::new().await;
    cluster.run(120).await;
    cluster.open_store(false);
    cluster.run(10).await;
    let learner = cluster.learn().await;
    assert!(cluster.drain(0, learner).await);
    cluster.stop(1).await;
    cluster.kill(2).await;
    cluster.open_store(true);
    sleep(Duration::from_secs(60)).await;
    cluster.start(1);
    cluster.start(2);
    let repeated = cluster.check("").await;
    assert!(repeated < REPEATED_MAX, "{repeated} samples were sent again");
}

#[tokio::test(start_paused = true)]
async fn a_new_member_sends_its_copy_if_all_older_ones_are_lost() {
    let mut cluster = Cluster::new().await;
    cluster.run(10).await;
    cluster.open_store(false);
    for old in 0..3 {
        cluster.run(15).await;
        let learner = cluster.learn().await;
        cluster.kill(old).await;
        cluster.hand_over(old, learner);
    }
    cluster.check("").await;
}
