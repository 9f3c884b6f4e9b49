//! Keeps alerts firing while an HA pair fails over.
//!
//! From the end of an owner until its failover, queries lack the pair's newest samples. No node knows of the failover
//! that early, so it cannot be a [gap](rules::Gap). Instead, each alert waits for that long before it resolves.

use model::DurationMs;
use rules::{GroupDefinition, RuleKind};
use tenants::TenantsFile;

/// Beside its timeout, a failover takes a scrape and a batch of the standby, and the pause. A timeout covers the first
/// two, unless it is very short.
const EXTRA_TIME_MIN: DurationMs = DurationMs::secs(15);

/// Raises `keep_firing_for` of the tenants with pairs to the time of a failover.
pub(crate) fn outlast_failovers(groups: &mut [GroupDefinition], file: &TenantsFile) {
    for group in groups {
        let Some(pairs) = file.tenants.get(&group.tenant).and_then(|tenant| tenant.ha_pairs.as_ref()) else { continue };
        let failover = DurationMs(pairs.failover_timeout.0 + pairs.failover_timeout.max(EXTRA_TIME_MIN).0);
        for rule in &mut group.rules {
            if let RuleKind::Alerting(alerting) = &mut rule.kind {
                alerting.keep_firing_for = alerting.keep_firing_for.max(failover);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use model::TenantId;
    use rules::{LoadOptions, load_group};
    use tenants::{PairLabels, Tenant};

    use super::*;

    #[test]
    fn only_alerts_of_tenants_with_pairs_wait_for_a_failover() {
        let text = "{name: g, rules: [{alert: A, expr: x}, {alert: B, expr: x, keep_firing_for: 5m}]}";
        for (timeout, expected) in [(None, [0, 300]), (Some(2), [17, 300]), (Some(30), [60, 300])] {
            let ha_pairs = timeout.map(|seconds| PairLabels {
                cluster_label: "cluster".to_owned(),
                replica_label: "replica".to_owned(),
                failover_timeout: DurationMs::secs(seconds),
            });
            let tenants = [(TenantId::anonymous(), Tenant { ha_pairs, ..Tenant::default() })].into();
            let mut groups = [load_group("n", text, &LoadOptions::default()).unwrap().0];
            outlast_failovers(&mut groups, &TenantsFile { tenants, ..TenantsFile::default() });
            let found = groups[0].rules.iter().map(|rule| rule.alerting().unwrap().keep_firing_for);
            assert_eq!(Vec::from_iter(found), expected.map(DurationMs::secs));
        }
    }
}
