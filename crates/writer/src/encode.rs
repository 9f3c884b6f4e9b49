//! Admission, and encoding of the admitted samples: one batch for each group that owns any of them, more if they do not
//! fit.

use std::collections::{BTreeMap, HashSet};

use batch::{BATCH_BYTES_MAX, BatchBuilder, BatchHeader, HISTOGRAM_BYTES_MAX, histogram_bytes_max};
use cluster::GroupId;
use model::{FloatHistogram, Histogram, Labels, Metadata, PartitionId, SampleValue, SeriesId, TenantId, TimestampMs};
use storage::{Appender, RejectReason, Rejection};

use crate::known::{SeenSeries, UnknownSeries};
use crate::late::{LateSamples, SampleTime};
use crate::routing::Routing;

/// A batch is finished at this length: whatever one more series adds still fits into [`BATCH_BYTES_MAX`].
const BATCH_BYTES_AIM: usize = BATCH_BYTES_MAX - LABELS_BYTES_MAX - (4 << 10);

/// Maximum size of the packed labels of one series.
pub(crate) const LABELS_BYTES_MAX: usize = 256 << 10;

const _: () = assert!(HISTOGRAM_BYTES_MAX <= LABELS_BYTES_MAX);

/// The time range in which samples are accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptedRange {
    /// Older samples are rejected.
    pub oldest: TimestampMs,
    /// Newer samples are rejected.
    pub newest: TimestampMs,
}

/// The unfinished batch of a group.
#[derive(Default)]
struct Open {
    builder: BatchBuilder,
    sample_count: u64,
    histogram_count: u64,
    defined: Vec<SeriesId>,
}

/// Buffers of a sink, reused from request to request to save allocations.
#[derive(Default)]
pub(crate) struct SinkBuffers {
    /// The unfinished batch of each group, indexed by its slot in the routing.
    open: Vec<Open>,
    /// The input of the series hash: the tenant, then packed labels.
    scratch: Vec<u8>,
    /// The series of the first pass.
    pub(crate) seen: SeenSeries,
}

impl SinkBuffers {
    /// Resizes for these groups and partitions, and removes what a malformed source left behind.
    fn clear(&mut self, routing: &Routing) {
        self.open.resize_with(routing.groups().len(), Open::default);
        for open in &mut self.open {
            open.builder.clear();
            open.sample_count = 0;
            open.histogram_count = 0;
            open.defined.clear();
        }
        self.scratch.clear();
        self.seen.clear(routing.partition_count);
    }
}

/// What a pass over the source encodes.
pub(crate) enum EncodePass {
    /// Samples, without definitions: assumes that replicas know all series, and records their ids.
    AssumeKnown,
    /// Samples, with definitions of these series after a check of their labels.
    DefineUnknown(UnknownSeries),
    /// Only definitions of these series, for the group of this slot.
    DefinitionsOnly(HashSet<SeriesId>, usize),
}

/// Encodes samples into batches.
///
/// The first pass over a source assumes that the replicas know all series. Only if some are unknown, a second pass adds
/// their definitions. So in the steady state no series is looked up by itself.
pub(crate) struct SampleSink<'a> {
    tenant: &'a TenantId,
    routing: &'a Routing,
    admission: AcceptedRange,
    pass: EncodePass,
    /// The writer's epoch when the pass began.
    epoch: u64,
    /// Whether remembered series need no lookup.
    remembered_are_known: bool,
    next_header: &'a mut dyn FnMut(GroupId) -> BatchHeader,
    open: Vec<Open>,
    seen: SeenSeries,
    finished: Vec<EncodedBatch>,
    rejections: BTreeMap<RejectReason, Rejection>,
    examples: BTreeMap<RejectReason, SeriesId>,
    exemplar_count: u64,
    /// The input of the series hash: the tenant, then packed labels.
    scratch: Vec<u8>,
    tenant_bytes: usize,
    /// The unknown series that was admitted last, as long as `scratch` has its labels.
    defined_now: Option<SeriesId>,
    /// The slot whose open batch has this definition.
    defined_in: Option<usize>,
    /// Series whose exemplars are dropped: rejected ones given by id, and unknown ones with only rejected samples.
    rejected: HashSet<SeriesId>,
    in_order_only: Vec<SampleTime>,
    /// Those of `in_order_only` that are left out.
    late: Option<&'a LateSamples>,
    late_count: u64,
    late_histogram_count: u64,
}

/// A batch that is ready to send.
pub(crate) struct EncodedBatch {
    pub(crate) header: BatchHeader,
    pub(crate) bytes: Vec<u8>,
    pub(crate) sample_count: u64,
    /// How many of the samples are histograms.
    pub(crate) histogram_count: u64,
    pub(crate) defined: Vec<SeriesId>,
}

/// The result of admission and encoding.
pub(crate) struct EncodedRequest {
    pub(crate) batches: Vec<EncodedBatch>,
    pub(crate) rejections: Vec<Rejection>,
    /// The series of the examples in `rejections`, where these do not name it.
    pub(crate) examples: BTreeMap<RejectReason, SeriesId>,
    pub(crate) exemplar_count: u64,
    /// How many of the requested definitions the source did not have.
    pub(crate) undefined: usize,
    /// The staleness markers and start zeros.
    pub(crate) in_order_only: Vec<SampleTime>,
    /// How many of those were left out, and how many of these are histograms.
    pub(crate) late_count: u64,
    pub(crate) late_histogram_count: u64,
}

impl Appender for SampleSink<'_> {
    fn begin_unit(&mut self, bytes_max: usize) {
        self.defined_now = None;
        for slot in 0..self.open.len() {
            if self.open[slot].builder.byte_len_max() + bytes_max > BATCH_BYTES_AIM {
                self.close(slot);
            }
        }
    }

    fn last_written_at(&mut self, epoch: Option<u64>) {
        self.remembered_are_known = epoch == Some(self.epoch);
    }

    fn series(&mut self, labels: &Labels, sample_count: u64) -> Option<SeriesId> {
        let id = self.hash(|scratch| scratch.extend_from_slice(labels.as_packed()));
        if self.is_assumed_known(id) {
            return Some(id);
        }
        self.admit_unknown(id, sample_count)
    }

    fn packed_series(
        &mut self,
        write_packed: impl FnOnce(&mut Vec<u8>),
        check: impl FnOnce(&[u8]) -> Result<(), String>,
        sample_count: u64,
    ) -> Option<SeriesId> {
        let id = self.hash(write_packed);
        if self.is_assumed_known(id) {
            return Some(id);
        }
        if !self.is_wanted(id) {
            return None;
        }
        if let Err(why) = check(&self.scratch[self.tenant_bytes..]) {
            self.reject(RejectReason::InvalidLabels, sample_count, || why);
            return None;
        }
        self.admit_unknown(id, sample_count)
    }

    #[inline]
    fn known_series(
        &mut self,
        id: SeriesId,
        labels: impl FnOnce() -> Option<Labels>,
        sample_count: u64,
    ) -> Option<SeriesId> {
        if self.is_assumed_known(id) {
            return Some(id);
        }
        if !self.is_wanted(id) {
            return None;
        }
        let labels = labels().filter(|l| self.hash(|scratch| scratch.extend_from_slice(l.as_packed())) == id);
        let admitted = labels.and_then(|_| self.admit_unknown(id, sample_count));
        if admitted.is_none() {
            self.rejected.insert(id);
        }
        admitted
    }

    #[inline]
    fn remembered_series(
        &mut self,
        id: SeriesId,
        labels: impl FnOnce() -> Option<Labels>,
        sample_count: u64,
    ) -> Option<SeriesId> {
        if self.remembered_are_known && matches!(self.pass, EncodePass::AssumeKnown) {
            return Some(id);
        }
        self.known_series(id, labels, sample_count)
    }

    #[inline]
    fn sample(&mut self, id: SeriesId, timestamp: i64, value: f64) {
        if timestamp < self.admission.oldest.0 || timestamp > self.admission.newest.0 {
            self.reject_time(id, timestamp);
            return;
        }
        if SampleValue::Float(value).is_stale() && self.is_late(id, timestamp, false) {
            return;
        }
        let (slot, partition) = self.prepare_batch(id, timestamp);
        let open = &mut self.open[slot];
        open.builder.push(partition, id, timestamp, value);
        open.sample_count += 1;
    }

    fn histogram(&mut self, id: SeriesId, timestamp: i64, mut value: SampleValue) {
        if timestamp < self.admission.oldest.0 || timestamp > self.admission.newest.0 {
            self.reject_time(id, timestamp);
            return;
        }
        let stale = value.is_stale();
        let valid = match &mut value {
            SampleValue::Float(v) => return self.sample(id, timestamp, *v),
            SampleValue::Histogram(h) if stale => {
                **h = Histogram::stale();
                Ok(())
            }
            SampleValue::FloatHistogram(h) if stale => {
                **h = FloatHistogram { sum: model::stale_nan(), ..FloatHistogram::default() };
                Ok(())
            }
            SampleValue::Histogram(h) => h.normalize(),
            SampleValue::FloatHistogram(h) => h.normalize(),
        };
        if let Err(why) = valid {
            self.reject_sample(id, RejectReason::InvalidHistogram, || why.to_string());
            return;
        }
        if stale && self.is_late(id, timestamp, true) {
            return;
        }
        let bytes = histogram_bytes_max(&value);
        if bytes > HISTOGRAM_BYTES_MAX {
            let why = || format!("a histogram of {bytes} bytes is longer than {HISTOGRAM_BYTES_MAX}");
            self.reject_sample(id, RejectReason::InvalidHistogram, why);
            return;
        }
        let (slot, partition) = self.prepare_batch(id, timestamp);
        let open = &mut self.open[slot];
        open.builder.value(partition, id, timestamp, &value);
        open.sample_count += 1;
        open.histogram_count += 1;
    }

    fn start_zero(&mut self, id: SeriesId, timestamp: i64, zero: SampleValue) {
        if !self.is_late(id, timestamp, !matches!(zero, SampleValue::Float(_))) {
            self.histogram(id, timestamp, zero);
        }
    }

    fn exemplar(&mut self, id: SeriesId, timestamp: i64, value: f64, labels: &Labels) {
        let is_accepted = timestamp <= self.admission.newest.0 && labels.as_packed().len() <= LABELS_BYTES_MAX;
        if !is_accepted || !self.wants_samples() || self.rejected.contains(&id) {
            return;
        }
        let (slot, partition) = self.prepare_batch(id, timestamp);
        self.open[slot].builder.exemplar(partition, id, timestamp, value, labels);
        self.exemplar_count += 1;
    }

    fn metadata(&mut self, name: &str, metadata: &Metadata) {
        let bytes = name.len() + metadata.help.len() + metadata.unit.len();
        if bytes > LABELS_BYTES_MAX || !self.wants_samples() {
            return;
        }
        // All writers must choose the same partition: that of the series with this name and no other label.
        let labels = Labels::from_pairs([(model::METRIC_NAME, name)]).unwrap_or_default();
        let id = SeriesId::compute(self.tenant, &labels, &mut Vec::new());
        let (slot, partition) = self.prepare_batch(id, i64::MAX);
        self.open[slot].builder.metadata(partition, name, metadata);
    }

    fn reject(&mut self, reason: RejectReason, sample_count: u64, example: impl FnOnce() -> String) {
        let entry = self.rejections.entry(reason);
        entry.or_insert_with(|| Rejection::new(reason, 0, example())).sample_count += sample_count;
    }
}

impl<'a> SampleSink<'a> {
    pub(crate) fn new(
        tenant: &'a TenantId,
        routing: &'a Routing,
        admission: AcceptedRange,
        pass: EncodePass,
        epoch: u64,
        next_header: &'a mut dyn FnMut(GroupId) -> BatchHeader,
        mut buffers: SinkBuffers,
    ) -> SampleSink<'a> {
        buffers.clear(routing);
        let SinkBuffers { open, mut scratch, seen } = buffers;
        SeriesId::put_tenant(tenant, &mut scratch);
        SampleSink {
            tenant,
            routing,
            admission,
            pass,
            epoch,
            remembered_are_known: false,
            next_header,
            open,
            seen,
            finished: Vec::new(),
            rejections: BTreeMap::new(),
            examples: BTreeMap::new(),
            exemplar_count: 0,
            tenant_bytes: scratch.len(),
            scratch,
            defined_now: None,
            defined_in: None,
            rejected: HashSet::new(),
            in_order_only: Vec::new(),
            late: None,
            late_count: 0,
            late_histogram_count: 0,
        }
    }

    pub(crate) fn without(self, late: &'a LateSamples) -> SampleSink<'a> {
        SampleSink { late: Some(late), ..self }
    }

    /// Records a sample that is right only in order. Returns whether it is left out.
    #[cold]
    fn is_late(&mut self, id: SeriesId, timestamp: i64, is_histogram: bool) -> bool {
        let sample = (id, TimestampMs(timestamp));
        let is_late = self.late.is_some_and(|late| late.contains(&sample));
        if is_late {
            self.note_rejected_sample(id);
            self.late_count += 1;
            self.late_histogram_count += u64::from(is_histogram);
        } else {
            self.in_order_only.push(sample);
        }
        is_late
    }

    #[inline]
    fn hash(&mut self, write_packed: impl FnOnce(&mut Vec<u8>)) -> SeriesId {
        self.defined_now = None;
        self.scratch.truncate(self.tenant_bytes);
        write_packed(&mut self.scratch);
        SeriesId::from_packed(&self.scratch)
    }

    #[inline]
    fn is_assumed_known(&mut self, id: SeriesId) -> bool {
        match &self.pass {
            EncodePass::AssumeKnown => {
                self.seen.push(id);
                true
            }
            EncodePass::DefineUnknown(unknown) => !unknown.contains(id),
            EncodePass::DefinitionsOnly(..) => false,
        }
    }

    /// Whether this pass defines an unknown series.
    fn is_wanted(&self, id: SeriesId) -> bool {
        match &self.pass {
            EncodePass::AssumeKnown | EncodePass::DefineUnknown(_) => true,
            EncodePass::DefinitionsOnly(wanted, _) => wanted.contains(&id),
        }
    }

    /// Admits the series whose packed labels are in `scratch`.
    fn admit_unknown(&mut self, id: SeriesId, sample_count: u64) -> Option<SeriesId> {
        let packed_bytes = self.scratch.len() - self.tenant_bytes;
        if packed_bytes > LABELS_BYTES_MAX {
            if !self.rejections.contains_key(&RejectReason::InvalidLabels) {
                self.examples.insert(RejectReason::InvalidLabels, id);
            }
            let why = || format!("labels of {packed_bytes} bytes are longer than {LABELS_BYTES_MAX}");
            self.reject(RejectReason::InvalidLabels, sample_count, why);
            return None;
        }
        if let EncodePass::DefinitionsOnly(wanted, _) = &mut self.pass
            && !wanted.remove(&id)
        {
            return None;
        }
        (self.defined_now, self.defined_in) = (Some(id), None);
        // Other passes define the series with its first accepted sample, so that rejected samples create no series.
        if let EncodePass::DefinitionsOnly(_, slot) = self.pass {
            self.ensure_capacity_in(slot, id);
        }
        self.wants_samples().then_some(id)
    }

    fn define(&mut self, slot: usize, id: SeriesId) {
        let partition = id.partition(self.routing.partition_count);
        let open = &mut self.open[slot];
        open.builder.define(partition, id, &self.scratch[self.tenant_bytes..]);
        open.defined.push(id);
        self.defined_in = Some(slot);
        if !self.rejected.is_empty() {
            self.rejected.remove(&id);
        }
    }

    /// Keeps an exemplar from creating a series that has no accepted sample.
    fn note_rejected_sample(&mut self, id: SeriesId) {
        if self.defined_now == Some(id) && self.defined_in.is_none() {
            self.rejected.insert(id);
        }
    }

    fn wants_samples(&self) -> bool {
        !matches!(self.pass, EncodePass::DefinitionsOnly(..))
    }

    #[cold]
    fn reject_sample(&mut self, id: SeriesId, reason: RejectReason, example: impl FnOnce() -> String) {
        self.note_rejected_sample(id);
        self.examples.entry(reason).or_insert(id);
        self.reject(reason, 1, example);
    }

    #[cold]
    fn reject_time(&mut self, id: SeriesId, timestamp: i64) {
        let AcceptedRange { oldest, newest } = self.admission;
        let at = TimestampMs(timestamp);
        let date = model::date::format;
        if timestamp < oldest.0 {
            self.reject_sample(id, RejectReason::TooOld, || {
                format!("sample at {} is older than {}", date(at), date(oldest))
            });
        } else {
            let why =
                || format!("sample at {} is more than 10 minutes ahead of the clock, after {}", date(at), date(newest));
            self.reject_sample(id, RejectReason::TooFarInFuture, why);
        }
    }

    /// Prepares the batch of the group that owns the series at this time.
    #[inline]
    fn prepare_batch(&mut self, id: SeriesId, timestamp: i64) -> (usize, PartitionId) {
        let partition = id.partition(self.routing.partition_count);
        let slot = self.routing.slot(partition, timestamp);
        self.ensure_capacity_in(slot, id);
        (slot, partition)
    }

    /// Finishes the open batch of a group if the next item might not fit. A series that is new to the writer is defined
    /// in each batch that has samples of it, since replicas can receive each batch without the others.
    #[inline]
    fn ensure_capacity_in(&mut self, slot: usize, id: SeriesId) {
        if self.open[slot].builder.byte_len_max() >= BATCH_BYTES_AIM {
            self.close(slot);
        }
        if self.defined_now == Some(id) && self.defined_in != Some(slot) {
            self.define(slot, id);
        }
    }

    fn close(&mut self, slot: usize) {
        let open = &mut self.open[slot];
        if open.builder.is_empty() {
            return;
        }
        self.defined_in = self.defined_in.filter(|defined_in| *defined_in != slot);
        let header = (self.next_header)(self.routing.groups()[slot]);
        let mut bytes = Vec::with_capacity(open.builder.byte_len_max());
        open.builder.finish(header, self.tenant, &mut bytes);
        let sample_count = std::mem::take(&mut open.sample_count);
        let defined = std::mem::take(&mut open.defined);
        let histogram_count = std::mem::take(&mut open.histogram_count);
        self.finished.push(EncodedBatch { header, bytes, sample_count, histogram_count, defined });
    }

    pub(crate) fn finish(mut self) -> (EncodedRequest, SinkBuffers) {
        (0..self.open.len()).for_each(|slot| self.close(slot));
        let encoded = EncodedRequest {
            batches: self.finished,
            rejections: self.rejections.into_values().collect(),
            examples: self.examples,
            exemplar_count: self.exemplar_count,
            undefined: if let EncodePass::DefinitionsOnly(wanted, _) = &self.pass { wanted.len() } else { 0 },
            in_order_only: self.in_order_only,
            late_count: self.late_count,
            late_histogram_count: self.late_histogram_count,
        };
        (encoded, SinkBuffers { open: self.open, scratch: self.scratch, seen: self.seen })
    }
}
