//! What does not work of the tenants file.

use std::sync::Arc;

use cluster::Features;
use health::{Problem, Registry};

use crate::Access;

pub(crate) fn report(access: &Access, health: &Registry) {
    let access = Arc::downgrade(&access.0);
    health.add_source(move || access.upgrade().map(|shared| problems(&Access(shared))).unwrap_or_default());
}

impl Access {
    /// Lists a problem while tenants have tokens and the listener has no users.
    pub fn warn_of_open_routes(&self, health: &Registry, has_users: impl Fn() -> bool + Send + Sync + 'static) {
        let access = Arc::downgrade(&self.0);
        health.add_source(move || {
            let loaded = Access(access.upgrade()?).in_force().loaded;
            let description = "Tenants have tokens, but whoever sends none is an operator: the configuration, \
                               /metrics and the status of all tenants are open.";
            let advice = "Add basic_auth_users to --web.config.file.";
            let is_open = loaded.file.enabled && !loaded.tokens.is_empty() && !has_users();
            is_open.then(|| Problem::warning("NarthexOperatorRoutesOpen", "", description, advice))
        });
    }
}

fn problems(access: &Access) -> Vec<Problem> {
    let rejected = access.0.source.as_ref().and_then(|source| source.error.lock().clone()).map(|error| {
        let description = format!("The last reload failed, and the tenants file from before is in force: {error}");
        Problem::warning("NarthexTenantsFileRejected", "", description, "Correct the file before a restart.")
    });
    let missing = access.refusal().map(|_| {
        let description = "Tenants are on, but this process has no --tenants.file that enables them. It refuses reads \
                           and writes of clients, runs no scrapes and no rules, and as an ingester admits series \
                           beyond the limits of tenants.";
        let advice = "Give it the tenants file of the cluster, with `enabled: true`.";
        Problem::critical("NarthexTenantsFileMissing", "", description, advice)
    });
    let enabled = access.0.map.get().map_or(Features::ALL, |map| map.borrow().features());
    let waiting = access.report().wanted.except(enabled);
    let waiting = (!waiting.is_empty()).then(|| {
        let description = format!("The tenants file needs features that the cluster has not enabled yet: {waiting}.");
        let advice = "If this lasts, upgrade or start the nodes that /api/v1/status/cluster names under features.";
        Problem::warning("NarthexTenantsFileWaiting", "", description, advice)
    });
    [rejected, missing, waiting].into_iter().flatten().collect()
}
