//! Parquet with a row for each sample.

mod texts;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use model::{Labels, METRIC_NAME};
use parquet::basic::{Compression, Encoding};
use parquet::data_type::{DataType, DoubleType, Int64Type};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;

use self::texts::TextColumn;
use crate::export::floats::{ChunkFloats, FloatFile};

const SCHEMA: &str = "message samples {
    required binary name (STRING);
    required group labels (MAP) {
        repeated group key_value {
            required binary key (STRING);
            required binary value (STRING);
        }
    }
    required int64 time (TIMESTAMP(MILLIS,true));
    required double value;
}";

/// A row group stays in memory until it reaches one of these limits: its rows, the labels in all its rows, or the bytes
/// of its series.
const GROUP_ROWS_MAX: usize = 512 << 10;
const GROUP_LABELS_MAX: usize = 4 << 20;
const GROUP_SERIES_BYTES_MAX: usize = 16 << 20;

pub(crate) struct ParquetFile {
    writer: SerializedFileWriter<File>,
    group: RowGroup,
}

#[derive(Default)]
struct RowGroup {
    /// Series with their numbers of rows.
    runs: Vec<(Labels, usize)>,
    floats: ChunkFloats,
    labels: usize,
    series_bytes: usize,
}

impl ParquetFile {
    pub(crate) fn create(path: &Path) -> io::Result<ParquetFile> {
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_dictionary_enabled(false)
            .set_offset_index_disabled(true)
            // Readers disagree on where NaN lies between the least and the greatest value.
            .set_statistics_enabled(EnabledStatistics::None)
            .set_column_statistics_enabled("time".into(), EnabledStatistics::Chunk)
            .set_column_encoding("time".into(), Encoding::DELTA_BINARY_PACKED);
        let schema = Arc::new(parse_message_type(SCHEMA).expect("a valid schema"));
        let file = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
        let writer = SerializedFileWriter::new(file, schema, Arc::new(properties.build()))?;
        Ok(ParquetFile { writer, group: RowGroup::default() })
    }

    fn flush(&mut self) -> Result<(), ParquetError> {
        let RowGroup { runs, floats, .. } = std::mem::take(&mut self.group);
        let mut names = TextColumn::default();
        let mut keys = TextColumn::default();
        let mut values = TextColumn::default();
        for (labels, rows) in &runs {
            let others = || labels.iter().filter(|label| label.name != METRIC_NAME);
            names.add(labels.metric_name().or(Some("")), *rows);
            keys.add(others().map(|label| label.name), *rows);
            values.add(others().map(|label| label.value), *rows);
        }
        let columns = self.writer.schema_descr().columns().to_vec();
        let mut group = self.writer.next_row_group()?;
        for (texts, column) in [names, keys, values].into_iter().zip(columns) {
            let (pages, closed) = texts.encode(column)?;
            group.append_column(&pages, closed)?;
        }
        write_column::<Int64Type>(&mut group, &floats.times)?;
        write_column::<DoubleType>(&mut group, &floats.values)?;
        group.close().map(drop)
    }
}

impl FloatFile for ParquetFile {
    fn add(&mut self, labels: &Labels, floats: &ChunkFloats) -> io::Result<()> {
        let group = &mut self.group;
        let rows = floats.times.len();
        match group.runs.last_mut() {
            Some((last, last_rows)) if last == labels => *last_rows += rows,
            _ => {
                group.runs.push((labels.clone(), rows));
                group.series_bytes += labels.as_packed().len();
            }
        }
        group.labels += rows * labels.len();
        group.floats.times.extend_from_slice(&floats.times);
        group.floats.values.extend_from_slice(&floats.values);
        if group.floats.times.len() >= GROUP_ROWS_MAX
            || group.labels >= GROUP_LABELS_MAX
            || group.series_bytes >= GROUP_SERIES_BYTES_MAX
        {
            self.flush()?;
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> io::Result<()> {
        if !self.group.runs.is_empty() {
            self.flush()?;
        }
        self.writer.finish()?;
        use_type_order(self.writer.inner())?;
        self.writer.inner().sync_all()
    }
}

/// Gives `value` the column order `TYPE_ORDER`. The library always writes `IEEE_754_TOTAL_ORDER` for doubles, which
/// makes Polars 1.35 reject the file. An order only defines how to read statistics, and the column has none.
fn use_type_order(file: &File) -> io::Result<()> {
    // In Thrift, the footer ends with the order of the last column: the field of a union, and the ends of three structs.
    const TOTAL_ORDER: [u8; 4] = [0x2c, 0, 0, 0];
    const TYPE_ORDER: [u8; 4] = [0x1c, 0, 0, 0];
    // The footer's length and `PAR1` follow.
    let offset = file.metadata()?.len().saturating_sub(12);
    let mut order = [0; 4];
    file.read_exact_at(&mut order, offset)?;
    if order == TOTAL_ORDER { file.write_all_at(&TYPE_ORDER, offset) } else { Ok(()) }
}

fn write_column<T: DataType>(
    group: &mut SerializedRowGroupWriter<'_, File>,
    values: &[T::T],
) -> Result<(), ParquetError> {
    let mut column = group.next_column()?.expect("the schema has it");
    column.typed::<T>().write_batch(values, None, None)?;
    column.close()
}
