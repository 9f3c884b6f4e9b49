//! Writes a file. The list is the first column of each row group, so the offset of a page is known at once. The other
//! columns wait in memory for the end of the group.

use std::io::{self, Write};

use model::{Labels, TimestampMs};
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::file::metadata::{
    ColumnChunkMetaData, FileMetaData, ParquetMetaData, ParquetMetaDataWriter, RowGroupMetaData,
};
use parquet::file::writer::TrackedWrite;
use parquet::schema::types::SchemaDescPtr;

use crate::Format;
use crate::parquet_pages::columns::{Columns, schema};
use crate::parquet_pages::{Page, PageKind};

const MAGIC: &[u8] = b"PAR1";
const GROUP_ROWS_MAX: usize = 4096;
/// Bounds the memory for long labels.
const GROUP_COLUMN_BYTES_MAX: usize = 4 << 20;
/// Upper bounds for the size of a row in the other columns without its labels, for the overhead of a label, and for the
/// headers and footer entry of a row group.
const ROW_BYTES: usize = 48;
const LABEL_BYTES: usize = 16;
const GROUP_BYTES: usize = 4 << 10;
/// Some readers ignore statistics unless `created_by` has this form.
const CREATED_BY: &str = "narthex version 1";

/// A page with what SQL needs to find it.
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    pub page: Page<'a>,
    /// The key of the timestamps: for a page of timestamps, its own.
    pub times: u64,
    pub first: TimestampMs,
    pub last: TimestampMs,
    /// Not written for timestamps, which series share.
    pub labels: &'a Labels,
}

pub struct FileWriter {
    kind: PageKind,
    format: Format,
    schema: SchemaDescPtr,
    /// Buffers the bytes that were not returned yet, and counts all written bytes.
    out: TrackedWrite<Vec<u8>>,
    groups: Vec<RowGroupMetaData>,
    open: OpenGroup,
    page: Vec<u8>,
}

#[derive(Default)]
struct OpenGroup {
    columns: Columns,
    /// Upper bound for the size of `columns` in the file.
    column_bytes: usize,
    /// Total number of elements in the lists.
    elements: usize,
    page_bytes: usize,
    plain_page_bytes: usize,
}

impl FileWriter {
    pub fn new(kind: PageKind, format: Format) -> FileWriter {
        let mut out = TrackedWrite::new(Vec::new());
        out.write_all(MAGIC).expect("in memory");
        FileWriter {
            kind,
            format,
            schema: schema(kind),
            out,
            groups: Vec::new(),
            open: OpenGroup::default(),
            page: Vec::new(),
        }
    }

    /// The offset of the next page.
    pub fn position(&self) -> u64 {
        self.out.bytes_written() as u64
    }

    /// Upper bound for the size of the file if it is finished now.
    pub fn bytes_max(&self) -> u64 {
        self.position() + (self.open.column_bytes + (self.groups.len() + 1) * GROUP_BYTES) as u64
    }

    /// Adds a row of the file's kind. Returns the next bytes of the file.
    pub fn add(&mut self, row: &Row<'_>) -> io::Result<Vec<u8>> {
        assert_eq!(row.page.kind(), self.kind);
        self.page.clear();
        let open = &mut self.open;
        open.plain_page_bytes += row.page.put(self.format, &mut self.page).map_err(io::Error::other)?;
        self.out.write_all(&self.page)?;
        open.page_bytes += self.page.len();
        open.elements += usize::from(row.page.count());
        open.columns.times.push(row.times.cast_signed());
        open.columns.first.push(row.first.0);
        open.columns.last.push(row.last.0);
        open.column_bytes += ROW_BYTES;
        if let Page::Values { values, .. } = row.page {
            open.columns.scales.extend(values.scale.map(|scale| i32::from(scale.digits())));
            open.columns.series.push(row.labels.clone());
            open.column_bytes += row.labels.as_packed().len() + row.labels.len() * LABEL_BYTES;
        }
        if open.columns.times.len() >= GROUP_ROWS_MAX || open.column_bytes >= GROUP_COLUMN_BYTES_MAX {
            self.end_group()?;
        }
        self.out.flush()?;
        Ok(std::mem::take(self.out.inner_mut()))
    }

    /// Returns the last bytes of the file.
    pub fn finish(mut self) -> io::Result<Vec<u8>> {
        if !self.open.columns.times.is_empty() {
            self.end_group()?;
        }
        let rows = self.groups.iter().map(RowGroupMetaData::num_rows).sum();
        let columns = self.schema.num_columns();
        let file = FileMetaData::new(2, rows, Some(CREATED_BY.to_owned()), None, self.schema, None);
        let mut rest = self.out.into_inner()?;
        ParquetMetaDataWriter::new(&mut rest, &ParquetMetaData::new(file, self.groups)).finish()?;
        if self.format == Format::CompactParquet {
            use_type_order(&mut rest, columns);
        }
        Ok(rest)
    }

    fn end_group(&mut self) -> io::Result<()> {
        let group = std::mem::take(&mut self.open);
        let start = (self.out.bytes_written() - group.page_bytes) as i64;
        let zstd = Compression::ZSTD(ZstdLevel::default());
        let (encoding, compression) = match self.kind {
            PageKind::Integers => (Encoding::DELTA_BINARY_PACKED, zstd),
            PageKind::Floats => (Encoding::BYTE_STREAM_SPLIT, zstd),
            PageKind::Times => (Encoding::DELTA_BINARY_PACKED, Compression::UNCOMPRESSED),
        };
        let lists = ColumnChunkMetaData::builder(self.schema.column(0))
            .set_encodings(vec![Encoding::RLE, encoding])
            .set_compression(compression)
            .set_num_values(group.elements as i64)
            .set_data_page_offset(start)
            .set_total_compressed_size(group.page_bytes as i64)
            .set_total_uncompressed_size(group.plain_page_bytes as i64);
        let mut columns = vec![lists.build()?];
        columns.extend(group.columns.write(self.kind, &self.schema, &mut self.out)?);
        let written = RowGroupMetaData::builder(self.schema.clone())
            .set_num_rows(group.columns.times.len() as i64)
            .set_file_offset(start)
            .set_total_byte_size(columns.iter().map(ColumnChunkMetaData::uncompressed_size).sum())
            .set_column_metadata(columns);
        self.groups.push(written.build()?);
        Ok(())
    }
}

/// Gives the list the column order `TYPE_ORDER`. The library always writes `IEEE_754_TOTAL_ORDER` for doubles, which
/// makes Polars 1.35 reject the file. An order only defines how to read statistics, and the list has none.
fn use_type_order(file_end: &mut [u8], columns: usize) {
    // In Thrift, an order is the field of a union and the ends of two structs.
    const TOTAL_ORDER: [u8; 3] = [0x2c, 0, 0];
    const TYPE_ORDER: [u8; 3] = [0x1c, 0, 0];
    // The orders of all columns are followed by the end of the footer, its length and the magic.
    let at = file_end.len() - columns * TYPE_ORDER.len() - 1 - 4 - MAGIC.len();
    let order = &mut file_end[at..][..TYPE_ORDER.len()];
    if order == TOTAL_ORDER {
        order.copy_from_slice(&TYPE_ORDER);
    }
}
