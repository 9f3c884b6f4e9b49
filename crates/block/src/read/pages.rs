//! Reads the rows of a Parquet block: first the pages of values, then each of their pages of timestamps once.

use std::ops::Range;

use crate::parquet_pages::{HEADER_BYTES_MAX, Page, PageError, PageKind};
use bytes::Bytes;
use storage::ChunkEncoding;

use super::chunks::{WantedChunk, position};
use super::sparse::SparseRows;
use super::windows::Windows;
use super::{Block, ChunkMeta};
use crate::format::page_reference;
use crate::source::OpenFile;
use crate::{BlockCorruption, BlockFile, ReadError};

/// A page is several times as large as a Prometheus chunk.
const LAST_PAGE_FACTOR: u64 = 4;

/// A row whose timestamps are not read yet.
struct HalfRow {
    wanted: WantedChunk,
    count: u16,
    /// The reference of its page of timestamps.
    times: u64,
    /// Where the start of its chunk was copied to.
    values: Range<usize>,
}

impl Block {
    /// Calls `visit` with the packed chunk of each row, or with what `sparse` leaves of it. `wanted` is sorted by
    /// reference.
    pub(super) fn visit_rows(
        &self,
        wanted: &[WantedChunk],
        mut sparse: Option<SparseRows>,
        visit: &mut dyn FnMut(WantedChunk, ChunkEncoding, Bytes) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let mut rows = Vec::with_capacity(wanted.len());
        let mut copies = Vec::new();
        self.visit_pages(
            wanted,
            |one| one.meta.reference,
            |one| one.bytes,
            |one, page| {
                let Page::Values { values, times } = page else { return Ok(Err(BlockCorruption::Page)) };
                let start = copies.len();
                values.put(&mut copies);
                let times = page_reference(PageKind::Times, times);
                rows.push(HalfRow { wanted: *one, count: values.count, times, values: start..copies.len() });
                Ok(Ok(()))
            },
        )?;
        rows.sort_unstable_by_key(|row| row.times);
        let sharing: Vec<&[HalfRow]> = rows.chunk_by(|a, b| a.times == b.times).collect();
        self.visit_pages(
            &sharing,
            |rows| rows[0].times,
            |rows| u32::from(rows[0].count),
            |rows, page| {
                let Page::Times { count, encoded } = page else { return Ok(Err(BlockCorruption::Page)) };
                if rows.iter().any(|row| row.count != count) {
                    return Ok(Err(BlockCorruption::Count));
                }
                let is_sparse = sparse.as_mut().is_some_and(|sparse| sparse.select(encoded, count));
                for row in *rows {
                    let values = &copies[row.values.clone()];
                    match sparse.as_mut().filter(|_| is_sparse).map(|sparse| sparse.chunk(values)) {
                        Some(Ok(Some(chunk))) => {
                            let meta = ChunkMeta { mint: chunk.mint, maxt: chunk.maxt, ..row.wanted.meta };
                            visit(WantedChunk { meta, ..row.wanted }, chunk.encoding, chunk.data)?;
                        }
                        Some(Ok(None)) => {}
                        // The engine reports a row that cannot be decoded, with its series.
                        Some(Err(_)) | None => {
                            visit(row.wanted, ChunkEncoding::Packed, [values, encoded].concat().into())?;
                        }
                    }
                }
                Ok(Ok(()))
            },
        )
    }

    /// Calls `visit` with the verified page of each entry. If `visit` reports corruption, adds the file and offset to
    /// the error. `entries` are sorted by reference, and `bytes` estimates their sizes.
    fn visit_pages<T>(
        &self,
        entries: &[T],
        reference: impl Fn(&T) -> u64,
        bytes: impl Fn(&T) -> u32,
        mut visit: impl FnMut(&T, Page<'_>) -> Result<Result<(), BlockCorruption>, ReadError>,
    ) -> Result<(), ReadError> {
        let number_of = |entry: &T| position(reference(entry)).0;
        let offset_of = |entry: &T| position(reference(entry)).1;
        for of_file in entries.chunk_by(|a, b| number_of(a) == number_of(b)) {
            let file = &*self.segment(number_of(&of_file[0]))?;
            let last = offset_of(&of_file[of_file.len() - 1]);
            if last >= file.len {
                return Err(file.corrupt(last, BlockCorruption::Truncated));
            }
            let last_bytes = (LAST_PAGE_FACTOR * self.sizes.last_chunk_bytes).max(HEADER_BYTES_MAX as u64);
            let windows = Windows { file, sizes: &self.sizes, memory: &self.memory, end: file.len };
            let extent = |entry: &T| offset_of(entry)..offset_of(entry) + u64::from(bytes(entry)) + last_bytes;
            windows.visit(of_file, extent, |together, start, window| {
                for entry in together {
                    let offset = offset_of(entry);
                    let rest = &window[usize::try_from(offset - start).expect("within a window")..];
                    let size = Page::size(rest).map_err(|error| corruption_error(file, offset, error))?;
                    let beyond = if size > rest.len() { Some(file.read(offset, size as u64)?) } else { None };
                    let page = Page::parse(beyond.as_deref().unwrap_or(rest));
                    let page = page.map_err(|error| corruption_error(file, offset, error))?;
                    let is_in_place = matches!(file.name, BlockFile::Pages(kind, _) if kind == page.kind());
                    let visited = if is_in_place { visit(entry, page)? } else { Err(BlockCorruption::Page) };
                    visited.map_err(|corruption| file.corrupt(offset, corruption))?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}

fn corruption_error(file: &OpenFile, offset: u64, error: PageError) -> ReadError {
    match error {
        PageError::Header => file.corrupt(offset, BlockCorruption::Page),
        PageError::Checksum { stored, computed } => {
            file.corrupt(offset, BlockCorruption::Checksum { stored, computed })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::sync::Arc;

    use harness::Random;
    use model::Labels;
    use storage::{SelectRequest, SkeletonUse, StepWindows, WantedSamples};

    use super::super::tests::open_mapped_and_remote;
    use super::*;
    use crate::Format;
    use crate::testing::*;

    /// One in five has no scale. The first is larger than a read.
    fn mixed_series(count: usize, first_samples: i64) -> Vec<Written> {
        let mut random = Random::new(3);
        let mut series = random_series(&mut random, count);
        for one in series.iter_mut().step_by(5) {
            one.chunks[0][0].1 = f64::NAN.to_bits();
        }
        series[0].chunks = vec![(0..first_samples).map(|t| (t, random.bits())).collect()];
        series.iter_mut().for_each(|one| one.chunks = vec![one.chunks.concat()]);
        series
    }

    #[test]
    fn rows_are_read_from_many_files_whether_mapped_or_remote() {
        let series = mixed_series(300, 20_000);
        for format in [Format::Parquet, Format::CompactParquet] {
            let memory = in_rows(&series, format, 12_000);
            assert!(PageKind::ALL.iter().all(|kind| memory.0.contains_key(&BlockFile::Pages(*kind, 2))));
            assert!(memory.0[&BlockFile::Pages(PageKind::Integers, 1)].len() <= 12_000);
            let all = request(Vec::new());
            for block in open_mapped_and_remote(&memory) {
                assert!(select_result(&select(&block, &all).unwrap()) == naive(&series, &all));
            }
        }
    }

    #[test]
    fn short_windows_in_long_steps_get_only_their_samples_of_a_row() {
        let mut random = Random::new(harness::seed("sparse rows"));
        let mut series = mixed_series(12, 1);
        for (n, one) in series.iter_mut().enumerate() {
            // Series share their timestamps, and samples lie on the edges of windows.
            let times = (100..1100).step_by(1 + n % 3 * 6);
            let value = |t: i64| match t % 50 {
                0 if n % 2 == 0 => model::stale_nan(),
                _ if n % 5 == 0 => (t as f64).sqrt(),
                _ => (t + n as i64) as f64 / 4.0,
            };
            one.chunks = vec![times.map(|t| (t, value(t).to_bits())).collect()];
        }
        let blocks = open_mapped_and_remote(&in_rows(&series, Format::CompactParquet, 1 << 20));
        let floats = |found: SelectResult| -> Vec<(Labels, Samples)> {
            found.into_iter().map(|(_, labels, chunks)| (labels, chunks.concat())).collect()
        };
        for _ in 0..100 {
            let width = 1 + random.below(20) as i64;
            let step = 8 * width + random.below(100) as i64;
            let first_end = random.below(700) as i64 - 100;
            let count = 2 + random.below(12) as i64;
            let is_in_window = |t: i64| (0..count).any(|n| (0..width).contains(&(first_end + n * step - t)));
            let mut expected = floats(naive(&series, &request(Vec::new())));
            expected.iter_mut().for_each(|(_, samples)| samples.retain(|(t, _)| is_in_window(*t)));
            expected.retain(|(_, samples)| !samples.is_empty());
            let windows = StepWindows::new(first_end, step, count, width, SkeletonUse::Never).unwrap();
            let request = SelectRequest { samples: WantedSamples::Windows(windows), ..request(Vec::new()) };
            for block in &blocks {
                assert_eq!(floats(select_result(&select(block, &request).unwrap())), expected, "{windows:?}");
            }
        }
        let dense = WantedSamples::Windows(StepWindows::new(0, 70, 99, 10, SkeletonUse::Never).unwrap());
        let whole = select(&blocks[0], &SelectRequest { samples: dense, ..request(Vec::new()) }).unwrap();
        assert!(whole.iter().all(|series| series.chunks[0].encoding == ChunkEncoding::Packed));
    }

    #[test]
    fn equal_timestamps_are_stored_once_and_such_a_block_is_sound() {
        let one = |n: u64| Written {
            labels: Labels::from_pairs([("n", format!("{n:03}").as_str())]).unwrap(),
            chunks: vec![(0..400).map(|k| (k * 15_000 + k * k % 999, (n as f64).to_bits())).collect()],
        };
        let [few, many] =
            [1, 200].map(|count| in_rows(&(0..count).map(one).collect::<Vec<_>>(), Format::Parquet, 1 << 20));
        let times = BlockFile::Pages(PageKind::Times, 1);
        assert_eq!(few.0[&times], many.0[&times]);
        let meta = Arc::new(Block::read_meta(&many).unwrap());
        let verified = Block::verify(Arc::new(many), meta.clone(), 1 << 20, &|| ControlFlow::Continue(())).unwrap();
        assert_eq!((&verified.stats, verified.stats.num_float_samples), (&meta.stats, 80_000));
    }

    #[test]
    fn a_prometheus_block_never_has_rows() {
        let series = mixed_series(5, 500);
        let block = open(&in_rows(&series, Format::Prometheus, 1 << 20)).unwrap();
        let (_, chunks) = block.read_series(block.postings(&[]).unwrap()[0]).unwrap();
        assert!(chunks.iter().all(|chunk| chunk.encoding == ChunkEncoding::Xor));
        assert_eq!(chunks.iter().flat_map(samples_of).collect::<Vec<_>>(), series[0].chunks[0]);
    }

    #[test]
    fn a_corrupt_or_cut_file_is_an_error_or_changes_nothing() {
        let series = mixed_series(6, 10);
        let memory = in_rows(&series, Format::CompactParquet, 1 << 20);
        let all = request(Vec::new());
        for file in PageKind::ALL.map(|kind| BlockFile::Pages(kind, 1)) {
            let whole = &memory.0[&file];
            let mut rejected = 0;
            for at in 0..whole.len() {
                let mut flipped = whole.to_vec();
                flipped[at] ^= 1 << (at % 8);
                for bytes in [flipped.into(), whole.slice(..at)] {
                    let mut corrupt = memory.clone();
                    corrupt.0.insert(file, bytes);
                    match select(&open(&corrupt).unwrap(), &all) {
                        Ok(found) => assert!(select_result(&found) == naive(&series, &all), "{file} at {at}"),
                        Err(ReadError::Corrupt { file: named, .. }) if named == file => rejected += 1,
                        Err(error) => panic!("{file} at {at}: {error}"),
                    }
                }
            }
            assert!(rejected > 200, "{file}: {rejected}");
        }
    }
}
