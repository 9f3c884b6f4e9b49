//! Decides for each sample of a series whether the server lacks it.

use chunkenc::DecodeError;
use model::{DurationMs, SampleValue, TimeRange, TimestampMs};
use sample_transfer::sample_count;
use storage::Chunk;
use storage::chunks::{Sample, decode, encode};

/// Where too few samples show the interval of a series, a gap is longer than PromQL's lookback.
const LOOKBACK: DurationMs = DurationMs::mins(5);

/// Numbers of samples, by the result of their comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ComparisonCounts {
    pub(crate) missing: u64,
    pub(crate) held: u64,
    pub(crate) other_value: u64,
    pub(crate) interleaved: u64,
}

#[derive(Default)]
pub(super) struct ComparedSeries {
    pub(super) counts: ComparisonCounts,
    pub(super) missing: Vec<Chunk>,
    pub(super) first_interleaved: Option<TimestampMs>,
}

impl ComparisonCounts {
    pub(super) fn add(&mut self, other: ComparisonCounts) {
        self.missing += other.missing;
        self.held += other.held;
        self.other_value += other.other_value;
        self.interleaved += other.interleaved;
    }
}

/// `origin` has all chunks of the series that the source has in `range`, among them `offered`. `stored` is sorted, and
/// also covers some time around `range`.
///
/// A sample interleaves if the stored ones before and after it have no gap between them, and do not both come from the
/// source.
pub(super) fn compare(
    offered: Vec<Chunk>,
    origin: &[Chunk],
    stored: &[Chunk],
    range: TimeRange,
) -> Result<ComparedSeries, DecodeError> {
    let mut compared = ComparedSeries::default();
    let mut undecided = Vec::new();
    for chunk in offered {
        let after = stored.partition_point(|other| other.maxt < chunk.mint);
        if stored.get(after) == Some(&chunk) {
            compared.counts.held += u64::from(chunk.sample_count());
        } else if after == stored.len() || chunk.maxt < stored[0].mint {
            compared.missing.push(chunk);
        } else {
            undecided.push(chunk);
        }
    }
    if !undecided.is_empty() {
        let stored = StoredSeries::new(stored, origin, range)?;
        for chunk in undecided {
            let mut samples = decode(&chunk)?;
            samples.retain(|sample| stored.lacks(sample, &mut compared));
            // Only the original has the start timestamps.
            let is_whole = samples.len() == usize::from(chunk.sample_count());
            if is_whole { compared.missing.push(chunk) } else { compared.missing.extend(encode(samples)) }
        }
    }
    compared.counts.missing = sample_count(&compared.missing);
    Ok(compared)
}

struct StoredSeries {
    samples: Vec<Sample>,
    /// The times of the stored samples that the source lacks. An upload adds none, so a second run makes the same
    /// decisions as the first.
    foreign: Vec<i64>,
    /// The usual distance of these times, in milliseconds.
    interval: Option<i64>,
    /// The times of the source's samples, and their usual distance.
    own: Vec<i64>,
    own_interval: Option<i64>,
    range: TimeRange,
}

impl StoredSeries {
    fn new(stored: &[Chunk], origin: &[Chunk], range: TimeRange) -> Result<StoredSeries, DecodeError> {
        let mut samples = Vec::new();
        for chunk in stored {
            samples.extend(decode(chunk)?);
        }
        let mut own = Vec::new();
        for chunk in origin {
            own.extend(decode(chunk)?.into_iter().map(|(at, _)| at));
        }
        own.sort_unstable();
        own.dedup();
        let foreign = Vec::from_iter(samples.iter().map(|(at, _)| *at).filter(|at| own.binary_search(at).is_err()));
        let inside = Vec::from_iter(foreign.iter().copied().filter(|at| range.contains(TimestampMs(*at))));
        let interval = median_distance(&inside).or_else(|| median_distance(&foreign));
        Ok(StoredSeries { samples, foreign, interval, own_interval: median_distance(&own), own, range })
    }

    /// Whether the server lacks the sample. Otherwise the sample is counted in `compared`.
    fn lacks(&self, (at, value): &Sample, compared: &mut ComparedSeries) -> bool {
        match self.samples.binary_search_by_key(at, |(at, _)| *at) {
            Ok(index) if is_same(&self.samples[index].1, value) => compared.counts.held += 1,
            Ok(_) => compared.counts.other_value += 1,
            Err(next) if self.is_complete_before(next) => {
                compared.counts.interleaved += 1;
                compared.first_interleaved.get_or_insert(TimestampMs(*at));
            }
            Err(_) => return true,
        }
        false
    }

    /// Whether another origin covers the time between a sample and the one before it.
    fn is_complete_before(&self, next: usize) -> bool {
        let Some([(from, value), (until, _)]) = self.samples.get(next.saturating_sub(1)..=next) else { return false };
        let [first, second] = [from, until].map(|at| self.foreign.binary_search(at).ok());
        let is_foreign = match (first, second) {
            (None, None) => false,
            (Some(_), Some(_)) => true,
            // Outside the range, it is not known what the source has.
            (Some(one), None) | (None, Some(one)) => self.range.contains(TimestampMs(self.foreign[one])),
        };
        // The interval may have changed within the range.
        let around = first.filter(|_| second.is_some()).and_then(|at| self.foreign.get(at.checked_sub(1)?..at + 3));
        let local = around.map(|times| (times[1] - times[0]).min(times[3] - times[2]));
        let distance_max = self.interval.max(local).map_or(LOOKBACK.0, |interval| interval + interval / 2);
        is_foreign && !value.is_stale() && until - from <= distance_max && !self.fits_between(*from, *until)
    }

    /// Whether the source's samples between two times keep their usual distance from both, apart from jitter.
    fn fits_between(&self, from: i64, until: i64) -> bool {
        let between = &self.own[self.own.partition_point(|at| *at <= from)..self.own.partition_point(|at| *at < until)];
        let capacity = between.first().zip(between.last()).map(|(first, last)| (first - from).min(until - last));
        capacity.zip(self.own_interval).is_some_and(|(capacity, interval)| capacity >= interval - interval / 10)
    }
}

/// `None` for fewer than three times, because a single distance may be a gap.
fn median_distance(times: &[i64]) -> Option<i64> {
    let mut distances = Vec::from_iter(times.windows(2).map(|pair| pair[1] - pair[0]));
    distances.sort_unstable();
    (distances.len() > 1).then(|| distances[(distances.len() - 1) / 2])
}

fn is_same(a: &SampleValue, b: &SampleValue) -> bool {
    a.means(b) || a.is_stale() && b.is_stale() || is_plain_nan(a) && is_plain_nan(b)
}

/// Text and JSON do not keep the bits of a NaN.
fn is_plain_nan(value: &SampleValue) -> bool {
    matches!(value, SampleValue::Float(float) if float.is_nan()) && !value.is_stale()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is a minute. A digit is a value, and `x` a staleness marker.
    fn chunks(line: &str) -> Vec<Chunk> {
        let value = |c: char| SampleValue::Float(c.to_digit(10).map_or(model::stale_nan(), f64::from));
        encode((0..).zip(line.chars()).filter(|(_, c)| *c != ' ').map(|(at, c)| (at * 60_000, value(c))).collect())
    }

    #[test]
    fn only_gaps_are_filled() {
        let range = TimeRange::new(TimestampMs(0), TimestampMs::MAX);
        for (stored, offered, missing, [held, other_value, interleaved]) in [
            (" 1 21", "111111", "1 1  1", [2, 1, 0]),
            ("1  11", " 1111", " 11", [2, 0, 0]),
            ("1 1 1 1", "1111111", " 1 1 1", [4, 0, 0]),
            ("1 1 1 1", " 2 2 2 2", "       2", [0, 0, 3]),
            ("1 1   1 1", " 2 2 2 2", "   2 2", [0, 0, 2]),
            ("1 x 1 1", " 2 2 2", "   2", [0, 0, 2]),
            ("111 111", "   2", "   2", [0, 0, 0]),
            ("1      1", "  222", "  222", [0, 0, 0]),
            ("1      1      1", "   2      2", "", [0, 0, 2]),
            ("111111  1  1  1", "         2", "", [0, 0, 1]),
            ("1 1 1  2 2", " 2 2 2 2 2", "", [2, 0, 3]),
        ] {
            let compared = compare(chunks(offered), &chunks(offered), &chunks(stored), range).unwrap();
            let counts = ComparisonCounts { missing: sample_count(&chunks(missing)), held, other_value, interleaved };
            assert_eq!((compared.counts, compared.missing), (counts, chunks(missing)), "{stored:?} {offered:?}");
        }
    }

    #[test]
    fn all_nans_are_equal_but_the_staleness_marker() {
        let is_nan = |value: f64| is_same(&SampleValue::Float(f64::NAN), &SampleValue::Float(value));
        assert_eq!([-f64::NAN, model::stale_nan(), 1.0].map(is_nan), [true, false, false]);
    }
}
