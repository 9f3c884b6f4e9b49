//! `/api/v1/status/queries`: the queries of the API that run now, and the slowest and most frequent since the start.
//!
//! Operators see all. Others see the queries that read none but their tenants.

mod merged;
mod peers;
mod slow_log;

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use evaluator::QueryProgress;
use json::{put_list, put_number, put_text, put_uint};
use model::{DurationMs, TenantId, TimestampMs, date};
use parking_lot::Mutex;
use proto::CallTimes;
use tenant_access::{ALL_TENANTS, Caller};
use tenants::{FairSemaphore, Tenants, TenantsFile};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Api;
use super::error::{ApiError, ErrorType};
use super::form::Form;
use super::origin::QueryOrigin;
use super::response::{ApiResponse, ApiResult};
pub use peers::QueryListsService;
pub(crate) use slow_log::SlowLog;

/// Maximum number of query texts whose totals are kept. Beyond it, half of them are forgotten: those that are neither
/// slow nor frequent.
const TEXTS_MAX: usize = 2000;
const TEXT_BYTES_MAX: usize = 2048;
const LISTED_MAX: usize = 20;
/// Maximum number of running queries that are listed, the oldest first. Keeps the reply to another querier below the 4
/// MiB of a message.
const RUNNING_MAX: usize = 1000;
/// Maximum number of concurrent requests that call the other queriers. Protects memory.
const FAN_OUTS_MAX: usize = 4;

pub(crate) struct QueryTracker {
    tenants: Tenants,
    /// Hashes query numbers into ids. Consecutive ids would show a tenant how many queries others have, and be equal on
    /// two queriers.
    ids: RandomState,
    lists: Mutex<Lists>,
    slow_log: SlowLog,
    fan_outs: FairSemaphore,
}

#[derive(Default)]
struct Lists {
    last_number: u64,
    /// Keyed by the query's number.
    running: BTreeMap<u64, RunningQuery>,
    totals: HashMap<Query, Totals>,
}

#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Query {
    text: Arc<str>,
    /// For `@all`, `tenants` is empty, so that an entry does not grow with the tenants file.
    reads_all: bool,
    tenants: Arc<[TenantId]>,
}

/// One request for a query.
#[derive(Clone, Default)]
pub(crate) struct Execution {
    /// From the start to the end; 0 for an instant query.
    pub(crate) range: DurationMs,
    pub(crate) step: DurationMs,
    pub(crate) origin: QueryOrigin,
}

struct RunningQuery {
    id: u64,
    query: Query,
    execution: Execution,
    started_at: TimestampMs,
    started: Instant,
    progress: QueryProgress,
    calls: CallTimes,
    cancel: Arc<Notify>,
}

#[derive(Clone, Default)]
struct Totals {
    count: u64,
    longest: Duration,
    /// The execution that took longest.
    slowest: Arc<Execution>,
    total: Duration,
}

/// Ends the entry of a query, also if its client disconnects.
struct Entry<'a>(&'a QueryTracker, u64);

impl QueryTracker {
    pub(crate) fn new(tenants: Tenants, slow_log: SlowLog) -> QueryTracker {
        let fan_outs = FairSemaphore::new(FAN_OUTS_MAX, tenants.clone());
        QueryTracker { tenants, ids: RandomState::new(), lists: Mutex::default(), slow_log, fan_outs }
    }

    /// Lists the query while `evaluation` runs. `None` if it was cancelled.
    pub(crate) async fn run<T>(
        &self,
        caller: &Caller,
        text: &str,
        execution: Execution,
        progress: QueryProgress,
        evaluation: impl Future<Output = T>,
    ) -> Option<T> {
        let text = text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into();
        let cancel = Arc::new(Notify::new());
        let reads_all = caller.reads_all();
        let tenants: &[TenantId] = if reads_all { &[] } else { caller.answerable() };
        let query = Query { text, reads_all, tenants: tenants.into() };
        let started_at = process::clock::now();
        let started = Instant::now();
        let calls = CallTimes::default();
        let _entry = {
            let mut lists = self.lists.lock();
            lists.last_number += 1;
            let number = lists.last_number;
            let id = self.ids.hash_one(number);
            lists.running.insert(
                number,
                RunningQuery {
                    id,
                    query,
                    execution,
                    started_at,
                    started,
                    progress,
                    calls: calls.clone(),
                    cancel: cancel.clone(),
                },
            );
            Entry(self, number)
        };
        tokio::select! {
            // Cancel-safe because dropping an evaluation stops it.
            outcome = calls.record(evaluation) => Some(outcome),
            () = cancel.notified() => None,
        }
    }

    /// Whether the query was running.
    fn cancel(&self, caller: &Caller, id: u64) -> bool {
        let lists = self.lists.lock();
        let found = lists.running.values().find(|running| running.id == id && running.query.is_shown_to(caller));
        found.map(|running| running.cancel.notify_one()).is_some()
    }

    fn put(&self, out: &mut Vec<u8>, caller: &Caller, ranked_max: usize) {
        let file = self.tenants.current();
        let lists = self.lists.lock();
        let running = lists.running.values().filter(|running| running.query.is_shown_to(caller));
        let rankings = lists.rankings(ranked_max, |query| query.is_shown_to(caller));
        out.extend_from_slice(b"{\"running\":");
        put_list(out, b"[]", running.take(RUNNING_MAX), |out, running| {
            out.extend_from_slice(b"{\"id\":");
            put_text(out, &running.id.to_string());
            out.push(b',');
            running.query.put_members(out, &file);
            running.execution.put_members(out);
            out.extend_from_slice(b",\"startedAt\":");
            put_text(out, &date::format(running.started_at));
            out.extend_from_slice(b",\"seconds\":");
            put_number(out, running.started.elapsed().as_secs_f64());
            out.extend_from_slice(b",\"seriesRead\":");
            put_uint(out, running.progress.series_read());
            out.push(b'}');
        });
        for (name, ranking) in [",\"slowest\":", ",\"frequent\":"].into_iter().zip(rankings) {
            out.extend_from_slice(name.as_bytes());
            put_list(out, b"[]", ranking, |out, (query, totals)| {
                out.push(b'{');
                query.put_members(out, &file);
                totals.slowest.put_members(out);
                out.extend_from_slice(b",\"count\":");
                put_uint(out, totals.count);
                out.extend_from_slice(b",\"maxSeconds\":");
                put_number(out, totals.longest.as_secs_f64());
                out.extend_from_slice(b",\"totalSeconds\":");
                put_number(out, totals.total.as_secs_f64());
                out.push(b'}');
            });
        }
        out.push(b'}');
    }
}

impl Query {
    fn is_shown_to(&self, caller: &Caller) -> bool {
        let is_own = |tenant: &TenantId| caller.tenants().binary_search(tenant).is_ok();
        caller.is_operator() || (!self.reads_all && self.tenants.iter().all(is_own))
    }

    fn put_members(&self, out: &mut Vec<u8>, file: &TenantsFile) {
        out.extend_from_slice(b"\"query\":");
        put_text(out, &self.text);
        if let Some(names) = self.tenant_names(file) {
            out.extend_from_slice(b",\"tenant\":");
            put_text(out, &names);
        }
    }

    fn tenant_names(&self, file: &TenantsFile) -> Option<String> {
        if self.reads_all {
            return Some(ALL_TENANTS.to_owned());
        }
        file.enabled.then(|| self.tenants.iter().map(|tenant| file.name(tenant)).collect::<Vec<_>>().join("|"))
    }
}

impl Execution {
    fn put_members(&self, out: &mut Vec<u8>) {
        if self.range > DurationMs::ZERO {
            out.extend_from_slice(b",\"rangeSeconds\":");
            put_number(out, self.range.to_std().as_secs_f64());
            out.extend_from_slice(b",\"stepSeconds\":");
            put_number(out, self.step.to_std().as_secs_f64());
        }
        self.origin.put_members(out);
    }
}

impl Lists {
    /// The `count` slowest, and the `count` most frequent.
    fn rankings(&self, count: usize, is_wanted: impl Fn(&Query) -> bool) -> [Vec<(Query, Totals)>; 2] {
        let keys: [fn(&Totals) -> u128; 2] = [|totals| totals.longest.as_nanos(), |totals| totals.count.into()];
        keys.map(|key| {
            let wanted = self.totals.iter().filter(|(query, _)| is_wanted(query));
            let mut all: Vec<_> = wanted.map(|(query, totals)| (query.clone(), totals.clone())).collect();
            all.sort_by(|a, b| key(&b.1).cmp(&key(&a.1)).then_with(|| a.0.cmp(&b.0)));
            all.truncate(count);
            all
        })
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let Some(ended) = self.0.lists.lock().running.remove(&self.1) else { return };
        self.0.slow_log.record(&ended, &self.0.tenants);
        let RunningQuery { query, execution, started, .. } = ended;
        if execution.origin.is_background {
            return;
        }
        let mut lists = self.0.lists.lock();
        if lists.totals.len() >= TEXTS_MAX {
            lists.totals = lists.rankings(TEXTS_MAX / 4, |_| true).into_iter().flatten().collect();
        }
        let elapsed = started.elapsed();
        let totals = lists.totals.entry(query).or_default();
        totals.count += 1;
        totals.total += elapsed;
        if elapsed >= totals.longest {
            totals.longest = elapsed;
            totals.slowest = Arc::new(execution);
        }
    }
}

pub(crate) async fn list(api: &Api, form: &Form) -> ApiResult {
    match &api.options.receivers.peers {
        Some(others) => peers::list(api, others, &form.caller).await,
        None => Ok(ApiResponse::data(|out| api.queries.put(out, &form.caller, LISTED_MAX))),
    }
}

/// The endpoint `status/queries/{id}/cancel`.
pub(crate) async fn cancel(api: &Api, form: &Form) -> ApiResult {
    if api.options.administration.is_none() {
        return Err(ApiError::new(ErrorType::Forbidden, "cancelling queries needs --web.enable-admin-api"));
    }
    match form.path().rsplit('/').nth(1).and_then(|id| id.parse().ok()) {
        Some(id) if api.queries.cancel(&form.caller, id) || peers::cancel(api, &form.caller, id).await? => {
            Ok(ApiResponse::Nothing)
        }
        _ => Err(ApiError::new(ErrorType::NotFound, "no such query is running")),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use serde_json::{Value, json};

    use super::*;

    fn listed(queries: &QueryTracker, caller: &Caller) -> Value {
        let mut out = Vec::new();
        queries.put(&mut out, caller, LISTED_MAX);
        serde_json::from_slice(&out).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_query_is_listed_can_be_cancelled_and_counts_afterwards() {
        let queries = QueryTracker::new(Tenants::default(), SlowLog::default());
        let caller = &Caller::for_tests(&["anonymous"], true);
        let cancel = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            assert_eq!(listed(&queries, caller)["running"][0]["query"], "slow");
            let id = listed(&queries, caller)["running"][0]["id"].as_str().unwrap().parse().unwrap();
            assert!(queries.cancel(caller, id) && !queries.cancel(caller, id ^ 1));
        };
        assert_eq!(
            tokio::join!(
                queries.run(
                    caller,
                    "slow",
                    Execution::default(),
                    QueryProgress::default(),
                    std::future::pending::<()>()
                ),
                cancel
            )
            .0,
            None
        );
        for n in 0..3 * TEXTS_MAX {
            let text = if n % 2 == 0 { "often".to_owned() } else { format!("q{n}") };
            assert_eq!(
                queries.run(caller, &text, Execution::default(), QueryProgress::default(), async {}).await,
                Some(())
            );
        }
        let found = listed(&queries, caller);
        assert_eq!((&found["running"], &found["frequent"][0]["count"]), (&json!([]), &json!(3 * TEXTS_MAX / 2)));
        assert_eq!(found["slowest"][0], json!({"query": "slow", "count": 1, "maxSeconds": 3, "totalSeconds": 3}));
        assert!(queries.lists.lock().totals.len() <= TEXTS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_query_shows_its_slowest_request_and_the_page_is_not_ranked() {
        let queries = QueryTracker::new(Tenants::default(), SlowLog::default());
        let caller = &Caller::for_tests(&["anonymous"], true);
        let run = async |text, seconds, headers: &[(&str, &str)]| {
            let peer = axum::extract::ConnectInfo(std::net::SocketAddr::from(([10, 0, 0, 7], 1)));
            let request = axum::http::Request::get("/").extension(peer);
            let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
            let origin = QueryOrigin::from_request(&request.body(()).unwrap().into_parts().0);
            let execution = Execution { range: DurationMs::mins(60), step: DurationMs::secs(15), origin };
            let evaluation = tokio::time::sleep(Duration::from_secs(seconds));
            queries.run(caller, text, execution, QueryProgress::default(), evaluation).await;
        };
        run("q", 2, &[("User-Agent", "Grafana/12"), ("X-Dashboard-Uid", "nodes"), ("X-Panel-Id", "4")]).await;
        run("q", 1, &[("User-Agent", "curl")]).await;
        run("of the page", 9, &[("X-Narthex-Background", "true")]).await;
        let expected = json!([{
            "query": "q", "count": 2, "maxSeconds": 2, "totalSeconds": 3, "rangeSeconds": 3600, "stepSeconds": 15,
            "client": "10.0.0.7", "userAgent": "Grafana/12", "dashboard": "nodes", "panel": "4",
        }]);
        assert_eq!(listed(&queries, caller)["slowest"], expected);
    }

    #[test]
    fn a_tenant_sees_and_cancels_only_its_own_queries() {
        let queries = QueryTracker::new(
            Tenants::new(TenantsFile { enabled: true, ..TenantsFile::default() }),
            SlowLog::default(),
        );
        let [a, b, both] = &[&["a"][..], &["b"], &["a", "b"]].map(|names| Caller::for_tests(names, false));
        let operator = &Caller::for_tests(&["anonymous"], true);
        let mut running = [a, both].map(|caller| {
            Box::pin(queries.run(
                caller,
                "q",
                Execution::default(),
                QueryProgress::default(),
                std::future::pending::<()>(),
            ))
        });
        assert!(running.iter_mut().all(|query| query.now_or_never().is_none()));
        let check = |list: &str| {
            for (caller, expected) in [(a, &["a"][..]), (b, &[]), (both, &["a", "a|b"]), (operator, &["a", "a|b"])] {
                let found = listed(&queries, caller);
                let tenants: Vec<_> =
                    found[list].as_array().unwrap().iter().map(|row| row["tenant"].as_str().unwrap()).collect();
                assert_eq!(tenants, expected, "{list}");
            }
        };
        check("running");
        let id = listed(&queries, a)["running"][0]["id"].as_str().unwrap().parse().unwrap();
        assert!(!queries.cancel(b, id) && queries.cancel(a, id));
        drop(running);
        check("frequent");
    }
}
