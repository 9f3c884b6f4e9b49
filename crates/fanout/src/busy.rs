//! Marks a query as [`Busy`] while it waits for ingesters, so that queriers start no more queries than these can serve.

use std::sync::Arc;
use std::time::Duration;

use cluster::GroupId;
use futures::StreamExt;
use limits::Busy;
use replication::has_quorum_up;
use tokio::time::Instant;

use crate::cluster::Shared;
use crate::stream::SeriesStream;

/// A group that has given no read a quorum for this long is hung, and not busy. The map does not show that while there
/// is no Raft leader, or if only this node is cut off.
const HUNG_AFTER: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A read that waits for a quorum. If it is dropped before the group counts as hung, it proves nothing.
pub(crate) struct QuorumWait<'a> {
    shared: &'a Shared,
    group: GroupId,
    /// `None` once it has ended.
    began: Option<Instant>,
}

impl QuorumWait<'_> {
    pub(crate) fn end(mut self, has_quorum: bool) {
        self.began = None;
        if has_quorum {
            self.shared.unanswered_since.lock().remove(&self.group);
        }
    }
}

impl Drop for QuorumWait<'_> {
    fn drop(&mut self) {
        let Some(began) = self.began.filter(|began| began.elapsed() < HUNG_AFTER) else { return };
        let mut unanswered_since = self.shared.unanswered_since.lock();
        if unanswered_since.get(&self.group) == Some(&began) {
            unanswered_since.remove(&self.group);
        }
    }
}

impl Shared {
    pub(crate) fn begin_wait(&self, group: GroupId, began: Instant) -> QuorumWait<'_> {
        self.unanswered_since.lock().entry(group).or_insert(began);
        QuorumWait { shared: self, group, began: Some(began) }
    }

    /// Never resolves. A wait for a group without a quorum is no load, and must not keep other queries from starting.
    pub(crate) async fn mark_busy<T>(&self, group: GroupId) -> T {
        while self.has_quorum(group) {
            let _busy = Busy::begin();
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        std::future::pending().await
    }

    fn has_quorum(&self, group: GroupId) -> bool {
        let map = self.map();
        let is_hung = self.unanswered_since.lock().get(&group).is_some_and(|since| since.elapsed() >= HUNG_AFTER);
        !is_hung && map.group(group).is_some_and(|group| has_quorum_up(&map, group))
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
