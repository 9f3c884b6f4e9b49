//! Seeded kills of the sender, while the logs of members differ in order and the store takes 100 ms for a request.

use harness::Random;

use super::*;

const JOBS: usize = 4;
const SERIES_PER_JOB: usize = 50;
/// The time until another member sends, or a member that has restarted.
const TAKEOVER: Duration = Duration::from_millis(5500);

#[derive(Clone, Copy, Debug)]
enum Story {
    /// A single member is killed in a backlog, and starts again.
    Alone,
    Backlog,
    /// All members have restarted while the store was away.
    BacklogAfterRestarts,
    /// The second sender is killed too.
    TwoKills,
    /// There is no backlog, and only a member that has just returned is left.
    Return,
    /// After the kill, all series move to another group as soon as no member reports a backlog, as rulers decide it.
    Move,
}

struct Model {
    cluster: Cluster,
    random: Random,
    expected: BTreeMap<String, Vec<i64>>,
    second: usize,
}

impl Model {
    async fn new(story: Story, seed: u64) -> Model {
        let mut random = Random::new(seed);
        let mut store = Store::new(Vec::new());
        store.delay = Duration::from_millis(100);
        let size = if matches!(story, Story::Alone) { 1 } else { 3 };
        let shards = random.pick(&[1, 3]);
        let config = format!("max_samples_per_send: 50, capacity: 250, min_shards: {shards}, max_shards: 7");
        let cluster = Cluster::start_all(size, store, &config).await;
        Model { cluster, random, expected: BTreeMap::new(), second: 0 }
    }

    /// Each job writes a batch a second, but the first one writes three samples at once and the last one is slow.
    fn write(&mut self) {
        self.second += 1;
        let now = START + i64::try_from(self.cluster.began.elapsed().as_millis()).unwrap();
        for (job, period) in [3, 1, 1, 7].into_iter().enumerate() {
            if !self.second.is_multiple_of(period) {
                continue;
            }
            let times = if job == 0 { vec![now - 2000, now - 1000, now] } else { vec![now] };
            let mut series = Vec::new();
            for n in 0..SERIES_PER_JOB {
                let labels = Labels::from_pairs([("__name__", format!("m{job}_{n}").as_str())]).unwrap();
                self.expected.entry(labels.to_string()).or_default().extend(&times);
                series.push((labels, times.iter().map(|at| (*at, SampleValue::Float(1.0))).collect()));
            }
            self.cluster.written.write(TimestampMs(now), &series);
        }
    }

    /// Members get the batches of a second in orders of their own. One of three misses them, and pulls them later.
    async fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let known = self.cluster.written.batches().len();
            self.write();
            let written = &self.cluster.written;
            let count = self.cluster.members.lock().unwrap().len();
            let running: Vec<usize> = (0..count).filter(|n| self.cluster.with(*n, |m| m.is_reachable())).collect();
            let missing = (running.len() == 3).then_some(self.random.index(12));
            for n in running.into_iter().filter(|n| Some(*n) != missing) {
                let mut new = written.batches().split_off(known);
                while !new.is_empty() {
                    let batch = new.swap_remove(self.random.index(new.len()));
                    self.cluster.with(n, |member| member.log.copy(&batch, written));
                }
            }
            self.cluster.pull(missing);
            sleep(Duration::from_secs(1)).await;
        }
    }

    fn stored(&self) -> BTreeMap<String, Vec<i64>> {
        self.cluster.store.in_order.as_ref().unwrap().lock().unwrap().clone()
    }

    fn stored_count(&self) -> usize {
        self.cluster.store.in_order.as_ref().unwrap().lock().unwrap().values().map(Vec::len).sum()
    }

    /// Runs until the store gets samples that it lacks, which may take 10 seconds beyond the takeover.
    async fn await_new_samples(&mut self, case: &str) {
        let began = Instant::now();
        let stored = self.stored_count();
        while self.stored_count() < stored + SERIES_PER_JOB {
            assert!(began.elapsed() <= TAKEOVER + Duration::from_secs(10), "{case}: nothing new arrives");
            self.run(1).await;
        }
    }

    fn reports_backlog(&self) -> bool {
        let members = self.cluster.members.lock().unwrap();
        let mut running = members.iter().flat_map(|member| &member.process);
        running.any(|process| process.statuses.destination_with_backlog().is_some())
    }

    /// Returns the old group, which goes on sending.
    async fn move_series(&mut self, case: &str) -> Cluster {
        let new = self.cluster.start_another().await;
        assert!(self.reports_backlog(), "{case}: the move would not wait");
        while self.reports_backlog() {
            self.run(1).await;
        }
        // A move is announced ahead.
        self.run(20).await;
        let at = TimestampMs(START + i64::try_from(self.cluster.began.elapsed().as_millis()).unwrap() + 2000);
        (0..3).for_each(|n| new.with(n, |member| member.gained_at = Some(at)));
        self.run(2).await;
        self.cluster.pull(None);
        std::mem::replace(&mut self.cluster, new)
    }

    fn assert_no_loss_is_reported(&self, case: &str) {
        for member in self.cluster.members.lock().unwrap().iter() {
            let problems = member.process.iter().flat_map(|process| &process.sender).flat_map(|s| s.problems());
            let losses: Vec<_> = problems.filter(|problem| problem.name == "NarthexRemoteWriteLosesSamples").collect();
            assert!(losses.is_empty(), "{case}: {losses:?}");
        }
    }
}

async fn check(story: Story, seed: u64) {
    let case = &format!("{story:?}, seed {seed}");
    let mut model = Model::new(story, seed).await;
    model.run(20).await;
    if matches!(story, Story::Return) {
        model.cluster.kill(1).await;
        model.run(100).await;
        model.cluster.start(1);
        model.run(2).await;
        // Otherwise a batch that it has missed would be on no member.
        model.cluster.pull(None);
        model.cluster.kill(2).await;
    } else {
        model.cluster.open_store(false);
        model.run(250).await;
        if matches!(story, Story::BacklogAfterRestarts) {
            for n in 0..3 {
                model.cluster.stop(n).await;
                model.cluster.start(n);
                model.run(15).await;
            }
        }
        model.cluster.open_store(true);
        let seconds = 6 + model.random.below(14);
        model.run(seconds).await;
    }
    sleep(Duration::from_millis(model.random.below(1000))).await;
    model.cluster.kill(0).await;
    if matches!(story, Story::Alone) {
        model.cluster.start(0);
    }
    model.await_new_samples(case).await;
    if matches!(story, Story::TwoKills) {
        model.assert_no_loss_is_reported(case);
        model.cluster.kill(1).await;
        model.await_new_samples(case).await;
    }
    let _old_group = if matches!(story, Story::Move) { Some(model.move_series(case).await) } else { None };
    model.run(20).await;
    // The sender may have missed the last batches.
    model.cluster.pull(None);
    model.assert_no_loss_is_reported(case);
    sleep(Duration::from_secs(120)).await;
    let stored = model.stored();
    assert_eq!(stored.len(), JOBS * SERIES_PER_JOB, "{case}");
    for (series, times) in &model.expected {
        let missing: Vec<_> = times.iter().filter(|at| !stored[series].contains(at)).collect();
        assert!(missing.is_empty(), "{case}: {series} lacks {missing:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_sender_continues_where_a_killed_one_was() {
    let first = harness::seed("the_next_sender_continues_where_a_killed_one_was");
    for seed in (0..2).map(|n| first.wrapping_add(n)) {
        use Story::{Alone, Backlog, BacklogAfterRestarts, Move, Return, TwoKills};
        for story in [Alone, Backlog, BacklogAfterRestarts, TwoKills, Return, Move] {
            check(story, seed).await;
        }
    }
}

/// With these seeds, a shard has sent a part of a batch, and holds a late one, when the members restart.
#[tokio::test(start_paused = true)]
async fn restarts_while_the_store_is_away_report_no_loss() {
    for seed in [35, 46] {
        check(Story::BacklogAfterRestarts, seed).await;
    }
}
