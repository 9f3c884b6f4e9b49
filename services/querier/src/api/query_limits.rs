//! The limits of the tenants file for the queries of clients. Rulers do not use the API, so rules are exempt.

use std::time::Duration;

use evaluator::QueryCharge;
use model::{DurationMs, Matcher, TenantId, TimeRange};
use promql::ast::Expr;
use promql_engine::{QueryError, QueryParams};
use tenant_access::Caller;
use tenants::{TenantLimits, TenantsFile};

use super::Api;
use super::error::{ApiError, ErrorType};

/// The value of a key, and the name of the tenant that has it.
struct Limit<T> {
    value: T,
    tenant: String,
}

/// The lowest limits of the tenants that a request reads. The default limits nothing.
#[derive(Default)]
pub(crate) struct QueryLimits {
    range: Option<Limit<DurationMs>>,
    series: Option<Limit<u64>>,
    timeout: Option<Limit<DurationMs>>,
    /// Whether the tenant that is charged has `max_concurrent_queries`.
    has_concurrency_limit: bool,
}

fn lowest<T: Ord>(file: &TenantsFile, tenants: &[TenantId], key: fn(TenantLimits) -> Option<T>) -> Option<Limit<T>> {
    let (value, tenant) = tenants.iter().filter_map(|tenant| Some((key(file.limits(tenant))?, tenant))).min()?;
    Some(Limit { value, tenant: file.name(tenant).to_owned() })
}

impl QueryLimits {
    pub(crate) fn new(api: &Api, caller: &Caller) -> QueryLimits {
        let file = api.evaluator.tenants().current();
        let tenants = if caller.reads_all() { std::slice::from_ref(caller.account()) } else { caller.answerable() };
        QueryLimits {
            range: lowest(&file, tenants, |limits| limits.max_query_range),
            series: lowest(&file, tenants, |limits| limits.max_series_per_query)
                .filter(|limit| limit.value <= api.options.query_limits.series_max),
            timeout: lowest(&file, tenants, |limits| limits.query_timeout)
                .filter(|limit| limit.value.to_std() <= api.options.query_timeout),
            has_concurrency_limit: file.limits(caller.account()).max_concurrent_queries.is_some(),
        }
    }

    pub(crate) fn series_max(&self) -> Option<u64> {
        self.series.as_ref().map(|limit| limit.value)
    }

    /// `--query.timeout`, or the tenant's.
    pub(crate) fn timeout(&self, api: &Api) -> Duration {
        self.timeout.as_ref().map_or(api.options.query_timeout, |limit| limit.value.to_std())
    }

    pub(crate) fn check_length(&self, length: DurationMs) -> Result<(), ApiError> {
        let Some(Limit { value, tenant }) = self.range.as_ref().filter(|limit| length > limit.value) else {
            return Ok(());
        };
        let text = format!("the query reads too long a time range: max_query_range of tenant {tenant} is {value}");
        Err(ApiError::new(ErrorType::Execution, text))
    }

    /// The length is the time from the first to the last timestamp in `range`.
    pub(crate) fn check_range(&self, range: TimeRange) -> Result<(), ApiError> {
        self.check_length(DurationMs(range.maxt.0.saturating_sub(range.mint.0).saturating_sub(1)))
    }

    /// Checks the range of each selector, with its windows and subqueries. The server's lookback does not count, so that
    /// a graph may be as long as the limit.
    pub(crate) async fn check_selectors(
        &self,
        api: &Api,
        caller: &Caller,
        expr: &Expr,
        params: &QueryParams,
    ) -> Result<(), ApiError> {
        if self.range.is_none() {
            return Ok(());
        }
        let lookback = DurationMs(params.lookback.0.saturating_sub(api.options.lookback.0).max(1));
        let params = QueryParams { lookback, memory: api.reservation(caller), ..params.clone() };
        let mut expr = expr.clone();
        // The planner merges equal selectors whose ranges overlap, which would count their offsets.
        for (number, selector) in expr.selectors_mut().into_iter().enumerate() {
            selector.matchers.push(Matcher::equal("__selector__", &number.to_string()));
        }
        let ranges = move || {
            promql_engine::plan(&expr, params).map(|plan| Vec::from_iter(plan.leaves().iter().map(|leaf| leaf.range)))
        };
        api.parse(caller, ranges).await??.into_iter().try_for_each(|range| self.check_range(range))
    }

    pub(crate) fn check_series(&self, count: u64) -> Result<(), ApiError> {
        self.series.as_ref().filter(|limit| count > limit.value).map_or(Ok(()), |limit| Err(too_many_series(limit)))
    }

    /// Names the key in the error of a query that has run for `elapsed`, if it has reached a limit of a tenant.
    pub(crate) fn naming_key(&self, error: ApiError, elapsed: Duration) -> ApiError {
        match (&self.series, &self.timeout) {
            (Some(limit), _) if error == ApiError::from(QueryError::TooManySeries) => too_many_series(limit),
            (_, Some(Limit { value, tenant }))
                if error.error_type == ErrorType::Timeout && elapsed >= value.to_std() =>
            {
                ApiError::new(ErrorType::Timeout, format!("{error}: query_timeout of tenant {tenant} is {value}"))
            }
            _ => error,
        }
    }

    /// Like [`QueryLimits::naming_key`], for a warning that ends with the error of a query.
    pub(crate) fn naming_key_in_warning(&self, warning: String) -> String {
        match (&self.series, warning.strip_suffix(&QueryError::TooManySeries.to_string())) {
            (Some(limit), Some(start)) => format!("{start}{}", too_many_series(limit).text),
            _ => warning,
        }
    }

    /// Applies the timeout and the concurrency to a read that does not wait at the gate by itself.
    pub(crate) async fn run<T>(
        &self,
        api: &Api,
        caller: &Caller,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let began = tokio::time::Instant::now();
        let in_turn = async {
            let _ticket = if self.has_concurrency_limit {
                Some(api.admission.start_query(caller.account()).await?)
            } else {
                None
            };
            work.await
        };
        let result = if self.timeout.is_some() || self.has_concurrency_limit {
            // Cancel-safe because it only reads.
            let timed_out = |_| Err(ApiError::new(ErrorType::Timeout, "the request timed out"));
            tokio::time::timeout(self.timeout(api), in_turn).await.unwrap_or_else(timed_out)
        } else {
            in_turn.await
        };
        result.map_err(|error| self.naming_key(error, began.elapsed()))
    }
}

fn too_many_series(Limit { value, tenant }: &Limit<u64>) -> ApiError {
    let text = format!("the query reads too many series: max_series_per_query of tenant {tenant} is {value}");
    ApiError::new(ErrorType::Execution, text)
}

impl Api {
    /// Like [`Api::admitted`], for a request that evaluates several queries.
    pub(crate) async fn limited<T>(
        &self,
        caller: &Caller,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let limits = QueryLimits::new(self, caller);
        self.evaluator.charge(caller.account()).iter().for_each(QueryCharge::count_query);
        self.admitted(caller, limits.run(self, caller, Box::pin(work))).await
    }
}
