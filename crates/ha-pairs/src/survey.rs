//! The first pass over a request: which replicas it is from, and the times of their samples.

use std::collections::HashMap;

use cluster::{HaPairs, PairName};
use model::{DurationMs, Labels, Metadata, SampleValue, SeriesId, TimeRange, TimestampMs};
use storage::{Appender, RejectReason, SampleSource};
use xxhash_rust::xxh3::xxh3_64;

use crate::labels::{self, PairLabelMatch, PairSettings};
use crate::sites::SentSites;

/// Limit of replicas in one request. Protects memory; the series of further ones are rejected.
pub(crate) const SENDERS_MAX: usize = 2 * HaPairs::PAIRS_MAX;
/// Clocks that differ by no more than this count as synchronised.
pub(crate) const CLOCK_TOLERANCE: DurationMs = DurationMs::secs(1);

/// A summary of the senders and samples in a request.
pub struct RequestSurvey<'a> {
    pub(crate) settings: PairSettings<'a>,
    pub(crate) accepted: TimeRange,
    pub(crate) now: TimestampMs,
    pub(crate) senders: Vec<SurveyedSender>,
    /// Indexes into `senders`, by [`PairLabelMatch::write_key`].
    pub(crate) places: HashMap<Vec<u8>, usize>,
    /// Whether a series belongs to no sender, or is invalid.
    pub(crate) has_others: bool,
    pub(crate) counts: SurveyCounts,
    /// The index of the current series' sender. `last_place` is the index for `last_key`.
    current: Option<usize>,
    last_place: usize,
    /// Whether the current series is an `up` whose site is not recorded yet.
    is_new_up: bool,
    last_key: Vec<u8>,
    key: Vec<u8>,
    packed: Vec<u8>,
}

/// Numbers of items in a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SurveyCounts {
    pub samples: u64,
    /// Native histograms among the samples.
    pub histograms: u64,
    pub exemplars: u64,
}

/// A summary of what one replica sends in a request, within the accepted time range.
pub(crate) struct SurveyedSender {
    pub(crate) cluster: PairName,
    pub(crate) replica: PairName,
    /// See [`PairLabelMatch::former_pairs`].
    pub(crate) former_pairs: Vec<PairName>,
    /// A hash of the value of each cluster label.
    pub(crate) value_hashes: Vec<u64>,
    pub(crate) sites: SentSites,
    /// The times of samples, staleness markers and exemplars.
    pub(crate) all: SenderTimes,
    /// Samples that are not ahead of the clock, and those that are. Markers are in neither.
    pub(crate) on_time: SenderTimes,
    pub(crate) ahead: SenderTimes,
    pub(crate) markers: SenderTimes,
    /// Whether it also has samples outside of the accepted times.
    pub(crate) has_untimely: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct SenderTimes {
    pub(crate) count: u64,
    pub(crate) oldest: TimestampMs,
    pub(crate) newest: TimestampMs,
}

impl SenderTimes {
    const NONE: SenderTimes = SenderTimes { count: 0, oldest: TimestampMs::MAX, newest: TimestampMs::MIN };

    fn add(&mut self, at: TimestampMs) {
        *self = SenderTimes { count: self.count + 1, oldest: self.oldest.min(at), newest: self.newest.max(at) };
    }

    pub(crate) fn overlaps(&self, range: &TimeRange) -> bool {
        self.count > 0 && self.oldest < range.maxt && range.mint <= self.newest
    }
}

impl SurveyedSender {
    pub(crate) fn oldest_sample(&self) -> Option<TimestampMs> {
        (self.on_time.count + self.ahead.count > 0).then(|| self.on_time.oldest.min(self.ahead.oldest))
    }
}

impl<'a> RequestSurvey<'a> {
    /// `accepted` is the time range in which the writer accepts samples. `Err` describes what is malformed.
    pub fn collect(
        source: &impl SampleSource,
        settings: PairSettings<'a>,
        accepted: TimeRange,
        now: TimestampMs,
    ) -> Result<RequestSurvey<'a>, String> {
        let mut survey = RequestSurvey {
            settings,
            accepted,
            now,
            senders: Vec::new(),
            places: HashMap::new(),
            has_others: false,
            counts: SurveyCounts::default(),
            current: None,
            last_place: 0,
            is_new_up: false,
            last_key: Vec::new(),
            key: Vec::new(),
            packed: Vec::new(),
        };
        source.walk(&mut survey)?;
        Ok(survey)
    }

    /// Whether no series has the labels of a pair.
    pub fn is_without_pairs(&self) -> bool {
        self.key.is_empty()
    }

    fn place_of(&mut self, found: &PairLabelMatch<'_>) -> Option<usize> {
        found.write_key(&mut self.key);
        if self.key != self.last_key {
            self.last_place = match self.places.get(&self.key) {
                Some(place) => *place,
                None => self.add_sender(found)?,
            };
            self.last_key.clone_from(&self.key);
        }
        Some(self.last_place)
    }

    fn add_sender(&mut self, found: &PairLabelMatch<'_>) -> Option<usize> {
        if self.senders.len() == SENDERS_MAX {
            return None;
        }
        let replica = labels::name_of(found.replica)?;
        let cluster = labels::pair_of(found.cluster_name()?, &replica);
        let none = SenderTimes::NONE;
        self.places.insert(self.key.clone(), self.senders.len());
        self.senders.push(SurveyedSender {
            cluster,
            former_pairs: found.former_pairs(&replica),
            value_hashes: found.cluster_values().map(|(_, value)| xxh3_64(value)).collect(),
            sites: SentSites::default(),
            replica,
            all: none,
            on_time: none,
            ahead: none,
            markers: none,
            has_untimely: false,
        });
        Some(self.senders.len() - 1)
    }

    fn add_sample(&mut self, at: TimestampMs, is_marker: bool) {
        self.counts.samples += 1;
        let Some(sender) = self.current.map(|place| &mut self.senders[place]) else { return };
        if !self.accepted.contains(at) {
            sender.has_untimely = true;
            return;
        }
        sender.all.add(at);
        if !is_marker && std::mem::take(&mut self.is_new_up) {
            sender.sites.add(&self.packed, &self.settings);
        }
        if is_marker {
            sender.markers.add(at);
        } else if at - self.now > CLOCK_TOLERANCE {
            sender.ahead.add(at);
        } else {
            sender.on_time.add(at);
        }
    }
}

impl Appender for RequestSurvey<'_> {
    fn begin_unit(&mut self, _: usize) {}

    fn last_written_at(&mut self, _: Option<u64>) {}

    fn series(&mut self, labels: &Labels, count: u64) -> Option<SeriesId> {
        self.packed_series(|out| out.extend_from_slice(labels.as_packed()), |_| Ok(()), count)
    }

    fn packed_series(
        &mut self,
        write_packed: impl FnOnce(&mut Vec<u8>),
        _: impl FnOnce(&[u8]) -> Result<(), String>,
        _: u64,
    ) -> Option<SeriesId> {
        let mut packed = std::mem::take(&mut self.packed);
        packed.clear();
        write_packed(&mut packed);
        let found = labels::find(&packed, self.settings.cluster_labels, self.settings.replica_label);
        self.is_new_up = found.as_ref().is_some_and(|found| found.is_up);
        self.current = found.and_then(|found| self.place_of(&found));
        self.has_others |= self.current.is_none();
        self.packed = packed;
        Some(SeriesId(0))
    }

    fn known_series(&mut self, _: SeriesId, labels: impl FnOnce() -> Option<Labels>, count: u64) -> Option<SeriesId> {
        self.series(&labels()?, count)
    }

    fn remembered_series(&mut self, id: SeriesId, labels: impl FnOnce() -> Option<Labels>, n: u64) -> Option<SeriesId> {
        self.known_series(id, labels, n)
    }

    fn sample(&mut self, _: SeriesId, timestamp: i64, value: f64) {
        self.add_sample(TimestampMs(timestamp), SampleValue::Float(value).is_stale());
    }

    fn histogram(&mut self, _: SeriesId, timestamp: i64, value: SampleValue) {
        self.counts.histograms += u64::from(!matches!(value, SampleValue::Float(_)));
        self.add_sample(TimestampMs(timestamp), value.is_stale());
    }

    fn exemplar(&mut self, _: SeriesId, timestamp: i64, _: f64, _: &Labels) {
        self.counts.exemplars += 1;
        if let Some(place) = self.current.filter(|_| timestamp < self.accepted.maxt.0) {
            self.senders[place].all.add(TimestampMs(timestamp));
        }
    }

    fn metadata(&mut self, _: &str, _: &Metadata) {}

    fn reject(&mut self, _: RejectReason, sample_count: u64, _: impl FnOnce() -> String) {
        self.counts.samples += sample_count;
        self.has_others = true;
    }
}
