//! Reports samples that are rejected for their time. Their senders do not repeat them, and often tell nobody.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use health::{Problem, Registry};
use model::{DurationMs, Labels, Metadata, PackedLabels, SampleValue, SeriesId, TenantId, TimestampMs};
use parking_lot::Mutex;
use storage::{Appender, RejectReason, Rejection, SampleSource};

/// Longer than usual scrape intervals, so that the problem lasts while a sender goes on.
const LISTED_FOR: DurationMs = DurationMs::mins(2);
/// A report reads the request again, so each reason gets at most one in this time.
const REPORT_INTERVAL: DurationMs = DurationMs::secs(10);

#[derive(Default)]
pub(crate) struct RejectionReports {
    pub(crate) health: Registry,
    reported: Mutex<BTreeMap<RejectReason, TimestampMs>>,
}

/// The request that has rejected samples.
pub(crate) struct Origin<'a, S: ?Sized> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) source: &'a S,
    pub(crate) sender: Option<&'a (dyn Display + Sync)>,
}

impl RejectionReports {
    pub(crate) fn report<S: SampleSource + ?Sized>(
        &self,
        rejections: &[Rejection],
        origin: &Origin<'_, S>,
        now: TimestampMs,
    ) {
        let late = "Correct the clock of the sender. For late senders, raise storage.tsdb.out_of_order_time_window.";
        for Rejection { reason, example, .. } in rejections {
            let (why, advice) = match reason {
                RejectReason::TooOld => ("are too old", late),
                RejectReason::Closed => ("belong to a time whose block is written", late),
                RejectReason::TooFarInFuture => ("are in the future", "Correct the clock of the sender, or this one."),
                _ => continue,
            };
            if self.is_due(*reason, now) {
                let description =
                    format!("Samples are refused and lost because they {why}: {example}.{}", origin.describe(*reason));
                let problem = Problem::warning("NarthexSamplesRejected", reason.as_str(), description, advice);
                self.health.report(problem, now, LISTED_FOR);
            }
        }
    }

    fn is_due(&self, reason: RejectReason, now: TimestampMs) -> bool {
        let mut reported = self.reported.lock();
        let is_recent = reported.get(&reason).is_some_and(|at| *at <= now && now < *at + REPORT_INTERVAL);
        if !is_recent {
            reported.insert(reason, now);
        }
        !is_recent
    }
}

impl<S: SampleSource + ?Sized> Origin<'_, S> {
    /// Sentences that name the sender, the tenant, the job and a series, as far as they are known.
    fn describe(&self, reason: RejectReason) -> String {
        let mut finder =
            OutlierFinder { seeks_newest: reason == RejectReason::TooFarInFuture, current: None, found: None };
        let series = self.source.walk(&mut finder).ok().and(finder.found);
        let mut text = String::new();
        if let Some(sender) = self.sender {
            write!(text, " The sender is {sender}.").unwrap_or_default();
        }
        if *self.tenant != TenantId::anonymous() {
            write!(text, " The tenant is {}.", self.tenant).unwrap_or_default();
        }
        if let Some((_, labels)) = series {
            let job = labels.get("job").map(|job| format!(" of job {job:?}")).unwrap_or_default();
            write!(text, " One series{job} is {labels}.").unwrap_or_default();
        }
        text
    }
}

/// Finds the series with the oldest or the newest sample.
struct OutlierFinder {
    seeks_newest: bool,
    current: Option<Labels>,
    found: Option<(i64, Labels)>,
}

impl Appender for OutlierFinder {
    fn begin_unit(&mut self, _: usize) {}

    fn last_written_at(&mut self, _: Option<u64>) {}

    fn series(&mut self, labels: &Labels, _: u64) -> Option<SeriesId> {
        self.current = Some(labels.clone());
        Some(SeriesId::of_packed(labels.as_packed()))
    }

    fn packed_series(
        &mut self,
        write_packed: impl FnOnce(&mut Vec<u8>),
        check: impl FnOnce(&[u8]) -> Result<(), String>,
        sample_count: u64,
    ) -> Option<SeriesId> {
        let mut packed = Vec::new();
        write_packed(&mut packed);
        check(&packed).ok()?;
        self.series(&PackedLabels::check(&packed)?.to_labels(), sample_count)
    }

    fn known_series(&mut self, id: SeriesId, labels: impl FnOnce() -> Option<Labels>, _: u64) -> Option<SeriesId> {
        self.current = Some(labels()?);
        Some(id)
    }

    fn remembered_series(
        &mut self,
        id: SeriesId,
        labels: impl FnOnce() -> Option<Labels>,
        count: u64,
    ) -> Option<SeriesId> {
        self.known_series(id, labels, count)
    }

    fn sample(&mut self, _: SeriesId, timestamp: i64, _: f64) {
        let is_further = |(at, _): &(i64, Labels)| if self.seeks_newest { timestamp > *at } else { timestamp < *at };
        if self.found.as_ref().is_none_or(is_further) {
            self.found = self.current.clone().map(|labels| (timestamp, labels));
        }
    }

    fn histogram(&mut self, id: SeriesId, timestamp: i64, _: SampleValue) {
        self.sample(id, timestamp, 0.0);
    }

    fn exemplar(&mut self, _: SeriesId, _: i64, _: f64, _: &Labels) {}

    fn metadata(&mut self, _: &str, _: &Metadata) {}

    fn reject(&mut self, _: RejectReason, _: u64, _: impl FnOnce() -> String) {}
}
