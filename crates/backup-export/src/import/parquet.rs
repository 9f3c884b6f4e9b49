//! Reads the Parquet files of `narthex tool export`.

use std::fs::File;
use std::path::Path;

use model::{Labels, METRIC_NAME, SampleValue, TimestampMs};
use parquet::basic::{ConvertedType, Type};
use parquet::column::reader::{ColumnReaderImpl, get_typed_column_reader};
use parquet::data_type::{ByteArray, ByteArrayType, DataType, DoubleType, Int64Type};
use parquet::errors::ParquetError;
use parquet::file::reader::{FileReader, RowGroupReader, SerializedFileReader};
use sample_transfer::TransferProgress;

use crate::import::Error;
use crate::import::files::BlockSorter;

/// Maximum number of rows that are decoded at a time.
const ROWS_MAX: usize = 8192;
/// The path, the type, and the highest level of definition and of repetition.
const COLUMNS: [(&str, Type, i16); 5] = [
    ("name", Type::BYTE_ARRAY, 0),
    ("labels.key_value.key", Type::BYTE_ARRAY, 1),
    ("labels.key_value.value", Type::BYTE_ARRAY, 1),
    ("time", Type::INT64, 0),
    ("value", Type::DOUBLE, 0),
];

struct Column<T: DataType> {
    reader: ColumnReaderImpl<T>,
    values: Vec<T::T>,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
}

/// `progress` counts rows.
pub(crate) fn read(path: &Path, into: &mut BlockSorter, progress: &mut TransferProgress) -> Result<(), Error> {
    let unreadable = |source| Error::Parquet { path: path.to_owned(), source };
    let no_export = || Error::NoExport(path.to_owned());
    let file = File::open(path).map_err(sample_transfer::Error::file("read", path))?;
    let file = SerializedFileReader::new(file).map_err(unreadable)?;
    if !is_export(&file) {
        return Err(no_export());
    }
    let mut line = 0;
    for group in 0..file.num_row_groups() {
        let group = file.get_row_group(group).map_err(unreadable)?;
        let mut names = Column::<ByteArrayType>::open(&*group, 0).map_err(unreadable)?;
        let mut keys = Column::<ByteArrayType>::open(&*group, 1).map_err(unreadable)?;
        let mut texts = Column::<ByteArrayType>::open(&*group, 2).map_err(unreadable)?;
        let mut times = Column::<Int64Type>::open(&*group, 3).map_err(unreadable)?;
        let mut values = Column::<DoubleType>::open(&*group, 4).map_err(unreadable)?;
        loop {
            let rows = names.advance().map_err(unreadable)?;
            for other in [keys.advance(), texts.advance(), times.advance(), values.advance()] {
                if other.map_err(unreadable)? != rows {
                    return Err(no_export());
                }
            }
            if rows == 0 {
                break;
            }
            let series = Vec::from_iter(names.values.iter().zip(keys.lists().zip(texts.lists())));
            let mut floats = times.values.iter().zip(&values.values);
            for run in series.chunk_by(|a, b| a == b) {
                let mut samples = Vec::with_capacity(run.len());
                for (at, value) in floats.by_ref().take(run.len()) {
                    line += 1;
                    into.admit(TimestampMs(*at)).map_err(|defect| Error::Text {
                        path: path.to_owned(),
                        line,
                        defect,
                    })?;
                    samples.push((*at, SampleValue::Float(*value)));
                }
                let (name, (keys, texts)) = run[0];
                into.add(labels(name, keys, texts).ok_or_else(no_export)?, samples)?;
            }
            progress.advance(0, rows as u64);
        }
    }
    Ok(())
}

fn is_export(file: &dyn FileReader) -> bool {
    let columns = file.metadata().file_metadata().schema_descr().columns();
    let found = columns.iter().map(|c| (c.path().string(), c.physical_type(), c.max_def_level(), c.max_rep_level()));
    found.eq(COLUMNS.map(|(path, kind, level)| (path.to_owned(), kind, level, level)))
        && columns[3].converted_type() == ConvertedType::TIMESTAMP_MILLIS
}

fn labels(name: &ByteArray, keys: &[ByteArray], texts: &[ByteArray]) -> Option<Labels> {
    let mut pairs = vec![(METRIC_NAME, name.as_utf8().ok()?)];
    for (key, text) in keys.iter().zip(texts) {
        pairs.push((key.as_utf8().ok()?, text.as_utf8().ok()?));
    }
    Labels::from_pairs(pairs).filter(|_| keys.len() == texts.len())
}

impl<T: DataType> Column<T> {
    fn open(group: &dyn RowGroupReader, index: usize) -> Result<Column<T>, ParquetError> {
        let reader = get_typed_column_reader(group.get_column_reader(index)?);
        Ok(Column { reader, values: Vec::new(), definitions: Vec::new(), repetitions: Vec::new() })
    }

    /// Decodes the next rows, and returns their number.
    fn advance(&mut self) -> Result<usize, ParquetError> {
        let Column { reader, values, definitions, repetitions } = self;
        values.clear();
        definitions.clear();
        repetitions.clear();
        Ok(reader.read_records(ROWS_MAX, Some(definitions), Some(repetitions), values)?.0)
    }

    /// The values of each row, for a column of the map.
    fn lists(&self) -> impl Iterator<Item = &[T::T]> {
        let mut definitions = self.definitions.iter();
        let mut rest = &self.values[..];
        self.repetitions.chunk_by(|_, next| *next > 0).map(move |row| {
            let count = definitions.by_ref().take(row.len()).filter(|level| **level == 1).count();
            rest.split_off(..count).unwrap_or_default()
        })
    }
}
