//! Marks a query as [`Busy`] while it waits for ingesters, so that queriers start no more queries than these can serve.

use std::sync::Arc;

use cluster::GroupId;
use futures::StreamExt;
use limits::Busy;
use replication::has_quorum_up;

use crate::cluster::Shared;
use crate::stream::SeriesStream;

impl Shared {
    /// Never resolves. A wait for a group without a quorum is no load, and must not keep other queries from starting.
    pub(crate) async fn mark_busy<T>(&self, group: GroupId) -> T {
        let mut map = self.map.clone();
        loop {
            let current = map.borrow_and_update().clone();
            let _busy = current.group(group).is_some_and(|group| has_quorum_up(&current, group)).then(Busy::begin);
            if map.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    pub(crate) async fn wait_for_group<T>(&self, group: GroupId, call: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            response = call => response,
            never = self.mark_busy(group) => never,
        }
    }
}

/// Wraps the stream of a replica of `group`.
pub(crate) fn stream_of_group(shared: Arc<Shared>, group: GroupId, series: SeriesStream) -> SeriesStream {
    let next = move |(shared, mut series): (Arc<Shared>, SeriesStream)| async move {
        let batch = shared.wait_for_group(group, series.next()).await?;
        Some((batch, (shared, series)))
    };
    futures::stream::unfold((shared, series), next).fuse().boxed()
}
