//! Shows sites to users: in the API, and as problems.

use health::{Problem, ProblemName};
use model::{DurationMs, TenantId, TimestampMs};
use serde_json::{Value, json};

use crate::{Site, SiteSurvey};

/// Limits the problems and the series of metrics for one tenant.
const REPORTED_MAX: usize = 100;

/// The sites of a tenant, for `/api/v1/status/senders`.
#[derive(Clone, Debug, Default)]
pub struct SitesStatus {
    /// The sites, worst first.
    pub sites: Vec<Value>,
    /// The tenant's site labels.
    pub labels: Vec<String>,
    /// Why the list may be outdated.
    pub warning: Option<String>,
}

/// `unconfirmed_for` is the age of the survey, if the last read has failed.
pub(crate) fn as_json(survey: &SiteSurvey, unconfirmed_for: Option<DurationMs>) -> Vec<Value> {
    let as_json = |site| {
        let mut value = site_as_json(site, survey.at);
        if let Some(age) = unconfirmed_for {
            value["unconfirmedSeconds"] = json!(age.as_secs_f64());
        }
        value
    };
    worst_first(survey).into_iter().map(as_json).collect()
}

/// The worst of the overdue sites.
pub(crate) fn overdue(survey: &SiteSurvey) -> impl Iterator<Item = &Site> {
    worst_first(survey).into_iter().take_while(|site| site.state(survey.at).is_overdue()).take(REPORTED_MAX)
}

pub(crate) fn problems(tenant: &TenantId, survey: &SiteSurvey) -> Vec<Problem> {
    let advice = "Check the site's Prometheus and network connection. Its alerts with a `for` keep their state. A \
         retired site is forgotten after an hour.";
    let problem = |site: &Site| {
        let description = site.describe(survey.at) + &naming(tenant);
        Problem::info(ProblemName::SiteOverdue, subject(tenant, site), description, advice)
    };
    let skewed = survey.sites().iter().filter_map(|site| clock_skewed(tenant, site)).take(REPORTED_MAX);
    overdue(survey).filter(|site| site.is_long_overdue(survey.at)).map(problem).chain(skewed).collect()
}

fn clock_skewed(tenant: &TenantId, site: &Site) -> Option<Problem> {
    let lag = site.skew.lag()?;
    // Each node measures a slightly different lag, and only equal descriptions are listed as one problem.
    let amount = DurationMs::mins(((lag.0.abs() + 30_000) / 60_000).max(1));
    let effect = match lag > DurationMs::ZERO {
        true => "in the past, so alerts and instant queries do not see them",
        false => "in the future, so alerts and queries see them that much later",
    };
    let description =
        format!("Site {} keeps sending samples that are about {amount} {effect}.{}", site.labels, naming(tenant));
    let advice = "Synchronise the sender's clock. If it is right, check whether its remote write keeps up.";
    Some(Problem::warning(ProblemName::SiteClockSkewed, subject(tenant, site), description, advice))
}

fn subject(tenant: &TenantId, site: &Site) -> String {
    if tenant.is_anonymous() { site.labels.to_string() } else { format!("{tenant} {}", site.labels) }
}

pub(crate) fn too_many(tenant: &TenantId, error: &str) -> Problem {
    let description = format!(
        "Sites are not watched, so their alerts can resolve when they stop sending: {error}.{}",
        naming(tenant)
    );
    let advice = "List only labels that identify senders in --query.site-labels, or split the tenant.";
    Problem::info(ProblemName::SitesNotWatched, tenant.as_str(), description, advice)
}

fn naming(tenant: &TenantId) -> String {
    if tenant.is_anonymous() { String::new() } else { format!(" The tenant is {tenant}.") }
}

/// Sorts the sites, worst first. Current sites keep the order of their labels, so that the web UI does not reorder them
/// at each refresh.
fn worst_first(survey: &SiteSurvey) -> Vec<&Site> {
    let mut sites = Vec::from_iter(survey.sites().iter().filter(|site| site.is_listed(survey.at)));
    sites.sort_by_key(|site| {
        let state = site.state(survey.at);
        (state, state.is_overdue().then_some(site.newest))
    });
    sites
}

fn site_as_json(site: &Site, now: TimestampMs) -> Value {
    let hint = site.replica_label.map(|label| {
        format!(
            "Its targets are stored more than once, and differ in the label {label}. Give --query.replica-label={label}, \
             or turn ha_pairs on with that replica_label. ha_pairs only deduplicates remote write that has its cluster_label."
        )
    });
    json!({
        "labels": Value::from_iter(site.labels.iter().map(|label| (label.name, label.value))),
        "selector": format!("up{}", site.labels),
        "state": site.state(now).as_str(),
        "newest": DurationMs(site.newest.0).as_secs_f64(),
        "lagSeconds": (now - site.newest).as_secs_f64(),
        "intervalSeconds": site.interval.as_secs_f64(),
        "targets": site.series,
        "hint": hint,
    })
}
