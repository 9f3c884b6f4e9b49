//! The compact form of buffered scrapes: 12 bytes for a sample, and the labels of each series once.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use foldhash::fast::RandomState;
use model::{Labels, Metadata, SampleValue, SeriesId};
use storage::{Appender, RejectReason};
use writer::histogram_bytes_max;

use crate::body::REMEMBERED;
use crate::source::{SAMPLE_BYTES, Scrape};

/// The memory of a series beside its labels, if both tables have just grown.
const SERIES_BYTES: usize = 192;
/// The memory of a scrape beside its samples.
const SCRAPE_BYTES: usize = 384;

/// The series of a tenant's buffered scrapes.
#[derive(Default)]
pub(super) struct SeriesTable {
    slots_by_id: HashMap<SeriesId, Slot, RandomState>,
    series: Vec<Option<Series>>,
    free_slots: Vec<Slot>,
    label_bytes: usize,
}

/// An index into [`SeriesTable::series`].
type Slot = u32;

struct Series {
    id: SeriesId,
    labels: Labels,
    sample_count: u32,
}

/// The samples of one scrape. Exemplars are not buffered, and the next scrape repeats the metadata.
#[derive(Default)]
pub(super) struct BufferedSamples {
    at: i64,
    /// The series of the float samples at `at`. `values` has their values.
    slots: Vec<Slot>,
    values: Vec<f64>,
    timestamped: Vec<(Slot, i64, f64)>,
    histograms: Vec<(Slot, i64, SampleValue)>,
    histogram_bytes: usize,
    label_bytes: usize,
}

impl BufferedSamples {
    pub(super) fn bytes(&self) -> usize {
        let floats = size_of_val(&*self.slots) + size_of_val(&*self.values) + size_of_val(&*self.timestamped);
        SCRAPE_BYTES + floats + size_of_val(&*self.histograms) + self.histogram_bytes
    }

    /// The approximate size in a batch, without definitions.
    pub(super) fn write_bytes(&self) -> usize {
        SAMPLE_BYTES * (self.slots.len() + self.timestamped.len()) + self.histogram_bytes
    }

    fn all_slots(&self) -> impl Iterator<Item = Slot> {
        let timestamped = self.timestamped.iter().map(|(slot, ..)| *slot);
        self.slots.iter().copied().chain(timestamped).chain(self.histograms.iter().map(|(slot, ..)| *slot))
    }
}

impl SeriesTable {
    /// The memory of the table. Slots stay allocated until the table is dropped.
    pub(super) fn bytes(&self) -> usize {
        self.label_bytes + SERIES_BYTES * self.series.len()
    }

    /// Whether the table has all labels that the rows of the scrape lack.
    pub(super) fn has_all(&self, scrape: &Scrape) -> bool {
        scrape.rows.all().all(|row| row.fresh != REMEMBERED || self.slots_by_id.contains_key(&row.id))
    }

    /// Converts a scrape to the compact form. Its series stay in the table until the samples are released.
    pub(super) fn record(&mut self, scrape: &Scrape) -> BufferedSamples {
        let samples = BufferedSamples { at: scrape.timestamp().0, ..BufferedSamples::default() };
        let mut recorder = Recorder { table: self, samples, slot: 0 };
        scrape.walk(&mut recorder);
        let mut samples = recorder.samples;
        samples.slots.shrink_to_fit();
        samples.values.shrink_to_fit();
        samples.timestamped.shrink_to_fit();
        samples.histograms.shrink_to_fit();
        samples
    }

    pub(super) fn replay(&self, samples: &BufferedSamples, appender: &mut impl Appender) {
        appender.begin_unit(samples.write_bytes() + samples.label_bytes);
        let current = samples.slots.iter().zip(&samples.values).map(|(slot, value)| (*slot, samples.at, *value));
        for (slot, at, value) in current.chain(samples.timestamped.iter().copied()) {
            if let Some(id) = self.admit(slot, appender) {
                appender.sample(id, at, value);
            }
        }
        for (slot, at, value) in &samples.histograms {
            if let Some(id) = self.admit(*slot, appender) {
                appender.histogram(id, *at, value.clone());
            }
        }
    }

    pub(super) fn release(&mut self, samples: &BufferedSamples) {
        for slot in samples.all_slots() {
            let place = &mut self.series[slot as usize];
            place.as_mut().expect("samples keep their series").sample_count -= 1;
            if let Some(unused) = place.take_if(|series| series.sample_count == 0) {
                self.slots_by_id.remove(&unused.id);
                self.label_bytes -= unused.labels.as_packed().len();
                self.free_slots.push(slot);
            }
        }
    }

    fn admit(&self, slot: Slot, appender: &mut impl Appender) -> Option<SeriesId> {
        let series = self.series[slot as usize].as_ref().expect("samples keep their series");
        appender.known_series(series.id, || Some(series.labels.clone()), 1)
    }

    fn intern(&mut self, id: SeriesId, labels: impl FnOnce() -> Option<Labels>) -> Option<Slot> {
        let vacant = match self.slots_by_id.entry(id) {
            Entry::Occupied(known) => return Some(*known.get()),
            Entry::Vacant(vacant) => vacant,
        };
        let labels = labels()?;
        self.label_bytes += labels.as_packed().len();
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.series.push(None);
            Slot::try_from(self.series.len() - 1).expect("the budget holds fewer series")
        });
        self.series[slot as usize] = Some(Series { id, labels, sample_count: 0 });
        Some(*vacant.insert(slot))
    }
}

/// Converts a scrape to [`BufferedSamples`].
struct Recorder<'a> {
    table: &'a mut SeriesTable,
    samples: BufferedSamples,
    /// The series that was admitted last.
    slot: Slot,
}

impl Recorder<'_> {
    fn count_sample(&mut self) {
        let series = self.table.series[self.slot as usize].as_mut().expect("the series was admitted");
        series.sample_count += 1;
        self.samples.label_bytes += series.labels.as_packed().len();
    }
}

impl Appender for Recorder<'_> {
    fn begin_unit(&mut self, _: usize) {}

    fn last_written_at(&mut self, _: Option<u64>) {}

    fn series(&mut self, _: &Labels, _: u64) -> Option<SeriesId> {
        unreachable!("scrapes name their series by id")
    }

    fn packed_series(
        &mut self,
        _: impl FnOnce(&mut Vec<u8>),
        _: impl FnOnce(&[u8]) -> Result<(), String>,
        _: u64,
    ) -> Option<SeriesId> {
        unreachable!("scrapes name their series by id")
    }

    fn known_series(&mut self, id: SeriesId, labels: impl FnOnce() -> Option<Labels>, _: u64) -> Option<SeriesId> {
        self.slot = self.table.intern(id, labels)?;
        Some(id)
    }

    fn remembered_series(
        &mut self,
        id: SeriesId,
        labels: impl FnOnce() -> Option<Labels>,
        sample_count: u64,
    ) -> Option<SeriesId> {
        self.known_series(id, labels, sample_count)
    }

    fn sample(&mut self, _: SeriesId, timestamp: i64, value: f64) {
        self.count_sample();
        if timestamp == self.samples.at {
            self.samples.slots.push(self.slot);
            self.samples.values.push(value);
        } else {
            self.samples.timestamped.push((self.slot, timestamp, value));
        }
    }

    fn histogram(&mut self, _: SeriesId, timestamp: i64, value: SampleValue) {
        self.count_sample();
        self.samples.histogram_bytes += histogram_bytes_max(&value);
        self.samples.histograms.push((self.slot, timestamp, value));
    }

    fn exemplar(&mut self, _: SeriesId, _: i64, _: f64, _: &Labels) {}

    fn metadata(&mut self, _: &str, _: &Metadata) {}

    fn reject(&mut self, _: RejectReason, _: u64, _: impl FnOnce() -> String) {}
}
