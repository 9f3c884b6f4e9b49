//! Fills the gaps of one replica with samples of another.

use chunkenc::{DecodeError, decode_xor};
use model::{DurationMs, is_stale};
use storage::{Chunk, ChunkEncoding};

use crate::MARGIN;
use crate::chunks::{decode, disjoint, encode};

/// With fewer samples, the median interval of a chunk may be a gap.
const SAMPLES_MIN: usize = 4;
/// For samples without any neighbour: Prometheus' default `scrape_interval`.
const INTERVAL_DEFAULT: DurationMs = DurationMs::mins(1);

/// Both lists are sorted and do not overlap, and neither does the result.
pub(crate) fn fill(first: Vec<Chunk>, next: Vec<Chunk>) -> Result<Vec<Chunk>, DecodeError> {
    if first.is_empty() || next.is_empty() {
        return Ok(if first.is_empty() { next } else { first });
    }
    let (gaps, markers) = find_gaps(&first, &next)?;
    let mut refuted = Vec::new();
    for marker in markers {
        if is_alive(&next, marker)? {
            refuted.push(marker.at);
        }
    }

    let mut merged = Vec::with_capacity(first.len());
    for chunk in first {
        let after = refuted.partition_point(|at| *at < chunk.mint.0);
        if refuted.get(after).is_some_and(|at| *at <= chunk.maxt.0) {
            merged.extend(filter(&chunk, |at, _| refuted.binary_search(&at).is_err())?);
        } else {
            merged.push(chunk);
        }
    }
    let gap_from = |at: i64| gaps.get(gaps.partition_point(|gap| gap.last < at));
    for chunk in next {
        match gap_from(chunk.mint.0) {
            Some(gap) if gap.first <= chunk.mint.0 && chunk.maxt.0 <= gap.last => merged.push(chunk),
            Some(gap) if gap.first_marker <= chunk.maxt.0 => {
                let fits = |at, is_marker| {
                    gap_from(at).is_some_and(|gap| at >= if is_marker { gap.first_marker } else { gap.first })
                };
                merged.extend(filter(&chunk, fits)?);
            }
            _ => {}
        }
    }
    disjoint(merged)
}

/// The timestamps that the next replica may add. All ends are inclusive.
struct Gap {
    first: i64,
    /// A staleness marker has no value that could look like a counter reset, so it may come earlier.
    first_marker: i64,
    last: i64,
}

/// A sample of the first replica, with the interval of its chunk.
#[derive(Clone, Copy)]
struct Point {
    at: i64,
    interval: i64,
}

impl Point {
    /// Whether a sample at `later` is the next one, with nothing missing between.
    fn reaches(self, later: i64) -> bool {
        later.saturating_sub(self.at) <= self.interval.saturating_add(self.interval / 2)
    }

    fn half_interval(self) -> i64 {
        self.interval - self.interval / 2
    }
}

impl Gap {
    /// `None` stands for an end of the series.
    fn between(before: Option<Point>, after: Option<Point>) -> Gap {
        Gap {
            first: before.map_or(i64::MIN, |point| point.at.saturating_add(point.half_interval())),
            first_marker: before.map_or(i64::MIN, |point| point.at.saturating_add(1)),
            last: after.map_or(i64::MAX, |point| point.at.saturating_sub(point.half_interval())),
        }
    }
}

/// Returns the gaps and the staleness markers of `first`, in order of time.
fn find_gaps(first: &[Chunk], next: &[Chunk]) -> Result<(Vec<Gap>, Vec<Point>), DecodeError> {
    let mut gaps = Vec::new();
    let mut markers = Vec::new();
    let mut before = None::<Point>;
    let mut is_marked = false;
    for chunk in first {
        let times = timestamps(chunk)?;
        let interval = match median_interval(&times) {
            Some(median) if times.len() >= SAMPLES_MIN => median,
            _ => interval_around(chunk, [first, next])?,
        };
        for (at, is_marker) in times {
            let point = Point { at, interval };
            if is_marker {
                markers.push(point);
                is_marked = true;
                continue;
            }
            if is_marked || before.is_none_or(|before| !before.reaches(at)) {
                gaps.push(Gap::between(before, Some(point)));
            }
            (before, is_marked) = (Some(point), false);
        }
    }
    gaps.push(Gap::between(before, None));
    gaps.retain(|gap| gap.first_marker <= gap.last);
    Ok((gaps, markers))
}

/// The shortest median interval of the chunks near a short one.
fn interval_around(short: &Chunk, replicas: [&[Chunk]; 2]) -> Result<i64, DecodeError> {
    /// Bounds the work for a series of tiny chunks.
    const NEIGHBOURS_MAX: usize = 4;
    let from = short.mint.0.saturating_sub(MARGIN.0);
    let until = short.maxt.0.saturating_add(MARGIN.0);
    let mut medians = Vec::new();
    for chunks in replicas {
        let before = chunks.partition_point(|chunk| chunk.maxt < short.mint).saturating_sub(1);
        let near = chunks[before..].iter().take(NEIGHBOURS_MAX);
        for chunk in near.filter(|chunk| from <= chunk.maxt.0 && chunk.mint.0 <= until) {
            medians.extend(median_interval(&timestamps(chunk)?));
        }
    }
    Ok(medians.into_iter().min().unwrap_or(INTERVAL_DEFAULT.0))
}

fn median_interval(times: &[(i64, bool)]) -> Option<i64> {
    let mut intervals: Vec<i64> = times.windows(2).map(|pair| pair[1].0.saturating_sub(pair[0].0).max(1)).collect();
    let middle = intervals.len().checked_sub(1)? / 2;
    Some(*intervals.select_nth_unstable(middle).1)
}

/// Whether the next replica still has the series at the time of a marker. If it only has it again much later, the
/// marker stays.
fn is_alive(next: &[Chunk], marker: Point) -> Result<bool, DecodeError> {
    let Some(chunk) = next.get(next.partition_point(|chunk| chunk.maxt.0 < marker.at)) else { return Ok(false) };
    let times = timestamps(chunk)?;
    let slower = median_interval(&times).filter(|_| times.len() >= SAMPLES_MIN).unwrap_or(0).max(marker.interval);
    let following = times.into_iter().find(|(at, _)| *at >= marker.at);
    Ok(following.is_some_and(|(at, is_marker)| !is_marker && Point { interval: slower, ..marker }.reaches(at)))
}

/// The timestamp of each sample, and whether it is a staleness marker.
fn timestamps(chunk: &Chunk) -> Result<Vec<(i64, bool)>, DecodeError> {
    if chunk.encoding != ChunkEncoding::Xor {
        return Ok(decode(chunk)?.into_iter().map(|(at, value)| (at, value.is_stale())).collect());
    }
    let mut times = Vec::new();
    let mut values = Vec::new();
    decode_xor(&chunk.data, &mut times, &mut values)?;
    Ok(times.into_iter().zip(values.into_iter().map(is_stale)).collect())
}

/// `keep` gets what [`timestamps`] returns.
fn filter(chunk: &Chunk, keep: impl Fn(i64, bool) -> bool) -> Result<Vec<Chunk>, DecodeError> {
    let mut samples = decode(chunk)?;
    samples.retain(|(at, value)| keep(*at, value.is_stale()));
    Ok(encode(samples))
}
