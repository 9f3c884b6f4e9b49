//! The global view in the query API: the parameters `dedup` and `partial_response`, and `/api/v1/stores`.

use std::sync::Arc;

use evaluator::{AcrossTenants, Evaluator, NamedTenant};
use global_view::{GlobalView, ViewScope};
use json::put_tree;
use model::TenantId;
use storage::{Missing, Queryable};
use tenant_access::Caller;

use super::error::{ApiError, ErrorType};
use super::form::Form;
use super::response::{ApiResponse, ApiResult};
use super::{Api, across, params};

/// What one request reads: its tenants in the cluster, and the external sources.
pub(crate) struct RequestView {
    store: Arc<dyn Queryable>,
    caller: Caller,
    global: GlobalView,
    /// `None` if neither the request nor the server chooses.
    partial_response: Option<bool>,
}

impl RequestView {
    pub(crate) fn from_form(api: &Api, form: &Form) -> Result<RequestView, ApiError> {
        RequestView::in_scope(api, form, scope(form)?)
    }

    pub(crate) fn in_scope(api: &Api, form: &Form, scope: ViewScope) -> Result<RequestView, ApiError> {
        let global = global_view(api, &form.caller, scope);
        let store = across::store(api, &form.caller, Arc::new(global.clone()));
        let caller = form.caller.clone();
        let partial_response = match form.get("partial_response") {
            b"" => api.options.partial_response,
            _ => Some(is_on(form, "partial_response")?),
        };
        Ok(RequestView { store, caller, global, partial_response })
    }

    /// Reads only these tenants of the caller, and adds `__tenant_id__` even if there is one.
    pub(crate) fn federated(self, sources: Vec<NamedTenant>) -> RequestView {
        RequestView { store: Arc::new(AcrossTenants::new(Arc::new(self.global.clone()), sources)), ..self }
    }

    pub(crate) fn store(&self) -> &Arc<dyn Queryable> {
        &self.store
    }

    /// The tenant for requests to [`RequestView::store`].
    pub(crate) fn tenant(&self) -> &TenantId {
        self.caller.account()
    }

    /// Whether each selector is one stream of the cluster's own series.
    pub(crate) fn is_direct(&self) -> bool {
        !self.caller.is_cross_tenant() && !self.global.may_collect(self.tenant())
    }

    pub(crate) fn evaluator(&self, own: &Evaluator) -> Evaluator {
        across::evaluator(&self.caller, own.over(self.store.clone()))
    }

    /// Fails if the client does not accept a result without `missing`. Otherwise returns the warnings.
    pub(crate) fn check(&self, missing: &Missing) -> Result<Vec<String>, ApiError> {
        self.check_by(missing, Missing::required).map(|()| missing.to_vec())
    }

    /// Like [`RequestView::check`], for a response that cannot have warnings.
    pub(crate) fn check_without_warnings(&self, missing: &Missing) -> Result<(), ApiError> {
        self.check_by(missing, Missing::temporary)
    }

    fn check_by(&self, missing: &Missing, by_default: fn(&Missing) -> Vec<String>) -> Result<(), ApiError> {
        let (failing, remedy) = match self.partial_response {
            Some(true) => return Ok(()),
            Some(false) => (missing.to_vec(), ""),
            None => (by_default(missing), ". To get a partial result, send partial_response=true"),
        };
        if failing.is_empty() { Ok(()) } else { Err(incomplete(&failing, remedy)) }
    }

    pub(crate) fn infos(&self) -> Vec<String> {
        self.global.infos()
    }
}

/// The store for a caller's reads other than queries.
pub(crate) fn store(api: &Api, caller: &Caller, scope: ViewScope) -> Arc<dyn Queryable> {
    across::store(api, caller, Arc::new(global_view(api, caller, scope)))
}

fn global_view(api: &Api, caller: &Caller, scope: ViewScope) -> GlobalView {
    api.options.external.view(api.evaluator.store().clone(), scope, api.evaluator.memory_of(caller.account()))
}

/// The parameter `dedup`.
pub(crate) fn scope(form: &Form) -> Result<ViewScope, ApiError> {
    Ok(if is_on(form, "dedup")? { ViewScope::Query } else { ViewScope::Replicas })
}

/// The error for missing data. `remedy` is appended to it.
pub(crate) fn incomplete(missing: &[String], remedy: &str) -> ApiError {
    const NAMED_MAX: usize = 5;
    let named = missing[..missing.len().min(NAMED_MAX)].join("; ");
    ApiError::new(ErrorType::Overloaded, format!("the result would be incomplete: {named}{remedy}"))
}

/// A switch in the syntax of Go's `ParseBool` that is on by default.
pub(crate) fn is_on(form: &Form, name: &str) -> Result<bool, ApiError> {
    match form.get(name) {
        b"" => Ok(true),
        text => model::parse_bool(text)
            .ok_or_else(|| ApiError::parameter(name, format!("{} is neither true nor false", params::quoted(text)))),
    }
}

/// The endpoint `stores`.
pub(crate) fn stores(api: &Api) -> ApiResult {
    let status = api.options.external.endpoints.as_ref().map(|endpoints| endpoints.status());
    let (data, warnings) = status.unwrap_or_else(|| (serde_json::json!({}), Vec::new()));
    Ok(ApiResponse::with_warnings(warnings, |out| put_tree(out, &data)))
}
