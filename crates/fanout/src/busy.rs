//! Marks a query as [`Busy`] while it waits for ingesters, so that queriers start no more queries than these can serve.

use std::sync::Arc;
use std::time::Duration;

use cluster::GroupId;
use futures::StreamExt;
use limits::Busy;
use replication::has_quorum_up;
use tokio::time::Instant;

use crate::cluster::FanoutState;
use crate::stream::SeriesStream;

/// A group that has not responded with a quorum for this long counts as hung instead of busy. The cluster map does not
/// show a hung group while there is no Raft leader, or if only this node is cut off.
const HUNG_AFTER: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The reads that wait for a quorum of one group.
#[derive(Default)]
pub(crate) struct GroupWaits {
    count: usize,
    /// Start of the first read since the group last responded with a quorum.
    pending_since: Option<Instant>,
}

/// One pending read. Cancelled reads do not mark the group as hung, unless it is hung already.
pub(crate) struct QuorumWait<'a> {
    shared: &'a FanoutState,
    group: GroupId,
    /// `None` until the read has ended.
    has_quorum: Option<bool>,
}

impl GroupWaits {
    fn is_hung(&self) -> bool {
        self.pending_since.is_some_and(|since| since.elapsed() >= HUNG_AFTER)
    }
}

impl QuorumWait<'_> {
    pub(crate) fn end(mut self, has_quorum: bool) {
        self.has_quorum = Some(has_quorum);
    }
}

impl Drop for QuorumWait<'_> {
    fn drop(&mut self) {
        let mut by_group = self.shared.group_waits.lock();
        let waits = by_group.get_mut(&self.group).expect("the wait has begun");
        waits.count -= 1;
        if self.has_quorum.unwrap_or_else(|| waits.count == 0 && !waits.is_hung()) {
            waits.pending_since = None;
        }
    }
}

impl FanoutState {
    pub(crate) fn begin_wait(&self, group: GroupId, began: Instant) -> QuorumWait<'_> {
        let mut by_group = self.group_waits.lock();
        let waits = by_group.entry(group).or_default();
        waits.count += 1;
        waits.pending_since.get_or_insert(began);
        QuorumWait { shared: self, group, has_quorum: None }
    }

    /// Marks the query as busy while `group` has a quorum. Never resolves. A wait for a group without a quorum causes
    /// no load, and must not keep other queries from starting.
    pub(crate) async fn mark_busy<T>(&self, group: GroupId) -> T {
        while self.has_quorum(group) {
            let _busy = Busy::begin();
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        std::future::pending().await
    }

    fn has_quorum(&self, group: GroupId) -> bool {
        let map = self.map();
        let is_hung = self.group_waits.lock().get(&group).is_some_and(GroupWaits::is_hung);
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

/// Wraps the stream of a replica of `group`, so that waiting for a batch marks the query as busy.
pub(crate) fn stream_of_group(shared: Arc<FanoutState>, group: GroupId, series: SeriesStream) -> SeriesStream {
    let next = move |(shared, mut series): (Arc<FanoutState>, SeriesStream)| async move {
        let batch = shared.wait_for_group(group, series.next()).await?;
        Some((batch, (shared, series)))
    };
    futures::stream::unfold((shared, series), next).fuse().boxed()
}
