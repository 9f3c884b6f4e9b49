//! The metadata of a tenant. That of routed series is stored in the tenant of the sender's token.

use std::collections::{BTreeMap, HashSet};

use model::{DurationMs, METRIC_NAME, Metadata, MetricType, TenantId, TimeRange};
use storage::{LabelQuery, Missing};

use super::Api;
use crate::MetadataSource;

/// A tenant has a metric if it has a sample this close to now.
const RECENT: DurationMs = DurationMs::hours(3);

pub(super) type Families = BTreeMap<String, Vec<Metadata>>;

/// The tenant's own metadata, and that of its routers for the other metrics of which it has routed series.
pub(super) async fn of_tenant(
    api: &Api,
    source: &dyn MetadataSource,
    tenant: &TenantId,
    family: Option<&str>,
    missing: &Missing,
) -> Families {
    let mut all = source.metadata(tenant, family, missing).await;
    let file = api.evaluator.tenants().current();
    let routers = Vec::from_iter(file.routers_of(tenant));
    if routers.is_empty() {
        return all;
    }
    let now = process::clock::now();
    let range = TimeRange::new(now - RECENT, now + RECENT);
    let query =
        LabelQuery { tenant: tenant.clone(), range, matcher_sets: file.routing.route_selectors(tenant), limit: None };
    let names: HashSet<String> = match api.evaluator.store().label_values(METRIC_NAME, query).await {
        Ok(found) => {
            missing.add_all(&found.missing);
            found.values.into_iter().collect()
        }
        Err(error) => {
            missing.add(format!("the metadata of routed series is missing: {error}"));
            return all;
        }
    };
    let mut router_families = Families::new();
    for router in routers {
        let mut routed = source.metadata(router, family, missing).await;
        routed.retain(|family, found| {
            let mut suffixes = found.iter().flat_map(|metadata| suffixes(metadata.metric_type));
            names.contains(family) || suffixes.any(|suffix| names.contains(&format!("{family}{suffix}")))
        });
        merge(&mut router_families, routed);
    }
    router_families.append(&mut all);
    router_families
}

/// What the names of a family's series may have after the name of the family.
fn suffixes(metric_type: MetricType) -> &'static [&'static str] {
    match metric_type {
        MetricType::Counter => &["_total"],
        MetricType::Histogram => &["_bucket", "_count", "_sum"],
        MetricType::GaugeHistogram => &["_bucket", "_gcount", "_gsum"],
        MetricType::Summary => &["_count", "_sum"],
        MetricType::Info => &["_info"],
        MetricType::Unknown | MetricType::Gauge | MetricType::StateSet => &[],
    }
}

/// Adds the metadata that `all` lacks.
pub(super) fn merge(all: &mut Families, more: Families) {
    if all.is_empty() {
        *all = more;
        return;
    }
    for (family, mut found) in more {
        let known = all.entry(family).or_default();
        found.retain(|metadata| !known.contains(metadata));
        known.append(&mut found);
    }
}
