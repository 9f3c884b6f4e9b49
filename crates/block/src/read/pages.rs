//! Reads the rows of a Parquet block: first the pages of values, then each of their pages of timestamps once.

use std::ops::Range;

use bytes::Bytes;
use parquet_pages::{HEADER_BYTES_MAX, Page, PageError, PageKind};

use super::Block;
use super::chunks::{WantedChunk, position};
use super::windows::Windows;
use crate::format::page_reference;
use crate::source::OpenFile;
use crate::{BlockFile, Damage, ReadError};

/// A page is some times as large as a chunk of Prometheus.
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
    /// Calls `visit` with the packed chunk of each row. `wanted` is sorted by reference.
    pub(super) fn visit_rows(
        &self,
        wanted: &[WantedChunk],
        mut visit: impl FnMut(WantedChunk, Bytes) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let mut rows = Vec::with_capacity(wanted.len());
        let mut copies = Vec::new();
        self.visit_pages(wanted, |one| one.meta.reference, |one, page| {
            let Page::Values { values, times } = page else { return Ok(Err(Damage::Page)) };
            let start = copies.len();
            values.put(&mut copies);
            let times = page_reference(PageKind::Times, times);
            rows.push(HalfRow { wanted: *one, count: values.count, times, values: start..copies.len() });
            Ok(Ok(()))
        })?;
        rows.sort_unstable_by_key(|row| row.times);
        let sharing: Vec<&[HalfRow]> = rows.chunk_by(|a, b| a.times == b.times).collect();
        self.visit_pages(&sharing, |rows| rows[0].times, |rows, page| {
            let Page::Times { count, encoded } = page else { return Ok(Err(Damage::Page)) };
            for row in *rows {
                if row.count != count {
                    return Ok(Err(Damage::Count));
                }
                visit(row.wanted, [&copies[row.values.clone()], encoded].concat().into())?;
            }
            Ok(Ok(()))
        })
    }

    /// Calls `visit` with the checked page of each entry, and gives the damage that it finds a place. `entries` are
    /// sorted by reference.
    fn visit_pages<T>(
        &self,
        entries: &[T],
        reference: impl Fn(&T) -> u64,
        mut visit: impl FnMut(&T, Page<'_>) -> Result<Result<(), Damage>, ReadError>,
    ) -> Result<(), ReadError> {
        let number_of = |entry: &T| position(reference(entry)).0;
        let offset_of = |entry: &T| position(reference(entry)).1;
        for of_file in entries.chunk_by(|a, b| number_of(a) == number_of(b)) {
            let file = &*self.segment(number_of(&of_file[0]))?;
            let last = offset_of(&of_file[of_file.len() - 1]);
            if last >= file.len {
                return Err(file.corrupt(last, Damage::Truncated));
            }
            let last_bytes = (LAST_PAGE_FACTOR * self.sizes.last_chunk_bytes).max(HEADER_BYTES_MAX as u64);
            let windows = Windows { file, sizes: &self.sizes, last_bytes, end: file.len };
            windows.visit(of_file, offset_of, |together, start, window| {
                for entry in together {
                    let offset = offset_of(entry);
                    let rest = &window[usize::try_from(offset - start).expect("within a window")..];
                    let size = Page::size(rest).map_err(|error| damaged(file, offset, error))?;
                    let beyond = if size > rest.len() { Some(file.read(offset, size as u64)?) } else { None };
                    let page = Page::parse(beyond.as_deref().unwrap_or(rest));
                    let page = page.map_err(|error| damaged(file, offset, error))?;
                    let is_in_place = matches!(file.name, BlockFile::Pages(kind, _) if kind == page.kind());
                    let visited = if is_in_place { visit(entry, page)? } else { Err(Damage::Page) };
                    visited.map_err(|damage| file.corrupt(offset, damage))?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}

fn damaged(file: &OpenFile, offset: u64, error: PageError) -> ReadError {
    match error {
        PageError::Header => file.corrupt(offset, Damage::Page),
        PageError::Checksum { stored, computed } => file.corrupt(offset, Damage::Checksum { stored, computed }),
    }
}
