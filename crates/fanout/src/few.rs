//! Reads a selection if it is small. That takes the same calls as any selection, with a lower limit of series.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use model::{DurationMs, TenantId, TimeRange};
use replication::GroupEntry;
use replication::manifest::BlockName;
use role_api::{Member, RpcFuture, Store};
use storage::{Missing, SelectError, SelectRequest, Selection};
use tokio::sync::Notify;

use crate::cluster::FanoutState;
use crate::gather::gather;
use crate::request::{FanoutRequest, ReplicaCall, ReplicaReplies, Select};
use crate::stream::{SeriesStream, select_gathered};

/// Up to this many series over [`FEW_RANGE`], fetching chunks costs less than the two further round trips of tasks. With a
/// longer range, fewer series have as many samples.
const FEW_SERIES: usize = 1024;
const FEW_RANGE: DurationMs = DurationMs::hours(3);

/// This many series count as few in any range, and for any number of groups.
const FEW_SERIES_MIN: usize = 8;

/// Maximum size of a small selection, which is held in memory whole before it is evaluated.
const FEW_BYTES_MAX: usize = 16 << 20;

/// How long the probe waits for a head's first batch. If a head has many series, this spares the stores a useless
/// request.
const FIRST_BATCH_WAIT: Duration = Duration::from_millis(100);

/// The whole selection. `None` if it is not small.
pub(crate) async fn select_if_few(shared: &Arc<FanoutState>, request: &SelectRequest) -> Option<Selection> {
    let length = request.range.maxt.0.saturating_sub(request.range.mint.0).max(FEW_RANGE.0);
    let few = usize::try_from(FEW_SERIES as i64 * FEW_RANGE.0 / length).unwrap_or(0).max(FEW_SERIES_MIN);
    // Allow each group more than its even share, because few series are spread unevenly.
    let share = (few / shared.group_count_of(&request.tenant) + FEW_SERIES_MIN).min(few);
    let limited =
        |series_max: usize| SelectRequest { series_max: series_max.min(request.series_max), ..request.clone() };
    let probe = Probe { select: Select(limited(share)), has_many: Arc::default() };
    // Cancel-safe because the selection is given up.
    let gathered = tokio::select! {
        gathered = gather(shared, &probe) => gathered,
        () = probe.has_many.notified() => {
            shared.small.forget(request);
            return None;
        }
    };
    let mut series = select_gathered(shared.clone(), limited(few), gathered);
    let mut batches = Vec::new();
    let mut bytes = 0;
    while let Some(batch) = series.next().await {
        let batch = batch.ok()?;
        bytes += batch.iter().flat_map(|series| &series.chunks).map(|chunk| chunk.data.len()).sum::<usize>();
        if bytes > FEW_BYTES_MAX {
            return None;
        }
        batches.push(Ok(batch));
    }
    let missing = Missing::new();
    series.copy_missing(&missing);
    Some(Selection::new(futures::stream::iter(batches).boxed(), missing))
}

/// A selection that notices early if a head has too many series for it.
#[derive(Clone)]
struct Probe {
    select: Select,
    has_many: Arc<Notify>,
}

impl FanoutRequest for Probe {
    type Part = SeriesStream;

    fn tenant(&self) -> &TenantId {
        self.select.tenant()
    }

    fn range(&self) -> TimeRange {
        self.select.range()
    }

    fn first_call(&self, shared: &FanoutState) -> ReplicaCall {
        self.select.first_call(shared)
    }

    fn send_to_member(
        &self,
        member: &dyn Member,
        entry: GroupEntry,
        call: ReplicaCall,
    ) -> RpcFuture<(ReplicaReplies, SeriesStream)> {
        let response = self.select.send_to_member(member, entry, call);
        let has_many = self.has_many.clone();
        async move {
            let (replies, series) = response.await?;
            let mut series = series.peekable();
            let first = tokio::time::timeout(FIRST_BATCH_WAIT, Pin::new(&mut series).peek()).await;
            if matches!(first, Ok(Some(Err(SelectError::TooManySeries { .. })))) {
                has_many.notify_one();
                return std::future::pending().await;
            }
            Ok((replies, series.boxed()))
        }
        .boxed()
    }

    fn send_to_store(&self, store: &dyn Store, blocks: Vec<BlockName>) -> RpcFuture<(Vec<BlockName>, SeriesStream)> {
        self.select.send_to_store(store, blocks)
    }
}
