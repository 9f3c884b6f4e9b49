//! The Parquet files in `chunks/`. A packed chunk becomes a page of values, and a page of timestamps unless the block
//! already has an equal one.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::parquet_pages::{FileWriter, Page, PageKind, Row};
use chunkenc::PackedValues;
use model::Labels;
use storage::Chunk;
use xxhash_rust::xxh3::xxh3_128;

use super::disk::{Directory, Output};
use crate::format::page_reference;
use crate::{BlockCorruption, BlockFile, Format, ThanosFile, WriteError};

/// Maximum number of timestamp lists that are remembered for sharing. They fill a table of 50 MiB. Later lists are not
/// shared.
const KNOWN_TIMES_MAX: usize = (1 << 21) / 8 * 7;

pub(super) struct PageWriter {
    disk: Arc<dyn Directory>,
    /// The directory of the block.
    dir: PathBuf,
    file_bytes_max: u64,
    /// The open file of each page kind.
    open: [Option<OpenPages>; 3],
    finished: Vec<(BlockFile, u64)>,
    /// Keys of pages of timestamps, by the two halves of their hash, which take less memory than a `u128`.
    known_times: HashMap<(u64, u64), u64>,
}

struct OpenPages {
    /// Index of the file among those of its kind, from 0.
    index: u32,
    writer: FileWriter,
    out: Output,
}

impl PageWriter {
    pub(super) fn new(disk: Arc<dyn Directory>, dir: PathBuf, file_bytes_max: u32) -> PageWriter {
        let file_bytes_max = u64::from(file_bytes_max);
        PageWriter {
            disk,
            dir,
            file_bytes_max,
            open: [None, None, None],
            finished: Vec::new(),
            known_times: HashMap::new(),
        }
    }

    /// Writes a packed chunk, and returns its reference.
    pub(super) fn add(&mut self, labels: &Labels, chunk: &Chunk, format: Format) -> Result<u64, WriteError> {
        let corrupt = |error| WriteError::Chunk {
            labels: labels.clone(),
            mint: chunk.mint,
            corruption: BlockCorruption::Chunk(error),
        };
        let (values, encoded) = PackedValues::split(&chunk.data).map_err(corrupt)?;
        let row = |page, times| Row { page, times, first: chunk.mint, last: chunk.maxt, labels };
        let bytes = (chunk.data.len() + labels.as_packed().len()) as u64;
        let hash = xxh3_128(encoded);
        let hash = ((hash >> 64) as u64, hash as u64);
        let times = match self.known_times.get(&hash) {
            Some(known) => *known,
            None => {
                let file = self.file_for(PageKind::Times, bytes, format)?;
                let key = file.next_key();
                file.add(&row(Page::Times { count: values.count, encoded }, key))?;
                if self.known_times.len() < KNOWN_TIMES_MAX {
                    self.known_times.insert(hash, key);
                }
                key
            }
        };
        let page = Page::Values { values, times };
        let file = self.file_for(page.kind(), bytes, format)?;
        let key = file.next_key();
        file.add(&row(page, times))?;
        Ok(page_reference(page.kind(), key))
    }

    /// Makes all files durable, but not their directory. Returns their names and sizes.
    pub(super) fn finish(&mut self) -> Result<Vec<ThanosFile>, WriteError> {
        for kind in PageKind::ALL {
            self.end_file(kind)?;
        }
        let file =
            |(name, size_bytes): &(BlockFile, u64)| ThanosFile { rel_path: name.to_string(), size_bytes: *size_bytes };
        Ok(self.finished.iter().map(file).collect())
    }

    /// Returns a file that has space for `bytes` more, or is empty.
    fn file_for(&mut self, kind: PageKind, bytes: u64, format: Format) -> Result<&mut OpenPages, WriteError> {
        let open = self.open[kind as usize].as_ref();
        if open.is_none_or(|open| open.writer.bytes_max() + bytes > self.file_bytes_max) {
            let index = open.map_or(0, |full| full.index + 1);
            self.end_file(kind)?;
            let out = Output::create(&self.disk, self.dir.join(BlockFile::Pages(kind, index + 1).to_string()))?;
            self.open[kind as usize] = Some(OpenPages { index, writer: FileWriter::new(kind, format), out });
        }
        Ok(self.open[kind as usize].as_mut().expect("created above if necessary"))
    }

    fn end_file(&mut self, kind: PageKind) -> Result<(), WriteError> {
        if let Some(OpenPages { index, writer, mut out }) = self.open[kind as usize].take() {
            append(&mut out, writer.finish())?;
            self.finished.push((BlockFile::Pages(kind, index + 1), out.finish()?));
        }
        Ok(())
    }
}

impl OpenPages {
    fn next_key(&self) -> u64 {
        u64::from(self.index) << 32 | self.writer.position()
    }

    fn add(&mut self, row: &Row<'_>) -> Result<(), WriteError> {
        append(&mut self.out, self.writer.add(row))
    }
}

fn append(out: &mut Output, encoded: io::Result<Vec<u8>>) -> Result<(), WriteError> {
    let bytes = encoded.map_err(|source| WriteError::Io { path: out.path().to_owned(), source })?;
    out.append(&bytes)
}
