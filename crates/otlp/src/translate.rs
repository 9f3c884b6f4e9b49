//! From resources, scopes, metrics and points to samples.

use std::hash::BuildHasher;
use std::mem;

use config::OtlpConfig;
use foldhash::quality::FixedState;
use model::{
    CounterResetHint, DurationMs, Exemplar, Histogram, METRIC_NAME, MetricType, SampleValue, TimeRange, TimestampMs,
    stale_nan,
};

use crate::attributes::{check_length, put_formatted};
use crate::error::{Excerpt, Invalid, TranslationError};
use crate::labels::{self, OwnLabels, SharedLabels, Winner, is_identifying, put_label};
use crate::message::{self, Metric, MetricDataKind, Point, Temporality, each};
use crate::names::MetricNaming;
use crate::samples::{FamilyParts, OtlpSampleRow, OtlpSamples, PointLabels, TextSpan};
use crate::{RequestError, TranslationMemory, buckets};

/// The memory of a sample without its labels: its row, and its place in a batch.
const SAMPLE_BYTES: usize = size_of::<OtlpSampleRow>() + 48;
/// The memory of an exemplar or a family without its texts.
const ITEM_BYTES: usize = 96;
const TARGET_INFO: &str = "target_info";

/// What happens to metrics whose points are changes since the last point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Deltas {
    #[default]
    Rejected,
    /// They are stored as they are (`otlp-native-delta-ingestion`).
    Stored,
    /// [`DeltaTotals`](crate::DeltaTotals) adds them up (`otlp-deltatocumulative`).
    Summed,
}

#[derive(Clone, Copy)]
pub struct TranslationSettings<'a> {
    pub config: &'a OtlpConfig,
    pub deltas: Deltas,
    /// Whether series get `__type__` and `__unit__`.
    pub type_and_unit_labels: bool,
    /// The lookback of queries. `target_info` gets two samples in this time.
    pub lookback: DurationMs,
    /// The times that the writer accepts.
    pub accepted: TimeRange,
}

/// Translates an `ExportMetricsServiceRequest`.
pub fn translate<'a>(
    message: &'a [u8],
    settings: TranslationSettings<'_>,
    memory: &mut TranslationMemory<'_>,
) -> Result<OtlpSamples<'a>, RequestError> {
    let mut translation = Translation {
        settings,
        memory,
        samples: OtlpSamples::default(),
        names: MetricNaming::default(),
        own: OwnLabels::default(),
        bounds: Default::default(),
        times: None,
    };
    let mut point = Point::default();
    each(message, 1, |resource| {
        let result = translation.resource(resource, &mut point);
        translation.report(result)
    })?;
    translation.samples.report.name_collisions = translation.own.collisions.len() as u64;
    Ok(translation.samples)
}

struct Translation<'a, 's, 'r> {
    settings: TranslationSettings<'s>,
    memory: &'s mut TranslationMemory<'r>,
    samples: OtlpSamples<'a>,
    names: MetricNaming,
    own: OwnLabels<'a>,
    /// The labels for the last bounds and the last quantiles, each with the bits of its number. Most points have the
    /// same ones.
    bounds: [Vec<(u64, TextSpan)>; 2],
    /// The first and last accepted time of the current resource.
    times: Option<(i64, i64)>,
}

/// What the points of a metric share.
#[derive(Clone, Copy)]
struct Stream {
    kind: MetricDataKind,
    /// Whether its points become several series.
    is_classic: bool,
    temporality: Temporality,
    /// The packed label of the name, and those with the suffixes `_sum`, `_count` and `_bucket`.
    names: [TextSpan; 4],
}

impl<'a> Translation<'a, '_, '_> {
    /// Reports an invalid part of the request, and goes on.
    fn report(&mut self, result: Result<(), TranslationError>) -> Result<(), RequestError> {
        match result {
            Ok(()) => {}
            Err(TranslationError::Invalid(error)) => self.samples.report.add_error(&error),
            Err(TranslationError::Request(error)) => return Err(error),
        }
        Ok(())
    }

    fn resource(&mut self, message: &'a [u8], point: &mut Point<'a>) -> Result<(), TranslationError> {
        let attributes = message::attributes(message::field(message, 1)?, 1)?;
        let identity = SharedLabels::identity(&attributes)?;
        let mut shared = identity.with_promoted(&attributes, self.settings.config)?;
        self.times = None;
        each(message, 2, |scope| {
            let result = self.scope(scope, &mut shared, point);
            self.report(result)
        })?;
        self.target_info(attributes, &identity)
    }

    fn scope(
        &mut self,
        message: &'a [u8],
        shared: &mut SharedLabels,
        point: &mut Point<'a>,
    ) -> Result<(), TranslationError> {
        let mut with_scope = None;
        if self.settings.config.promotes_scope {
            let scope = message::field(message, 1)?;
            if !message::field(scope, 1)?.is_empty() {
                self.memory.take(shared.bytes())?;
                with_scope = Some(shared.with_scope(scope, message::field(message, 3)?, self.settings.config)?);
            }
        }
        let shared = with_scope.as_mut().unwrap_or(shared);
        Ok(each(message, 2, |metric| {
            let result = self.metric(&Metric::read(metric)?, shared, point);
            self.report(result)
        })?)
    }

    /// Returns the first error, after all points were tried.
    fn metric(
        &mut self,
        metric: &Metric<'a>,
        shared: &mut SharedLabels,
        point: &mut Point<'a>,
    ) -> Result<(), TranslationError> {
        let stream = self.stream(metric).inspect_err(|_| self.samples.report.invalid_points += metric.point_count)?;
        let metric_type = self.metric_type(metric);
        if self.settings.type_and_unit_labels {
            let type_name = if metric_type == MetricType::Unknown { "" } else { metric_type.as_str() };
            for (name, value) in [(b"__type__", type_name), (b"__unit__", self.names.unit_label())] {
                shared.set(name, value.into(), if value.is_empty() { Winner::Attribute } else { Winner::Shared });
            }
        }
        let rows_before = self.samples.rows.len();
        let mut first_error = None;
        each(metric.points, 1, |message| {
            let rows_before = self.samples.rows.len();
            match point.read(stream.kind, message).and_then(|()| self.point(stream, point, shared)) {
                Ok(()) => {}
                Err(TranslationError::Invalid(error)) => {
                    self.samples.report.invalid_points += u64::from(self.samples.rows.len() == rows_before);
                    first_error.get_or_insert(error);
                }
                Err(TranslationError::Request(error)) => return Err(error),
            }
            Ok(())
        })?;
        let row_count = (self.samples.rows.len() - rows_before) as u64;
        if metric_type == MetricType::Unknown && metric.description.is_empty() && self.names.unit.is_empty() {
            self.samples.report.samples_without_metadata += row_count;
        } else if row_count > 0 {
            self.family(metric_type, metric.description)?;
        }
        first_error.map_or(Ok(()), |error| Err(TranslationError::Invalid(error)))
    }

    /// Checks a metric and translates its names.
    fn stream(&mut self, metric: &Metric<'a>) -> Result<Stream, TranslationError> {
        let name = || Excerpt::new(metric.name);
        let kind = metric.kind.ok_or_else(|| Invalid::NoType(name()))?;
        match (metric.temporality, self.settings.deltas) {
            (Temporality::Cumulative, _) | (Temporality::Delta, Deltas::Stored | Deltas::Summed) => {}
            (Temporality::Unspecified, _) | (Temporality::Delta, Deltas::Rejected) => {
                return Err(Invalid::Temporality(name()).into());
            }
        }
        check_length(metric.name.len() + metric.unit.len())?;
        self.names.translate(metric, self.settings.config)?;
        if metric.point_count == 0 {
            return Err(Invalid::NoPoints(name()).into());
        }
        let is_classic = kind == MetricDataKind::Summary
            || kind == MetricDataKind::Histogram && !self.settings.config.custom_buckets;
        let mut names = [TextSpan::default(); 4];
        for (part, suffix) in names.iter_mut().zip(["", "_sum", "_count", "_bucket"]) {
            if is_classic || suffix.is_empty() {
                *part = self.name_label(suffix)?;
            }
        }
        Ok(Stream { kind, is_classic, temporality: metric.temporality, names })
    }

    fn metric_type(&self, metric: &Metric<'_>) -> MetricType {
        match metric.kind {
            _ if metric.temporality == Temporality::Delta && self.settings.deltas == Deltas::Stored => {
                MetricType::Unknown
            }
            Some(MetricDataKind::Sum) if metric.is_monotonic => MetricType::Counter,
            Some(MetricDataKind::Sum | MetricDataKind::Gauge) => MetricType::Gauge,
            Some(MetricDataKind::Histogram | MetricDataKind::Exponential) => MetricType::Histogram,
            Some(MetricDataKind::Summary) => MetricType::Summary,
            None => MetricType::Unknown,
        }
    }

    /// Packs the current name with a suffix.
    fn name_label(&mut self, suffix: &str) -> Result<TextSpan, RequestError> {
        let name = &mut self.names.name;
        let len = suffix.len();
        name.push_str(suffix);
        let part =
            TextSpan::appended(&mut self.samples.text, |out| put_label(out, METRIC_NAME.as_bytes(), name.as_bytes()));
        name.truncate(name.len() - len);
        self.memory.take(part.len()).map(|()| part)
    }

    /// Adds metadata with the current name and unit.
    fn family(&mut self, metric_type: MetricType, help: &'a [u8]) -> Result<(), RequestError> {
        let [name, unit] = [&self.names.name, &self.names.unit]
            .map(|text| TextSpan::appended(&mut self.samples.text, |out| out.extend_from_slice(text.as_bytes())));
        self.samples.families.push(FamilyParts { name, metric_type, help, unit });
        self.memory.take(ITEM_BYTES + 2 * (name.len() + unit.len()) + help.len())
    }

    fn point(&mut self, stream: Stream, point: &Point<'a>, shared: &SharedLabels) -> Result<(), TranslationError> {
        let histogram = match stream.kind {
            MetricDataKind::Exponential => Some(self.native(buckets::exponential(&point.values)?, stream, point)?),
            MetricDataKind::Histogram if !stream.is_classic => {
                Some(self.native(buckets::custom(point)?, stream, point)?)
            }
            MetricDataKind::Gauge | MetricDataKind::Sum if point.values.number.is_none() && !point.values.is_stale => {
                return Err(Invalid::NoValue(Excerpt::new(self.names.name.as_bytes())).into());
            }
            MetricDataKind::Gauge | MetricDataKind::Sum | MetricDataKind::Histogram | MetricDataKind::Summary => None,
        };
        self.own.read(&point.attributes, self.settings.config)?;
        let bound = stream.is_classic.then_some(bound_name(stream.kind));
        let labels = self.pack(shared, bound)?;
        let at_ms = point.values.at_ms;
        if self.settings.accepted.contains(TimestampMs(at_ms)) {
            let (first, last) = self.times.unwrap_or((at_ms, at_ms));
            self.times = Some((first.min(at_ms), last.max(at_ms)));
        }
        let first_row = self.samples.rows.len();
        // A sample is stored even if its exemplars are not.
        let (exemplars, result) = match self.exemplars(point) {
            Ok(exemplars) => (exemplars, Ok(())),
            Err(fault) => (Vec::new(), Err(fault)),
        };
        if stream.is_classic {
            self.classic(stream, point, labels, exemplars)?;
        } else {
            let value = histogram.unwrap_or_else(|| float(point, point.values.number.unwrap_or_default()));
            self.row(point, labels, stream.names[0], TextSpan::default(), value)?;
            self.samples.exemplars.extend(exemplars.into_iter().map(|exemplar| (first_row, exemplar)));
        }
        if stream.temporality == Temporality::Delta && self.settings.deltas == Deltas::Summed {
            let layout = FixedState::default().hash_one((stream.kind as u8, &point.bounds));
            self.samples.deltas.extend((first_row..self.samples.rows.len()).map(|row| (row, layout)));
        }
        result
    }

    fn pack(&mut self, shared: &SharedLabels, bound: Option<&[u8]>) -> Result<PointLabels, RequestError> {
        let labels = self.own.pack(shared, bound, &mut self.samples.text);
        // Empty labels take no memory, but time.
        self.memory.take((labels.end - labels.start) as usize + shared.len()).map(|()| labels)
    }

    fn exemplars(&mut self, point: &Point<'a>) -> Result<Vec<Exemplar>, TranslationError> {
        let mut exemplars = Vec::new();
        for message in &point.exemplars {
            let exemplar = labels::exemplar(message)?;
            self.memory.take(ITEM_BYTES + 2 * exemplar.labels.as_packed().len())?;
            exemplars.push(exemplar);
        }
        Ok(exemplars)
    }

    fn native(
        &mut self,
        mut histogram: Histogram,
        stream: Stream,
        point: &Point<'a>,
    ) -> Result<SampleValue, TranslationError> {
        if point.values.is_stale {
            return Ok(SampleValue::Histogram(Box::new(Histogram::stale())));
        }
        if stream.temporality == Temporality::Delta && self.settings.deltas == Deltas::Stored {
            histogram.counter_reset_hint = CounterResetHint::Gauge;
        }
        histogram.normalize().map_err(Invalid::from)?;
        self.samples.report.sums_without_count += u64::from(histogram.count == 0 && histogram.sum != 0.0);
        self.memory.take(2 * buckets::bytes(&histogram))?;
        Ok(SampleValue::Histogram(Box::new(histogram)))
    }

    /// Adds the series of a classic histogram or a summary.
    fn classic(
        &mut self,
        stream: Stream,
        point: &Point<'a>,
        labels: PointLabels,
        exemplars: Vec<Exemplar>,
    ) -> Result<(), RequestError> {
        let [plain, sum, count, bucket] = stream.names;
        let values = &point.values;
        if values.sum.is_some() || stream.kind == MetricDataKind::Summary {
            self.row(point, labels, sum, TextSpan::default(), float(point, values.sum.unwrap_or(0.0)))?;
        }
        self.row(point, labels, count, TextSpan::default(), float(point, values.count as f64))?;
        if stream.kind == MetricDataKind::Summary {
            for (index, (quantile, value)) in point.quantiles.iter().enumerate() {
                let bound = self.bound_label(MetricDataKind::Summary, index, *quantile);
                self.row(point, labels, plain, bound, float(point, *value))?;
            }
            return Ok(());
        }
        let mut below = 0u64;
        let finite = point.bounds.iter().zip(&point.bucket_counts).map(|(bound, count)| {
            below = below.wrapping_add(*count);
            (f64::from_bits(*bound), below)
        });
        let mut exemplars = exemplars.into_iter().peekable();
        for (index, (upper, count)) in finite.chain([(f64::INFINITY, values.count)]).enumerate() {
            let row = self.samples.rows.len();
            // As Prometheus: an exemplar that is not in the order of values stays in the bucket of the one before, and
            // is dropped unless it is newer.
            while let Some(exemplar) = exemplars.next_if(|exemplar| exemplar.value <= upper || exemplar.value.is_nan())
            {
                let order = |exemplar: &Exemplar| (exemplar.timestamp, exemplar.value);
                let before = self.samples.exemplars.last().filter(|(of, _)| *of == row);
                if before.is_none_or(|(_, before)| order(before) <= order(&exemplar)) {
                    self.samples.exemplars.push((row, exemplar));
                }
            }
            let bound = self.bound_label(MetricDataKind::Histogram, index, upper);
            self.row(point, labels, bucket, bound, float(point, count as f64))?;
        }
        Ok(())
    }

    /// The packed label `le` or `quantile`. Indices of one point count up from 0.
    #[inline]
    fn bound_label(&mut self, kind: MetricDataKind, index: usize, bound: f64) -> TextSpan {
        let known = &mut self.bounds[usize::from(kind == MetricDataKind::Summary)];
        if let Some((_, part)) = known.get(index).filter(|(bits, _)| *bits == bound.to_bits()) {
            return *part;
        }
        let mut value = Vec::new();
        match bound {
            f64::INFINITY => value.extend_from_slice(b"+Inf"),
            f64::NEG_INFINITY => value.extend_from_slice(b"-Inf"),
            _ => put_formatted(&mut value, format_args!("{bound}")),
        }
        let part = TextSpan::appended(&mut self.samples.text, |out| put_label(out, bound_name(kind), &value));
        known.truncate(index);
        known.push((bound.to_bits(), part));
        part
    }

    #[inline]
    fn row(
        &mut self,
        point: &Point<'_>,
        labels: PointLabels,
        name: TextSpan,
        bound: TextSpan,
        value: SampleValue,
    ) -> Result<(), RequestError> {
        // If the series is new, a batch has its labels.
        self.memory.take(SAMPLE_BYTES + (labels.end - labels.start) as usize + name.len() + 2 * bound.len())?;
        let start_ms = point.values.start_ms;
        let at_ms = point.values.at_ms;
        self.samples.rows.push(OtlpSampleRow { labels, name, bound, start_ms, at_ms, value: Some(value) });
        Ok(())
    }

    /// Adds the series with the attributes of a resource, if it has an identity and further attributes.
    fn target_info(&mut self, mut attributes: Vec<&'a [u8]>, identity: &SharedLabels) -> Result<(), TranslationError> {
        let Some((first, last)) = mem::take(&mut self.times) else { return Ok(()) };
        if attributes.iter().all(|attribute| is_identifying(attribute)) {
            return Ok(());
        }
        if !self.settings.config.keeps_identifying {
            attributes.retain(|attribute| !is_identifying(attribute));
        }
        self.own.read(&attributes, self.settings.config)?;
        if identity.len() == 0 && !self.own.has(b"job") && !self.own.has(b"instance") {
            return Ok(());
        }
        let labels = self.pack(identity, None)?;
        TARGET_INFO.clone_into(&mut self.names.name);
        self.names.unit.clear();
        let name = self.name_label("")?;
        let step = usize::try_from(self.settings.lookback.0 / 2).unwrap_or(0).max(1);
        let mut point = Point::default();
        for at_ms in (first..last).step_by(step).chain([last]) {
            point.values.at_ms = at_ms;
            self.row(&point, labels, name, TextSpan::default(), SampleValue::Float(1.0))?;
        }
        Ok(self.family(MetricType::Gauge, b"Target metadata")?)
    }
}

fn bound_name(kind: MetricDataKind) -> &'static [u8] {
    if kind == MetricDataKind::Summary { b"quantile" } else { b"le" }
}

fn float(point: &Point<'_>, value: f64) -> SampleValue {
    SampleValue::Float(if point.values.is_stale { stale_nan() } else { value })
}
