//! After an outage of the cluster, the window counts from the last time that writes were accepted. Only ingesters know
//! that time, so the writer queries them before it rejects a sample as too old.

use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, Group, GroupId};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use model::{DurationMs, TenantId, TimestampMs};
use parking_lot::Mutex;
use role_api::{Members, RpcError};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The writer queries the ingesters at most this often, however many samples are too old.
const REQUEST_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The first request after this time checks whether a known outage still counts. The outage does not expire by itself:
/// otherwise a sender with a longer backoff would get a retryable error forever.
const CONFIRM_INTERVAL: DurationMs = DurationMs::secs(30);

type OutageStart = Result<Option<TimestampMs>, RpcError>;
type GroupOutageStarts = Vec<(GroupId, OutageStart)>;

/// The start of the outage that most members of a group report. A member that was the only one down reports an outage
/// too, but is outvoted. Members that do not respond do not count against an outage.
pub async fn outage_of(group: &Group, members: &dyn Members) -> Result<Option<TimestampMs>, RpcError> {
    let all = &group.newest().members;
    let majority = all.len() / 2 + 1;
    let mut calls: FuturesUnordered<_> =
        all.iter().filter_map(|one| Some(members.member(&one.replica)?.outage())).collect();
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let mut starts = Vec::new();
    // Cancel-safe because the calls change nothing.
    while let Ok(Some(response)) = timeout_at(deadline, calls.next()).await {
        let Ok(start) = response else { continue };
        starts.push(start);
        if starts.iter().filter(|other| other.is_some() == start.is_some()).count() >= majority {
            break;
        }
    }
    starts.sort_by_key(|start| std::cmp::Reverse(start.unwrap_or(TimestampMs::MAX)));
    let failed =
        || RpcError(format!("not enough replicas of group {} say whether old samples are accepted", group.id()));
    starts.get(all.len().saturating_sub(majority)).copied().ok_or_else(failed)
}

/// What a writer knows about the last outage.
pub(crate) struct WriterBacklog {
    map: watch::Receiver<Arc<ClusterMap>>,
    members: Arc<dyn Members>,
    /// The last responses and their time. The lock is held while the ingesters are queried, and is taken before
    /// `known`.
    last_response: tokio::sync::Mutex<Option<(Instant, GroupOutageStarts)>>,
    known: Mutex<Option<KnownOutage>>,
}

#[derive(Clone, Copy)]
struct KnownOutage {
    start: TimestampMs,
    /// The outage counts for requests that arrive from this time on. A request in progress keeps its window: HA
    /// deduplication has passed on its old samples from both replicas, and relies on the writer to reject them.
    counts_from: TimestampMs,
    confirm_at: TimestampMs,
}

impl WriterBacklog {
    pub(crate) fn new(map: watch::Receiver<Arc<ClusterMap>>, members: Arc<dyn Members>) -> WriterBacklog {
        WriterBacklog { map, members, last_response: tokio::sync::Mutex::default(), known: Mutex::default() }
    }

    /// The start of the outage that counts for a request that has arrived at `now`.
    pub(crate) fn outage(&self, now: TimestampMs) -> Option<TimestampMs> {
        self.known.lock().filter(|known| known.counts_from <= now).map(|known| known.start)
    }

    /// Checks with the ingesters whether a known outage still counts, if a check is due. Only one request waits for the
    /// check.
    pub(crate) async fn confirm(&self, now: TimestampMs) {
        let is_due = self.known.lock().is_some_and(|known| known.confirm_at <= now);
        if is_due && self.last_response.try_lock().is_ok() {
            // After an error, the outage still counts. Ingesters reject samples of closed ranges in any case.
            drop(self.fetch_outage_starts(now).await);
        }
    }

    /// Returns the start of the earliest outage among the tenant's groups: a sender cannot proceed while any group
    /// rejects its request.
    pub(crate) async fn fetch_outage_start(&self, tenant: &TenantId, now: TimestampMs) -> OutageStart {
        let map = self.map.borrow().clone();
        if let Some(failover) = map.failover().filter(|failover| map.writes_to(tenant, failover.group))
            && map.group(failover.group).is_some_and(|group| is_skipped(&map, group))
        {
            return Err(RpcError(format!(
                "group {} has failed over, and the tenant has no other group",
                failover.group
            )));
        }
        let own = self.fetch_outage_starts(now).await.into_iter().filter(|(group, _)| map.writes_to(tenant, *group));
        let starts: Vec<_> = own.map(|(_, start)| start).collect::<Result<_, _>>()?;
        Ok(starts.into_iter().flatten().min())
    }

    async fn fetch_outage_starts(&self, now: TimestampMs) -> GroupOutageStarts {
        let began = Instant::now();
        let mut response = self.last_response.lock().await;
        if let Some((_, responses)) = response.as_ref().filter(|(at, _)| at.elapsed() < REQUEST_INTERVAL) {
            return responses.clone();
        }
        let map = self.map.borrow().clone();
        // Bounded by the number of groups.
        let calls: FuturesUnordered<_> = map
            .groups_with_samples()
            .filter(|group| !is_skipped(&map, group))
            .map(|group| outage_of(group, &*self.members).map(move |start| (group.id(), start)))
            .collect();
        let responses: GroupOutageStarts = calls.collect().await;
        let start = responses.iter().filter_map(|(_, start)| *start.as_ref().ok()?).min();
        // The backlog of a tenant with a home must not wait for the other groups.
        if responses.iter().all(|(_, start)| start.is_ok()) || start.is_some() && map.homes().iter().len() > 0 {
            let responded_at = now + DurationMs(i64::try_from(began.elapsed().as_millis()).unwrap_or(0) + 1);
            let mut known = self.known.lock();
            let counts_from = known.map_or(responded_at, |known| known.counts_from.min(responded_at));
            *known = start.map(|start| KnownOutage { start, counts_from, confirm_at: responded_at + CONFIRM_INTERVAL });
        }
        *response = Some((Instant::now(), responses.clone()));
        responses
    }
}

/// A group that has failed over is not queried until it has a quorum again.
fn is_skipped(map: &ClusterMap, group: &Group) -> bool {
    map.has_failed_over(group.id()) && !replication::has_quorum_up(map, group)
}
