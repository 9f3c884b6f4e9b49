//! Follows the cluster map through a stream from a ruler or any other node. Keeps a copy on disk.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cluster::{ClusterMap, MapVersion, Node, NodeId, NodeState, Role};
use futures::future::BoxFuture;
use model::TimestampMs;
use process::task;
use proto::v1::cluster_map_client::ClusterMapClient;
use proto::v1::{MapUpdate, WatchRequest};
use proto::{Channel, Dialer, SMALL_BYTES_MAX};
use tonic::{Request, Status};

use crate::held::{AdoptError, HeldMap, MapSource};
use crate::map_file::MapFile;
use crate::serve::{KEEPALIVE_INTERVAL, MAP_BYTES_MAX};

/// A stream without a message for this long is broken.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// If the control plane confirmed the map longer ago than this, the follower looks for a peer with a newer one. Nodes
/// that follow each other in a circle get no new map for this long.
const AGE_MAX: Duration = Duration::from_secs(5);
/// How long to follow a peer whose map is that old before trying another.
const STALE_PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two peers, so that the follower does not busy-loop while no peer responds.
const PAUSE: Duration = Duration::from_millis(200);
/// Timeout for opening a stream. Afterwards, `SILENCE_MAX` applies.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Peers to try before the list is built again from the newest map.
const PEERS_MAX: usize = 64;

/// Follows the map until it is dropped.
pub struct MapFollower {
    follow_task: Arc<FollowTask>,
    tasks: Vec<task::Owned>,
}

struct FollowTask {
    cluster: String,
    own: NodeId,
    control_plane: Vec<String>,
    dialer: Dialer,
    held: Arc<HeldMap>,
    /// Locked while it is written.
    file: Option<tokio::sync::Mutex<MapFile>>,
    clock: fn() -> TimestampMs,
}

/// Why a stream ended.
#[derive(Debug, thiserror::Error)]
enum WatchError {
    #[error(transparent)]
    Dial(#[from] proto::DialError),
    #[error("{}", .0.message())]
    Status(#[from] Status),
    #[error("the stream was silent")]
    Silent,
    #[error("the peer's map is old")]
    Stale,
    #[error("the stream ended")]
    Ended,
    #[error(transparent)]
    Frame(#[from] proto::FrameError),
    #[error("cannot decode the cluster map")]
    Decode(#[from] cluster::DecodeError),
    #[error(transparent)]
    Adopt(#[from] AdoptError),
}

impl MapFollower {
    /// Starts to follow the map, from the copy on disk if there is one. A corrupt copy is logged and ignored. `clock`
    /// is the wall clock, for the age of the copy. The node `own` does not follow itself.
    #[inline(never)]
    pub fn start<'a>(
        cluster: &'a str,
        own: NodeId,
        control_plane: &'a [String],
        dialer: Dialer,
        file: Option<MapFile>,
        clock: fn() -> TimestampMs,
    ) -> BoxFuture<'a, MapFollower> {
        Box::pin(async move {
            let held = Arc::new(HeldMap::default());
            if let Some(file) = file.clone() {
                load(&held, file, clock).await;
            }
            let cluster = cluster.to_owned();
            let control_plane = control_plane.to_vec();
            let file = file.map(tokio::sync::Mutex::new);
            let follow_task = Arc::new(FollowTask { cluster, own, control_plane, dialer, held, file, clock });
            MapFollower { tasks: vec![task::spawn_owned("cluster map", Arc::clone(&follow_task).run())], follow_task }
        })
    }

    /// Also adopts the maps of a voter in this process. The follower's peers may be nodes that only pass on what they
    /// hold.
    pub fn follow_voter(&mut self, voter: Arc<dyn MapSource>) {
        self.tasks
            .push(task::spawn_owned("cluster map of the voter", Arc::clone(&self.follow_task).follow_voter(voter)));
    }

    /// The newest map, for [`crate::MapService`].
    pub fn held(&self) -> Arc<HeldMap> {
        Arc::clone(&self.follow_task.held)
    }
}

/// Why the map of a node cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadMapError {
    #[error(transparent)]
    Dial(#[from] proto::DialError),
    #[error("{}", .0.message())]
    Status(#[from] Status),
    #[error("no response in time")]
    Timeout,
    #[error("the node has no map")]
    Empty,
    #[error(transparent)]
    Frame(#[from] proto::FrameError),
    #[error("cannot decode the cluster map")]
    Decode(#[from] cluster::DecodeError),
}

/// Reads the map that a node has.
#[inline(never)]
pub fn read_map<'a>(
    dialer: &'a Dialer,
    cluster: &'a str,
    address: &'a str,
) -> BoxFuture<'a, Result<ClusterMap, ReadMapError>> {
    Box::pin(async move {
        let mut client = map_client(dialer, address)?;
        let request = WatchRequest { cluster: cluster.to_owned(), known_version: 0 };
        let first = async { client.watch(Request::new(request)).await?.into_inner().message().await };
        let update = tokio::time::timeout(OPEN_TIMEOUT, first).await.map_err(|_| ReadMapError::Timeout)??;
        let frame = update.and_then(|update| update.map).ok_or(ReadMapError::Empty)?;
        Ok(ClusterMap::decode(&proto::open(Some(frame), MAP_BYTES_MAX)?)?)
    })
}

fn map_client(dialer: &Dialer, address: &str) -> Result<ClusterMapClient<Channel>, proto::DialError> {
    // Only opening the stream and the time between two messages are limited, not the whole stream.
    let channel = dialer.dial(address, OPEN_TIMEOUT)?;
    Ok(ClusterMapClient::new(channel).max_decoding_message_size(MAP_BYTES_MAX + SMALL_BYTES_MAX))
}

async fn load(held: &HeldMap, file: MapFile, clock: fn() -> TimestampMs) {
    match tokio::task::spawn_blocking(move || file.load()).await {
        Ok(Ok(None)) => {}
        Ok(Ok(Some((map, as_of)))) => {
            let age = Duration::from_millis(u64::try_from(clock().0.saturating_sub(as_of.0)).unwrap_or(0));
            let version = map.version();
            held.saved.store(version.0, Ordering::Relaxed);
            match held.adopt(map, age) {
                Ok(_) => tracing::info!(%version, age_seconds = age.as_secs(), "cluster map read from disk"),
                Err(error) => tracing::error!(%error, "cluster map on disk was rejected"),
            }
        }
        Ok(Err(error)) => {
            tracing::error!(error = %chain(&error), "cannot read the cluster map on disk; requesting it from peers")
        }
        Err(error) => tracing::error!(%error, "the task that reads the cluster map failed"),
    }
}

fn chain(error: &dyn std::error::Error) -> String {
    std::iter::successors(Some(error), |e| e.source()).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

impl FollowTask {
    async fn follow_voter(self: Arc<FollowTask>, voter: Arc<dyn MapSource>) {
        let mut maps = voter.map();
        loop {
            let map = maps.borrow_and_update().clone();
            // Errors are ignored here, because the leader lists a node that holds the map of another cluster.
            if let Some(age) = voter.age()
                && self.held.adopt(ClusterMap::clone(&map), age) == Ok(true)
            {
                self.save(age).await;
            }
            if let Ok(Err(_closed)) = tokio::time::timeout(KEEPALIVE_INTERVAL, maps.changed()).await {
                return;
            }
        }
    }

    async fn run(self: Arc<FollowTask>) {
        let mut peers = VecDeque::new();
        let mut last_logged: Option<String> = None;
        let mut ruler_turn = 0;
        loop {
            if peers.is_empty() {
                peers = self.peers();
            }
            if let Some(address) = peers.pop_front() {
                let began = Instant::now();
                let error = self.watch(&address).await;
                // A peer that has served current maps is gone. Rulers come first again, or followers would drift to
                // the end of the list, and get their maps from each other.
                if self.held.age().is_some_and(|age| age + AGE_MAX < began.elapsed()) {
                    peers = self.peers();
                    peers.retain(|peer| *peer != address);
                } else if matches!(error, WatchError::Stale) {
                    // While the rulers are down, each peer has an old map and takes seconds. If a follower tried all of
                    // them first, it would miss the return of the rulers for minutes.
                    let mut rulers = self.configured_rulers();
                    if !rulers.is_empty() && !rulers.contains(&address) {
                        peers.push_front(rulers.swap_remove(ruler_turn % rulers.len()));
                        ruler_turn += 1;
                    }
                }
                let text = chain(&error);
                // Log the same error only once.
                match &error {
                    WatchError::Frame(_) | WatchError::Decode(_) | WatchError::Adopt(_)
                        if last_logged.as_ref() != Some(&text) =>
                    {
                        tracing::error!(peer = address, error = text, "a peer's cluster map was rejected");
                        last_logged = Some(text);
                    }
                    WatchError::Status(status)
                        if status.code() == tonic::Code::PermissionDenied && last_logged.as_ref() != Some(&text) =>
                    {
                        tracing::error!(
                            peer = address,
                            reason = text,
                            "a peer rejects the request for the cluster map"
                        );
                        last_logged = Some(text);
                    }
                    _ => tracing::debug!(peer = address, error = text, "following the cluster map ended"),
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The peers to try: the configured control plane, then the rulers in the map, then all other nodes that are up.
    fn peers(&self) -> VecDeque<String> {
        let map = self.held.map().borrow().clone();
        let others = |(id, node): &(&NodeId, &Node)| **id != self.own && node.state == NodeState::Up;
        let (rulers, rest): (Vec<_>, Vec<_>) =
            map.nodes().filter(others).partition(|(_, node)| node.roles.contains(Role::Ruler));
        let in_map = rulers.into_iter().chain(rest).map(|(_, node)| node.address.as_str().to_owned());
        let mut peers = VecDeque::new();
        for address in self.control_plane.iter().cloned().chain(in_map) {
            if !peers.contains(&address) {
                peers.push_back(address);
            }
        }
        peers.truncate(PEERS_MAX);
        peers
    }

    /// The configured addresses, without those that the map gives to other roles.
    fn configured_rulers(&self) -> Vec<String> {
        let map = self.held.map().borrow().clone();
        let has_other_role = |address: &str| {
            map.nodes().any(|(_, node)| node.address.as_str() == address && !node.roles.contains(Role::Ruler))
        };
        self.control_plane.iter().filter(|address| !has_other_role(address.as_str())).cloned().collect()
    }

    /// Follows one peer until its stream ends or another peer may have a newer map.
    async fn watch(&self, address: &str) -> WatchError {
        match self.receive_updates(address).await {
            Ok(()) => WatchError::Ended,
            Err(error) => error,
        }
    }

    async fn receive_updates(&self, address: &str) -> Result<(), WatchError> {
        let mut client = map_client(&self.dialer, address)?;
        let known_version = self.held.map().borrow().version().0;
        let request = Request::new(WatchRequest { cluster: self.cluster.clone(), known_version });
        let opened = tokio::time::timeout(OPEN_TIMEOUT, client.watch(request)).await;
        let mut updates = opened.map_err(|_| WatchError::Silent)??.into_inner();
        let opened_at = Instant::now();
        loop {
            let update = tokio::time::timeout(SILENCE_MAX.max(2 * KEEPALIVE_INTERVAL), updates.message()).await;
            let Some(update) = update.map_err(|_| WatchError::Silent)?? else { return Ok(()) };
            let age = Duration::from_millis(update.age_ms);
            let empty = update.version == 0;
            self.apply_update(update).await?;
            if (age > AGE_MAX || empty) && opened_at.elapsed() > STALE_PEER_TIMEOUT {
                return Err(WatchError::Stale);
            }
        }
    }

    async fn apply_update(&self, update: MapUpdate) -> Result<(), WatchError> {
        let MapUpdate { map, version, age_ms, import_ends } = update;
        // Merge these first: queries run as soon as the node has a map.
        self.held.import_ends().merge(import_ends);
        let age = Duration::from_millis(age_ms);
        if map.is_none() {
            self.held.confirm(MapVersion(version), age);
            return Ok(());
        }
        let bytes = proto::open(map, MAP_BYTES_MAX)?;
        let map = ClusterMap::decode(&bytes)?;
        if self.held.adopt(map, age)? {
            let version = self.held.map().borrow().version();
            tracing::debug!(%version, "received a newer cluster map");
            self.save(age).await;
        }
        Ok(())
    }

    async fn save(&self, age: Duration) {
        let Some(file) = &self.file else { return };
        let locked = file.lock().await;
        let file = locked.clone();
        let map = self.held.map().borrow().clone();
        let as_of = (self.clock)().0.saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
        let version = map.version();
        let saved = tokio::task::spawn_blocking(move || file.save(&map, TimestampMs(as_of))).await;
        match saved {
            Ok(Ok(())) => self.held.saved.store(version.0, Ordering::Relaxed),
            Ok(Err(error)) => tracing::error!(error = %chain(&error), "cannot write the cluster map to disk"),
            Err(error) => tracing::error!(%error, "the task that writes the cluster map failed"),
        }
    }
}

#[cfg(test)]
mod tests;
