//! Reads the file `skeletons`. After any error with this file, the block reads chunks instead.

use std::sync::{Arc, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use model::TimestampMs;
use storage::{Chunk, ChunkEncoding, ErrorClass, SKELETON_PERIOD, StepWindows};
use ulid::Ulid;

use super::batch::fitting_count;
use super::windows::Windows;
use super::{Block, ChunkMeta, ReadMemory, ReadSizes, SeriesRef};
use crate::cursor::{Cursor, split_crc};
use crate::skeletons::{ENTRY_BYTES, FOOTER_BYTES, MAGIC, PAGE_ENTRIES};
use crate::source::OpenFile;
use crate::{BlockCorruption, BlockFile, CRC_BYTES, Format, ReadError};

/// Time until a block retries a file that was missing or corrupt. The compactor may have added it.
const RETRY_AFTER: Duration = Duration::from_secs(3600);
/// Size of the first read at the end of the file. It covers the directory of a million series.
const END_BYTES: u64 = 16 << 10;
/// A block with more periods than this is not checked for windows that fit.
const PERIODS_CHECKED_MAX: i64 = 64;

const PAGE_BYTES: u64 = (PAGE_ENTRIES * ENTRY_BYTES) as u64 + CRC_BYTES;

/// The state of a block's `skeletons` file.
#[derive(Default)]
pub(super) struct SkeletonState {
    file: Option<Arc<SkeletonFile>>,
    is_unusable: bool,
    /// Time of the last query before the file was found unusable.
    tried: Option<Instant>,
}

struct SkeletonFile {
    file: OpenFile,
    table_offset: u64,
    table_end: u64,
    /// The first series of each page of the table.
    directory: Vec<u32>,
}

/// The skeletons of a series that a request accepts.
#[derive(Default)]
pub(super) struct SeriesSkeletons {
    /// Sorted by time.
    pub(super) accepted: Vec<Chunk>,
    /// Whether the request needs no chunk besides these.
    pub(super) are_all: bool,
    /// The memory that `accepted` holds.
    pub(super) memory_bytes: usize,
}

/// Where the record of a series is.
struct RecordPlace {
    offset: u64,
    len: u64,
    /// Identifies the series for the caller.
    tag: usize,
}

impl SeriesSkeletons {
    /// Whether one of the accepted skeletons replaces this chunk.
    pub(super) fn cover(&self, chunk: &ChunkMeta) -> bool {
        let next = self.accepted.partition_point(|skeleton| skeleton.maxt < chunk.maxt);
        self.accepted.get(next).is_some_and(|skeleton| skeleton.mint <= chunk.mint)
    }
}

impl Block {
    /// Call this before a query. It lets the block retry skeletons that were missing or corrupt an hour ago.
    pub fn retry_skeletons(&self, now: Instant) {
        let mut state = self.skeleton_state();
        if !state.is_unusable || state.tried.is_none_or(|tried| now.duration_since(tried) >= RETRY_AFTER) {
            state.is_unusable = false;
            state.tried = Some(now);
        }
    }

    /// The skeletons of the first of `series`, and of as many more as `fits` allows by their bytes. Empty if the block
    /// has none for these windows.
    pub(super) fn read_skeletons(
        &self,
        series: &[SeriesRef],
        windows: &StepWindows,
        fits: &mut dyn FnMut(usize) -> bool,
    ) -> Vec<SeriesSkeletons> {
        if !self.meta.may_have_skeletons() || !self.may_fit(windows) {
            return Vec::new();
        }
        let read = |file: Arc<SkeletonFile>| file.read(&self.sizes, &self.memory, series, windows, fits);
        let mut all = self.skeleton_file().and_then(|file| file.map_or(Ok(Vec::new()), read)).unwrap_or_else(|error| {
            self.on_unreadable_skeletons(&error);
            Vec::new()
        });
        for (skeletons, series) in all.iter_mut().zip(series) {
            // A skeleton includes the deleted samples, so series with tombstones need their chunks.
            if !self.tombstones.get(*series).is_empty() {
                *skeletons = SeriesSkeletons::default();
            }
        }
        all
    }

    /// Whether the windows fit a skeleton that fills its period. Shorter skeletons are too rare to justify reading the
    /// file.
    fn may_fit(&self, windows: &StepWindows) -> bool {
        let first = self.meta.min_time;
        let last = self.meta.max_time.saturating_sub(1);
        let length = SKELETON_PERIOD.0;
        let fits = |period: i64| {
            let mint = TimestampMs(period.saturating_mul(length).max(first));
            let maxt = TimestampMs((period + 1).saturating_mul(length).saturating_sub(1).min(last));
            windows.overlap(mint, maxt) && windows.fit(mint, maxt)
        };
        let mut periods = first.div_euclid(length)..=last.div_euclid(length);
        periods.end() - periods.start() > PERIODS_CHECKED_MAX || periods.any(fits)
    }

    /// Opens the file on first use. The lock is not held meanwhile, so that a slow bucket does not block other queries.
    fn skeleton_file(&self) -> Result<Option<Arc<SkeletonFile>>, ReadError> {
        let state = self.skeleton_state();
        if state.file.is_some() || state.is_unusable {
            return Ok(state.file.clone());
        }
        drop(state);
        let file = OpenFile::open(&*self.source, BlockFile::Skeletons, self.checksums)?;
        let opened = Arc::new(SkeletonFile::open(file, self.meta.ulid, self.meta.format())?);
        if let Some(cache) = &self.cache {
            opened.file.use_cache(cache, self.meta.ulid);
        }
        self.skeleton_state().file = Some(opened.clone());
        Ok(Some(opened))
    }

    fn on_unreadable_skeletons(&self, error: &ReadError) {
        let is_corrupt = error.class() == ErrorClass::Corrupt;
        if is_corrupt {
            // The bytes may have been corrupted on their way into the cache.
            self.source.discard_cached();
        }
        let is_missing = matches!(error, ReadError::Io { source, .. } if source.kind() == std::io::ErrorKind::NotFound);
        let mut state = self.skeleton_state();
        state.file = None;
        // A local block retries at once, because checking a local folder is cheap.
        state.is_unusable = (is_corrupt || is_missing) && !self.index.is_mapped();
    }

    fn skeleton_state(&self) -> MutexGuard<'_, SkeletonState> {
        self.skeletons.lock().expect("no code under this lock panics")
    }
}

/// For fuzzing: reads a file without its block. Both results and errors are fine.
pub(crate) fn read_skeleton_file(file: OpenFile, block: Ulid, series: &[SeriesRef], windows: &StepWindows) {
    let read =
        |file: SkeletonFile| file.read(&ReadSizes::CACHED, &ReadMemory::default(), series, windows, &mut |_| true);
    drop(SkeletonFile::open(file, block, Format::Prometheus).and_then(read));
}

impl SkeletonFile {
    fn open(file: OpenFile, block: Ulid, format: Format) -> Result<SkeletonFile, ReadError> {
        let (file, end) = file.content_with_end(format, END_BYTES)?;
        let footer_offset = file.len.saturating_sub(FOOTER_BYTES);
        let footer = end.read(footer_offset, FOOTER_BYTES)?;
        let mut footer = Cursor::new(checked(&file, footer_offset, &footer)?);
        if footer.take(MAGIC.len()) != Some(MAGIC) || footer.take(16) != Some(&block.to_bytes()) {
            return Err(file.corrupt(footer_offset, BlockCorruption::OtherFile));
        }
        let table_offset = footer.be64().expect("as long as the footer");
        let entries = u64::from(footer.be32().expect("as long as the footer"));
        let pages = entries.div_ceil(PAGE_ENTRIES as u64);
        let table_end = table_offset.saturating_add(entries * ENTRY_BYTES as u64 + pages * CRC_BYTES);
        let directory = end.read(table_end, 4 * pages + CRC_BYTES)?;
        let directory = checked(&file, table_end, &directory)?.as_chunks().0;
        let directory = directory.iter().map(|series| u32::from_be_bytes(*series)).collect();
        Ok(SkeletonFile { file, table_offset, table_end, directory })
    }

    fn read(
        &self,
        sizes: &ReadSizes,
        memory: &ReadMemory,
        series: &[SeriesRef],
        windows: &StepWindows,
        fits: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Vec<SeriesSkeletons>, ReadError> {
        let mut places = self.places(sizes, memory, series)?;
        let mut lens = vec![0; series.len()];
        for place in &places {
            lens[place.tag] = place.len as usize;
        }
        let count = fitting_count(&lens, fits);
        places.retain(|place| place.tag < count);
        let mut read: Vec<SeriesSkeletons> = (0..count).map(|_| SeriesSkeletons::default()).collect();
        let records = Windows { file: &self.file, sizes, memory, end: self.table_offset };
        let visit = |together: &[RecordPlace], start: u64, window: Bytes| {
            for RecordPlace { offset, len, tag } in together {
                let record = &window[(offset - start) as usize..][..*len as usize];
                // A copy, because the window may have much more than the requested records.
                let record = Bytes::copy_from_slice(checked(&self.file, *offset, record)?);
                read[*tag] =
                    parse(&record, windows).ok_or_else(|| self.file.corrupt(*offset, BlockCorruption::Truncated))?;
            }
            Ok(())
        };
        records.visit(&places, |place| place.offset..place.offset + place.len, visit)?;
        Ok(read)
    }

    /// Sorted by offset. Each lies before the table.
    fn places(
        &self,
        sizes: &ReadSizes,
        memory: &ReadMemory,
        series: &[SeriesRef],
    ) -> Result<Vec<RecordPlace>, ReadError> {
        // The offset of the page, the series, and its tag.
        let mut wanted: Vec<(u64, u32, usize)> = Vec::with_capacity(series.len());
        for (tag, series) in series.iter().enumerate() {
            if let Some(page) = self.directory.partition_point(|first| *first <= series.0).checked_sub(1) {
                wanted.push((self.table_offset + page as u64 * PAGE_BYTES, series.0, tag));
            }
        }
        wanted.sort_unstable();
        let mut places = Vec::with_capacity(wanted.len());
        let pages = Windows { file: &self.file, sizes, memory, end: self.table_end };
        let visit = |together: &[(u64, u32, usize)], start: u64, window: Bytes| {
            for of_page in together.chunk_by(|a, b| a.0 == b.0) {
                let offset = of_page[0].0;
                let page = &window[(offset - start) as usize..];
                let page = checked(&self.file, offset, &page[..page.len().min(PAGE_BYTES as usize)])?;
                places.extend(of_page.iter().filter_map(|(_, series, tag)| find(page, *series, *tag)));
            }
            Ok(())
        };
        pages.visit(&wanted, |(offset, ..)| *offset..offset + PAGE_BYTES, visit)?;
        places.sort_unstable_by_key(|place| place.offset);
        match places.iter().find(|place| place.len == 0 || place.offset.saturating_add(place.len) > self.table_offset) {
            Some(beyond) => Err(self.file.corrupt(beyond.offset, BlockCorruption::Sections)),
            None => Ok(places),
        }
    }
}

/// The content of a part that ends with its checksum.
fn checked<'a>(file: &OpenFile, offset: u64, part: &'a [u8]) -> Result<&'a [u8], ReadError> {
    let (body, crc) = split_crc(part).ok_or_else(|| file.corrupt(offset, BlockCorruption::Truncated))?;
    file.check(offset, crc, crc32c::crc32c(body)).map(|()| body)
}

fn find(page: &[u8], series: u32, tag: usize) -> Option<RecordPlace> {
    let entries = page.as_chunks::<ENTRY_BYTES>().0;
    let at = entries.binary_search_by_key(&Some(series), |entry| Cursor::new(entry).be32()).ok()?;
    let mut entry = Cursor::new(&entries[at][4..]);
    Some(RecordPlace { offset: entry.be64()?, len: u64::from(entry.be32()?), tag })
}

fn parse(record: &Bytes, windows: &StepWindows) -> Option<SeriesSkeletons> {
    let mut cursor = Cursor::new(record);
    let mut skeletons = SeriesSkeletons { accepted: Vec::new(), are_all: cursor.take(1)? == [1], memory_bytes: 0 };
    while !cursor.rest.is_empty() {
        let mint = TimestampMs(cursor.varint()?);
        let maxt = TimestampMs(mint.0.checked_add_unsigned(cursor.uvarint()?)?);
        let data = cursor.text()?;
        if !windows.overlap(mint, maxt) {
            continue;
        }
        if windows.accept(mint, maxt, data) {
            let data = record.slice_ref(data);
            skeletons.accepted.push(Chunk { encoding: ChunkEncoding::Skeleton, mint, maxt, data });
            skeletons.memory_bytes = record.len() + skeletons.accepted.len() * size_of::<Chunk>();
        } else {
            skeletons.are_all = false;
        }
    }
    Some(skeletons)
}

#[cfg(test)]
mod tests;
