//! A column of texts in which rows repeat, as a dictionary page and a data page.
//!
//! The column writers of `parquet` hash each label of each sample. Here a label is hashed once for its series, and the
//! bytes of the row are copied. Source of the format: `Encodings.md` of apache/parquet-format.

use std::collections::HashMap;

use bytes::Bytes;
use model::varint::put_uvarint;
use parquet::basic::{Compression, Encoding};
use parquet::column::page::{CompressedPage, Page, PageWriter};
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::ParquetError;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::statistics::Statistics;
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use parquet::schema::types::ColumnDescPtr;

/// Numbers are bit-packed in groups of this size.
const GROUP_LEN: usize = 8;

#[derive(Default)]
pub(super) struct TextColumn<'a> {
    numbers: HashMap<&'a str, usize>,
    dictionary: Vec<u8>,
    /// The numbers of the texts in one row of each run.
    entries: Vec<usize>,
    runs: Vec<Run>,
}

struct Run {
    texts: usize,
    rows: usize,
}

impl<'a> TextColumn<'a> {
    /// Adds `rows` equal rows. A column outside of a map has one text in each.
    pub(super) fn add(&mut self, texts: impl IntoIterator<Item = &'a str>, rows: usize) {
        let first = self.entries.len();
        for text in texts {
            let next = self.numbers.len();
            let number = *self.numbers.entry(text).or_insert(next);
            if number == next {
                put_with_length(&mut self.dictionary, text.as_bytes());
            }
            self.entries.push(number);
        }
        self.runs.push(Run { texts: self.entries.len() - first, rows });
    }

    pub(super) fn encode(self, column: ColumnDescPtr) -> Result<(Bytes, ColumnCloseResult), ParquetError> {
        let is_in_map = column.max_rep_level() > 0;
        let mut data = Vec::new();
        if is_in_map {
            self.put_levels(&mut data);
        }
        self.put_numbers(&mut data);
        let levels: usize = self.runs.iter().map(|run| run.rows * run.texts.max(1)).sum();
        let num_values = u32::try_from(levels)?;
        let compress = |page: &[u8]| snap::raw::Encoder::new().compress_vec(page).map(Bytes::from);
        let dictionary_page = Page::DictionaryPage {
            buf: compress(&self.dictionary)?,
            num_values: u32::try_from(self.numbers.len())?,
            encoding: Encoding::PLAIN,
            is_sorted: false,
        };
        let data_page = Page::DataPage {
            buf: compress(&data)?,
            num_values,
            encoding: Encoding::RLE_DICTIONARY,
            def_level_encoding: Encoding::RLE,
            rep_level_encoding: Encoding::RLE,
            statistics: None,
        };
        let mut sink = TrackedWrite::new(Vec::new());
        let mut pages = SerializedPageWriter::new(&mut sink);
        let first = pages.write_page(CompressedPage::new(dictionary_page, self.dictionary.len()))?;
        let second = pages.write_page(CompressedPage::new(data_page, data.len()))?;
        let bytes = sink.into_inner()?;
        let mut metadata = ColumnChunkMetaData::builder(column)
            .set_compression(Compression::SNAPPY)
            .set_encodings(vec![Encoding::PLAIN, Encoding::RLE, Encoding::RLE_DICTIONARY])
            .set_num_values(num_values.into())
            .set_dictionary_page_offset(Some(0))
            .set_data_page_offset(i64::try_from(second.offset)?)
            .set_total_compressed_size(i64::try_from(bytes.len())?)
            .set_total_uncompressed_size(i64::try_from(first.uncompressed_size + second.uncompressed_size)?);
        if !is_in_map {
            // Series come sorted, so a query for one metric skips most row groups.
            let min = self.numbers.keys().min().map(|text| (*text).into());
            let max = self.numbers.keys().max().map(|text| (*text).into());
            metadata = metadata.set_statistics(Statistics::byte_array(min, max, None, Some(0), false));
        }
        let closed = ColumnCloseResult {
            bytes_written: bytes.len() as u64,
            rows_written: self.runs.iter().map(|run| run.rows as u64).sum(),
            metadata: metadata.build()?,
            bloom_filter: None,
            column_index: None,
            offset_index: None,
        };
        Ok((bytes.into(), closed))
    }

    /// The repetition level is 0 where a row begins. The definition level is 0 for an empty map.
    fn put_levels(&self, out: &mut Vec<u8>) {
        let mut repetition = Vec::new();
        let mut definition = Vec::new();
        for Run { texts, rows } in &self.runs {
            put_repeated(&mut definition, u8::from(*texts > 0), rows * texts.max(&1));
            if *texts <= 1 {
                put_repeated(&mut repetition, 0, *rows);
                continue;
            }
            let start = repetition.len();
            put_repeated(&mut repetition, 0, 1);
            put_repeated(&mut repetition, 1, texts - 1);
            repeat_end(&mut repetition, start, *rows);
        }
        put_with_length(out, &repetition);
        put_with_length(out, &definition);
    }

    /// One packed run, of whole bytes for each number. Equal rows then have equal bytes, which snappy removes.
    fn put_numbers(&self, out: &mut Vec<u8>) {
        let width_bits = (usize::BITS - self.numbers.len().leading_zeros()).max(1).next_multiple_of(8);
        let width_bytes = width_bits as usize / 8;
        let groups = self.runs.iter().map(|run| run.rows * run.texts).sum::<usize>().div_ceil(GROUP_LEN);
        out.push(width_bits as u8);
        put_uvarint(out, (groups << 1 | 1) as u64);
        let end = out.len() + groups * GROUP_LEN * width_bytes;
        let mut entries = self.entries.iter();
        for run in &self.runs {
            let start = out.len();
            for number in entries.by_ref().take(run.texts) {
                out.extend_from_slice(&number.to_le_bytes()[..width_bytes]);
            }
            repeat_end(out, start, run.rows);
        }
        out.resize(end, 0);
    }
}

/// Repeats the bytes from `start` until they occur `times` times.
fn repeat_end(out: &mut Vec<u8>, start: usize, times: usize) {
    let end = start + (out.len() - start) * times;
    while out.len() < end {
        out.extend_from_within(start..out.len().min(start + end - out.len()));
    }
}

fn put_repeated(out: &mut Vec<u8>, level: u8, count: usize) {
    put_uvarint(out, (count << 1) as u64);
    out.push(level);
}

fn put_with_length(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&u32::try_from(bytes.len()).expect("a row group is small").to_le_bytes());
    out.extend_from_slice(bytes);
}
