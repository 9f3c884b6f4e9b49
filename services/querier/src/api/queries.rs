//! `/api/v1/status/queries`: the queries of the API that run now, and the slowest and most frequent since the start.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use evaluator::Progress;
use json::{put_list, put_number, put_text, put_uint};
use model::{TimestampMs, date};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Api;
use super::answer::{Answer, ApiResult};
use super::error::{ApiError, ErrorType};
use super::form::Form;

/// Texts whose totals are kept. Beyond it, half of them are forgotten: those that are neither slow nor frequent.
const TEXTS_MAX: usize = 2000;
const TEXT_BYTES_MAX: usize = 2048;
const LISTED_MAX: usize = 20;

#[derive(Default)]
pub(crate) struct Queries(Mutex<Lists>);

#[derive(Default)]
struct Lists {
    last_id: u64,
    running: BTreeMap<u64, RunningQuery>,
    totals: HashMap<Arc<str>, Totals>,
}

struct RunningQuery {
    text: Arc<str>,
    started_at: TimestampMs,
    started: Instant,
    progress: Progress,
    cancel: Arc<Notify>,
}

#[derive(Clone, Copy, Default)]
struct Totals {
    count: u64,
    longest: Duration,
    total: Duration,
}

/// Ends the entry of a query, also if its client disconnects.
struct Entry<'a>(&'a Queries, u64);

impl Queries {
    /// Lists the query while `evaluation` runs. `None` if it was cancelled.
    pub(crate) async fn run<T>(
        &self,
        text: &str,
        progress: Progress,
        evaluation: impl Future<Output = T>,
    ) -> Option<T> {
        let (text, cancel) = (text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into(), Arc::new(Notify::new()));
        let started_at = server::clock::now();
        let query = RunningQuery { text, started_at, started: Instant::now(), progress, cancel: cancel.clone() };
        let _entry = {
            let mut lists = self.0.lock();
            lists.last_id += 1;
            let id = lists.last_id;
            lists.running.insert(id, query);
            Entry(self, id)
        };
        tokio::select! {
            // Cancel-safe because dropping an evaluation stops it.
            outcome = evaluation => Some(outcome),
            () = cancel.notified() => None,
        }
    }

    /// Whether the query was running.
    fn cancel(&self, id: u64) -> bool {
        self.0.lock().running.get(&id).map(|query| query.cancel.notify_one()).is_some()
    }

    fn put(&self, out: &mut Vec<u8>) {
        let lists = self.0.lock();
        out.extend_from_slice(b"{\"running\":");
        put_list(out, b"[]", &lists.running, |out, (id, query)| {
            out.extend_from_slice(b"{\"id\":");
            put_text(out, &id.to_string());
            out.extend_from_slice(b",\"query\":");
            put_text(out, &query.text);
            out.extend_from_slice(b",\"startedAt\":");
            put_text(out, &date::format(query.started_at));
            out.extend_from_slice(b",\"seconds\":");
            put_number(out, query.started.elapsed().as_secs_f64());
            out.extend_from_slice(b",\"seriesRead\":");
            put_uint(out, query.progress.series_read());
            out.push(b'}');
        });
        for (name, ranking) in [",\"slowest\":", ",\"frequent\":"].into_iter().zip(lists.rankings(LISTED_MAX)) {
            out.extend_from_slice(name.as_bytes());
            put_list(out, b"[]", ranking, |out, (text, totals)| {
                out.extend_from_slice(b"{\"query\":");
                put_text(out, &text);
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

impl Lists {
    /// The `count` slowest, and the `count` most frequent.
    fn rankings(&self, count: usize) -> [Vec<(Arc<str>, Totals)>; 2] {
        let keys: [fn(&Totals) -> u128; 2] = [|totals| totals.longest.as_nanos(), |totals| totals.count.into()];
        keys.map(|key| {
            let mut all: Vec<_> = self.totals.iter().map(|(text, totals)| (text.clone(), *totals)).collect();
            all.sort_by(|a, b| key(&b.1).cmp(&key(&a.1)).then_with(|| a.0.cmp(&b.0)));
            all.truncate(count);
            all
        })
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let mut lists = self.0.0.lock();
        let Some(query) = lists.running.remove(&self.1) else { return };
        if lists.totals.len() >= TEXTS_MAX {
            lists.totals = lists.rankings(TEXTS_MAX / 4).into_iter().flatten().collect();
        }
        let (elapsed, totals) = (query.started.elapsed(), lists.totals.entry(query.text).or_default());
        *totals =
            Totals { count: totals.count + 1, longest: totals.longest.max(elapsed), total: totals.total + elapsed };
    }
}

pub(crate) fn list(api: &Api) -> ApiResult {
    Ok(Answer::data(|out| api.queries.put(out)))
}

/// The endpoint `status/queries/{id}/cancel`.
pub(crate) fn cancel(api: &Api, form: &Form) -> ApiResult {
    if api.options.administration.is_none() {
        return Err(ApiError::new(ErrorType::Forbidden, "cancelling queries needs --web.enable-admin-api"));
    }
    match form.path().rsplit('/').nth(1).and_then(|id| id.parse().ok()) {
        Some(id) if api.queries.cancel(id) => Ok(Answer::Nothing),
        _ => Err(ApiError::new(ErrorType::NotFound, "no such query is running")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn listed(queries: &Queries) -> Value {
        let mut out = Vec::new();
        queries.put(&mut out);
        serde_json::from_slice(&out).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_query_is_listed_can_be_cancelled_and_counts_afterwards() {
        let queries = Queries::default();
        let cancel = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            assert_eq!(listed(&queries)["running"][0]["query"], "slow");
            assert!(queries.cancel(1) && !queries.cancel(2));
        };
        assert_eq!(
            tokio::join!(queries.run("slow", Progress::default(), std::future::pending::<()>()), cancel).0,
            None
        );
        for n in 0..3 * TEXTS_MAX {
            let text = if n % 2 == 0 { "often".to_owned() } else { format!("q{n}") };
            assert_eq!(queries.run(&text, Progress::default(), async {}).await, Some(()));
        }
        let found = listed(&queries);
        assert_eq!((&found["running"], &found["frequent"][0]["count"]), (&json!([]), &json!(3 * TEXTS_MAX / 2)));
        assert_eq!(found["slowest"][0], json!({"query": "slow", "count": 1, "maxSeconds": 3, "totalSeconds": 3}));
        assert!(queries.0.lock().totals.len() <= TEXTS_MAX);
    }
}
