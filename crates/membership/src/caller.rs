//! Calls to the control plane. Only the ruler that leads can serve them. The caller finds the leader through any ruler.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeState, Role};
use parking_lot::Mutex;
use proto::v1::control_plane_client::ControlPlaneClient;
use proto::{Channel, Dialer, LEADER_HEADER, SMALL_BYTES_MAX};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Code, Status};

/// Timeout for one ruler to respond, if the call does not set less. Admitting a voter takes longest.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause before a command is sent again that the control plane has not accepted.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of rulers tried in one call, including those that only name the leader.
const ATTEMPTS_MAX: usize = 16;

/// How long the search for a leader reuses a connection. Behind a load balancer, a new one may reach another ruler.
const REUSE_TIME: Duration = Duration::from_secs(10);

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The control plane rejected the request. Another attempt would be rejected, too.
    #[error("the control plane rejects the request: {}", .0.message())]
    Rejected(Status),
    /// No leading ruler responded. The request may still have been processed, unless the whole control plane is down.
    #[error("no leading ruler of the control plane responded{}", as_cause(.0.as_ref()))]
    Unavailable(Option<Status>),
}

/// Formats only the message, because a `Status` prints itself with the debug form of its sources.
fn as_cause(status: Option<&Status>) -> String {
    status.map(|status| format!(": {}", status.message())).unwrap_or_default()
}

/// What to do with a leader that did not respond in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlowLeader {
    /// Do not call it again. For cheap calls that are repeated soon.
    Skip,
    /// Leave the request to the first slow ruler open, and wait for the response once more after all others. For
    /// heartbeats, because they wait behind queries at the port of an all-in-one node.
    KeepOpen,
    /// If other rulers name it, call it once more after all others, with [`CALL_TIMEOUT`]. It may hang, or a slow disk
    /// may delay its commits.
    RetryLast,
}

/// Finds and calls the leader of the control plane. Clones share what they know.
#[derive(Clone)]
pub struct LeaderCaller {
    dialer: Dialer,
    configured: Arc<[String]>,
    map: watch::Receiver<Arc<ClusterMap>>,
    /// The ruler that responded last. The lock guards a copy, and is never held over an await.
    leader: Arc<Mutex<Option<(String, Channel)>>>,
    /// Connections of the search for a leader, and when each was opened. Without them, all nodes would make TLS handshakes
    /// with all rulers each second of an election. The lock is never held over an await.
    candidates: Arc<Mutex<BTreeMap<String, (Channel, Instant)>>>,
    /// Rulers whose last call timed out. A process that hangs can only be found this way. The lock is never held over
    /// an await.
    unresponsive: Arc<Mutex<BTreeSet<String>>>,
}

impl LeaderCaller {
    /// Finds rulers at these addresses, and in the map once there is one.
    pub fn new(dialer: Dialer, control_plane: &[String], map: watch::Receiver<Arc<ClusterMap>>) -> LeaderCaller {
        LeaderCaller {
            dialer,
            configured: control_plane.into(),
            map,
            leader: Arc::default(),
            candidates: Arc::default(),
            unresponsive: Arc::default(),
        }
    }

    /// Makes a call until the leader responds. Tries each ruler once, including those that others name as the leader.
    pub async fn call<T, F>(&self, call: impl FnMut(ControlPlaneClient<Channel>) -> F) -> Result<T, CallError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        self.call_within(CALL_TIMEOUT, SlowLeader::Skip, call).await
    }

    /// Like [`LeaderCaller::call`], with this timeout for each ruler.
    pub(crate) async fn call_within<T, F>(
        &self,
        timeout: Duration,
        slow_leader: SlowLeader,
        mut call: impl FnMut(ControlPlaneClient<Channel>) -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let mut queue = self.addresses();
        let mut timed_out = BTreeSet::new();
        let mut retried = BTreeSet::new();
        let mut kept_open: Option<(String, Channel, Pin<Box<F>>)> = None;
        let mut last = None;
        for _ in 0..ATTEMPTS_MAX {
            let Some(address) = queue.pop_front() else { break };
            let open = kept_open.take_if(|(slow, ..)| *slow == address);
            let channel =
                match open.as_ref().map_or_else(|| self.channel(&address), |(_, channel, _)| Ok(channel.clone())) {
                    Ok(channel) => channel,
                    Err(e) => {
                        last = Some(Status::unavailable(e.to_string()));
                        continue;
                    }
                };
            let client = ControlPlaneClient::new(channel.clone()).max_decoding_message_size(SMALL_BYTES_MAX);
            let timeout = if retried.contains(&address) { CALL_TIMEOUT } else { timeout };
            let mut request = open.map_or_else(|| Box::pin(call(client)), |(.., request)| request);
            // Cancel-safe because a ruler that does not respond may have processed the request, as when a reply is
            // lost.
            let Ok(reply) = tokio::time::timeout(timeout, &mut request).await else {
                self.leader.lock().take_if(|(known, _)| *known == address);
                self.candidates.lock().remove(&address);
                if timed_out.is_empty() && slow_leader == SlowLeader::KeepOpen {
                    queue.push_back(address.clone());
                    kept_open = Some((address.clone(), channel, request));
                }
                self.unresponsive.lock().insert(address.clone());
                last = Some(Status::deadline_exceeded(format!("{address} did not respond within {timeout:?}")));
                timed_out.insert(address);
                continue;
            };
            self.unresponsive.lock().remove(&address);
            match reply {
                Ok(reply) => {
                    *self.leader.lock() = Some((address, channel));
                    self.candidates.lock().clear();
                    return Ok(reply.into_inner());
                }
                Err(status) if is_rejection(&status) => return Err(CallError::Rejected(status)),
                Err(status) => {
                    self.leader.lock().take_if(|(known, _)| *known == address);
                    let named = status.metadata().get(LEADER_HEADER).and_then(|value| value.to_str().ok());
                    match named.filter(|named| *named != address) {
                        Some(named) if !timed_out.contains(named) => {
                            queue.retain(|other| other != named);
                            queue.push_front(named.to_owned());
                        }
                        // Retries the slow leader last. Another ruler may lead by then.
                        Some(named) if slow_leader == SlowLeader::RetryLast && retried.insert(named.to_owned()) => {
                            queue.push_back(named.to_owned());
                        }
                        _ => {}
                    }
                    last = Some(status);
                }
            }
        }
        Err(CallError::Unavailable(last))
    }

    /// The version of the map that this node has.
    pub(crate) fn map_version(&self) -> u64 {
        self.map.borrow().version().0
    }

    /// The required features that the cluster has not enabled yet.
    pub(crate) fn missing_features(&self) -> cluster::Features {
        let map = self.map.borrow();
        map.cluster().map(|_| cluster::Features::REQUIRED.except(map.features())).unwrap_or_default()
    }

    /// The map that this node has, as requests name it.
    pub(crate) fn held_map(&self) -> Option<proto::v1::HeldMap> {
        let map = self.map.borrow();
        Some(proto::v1::HeldMap { cluster_id: map.cluster()?.to_string(), version: map.version().0 })
    }

    /// The ruler that responded last, the configured ones, and those in the map. Unresponsive ones are last.
    fn addresses(&self) -> VecDeque<String> {
        let leader = self.leader.lock().as_ref().map(|(address, _)| address.clone());
        let map = self.map.borrow().clone();
        let rulers = map.nodes().filter(|(_, n)| n.roles.contains(Role::Ruler) && n.state != NodeState::Left);
        let known = rulers.map(|(_, node)| node.address.as_str().to_owned());
        let mut addresses = VecDeque::new();
        for address in leader.into_iter().chain(self.configured.iter().cloned()).chain(known) {
            if !addresses.contains(&address) {
                addresses.push_back(address);
            }
        }
        let mut unresponsive = self.unresponsive.lock();
        unresponsive.retain(|address| addresses.contains(address));
        addresses.make_contiguous().sort_by_key(|address| unresponsive.contains(address));
        addresses
    }

    fn channel(&self, address: &str) -> Result<Channel, proto::DialError> {
        if let Some((known, channel)) = &*self.leader.lock()
            && known == address
        {
            return Ok(channel.clone());
        }
        let mut candidates = self.candidates.lock();
        candidates.retain(|_, (_, opened)| opened.elapsed() < REUSE_TIME);
        if let Some((channel, _)) = candidates.get(address) {
            return Ok(channel.clone());
        }
        let channel = self.dialer.dial(address, CALL_TIMEOUT)?;
        candidates.insert(address.to_owned(), (channel.clone(), Instant::now()));
        Ok(channel)
    }
}

/// Whether another attempt, here or at another ruler, would fail in the same way.
fn is_rejection(status: &Status) -> bool {
    match status.code() {
        // Without a message, the transport has sent this status: there is no ruler at this address.
        Code::Unimplemented => !status.message().is_empty(),
        Code::PermissionDenied
        | Code::FailedPrecondition
        | Code::AlreadyExists
        | Code::InvalidArgument
        | Code::OutOfRange
        | Code::Unauthenticated
        | Code::DataLoss => true,
        Code::Ok
        | Code::Cancelled
        | Code::Unknown
        | Code::DeadlineExceeded
        | Code::NotFound
        | Code::ResourceExhausted
        | Code::Aborted
        | Code::Internal
        | Code::Unavailable => false,
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::StreamExt;
    use tonic::service::Routes;
    use tonic::transport::server::{Server, TcpIncoming};

    use super::*;

    #[tokio::test]
    async fn a_ruler_that_hangs_is_skipped_and_asked_last_the_next_time() {
        let (_, map) = watch::channel(Arc::default());
        let rulers = ["a:1", "b:1", "c:1"].map(str::to_owned);
        let caller = LeaderCaller::new(Dialer::default(), &rulers, map);
        // The number of calls that hang before one responds, the leader that this finds, and the order of the next
        // call.
        for (hanging, leader, expected) in
            [(1, "b:1", ["b:1", "c:1", "a:1"]), (1, "c:1", ["c:1", "a:1", "b:1"]), (2, "b:1", ["b:1", "a:1", "c:1"])]
        {
            let mut requested = 0;
            let response = caller.call_within(Duration::from_millis(5), SlowLeader::Skip, |_| {
                requested += 1;
                let hangs = requested <= hanging;
                async move { if hangs { std::future::pending().await } else { Ok(tonic::Response::new(())) } }
            });
            response.await.unwrap();
            assert_eq!(caller.leader.lock().as_ref().unwrap().0, leader);
            assert_eq!(caller.addresses(), expected);
        }
        let hang = |_| std::future::pending::<Result<_, _>>();
        let reply = caller.call_within(Duration::from_millis(5), SlowLeader::RetryLast, hang);
        let reply: Result<Infallible, _> = reply.await;
        assert!(matches!(reply, Err(CallError::Unavailable(Some(_)))), "{reply:?}");
        let error = reply.unwrap_err();
        assert!(std::error::Error::source(&error).is_none() && !error.to_string().contains('{'), "{error}");
    }

    #[tokio::test]
    async fn a_slow_leader_is_asked_again_if_others_name_it() {
        for (slow_leader, requested) in [(SlowLeader::Skip, 3), (SlowLeader::RetryLast, 4)] {
            let (_, map) = watch::channel(Arc::default());
            let caller = LeaderCaller::new(Dialer::default(), &["a:1", "b:1", "c:1"].map(str::to_owned), map);
            let mut calls = 0;
            let response = caller.call_within(Duration::from_millis(5), slow_leader, |_| {
                calls += 1;
                let is_leader = calls == 1 || calls == 4;
                async move {
                    if is_leader {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                        return Ok(tonic::Response::new(()));
                    }
                    let mut follower = Status::unavailable("follower");
                    follower.metadata_mut().insert(LEADER_HEADER, "a:1".parse().unwrap());
                    Err(follower)
                }
            });
            assert_eq!(response.await.is_ok(), slow_leader == SlowLeader::RetryLast);
            assert_eq!(calls, requested);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_late_answer_of_the_leader_counts() {
        let (_, map) = watch::channel(Arc::default());
        let caller = LeaderCaller::new(Dialer::default(), &["a:1", "b:1", "c:1"].map(str::to_owned), map);
        for (seconds, succeeds) in [(1, true), (3, true), (3, true), (5, false), (3, true)] {
            let mut calls = 0;
            let response = caller.call_within(Duration::from_secs(2), SlowLeader::KeepOpen, |_| {
                calls += 1;
                let is_leader = calls == 1;
                async move {
                    if !is_leader {
                        return Err(Status::unavailable("follower"));
                    }
                    tokio::time::sleep(Duration::from_secs(seconds)).await;
                    Ok(tonic::Response::new(()))
                }
            });
            assert_eq!(response.await.is_ok(), succeeds, "{seconds} s");
        }
    }

    #[tokio::test]
    async fn the_search_for_a_leader_reuses_its_connections_for_a_while() {
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let (_, map) = watch::channel(Arc::default());
        let caller = LeaderCaller::new(Dialer::default(), &[incoming.local_addr().unwrap().to_string()], map);
        let accepted = AtomicUsize::new(0);
        let incoming = incoming.inspect(|_| _ = accepted.fetch_add(1, Ordering::Relaxed));
        let search = async {
            for connections in 1..=2 {
                for _ in 0..5 {
                    let status = caller
                        .call(|mut client| async move { client.status(proto::v1::StatusRequest::default()).await });
                    assert!(matches!(status.await, Err(CallError::Unavailable(_))));
                }
                assert_eq!(accepted.load(Ordering::Relaxed), connections);
                tokio::time::pause();
                tokio::time::advance(REUSE_TIME).await;
                tokio::time::resume();
            }
        };
        tokio::select! {
            () = search => {}
            ended = Server::builder().add_routes(Routes::default()).serve_with_incoming(incoming) => panic!("{ended:?}"),
        }
    }

    #[test]
    fn an_error_that_each_ruler_would_return_is_a_rejection() {
        for (status, expected) in [
            (Status::permission_denied("another cluster"), true),
            (Status::unimplemented("frame of version 9"), true),
            // For example an ingester that is called among others.
            (Status::unimplemented(""), false),
            (Status::unavailable("follower"), false),
        ] {
            assert_eq!(is_rejection(&status), expected, "{status}");
        }
    }
}
