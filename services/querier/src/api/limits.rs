//! `/api/v1/status/limits`: the utilisation of series limits, memory budgets and tenant limits, and which metrics are
//! rejected.

use std::collections::BTreeMap;

use json::{put_list, put_text, put_uint};
use limits::{BudgetUsage, Memory};
use model::{TenantId, date};
use role_api::{RejectedMetric, TenantStatus};
use tenants::TenantsFile;

use super::Api;
use super::form::Form;
use super::response::{ApiResponse, ApiResult};

/// Maximum number of rejected metrics that are listed for a tenant.
const REJECTED_METRICS_MAX: usize = 10;

pub(crate) async fn limits(api: &Api, form: &Form) -> ApiResult {
    let file = api.evaluator.tenants().current();
    let is_operator = form.caller.is_operator();
    let groups = if is_operator { api.sources.status.limits().await } else { Vec::new().into() };
    let memory = &api.sources.process.memory;
    let queries = is_operator.then_some(api.evaluator.memory());
    let budgets = if is_operator { memory.usage() } else { Vec::new() };
    let mut warnings = groups.warnings;
    let mut tenants = Vec::new();
    if file.enabled {
        let own = if is_operator { Vec::new() } else { form.caller.tenants().to_vec() };
        let held = api.sources.status.tenant_limits(own.clone()).await;
        tenants = sum_of_groups(if is_operator { file.tenants.keys().cloned().collect() } else { own }, held.value);
        warnings.extend(held.warnings);
        warnings.sort();
        warnings.dedup();
    }
    let put = |out: &mut Vec<u8>| {
        out.extend_from_slice(b"{\"groups\":");
        put_list(out, b"[]", &groups.value, |out, (group, status)| {
            number(out, "{\"group\":", (*group).into());
            number(out, ",\"series\":", status.series);
            number(out, ",\"seriesLimit\":", status.series_max);
            number(out, ",\"bytes\":", status.bytes);
            number(out, ",\"bytesLimit\":", status.bytes_max);
            out.extend_from_slice(b",\"refused\":");
            put_list(out, b"[]", &status.rejected, put_rejected);
            out.push(b'}');
        });
        number(out, ",\"queries\":{\"bytes\":", queries.map_or(0, |budget| budget.used_bytes() as u64));
        number(out, ",\"bytesLimit\":", queries.and_then(|budget| budget.bytes_max()).unwrap_or(0) as u64);
        out.push(b'}');
        put_budgets(out, &budgets);
        if file.enabled {
            out.extend_from_slice(b",\"tenants\":");
            put_list(out, b"[]", &tenants, |out, status| put_tenant(out, status, &file, memory));
        }
        out.push(b'}');
    };
    Ok(ApiResponse::with_warnings(warnings, put))
}

/// One status for each tenant that is `listed` or `held`.
pub(super) fn sum_of_groups(listed: Vec<TenantId>, held: Vec<TenantStatus>) -> Vec<TenantStatus> {
    let empty = |tenant| TenantStatus { tenant, series: 0, exemplars: 0, metadata: 0, rejected: Vec::new() };
    let mut sums = BTreeMap::new();
    for part in listed.into_iter().map(empty).chain(held) {
        let sum = sums.entry(part.tenant.clone()).or_insert_with(|| empty(part.tenant));
        sum.series += part.series;
        sum.exemplars += part.exemplars;
        sum.metadata += part.metadata;
        for rejected in part.rejected {
            match sum.rejected.iter_mut().find(|known| known.job == rejected.job && known.metric == rejected.metric) {
                Some(known) => {
                    known.series += rejected.series;
                    known.rejections += rejected.rejections;
                    known.last_rejected = known.last_rejected.max(rejected.last_rejected);
                }
                None => sum.rejected.push(rejected),
            }
        }
    }
    for sum in sums.values_mut() {
        sum.rejected.sort_by_key(|rejected| std::cmp::Reverse(rejected.rejections));
        sum.rejected.truncate(REJECTED_METRICS_MAX);
    }
    sums.into_values().collect()
}

fn put_tenant(out: &mut Vec<u8>, status: &TenantStatus, file: &TenantsFile, memory: &Memory) {
    let limits = file.limits(&status.tenant);
    out.extend_from_slice(b"{\"tenant\":");
    put_text(out, file.name(&status.tenant));
    for (before, value) in [
        (",\"series\":", Some(status.series)),
        (",\"seriesLimit\":", limits.max_series),
        (",\"samplesPerSecondLimit\":", limits.max_samples_per_second),
        (",\"exemplars\":", Some(status.exemplars)),
        (",\"exemplarsLimit\":", limits.max_exemplars),
        (",\"metadata\":", Some(status.metadata)),
        (",\"metadataLimit\":", limits.max_metadata),
        (",\"ruleGroupsLimit\":", limits.max_rule_groups),
        (",\"samplesPerQueryLimit\":", limits.max_samples_per_query),
        (",\"seriesPerQueryLimit\":", limits.max_series_per_query),
        (",\"concurrentQueriesLimit\":", limits.max_concurrent_queries),
    ] {
        number(out, before, value.unwrap_or(0));
    }
    for (before, duration) in [
        (",\"queryRangeLimit\":", limits.max_query_range),
        (",\"queryTimeout\":", limits.query_timeout),
        (",\"retention\":", limits.retention),
    ] {
        out.extend_from_slice(before.as_bytes());
        put_text(out, &duration.map(|duration| duration.to_string()).unwrap_or_default());
    }
    out.extend_from_slice(b",\"refused\":");
    put_list(out, b"[]", &status.rejected, put_rejected);
    put_budgets(out, &memory.usage_of(&status.tenant));
    out.push(b'}');
}

fn put_budgets(out: &mut Vec<u8>, budgets: &[BudgetUsage]) {
    out.extend_from_slice(b",\"budgets\":");
    put_list(out, b"[]", budgets, |out, usage| {
        out.extend_from_slice(b"{\"name\":");
        put_text(out, usage.name);
        number(out, ",\"bytes\":", usage.used_bytes as u64);
        number(out, ",\"bytesLimit\":", usage.limit_bytes.unwrap_or(0) as u64);
        out.push(b'}');
    });
}

fn number(out: &mut Vec<u8>, before: &str, number: u64) {
    out.extend_from_slice(before.as_bytes());
    put_uint(out, number);
}

fn put_rejected(out: &mut Vec<u8>, rejected: &RejectedMetric) {
    let RejectedMetric { job, metric, label, series, rejections, last_rejected, why } = rejected;
    for (before, text) in [
        ("{\"job\":", job),
        (",\"metric\":", metric),
        (",\"label\":", label),
        (",\"lastRefused\":", &date::format(*last_rejected)),
        (",\"message\":", why),
    ] {
        out.extend_from_slice(before.as_bytes());
        put_text(out, text);
    }
    number(out, ",\"series\":", *series);
    number(out, ",\"refusals\":", *rejections);
    out.push(b'}');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_use_and_the_rejections_of_a_tenant_are_summed_over_groups() {
        let [a, idle] = ["a", "idle"].map(|name| TenantId::new(name).unwrap());
        let rejected = |(metric, n): &(&str, u64)| RejectedMetric {
            metric: (*metric).to_owned(),
            series: *n,
            rejections: *n,
            ..RejectedMetric::default()
        };
        let status = |tenant: &TenantId, n: u64, metrics: &[(&str, u64)]| TenantStatus {
            tenant: tenant.clone(),
            series: n,
            exemplars: 2 * n,
            metadata: 3 * n,
            rejected: metrics.iter().map(rejected).collect(),
        };
        let held = vec![status(&a, 1, &[("x", 4), ("y", 3)]), status(&a, 2, &[("y", 2)])];
        let expected = [status(&a, 3, &[("y", 5), ("x", 4)]), status(&idle, 0, &[])];
        assert_eq!(sum_of_groups(vec![idle], held), expected);
    }
}
