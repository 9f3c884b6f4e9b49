//! The second pass over a request: passes on the samples that each replica owns, without the replica label.

use std::collections::HashMap;
use std::sync::Arc;

use cluster::{HaPairs, PairName};
use model::{DurationMs, Labels, Metadata, PackedLabels, SampleValue, SeriesId, TimeRange, TimestampMs};
use storage::{Appender, RejectReason, SampleSource};

use crate::labels::{self, PairLabelMatch};
use crate::survey::{RequestSurvey, SENDERS_MAX, SurveyCounts};

/// Specifies which samples of one request are written.
#[derive(Clone, Debug)]
pub struct DedupPlan {
    pub(crate) senders: Arc<SenderIndex>,
    /// One rule per sender, indexed like the senders of the survey.
    pub(crate) rules: Vec<SenderRule>,
    pub(crate) pass: DedupPass,
}

/// Recognises the senders of one request.
#[derive(Debug)]
pub(crate) struct SenderIndex {
    cluster_labels: Vec<String>,
    replica_label: String,
    timeout: DurationMs,
    places: HashMap<Vec<u8>, usize>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum DedupPass {
    /// The request has just arrived. Metadata, series without a pair, and samples to reject are passed on.
    First { accepted: TimeRange, counts: SurveyCounts, has_others: bool, drops: bool },
    /// The request was held.
    Later,
}

/// Specifies which samples of one sender are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SenderRule {
    Drop,
    /// Writes all samples in `ranges`, except for staleness markers after `newest_marker`.
    Keep {
        ranges: Vec<TimeRange>,
        newest_marker: TimestampMs,
        /// The sender has a label collision. Its values are written at all times, unless they are recorded.
        all_values: bool,
    },
    /// Writes the staleness markers that `Keep` has left out.
    Markers {
        after: TimestampMs,
    },
    /// Rejects the series, because the pair is new and its tenant may have no more pairs.
    PairLimit,
}

impl SenderIndex {
    pub(crate) fn from_survey(survey: &RequestSurvey<'_>) -> Arc<SenderIndex> {
        Arc::new(SenderIndex {
            cluster_labels: survey.settings.cluster_labels.to_vec(),
            replica_label: survey.settings.replica_label.to_owned(),
            timeout: survey.settings.timeout,
            places: survey.places.clone(),
        })
    }
}

impl DedupPlan {
    fn writes_nothing(&self) -> bool {
        !matches!(self.pass, DedupPass::First { has_others: true, .. })
            && self.rules.iter().all(|rule| *rule == SenderRule::Drop)
    }

    /// The item counts of a request that has just arrived, if some of its items are dropped or held.
    pub fn counts_if_dropping(&self) -> Option<SurveyCounts> {
        match self.pass {
            DedupPass::First { counts, drops: true, .. } => Some(counts),
            DedupPass::First { .. } | DedupPass::Later => None,
        }
    }
}

/// A request, filtered by its plan.
pub struct FilteredRequest<'a, S> {
    pub source: &'a S,
    /// `None` leaves the request as it is.
    pub plan: Option<&'a DedupPlan>,
}

impl<S: SampleSource> SampleSource for FilteredRequest<'_, S> {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        let Some(plan) = self.plan else { return self.source.walk(appender) };
        if plan.writes_nothing() {
            return Ok(());
        }
        let (packed, key, last) = Default::default();
        self.source.walk(&mut Filter { plan, appender, rule: None, is_recorded: false, packed, key, last })
    }

    fn was_held(&self) -> bool {
        self.plan.is_some_and(|plan| matches!(plan.pass, DedupPass::Later))
    }
}

struct Filter<'a, A> {
    plan: &'a DedupPlan,
    appender: &'a mut A,
    /// The rule for the current series. `None` if the series belongs to no pair.
    rule: Option<&'a SenderRule>,
    /// Whether the current series is the result of a recording rule.
    is_recorded: bool,
    packed: Vec<u8>,
    key: Vec<u8>,
    /// The last key, with its rule.
    last: (Vec<u8>, Option<&'a SenderRule>),
}

impl<A> Filter<'_, A> {
    fn keeps(&self, at: i64, is_marker: bool) -> bool {
        let at = TimestampMs(at);
        match self.rule {
            None => true,
            Some(SenderRule::Keep { all_values: true, .. }) if !is_marker && !self.is_recorded => true,
            Some(SenderRule::Keep { ranges, newest_marker, .. }) => {
                // The first results of a new owner may come from older scrapes than the last results of the old one.
                // That would reset recorded counters.
                let delay = if self.is_recorded { self.plan.senders.timeout.0 } else { 0 };
                let is_owned = |range: &TimeRange| range.contains(at) && at.0 >= range.mint.0.saturating_add(delay);
                ranges.iter().any(is_owned) && !(is_marker && at > *newest_marker)
            }
            Some(SenderRule::Markers { after }) => is_marker && at > *after,
            Some(SenderRule::Drop | SenderRule::PairLimit) => false,
        }
    }

    /// Whether the writer gets a sample, even if only to reject it.
    fn passes(&self, at: i64, is_marker: bool) -> bool {
        self.keeps(at, is_marker)
            || matches!(self.plan.pass, DedupPass::First { accepted, .. } if !accepted.contains(TimestampMs(at)))
    }
}

impl<A: Appender> Appender for Filter<'_, A> {
    fn begin_unit(&mut self, bytes_max: usize) {
        self.appender.begin_unit(bytes_max);
    }

    fn last_written_at(&mut self, _: Option<u64>) {}

    fn series(&mut self, labels: &Labels, count: u64) -> Option<SeriesId> {
        self.packed_series(|out| out.extend_from_slice(labels.as_packed()), |_| Ok(()), count)
    }

    fn packed_series(
        &mut self,
        write_packed: impl FnOnce(&mut Vec<u8>),
        check: impl FnOnce(&[u8]) -> Result<(), String>,
        count: u64,
    ) -> Option<SeriesId> {
        self.packed.clear();
        write_packed(&mut self.packed);
        let DedupPlan { senders, rules, pass } = self.plan;
        let packed = &self.packed;
        let is_first = matches!(pass, DedupPass::First { .. });
        let Some(found) = labels::find(packed, &senders.cluster_labels, &senders.replica_label) else {
            self.rule = None;
            return is_first.then(|| self.appender.packed_series(|out| out.extend_from_slice(packed), check, count))?;
        };
        found.write_key(&mut self.key);
        if self.key != self.last.0 {
            self.last.0.clone_from(&self.key);
            self.last.1 = senders.places.get(&self.key).map(|place| &rules[*place]);
        }
        (self.rule, self.is_recorded) = (self.last.1, found.is_recorded);
        match self.rule {
            Some(SenderRule::Keep { .. } | SenderRule::Markers { .. }) => {
                let before = &packed[..found.replica_label.start];
                let after = &packed[found.replica_label.end..];
                let write = |out: &mut Vec<u8>| [before, after].iter().for_each(|part| out.extend_from_slice(part));
                return self.appender.packed_series(write, check, count);
            }
            Some(SenderRule::PairLimit) => {
                self.appender.reject(RejectReason::HaPair, count, || with_series(pair_limit_message(&found), packed))
            }
            None if is_first => {
                self.appender.reject(RejectReason::HaPair, count, || with_series(unusable(senders, &found), packed))
            }
            Some(SenderRule::Drop) | None => {}
        }
        None
    }

    fn known_series(&mut self, _: SeriesId, labels: impl FnOnce() -> Option<Labels>, count: u64) -> Option<SeriesId> {
        self.series(&labels()?, count)
    }

    fn remembered_series(&mut self, id: SeriesId, labels: impl FnOnce() -> Option<Labels>, n: u64) -> Option<SeriesId> {
        self.known_series(id, labels, n)
    }

    fn sample(&mut self, id: SeriesId, timestamp: i64, value: f64) {
        if self.passes(timestamp, SampleValue::Float(value).is_stale()) {
            self.appender.sample(id, timestamp, value);
        }
    }

    fn histogram(&mut self, id: SeriesId, timestamp: i64, value: SampleValue) {
        if self.passes(timestamp, value.is_stale()) {
            self.appender.histogram(id, timestamp, value);
        }
    }

    fn start_zero(&mut self, id: SeriesId, timestamp: i64, zero: SampleValue) {
        if self.passes(timestamp, false) {
            self.appender.start_zero(id, timestamp, zero);
        }
    }

    fn exemplar(&mut self, id: SeriesId, timestamp: i64, value: f64, labels: &Labels) {
        if self.keeps(timestamp, false) {
            self.appender.exemplar(id, timestamp, value, labels);
        }
    }

    fn metadata(&mut self, name: &str, metadata: &Metadata) {
        if matches!(self.plan.pass, DedupPass::First { .. }) {
            self.appender.metadata(name, metadata);
        }
    }

    fn reject(&mut self, reason: RejectReason, sample_count: u64, example: impl FnOnce() -> String) {
        if matches!(self.plan.pass, DedupPass::First { .. }) {
            self.appender.reject(reason, sample_count, example);
        }
    }
}

fn with_series(message: String, packed: &[u8]) -> String {
    match PackedLabels::check(packed) {
        Some(labels) => format!("{message}. One series is {}", limits::quote(&labels.to_labels().to_string())),
        None => message,
    }
}

fn pair_limit_message(found: &PairLabelMatch<'_>) -> String {
    format!(
        "too many HA pairs: there is no capacity for {:?}. All tenants share {}, and a pair is forgotten after an idle hour",
        found.cluster_name().as_ref().map_or("", PairName::as_str),
        HaPairs::PAIRS_MAX
    )
}

/// Explains why [`RequestSurvey`] has created no sender for these labels.
fn unusable(SenderIndex { cluster_labels, replica_label, .. }: &SenderIndex, found: &PairLabelMatch<'_>) -> String {
    let has_value = found.cluster_values().any(|(_, value)| !value.is_empty());
    let present = found.cluster_values().filter(|(_, value)| !has_value || !value.is_empty());
    let mut values = present.chain([(replica_label, found.replica)]);
    let Some((label, value)) = values.find(|(_, value)| labels::name_of(value).is_none()) else {
        let cluster_label = cluster_labels.join(", ");
        return format!(
            "a request may have {SENDERS_MAX} combinations of the labels {cluster_label} and {replica_label}"
        );
    };
    let start = String::from_utf8_lossy(&value[..value.len().min(PairName::BYTES_MAX)]);
    format!(
        "the label {label} of an HA pair must be UTF-8 of at most {} bytes, but has {} bytes and begins with {start:?}",
        PairName::BYTES_MAX,
        value.len()
    )
}
