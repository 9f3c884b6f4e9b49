//! The series that random expressions select, generated from a seed. All have `job` and `instance`, so that nearly any two of
//! them can be matched. Values are multiples of 1/8, so that sums do not depend on the order.

use e2e::histogram::{Buckets, CUSTOM, Hint, Histogram};
use e2e::write::{STALE, Series};
use harness::Random;

use super::since::{self, Language};

/// 2026-02-28 22:30 UTC, so that the day and the month change during the samples.
pub(crate) const BASE_MS: i64 = 1_772_317_800_000;
/// The time from the first to the last sample.
pub(crate) const LENGTH_MS: i64 = 90 * 60_000;
const INTERVAL_MS: i64 = 15_000;

const JOBS: [&str; 2] = ["api", "db"];
const INSTANCES: [&str; 3] = ["a:1", "b:1", "c:1"];

/// All series in the order of their labels, so that a store which returns them in the order of creation agrees.
pub(crate) fn all(random: &mut Random, language: Language) -> Vec<Series> {
    let mut all = Vec::new();
    for job in JOBS {
        for instance in INSTANCES {
            let target = [("job", job), ("instance", instance)];
            counters(random, &mut all, target, language);
            gauges(random, &mut all, target);
            classic(random, &mut all, target);
            infos(random, &mut all, target);
            if language.is_newer() {
                natives(random, &mut all, target);
                typed(random, &mut all, target);
            }
        }
    }
    all.sort_by(|a, b| a.labels.cmp(&b.labels));
    // An early stale marker creates all series in this order. It has no other effect.
    all.iter_mut().for_each(|one| one.samples.insert(0, (BASE_MS - 60_000, STALE)));
    if language == Language::Old {
        for one in &mut all {
            let name = one.labels.iter().find(|label| label.0 == "__name__").map_or("", |label| &label.1);
            let more = if since::is_counter(name) { since::COUNTER_MIN } else { 0.0 };
            for (at_ms, value) in &mut one.samples {
                *at_ms = since::off_the_edges(*at_ms);
                // An addition could change the bits that make a NaN a stale marker.
                *value = if value.is_nan() { *value } else { *value + more };
            }
        }
    }
    all
}

/// The times of a series' samples: with an own phase, jitter and gaps. Some series begin later or end earlier than others.
struct Times {
    all: Vec<i64>,
    /// The gaps that begin with a stale marker.
    stale: Vec<i64>,
}

fn times(random: &mut Random) -> Times {
    let phase = if random.below(2) == 0 { 0 } else { random.below(15_000) as i64 };
    let jitter = if random.below(3) == 0 { 400 } else { 1 };
    let mut from = 0;
    let mut until = LENGTH_MS;
    if random.below(5) == 0 {
        from = random.below(50) as i64 * 60_000;
    }
    if random.below(5) == 0 {
        until = from + 10 * 60_000 + random.below(60) as i64 * 60_000;
    }
    let mut all = Vec::new();
    let mut stale = Vec::new();
    let mut at = from + phase;
    while at < until.min(LENGTH_MS) {
        all.push(BASE_MS + at + random.below(jitter) as i64);
        at += INTERVAL_MS;
        match random.below(160) {
            0 => at += INTERVAL_MS * random.below(40) as i64,
            1 => {
                stale.push(BASE_MS + at);
                at += INTERVAL_MS * (1 + random.below(40) as i64);
            }
            2..6 => at += INTERVAL_MS,
            _ => {}
        }
    }
    Times { all, stale }
}

fn fill(
    random: &mut Random,
    all: &mut Vec<Series>,
    name: &str,
    labels: &[(&str, &str)],
    mut value: impl FnMut(&mut Random) -> f64,
) {
    let mut series = Series::new(name, labels);
    let times = times(random);
    series.samples = times.all.into_iter().map(|at| (at, value(random))).collect();
    series.samples.extend(times.stale.into_iter().map(|at| (at, STALE)));
    series.samples.sort_by_key(|sample| sample.0);
    series.samples.dedup_by_key(|sample| sample.0);
    all.push(series);
}

fn counters(random: &mut Random, all: &mut Vec<Series>, target: [(&str, &str); 2], language: Language) {
    for code in ["200", "404", "500"] {
        let labels = [target[0], target[1], ("code", code)];
        let mut total = random.below(5000) as f64;
        fill(random, all, "requests_total", &labels, |random| {
            if language.is_newer() && random.below(60) == 0 {
                total = 0.0;
            }
            total += random.below(400) as f64 / 8.0;
            total
        });
    }
}

fn gauges(random: &mut Random, all: &mut Vec<Series>, target: [(&str, &str); 2]) {
    fill(random, all, "temperature", &target, |random| random.below(800) as f64 / 8.0 - 40.0);
    fill(random, all, "limit", &target, |random| 100.0 + random.below(50_000) as f64 / 8.0);
    fill(random, all, "small", &target, |random| random.below(1024) as f64 / 512.0 - 1.0);
    fill(random, all, "event_time", &target, |random| random.below(2_300_000_000) as f64);
    let mut state = 2;
    fill(random, all, "state", &target, |random| {
        if random.below(5) == 0 {
            state = random.below(4);
        }
        state as f64
    });
    fill(random, all, "flaky", &target, |random| match random.below(24) {
        0 => f64::NAN,
        1 => f64::INFINITY,
        2 => f64::NEG_INFINITY,
        3 => -0.0,
        _ => random.below(400) as f64 / 8.0 - 20.0,
    });
}

/// A classic histogram. All its series have samples at the same times.
fn classic(random: &mut Random, all: &mut Vec<Series>, target: [(&str, &str); 2]) {
    const BOUNDS: [&str; 6] = ["0.01", "0.1", "0.5", "1", "5", "+Inf"];
    let times = times(random);
    let mut totals = [0u64; BOUNDS.len()];
    let mut columns: [Vec<(i64, f64)>; BOUNDS.len()] = Default::default();
    for at in times.all {
        if random.below(90) == 0 {
            totals = [0; BOUNDS.len()];
        }
        for _ in 0..random.below(20) {
            let bucket = random.below(BOUNDS.len() as u64) as usize;
            totals[bucket..].iter_mut().for_each(|total| *total += 1);
        }
        for (column, total) in columns.iter_mut().zip(totals) {
            column.push((at, total as f64));
        }
    }
    let count = columns.last().cloned().unwrap_or_default();
    for (le, samples) in BOUNDS.into_iter().zip(columns) {
        let mut series = Series::new("latency_bucket", &[target[0], target[1], ("le", le)]);
        series.samples = samples;
        all.push(series);
    }
    let mut sums = Series::new("latency_sum", &target);
    sums.samples = count.iter().map(|(at, total)| (*at, total * 0.375)).collect();
    let mut counts = Series::new("latency_count", &target);
    counts.samples = count;
    all.extend([sums, counts]);
}

fn infos(random: &mut Random, all: &mut Vec<Series>, target: [(&str, &str); 2]) {
    let version = ["1.4", "1.5"][random.below(2) as usize];
    let labels = [target[0], target[1], ("version", version), ("zone", "z1")];
    fill(random, all, "target_info", &labels, |_| 1.0);
    let labels = [target[0], target[1], ("branch", "main")];
    fill(random, all, "build_info", &labels, |_| 1.0);
}

/// Series with `__type__` and `__unit__`. The type of one contradicts its name.
fn typed(random: &mut Random, all: &mut Vec<Series>, [job, instance]: [(&str, &str); 2]) {
    for (name, kind, unit) in
        [("sent", "counter", "bytes"), ("waiting", "gauge", "seconds"), ("waiting_total", "gauge", "seconds")]
    {
        let mut value = 0.0;
        fill(random, all, name, &[job, instance, ("__type__", kind), ("__unit__", unit)], |random| {
            let more = random.below(400) as f64 / 8.0;
            value = if kind == "gauge" { more } else { value + more };
            value
        });
    }
}

fn natives(random: &mut Random, all: &mut Vec<Series>, target: [(&str, &str); 2]) {
    fill(random, all, "dotted.name", &[target[0], target[1], ("the.label", "x")], |random| random.below(80) as f64);
    for (name, kind) in [
        ("native", Kind::Counter),
        ("native_gauge", Kind::Gauge),
        ("native_float", Kind::Floats),
        ("native_custom", Kind::Custom),
        ("native_filled", Kind::Filled),
        ("mixed", Kind::Counter),
    ] {
        let mut series = Series::new(name, &target);
        let times = times(random);
        let mut walk = Walk::new(random, kind);
        for at in times.all {
            if name == "mixed" && random.below(12) < 5 {
                series.samples.push((at, random.below(400) as f64 / 8.0));
            } else {
                series.histograms.push(walk.next(random, at));
            }
        }
        // A stale marker is a float, but it ends histograms, too.
        series.samples.extend(times.stale.into_iter().map(|at| (at, STALE)));
        let taken: Vec<i64> = series.histograms.iter().map(|h| h.at_ms).collect();
        series.samples.sort_by_key(|sample| sample.0);
        series.samples.dedup_by_key(|sample| sample.0);
        series.samples.retain(|sample| taken.binary_search(&sample.0).is_err());
        all.push(series);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Counter,
    Gauge,
    Floats,
    Custom,
    /// A counter without empty buckets.
    Filled,
}

/// A random walk of a native histogram, which is sometimes reset or changes its schema or bounds.
struct Walk {
    kind: Kind,
    /// The count of each bucket after a reset.
    least: f64,
    now: Histogram,
}

const BUCKETS: usize = 7;

impl Walk {
    fn new(random: &mut Random, kind: Kind) -> Walk {
        let least = if kind == Kind::Filled { 1.0 } else { 0.0 };
        let buckets = Buckets { first: 0, counts: vec![least; BUCKETS] };
        let mut now = Histogram {
            at_ms: 0,
            schema: if kind == Kind::Custom { CUSTOM } else { random.below(4) as i32 - 1 },
            floats: matches!(kind, Kind::Floats),
            hint: if kind == Kind::Gauge { Hint::Gauge } else { Hint::Unknown },
            sum: 0.0,
            zero_threshold: if kind == Kind::Custom { 0.0 } else { 0.001 },
            zero_count: 0.0,
            positive: buckets.clone(),
            negative: if kind == Kind::Custom || random.below(2) == 0 { Buckets::default() } else { buckets },
            bounds: Vec::new(),
        };
        if kind == Kind::Custom {
            now.bounds = bounds(random);
        }
        Walk { kind, least, now }
    }

    fn next(&mut self, random: &mut Random, at_ms: i64) -> Histogram {
        let now = &mut self.now;
        now.at_ms = at_ms;
        let changes = random.below(100) == 0;
        if random.below(50) == 0 || changes {
            for side in [&mut now.positive, &mut now.negative] {
                side.counts.iter_mut().for_each(|count| *count = self.least);
            }
            (now.zero_count, now.sum) = (0.0, 0.0);
        }
        if changes && self.kind == Kind::Custom {
            now.bounds = bounds(random);
        } else if changes {
            now.schema = random.below(4) as i32 - 1;
            now.zero_threshold = [0.001, 0.01][random.below(2) as usize];
        }
        let of_custom = now.bounds.len() + 1;
        if self.kind == Kind::Custom {
            now.positive.counts.resize(of_custom, 0.0);
        }
        let part = if now.floats { 4.0 } else { 1.0 };
        for side in [&mut now.positive, &mut now.negative] {
            for count in &mut side.counts {
                match self.kind {
                    Kind::Gauge => *count = random.below(6) as f64,
                    _ => *count += (random.below(8).saturating_sub(3)) as f64 / part,
                }
            }
        }
        if self.kind != Kind::Custom {
            now.zero_count += random.below(3) as f64;
        }
        now.sum += random.below(200) as f64 / 8.0;
        self.now.clone()
    }
}

fn bounds(random: &mut Random) -> Vec<f64> {
    let sets: [&[f64]; 3] = [&[0.5, 1.0, 2.0, 5.0], &[0.5, 1.0, 2.0, 5.0, 10.0], &[1.0, 2.0, 8.0]];
    sets[random.below(3) as usize].to_vec()
}
