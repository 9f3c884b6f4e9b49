//! Tenants are separate.

use super::{Violation, results, samples};
use crate::random::history::{History, RejectedWrite};

/// The tenant that sends more series than it may have.
pub const LIMITED: &str = "full";

/// Each named tenant has exactly its own samples, although all have equal series and the default tenant deletes some. A
/// limit rejects only its own tenant's writes, and a broken file changes nothing.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (name, tenant) in &history.tenants {
        let found = samples::check_durable(tenant).into_iter().chain(samples::check_complete(tenant));
        let stale = tenant.refreshes.iter().filter_map(|refresh| results::stale(tenant, refresh));
        let found = found.chain(stale.map(Violation::broken));
        violations.extend(found.map(|one| Violation { text: format!("{name}: {}", one.text), ..one }));
        if history.home_changes > 0 && tenant.refreshes.iter().all(|refresh| refresh.compared == 0) {
            violations.push(Violation::broken(format!("{name}: no answer was compared with a plain one")));
        }
    }
    let is_at_limit = |rejection: &RejectedWrite| rejection.status == 400 && rejection.message.contains("max_series");
    for rejection @ RejectedWrite { tenant, status, message } in &history.refusals {
        // A node with a shifted clock may reject samples with 400.
        if *status != 400 || is_at_limit(rejection) && tenant != LIMITED {
            violations.push(Violation::broken(format!("{tenant} got {status}: {message}")));
        }
    }
    if history.end.is_some() && !history.refusals.iter().any(is_at_limit) {
        violations.push(Violation::broken(format!("{LIMITED} was never refused at its limit")));
    }
    if history.end.is_some() && history.broken_reloads > 0 && history.refused_reloads == 0 {
        violations.push(Violation::broken("no node has logged the mistake in the broken file".to_owned()));
    }
    violations
}
