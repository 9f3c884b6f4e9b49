//! Chooses the samples: each replica fills the gaps that those before it have left.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use storage::SelectError;
use storage::chunks::Charge;

use super::DecodedReplica;
use super::intervals::{Intervals, SAMPLES_MIN, reaches};

/// Memory of a run in a map and in the result.
const RUN_BYTES: usize = 96;

/// Samples of one replica without a gap between them, or one staleness marker.
#[derive(Clone)]
pub(super) struct SampleRun {
    pub(super) replica: usize,
    /// Not empty.
    pub(super) samples: Range<usize>,
}

/// The runs of the merged series, in the order of time.
pub(super) fn choose(replicas: &[DecodedReplica], charge: Charge<'_>) -> Result<Vec<SampleRun>, SelectError> {
    let intervals = Intervals::new(replicas);
    let mut choice = Choice { replicas, intervals, runs: BTreeMap::new(), markers: BTreeMap::new(), charge };
    for replica in 0..replicas.len() {
        choice.add(replica)?;
    }
    let mut markers = std::mem::take(&mut choice.markers);
    markers.retain(|at, marker| !choice.is_refuted(*at, marker));
    choice.runs.append(&mut markers);
    Ok(choice.runs.into_values().collect())
}

struct Choice<'a> {
    replicas: &'a [DecodedReplica],
    intervals: Intervals,
    /// `runs` and `markers` are keyed by their first timestamp.
    runs: BTreeMap<i64, SampleRun>,
    markers: BTreeMap<i64, SampleRun>,
    charge: Charge<'a>,
}

impl Choice<'_> {
    fn add(&mut self, replica: usize) -> Result<(), SelectError> {
        let replicas = self.replicas;
        let samples = &replicas[replica].samples;
        let mut start = 0;
        while let Some((at, _)) = samples.get(start) {
            let [before, after] = self.around(*at);
            let count_until = |last: i64| samples[start..].partition_point(|(at, _)| *at <= last);
            if let Some(last) = before.map(|run| self.last(run)).filter(|last| at <= last) {
                start += count_until(last);
                continue;
            }
            let end = start + count_until(after.map_or(i64::MAX, |run| self.first(run) - 1));
            let between = SampleRun { replica, samples: start..end };
            if let Some(gap) = self.gap(before, &between, after) {
                self.fill(&gap, between)?;
            }
            start = end;
        }
        Ok(())
    }

    /// The last run that begins at or before a time, and the next one.
    fn around(&self, at: i64) -> [Option<&SampleRun>; 2] {
        let after = at.checked_add(1).and_then(|later| self.runs.range(later..).next());
        [self.runs.range(..=at).next_back(), after].map(|found| found.map(|(_, run)| run))
    }

    fn first(&self, run: &SampleRun) -> i64 {
        self.replicas[run.replica].time(run.samples.start)
    }

    fn last(&self, run: &SampleRun) -> i64 {
        self.replicas[run.replica].time(run.samples.end - 1)
    }

    /// The timestamps that `between` may add; `None` if nothing is missing there. A `before` or `after` of `None`
    /// stands for an end of the series.
    fn gap(
        &self,
        before: Option<&SampleRun>,
        between: &SampleRun,
        after: Option<&SampleRun>,
    ) -> Option<RangeInclusive<i64>> {
        if let (Some(before), Some(after)) = (before, after) {
            let next = self.replicas[before.replica].samples.get(before.samples.end);
            let is_marked = next.is_some_and(|(at, value)| value.is_stale() && *at < self.first(after));
            if !is_marked && !self.intervals.is_gap(self.last(before), self.first(after)) {
                return None;
            }
        }
        let edges = [before.map(|run| self.last(run)), after.map(|run| self.first(run))];
        let interval = edges.into_iter().flatten().map(|at| self.intervals.at(at)).min().unwrap_or(0);
        let half = interval - interval / 2;
        // A downsampled sample stands for the time before it, which must have no finer sample.
        let filler = &self.replicas[between.replica];
        let first = before.map_or(i64::MIN, |run| {
            let resolution = filler.resolution(between.samples.start);
            let is_coarser = resolution > self.replicas[run.replica].resolution(run.samples.end - 1);
            self.last(run).saturating_add(if is_coarser { resolution } else { half })
        });
        let last = after.map_or(i64::MAX, |run| {
            let resolution = filler.resolution(between.samples.end - 1);
            let is_coarser = resolution > self.replicas[run.replica].resolution(run.samples.start);
            self.first(run).saturating_sub(if is_coarser { 1 } else { half })
        });
        Some(first..=last)
    }

    fn fill(
        &mut self,
        gap: &RangeInclusive<i64>,
        SampleRun { replica, samples: between }: SampleRun,
    ) -> Result<(), SelectError> {
        let samples = &self.replicas[replica].samples;
        let mut start = between.start;
        while let Some((at, value)) = samples[..between.end].get(start).filter(|(at, _)| at <= gap.end()) {
            let mut end = start + 1;
            if value.is_stale() {
                // A marker adds no value, so it may be close to the sample before it.
                (self.charge)(RUN_BYTES)?;
                self.markers.entry(*at).or_insert(SampleRun { replica, samples: start..end });
            } else if gap.contains(at) {
                let continues = |index: usize| {
                    let (at, value) = &samples[index];
                    at <= gap.end() && !value.is_stale() && !self.intervals.is_gap(samples[index - 1].0, *at)
                };
                end = (end..between.end).find(|index| !continues(*index)).unwrap_or(between.end);
                (self.charge)(RUN_BYTES)?;
                self.runs.insert(*at, SampleRun { replica, samples: start..end });
            }
            start = end;
        }
        Ok(())
    }

    /// Whether a replica that fills the gap of a marker still has the series then. If it only has it again much later,
    /// the marker stays.
    fn is_refuted(&self, at: i64, marker: &SampleRun) -> bool {
        let [before, after] = self.around(at);
        let is_alive = |run: &SampleRun| {
            let replica = &self.replicas[run.replica];
            let index = replica.samples.partition_point(|(other, _)| *other < at);
            let Some((next, _)) = replica.samples.get(index).filter(|(_, value)| !value.is_stale()) else {
                return false;
            };
            let chunk = &replica.chunks[replica.chunk_of(index)];
            let own_interval = chunk.median_interval.filter(|_| chunk.samples.len() >= SAMPLES_MIN).unwrap_or(0);
            reaches(at, *next, own_interval.max(self.intervals.at(at)))
        };
        before.is_some_and(|run| at <= self.last(run))
            || [before, after].into_iter().flatten().any(|run| run.replica > marker.replica && is_alive(run))
    }
}
