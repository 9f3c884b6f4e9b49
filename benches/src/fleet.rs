//! The simulated targets: which series exist at a time, with which labels and values. Everything follows from the seed, so that
//! stored samples can be checked without a record of what was sent.

mod series;
mod value;

pub use series::{Family, Template};

/// The number of series that a target has at any time.
pub const SERIES_PER_TARGET: usize = 1_000;
/// Churn replaces a pod, which has a tenth of a target's series on average.
pub const PODS_PER_TARGET: usize = 10;
/// The length of the part of the `pod` label that changes with each generation. It is constant, so that encoded requests can be
/// patched in place.
pub const POD_SUFFIX_BYTES: usize = 8;
/// Generations start at multiples of this, so that ten samples in one request, 15 s apart, belong to one generation.
pub const GENERATION_GRID_MS: i64 = 150_000;
/// The longest delay of a scrape.
pub const LATE_MS_MAX: i64 = 7;

const LATE_MS_MIN: i64 = 3;
const HOUR_MS: f64 = 3_600_000.0;
const TEAMS: [&str; 8] = ["checkout", "catalog", "payment", "search", "gateway", "orders", "billing", "session"];
const REGIONS: [&str; 4] = ["eu1", "eu2", "us1", "ap1"];

#[derive(Debug)]
pub struct Fleet {
    seed: u64,
    targets: usize,
    generation_ms: i64,
    has_jitter: bool,
    templates: Vec<Template>,
}

/// The time between two replacements of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation {
    /// Increases with each replacement.
    pub number: i64,
    /// Counters start at this time.
    pub born_ms: i64,
}

impl Fleet {
    /// `churn_per_hour` is the share of the series that is replaced every hour.
    pub fn new(seed: u64, targets: usize, churn_per_hour: f64) -> Fleet {
        assert!(churn_per_hour > 0.0, "churn must be positive");
        let grid = GENERATION_GRID_MS as f64;
        // 1 % per hour: each pod lives for 100 hours, and the replacements are spread evenly.
        let generation_ms = ((HOUR_MS / churn_per_hour / grid).round() as i64).max(1) * GENERATION_GRID_MS;
        Fleet { seed, targets, generation_ms, has_jitter: true, templates: series::templates() }
    }

    /// Every scrape is on time.
    pub fn without_jitter(self) -> Fleet {
        Fleet { has_jitter: false, ..self }
    }

    /// The timestamp of a target's scrape that is due at `due_ms`. One scrape in eight is 3 to 7 ms late: Prometheus hides
    /// delays of up to 2 ms. Values and generations are those of `due_ms`.
    pub fn scraped_ms(&self, target: usize, due_ms: i64) -> i64 {
        let hash = mix(mix(self.seed.wrapping_add(3) ^ (target as u64) << 32) ^ due_ms as u64);
        if !self.has_jitter || !hash.is_multiple_of(8) {
            return due_ms;
        }
        due_ms + LATE_MS_MIN + (hash >> 32) as i64 % (LATE_MS_MAX - LATE_MS_MIN + 1)
    }

    pub fn targets(&self) -> usize {
        self.targets
    }

    /// The series of each target, in the order of a scrape body.
    pub fn templates(&self) -> &[Template] {
        &self.templates
    }

    /// The time from the start of a generation to that of the next.
    pub fn generation_ms(&self) -> i64 {
        self.generation_ms
    }

    pub fn generation(&self, target: usize, pod: usize, at_ms: i64) -> Generation {
        let grids = (self.generation_ms / GENERATION_GRID_MS) as u64;
        let hash = mix(self.seed ^ mix((target * PODS_PER_TARGET + pod) as u64));
        let phase_ms = (hash % grids) as i64 * GENERATION_GRID_MS;
        let number = (at_ms + phase_ms).div_euclid(self.generation_ms);
        Generation { number, born_ms: number * self.generation_ms - phase_ms }
    }

    /// The changing part of the `pod` label, in hex digits.
    pub fn pod_suffix(&self, target: usize, pod: usize, generation: Generation) -> [u8; POD_SUFFIX_BYTES] {
        let key = ((target * PODS_PER_TARGET + pod) as u64) << 32 ^ generation.number as u64;
        let mut hash = mix(self.seed.wrapping_add(1) ^ mix(key));
        std::array::from_fn(|_| {
            let digit = b"0123456789abcdef"[(hash & 15) as usize];
            hash >>= 4;
            digit
        })
    }

    /// The labels from the scrape configuration, sorted.
    pub fn target_labels(&self, target: usize) -> [(&'static str, String); 6] {
        [
            ("cluster", format!("c{}", target % 3)),
            ("instance", self.instance(target)),
            ("job", "web".to_string()),
            ("region", REGIONS[target / 5 % REGIONS.len()].to_string()),
            ("team", TEAMS[target % TEAMS.len()].to_string()),
            ("zone", ["a", "b", "c"][target % 3].to_string()),
        ]
    }

    pub fn instance(&self, target: usize) -> String {
        format!("10.{}.{}.{}:9100", 16 + target / 4096, target / 64 % 64, 1 + target % 64)
    }

    /// The value of the `pod` label.
    pub fn pod_label(&self, target: usize, pod: usize, generation: Generation) -> String {
        let suffix = self.pod_suffix(target, pod, generation);
        let suffix = suffix.iter().map(|&digit| char::from(digit)).collect::<String>();
        format!("web-{pod}-{suffix}")
    }

    /// All labels of a series with `__name__`, sorted.
    pub fn labels(&self, target: usize, template: &Template, generation: Generation) -> Vec<(&'static str, String)> {
        let mut labels = vec![("__name__", template.name.clone())];
        labels.extend(self.target_labels(target));
        labels.push(("pod", self.pod_label(target, template.pod, generation)));
        labels.extend(template.own.iter().cloned());
        labels.sort_unstable();
        labels
    }

    /// The seed of a series' random numbers. The series of a histogram share it, so that their values are consistent.
    pub fn stream(&self, target: usize, template: &Template) -> u64 {
        mix(self.seed.wrapping_add(2) ^ mix((target * SERIES_PER_TARGET + template.stream) as u64))
    }

    /// `stream` and `generation` are those of the series. They are arguments so that a loop over times computes them once.
    pub fn value(&self, template: &Template, stream: u64, generation: Generation, at_ms: i64) -> f64 {
        value::at(template.shape, stream ^ generation.number as u64, generation.born_ms, at_ms)
    }
}

/// Parses the flag `--churn`.
pub fn parse_churn(text: &str) -> anyhow::Result<f64> {
    let churn: f64 = text.parse()?;
    anyhow::ensure!(churn > 0.0, "it must be above 0; for next to no churn, use 0.000001");
    Ok(churn)
}

/// A permutation of 64 bits that looks random (the finaliser of SplitMix64, Steele and others 2014).
pub(crate) fn mix(value: u64) -> u64 {
    let mut z = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests;
