//! Shows sites to users: in the API, and as problems.

use health::Problem;
use model::{DurationMs, TenantId, TimestampMs};
use serde_json::{Value, json};

use crate::{Site, Survey};

/// A site that is overdue for this long is a problem. The restart of a sender takes less.
const PROBLEM_AFTER: DurationMs = DurationMs::mins(2);
/// Limits the problems and the series of metrics for one tenant.
const REPORTED_MAX: usize = 100;

/// The sites of a tenant, for `/api/v1/status/senders`.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The worst first.
    pub sites: Vec<Value>,
    /// The tenant's site labels.
    pub labels: Vec<String>,
    /// Why the list may be outdated.
    pub warning: Option<String>,
}

pub(crate) fn as_json(survey: &Survey) -> Vec<Value> {
    worst_first(survey).into_iter().map(|site| site_as_json(site, survey.at)).collect()
}

/// The worst of the overdue sites.
pub(crate) fn overdue(survey: &Survey) -> impl Iterator<Item = &Site> {
    worst_first(survey).into_iter().take_while(|site| site.state(survey.at).is_overdue()).take(REPORTED_MAX)
}

pub(crate) fn problems(tenant: &TenantId, survey: &Survey) -> Vec<Problem> {
    let advice =
        "Check its Prometheus and its link. Its alerts stay as they are. A retired site is forgotten after an hour.";
    let problem = |site: &Site| {
        let description = site.describe(survey.at) + &naming(tenant);
        let subject = if tenant.is_anonymous() { site.labels.to_string() } else { format!("{tenant} {}", site.labels) };
        Problem::info("NarthexSiteOverdue", subject, description, advice)
    };
    overdue(survey).filter(|site| survey.at - site.due_at() >= PROBLEM_AFTER).map(problem).collect()
}

pub(crate) fn too_many(tenant: &TenantId, error: &str) -> Problem {
    let description = format!("Sites are not watched, so their silence can end alerts: {error}.{}", naming(tenant));
    let advice = "Give --query.site-labels only labels that name senders, or divide the tenant.";
    Problem::info("NarthexSitesNotWatched", tenant.as_str(), description, advice)
}

fn naming(tenant: &TenantId) -> String {
    if tenant.is_anonymous() { String::new() } else { format!(" The tenant is {tenant}.") }
}

/// Current sites keep the order of their labels, so that a page does not reorder them at each refresh.
fn worst_first(survey: &Survey) -> Vec<&Site> {
    let mut sites = Vec::from_iter(survey.sites());
    sites.sort_by_key(|site| {
        let state = site.state(survey.at);
        (state, state.is_overdue().then_some(site.newest))
    });
    sites
}

fn site_as_json(site: &Site, now: TimestampMs) -> Value {
    let hint = site.replica_label.map(|label| {
        format!(
            "Its targets are stored more than once, and differ in the label {label}. Turn ha_pairs on with that \
             replica_label, or give --query.replica-label={label}."
        )
    });
    json!({
        "labels": Value::from_iter(site.labels.iter().map(|label| (label.name, label.value))),
        "selector": format!("up{}", site.labels),
        "state": site.state(now).as_str(),
        "newest": DurationMs(site.newest.0).as_secs_f64(),
        "lagSeconds": (now - site.newest).max(DurationMs::ZERO).as_secs_f64(),
        "intervalSeconds": site.interval.as_secs_f64(),
        "targets": site.series,
        "hint": hint,
    })
}
