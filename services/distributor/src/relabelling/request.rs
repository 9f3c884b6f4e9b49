//! A request after its tenant's relabelling rules.

use model::{Labels, METRIC_NAME, Metadata, PackedLabels, SampleValue, SeriesId};
use parking_lot::Mutex;
use storage::{Appender, RejectReason, SampleSource};

use super::TenantRules;
use super::known::{KnownResult, KnownResults, KnownSeriesCursor};

/// Maximum number of metrics with mixed series that one request reports.
const MIXED_MAX: usize = 10;

pub(crate) struct RelabelledRequest<'a, S> {
    source: &'a S,
    rules: &'a TenantRules,
    /// The effects of one walk. Locked only to replace them.
    effects: Mutex<RelabelEffects>,
}

#[derive(Default)]
pub(crate) struct RelabelEffects {
    /// The samples of dropped series. `None` if no series is dropped.
    pub(crate) dropped_samples: Option<u64>,
    /// For each metric, one series as it was sent whose values are mixed with those of others.
    pub(crate) mixed: Vec<Labels>,
}

impl<'a, S> RelabelledRequest<'a, S> {
    pub(crate) fn new(source: &'a S, rules: &'a TenantRules) -> RelabelledRequest<'a, S> {
        RelabelledRequest { source, rules, effects: Mutex::default() }
    }

    pub(crate) fn into_effects(self) -> RelabelEffects {
        self.effects.into_inner()
    }
}

impl<S: SampleSource> SampleSource for RelabelledRequest<'_, S> {
    fn was_held(&self) -> bool {
        self.source.was_held()
    }

    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        let mut hashed = Vec::new();
        SeriesId::put_tenant(&self.rules.tenant, &mut hashed);
        let known = self.rules.known.read();
        let mut relabeller = Relabeller {
            appender,
            rules: self.rules,
            known: &known,
            cursor: KnownSeriesCursor::default(),
            tenant_bytes: hashed.len(),
            hashed,
            new: Vec::new(),
            effects: RelabelEffects::default(),
        };
        self.source.walk(&mut relabeller)?;
        let Relabeller { new, effects, .. } = relabeller;
        drop(known);
        if !new.is_empty() {
            self.rules.known.write().extend(new);
        }
        let mut kept = self.effects.lock();
        // A series that has taken its turn in one walk takes none in the next.
        if kept.mixed.len() <= effects.mixed.len() {
            *kept = effects;
        }
        Ok(())
    }
}

struct Relabeller<'a, A> {
    appender: &'a mut A,
    rules: &'a TenantRules,
    known: &'a KnownResults,
    cursor: KnownSeriesCursor,
    /// The input of the series hash: the tenant, then the packed labels of the current series.
    hashed: Vec<u8>,
    tenant_bytes: usize,
    new: Vec<KnownResult>,
    effects: RelabelEffects,
}

impl<A: Appender> Relabeller<'_, A> {
    /// Applies the rules to a series that is not remembered.
    #[cold]
    fn new_series(&mut self, sent: SeriesId, labels: &Labels, count: u64) -> Option<SeriesId> {
        let Some(stored) = self.rules.apply(labels).filter(|stored| !stored.is_empty()) else {
            self.new.push(KnownResult::new(sent, None));
            return self.effects.drop_series(count);
        };
        // `labelmap` can make a label without a name.
        if stored.metric_name().is_none() || PackedLabels::check(stored.as_packed()).is_none() {
            let why = || format!("metric_relabel_configs leave {labels} or one of its labels without a name: {stored}");
            self.appender.reject(RejectReason::InvalidLabels, count, why);
            return None;
        }
        self.hashed.truncate(self.tenant_bytes);
        self.hashed.extend_from_slice(stored.as_packed());
        let id = SeriesId::from_packed(&self.hashed);
        self.new.push(KnownResult::new(sent, Some(id)));
        self.appender.known_series(id, || Some(stored), count)
    }
}

impl<A: Appender> Appender for Relabeller<'_, A> {
    fn begin_unit(&mut self, bytes_max: usize) {
        self.appender.begin_unit(bytes_max);
    }

    fn last_written_at(&mut self, _: Option<u64>) {}

    fn series(&mut self, labels: &Labels, count: u64) -> Option<SeriesId> {
        self.packed_series(|out| out.extend_from_slice(labels.as_packed()), |_| Ok(()), count)
    }

    #[inline]
    fn packed_series(
        &mut self,
        write_packed: impl FnOnce(&mut Vec<u8>),
        check: impl FnOnce(&[u8]) -> Result<(), String>,
        count: u64,
    ) -> Option<SeriesId> {
        self.hashed.truncate(self.tenant_bytes);
        write_packed(&mut self.hashed);
        let sent = SeriesId::from_packed(&self.hashed);
        let packed = &self.hashed[self.tenant_bytes..];
        let Some(result) = self.known.get(sent, &mut self.cursor) else {
            let why = match (check(packed), PackedLabels::check(packed).map(PackedLabels::to_labels)) {
                (Ok(()), Some(labels)) => return self.new_series(sent, &labels, count),
                (Ok(()), None) => "labels are empty, duplicated or not UTF-8".to_owned(),
                (Err(why), _) => why,
            };
            self.appender.reject(RejectReason::InvalidLabels, count, || why);
            return None;
        };
        let Some(stored) = result.stored() else { return self.effects.drop_series(count) };
        if self.known.takes_turns(result) {
            self.effects.note_mixed(packed);
        }
        // The writer does not hash the labels again, and requests them only if it does not know the series.
        let labels = || self.rules.apply(&PackedLabels::check(packed)?.to_labels());
        self.appender.known_series(stored, labels, count)
    }

    fn known_series(&mut self, _: SeriesId, labels: impl FnOnce() -> Option<Labels>, count: u64) -> Option<SeriesId> {
        self.series(&labels()?, count)
    }

    fn remembered_series(&mut self, id: SeriesId, labels: impl FnOnce() -> Option<Labels>, n: u64) -> Option<SeriesId> {
        self.known_series(id, labels, n)
    }

    #[inline]
    fn sample(&mut self, id: SeriesId, timestamp: i64, value: f64) {
        self.appender.sample(id, timestamp, value);
    }

    fn histogram(&mut self, id: SeriesId, timestamp: i64, value: SampleValue) {
        self.appender.histogram(id, timestamp, value);
    }

    fn start_zero(&mut self, id: SeriesId, timestamp: i64, zero: SampleValue) {
        self.appender.start_zero(id, timestamp, zero);
    }

    fn exemplar(&mut self, id: SeriesId, timestamp: i64, value: f64, labels: &Labels) {
        self.appender.exemplar(id, timestamp, value, labels);
    }

    /// Metadata belongs to a family, and rules to series. So it stays as it is, as in a scrape.
    fn metadata(&mut self, name: &str, metadata: &Metadata) {
        self.appender.metadata(name, metadata);
    }

    fn reject(&mut self, reason: RejectReason, sample_count: u64, example: impl FnOnce() -> String) {
        self.appender.reject(reason, sample_count, example);
    }
}

impl RelabelEffects {
    fn drop_series(&mut self, count: u64) -> Option<SeriesId> {
        *self.dropped_samples.get_or_insert(0) += count;
        None
    }

    #[cold]
    fn note_mixed(&mut self, packed: &[u8]) {
        let Some(labels) = PackedLabels::check(packed) else { return };
        let metric = labels.iter().find(|label| label.name == METRIC_NAME).map(|label| label.value);
        if self.mixed.len() < MIXED_MAX && self.mixed.iter().all(|noted| noted.metric_name() != metric) {
            self.mixed.push(labels.to_labels());
        }
    }
}
