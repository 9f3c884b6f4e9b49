//! Reads the content of a checked batch.

use model::{Metadata, MetricType, PackedLabels, PartitionId, SeriesId, TenantId};

use crate::floats::FloatColumn;
use crate::histogram::HistogramIter;
use crate::kind;
use crate::parse::{BatchCursor, SectionPosition};

/// The sections of a batch, ordered by partition.
#[derive(Clone, Debug)]
pub struct Sections<'a> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) base: i64,
    pub(crate) bytes: &'a [u8],
    pub(crate) places: std::slice::Iter<'a, SectionPosition>,
}

impl<'a> Iterator for Sections<'a> {
    type Item = Section<'a>;

    fn next(&mut self) -> Option<Section<'a>> {
        let place = self.places.next()?;
        Some(Section {
            tenant: self.tenant,
            partition: place.partition,
            base: self.base,
            columns: place.columns,
            bytes: &self.bytes[place.begin as usize..place.end as usize],
        })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.places.size_hint()
    }
}

impl ExactSizeIterator for Sections<'_> {}

/// The part of a batch for one partition.
#[derive(Clone, Copy, Debug)]
pub struct Section<'a> {
    pub tenant: &'a TenantId,
    pub partition: PartitionId,
    pub(crate) base: i64,
    /// One bit for each existing column.
    pub(crate) columns: u8,
    /// The columns, each with its length.
    pub(crate) bytes: &'a [u8],
}

#[derive(Clone, Debug)]
pub enum SectionColumn<'a> {
    Definitions(DefinitionIter<'a>),
    Floats(FloatColumn<'a>),
    /// Native histograms of one kind.
    Histograms(HistogramIter<'a>),
    Exemplars(ExemplarIter<'a>),
    Metadata(MetadataIter<'a>),
}

impl<'a> Section<'a> {
    /// Kind and bytes of each column.
    pub(crate) fn raw_columns(&self) -> impl Iterator<Item = (u8, &'a [u8])> + use<'a> {
        let mut c = BatchCursor(self.bytes);
        kind::in_section(self.columns).map(move |k| (k, c.sized_by_uvarint().expect("checked by Batch::parse")))
    }

    pub fn has_definitions(&self) -> bool {
        self.columns >> kind::DEFINITIONS & 1 == 1
    }

    /// The columns in the order in which they can be applied: definitions come before the samples that need them.
    pub fn columns(&self) -> impl Iterator<Item = SectionColumn<'a>> + use<'a> {
        let base = self.base;
        self.raw_columns().map(move |(k, bytes)| match k {
            kind::DEFINITIONS => SectionColumn::Definitions(DefinitionIter(bytes)),
            kind::FLOATS => SectionColumn::Floats(FloatColumn::read(bytes, base).expect("checked by Batch::parse")),
            kind::HISTOGRAMS | kind::FLOAT_HISTOGRAMS => SectionColumn::Histograms(histograms(k, bytes)),
            kind::EXEMPLARS => SectionColumn::Exemplars(ExemplarIter(bytes)),
            kind::METADATA => SectionColumn::Metadata(MetadataIter(bytes)),
            _ => unreachable!("Batch::parse refuses other kinds"),
        })
    }
}

pub(crate) fn histograms(k: u8, bytes: &[u8]) -> HistogramIter<'_> {
    HistogramIter { bytes, is_float: k == kind::FLOAT_HISTOGRAMS }
}

#[derive(Clone, Copy)]
pub struct Definition<'a> {
    pub id: SeriesId,
    pub labels: PackedLabels<'a>,
}

/// Iterates over [`SectionColumn::Definitions`].
#[derive(Clone, Debug)]
pub struct DefinitionIter<'a>(&'a [u8]);

impl<'a> Iterator for DefinitionIter<'a> {
    type Item = Definition<'a>;
    fn next(&mut self) -> Option<Definition<'a>> {
        let mut c = BatchCursor(self.0);
        let id = c.id()?;
        let packed = c.sized()?;
        self.0 = c.0;
        let labels = PackedLabels::trusted(packed);
        Some(Definition { id, labels })
    }
}

#[derive(Clone, Copy)]
pub struct ExemplarEntry<'a> {
    pub id: SeriesId,
    /// Timestamp in ms.
    pub timestamp: i64,
    /// The observed value.
    pub value: f64,
    pub labels: PackedLabels<'a>,
}

/// Iterates over [`SectionColumn::Exemplars`].
#[derive(Clone, Debug)]
pub struct ExemplarIter<'a>(&'a [u8]);

impl<'a> Iterator for ExemplarIter<'a> {
    type Item = ExemplarEntry<'a>;
    fn next(&mut self) -> Option<ExemplarEntry<'a>> {
        let mut c = BatchCursor(self.0);
        let id = c.id()?;
        let timestamp = i64::from_le_bytes(c.array()?);
        let value = f64::from_bits(c.u64()?);
        let labels = PackedLabels::trusted(c.sized()?);
        self.0 = c.0;
        Some(ExemplarEntry { id, timestamp, value, labels })
    }
}

/// Metadata of one metric family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataEntry {
    pub name: String,
    pub metadata: Metadata,
}

/// Iterates over [`SectionColumn::Metadata`].
#[derive(Clone, Debug)]
pub struct MetadataIter<'a>(&'a [u8]);

impl Iterator for MetadataIter<'_> {
    type Item = MetadataEntry;
    fn next(&mut self) -> Option<MetadataEntry> {
        let mut c = BatchCursor(self.0);
        let metric_type = MetricType::from_code(u64::from(c.u8()?));
        let mut text = || std::str::from_utf8(c.sized()?).ok().map(str::to_owned);
        let name = text()?;
        let help = text()?;
        let unit = text()?;
        self.0 = c.0;
        Some(MetadataEntry { name, metadata: Metadata { metric_type, help, unit } })
    }
}
