//! Finds the samples of a local block that a server lacks. Memory grows with the series of the block only.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;

use block::{Block, LocalBlock, SeriesRef};
use model::{DurationMs, METRIC_NAME, MatchOp, Matcher, SampleValue, TimeRange, TimestampMs, is_legacy_metric_name};
use storage::chunks::{Sample, decode, encode};
use storage::{Chunk, SelectError};
use transfer::{Connection, Progress, RawSeries, Reader, View};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::import::Error;

/// With more metric names than this, the server is asked for all series.
const NAMES_MAX: usize = 1000;

/// A block of the source. Samples under its tombstones do not count.
pub(crate) struct Expected {
    block: Block,
    /// By the hash of their labels.
    series: HashMap<u128, SeriesRef>,
    /// A pattern for the metric names, or empty.
    names: String,
    pub(crate) samples: u64,
    /// Of the labels, and of the number and the range of the samples. It does not depend on where chunks end.
    pub(crate) fingerprint: u128,
}

/// Reads from the destination.
pub(crate) struct Comparer<'a> {
    connection: &'a Connection,
    /// Kept while blocks have the same names, because it learns how much to ask for.
    reader: Reader<'a>,
    names: String,
    /// Series and time of a sample that the last count has found missing.
    pub(crate) example: String,
}

/// A comparison under way.
struct Walk<'a> {
    expected: &'a Expected,
    /// The samples of a series before this time are dealt with.
    done: HashMap<SeriesRef, TimestampMs>,
    on_missing: &'a mut dyn FnMut(RawSeries) -> Result<(), Error>,
}

impl Expected {
    pub(crate) fn open(folder: &Path) -> Result<Expected, Error> {
        let block = Block::open(Arc::new(LocalBlock::new(folder)))?;
        let mut series = HashMap::new();
        let mut names = BTreeSet::new();
        let mut samples = 0;
        let mut fingerprint = Xxh3::new();
        for reference in block.postings(&[])? {
            let (labels, chunks) = block.read_series(reference)?;
            let Some((first, last)) = chunks.first().zip(chunks.last()) else { continue };
            let count = sample_count(&chunks);
            samples += count;
            fingerprint.update(labels.as_packed());
            fingerprint
                .update([count.to_le_bytes(), first.mint.0.to_le_bytes(), last.maxt.0.to_le_bytes()].as_flattened());
            series.insert(xxh3_128(labels.as_packed()), reference);
            if names.len() <= NAMES_MAX {
                names.insert(labels.metric_name().unwrap_or_default().to_owned());
            }
        }
        if names.len() > NAMES_MAX || !names.iter().all(|name| is_legacy_metric_name(name)) {
            names.clear();
        }
        let names = Vec::from_iter(names).join("|");
        Ok(Expected { block, series, names, samples, fingerprint: fingerprint.digest128() })
    }
}

impl<'a> Comparer<'a> {
    pub(crate) fn new(connection: &'a Connection) -> Comparer<'a> {
        Comparer {
            connection,
            reader: Reader::new(connection, View::Stored, Vec::new()),
            names: String::new(),
            example: String::new(),
        }
    }

    pub(crate) fn count_missing(&mut self, expected: &Expected, range: TimeRange) -> Result<u64, Error> {
        let mut missing = 0;
        let mut example = String::new();
        self.find_missing(expected, range, &mut |series| {
            if let (0, Some(first)) = (missing, series.chunks.first()) {
                example = format!("{} at {}", series.labels, model::date::format(first.mint));
            }
            missing += sample_count(&series.chunks);
            Ok(())
        })?;
        self.example = example;
        Ok(missing)
    }

    /// A sample with another value is missing too. `range` must contain the block.
    pub(crate) fn find_missing(
        &mut self,
        expected: &Expected,
        range: TimeRange,
        on_missing: &mut dyn FnMut(RawSeries) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if self.names != expected.names {
            self.names.clone_from(&expected.names);
            let matcher =
                Matcher::new(METRIC_NAME, MatchOp::Regex, &self.names).ok().filter(|_| !self.names.is_empty());
            self.reader = Reader::new(self.connection, View::Stored, Vec::from_iter(matcher.map(|one| vec![one])));
        }
        let mut walk = Walk { expected, done: HashMap::new(), on_missing };
        self.reader.read(range, &mut Progress::hidden(), |found| walk.on_found(&found))?;
        walk.finish()
    }
}

impl Walk<'_> {
    /// The parts of a series must come in the order of time.
    fn on_found(&mut self, found: &RawSeries) -> Result<(), Error> {
        match self.expected.series.get(&xxh3_128(found.labels.as_packed())).zip(found.chunks.last()) {
            Some((series, last)) => self.advance(*series, last.maxt + DurationMs(1), &found.chunks),
            None => Ok(()),
        }
    }

    fn finish(mut self) -> Result<(), Error> {
        let mut all: Vec<SeriesRef> = self.expected.series.values().copied().collect();
        all.sort_unstable();
        all.into_iter().try_for_each(|series| self.advance(series, TimestampMs::MAX, &[]))
    }

    /// Deals with the samples before `until`. The server has only `found` of them.
    fn advance(&mut self, series: SeriesRef, until: TimestampMs, found: &[Chunk]) -> Result<(), Error> {
        let done = self.done.entry(series).or_insert(TimestampMs::MIN);
        if until <= *done {
            return Ok(());
        }
        let range = TimeRange::new(std::mem::replace(done, until), until);
        let (labels, expected) = self.expected.block.read_series_in(series, range)?;
        let mut chunks = Vec::new();
        for chunk in expected {
            chunks.extend(missing_of(chunk, range, found).map_err(transfer::Error::Chunk)?);
        }
        if chunks.is_empty() { Ok(()) } else { (self.on_missing)(RawSeries { labels, chunks }) }
    }
}

/// The samples of `chunk` in `range` that are not in `found`, which is sorted.
fn missing_of(chunk: Chunk, range: TimeRange, found: &[Chunk]) -> Result<Vec<Chunk>, SelectError> {
    let found = &found[found.partition_point(|other| other.maxt < chunk.mint)..];
    let found = &found[..found.partition_point(|other| other.mint <= chunk.maxt)];
    if found.first() == Some(&chunk) {
        return Ok(Vec::new());
    }
    if found.is_empty() && range.contains(chunk.mint) && range.contains(chunk.maxt) {
        return Ok(vec![chunk]);
    }
    let mut samples = decode(&chunk)?;
    samples.retain(|(at, _)| range.contains(TimestampMs(*at)));
    for other in found {
        let there = decode(other)?;
        samples.retain(|sample| !contains(&there, sample));
    }
    Ok(encode(samples))
}

fn contains(samples: &[Sample], (at, value): &Sample) -> bool {
    let found = samples.binary_search_by_key(at, |(at, _)| *at).map(|index| &samples[index].1);
    found.is_ok_and(|found| {
        found.means(value) || found.is_stale() && value.is_stale() || is_plain_nan(found) && is_plain_nan(value)
    })
}

/// Text and JSON do not keep the bits of a NaN.
fn is_plain_nan(value: &SampleValue) -> bool {
    matches!(value, SampleValue::Float(float) if float.is_nan()) && !value.is_stale()
}

fn sample_count(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(|chunk| u64::from(chunk.sample_count())).sum()
}

#[cfg(test)]
mod tests {
    use model::Labels;
    use transfer::BlockBuilder;
    use ulid::Ulid;

    use super::*;

    fn series(name: &str, times: impl IntoIterator<Item = i64>, value: f64) -> RawSeries {
        let samples = times.into_iter().map(|at| (at, SampleValue::Float(value))).collect();
        RawSeries { labels: Labels::from_pairs([(METRIC_NAME, name)]).unwrap(), chunks: encode(samples) }
    }

    fn block(folder: &Path, name: u128, parts: &[RawSeries]) -> Expected {
        let mut builder = BlockBuilder::new(folder, Ulid(name)).unwrap();
        for part in parts {
            builder.add(part.clone()).unwrap();
        }
        builder.finish().unwrap();
        Expected::open(&folder.join(Ulid(name).to_string())).unwrap()
    }

    #[test]
    fn each_sample_that_is_absent_or_differs_is_reported_once() {
        let folder = tempfile::tempdir().unwrap();
        let expected = block(folder.path(), 1, &[series("a", 0..500, 1.0)]);
        let check = |found: &[RawSeries], wanted: Vec<i64>| {
            let mut missing = Vec::new();
            let mut on_missing = |series: RawSeries| {
                missing.extend(series.chunks.iter().flat_map(|chunk| decode(chunk).unwrap()).map(|(at, _)| at));
                Ok(())
            };
            let mut walk = Walk { expected: &expected, done: HashMap::new(), on_missing: &mut on_missing };
            found.iter().for_each(|part| walk.on_found(part).unwrap());
            walk.finish().unwrap();
            assert_eq!(missing, wanted);
        };
        check(&[series("a", 0..500, 1.0)], Vec::new());
        check(&[series("a", -5..7, 1.0), series("b", 0..9, 1.0), series("a", 7..600, 1.0)], Vec::new());
        check(&[series("b", 0..500, 1.0)], (0..500).collect());
        check(
            &[series("a", 1..200, 1.0), series("a", 200..201, 2.0), series("a", 202..499, 1.0)],
            vec![0, 200, 201, 499],
        );
    }

    #[test]
    fn all_nans_are_equal_but_the_staleness_marker() {
        let stored = [(0, SampleValue::Float(f64::NAN))];
        let has = |value: f64| contains(&stored, &(0, SampleValue::Float(value)));
        assert_eq!([-f64::NAN, model::stale_nan(), 1.0].map(has), [true, false, false]);
    }

    #[test]
    fn the_fingerprint_does_not_depend_on_chunks() {
        let folder = tempfile::tempdir().unwrap();
        let whole = block(folder.path(), 1, &[series("a", 0..9, 1.0)]).fingerprint;
        assert_eq!(whole, block(folder.path(), 2, &[series("a", 0..4, 1.0), series("a", 4..9, 1.0)]).fingerprint);
        assert_ne!(whole, block(folder.path(), 3, &[series("b", 0..9, 1.0)]).fingerprint);
    }
}
