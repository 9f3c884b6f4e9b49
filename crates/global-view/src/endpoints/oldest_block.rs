//! Finds where the cluster's own blocks begin. Entries of `remote_read` without `read_recent` are queried for earlier
//! times.

use std::sync::Arc;
use std::time::Duration;

use model::TimestampMs;
use parking_lot::Mutex;
use process::task;
use tokio::time::Instant;

const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// Returns the start of the oldest block; `None` if there is none, or if it is not known. It must be quick.
pub type OldestBlock = Arc<dyn Fn() -> Option<TimestampMs> + Send + Sync>;

/// An [`OldestBlock`] for blocks that other nodes know. `list` returns them as in `/api/v1/status/tsdb/blocks`. It is
/// called in the background, and only while the result is used.
pub fn follow_oldest_block<F>(list: impl Fn() -> F + Send + Sync + 'static) -> OldestBlock
where
    F: Future<Output = Vec<String>> + Send + 'static,
{
    let known = Arc::new(Mutex::new((None::<TimestampMs>, None::<Instant>)));
    Arc::new(move || {
        let (oldest, requested) = &mut *known.lock();
        if requested.is_none_or(|requested| requested.elapsed() >= REFRESH_INTERVAL) {
            *requested = Some(Instant::now());
            let blocks = list();
            let known = known.clone();
            drop(task::spawn_short(async move {
                let start = |json: &String| serde_json::from_str::<serde_json::Value>(json).ok()?["minTime"].as_i64();
                let oldest = blocks.await.iter().filter_map(start).min();
                known.lock().0 = oldest.map(TimestampMs);
            }));
        }
        *oldest
    })
}
