//! The labels that tell the replicas of a series apart.

use std::collections::BTreeMap;

use model::{Exemplar, ExemplarSeries, Labels, TenantId};
use tenants::Tenants;

#[derive(Clone, Debug, Default)]
pub struct ReplicaLabels {
    /// `--query.replica-label`
    pub common: Vec<String>,
    /// Each tenant may have further replica labels.
    pub tenants: Tenants,
}

impl ReplicaLabels {
    /// The replica labels of a tenant, sorted and unique.
    pub(crate) fn for_tenant(&self, tenant: &TenantId) -> Vec<String> {
        let file = self.tenants.current();
        let mut names = self.common.clone();
        if let Some(settings) = file.tenants.get(tenant).filter(|_| file.enabled || tenant.is_anonymous()) {
            names.extend_from_slice(&settings.replica_labels);
        }
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Removes the labels from the series. An exemplar that several replicas have is returned once.
    pub fn merge_exemplars(&self, tenant: &TenantId, found: Vec<ExemplarSeries>) -> Vec<ExemplarSeries> {
        let names = self.for_tenant(tenant);
        if names.is_empty() {
            return found;
        }
        let mut by_labels = BTreeMap::<Labels, Vec<Exemplar>>::new();
        for series in found {
            by_labels.entry(series.labels.without(&names)).or_default().extend(series.exemplars);
        }
        let key = |exemplar: &Exemplar| (exemplar.timestamp, exemplar.labels.clone(), exemplar.value.to_bits());
        let merged = |(labels, mut exemplars): (Labels, Vec<Exemplar>)| {
            exemplars.sort_by_cached_key(key);
            exemplars.dedup_by_key(|exemplar| key(exemplar));
            ExemplarSeries { labels, exemplars }
        };
        by_labels.into_iter().map(merged).collect()
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;

    #[test]
    fn only_the_tenant_with_a_replica_label_gets_each_exemplar_once() {
        let file = config::tenants::parse_tenants("enabled: true\ntenants: {a: {replica_labels: [r]}, b: {}}", "");
        let labels = ReplicaLabels { common: Vec::new(), tenants: Tenants::new(file.unwrap()) };
        let series = |replica: &[(&str, &str)], times: &[i64]| ExemplarSeries {
            labels: Labels::from_pairs([&[("job", "j")], replica].concat()).unwrap(),
            exemplars: Vec::from_iter(times.iter().map(|at| Exemplar {
                labels: Labels::empty(),
                value: 1.0,
                timestamp: Some(TimestampMs(*at)),
            })),
        };
        let found = vec![series(&[("r", "0")], &[1, 3]), series(&[("r", "1")], &[1, 2])];
        let merged = |tenant| labels.merge_exemplars(&TenantId::new(tenant).unwrap(), found.clone());
        assert_eq!(merged("a"), [series(&[], &[1, 2, 3])]);
        assert_eq!(merged("b"), found);
    }
}
