//! Reports rejected samples. Their senders do not retry them, and often report nothing.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use health::{Advice, Problem, ProblemName, ProblemRegistry};
use model::{DurationMs, Labels, TenantId, TimestampMs};
use parking_lot::Mutex;
use storage::{RejectReason, Rejection, SampleSource};

use crate::examples::oldest_sample;

/// How long a problem stays listed. Longer than usual scrape intervals, so that the problem lasts while a sender
/// continues.
const LISTED_FOR: DurationMs = DurationMs::mins(2);
/// Each reason gets at most one report in this time.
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
        for rejection in rejections {
            let Rejection { reason, example, series, .. } = rejection;
            let why = match reason {
                RejectReason::TooOld => Some("are too old"),
                RejectReason::Closed => Some("belong to a time whose block is written"),
                RejectReason::TooFarInFuture => Some("are in the future"),
                _ => None,
            };
            if (why.is_none() && origin.sender.is_none()) || !self.is_due(*reason, now) {
                continue;
            }
            // Scrapes and rules log their own rejections.
            if let Some(sender) = origin.sender {
                let (reason, example) = (reason.as_str(), rejection.describe());
                tracing::warn!(%sender, tenant = %origin.tenant, reason, example, "samples rejected");
            }
            let Some(why) = why else { continue };
            let named = origin.describe(series.as_ref());
            let description = format!("Samples are rejected and lost because they {why}: {example}.{named}");
            let is_backlog = *reason != RejectReason::TooFarInFuture && origin.sender.is_some();
            let oldest = is_backlog.then(|| oldest_sample(origin.tenant, origin.source, TimestampMs(i64::MIN)));
            let advice = match oldest.flatten() {
                Some((oldest, _)) => self.advise_import(origin.tenant, oldest, now),
                None => "Correct the clock on the sender or on this node.".into(),
            };
            let problem = Problem::warning(ProblemName::SamplesRejected, reason.as_str(), description, advice);
            self.health.report(problem, now, LISTED_FOR);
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
