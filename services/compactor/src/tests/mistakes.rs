//! Random histories with one mistake of the operator, which is corrected within the removal delay.

use harness::{Random, seed};

use super::by_series::DAY;
use super::removals::{Server, Shape, days};
use super::*;

const RETENTION_DAYS: i64 = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    None,
    Retention,
    Size,
    /// The file has the retention, and lacks `enabled: true`.
    IgnoredFile,
    TenantRetention,
    SeriesRetention,
    Clock,
    /// The clock jumps beyond the grace of a wrong file.
    FileAndClock,
    EmptyBucket,
}

/// Only the removal delay protects against these.
const UNGUARDED: [Mistake; 6] = [
    Mistake::Retention,
    Mistake::Size,
    Mistake::IgnoredFile,
    Mistake::Clock,
    Mistake::FileAndClock,
    Mistake::EmptyBucket,
];

#[derive(Debug, PartialEq, Eq)]
enum Violation {
    Lost,
    DeletionForgotten,
    NoProblem,
    FalseAlarm(String),
    NotExpired,
}

struct History {
    server: Server,
    random: Random,
    /// By how much the clock is wrong.
    ahead: i64,
}

impl History {
    /// Hours pass, with rounds, restarts, changes of the compactor and new blocks.
    async fn pass(&mut self, mut hours: i64) {
        while hours > 0 {
            let step = self.random.between(3, 12).min(hours);
            hours -= step;
            self.server.advance(step);
            self.server.close_range().await;
            self.server.work().await;
            if self.random.one_in(3) {
                self.server.restart().await;
            }
        }
    }

    async fn set_clock(&mut self, ahead: i64) {
        self.server.place.now.fetch_add(ahead - self.ahead, Ordering::SeqCst);
        self.ahead = ahead;
        self.server.close_range().await;
    }

    async fn make(&mut self, mistake: Mistake) {
        let short = self.random.between(2, 15);
        let list = format!("defaults: {{retention_by_series: [{{match: '{{n=\"both\"}}', retention: {short}d}}]}}");
        let server = &mut self.server;
        match mistake {
            Mistake::None | Mistake::Clock => {}
            Mistake::Retention => server.policy.retention = days(short),
            Mistake::Size => server.policy.retention_bytes = Some(1 + self.random.below(3000)),
            Mistake::IgnoredFile => {
                server.policy.retention = days(15);
                server.set_file("defaults: {retention: 3y}");
            }
            Mistake::TenantRetention => server.set_file(&format!("enabled: true\ndefaults: {{retention: {short}d}}")),
            Mistake::SeriesRetention | Mistake::FileAndClock => server.set_file(&list),
            Mistake::EmptyBucket => {
                server.place.map.send_replace(map_with(r#"{n="of group 1"}"#, 0, 90 * 24));
                server.place.written.remove("of group 1");
                server.bucket = Bucket::from_store(Arc::new(InMemory::new()));
            }
        }
        server.restart().await;
        if matches!(mistake, Mistake::Clock | Mistake::FileAndClock) {
            let ahead = self.random.pick(&[15, 1500]) * DAY;
            self.set_clock(ahead).await;
            self.server.work().await;
        }
    }

    async fn check_present(&self) -> Result<(), Violation> {
        let found = read(&self.server.place.blocks().await).await.0;
        let kept_since = self.server.now() - self.ahead - RETENTION_DAYS * DAY;
        for (series, samples) in &self.server.place.written {
            if samples.range(kept_since..).any(|(t, v)| found.get(series).and_then(|of| of.get(t)) != Some(v)) {
                return Err(Violation::Lost);
            }
        }
        let is_back = found.contains_key("of group 1") && !self.server.place.forgotten.lock().is_empty();
        if is_back { Err(Violation::DeletionForgotten) } else { Ok(()) }
    }
}

async fn run(seed: u64, shape: Shape, mistake: Mistake, removal_delay: DurationMs) -> Result<(), Violation> {
    let mut server = Server::new(shape, &[39, 37, 30, 20]).await;
    server.place.put(cut(75 * 24, 1)).await;
    let right =
        CompactorPolicy { retention: days(RETENTION_DAYS), removal_delay, expires_series: true, ..server.policy };
    server.policy = right;
    server.set_file("enabled: false");
    let mut history = History { server, random: Random::new(seed), ahead: 0 };
    // Otherwise the mistake comes with the upgrade.
    if !history.random.one_in(3) {
        history.server.restart().await;
        let hours = history.random.between(1, 40);
        history.pass(hours).await;
    }

    history.make(mistake).await;
    let mut is_reported = !history.server.problems().is_empty();
    let hours = history.random.between(2, 23);
    history.pass(hours).await;
    is_reported &= !history.server.problems().is_empty();

    history.server.policy = right;
    history.server.set_file(if mistake == Mistake::TenantRetention { "enabled: true" } else { "enabled: false" });
    history.server.bucket = history.server.place.bucket();
    history.set_clock(0).await;
    history.check_present().await?;
    history.server.restart().await;
    for _ in 0..4 {
        if let Some(problem) = history.server.problems().first() {
            return Err(Violation::FalseAlarm(format!("{problem:?}")));
        }
        history.pass(20).await;
        history.check_present().await?;
    }
    // The ingesters report a wrong bucket.
    if !is_reported && !matches!(mistake, Mistake::None | Mistake::EmptyBucket) {
        return Err(Violation::NoProblem);
    }
    let oldest = history.server.place.blocks().await.metas().iter().map(|meta| meta.max_time).min().unwrap();
    if oldest < history.server.now() - (RETENTION_DAYS + 2) * DAY { Err(Violation::NotExpired) } else { Ok(()) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_that_is_corrected_within_the_delay_costs_no_history() {
    let mut random = Random::new(seed("mistakes"));
    for mistake in UNGUARDED.into_iter().chain([Mistake::None, Mistake::TenantRetention, Mistake::SeriesRetention]) {
        for shape in [Shape::OneProcess, Shape::Cluster] {
            assert_eq!(run(random.bits(), shape, mistake, DurationMs(DAY)).await, Ok(()), "{shape:?}, {mistake:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_delay_the_same_mistakes_cost_history() {
    let mut random = Random::new(seed("mistakes without a delay"));
    for mistake in UNGUARDED {
        let expected = || if mistake == Mistake::EmptyBucket { Violation::DeletionForgotten } else { Violation::Lost };
        for shape in [Shape::OneProcess, Shape::Cluster] {
            assert_eq!(
                run(random.bits(), shape, mistake, DurationMs::ZERO).await,
                Err(expected()),
                "{shape:?}, {mistake:?}"
            );
        }
    }
}
