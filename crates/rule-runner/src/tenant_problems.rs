//! The alerts about Narthex that a tenant with its own Alertmanagers gets too.
//!
//! Their texts are fixed, because the operator's may name nodes, paths and the senders of other tenants.

use std::collections::BTreeMap;
use std::sync::Arc;

use health::ProblemName;
use model::TenantId;
use rules::Notification;
use tenants::TenantsFile;

/// The tenant that an alert of the operator is about, and its version for that tenant.
pub(crate) fn for_tenant(alert: &Notification, file: &TenantsFile) -> Option<(TenantId, Notification)> {
    let (summary, advice) = match ProblemName::from_name(alert.labels.get("alertname")?) {
        ProblemName::TenantNearLimit => (
            "Your tenant is near its max_series, at which new series are rejected.",
            "See /api/v1/status/limits. Reduce your cardinality, or ask the operator for a higher limit.",
        ),
        ProblemName::TenantRateLimited => (
            "Your tenant is at its max_samples_per_second, so samples are late or rejected.",
            "See /api/v1/status/senders. Send less, or ask the operator for a higher limit.",
        ),
        ProblemName::TenantRulesNotLoaded => (
            "Some rules or Alertmanagers of your tenant are not loaded as they are configured.",
            "Check your rule files with `narthex tool check rules`, or ask the operator for the error.",
        ),
        _ => return None,
    };
    let subject = alert.labels.get("subject")?;
    let (id, _) =
        file.tenants.iter().find(|(id, tenant)| file.name(id) == subject && !tenant.alertmanagers.is_empty())?;
    let mut annotations = BTreeMap::from([
        ("summary".to_owned(), summary.to_owned()),
        ("description".to_owned(), format!("{summary} {advice}")),
    ]);
    annotations.extend(alert.annotations.get_key_value("runbook").map(|(key, link)| (key.clone(), link.clone())));
    let own = Notification {
        labels: alert.labels.without(&["node"]),
        annotations: Arc::new(annotations),
        starts_at: alert.starts_at,
        ends_at: alert.ends_at,
        generator_url: alert.generator_url.clone(),
        delivery: Default::default(),
    };
    file.enabled.then(|| (id.clone(), own))
}
