//! The problems that the series limits report.

use std::sync::atomic::Ordering;

use health::{Problem, ProblemName};
use model::DurationMs;
use role_api::{LimitStatus, RejectedMetric};

use crate::Ingester;

/// A metric is a problem for this long after its last rejection.
const REJECTION_TTL: DurationMs = DurationMs::mins(5);
/// Utilisation of a budget at which the warning starts. A metric whose cardinality explodes is stopped at 80 %, so the
/// warning must come earlier.
const NEAR_PERCENT: u64 = 70;
/// Utilisation of a tenant's limit at which the warning starts. No series is rejected below that limit.
const TENANT_NEAR_PERCENT: u64 = 80;

impl Ingester {
    pub(crate) fn limit_problems(&self) -> Vec<Problem> {
        let LimitStatus { series, series_max, bytes, bytes_max, .. } = self.usage();
        let now = self.now();
        let rejected = self.admission.culprits.lock().most_rejected_for_capacity(self.head(), now);
        let rejected: Vec<_> = rejected.iter().filter(|metric| now - metric.last_rejected < REJECTION_TTL).collect();
        let mut problems = Vec::from_iter(rejection_problem(&rejected));
        if self.is_full_substitute() {
            problems.push(Problem::critical(
                ProblemName::SeriesRefused,
                "failover",
                "There is no memory for more series of the group that has failed over. Writes with new ones get 503.",
                "Restore the quorum of that group, or drop the new series at their source.",
            ));
        }
        if self.is_out_of_memory() {
            problems.push(Problem::critical(
                ProblemName::OutOfMemory,
                "",
                "The process uses more than 90 % of its memory, and rejects all writes.",
                "Give it more memory, or delete series.",
            ));
        }
        for (used, max, what) in [(bytes, bytes_max, "--memory.limit"), (series, series_max, "--storage.max-series")] {
            if let Some(percent) = (used * 100).checked_div(max).filter(|percent| *percent >= NEAR_PERCENT) {
                let description = format!("Series use {percent} % of their budget under {what}.");
                let map = self.owners.try_read().and_then(|owners| Some(owners.as_ref()?.map.clone()));
                let moved = map.and_then(|map| self.moved_series(&map)).filter(|(moved, _)| {
                    what == "--memory.limit" && used.saturating_sub(*moved) * 100 < max * NEAR_PERCENT
                });
                let advice = if let Some((_, freed_at)) = moved {
                    let freed_at = model::date::format(freed_at);
                    &format!(
                        "Wait: moved series are freed at about {freed_at}. If series are rejected, raise the limit."
                    )
                } else if what == "--memory.limit" && percent > 100 && !self.peers().is_empty() {
                    "Give all members of the group the same limit: each holds what any of them admits."
                } else {
                    "Raise the limit, add a group of ingesters, or reduce cardinality."
                };
                problems.push(Problem::warning(ProblemName::SeriesNearLimit, what, description, advice));
            }
        }
        problems.extend(self.tenants_near_limit());
        // A deletion that waits matters only while memory is short.
        if !problems.is_empty() {
            problems.extend(self.waiting_deletion());
        }
        if self.head().dropped_metadata() > 0 {
            problems.push(Problem::info(
                ProblemName::MetadataDropped,
                "",
                "There are too many metric families, or their help texts are too long: further metadata is not \
                 stored. Samples are not affected.",
                "Look for metric names that contain an id, and for long help texts.",
            ));
        }
        problems
    }

    fn tenants_near_limit(&self) -> Vec<Problem> {
        let shares = &self.admission.shares;
        let file = self.admission.shares.tenants.current();
        let problem = |tenant| {
            let max = file.limits(tenant).max_series?;
            let share = shares.tenant_share(self.head(), tenant, max, 0)?;
            let percent =
                (share.used * 100).checked_div(share.max).filter(|percent| *percent >= TENANT_NEAR_PERCENT)?;
            let name = file.name(tenant);
            let consequence = if percent >= 100 { " Its new series are rejected." } else { "" };
            let description = format!("Tenant {name:?} uses {percent} % of its max_series of {max}.{consequence}");
            let advice = "Raise the limit in --tenants.file, or reduce the tenant's cardinality.";
            Some(Problem::warning(ProblemName::TenantNearLimit, name, description, advice))
        };
        file.tenants.keys().filter_map(problem).collect()
    }

    fn waiting_deletion(&self) -> Option<Problem> {
        if !self.admission.is_deletion_waiting.load(Ordering::Relaxed) {
            return None;
        }
        let (peer, _) = self.peers().into_iter().find(|(_, status)| !status.keeps_up(self.now()))?;
        let description =
            format!("Deleted series stay in memory until {} has the samples of this ingester.", peer.node);
        let advice = "Start that ingester, or add one in its zone to replace it. Until then, drop the series at their \
                      source, or raise the limit.";
        Some(Problem::warning(ProblemName::DeletionWaits, "", description, advice))
    }
}

/// One problem for all metrics, so that small ones that are rejected beside the largest do not displace its alert.
fn rejection_problem(rejected: &[&RejectedMetric]) -> Option<Problem> {
    let RejectedMetric { job, metric, label, series, .. } = rejected.iter().max_by_key(|metric| metric.series)?;
    let others = if rejected.len() > 1 { ", and of smaller metrics," } else { "" };
    let description = format!(
        "New series of metric {metric:?} of job {job:?}{others} are rejected. It has {series} series in an ingester."
    );
    let advice = match label.as_str() {
        "" => "Other metrics use up the series limit: check cardinality at /api/v1/status/tsdb, or raise the limit."
            .to_owned(),
        _ => format!("Drop its label {label:?}, which has the highest cardinality, or raise the limit."),
    };
    Some(Problem::critical(ProblemName::SeriesRefused, "", description, advice))
}
