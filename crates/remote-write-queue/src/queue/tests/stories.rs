//! Seeded stories of three members whose logs differ in order. The sender is killed up to eight times, often in a
//! backlog. The next one has a stale position, and may have other shards. Some responses are lost.

use std::collections::BTreeSet;

use super::store::{Sample, samples_of};
use super::*;

/// A story advances in steps of a second.
const SORTING_STEPS: u64 = 4;
const LAST_SCRAPE: u64 = 80;

#[derive(Clone, Copy, Debug)]
struct Setting {
    kind: Kind,
    message: RemoteWriteMessage,
    has_bad_samples: bool,
    /// Whether there are kills, outages and lost responses.
    has_faults: bool,
}

struct Story {
    setting: Setting,
    config: QueueConfig,
    random: Random,
    store: Store,
    batches: Vec<Vec<Sample>>,
    /// Invalid samples, and those that come much too late.
    bad: BTreeSet<Sample>,
    /// For each member, the step at which it logs a batch, and the index of the batch.
    logs: [Vec<(u64, usize)>; 3],
    /// The batches before a saved position.
    saved: BTreeSet<usize>,
    /// Requests without a response, and the step at which they arrive.
    strays: Vec<(u64, ShardRequest)>,
    /// The samples of all requests of which something was counted.
    reported: BTreeSet<Sample>,
    counted: u64,
    /// Number of samples that count as failed, though their whole request is stored.
    failed_falsely: u64,
}

struct Sender {
    member: usize,
    queue: Queue,
    open: Vec<ShardRequest>,
}

impl Story {
    fn new(seed: u64, setting: Setting) -> Story {
        let mut story = Story {
            setting,
            config: config("max_samples_per_send: 12, batch_send_deadline: 2s"),
            random: Random::new(seed),
            store: Store::new(setting.kind),
            batches: Vec::new(),
            bad: BTreeSet::new(),
            logs: Default::default(),
            saved: BTreeSet::new(),
            strays: Vec::new(),
            reported: BTreeSet::new(),
            counted: 0,
            failed_falsely: 0,
        };
        for target in 0..3 {
            for step in (SORTING_STEPS + target..LAST_SCRAPE).step_by(2 + story.random.index(5)) {
                story.scrape(target, step);
            }
        }
        story.logs.iter_mut().for_each(|log| log.sort_unstable());
        story
    }

    fn scrape(&mut self, target: u64, step: u64) {
        let time = 2 * step.cast_signed();
        let mut batch: Vec<Sample> = (4 * target..).take(4).map(|key| (key, time)).collect();
        if self.setting.has_bad_samples && step > 20 && self.random.one_in(12) {
            if self.random.one_in(2) {
                self.store.invalid.insert(batch[3]);
            } else {
                batch[3].1 -= 31;
            }
            self.bad.insert(batch[3]);
        }
        for log in &mut self.logs {
            log.push((step + self.random.pick(&[0, 0, 1, SORTING_STEPS]), self.batches.len()));
        }
        self.batches.push(batch);
    }

    fn play(&mut self) {
        let has_faults = self.setting.has_faults;
        let outage_at = 5 + self.random.below(45);
        let outage = outage_at..outage_at + self.random.pick(&[0, 10, 30]);
        let mut kills_left = if has_faults { 1 + self.random.below(8) } else { 0 };
        let mut kill_at = 10 + self.random.below(50);
        let mut sender = self.take_over(0);
        for step in 0..10_000 {
            for (_, request) in self.strays.extract_if(.., |(due, _)| *due <= step) {
                self.store.post(&request);
            }
            if step == kill_at && kills_left > 0 {
                kills_left -= 1;
                kill_at += 3 + self.random.below(12);
                sender.open.into_iter().for_each(|request| self.lose(step, request));
                sender = self.take_over(step);
            }
            self.read(&mut sender, step);
            for request in std::mem::take(&mut sender.open) {
                if self.random.one_in(5) {
                    sender.open.push(request);
                } else if has_faults && outage.contains(&step) {
                    self.respond(&mut sender.queue, step, &request, None);
                } else if has_faults && self.random.one_in(25) {
                    self.respond(&mut sender.queue, step, &request, None);
                    self.lose(step, request);
                } else {
                    let response = self.store.post(&request);
                    self.respond(&mut sender.queue, step, &request, Some(&response));
                }
            }
            sender.open.extend(std::iter::from_fn(|| sender.queue.next_request(at(step * 1000))));
            let finished = &self.logs[sender.member][..sender.queue.needed_from() as usize - 1];
            if finished.len() == self.batches.len() {
                return;
            }
            if self.random.one_in(4) {
                self.saved.extend(finished.iter().map(|(_, batch)| *batch));
            }
        }
        panic!("sending never ends");
    }

    fn take_over(&mut self, step: u64) -> Sender {
        let member = self.random.index(3);
        let saved = self.logs[member].iter().take_while(|(_, batch)| self.saved.contains(batch)).count();
        let queue = Queue::new(self.config.clone(), self.setting.message, saved as u64 + 1, at(step * 1000))
            .with_sorting_delay(Duration::from_secs(SORTING_STEPS))
            .resuming(1 + self.random.index(4), self.end(member, step));
        Sender { member, queue, open: Vec::new() }
    }

    fn end(&self, member: usize, step: u64) -> Position {
        self.logs[member].partition_point(|(logged_at, _)| *logged_at <= step) as u64
    }

    fn read(&self, sender: &mut Sender, step: u64) {
        let now = at(step * 1000);
        let end = self.end(sender.member, step);
        for position in sender.queue.next()..=end {
            let (_, batch) = self.logs[sender.member][position as usize - 1];
            let items = self.batches[batch].iter().map(|(key, time)| item(*key, *time)).collect();
            push(&mut sender.queue, now, position, items);
        }
        sender.queue.observe_end(now, end);
    }

    /// The request arrives at once, later, or never.
    fn lose(&mut self, step: u64, request: ShardRequest) {
        self.strays.push((step.saturating_add(self.random.pick(&[1, 1, 9, u64::MAX])), request));
    }

    fn respond(
        &mut self,
        queue: &mut Queue,
        step: u64,
        request: &ShardRequest,
        response: Option<&DestinationResponse>,
    ) {
        queue.on_response(at(step * 1000), request.shard, response);
        let QueueReport { failed, unconfirmed, .. } = queue.take_report();
        let samples = samples_of(request);
        if samples.iter().all(|sample| self.store.has.contains(sample)) {
            self.failed_falsely += failed.samples;
        }
        if failed.samples + unconfirmed.samples > 0 {
            self.counted += failed.samples + unconfirmed.samples;
            self.reported.extend(samples);
        }
    }
}

/// Checks that each missing sample is counted, and no other counts as failed. Returns the valid ones that are missing.
fn check(seed: u64, setting: Setting) -> Vec<Sample> {
    let mut story = Story::new(seed, setting);
    story.play();
    let missing = &BTreeSet::from_iter(story.batches.concat()) - &story.store.has;
    assert_eq!(&missing - &story.reported, BTreeSet::new(), "unreported: seed {seed}, {setting:?}");
    assert!(missing.len() as u64 <= story.counted, "uncounted: seed {seed}, {setting:?}");
    assert_eq!(story.failed_falsely, 0, "false alarm: seed {seed}, {setting:?}");
    missing.difference(&story.bad).copied().collect()
}

#[test]
fn eight_changes_of_the_sender_lose_no_valid_sample_and_report_no_false_loss() {
    use RemoteWriteMessage::{V1, V2};
    for seed in harness::seeds(100) {
        for (kind, message, has_bad_samples) in [
            (Kind::Prometheus, V1, false),
            (Kind::Prometheus, V1, true),
            (Kind::Prometheus, V2, true),
            (Kind::Thanos, V1, true),
            (Kind::Mimir, V1, true),
            (Kind::Mimir, V2, true),
            (Kind::Narthex, V1, true),
            (Kind::VictoriaMetrics, V1, false),
        ] {
            let setting = Setting { kind, message, has_bad_samples, has_faults: true };
            assert_eq!(check(seed, setting), [], "lost: seed {seed}, {setting:?}");
        }
    }
}

#[test]
fn a_prometheus_without_version_2_loses_valid_samples_only_by_faults_and_all_are_counted() {
    for seed in harness::seeds(100) {
        for kind in [Kind::OldPrometheus, Kind::PrometheusWithout2] {
            let calm = Setting { kind, message: RemoteWriteMessage::V1, has_bad_samples: true, has_faults: false };
            assert_eq!(check(seed, calm), [], "lost: seed {seed}, {calm:?}");
            check(seed, Setting { has_faults: true, ..calm });
        }
    }
}
