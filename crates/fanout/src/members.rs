//! Queries the replicas of one group until a quorum has responded.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use cluster::{GroupId, Replica as ReplicaId};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use model::{DurationMs, TimestampMs};
use replication::reader::{GroupReader, ReadTiming as ReaderTiming, ReaderRequest};
use replication::replica::ReadReply;
use replication::{GroupEntry, ProtocolRules};
use role_api::{ReadScope, RpcError};
use tokio::time::Instant;
use tracing::debug;

use crate::barrier;
use crate::cluster::FanoutState;
use crate::request::{FanoutRequest, ReplicaCall, ReplicaReplies};

/// Pause between two attempts to read a new group.
const NEW_GROUP_PAUSE: Duration = Duration::from_millis(200);

/// The replies of a group.
pub(crate) struct GroupReplies<P> {
    /// Knows whether the replies are a quorum, and which data the replicas have dropped.
    pub(crate) reader: GroupReader,
    /// The data of the replicas that count.
    pub(crate) parts: Vec<(ReplicaId, P)>,
}

type Reply<P> = (ReplicaId, Result<(ReplicaReplies, P), RpcError>);

/// The open requests to a group's replicas. Dropping it cancels them.
struct Requests<'a, Q: FanoutRequest> {
    shared: &'a FanoutState,
    request: &'a Q,
    /// The call that requests a replica's own samples.
    call: ReplicaCall,
    /// Set if the replica that responds for its group does so behind a barrier.
    scope: Option<Arc<ReadScope>>,
    calls: FuturesUnordered<BoxFuture<'static, Reply<Q::Part>>>,
    /// The replicas that were queried at the current generation.
    requested: Vec<ReplicaId>,
    /// The replica that was queried on behalf of its whole group.
    requested_alone: Option<ReplicaId>,
}

impl<Q: FanoutRequest> Requests<'_, Q> {
    fn send(&mut self, requests: Vec<ReaderRequest>) {
        for request in requests {
            let ReaderRequest::Replica { to, entry, alone } = request else { continue };
            self.requested.push(to.clone());
            if alone {
                self.requested_alone = Some(to.clone());
            }
            let call = match self.shared.reachable_member(&to) {
                Some(member) => {
                    let call = match (&self.scope, alone) {
                        (_, false) => self.request.send_to_member(&*member, entry, self.call),
                        (None, true) => self.request.send_to_member(&*member, entry, ReplicaCall::Alone),
                        (Some(scope), true) => {
                            barrier::send_behind(scope, (&to, member), entry, self.request.clone(), self.call)
                        }
                    };
                    self.shared.measured(&to.node, call).map(move |response| (to, response)).boxed()
                }
                None => {
                    let unknown = RpcError(format!("{to} is down, or its address is unknown"));
                    futures::future::ready((to, Err(unknown))).boxed()
                }
            };
            self.calls.push(call);
        }
    }

    /// Makes later reads query this replica last.
    fn avoid(&self, replica: &ReplicaId, group: GroupId) {
        self.shared.mark_unresponsive(replica);
        if let Some(scope) = &self.scope {
            barrier::forget(scope, group);
        }
    }

    /// Queries the replicas that were not queried yet.
    fn hedge(&mut self, reader: &mut GroupReader) {
        let requests = reader.hedge();
        self.shared.metrics.hedged.inc_by(requests.len() as u64);
        self.send(requests);
    }
}

/// Queries one replica that can respond for a quorum, or as many as form a quorum. Queries the others too if one of
/// these is slow, fails, or responds only for itself. Starts again if the group has a newer generation. Returns when a
/// quorum has responded, or at the timeout.
pub(crate) async fn query_group<Q: FanoutRequest>(
    shared: &FanoutState,
    entry: GroupEntry,
    request: &Q,
    avoid: &[ReplicaId],
) -> GroupReplies<Q::Part> {
    let timing = ReaderTiming {
        hedge_after: millis(shared.timing.hedge_after),
        give_up_after: millis(shared.timing.give_up_after),
    };
    let began = Instant::now();
    // The reader counts time from the start of the query.
    let mut reader = GroupReader::new(entry.clone(), request.range(), timing, TimestampMs(0), ProtocolRules::ALL);
    let mut parts: Vec<(ReplicaId, Q::Part)> = Vec::new();
    let scope = ReadScope::current().filter(|_| Q::READS_DATA && avoid.is_empty());
    let behind = scope.as_ref().and_then(|scope| barrier::replica_behind_barrier(scope, &entry, request.range()));
    let is_wanted = |replica: &ReplicaId| request.prefers(replica) || behind.as_ref() == Some(replica);
    let preferred = shared.preferring(&entry, avoid, is_wanted);
    let scope = scope.filter(|scope| {
        preferred.first().is_some_and(|first| barrier::pays(shared, scope, &entry, request.range(), first))
    });
    let first_call = request.first_call(shared);
    let is_alone = scope.is_some() || first_call == ReplicaCall::Alone;
    let call = if first_call == ReplicaCall::Small { ReplicaCall::Small } else { ReplicaCall::Plain };
    let calls = FuturesUnordered::new();
    let mut requests = Requests { shared, request, call, scope, calls, requested: Vec::new(), requested_alone: None };
    requests.send(if is_alone { reader.begin_alone(&preferred) } else { reader.begin(&preferred) });
    let hedge_after = requests.requested.iter().map(|to| shared.hedge_after(&to.node)).max().unwrap_or_default();
    let mut hedge_timer: Pin<Box<tokio::time::Sleep>> = Box::pin(tokio::time::sleep_until(began + hedge_after));
    let mut end_timer = Box::pin(tokio::time::sleep_until(began + shared.timing.give_up_after));
    let wait = shared.begin_wait(entry.id(), began);
    let mut busy = pin!(shared.mark_busy(entry.id()));
    let mut hedge_due = false;
    while !reader.replicas_done() {
        if requests.calls.is_empty() {
            requests.hedge(&mut reader);
            if requests.calls.is_empty() {
                break;
            }
        }
        tokio::select! {
            // A reply from this process needs no timer.
            biased;
            Some((from, response)) = requests.calls.next() => match response {
                Ok(((ReadReply::Stale(newer), _), _)) => {
                    match reader.learn(&newer) {
                        Some(queries) => {
                            // Replies of the previous generation do not count.
                            debug!(group = newer.id().0, generation = %newer.newest().number, "read begins again");
                            shared.metrics.restarted.inc();
                            parts.clear();
                            requests.calls = FuturesUnordered::new();
                            requests.requested.clear();
                            requests.requested_alone = None;
                            requests.send(queries);
                        }
                        None => requests.hedge(&mut reader),
                    }
                }
                Ok(((reply, vouched), part)) => {
                    let counts = reader.on_reply(&from, &reply, &vouched);
                    let is_short = requests.requested_alone.as_ref() == Some(&from) && !reader.replicas_done();
                    if is_short {
                        // The replica's peers did not vouch for it: it is cut off or far behind. Avoid it for a while,
                        // since this costs a round trip.
                        requests.avoid(&from, entry.id());
                    }
                    if counts {
                        parts.push((from, part));
                    }
                    if !counts || is_short {
                        requests.hedge(&mut reader);
                    }
                }
                Err(RpcError(reason)) => {
                    debug!(replica = %from, error = reason, "replica did not respond to a read");
                    requests.avoid(&from, entry.id());
                    requests.hedge(&mut reader);
                }
            },
            () = &mut hedge_timer, if !hedge_due => {
                hedge_due = true;
                if let Some(scope) = &requests.scope {
                    barrier::forget(scope, entry.id());
                }
                if !is_alone && !parts.is_empty() {
                    // Avoid the slow replicas. Otherwise two of three quorum reads would wait for the same replica.
                    let has_responded = |replica: &&ReplicaId| parts.iter().any(|(from, _)| from == *replica);
                    requests.requested.iter().filter(|to| !has_responded(to)).for_each(|to| shared.mark_unresponsive(to));
                }
                requests.hedge(&mut reader);
            }
            () = &mut end_timer => break,
            () = &mut busy => {}
        }
    }
    wait.end(reader.replicas_done());
    GroupReplies { reader, parts }
}

/// Queries a group that owns no partitions yet. Its members respond only once they have the cluster map that names
/// them, so they get as much time as a query waits for a map.
pub(crate) async fn query_new_group<Q: FanoutRequest>(
    shared: &FanoutState,
    entry: GroupEntry,
    request: &Q,
) -> GroupReplies<Q::Part> {
    let deadline = Instant::now() + shared.timing.map_wait;
    loop {
        let replies = query_group(shared, entry.clone(), request, &[]).await;
        if replies.reader.replicas_done() || Instant::now() >= deadline {
            return replies;
        }
        drop(replies);
        tokio::time::sleep(NEW_GROUP_PAUSE).await;
    }
}

fn millis(duration: Duration) -> DurationMs {
    DurationMs(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}
