//! Splits a request by tenant. The request is decoded once, however many tenants it has.

use std::ops::Range;

use model::{Labels, Metadata, PackedLabels, SampleValue, SeriesId, TenantId, TimestampMs};
use storage::{AppendError, Appender, RejectReason, SampleSource};
use tenants::Routing;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// What a request has for one tenant, in its order.
pub(super) struct TenantPart {
    pub(super) tenant: TenantId,
    pub(super) zero_count: u64,
    was_held: bool,
    /// The packed labels of all series.
    labels: Vec<u8>,
    items: Vec<Item>,
    /// The time of the first sample.
    pub(super) first: Option<TimestampMs>,
}

/// A call of an [`Appender`]. Samples and exemplars belong to the series before them.
enum Item {
    Series { labels: Range<usize>, sample_count: u64 },
    Float(i64, f64),
    Histogram(i64, SampleValue),
    StartZero(i64, SampleValue),
    Exemplar(Box<(i64, f64, Labels)>),
    Metadata(Box<(String, Metadata)>),
    Rejected(Box<(RejectReason, u64, String)>),
}

/// The parts that are not empty. Metadata and series without a listed value go to `own`.
pub(super) fn split(
    source: &impl SampleSource,
    own: &TenantId,
    label: &str,
    routing: &Routing,
) -> Result<Vec<TenantPart>, AppendError> {
    let mut splitter = Splitter {
        routing,
        label,
        own,
        own_slot: routing.teams().iter().position(|team| team == own).unwrap_or(routing.teams().len()),
        part_of_slot: vec![None; routing.teams().len() + 1],
        parts: Vec::new(),
        current: 0,
        last_value: (Vec::new(), None),
        packed: Vec::new(),
        was_held: source.was_held(),
    };
    source.walk(&mut splitter).map_err(AppendError::Malformed)?;
    Ok(splitter.parts)
}

struct Splitter<'a> {
    routing: &'a Routing,
    label: &'a str,
    own: &'a TenantId,
    /// A slot is an index in the teams of `routing`, or the one after them.
    own_slot: usize,
    part_of_slot: Vec<Option<usize>>,
    parts: Vec<TenantPart>,
    /// The part of the current series.
    current: usize,
    /// The series of a target follow each other, so the last value saves most lookups.
    last_value: (Vec<u8>, Option<usize>),
    packed: Vec<u8>,
    was_held: bool,
}

impl Splitter<'_> {
    fn part_index(&mut self, slot: usize) -> usize {
        *self.part_of_slot[slot].get_or_insert_with(|| {
            let tenant = self.routing.teams().get(slot).unwrap_or(self.own).clone();
            let was_held = self.was_held;
            self.parts.push(TenantPart {
                tenant,
                zero_count: 0,
                was_held,
                labels: Vec::new(),
                items: Vec::new(),
                first: None,
            });
            self.parts.len() - 1
        })
    }

    fn own_part(&mut self) -> &mut TenantPart {
        let index = self.part_index(self.own_slot);
        &mut self.parts[index]
    }

    #[inline]
    fn push_sample(&mut self, at: i64, item: Item) {
        let part = &mut self.parts[self.current];
        part.first.get_or_insert(TimestampMs(at));
        part.items.push(item);
    }
}

impl Appender for Splitter<'_> {
    fn begin_unit(&mut self, _: usize) {}

    fn last_written_at(&mut self, _: Option<u64>) {}

    fn series(&mut self, labels: &Labels, count: u64) -> Option<SeriesId> {
        self.packed_series(|out| out.extend_from_slice(labels.as_packed()), |_| Ok(()), count)
    }

    /// The labels are checked when the writer finds their series new.
    #[inline]
    fn packed_series(
        &mut self,
        write_packed: impl FnOnce(&mut Vec<u8>),
        _: impl FnOnce(&[u8]) -> Result<(), String>,
        sample_count: u64,
    ) -> Option<SeriesId> {
        self.packed.clear();
        write_packed(&mut self.packed);
        let value = PackedLabels::find_value(&self.packed, self.label).unwrap_or_default();
        let (last, slot) = &mut self.last_value;
        if value != last.as_slice() {
            value.clone_into(last);
            *slot = self.routing.team_index(value);
        }
        self.current = self.part_index(self.last_value.1.unwrap_or(self.own_slot));
        let part = &mut self.parts[self.current];
        let hashed_from = part.labels.len();
        SeriesId::put_tenant(&part.tenant, &mut part.labels);
        let start = part.labels.len();
        part.labels.extend_from_slice(&self.packed);
        part.items.push(Item::Series { labels: start..part.labels.len(), sample_count });
        Some(SeriesId::from_packed(&part.labels[hashed_from..]))
    }

    fn known_series(&mut self, _: SeriesId, labels: impl FnOnce() -> Option<Labels>, count: u64) -> Option<SeriesId> {
        self.series(&labels()?, count)
    }

    fn remembered_series(&mut self, id: SeriesId, labels: impl FnOnce() -> Option<Labels>, n: u64) -> Option<SeriesId> {
        self.known_series(id, labels, n)
    }

    #[inline]
    fn sample(&mut self, _: SeriesId, at: i64, value: f64) {
        self.push_sample(at, Item::Float(at, value));
    }

    fn histogram(&mut self, _: SeriesId, at: i64, value: SampleValue) {
        self.push_sample(at, Item::Histogram(at, value));
    }

    fn start_zero(&mut self, _: SeriesId, at: i64, zero: SampleValue) {
        let part = &mut self.parts[self.current];
        part.zero_count += 1;
        part.items.push(Item::StartZero(at, zero));
    }

    fn exemplar(&mut self, _: SeriesId, at: i64, value: f64, labels: &Labels) {
        self.parts[self.current].items.push(Item::Exemplar(Box::new((at, value, labels.clone()))));
    }

    fn metadata(&mut self, name: &str, metadata: &Metadata) {
        self.own_part().items.push(Item::Metadata(Box::new((name.to_owned(), metadata.clone()))));
    }

    /// The decoder and HA deduplication reject series before they have a tenant.
    fn reject(&mut self, reason: RejectReason, sample_count: u64, example: impl FnOnce() -> String) {
        let items = &mut self.own_part().items;
        match items.last_mut() {
            Some(Item::Rejected(last)) if last.0 == reason => last.1 += sample_count,
            _ => items.push(Item::Rejected(Box::new((reason, sample_count, example())))),
        }
    }
}

impl TenantPart {
    /// Identifies the series and timestamps, so that every node recognises a request that is sent again. Start zeros are
    /// left out, because they depend on what a node has seen.
    pub(super) fn fingerprint(&self) -> u32 {
        let add = |hash, item: &Item| match item {
            Item::Float(at, _) | Item::Histogram(at, _) => xxh3_64_with_seed(&at.to_le_bytes(), hash),
            Item::Series { labels, .. } => xxh3_64_with_seed(&self.labels[labels.clone()], hash),
            _ => hash,
        };
        self.items.iter().fold(0, add) as u32
    }
}

impl SampleSource for TenantPart {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        let mut current = None;
        for item in &self.items {
            match (item, current) {
                (Item::Series { labels, sample_count }, _) => {
                    let write = |out: &mut Vec<u8>| out.extend_from_slice(&self.labels[labels.clone()]);
                    current = appender.packed_series(write, check_labels, *sample_count);
                }
                (Item::Metadata(family), _) => appender.metadata(&family.0, &family.1),
                (Item::Rejected(rejected), _) => appender.reject(rejected.0, rejected.1, || rejected.2.clone()),
                (_, None) => {}
                (Item::Float(at, value), Some(id)) => appender.sample(id, *at, *value),
                (Item::Histogram(at, value), Some(id)) => appender.histogram(id, *at, value.clone()),
                (Item::StartZero(at, zero), Some(id)) => appender.start_zero(id, *at, zero.clone()),
                (Item::Exemplar(exemplar), Some(id)) => appender.exemplar(id, exemplar.0, exemplar.1, &exemplar.2),
            }
        }
        Ok(())
    }

    fn was_held(&self) -> bool {
        self.was_held
    }
}

/// The signature is that of [`Appender::packed_series`].
fn check_labels(packed: &[u8]) -> Result<(), String> {
    let labels = PackedLabels::check(packed).ok_or("labels are empty, duplicated or not UTF-8")?.to_labels();
    match labels.metric_name() {
        Some(_) => Ok(()),
        None => Err(format!("labels without a metric name: {}", limits::quote(&labels.to_string()))),
    }
}
