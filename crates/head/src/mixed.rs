//! Finds counters that two senders write. Their samples arrive out of order, and sorted by time they jump between two
//! rising sequences of values. The late samples of retries and backlogs fit between the timely ones. A sender whose
//! clock steps back mixes its new samples with its old ones in the same way, but only for the length of the step.

use chunkenc::XorDecoder;
use model::{DurationMs, Labels, TenantId, TimestampMs};
use storage::ChunkEncoding;

use crate::chunk_files::{ChunkFiles, SealedChunk};
use crate::head::Head;
use crate::partition::Partition;
use crate::postings::SeriesRef;

/// Maximum number of series that one call examines, in total and per partition. These limits bound its work and the
/// time of each lock.
const SERIES_MAX: usize = 256;
const SERIES_PER_PARTITION_MAX: usize = 16;
/// Maximum number of sealed chunks of each kind that are read per series.
const CHUNKS_MAX: usize = 8;

/// Samples older than this are not examined.
const WINDOW: DurationMs = DurationMs::mins(30);
/// The last decrease must be at most this old.
const FALL_AGE_MAX: DurationMs = DurationMs::mins(10);
const FALLS_MIN: u32 = 10;
/// This many timely samples up to a clock step must not decrease. That distinguishes a counter from a gauge.
const MONOTONIC_MIN: usize = 8;

const COUNTER_SUFFIXES: [&str; 3] = ["_total", "_count", "_bucket"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Arrival {
    Timely,
    Late,
}

type Sample = (i64, Arrival, f64);

/// The data of a series that is copied under the lock of its partition.
struct Candidate {
    labels: Labels,
    samples: Vec<Sample>,
    sealed: Vec<(SealedChunk, Arrival)>,
}

impl Head {
    /// Examines some counters with late samples, and returns those that are mixed. `seed` chooses where the search
    /// begins, so that calls with random seeds reach all series. May read the disk.
    pub fn mixed_series(&self, now: TimestampMs, seed: u32) -> Vec<(TenantId, Labels)> {
        let since = (now - WINDOW).0;
        let tenants = self.all_tenants();
        let mut candidates = Vec::new();
        for (id, tenant) in rotated(tenants.len(), seed).map(|at| &tenants[at]) {
            let partition_count = tenant.index_count();
            // Visit the partitions backwards, as `Tenant::walk` does.
            for number in rotated(partition_count as usize, seed).rev() {
                let capacity = SERIES_PER_PARTITION_MAX.min(SERIES_MAX - candidates.len());
                let partition = tenant.lock(number as u32);
                let refs = rotated(partition.series().len(), seed / partition_count).map(|r| r as SeriesRef);
                let found = refs.filter_map(|r| Candidate::from_series(&partition, r, since)).take(capacity);
                candidates.extend(found.map(|candidate| (id, candidate)));
            }
        }
        let mut mixed = Vec::new();
        for (id, mut candidate) in candidates {
            candidate.read_sealed(&self.files);
            candidate.samples.retain(|(t, _, value)| *t >= since && !value.is_nan());
            candidate.samples.sort_by_key(|(t, arrival, _)| (*t, *arrival));
            candidate.samples.dedup_by_key(|(t, ..)| *t);
            let last_fall = last_jump(&candidate.samples).max(last_clock_step(&candidate.samples));
            if last_fall.is_some_and(|at| at >= (now - FALL_AGE_MAX).0) {
                mixed.push((id.clone(), candidate.labels));
            }
        }
        mixed
    }
}

/// Yields each number below `len` once.
fn rotated(len: usize, seed: u32) -> impl DoubleEndedIterator<Item = usize> {
    let first = seed as usize % len.max(1);
    (first..len).chain(0..first)
}

impl Candidate {
    /// `None` unless the series is a counter with late samples from `since` on.
    fn from_series(partition: &Partition, r: SeriesRef, since: i64) -> Option<Candidate> {
        let series = partition.get(r);
        let late = series.rare.as_deref().filter(|_| !series.marks.had_histograms())?;
        let is_recent = |chunk: &&SealedChunk| chunk.maxt() >= since;
        let has_late = late.samples.iter().any(|(t, _)| *t >= since) || late.chunks.iter().any(|c| is_recent(&c));
        if !has_late || !COUNTER_SUFFIXES.iter().any(|end| partition.postings().metric_name(r).ends_with(end)) {
            return None;
        }
        let mut samples = Vec::from_iter(late.samples.iter().map(|(t, value)| (*t, Arrival::Late, *value)));
        let mut open = Vec::new();
        series.open.copy_first(partition.open_chunk(r), u16::MAX, &mut open);
        decode(&open, Arrival::Timely, &mut samples);
        let mut sealed = Vec::new();
        for (chunks, arrival) in [(&series.sealed[..], Arrival::Timely), (&late.chunks[..], Arrival::Late)] {
            sealed.extend(chunks.iter().rev().filter(is_recent).take(CHUNKS_MAX).map(|chunk| (*chunk, arrival)));
        }
        Some(Candidate { labels: partition.postings().labels(r), samples, sealed })
    }

    /// Decodes the sealed chunks. Skips corrupt chunks, because queries report them.
    fn read_sealed(&mut self, files: &ChunkFiles) {
        for (chunk, arrival) in &self.sealed {
            let mut bytes = Vec::new();
            if let Ok([(ChunkEncoding::Xor, data)]) = files.read(&[*chunk], &mut bytes).as_deref_mut() {
                let place = data.copy_to(&mut bytes);
                decode(&bytes[place], *arrival, &mut self.samples);
            }
        }
    }
}

fn decode(chunk: &[u8], arrival: Arrival, samples: &mut Vec<Sample>) {
    let Ok(mut decoder) = XorDecoder::new(chunk) else { return };
    while let Ok(Some((t, value))) = decoder.next() {
        samples.push((t, arrival, value));
    }
}

/// The time of the last decrease between a late and a timely sample, if there are enough decreases. A gauge with the
/// name of a counter decreases too, so the values must also form two sequences that never decrease, and that increase.
fn last_jump(samples: &[Sample]) -> Option<i64> {
    // The last values of the two sequences.
    let mut high = samples.first()?.2;
    let mut low: Option<f64> = None;
    let mut rises = 0;
    let mut falls = 0;
    let mut last_fall = None;
    for (&(_, arrival_before, before), &(t, arrival, value)) in samples.iter().zip(&samples[1..]) {
        if value >= high {
            rises += u32::from(value > high);
            high = value;
        } else if low.is_none_or(|low| value >= low) {
            rises += u32::from(low.is_some_and(|low| value > low));
            low = Some(value);
        } else {
            // This is a gauge, or a counter reset. Restart the counts.
            high = value;
            low = None;
            rises = 0;
            falls = 0;
        }
        if value < before && arrival != arrival_before {
            falls += 1;
            last_fall = Some(t);
        }
    }
    last_fall.filter(|_| falls >= FALLS_MIN && rises >= FALLS_MIN)
}

/// The time of the last sample of a clock that then stepped back. The late sample before it was taken later, so it is
/// higher, and the counter continues from there. After a reset, the timely samples would fall too.
fn last_clock_step(samples: &[Sample]) -> Option<i64> {
    use Arrival::{Late, Timely};
    (0..=samples.len()).rev().find_map(|end| {
        let [.., (_, Timely, before), (_, Late, late), (t, Timely, last), (_, Timely, next)] = samples[..end] else {
            return None;
        };
        // Two scrapes at almost the same time, as in a failover, can be swapped by much less than an interval's rise.
        let is_step = before < last && late - last >= (last - before) / 2.0 && late <= next;
        let timely = samples[..end].iter().rev().filter(|(_, arrival, _)| *arrival == Timely);
        let newest_first = Vec::from_iter(timely.take(MONOTONIC_MIN).map(|(.., value)| *value));
        let is_counter = newest_first.len() == MONOTONIC_MIN && newest_first.iter().rev().is_sorted();
        (is_step && is_counter).then_some(t)
    })
}
