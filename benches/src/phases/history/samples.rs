//! Months of samples, in the forms that load fastest: blocks, and remote write with long series.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use block::{LocalDirectory, Origin, SymbolsBuilder, Writer, WriterLimits};
use chunkenc::XorEncoder;
use model::{Labels, TimeRange, TimestampMs};
use rig::write;
use storage::values::CHUNK_ALIGN_MS;
use storage::{Chunk, ChunkEncoding};
use ulid::Ulid;

use crate::fleet::{Fleet, Generation, Template};
use crate::phases::STEP_MS;
use crate::phases::running::Running;

/// The length of the blocks that are written. The compactor merges four of them into one of its longest.
pub(super) const BLOCK_MS: i64 = 48 * 3_600_000;
/// Scrapes are due this long after a multiple of the interval, so that no sample is on the edge of a window.
const SCRAPE_OFFSET_MS: i64 = 7_000;
const THREADS: usize = 2;

/// The samples that some series of each target have in a time.
pub(super) struct Samples<'a> {
    pub(super) fleet: &'a Fleet,
    pub(super) templates: Vec<&'a Template>,
    /// Both ends are multiples of the length of its blocks.
    pub(super) time: Range<i64>,
}

/// A series within one block.
struct Series<'a> {
    labels: Labels,
    target: usize,
    template: &'a Template,
    generation: Generation,
    time: Range<i64>,
}

impl Samples<'_> {
    pub(super) fn steps(&self) -> u64 {
        ((self.time.end - self.time.start) / STEP_MS) as u64
    }

    pub(super) fn count(&self) -> u64 {
        self.steps() * (self.fleet.targets() * self.templates.len()) as u64
    }

    /// The chunks are cut as ingesters cut them.
    pub(super) fn write_blocks(&self, folder: &Path, length_ms: i64) -> Result<()> {
        self.for_each_block(length_ms, |time, all| {
            let mut symbols = SymbolsBuilder::new();
            all.iter().try_for_each(|series| symbols.add_labels(&series.labels))?;
            let ulid = Ulid::from_parts(time.end as u64, 1);
            let range = TimeRange::new(TimestampMs(time.start), TimestampMs(time.end));
            let disk = Arc::new(LocalDirectory);
            let mut writer = Writer::create(disk, folder, ulid, range, symbols.finish(), WriterLimits::default())?;
            for series in all {
                let samples = self.for_series(series);
                let parts = samples.chunk_by(|a, b| a.0 / CHUNK_ALIGN_MS == b.0 / CHUNK_ALIGN_MS);
                writer.add_series(&series.labels, &parts.map(chunk).collect::<Vec<_>>())?;
            }
            writer.finish(Origin::default())?;
            Ok(())
        })
    }

    /// Each request has two days of one series. VictoriaMetrics takes that faster than its native format, where it
    /// encodes the labels again for each sample.
    pub(super) fn push(&self, running: &Running<'_>) -> Result<()> {
        self.for_each_block(BLOCK_MS, |_, all| {
            let mut client = running.client();
            all.iter().try_for_each(|series| {
                let labels =
                    series.labels.iter().map(|label| (label.name.to_owned(), label.value.to_owned())).collect();
                write::push(
                    &mut client,
                    &[write::Series { labels, samples: self.for_series(series), ..Default::default() }],
                )
            })
        })
    }

    /// `work` gets the time and the sorted series of each block.
    fn for_each_block(
        &self,
        length_ms: i64,
        work: impl Fn(Range<i64>, &[Series<'_>]) -> Result<()> + Sync,
    ) -> Result<()> {
        let share = |thread: usize| {
            let mut starts = self.time.clone().step_by(length_ms as usize).skip(thread).step_by(THREADS);
            starts.try_for_each(|start| work(start..start + length_ms, &self.series(start..start + length_ms)?))
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..THREADS).map(|thread| scope.spawn(move || share(thread))).collect();
            threads.into_iter().try_for_each(|thread| thread.join().expect("a writer does not panic"))
        })
    }

    fn series(&self, time: Range<i64>) -> Result<Vec<Series<'_>>> {
        let mut all = Vec::new();
        for target in 0..self.fleet.targets() {
            for template in &self.templates {
                let mut start_ms = time.start;
                while start_ms < time.end {
                    let generation = self.fleet.generation(target, template.pod, start_ms);
                    let end_ms = time.end.min(generation.born_ms + self.fleet.generation_ms());
                    let pairs = self.fleet.labels(target, template, generation);
                    let labels = Labels::from_pairs(pairs.iter().map(|(name, value)| (*name, value.as_str())));
                    let labels = labels.context("a label occurs twice")?;
                    all.push(Series { labels, target, template, generation, time: start_ms..end_ms });
                    start_ms = end_ms;
                }
            }
        }
        all.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(all)
    }

    fn for_series(&self, series: &Series<'_>) -> Vec<(i64, f64)> {
        let stream = self.fleet.stream(series.target, series.template);
        let sample = |due_ms| {
            let value = self.fleet.value(series.template, stream, series.generation, due_ms);
            (self.fleet.scraped_ms(series.target, due_ms), value)
        };
        (series.time.start + SCRAPE_OFFSET_MS..series.time.end).step_by(STEP_MS as usize).map(sample).collect()
    }
}

fn chunk(samples: &[(i64, f64)]) -> Chunk {
    let mut encoder = XorEncoder::new();
    for &(at_ms, value) in samples {
        encoder.append(at_ms, value);
    }
    let mint = TimestampMs(samples[0].0);
    let maxt = TimestampMs(samples[samples.len() - 1].0);
    Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_series_share_the_scrapes_of_a_block() {
        let fleet = Fleet::new(1, 2, 0.1);
        let samples = Samples { fleet: &fleet, templates: vec![&fleet.templates()[0]], time: BLOCK_MS..2 * BLOCK_MS };
        let all = samples.series(samples.time.clone()).unwrap();
        assert!(all.len() >= 10, "{} series", all.len());
        assert_eq!(all.iter().map(|series| samples.for_series(series).len() as u64).sum::<u64>(), 2 * 11_520);
        assert_eq!(samples.count(), 2 * 11_520);
    }
}
