//! Evaluates one rule over the past by range queries, and keeps the samples that the server lacks.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use base64::prelude::{BASE64_STANDARD, Engine};
use model::{DurationMs, Labels, LabelsBuilder, METRIC_NAME, Matcher, SampleValue, TimeRange, TimestampMs, stale_nan};
use rules::RuleDefinition;
use sample_transfer::{BlockBuilder, Connection, RawSeries, Reader, SeriesView, TransferProgress};
use serde::Deserialize;
use serde::de::IgnoredAny;
use storage::ChunkEncoding;

use super::differences::{Differences, common_offsets};
use super::{Error, Probe};
use crate::query::print::{At, Metric, Number};
use crate::query::{form, seconds, shown};

/// Number of evaluations in one query, unless the server rejects that many.
const STEPS_MAX: i64 = 2880;
/// Maximum size of one response. Its samples take about three times as much memory.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// How long a query finds a sample, by default.
const LOOKBACK_MS: i64 = DurationMs::mins(5).0;

/// The samples of a series, sorted by time.
pub(super) type Samples = Vec<(i64, SampleValue)>;

pub(super) struct RuleEvaluation<'a> {
    pub(super) rule: &'a RuleDefinition,
    /// Neither `new_samples` nor `old_samples` counts staleness markers.
    pub(super) new_samples: u64,
    pub(super) old_samples: u64,
    pub(super) differences: Differences,
    /// Whether the server evaluates the rule. Otherwise, a target may write its series at any interval.
    pub(super) is_loaded: bool,
    server: &'a Connection,
    interval_ms: i64,
    end: TimestampMs,
    steps_max: i64,
    /// The series of the last evaluation. They get a staleness marker if the next one lacks them.
    open_series: BTreeSet<Labels>,
}

#[derive(Deserialize)]
struct MatrixResponse {
    data: Matrix,
}

#[derive(Deserialize)]
struct Matrix {
    result: Vec<Series>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Series {
    metric: Metric,
    #[serde(default)]
    values: Vec<At<Number>>,
    #[serde(default)]
    histogram_chunks: Vec<String>,
    histograms: Option<IgnoredAny>,
}

/// Matches all series that a rule can write.
pub(super) fn selector(rule: &RuleDefinition) -> Vec<Matcher> {
    let labels = rule.labels.iter().map(|(name, value)| Matcher::equal(name, value));
    labels.chain([Matcher::equal(METRIC_NAME, &rule.name)]).collect()
}

/// The stored samples and staleness markers.
pub(super) fn stored_samples(
    server: &Connection,
    selector: Vec<Matcher>,
    range: TimeRange,
) -> Result<HashMap<Labels, Samples>, Error> {
    let mut stored = HashMap::<Labels, Samples>::new();
    Reader::new(server, SeriesView::Stored, vec![selector]).read(range, &mut TransferProgress::hidden(), |series| {
        let of_series = stored.entry(series.labels).or_default();
        for chunk in &series.chunks {
            of_series.extend(storage::chunks::decode(chunk).map_err(unreadable)?);
        }
        Ok::<(), Error>(())
    })?;
    Ok(stored)
}

impl<'a> RuleEvaluation<'a> {
    pub(super) fn new(
        server: &'a Connection,
        rule: &'a RuleDefinition,
        interval: DurationMs,
        end: TimestampMs,
    ) -> Self {
        RuleEvaluation {
            rule,
            new_samples: 0,
            old_samples: 0,
            differences: Differences::default(),
            is_loaded: true,
            server,
            interval_ms: interval.0.max(1),
            end,
            steps_max: if rule.depends_on_range() { 1 } else { STEPS_MAX },
            open_series: BTreeSet::new(),
        }
    }

    /// Adds the new samples of `range`, which must follow that of the last call. Returns one of them.
    pub(super) fn add_to(
        &mut self,
        block: &mut BlockBuilder,
        range: TimeRange,
        progress: &mut TransferProgress,
    ) -> Result<Option<Probe>, Error> {
        let step = self.interval_ms;
        let margin = step.max(LOOKBACK_MS);
        let end = range.maxt.min(self.end).0;
        let mut first = range.mint.0 + (-range.mint.0).rem_euclid(step);
        let mut probe = None;
        while first < end {
            let steps = ((end - 1 - first) / step + 1).min(self.steps_max);
            let last = first + (steps - 1) * step;
            let Some(response) = self.query(first, last, progress)? else {
                self.steps_max = steps / 2;
                continue;
            };
            let results = self.series_of(&response)?;
            let nearby = TimeRange::new(TimestampMs(first - margin), TimestampMs(last + margin));
            let stored = stored_samples(self.server, selector(self.rule), nearby)?;
            self.differences.compare(&stored, &results);
            if self.is_loaded {
                let live = TimeRange::new(TimestampMs(first), TimestampMs(self.end.0.min(last + step)));
                for offset in common_offsets(&stored, live, step) {
                    self.compare_live(&stored, first + offset, live.maxt.0 - 1, progress)?;
                }
            }
            for (labels, mut samples) in self.with_markers(results, first, last) {
                let values = |samples: &Samples| samples.iter().filter(|(_, value)| !value.is_stale()).count() as u64;
                let evaluated = values(&samples);
                let times = &Vec::from_iter(stored.get(&labels).into_iter().flatten().map(|(at, _)| *at));
                samples.retain(|(at, _)| !is_covered(times, *at, step));
                samples.retain(|(at, _)| self.is_loaded || !follows_other_writer(times, *at, step));
                self.new_samples += values(&samples);
                self.old_samples += evaluated - values(&samples);
                progress.advance(0, evaluated);
                if let (None, Some((at, _))) = (&probe, samples.first()) {
                    probe = Some(Probe { labels: labels.clone(), at: TimestampMs(*at) });
                }
                block.add(RawSeries { labels, chunks: storage::chunks::encode(samples) })?;
            }
            first = last + step;
        }
        Ok(probe)
    }

    /// Evaluates the rule again at the times of its live results, from `first` up to `until`.
    fn compare_live(
        &mut self,
        stored: &HashMap<Labels, Samples>,
        first: i64,
        until: i64,
        progress: &TransferProgress,
    ) -> Result<(), Error> {
        let steps = (until - first) / self.interval_ms + 1;
        let Some(response) = self.query(first, first + (steps - 1) * self.interval_ms, progress)? else {
            let middle = first + steps / 2 * self.interval_ms;
            self.compare_live(stored, first, middle - 1, progress)?;
            return self.compare_live(stored, middle, until, progress);
        };
        let results = self.series_of(&response)?;
        self.differences.compare(stored, &results);
        Ok(())
    }

    /// `None` if the query is too large, and has several steps.
    fn query(&self, first: i64, last: i64, progress: &TransferProgress) -> Result<Option<Vec<u8>>, Error> {
        let fields = vec![
            ("query", self.rule.query.to_string()),
            ("start", shown(seconds(first))),
            ("end", shown(seconds(last))),
            ("step", format!("{}ms", self.interval_ms)),
            ("histograms", "chunks".to_owned()),
            // A result that is computed from a part of the data would stay wrong.
            ("partial_response", "false".to_owned()),
        ];
        let request = || self.server.post_form("/api/v1/query_range", form(&fields))?.read(RESPONSE_BYTES_MAX);
        let response = sample_transfer::with_retries(progress, || match request() {
            Err(error) if first < last && is_too_large(&error) => Ok(None),
            response => response.map(Some),
        });
        Ok(response?)
    }

    /// The results under the labels of the rule.
    fn series_of(&self, response: &[u8]) -> Result<BTreeMap<Labels, Samples>, Error> {
        let mut results = BTreeMap::<Labels, Samples>::new();
        for series in serde_json::from_slice::<MatrixResponse>(response).map_err(unreadable)?.data.result {
            if series.histograms.is_some() {
                return Err(Error::OldServer);
            }
            let mut labels = LabelsBuilder::default();
            for (name, value) in series.metric.iter().chain(&self.rule.labels) {
                labels.set(name, value);
            }
            labels.set(METRIC_NAME, &self.rule.name);
            let samples = results.entry(labels.build()).or_default();
            let float = |At(at, value): &At<Number>| ((at * 1000.0).round() as i64, SampleValue::Float(value.0));
            samples.extend(series.values.iter().map(float));
            for chunk in &series.histogram_chunks {
                let bytes =
                    BASE64_STANDARD.decode(chunk).map_err(|e| unreadable(std::io::Error::other(e.to_string())))?;
                samples.extend(storage::values::decode(ChunkEncoding::FloatHistogram, &bytes).map_err(unreadable)?);
            }
        }
        for (labels, samples) in &mut results {
            samples.sort_by_key(|(at, _)| *at);
            check(labels, samples)?;
        }
        Ok(results)
    }

    /// Ends each series at the first evaluation without it, as a ruler does.
    fn with_markers(
        &mut self,
        mut results: BTreeMap<Labels, Samples>,
        first: i64,
        last: i64,
    ) -> BTreeMap<Labels, Samples> {
        let was_open = std::mem::take(&mut self.open_series);
        for labels in &was_open {
            results.entry(labels.clone()).or_default();
        }
        for (labels, samples) in &mut results {
            let marker = |at| (at, SampleValue::Float(stale_nan()));
            let mut expected = was_open.contains(labels).then_some(first);
            for (at, value) in std::mem::take(samples) {
                if let Some(missing) = expected.filter(|expected| *expected < at) {
                    samples.push(marker(missing));
                }
                samples.push((at, value));
                expected = Some(at + self.interval_ms);
            }
            match expected {
                Some(missing) if missing <= last => samples.push(marker(missing)),
                _ => drop(self.open_series.insert(labels.clone())),
            }
        }
        results
    }
}

/// Rejects samples that a ruler would not store.
fn check(labels: &Labels, samples: &Samples) -> Result<(), Error> {
    if let Some(pair) = samples.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(Error::Duplicate { labels: labels.clone(), at: TimestampMs(pair[0].0) });
    }
    for (at, value) in samples {
        if let SampleValue::FloatHistogram(histogram) = value {
            histogram.validate().map_err(|source| Error::Histogram {
                labels: labels.clone(),
                at: TimestampMs(*at),
                source,
            })?;
        }
    }
    Ok(())
}

/// Whether a stored sample stands for the evaluation at `at`. Live results have other times, but the same interval. So
/// the last new sample lies between a half and one and a half intervals before the first live one.
fn is_covered(stored: &[i64], at: i64, interval_ms: i64) -> bool {
    let next = stored.partition_point(|time| *time <= at - interval_ms);
    stored.get(next).is_some_and(|time| *time <= at + interval_ms / 2)
}

/// Whether a query at `at` finds a sample that no backfill wrote: one between the evaluations, or the first of two close
/// ones. After a rename, a result there would be the last value of the old name, and look like a counter reset.
fn follows_other_writer(stored: &[i64], at: i64, interval_ms: i64) -> bool {
    let (earlier, later) = stored.split_at(stored.partition_point(|time| *time <= at));
    let Some(previous) = earlier.last().filter(|previous| at - *previous < LOOKBACK_MS) else { return false };
    previous % interval_ms != 0 || later.first().is_some_and(|next| next - previous <= LOOKBACK_MS)
}

/// Whether fewer steps may help: after a limit of the server, its timeout, or a response that is too long.
fn is_too_large(error: &sample_transfer::Error) -> bool {
    match error {
        sample_transfer::Error::Rejected { status: 422, .. } | sample_transfer::Error::Body { .. } => true,
        sample_transfer::Error::Rejected { status: 400 | 503, text, .. } => {
            text.contains("\"timeout\"") || text.contains("exceeded maximum resolution")
        }
        _ => false,
    }
}

fn unreadable(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Response(Box::new(error))
}

#[cfg(test)]
mod tests {
    #[test]
    fn new_samples_end_just_before_the_live_ones_and_fill_their_gaps() {
        let new =
            |stored: &[i64]| Vec::from_iter((0..8).map(|n| n * 10).filter(|at| !super::is_covered(stored, *at, 10)));
        assert_eq!(new(&[35, 45, 55, 65]), [0, 10, 20]);
        assert_eq!(new(&[36, 46, 56, 66]), [0, 10, 20, 30]);
        assert_eq!(new(&[0, 10, 20, 30, 36, 46, 56, 66]), [0; 0]);
        assert_eq!(new(&[3, 13, 53, 63]), [30, 40]);
    }
}
