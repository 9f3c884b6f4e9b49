//! A translated request. The writer may walk it several times.

use model::{Exemplar, Metadata, MetricType, PackedLabels, SampleValue};
use storage::start_zeros::StartZeros;
use storage::{Appender, SampleSource};

use crate::error::Invalid;

/// Maximum number of errors that a response names.
const ERRORS_MAX: usize = 20;

/// The samples, exemplars and metadata of a request.
#[derive(Default)]
pub struct OtlpSamples<'a> {
    /// Packed labels and units. The series of a point share its labels, and the points of a metric its name.
    pub(crate) text: Vec<u8>,
    pub(crate) rows: Vec<OtlpSampleRow>,
    /// The exemplars, each with the index of its row, sorted by that index.
    pub(crate) exemplars: Vec<(usize, Exemplar)>,
    /// The rows with deltas that become totals, each with a hash of the bounds of its point.
    pub(crate) deltas: Vec<(usize, u64)>,
    pub(crate) families: Vec<FamilyParts<'a>>,
    pub(crate) zeros: Option<&'a StartZeros<'a>>,
    pub report: TranslationReport,
}

/// What was left out or is remarkable.
#[derive(Debug, Default)]
pub struct TranslationReport {
    /// Why points were left out: at most one text for each metric, and only the first ones.
    pub errors: Vec<String>,
    /// Points that were left out for these reasons.
    pub invalid_points: u64,
    /// Deltas that were left out because their total is newer.
    pub late_deltas: u64,
    /// The series of one of these.
    pub late_series: Option<model::Labels>,
    /// Label names that several attributes of a point became.
    pub name_collisions: u64,
    /// Histograms with a sum and without a count.
    pub sums_without_count: u64,
    /// Samples without type, help and unit.
    pub samples_without_metadata: u64,
}

impl TranslationReport {
    pub(crate) fn add_error(&mut self, error: &Invalid) {
        if self.errors.len() < ERRORS_MAX {
            self.errors.push(error.to_string());
        }
    }
}

/// The metadata of a metric.
#[derive(Clone, Copy, Debug, Hash)]
pub struct FamilyMetadata<'a> {
    name: &'a [u8],
    metric_type: MetricType,
    help: &'a [u8],
    unit: &'a [u8],
}

pub(crate) struct FamilyParts<'a> {
    pub(crate) name: TextSpan,
    pub(crate) metric_type: MetricType,
    pub(crate) help: &'a [u8],
    pub(crate) unit: TextSpan,
}

/// A part of [`OtlpSamples::text`].
#[derive(Clone, Copy, Default)]
pub(crate) struct TextSpan {
    start: u32,
    end: u32,
}

impl TextSpan {
    /// The part that `put` appends. `TranslationMemory` keeps the text below 4 GiB.
    pub(crate) fn appended(text: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) -> TextSpan {
        let start = text.len() as u32;
        put(text);
        TextSpan { start, end: text.len() as u32 }
    }

    pub(crate) fn len(self) -> usize {
        (self.end - self.start) as usize
    }

    #[inline]
    fn slice(self, text: &[u8]) -> &[u8] {
        &text[self.start as usize..self.end as usize]
    }
}

/// The labels of a point, as ascending offsets in [`OtlpSamples::text`].
#[derive(Clone, Copy)]
pub(crate) struct PointLabels {
    pub(crate) start: u32,
    /// Where the metric name belongs.
    pub(crate) name_at: u32,
    /// Where `le` or `quantile` belongs. It replaces an attribute of its name, which is between the two.
    pub(crate) before_bound: u32,
    pub(crate) after_bound: u32,
    pub(crate) end: u32,
}

pub(crate) struct OtlpSampleRow {
    pub(crate) labels: PointLabels,
    /// The packed label of the metric name.
    pub(crate) name: TextSpan,
    /// The packed label `le` or `quantile`, or nothing.
    pub(crate) bound: TextSpan,
    /// 0 if it is unknown.
    pub(crate) start_ms: i64,
    pub(crate) at_ms: i64,
    /// `None` if the sample was dropped.
    pub(crate) value: Option<SampleValue>,
}

impl OtlpSampleRow {
    /// Appends the packed labels of the series.
    #[inline]
    pub(crate) fn pack(&self, text: &[u8], out: &mut Vec<u8>) {
        let PointLabels { start, name_at, before_bound, after_bound, end } = self.labels;
        let mut put = |part: TextSpan| out.extend_from_slice(part.slice(text));
        put(TextSpan { start, end: name_at });
        put(self.name);
        if self.bound.len() == 0 {
            return put(TextSpan { start: name_at, end });
        }
        put(TextSpan { start: name_at, end: before_bound });
        put(self.bound);
        put(TextSpan { start: after_bound, end });
    }
}

impl<'a> OtlpSamples<'a> {
    /// The time of each sample.
    pub fn timestamps(&self) -> impl Iterator<Item = model::TimestampMs> {
        self.rows.iter().filter(|row| row.value.is_some()).map(|row| model::TimestampMs(row.at_ms))
    }

    /// Keeps the metadata for which `is_new` is true.
    pub fn retain_families(&mut self, mut is_new: impl FnMut(FamilyMetadata<'_>) -> bool) {
        self.families.retain(|parts| is_new(parts.resolve(&self.text)));
    }

    /// Adds zeros at the start times of series.
    pub fn add_zeros(&mut self, zeros: &'a StartZeros<'a>) {
        self.zeros = Some(zeros);
    }
}

impl FamilyParts<'_> {
    fn resolve<'t>(&'t self, text: &'t [u8]) -> FamilyMetadata<'t> {
        FamilyMetadata {
            name: self.name.slice(text),
            metric_type: self.metric_type,
            help: self.help,
            unit: self.unit.slice(text),
        }
    }
}

impl SampleSource for OtlpSamples<'_> {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        let mut zeros = self.zeros.map(StartZeros::walk);
        let mut exemplars = self.exemplars.iter().peekable();
        for (index, row) in self.rows.iter().enumerate() {
            let Some(value) = &row.value else { continue };
            let Some(id) = appender.packed_series(|out| row.pack(&self.text, out), check_labels, 1) else { continue };
            if let Some(zeros) = &mut zeros {
                zeros.add(appender, id, row.start_ms, row.at_ms, value);
            }
            match value {
                SampleValue::Float(value) => appender.sample(id, row.at_ms, *value),
                histogram => appender.histogram(id, row.at_ms, histogram.clone()),
            }
            while let Some((of, exemplar)) = exemplars.next_if(|(of, _)| *of <= index) {
                if *of == index {
                    let at_ms = exemplar.timestamp.map_or(row.at_ms, |at| at.0);
                    appender.exemplar(id, at_ms, exemplar.value, &exemplar.labels);
                }
            }
        }
        for parts in &self.families {
            let FamilyMetadata { name, metric_type, help, unit } = parts.resolve(&self.text);
            let [name, help, unit] = [name, help, unit].map(|text| String::from_utf8_lossy(text).into_owned());
            appender.metadata(&name, &Metadata { metric_type, help, unit });
        }
        Ok(())
    }
}

/// The translation has checked everything else.
fn check_labels(packed: &[u8]) -> Result<(), String> {
    PackedLabels::check(packed).map(drop).ok_or_else(|| "an attribute is not UTF-8".to_owned())
}
