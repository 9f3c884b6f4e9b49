//! Finds the series of rejected samples. Encoding keeps only ids, so the request is read again.

use std::collections::BTreeMap;

use model::{Labels, Metadata, PackedLabels, SampleValue, SeriesId, TenantId, TimestampMs};
use storage::{Appender, RejectReason, Rejection, SampleSource};

/// Sets the series of each rejection that has an id in `ids`. Replicas do not say which samples belong to a closed
/// range; the oldest one from `admitted_from` on stands for them.
pub(crate) fn name_series(
    rejections: &mut [Rejection],
    mut ids: BTreeMap<RejectReason, SeriesId>,
    tenant: &TenantId,
    source: &(impl SampleSource + ?Sized),
    admitted_from: TimestampMs,
) {
    if rejections.iter().any(|rejection| rejection.reason == RejectReason::Closed) {
        ids.extend(oldest_sample(tenant, source, admitted_from).map(|(_, id)| (RejectReason::Closed, id)));
    }
    if ids.is_empty() {
        return;
    }
    let found = Finder::walk(tenant, source, ids.values().copied().collect(), admitted_from).found;
    for rejection in rejections {
        let labels = found.iter().find(|(id, _)| Some(id) == ids.get(&rejection.reason));
        rejection.series = labels.map(|(_, labels)| labels.clone());
    }
}

/// The oldest sample from `from` on.
pub(crate) fn oldest_sample(
    tenant: &TenantId,
    source: &(impl SampleSource + ?Sized),
    from: TimestampMs,
) -> Option<(TimestampMs, SeriesId)> {
    Finder::walk(tenant, source, Vec::new(), from).oldest
}

struct Finder {
    /// The input of the series hash: the tenant, then packed labels.
    scratch: Vec<u8>,
    tenant_bytes: usize,
    wanted: Vec<SeriesId>,
    found: Vec<(SeriesId, Labels)>,
    from: TimestampMs,
    oldest: Option<(TimestampMs, SeriesId)>,
}

impl Finder {
    fn walk(
        tenant: &TenantId,
        source: &(impl SampleSource + ?Sized),
        wanted: Vec<SeriesId>,
        from: TimestampMs,
    ) -> Finder {
        let mut scratch = Vec::new();
        SeriesId::put_tenant(tenant, &mut scratch);
        let mut finder = Finder { tenant_bytes: scratch.len(), scratch, wanted, found: Vec::new(), from, oldest: None };
        // The source has been read without an error before.
        source.walk(&mut finder).ok();
        finder
    }

    fn take_wanted(&mut self, id: SeriesId) -> bool {
        let count = self.wanted.len();
        self.wanted.retain(|wanted| *wanted != id);
        self.wanted.len() < count
    }
}

impl Appender for Finder {
    fn begin_unit(&mut self, _: usize) {}

    fn last_written_at(&mut self, _: Option<u64>) {}

    fn series(&mut self, labels: &Labels, sample_count: u64) -> Option<SeriesId> {
        self.packed_series(|out| out.extend_from_slice(labels.as_packed()), |_| Ok(()), sample_count)
    }

    fn packed_series(
        &mut self,
        write_packed: impl FnOnce(&mut Vec<u8>),
        _: impl FnOnce(&[u8]) -> Result<(), String>,
        _: u64,
    ) -> Option<SeriesId> {
        self.scratch.truncate(self.tenant_bytes);
        write_packed(&mut self.scratch);
        let id = SeriesId::from_packed(&self.scratch);
        if self.take_wanted(id) {
            self.found.push((id, PackedLabels::check(&self.scratch[self.tenant_bytes..])?.to_labels()));
        }
        Some(id)
    }

    fn known_series(&mut self, id: SeriesId, labels: impl FnOnce() -> Option<Labels>, _: u64) -> Option<SeriesId> {
        if self.take_wanted(id) {
            self.found.push((id, labels()?));
        }
        Some(id)
    }

    fn remembered_series(&mut self, id: SeriesId, labels: impl FnOnce() -> Option<Labels>, n: u64) -> Option<SeriesId> {
        self.known_series(id, labels, n)
    }

    fn sample(&mut self, id: SeriesId, timestamp: i64, _: f64) {
        let at = TimestampMs(timestamp);
        if at >= self.from && self.oldest.is_none_or(|(oldest, _)| at < oldest) {
            self.oldest = Some((at, id));
        }
    }

    fn histogram(&mut self, id: SeriesId, timestamp: i64, _: SampleValue) {
        self.sample(id, timestamp, 0.0);
    }

    fn exemplar(&mut self, _: SeriesId, _: i64, _: f64, _: &Labels) {}

    fn metadata(&mut self, _: &str, _: &Metadata) {}

    fn reject(&mut self, _: RejectReason, _: u64, _: impl FnOnce() -> String) {}
}
