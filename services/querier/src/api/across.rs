//! What a request reads: its tenant, or several as one.

use std::sync::Arc;

use evaluator::{AcrossTenants, Evaluator, NamedTenant};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use global_view::ViewScope;
use model::{ExemplarSeries, Matcher, TenantId, TimeRange};
use storage::Queryable;
use tenant_access::Caller;

use super::error::ApiError;
use super::form::Form;
use super::metadata::{self, Families};
use super::{Api, global, held};
use crate::{ExemplarSource, MetadataSource};

/// Tenants whose exemplars or metadata are requested at the same time.
const CONCURRENT_TENANTS_MAX: usize = 8;

/// `store` as the caller reads it.
pub(crate) fn store(api: &Api, caller: &Caller, store: Arc<dyn Queryable>) -> Arc<dyn Queryable> {
    match several(api, caller) {
        Some(tenants) => Arc::new(AcrossTenants::new(store, tenants)),
        None => store,
    }
}

/// `evaluator` with the limits of all tenants of the caller, or with those of a guest's own.
pub(crate) fn evaluator(caller: &Caller, evaluator: Evaluator) -> Evaluator {
    let evaluator = if caller.is_guest() { evaluator.with_only_owner_limit() } else { evaluator };
    if caller.is_cross_tenant() { evaluator.across(caller.tenants()) } else { evaluator }
}

/// Sorted by the labels of the series. `sets` is not empty.
pub(crate) async fn exemplars(
    api: &Api,
    form: &Form,
    source: &dyn ExemplarSource,
    range: TimeRange,
    sets: Vec<Vec<Matcher>>,
    missing: &storage::Missing,
) -> Result<Vec<ExemplarSeries>, ApiError> {
    let caller = &form.caller;
    let is_merged = global::scope(form)? == ViewScope::Query;
    let replica_labels = &api.options.external.replica_labels;
    let merged = |tenant: &TenantId, mut found| {
        api.options.external.deletions.iter().for_each(|deletions| deletions.hide_exemplars(tenant, &mut found));
        if is_merged { replica_labels.merge_exemplars(tenant, found) } else { found }
    };
    let Some(tenants) = several(api, caller) else {
        let tenant = caller.tenant()?;
        return Ok(merged(tenant, source.exemplars(tenant, range, sets, missing).await?));
    };
    NamedTenant::check_limit(&tenants, &sets)?;
    let mut all = Vec::new();
    let memory = api.reservation(caller);
    let request = |tenant: NamedTenant| {
        let response = source.exemplars(&tenant.id, range, tenant.stored_sets(&sets)?, missing);
        Some(response.map_ok(move |found| (tenant, found)).boxed())
    };
    let mut responses = stream::iter(tenants.into_iter().filter_map(request)).buffered(CONCURRENT_TENANTS_MAX).boxed();
    while let Some((tenant, found)) = responses.try_next().await? {
        for ExemplarSeries { labels, exemplars } in merged(&tenant.id, found) {
            let of_exemplars: u64 = exemplars.iter().map(|exemplar| held::labels_bytes(&exemplar.labels)).sum();
            memory.keep(held::labels_bytes(&labels) + of_exemplars)?;
            all.push(ExemplarSeries { labels: tenant.shown_labels(&labels), exemplars });
        }
    }
    all.sort_by(|a, b| a.labels.cmp(&b.labels));
    Ok(all)
}

/// The metadata of the caller's tenants. Metadata that several tenants have is listed once.
pub(crate) async fn metadata(
    api: &Api,
    caller: &Caller,
    source: &dyn MetadataSource,
    family: Option<&str>,
    missing: &storage::Missing,
) -> Families {
    let mut all = Families::new();
    let request = |tenant| metadata::of_tenant(api, source, tenant, family, missing).boxed();
    let mut responses = stream::iter(caller.tenants()).map(request).buffered(CONCURRENT_TENANTS_MAX).boxed();
    while let Some(families) = responses.next().await {
        metadata::merge(&mut all, families);
    }
    all
}

fn several(api: &Api, caller: &Caller) -> Option<Vec<NamedTenant>> {
    caller.is_cross_tenant().then(|| NamedTenant::all(caller.tenants(), &api.evaluator.tenants().current()))
}
