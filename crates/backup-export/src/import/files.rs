//! Files with a line or row for each sample as the source.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use block::Block;
use model::{DurationMs, Labels, TimeRange, TimestampMs};
use sample_transfer::{DAY, RawSeries, TransferProgress};
use storage::chunks::{Sample, encode};

use crate::import::naming::Unmatched;
use crate::import::run::{ImportOrigin, Loaded, OriginSamples, length};
use crate::import::{Error, TextDefect, parquet, text};
use crate::intake::{self, IntakeBatch, IntakeBlock, IntakeBlockBuilder, SkipReason, block_bytes};

/// How far in the future the server accepts samples.
const AHEAD_MAX: DurationMs = DurationMs::mins(10);

/// Sorts samples into one block.
pub(crate) struct BlockSorter {
    now: TimestampMs,
    pub(super) builder: IntakeBlockBuilder,
    /// The numbers of samples, by the day since 1970.
    pub(super) days: BTreeMap<i64, u64>,
}

struct Sorted<'a> {
    block: Block,
    _part: IntakeBlock,
    days: BTreeMap<i64, u64>,
    scratch: &'a Path,
}

/// The files of a source: the source itself, or those that `narthex tool export` has written into it. Empty if it has
/// blocks. `warn` gets a line for each entry of a folder that is left out.
pub(crate) fn list(from: &Path, mut warn: impl FnMut(&str)) -> Vec<PathBuf> {
    let Ok(entries) = from.read_dir() else { return vec![from.to_owned()] };
    let has_blocks =
        entries.flatten().any(|entry| entry.file_name() == "wal" || entry.path().join("meta.json").exists());
    let mut files = Vec::new();
    for path in prometheus_import::unread_entries(from) {
        let name = path.display().to_string();
        if ![".om", ".om.gz", ".parquet"].iter().any(|end| name.ends_with(end)) {
            warn(&format!(
                "WARNING: {name} is left out: it is no block, and its name does not end with .om, .om.gz or .parquet"
            ));
        } else if has_blocks {
            warn(&format!("WARNING: {name} lies among blocks, and is left out; import it by itself"));
        } else {
            files.push(path);
        }
    }
    files
}

/// Reads all files first, so an error in one ends the import before anything is stored.
pub(crate) fn open<'a>(paths: &[PathBuf], scratch: &'a Path, now: TimestampMs) -> Result<ImportOrigin<'a>, Error> {
    let mut sorter = BlockSorter::new(scratch, now)?;
    let size = |path: &PathBuf| path.metadata().map_or(0, |file| file.len());
    let mut progress = TransferProgress::new("read", paths.iter().map(size).sum(), "lines");
    for path in paths {
        if path.extension().is_some_and(|end| end == "parquet") {
            parquet::read(path, &mut sorter, &mut progress)?;
            progress.advance(size(path), 0);
        } else {
            text::read(path, &mut sorter, &mut progress)?;
        }
    }
    let BlockSorter { builder, days, .. } = sorter;
    let part = builder.finish()?.ok_or(Error::NoSamples)?;
    Ok(ImportOrigin {
        external: Labels::empty(),
        write_rules: Vec::new(),
        unmatched: Unmatched::Remove,
        ranges: days
            .keys()
            .map(|day| TimeRange::new(TimestampMs(day * DAY.0), TimestampMs((day + 1) * DAY.0)))
            .collect(),
        bytes: block_bytes(&part.folder),
        samples: Box::new(Sorted { block: part.open()?, _part: part, days, scratch }),
    })
}

impl BlockSorter {
    pub(crate) fn new(scratch: &Path, now: TimestampMs) -> Result<BlockSorter, Error> {
        Ok(BlockSorter { now, builder: IntakeBlockBuilder::new(scratch)?, days: BTreeMap::new() })
    }

    /// Checks and counts a sample that is going to be added.
    pub(crate) fn admit(&mut self, at: TimestampMs) -> Result<(), TextDefect> {
        if at.0 / 100 > self.now.0 {
            return Err(TextDefect::Milliseconds);
        }
        if at.0 < 0 || at > self.now + AHEAD_MAX {
            return Err(TextDefect::Time(at));
        }
        *self.days.entry(at.0 / DAY.0).or_default() += 1;
        Ok(())
    }

    pub(crate) fn add(&mut self, labels: Labels, samples: Vec<Sample>) -> Result<(), Error> {
        Ok(self.builder.add(RawSeries { labels, chunks: encode(samples) })?)
    }
}

impl OriginSamples for Sorted<'_> {
    fn load(&mut self, day: TimeRange, progress: &mut TransferProgress) -> Result<Loaded, Error> {
        let mut builder = IntakeBlockBuilder::new(self.scratch)?;
        let outside = [TimeRange::new(TimestampMs::MIN, day.mint), TimeRange::new(day.maxt, TimestampMs::MAX)];
        for series in self.block.postings(&[])? {
            let (labels, overlapping) = self.block.read_series_in(series, day)?;
            let mut chunks = Vec::new();
            for chunk in overlapping {
                chunks.extend(compaction::without_deleted(chunk, &outside).map_err(intake::Error::Chunk)?);
            }
            builder.add(RawSeries { labels, chunks })?;
        }
        progress.advance(length(day), builder.added);
        let skipped = vec![(SkipReason::Duplicate, self.count(day) - builder.added)];
        Ok(Loaded { batch: IntakeBatch::from_block(day, builder.finish()?)?, skipped })
    }

    fn count(&self, day: TimeRange) -> u64 {
        self.days[&(day.mint.0 / DAY.0)]
    }

    fn failures(&self) -> Vec<String> {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(names: &[&str], read: &[&str], left_out: &[&str]) {
        let folder = tempfile::tempdir().unwrap();
        for path in names.iter().map(|name| folder.path().join(name)) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let mut warnings = Vec::new();
        let files = list(folder.path(), |line| warnings.push(line.to_owned()));
        assert_eq!(files, Vec::from_iter(read.iter().map(|name| folder.path().join(name))));
        assert_eq!(warnings.len(), left_out.len(), "{warnings:?}");
        for (warning, name) in warnings.iter().zip(left_out) {
            assert!(warning.contains(&format!("/{name} ")), "{warning}");
        }
    }

    #[test]
    fn each_entry_of_a_folder_is_read_or_named() {
        const BLOCK: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV/meta.json";
        check(&["a.om", "b.csv", "c/d.om", ".narthex-export.json"], &["a.om"], &["b.csv", "c"]);
        check(&[BLOCK, "wal/0", "lock", "a.om", "renamed/meta.json"], &[], &["a.om", "renamed"]);
        check(&[BLOCK, "01ARZ3NDEKTSV4RRFFQ69G5FAW/index"], &[], &["01ARZ3NDEKTSV4RRFFQ69G5FAW"]);
        check(&["meta.json", "index"], &[], &[]);
    }
}
