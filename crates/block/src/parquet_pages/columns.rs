//! The schemas, and the columns after the list.

use std::sync::Arc;

use model::{Labels, METRIC_NAME};
use parquet::basic::{Compression, ZstdLevel};
use parquet::column::writer::{get_column_writer, get_typed_column_writer};
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int32Type, Int64Type};
use parquet::errors::ParquetError;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesPtr};
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use parquet::schema::parser::parse_message_type;
use parquet::schema::types::{ColumnDescPtr, SchemaDescPtr, SchemaDescriptor};

use crate::parquet_pages::PageKind;

const RANGE: &str = "
    required int64 times;
    required int64 first (TIMESTAMP(MILLIS,true));
    required int64 last (TIMESTAMP(MILLIS,true));";
const SCALE: &str = "required int32 scale;";
const SERIES: &str = "
    required binary name (STRING);
    required group labels (MAP) {
        repeated group key_value {
            required binary key (STRING);
            required binary value (STRING);
        }
    }";

/// The rows of a row group, without their lists.
#[derive(Default)]
pub(crate) struct Columns {
    pub(crate) times: Vec<i64>,
    pub(crate) first: Vec<i64>,
    pub(crate) last: Vec<i64>,
    pub(crate) scales: Vec<i32>,
    pub(crate) series: Vec<Labels>,
}

/// Definition and repetition levels.
type Levels<'a> = Option<(&'a [i16], &'a [i16])>;

struct ColumnWriter<'a> {
    out: &'a mut TrackedWrite<Vec<u8>>,
    properties: WriterPropertiesPtr,
    left: std::slice::Iter<'a, ColumnDescPtr>,
    written: Vec<ColumnChunkMetaData>,
}

pub(crate) fn schema(kind: PageKind) -> SchemaDescPtr {
    let (list, element, others) = match kind {
        PageKind::Integers => ("i", "optional int64 element", [RANGE, SCALE, SERIES].concat()),
        PageKind::Floats => ("f", "optional double element", [RANGE, SERIES].concat()),
        PageKind::Times => ("t", "required int64 element (TIMESTAMP(MILLIS,true))", RANGE.to_owned()),
    };
    let name = kind.name();
    let text = format!(
        "message {name} {{ required group {list} (LIST) {{ repeated group list {{ {element}; }} }} {others} }}"
    );
    Arc::new(SchemaDescriptor::new(Arc::new(parse_message_type(&text).expect("a valid schema"))))
}

impl Columns {
    pub(crate) fn write(
        &self,
        kind: PageKind,
        schema: &SchemaDescriptor,
        out: &mut TrackedWrite<Vec<u8>>,
    ) -> Result<Vec<ColumnChunkMetaData>, ParquetError> {
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_offset_index_disabled(true);
        let properties = Arc::new(properties.build());
        let mut writer = ColumnWriter { out, properties, left: schema.columns()[1..].iter(), written: Vec::new() };
        for numbers in [&self.times, &self.first, &self.last] {
            writer.write::<Int64Type>(numbers, None)?;
        }
        if kind == PageKind::Integers {
            writer.write::<Int32Type>(&self.scales, None)?;
        }
        if kind != PageKind::Times {
            self.write_series(&mut writer)?;
        }
        Ok(writer.written)
    }

    fn write_series(&self, writer: &mut ColumnWriter<'_>) -> Result<(), ParquetError> {
        let mut names = Vec::new();
        let mut keys = Vec::new();
        let mut values = Vec::new();
        let mut definitions = Vec::new();
        let mut repetitions = Vec::new();
        for labels in &self.series {
            names.push(ByteArray::from(labels.metric_name().unwrap_or_default()));
            let start = keys.len();
            for label in labels.iter().filter(|label| label.name != METRIC_NAME) {
                definitions.push(1);
                repetitions.push(i16::from(keys.len() > start));
                keys.push(ByteArray::from(label.name));
                values.push(ByteArray::from(label.value));
            }
            if keys.len() == start {
                definitions.push(0);
                repetitions.push(0);
            }
        }
        writer.write::<ByteArrayType>(&names, None)?;
        writer.write::<ByteArrayType>(&keys, Some((&definitions, &repetitions)))?;
        writer.write::<ByteArrayType>(&values, Some((&definitions, &repetitions)))
    }
}

impl ColumnWriter<'_> {
    /// Writes the next column of the schema.
    fn write<T: DataType>(&mut self, values: &[T::T], levels: Levels<'_>) -> Result<(), ParquetError> {
        let column = self.left.next().expect("a column of the schema").clone();
        let pages = Box::new(SerializedPageWriter::new(self.out));
        let mut writer = get_typed_column_writer::<T>(get_column_writer(column, self.properties.clone(), pages));
        let (definitions, repetitions) = levels.unzip();
        writer.write_batch(values, definitions, repetitions)?;
        self.written.push(writer.close()?.metadata);
        Ok(())
    }
}
