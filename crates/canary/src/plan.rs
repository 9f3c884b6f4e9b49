//! The samples that a ledger writes. They follow from the plan, so that only the outcomes of requests are recorded.
//!
//! Each connection sends requests 0, 1, 2, … with all its series. Request `r` has the samples with the numbers
//! `r * samples .. (r + 1) * samples` of each series. A value encodes series and number, so that a misplaced sample is
//! recognised.

use protowire::write::{put_bytes, put_fixed64, put_message, put_number};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

pub const METRIC: &str = "narthex_canary";

/// The bits of a sample's number. In a value, the series is above them.
const NUMBER_BITS: u32 = 24;
/// With this limit, values are integers of at most 15 digits, which a float represents exactly.
const SERIES_MAX: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WritePlan {
    /// The label `run` of all series, which differs between ledgers.
    pub run: String,
    pub seed: u64,
    /// The number of connections. Each has its own series.
    pub connections: u64,
    /// Series of each connection.
    pub series: u64,
    /// Samples of each series in a request.
    pub samples: u64,
    /// All samples are later than this time.
    pub base_ms: i64,
    /// Time between two samples of a series.
    pub step_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SeriesKey {
    pub connection: u64,
    /// The number of the series on its connection.
    pub index: u64,
}

impl WritePlan {
    /// Fails if values would not be unique, or times out of range.
    pub fn check(&self) -> Result<(), &'static str> {
        let ensure = |holds: bool, rule| if holds { Ok(()) } else { Err(rule) };
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        ensure(!self.run.is_empty() && self.run.chars().all(is_plain), "run: letters, digits, - and _")?;
        ensure(
            self.connections > 0 && self.series > 0 && self.samples > 0,
            "connections, series, samples: at least 1",
        )?;
        ensure(self.connections.saturating_mul(self.series) <= SERIES_MAX, "more than 2^20 series")?;
        ensure(self.samples <= 1 << NUMBER_BITS, "more than 2^24 samples in a request")?;
        ensure((10..=3_600_000).contains(&self.step_ms), "step: from 10 ms to 1 h")?;
        ensure((1 << 35..1 << 42).contains(&self.base_ms), "the base lies before 1971 or after 2109")
    }

    /// The compressed body of a request, in remote write 1.0.
    pub fn request_body(&self, connection: u64, request: u64) -> Vec<u8> {
        let mut message = Vec::new();
        for key in self.series_of(connection) {
            put_message(&mut message, 1, |series| {
                for (name, value) in self.labels(key) {
                    put_message(series, 1, |label| {
                        put_bytes(label, 1, name.as_bytes());
                        put_bytes(label, 2, value.as_bytes());
                    });
                }
                for number in self.numbers_of(request) {
                    put_message(series, 2, |sample| {
                        put_fixed64(sample, 1, self.value_of(key, number).to_bits());
                        put_number(sample, 2, self.time_of(key, number).cast_unsigned());
                    });
                }
            });
        }
        remote_write::compress(&message)
    }

    /// The range selector for the series of a connection.
    pub fn selector(&self, connection: u64, range_ms: i64) -> String {
        format!("{METRIC}{{connection=\"{connection}\",run=\"{}\"}}[{range_ms}ms]", self.run)
    }

    pub fn series_of(&self, connection: u64) -> impl Iterator<Item = SeriesKey> + use<> {
        (0..self.series).map(move |index| SeriesKey { connection, index })
    }

    /// Labels of a series, sorted by name.
    pub fn labels(&self, key: SeriesKey) -> Vec<(String, String)> {
        let labels = [
            ("__name__", METRIC.to_string()),
            ("connection", key.connection.to_string()),
            ("run", self.run.clone()),
            ("series", key.index.to_string()),
        ];
        labels.into_iter().map(|(name, value)| (name.to_string(), value)).collect()
    }

    /// The series with exactly these labels.
    pub fn find<'a>(&self, labels: impl Iterator<Item = (&'a str, &'a str)>) -> Option<SeriesKey> {
        let mut connection = None;
        let mut index = None;
        let mut count = 0;
        for (name, value) in labels {
            count += 1;
            match name {
                "__name__" if value == METRIC => {}
                "run" if value == self.run => {}
                "connection" => {
                    connection = value.parse().ok().filter(|c| *c < self.connections && is_plain(*c, value))
                }
                "series" => index = value.parse().ok().filter(|i| *i < self.series && is_plain(*i, value)),
                _ => return None,
            }
        }
        let key = SeriesKey { connection: connection?, index: index? };
        (count == 4).then_some(key)
    }

    /// The timestamp of a sample. It is never a multiple of the step after the base, so that queries can use windows whose
    /// edges have no sample.
    pub fn time_of(&self, key: SeriesKey, number: u64) -> i64 {
        self.base_ms + self.shift(key) + self.step_ms * i64::try_from(number).expect("numbers have 24 bits")
    }

    /// The number of the sample with this timestamp.
    pub fn number_at(&self, key: SeriesKey, at_ms: i64) -> Option<u64> {
        let distance = at_ms.checked_sub(self.base_ms + self.shift(key))?;
        let number = u64::try_from(distance).ok()? / self.step_ms.unsigned_abs();
        (distance % self.step_ms == 0 && number < WritePlan::number_count()).then_some(number)
    }

    /// The value of a sample.
    pub fn value_of(&self, key: SeriesKey, number: u64) -> f64 {
        (((key.connection * self.series + key.index) << NUMBER_BITS) + number) as f64
    }

    /// The number of the sample with this value.
    pub fn number_of(&self, key: SeriesKey, value: f64) -> Option<u64> {
        let first = self.value_of(key, 0);
        let distance = value - first;
        let whole = distance >= 0.0 && distance.fract() == 0.0 && distance < WritePlan::number_count() as f64;
        whole.then_some(distance as u64)
    }

    /// The numbers of the samples in a request.
    pub fn numbers_of(&self, request: u64) -> std::ops::Range<u64> {
        request * self.samples..(request + 1) * self.samples
    }

    /// The number of requests that a connection can send.
    pub fn requests_max(&self) -> u64 {
        WritePlan::number_count() / self.samples
    }

    pub fn request_samples(&self) -> u64 {
        self.series * self.samples
    }

    fn number_count() -> u64 {
        1 << NUMBER_BITS
    }

    /// Offset of a series' samples within the step, from 1 to `step_ms - 1`.
    fn shift(&self, key: SeriesKey) -> i64 {
        let mix = self.seed ^ (key.connection << 32) ^ key.index;
        let within = xxh3_64(&mix.to_le_bytes()) % (self.step_ms.unsigned_abs() - 1);
        1 + i64::try_from(within).expect("below the step")
    }
}

/// Whether the text is the number without leading zeros. `07` and `7` are different labels.
fn is_plain(number: u64, text: &str) -> bool {
    number.to_string() == text
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn plan() -> WritePlan {
        let run = "test".to_string();
        WritePlan { run, seed: 7, connections: 2, series: 3, samples: 2, base_ms: 1_700_000_000_000, step_ms: 100 }
    }

    #[test]
    fn times_and_values_identify_samples() {
        let plan = plan();
        let mut values = std::collections::HashSet::new();
        for key in plan.series_of(0).chain(plan.series_of(1)) {
            for number in 0..50 {
                let at = plan.time_of(key, number);
                let value = plan.value_of(key, number);
                assert_eq!(plan.number_at(key, at), Some(number));
                assert_eq!(plan.number_at(key, at + 1), None);
                assert_eq!(plan.number_of(key, value), Some(number));
                assert_eq!(plan.number_of(key, value + 0.5), None);
                assert_ne!((at - plan.base_ms) % plan.step_ms, 0, "a sample on the edge of a window");
                assert!(values.insert(value.to_bits()));
            }
            assert_eq!(plan.number_at(key, plan.base_ms), None);
            assert_eq!(plan.number_of(key, f64::NAN), None);
        }
    }

    #[test]
    fn labels_identify_series() {
        let plan = plan();
        let key = SeriesKey { connection: 1, index: 2 };
        let labels = plan.labels(key);
        let pairs = || labels.iter().map(|(n, v)| (n.as_str(), v.as_str()));
        assert_eq!(plan.find(pairs()), Some(key));
        assert_eq!(plan.find(pairs().take(3)), None);
        assert_eq!(plan.find(pairs().chain([("more", "x")])), None);
        for (name, value) in [("connection", "2"), ("connection", "01"), ("series", "3"), ("run", "other")] {
            let other = pairs().map(|(n, v)| if n == name { (n, value) } else { (n, v) });
            assert_eq!(plan.find(other), None, "{name}={value}");
        }
    }

    #[test]
    fn invalid_plans_are_rejected() {
        plan().check().unwrap();
        for bad in [
            WritePlan { run: "a\"b".to_string(), ..plan() },
            WritePlan { connections: 0, ..plan() },
            WritePlan { series: 1 << 20, ..plan() },
            WritePlan { samples: 1 << 25, ..plan() },
            WritePlan { step_ms: 5, ..plan() },
            WritePlan { base_ms: 0, ..plan() },
        ] {
            assert!(bad.check().is_err(), "{bad:?}");
        }
    }
}
