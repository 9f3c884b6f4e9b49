//! Reports samples that are rejected for their timestamp. Their senders do not retry them, and often report nothing.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use health::{Advice, Problem, ProblemName, ProblemRegistry};
use model::{DurationMs, Labels, Metadata, PackedLabels, SampleValue, SeriesId, TenantId, TimestampMs};
use parking_lot::Mutex;
use storage::{Appender, RejectReason, Rejection, SampleSource};

/// How long a problem stays listed. Longer than usual scrape intervals, so that the problem lasts while a sender
/// continues.
const LISTED_FOR: DurationMs = DurationMs::mins(2);
/// A report reads the request again, so each reason gets at most one in this time.
const REPORT_INTERVAL: DurationMs = DurationMs::secs(10);
/// The suggested import starts this much before the oldest rejected sample. Other requests of a backlog, also at other
/// nodes, may have begun earlier. An import stores nothing twice.
const IMPORT_MARGIN: DurationMs = DurationMs::hours(1);

#[derive(Default)]
pub(crate) struct RejectionReports {
    pub(crate) health: ProblemRegistry,
    reported: Mutex<BTreeMap<RejectReason, TimestampMs>>,
    /// Each tenant's gap of rejected samples. Bounded by the number of reports within [`LISTED_FOR`].
    gaps: Mutex<BTreeMap<TenantId, RejectedGap>>,
}

struct RejectedGap {
    start: TimestampMs,
    reported_at: TimestampMs,
}

/// The request that has rejected samples.
pub(crate) struct RejectedRequest<'a, S: ?Sized> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) source: &'a S,
    pub(crate) sender: Option<&'a (dyn Display + Sync)>,
}

impl RejectionReports {
    pub(crate) fn report<S: SampleSource + ?Sized>(
        &self,
        rejections: &[Rejection],
        origin: &RejectedRequest<'_, S>,
        now: TimestampMs,
    ) {
        for Rejection { reason, example, .. } in rejections {
            let why = match reason {
                RejectReason::TooOld => "are too old",
                RejectReason::Closed => "belong to a time whose block is written",
                RejectReason::TooFarInFuture => "are in the future",
                _ => continue,
            };
            if self.is_due(*reason, now) {
                let outlier = origin.outlier(*reason);
                let named = origin.describe(outlier.as_ref().map(|(_, labels)| labels));
                let description = format!("Samples are rejected and lost because they {why}: {example}.{named}");
                let advice =
                    match outlier.filter(|_| *reason != RejectReason::TooFarInFuture && origin.sender.is_some()) {
                        Some((oldest, _)) => self.advise_import(origin.tenant, TimestampMs(oldest), now),
                        None => "Correct the clock on the sender or on this node.".into(),
                    };
                let problem = Problem::warning(ProblemName::SamplesRejected, reason.as_str(), description, advice);
                self.health.report(problem, now, LISTED_FOR);
            }
        }
    }

    /// Suggests an import command. A backlog advances while it is rejected, so the command starts at the oldest sample
    /// of all recent reports.
    fn advise_import(&self, tenant: &TenantId, oldest: TimestampMs, now: TimestampMs) -> Advice {
        let mut gaps = self.gaps.lock();
        gaps.retain(|_, gap| now < gap.reported_at + LISTED_FOR);
        let known = gaps.get(tenant).map(|gap| gap.start).filter(|start| *start <= oldest);
        let start = known.unwrap_or((oldest - IMPORT_MARGIN).max(TimestampMs(0)));
        gaps.insert(tenant.clone(), RejectedGap { start, reported_at: now });
        let tenant_flag = if tenant.is_anonymous() { String::new() } else { format!(" --tenant={tenant}") };
        let start = model::date::format(TimestampMs(start.0 / 1000 * 1000));
        let command =
            format!("narthex tool import --url=NARTHEX_URL --from=SENDER_URL --start={start} --fill-gaps{tenant_flag}");
        if known.is_none() {
            // Log the command too, because the problem resolves two minutes after the backlog ends.
            tracing::warn!(command, "a sender's samples are too old; an import can fill their gap");
        }
        Advice::from("If the sender was disconnected, backfill the gap from its storage with ").command(command).then(
            ", which needs --web.enable-block-upload. Otherwise correct its clock, or raise \
             storage.tsdb.out_of_order_time_window, which costs memory.",
        )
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

impl<S: SampleSource + ?Sized> RejectedRequest<'_, S> {
    /// The time and the series of the sample that is furthest out.
    fn outlier(&self, reason: RejectReason) -> Option<(i64, Labels)> {
        let mut finder =
            OutlierFinder { seeks_newest: reason == RejectReason::TooFarInFuture, current: None, found: None };
        self.source.walk(&mut finder).ok().and(finder.found)
    }

    /// Sentences that name the sender, the tenant, the job and a series, as far as they are known.
    fn describe(&self, series: Option<&Labels>) -> String {
        let mut text = String::new();
        if let Some(sender) = self.sender {
            write!(text, " The sender is {sender}.").unwrap_or_default();
        }
        if *self.tenant != TenantId::anonymous() {
            write!(text, " The tenant is {}.", self.tenant).unwrap_or_default();
        }
        if let Some(labels) = series {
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
        Some(SeriesId::from_packed(labels.as_packed()))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_import_starts_before_the_whole_backlog() {
        let reports = RejectionReports::default();
        let check = |tenant: &str, oldest_hour: i64, minute: i64, expected: &str| {
            let oldest = TimestampMs(0) + DurationMs::hours(oldest_hour);
            let now = TimestampMs(0) + DurationMs::hours(20) + DurationMs::mins(minute);
            let advice = reports.advise_import(&TenantId::new(tenant).unwrap(), oldest, now).text;
            assert!(
                advice.contains(&format!("--start=1970-01-01T{expected}:00:00Z --fill-gaps --tenant={tenant}`")),
                "{advice}"
            );
        };
        check("a", 3, 0, "02");
        check("a", 6, 1, "02");
        check("b", 6, 1, "05");
        check("a", 8, 2, "02");
        check("a", 8, 5, "07");
    }
}
