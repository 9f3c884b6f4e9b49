//! The newest exemplars of a tenant, in a ring buffer as in Prometheus.

use std::collections::{BTreeMap, VecDeque};

use limits::Reservation;
use model::{Exemplar, ExemplarSeries, Labels, SeriesId, TimestampMs};

/// Memory of an exemplar and of a series besides their labels. The ring grows by doubling.
const ENTRY_BYTES: usize = 2 * size_of::<(SeriesId, Labels, Exemplar)>();
const SERIES_BYTES: usize = 2 * size_of::<(SeriesId, Newest)>();
/// Memory is reserved in steps of this size. The first step is free, so that each tenant keeps its newest exemplars
/// even if the budget is full.
const STEP_BYTES: usize = 16 << 10;

/// The newest exemplar of a series. As in Prometheus, older exemplars and duplicates are dropped, and so is an exemplar
/// with the same timestamp unless its value is larger.
struct Newest {
    at: i64,
    value: f64,
    count: u64,
    /// The labels of the series. All its exemplars share their memory.
    labels: Labels,
}

/// A ring buffer of the newest exemplars.
#[derive(Default)]
pub(crate) struct ExemplarRing {
    entries: VecDeque<(SeriesId, Labels, Exemplar)>,
    /// For each series, its newest exemplar and the number of exemplars.
    newest: BTreeMap<SeriesId, Newest>,
    bytes: usize,
    pub(crate) reservation: Reservation,
}

impl ExemplarRing {
    /// Adds the exemplar if it is newer than the newest one of its series. Removes the oldest if there are more than
    /// `limit`, or if they exceed their budget.
    pub(crate) fn add(&mut self, id: SeriesId, labels: &Labels, exemplar: Exemplar, limit: usize) {
        let at = exemplar.timestamp.map_or(0, |t| t.0);
        let value = exemplar.value;
        let newest = self.newest.get(&id);
        if limit == 0
            || newest.is_some_and(|newest| at < newest.at || at == newest.at && value.total_cmp(&newest.value).is_le())
        {
            return;
        }
        let count = newest.map_or(0, |newest| newest.count) + 1;
        let labels = newest.map_or(labels, |newest| &newest.labels).clone();
        if count == 1 {
            self.bytes += SERIES_BYTES + labels.as_packed().len();
        }
        self.bytes += ENTRY_BYTES + exemplar.labels.as_packed().len();
        self.newest.insert(id, Newest { at, value, count, labels: labels.clone() });
        self.entries.push_back((id, labels, exemplar));
        while self.entries.len() > limit || self.reservation.resize(self.bytes / STEP_BYTES * STEP_BYTES).is_err() {
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        let (id, labels, exemplar) = self.entries.pop_front().expect("an empty ring is within all limits");
        self.release(id, &labels, &exemplar);
    }

    /// Removes the exemplars of some series within their ranges.
    pub(crate) fn remove(&mut self, ranges: &foldhash::HashMap<SeriesId, Vec<model::TimeRange>>) {
        for (id, labels, exemplar) in std::mem::take(&mut self.entries) {
            let at = exemplar.timestamp.unwrap_or(TimestampMs(0));
            if ranges.get(&id).is_some_and(|ranges| ranges.iter().any(|range| range.contains(at))) {
                self.release(id, &labels, &exemplar);
            } else {
                self.entries.push_back((id, labels, exemplar));
            }
        }
    }

    fn release(&mut self, id: SeriesId, labels: &Labels, exemplar: &Exemplar) {
        self.bytes -= ENTRY_BYTES + exemplar.labels.as_packed().len();
        if let Some(newest) = self.newest.get_mut(&id) {
            newest.count -= 1;
            if newest.count == 0 {
                self.newest.remove(&id);
                self.bytes -= SERIES_BYTES + labels.as_packed().len();
            }
        }
    }

    /// The series that have exemplars.
    pub(crate) fn series(&self) -> Vec<(SeriesId, Labels)> {
        self.newest.iter().map(|(id, newest)| (*id, newest.labels.clone())).collect()
    }

    /// Adds the exemplars within `range` to the series in `wanted`.
    pub(crate) fn fill(&self, range: model::TimeRange, wanted: &mut foldhash::HashMap<SeriesId, ExemplarSeries>) {
        for (id, _, e) in &self.entries {
            if range.contains(e.timestamp.unwrap_or(TimestampMs(0)))
                && let Some(series) = wanted.get_mut(id)
            {
                series.exemplars.push(e.clone());
            }
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(SeriesId, Labels, Exemplar)> {
        self.entries.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_ring_drops_the_oldest_exemplar() {
        let mut ring = ExemplarRing::default();
        for at in 0..=10 {
            let exemplar = Exemplar { labels: Labels::empty(), value: 1.0, timestamp: Some(TimestampMs(at)) };
            ring.add(SeriesId(1), &Labels::empty(), exemplar, 10);
        }
        let kept: Vec<_> = ring.iter().map(|(_, _, e)| e.timestamp.unwrap().0).collect();
        assert_eq!(kept, Vec::from_iter(1..=10));
    }

    #[test]
    fn a_series_is_forgotten_with_its_last_removed_exemplar() {
        let mut ring = ExemplarRing::default();
        for (id, at) in [(1, 1), (2, 1), (2, 5), (3, 1)] {
            let exemplar = Exemplar { labels: Labels::empty(), value: 1.0, timestamp: Some(TimestampMs(at)) };
            ring.add(SeriesId(id), &Labels::empty(), exemplar, 10);
        }
        let ranges = [(-9, -8), (0, 5)].map(|(mint, maxt)| model::TimeRange::new(TimestampMs(mint), TimestampMs(maxt)));
        ring.remove(&[1, 2].into_iter().map(|id| (SeriesId(id), ranges.to_vec())).collect());
        assert_eq!(Vec::from_iter(ring.iter().map(|(id, _, e)| (id.0, e.timestamp.unwrap().0))), [(2, 5), (3, 1)]);
        assert_eq!(Vec::from_iter(ring.series().into_iter().map(|(id, _)| id.0)), [2, 3]);
    }

    #[test]
    fn a_full_budget_drops_the_oldest_exemplars() {
        let budget = limits::Budget::new(limits::MemoryPurpose::Exemplars, 4 * STEP_BYTES);
        let mut ring = ExemplarRing { reservation: budget.reservation(), ..ExemplarRing::default() };
        let labels = Labels::from_pairs([("a", "b".repeat(STEP_BYTES).as_str())]).unwrap();
        for at in 0..10 {
            let exemplar = Exemplar { labels: Labels::empty(), value: 1.0, timestamp: Some(TimestampMs(0)) };
            ring.add(SeriesId(at), &labels, exemplar, 10);
        }
        assert_eq!(Vec::from_iter(ring.iter().map(|(id, _, _)| id.0)), [6, 7, 8, 9]);
        assert_eq!(budget.used_bytes(), 4 * STEP_BYTES);
    }

    #[test]
    fn the_exemplars_of_a_series_share_its_labels() {
        let mut ring = ExemplarRing::default();
        for at in 0..2 {
            let exemplar = Exemplar { labels: Labels::empty(), value: 1.0, timestamp: Some(TimestampMs(at)) };
            ring.add(SeriesId(1), &Labels::from_pairs([("a", "b")]).unwrap(), exemplar, 10);
        }
        assert!(std::ptr::eq(ring.entries[0].1.as_packed(), ring.entries[1].1.as_packed()));
    }

    #[test]
    fn old_and_repeated_exemplars_are_dropped() {
        let mut ring = ExemplarRing::default();
        let id = SeriesId(1);
        let labels = Labels::empty();
        let given = [(5, 1.0), (5, 1.0), (5, 2.0), (5, 1.5), (4, 9.0), (6, 0.5)];
        for (at, value) in given {
            let exemplar = Exemplar { labels: Labels::empty(), value, timestamp: Some(TimestampMs(at)) };
            ring.add(id, &labels, exemplar, 10);
        }
        let kept: Vec<_> = ring.iter().map(|(_, _, e)| (e.timestamp.unwrap().0, e.value)).collect();
        assert_eq!(kept, [(5, 1.0), (5, 2.0), (6, 0.5)]);
    }
}
