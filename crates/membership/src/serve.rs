//! The gRPC service through which each node passes on the map.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::{ClusterMap, MapVersion};
use futures::Stream;
use futures::stream::unfold;
use proto::SMALL_BYTES_MAX;
use proto::v1::cluster_map_server::{ClusterMap as ClusterMapRpc, ClusterMapServer};
use proto::v1::{MapUpdate, WatchRequest};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tonic::{Request, Response, Status};

use crate::MapSource;

/// Maximum size of an encoded map. The largest possible map is smaller.
pub const MAP_BYTES_MAX: usize = 4 << 20;
/// Each stream sends a message at least this often, with the age of the map.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of concurrent streams. If it is reached, a follower tries another peer.
const STREAMS_MAX: usize = 1024;

/// Serves the map to followers.
pub struct MapService {
    cluster: String,
    source: Arc<dyn MapSource>,
    stop: watch::Receiver<bool>,
    streams: Arc<Semaphore>,
    began: Instant,
}

impl MapService {
    /// The service of a node in the cluster with this name. Its streams end when `stop` becomes true.
    pub fn server(
        cluster: &str,
        source: Arc<dyn MapSource>,
        stop: watch::Receiver<bool>,
    ) -> ClusterMapServer<MapService> {
        let streams = Arc::new(Semaphore::new(STREAMS_MAX));
        ClusterMapServer::new(MapService { cluster: cluster.to_owned(), source, stop, streams, began: Instant::now() })
            .max_decoding_message_size(SMALL_BYTES_MAX)
            .max_encoding_message_size(MAP_BYTES_MAX + SMALL_BYTES_MAX)
    }
}

/// The stream to one follower.
struct MapStream {
    source: Arc<dyn MapSource>,
    map: watch::Receiver<Arc<ClusterMap>>,
    stop: watch::Receiver<bool>,
    /// The version that the follower has.
    sent: MapVersion,
    started: bool,
    /// A map that was never confirmed, as that of a restarted ruler, is at least as old as the service.
    service_began: Instant,
    _permit: OwnedSemaphorePermit,
}

impl MapStream {
    async fn next(mut self) -> Option<(Result<MapUpdate, Status>, MapStream)> {
        if self.started {
            tokio::select! {
                // Cancel-safe because all three only wait.
                changed = self.map.changed() => changed.ok()?,
                () = tokio::time::sleep(KEEPALIVE_INTERVAL) => {}
                _ = self.stop.wait_for(|stop| *stop) => return None,
            }
        }
        self.started = true;
        let map = self.map.borrow_and_update().clone();
        let version = map.version();
        let newer = map.cluster().is_some() && version > self.sent;
        let frame = newer.then(|| proto::seal(Bytes::from(map.encode())));
        self.sent = self.sent.max(version);
        let age = self.source.age().unwrap_or_else(|| self.service_began.elapsed());
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let version = if map.cluster().is_some() { version.0 } else { 0 };
        let import_ends = self.source.import_ends().to_message();
        Some((Ok(MapUpdate { map: frame, version, age_ms, import_ends }), self))
    }
}

#[tonic::async_trait]
impl ClusterMapRpc for MapService {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<MapUpdate, Status>> + Send>>;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let WatchRequest { cluster, known_version } = request.into_inner();
        crate::wire::check_cluster(&self.cluster, &cluster)?;
        let rejected = |_| Status::resource_exhausted("too many nodes follow the map here");
        let permit = Arc::clone(&self.streams).try_acquire_owned().map_err(rejected)?;
        let stream = MapStream {
            source: Arc::clone(&self.source),
            map: self.source.map(),
            stop: self.stop.clone(),
            sent: MapVersion(known_version),
            started: false,
            service_began: self.began,
            _permit: permit,
        };
        Ok(Response::new(Box::pin(unfold(stream, MapStream::next))))
    }
}
