//! Connects scrapers in memory, for tests and simulations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeId};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use membership::MapSource;
use model::Clock;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{
    CoveredPeers, Covering, CoveringInputs, CoveringTransport, ScraperConfirmation, UnwrittenCounts, WatchResponse,
};

/// Clones share the nodes.
#[derive(Clone, Default)]
pub struct Network {
    scrapers: Arc<Mutex<BTreeMap<NodeId, Covering>>>,
    cut_off: watch::Sender<BTreeSet<NodeId>>,
}

impl Network {
    /// Adds a scraper, or replaces its process. The caller runs the result.
    pub fn add(&self, me: &NodeId, process: u64, map: watch::Receiver<Arc<ClusterMap>>, clock: Clock) -> Covering {
        let map = Arc::new(CurrentMap(map));
        let covering =
            Covering::new(CoveringInputs { me: me.clone(), process, map, transport: self.transport_for(me), clock });
        self.scrapers.lock().insert(me.clone(), covering.clone());
        covering
    }

    /// Ends the process of a scraper, so that calls to it fail.
    pub fn kill(&self, scraper: &NodeId) {
        if let Some(covering) = self.scrapers.lock().remove(scraper) {
            covering.stop();
        }
    }

    /// Holds back all messages from and to a node.
    pub fn cut_off(&self, node: &NodeId) {
        self.cut_off.send_modify(|nodes| _ = nodes.insert(node.clone()));
    }

    pub fn reconnect(&self, node: &NodeId) {
        self.cut_off.send_modify(|nodes| _ = nodes.remove(node));
    }

    /// The transport of a node.
    pub fn transport_for(&self, caller: &NodeId) -> Arc<dyn CoveringTransport> {
        Arc::new(Caller { network: self.clone(), id: caller.clone() })
    }
}

#[derive(Clone)]
struct Caller {
    network: Network,
    id: NodeId,
}

impl Caller {
    /// Waits until a message passes between the two nodes.
    async fn reach(self, peer: NodeId) -> Option<Covering> {
        let mut cut_off = self.network.cut_off.subscribe();
        cut_off.wait_for(|nodes| !nodes.contains(&self.id) && !nodes.contains(&peer)).await.ok()?;
        self.network.scrapers.lock().get(&peer).cloned()
    }
}

impl CoveringTransport for Caller {
    fn watch(&self, peer: &NodeId) -> BoxStream<'static, WatchResponse> {
        let opened = stream::once(self.clone().reach(peer.clone()));
        let confirmations = opened.flat_map(stream::iter).flat_map(|covering| covering.confirmations());
        let caller = self.clone();
        let peer = peer.clone();
        confirmations.then(move |one| caller.clone().reach(peer.clone()).map(|_| WatchResponse::Confirmed(one))).boxed()
    }

    fn report_silence(
        &self,
        recipient: &NodeId,
        silent: &NodeId,
        last: &ScraperConfirmation,
    ) -> BoxFuture<'static, ()> {
        let reached = tokio::time::timeout(crate::grpc::CALL_TIMEOUT, self.clone().reach(recipient.clone()));
        let silent = silent.clone();
        let last = last.clone();
        Box::pin(async move {
            if let Ok(Some(covering)) = reached.await {
                covering.on_report(&silent, last);
            }
        })
    }

    fn list_covered(&self, scraper: &NodeId) -> BoxFuture<'static, CoveredPeers> {
        self.clone()
            .reach(scraper.clone())
            .map(|found| found.map(|one| one.covered_peers()).unwrap_or_default())
            .boxed()
    }

    fn count_unwritten(&self, scraper: &NodeId) -> BoxFuture<'static, Option<UnwrittenCounts>> {
        self.clone().reach(scraper.clone()).map(|found| found.map(|one| one.unwritten().counts())).boxed()
    }
}

struct CurrentMap(watch::Receiver<Arc<ClusterMap>>);

impl MapSource for CurrentMap {
    fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.0.clone()
    }

    fn age(&self) -> Option<Duration> {
        Some(Duration::ZERO)
    }
}
