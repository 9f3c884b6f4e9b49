//! Reports problems with the tenants file.

use std::sync::Arc;
use std::time::Duration;

use cluster::{Features, TenantsReporter};
use health::{Problem, ProblemName, ProblemRegistry};

use crate::Access;
use crate::access::TenancyMode;

/// How long a write with an ignored header is reported as a problem.
const IGNORED_HEADER_LASTS: Duration = Duration::from_secs(300);

pub(crate) fn report(access: &Access, health: &ProblemRegistry) {
    let access = Arc::downgrade(&access.0);
    health.add_source(move || access.upgrade().map(|shared| problems(&Access(shared))).unwrap_or_default());
}

impl Access {
    /// Lists a problem while a request without credentials can read the results of federated rules.
    pub fn warn_of_exposed_sources(
        &self,
        health: &ProblemRegistry,
        has_users: impl Fn() -> bool + Send + Sync + 'static,
    ) {
        let tenants = self.tenants().clone();
        health.add_source(move || (tenants.current().exposes_source_tenants() && !has_users()).then(exposed_sources));
    }
}

fn exposed_sources() -> Problem {
    let description = "The default tenant has allowed_source_tenants and needs no credentials. Anyone can read what its \
                       rules copy from those tenants.";
    let advice = "Set `require_tenant: true` in --tenants.file, or move the grant and the rules to a named tenant.";
    Problem::warning(ProblemName::SourceTenantsExposed, "", description, advice)
}

fn problems(access: &Access) -> Vec<Problem> {
    let rejected = access.0.source.as_ref().and_then(|source| source.error.lock().clone()).map(|error| {
        let description = format!("The last reload failed, and the previous tenants file is still active: {error}");
        Problem::warning(ProblemName::TenantsFileRejected, "", description, "Correct the file before a restart.")
    });
    let in_force = access.in_force();
    let file = &in_force.newest.file;
    let missing = access.blanket_denial().filter(|_| !file.switched_off).map(|_| {
        let description = "Multi-tenancy is enabled, but this process has no --tenants.file that enables it. The \
             process rejects client reads and writes, runs no scrapes or rules, and as an ingester accepts no new \
             series.";
        let advice = "Give it the tenants file of the cluster, with `enabled: true`.";
        Problem::critical(ProblemName::TenantsFileMissing, "", description, advice)
    });
    let enabled = access.0.map.get().map_or(Features::ALL, |map| map.borrow().features());
    let needed = access.report().wanted;
    let waiting = needed.except(enabled);
    let waiting = (!waiting.is_empty()).then(|| {
        let description = format!("The tenants file needs features that the cluster has not enabled yet: {waiting}.");
        let advice = "Their settings, except max_series, have no effect until then. See features in \
             /api/v1/status/cluster for what blocks them.";
        Problem::warning(ProblemName::TenantsFileWaiting, "", description, advice)
    });
    let still_on = (file.switched_off && in_force.mode != TenancyMode::Off).then(|| {
        let description =
            "The tenants file has `switched_off: true`, which waits until no node has multi-tenancy enabled.";
        Problem::warning(ProblemName::TenantsFileWaiting, "switched_off", description, "Give all nodes the same file.")
    });
    let is_ignored = access.0.header_ignored_at.lock().is_some_and(|at| at.elapsed() < IGNORED_HEADER_LASTS);
    let ignored = is_ignored.then(|| {
        let description = "Writes have the header THANOS-TENANT, and are not stored for the tenant that it names.";
        let advice = "Give the senders tokens of their tenants, or set `enabled` and `trust_header` in --tenants.file.";
        Problem::warning(ProblemName::TenantHeaderIgnored, "", description, advice)
    });
    let misplaced = file.tenants_named_like_keys().map(|name| {
        let description = format!("The tenants file has a tenant called {name}, which is also a key of the file.");
        Problem::warning(
            ProblemName::SettingWithoutEffect,
            format!("tenant {name}"),
            description,
            "Check its indentation.",
        )
    });
    let hidden = file.hidden_retentions().into_iter().map(|(line, text)| {
        let description = format!("In the tenants file, {text}.");
        let subject = format!("retention_by_series in line {line}");
        Problem::warning(ProblemName::SettingWithoutEffect, subject, description, "Move the more specific entry up.")
    });
    let pair_labels = tenants::unlikely_pair_labels(file).into_iter().map(|(label, text)| {
        let description = format!("In the tenants file, {text}.");
        let advice = "Correct the label. HA deduplication ignores series that lack it.";
        Problem::warning(ProblemName::SettingWithoutEffect, format!("ha_pairs label {label}"), description, advice)
    });
    let retention = file.ignored_retention().map(|retention| {
        let description = format!(
            "In the tenants file, `retention: {retention}` has no effect without `enabled: true`. Blocks expire by the \
             retention of the process or cluster."
        );
        let advice = "Set --storage.tsdb.retention.time instead, or enable multi-tenancy.";
        Problem::warning(ProblemName::SettingWithoutEffect, "retention in the tenants file", description, advice)
    });
    let removed_tokens = access.0.removed_tokens.lock().problems(file);
    [rejected, missing, waiting, still_on, ignored, retention]
        .into_iter()
        .flatten()
        .chain(misplaced)
        .chain(hidden)
        .chain(pair_labels)
        .chain(removed_tokens)
        .collect()
}
