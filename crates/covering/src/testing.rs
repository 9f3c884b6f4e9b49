//! Connects scrapers and rulers in memory, for tests and simulations.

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
use process::StallDetector;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::grpc::CALL_TIMEOUT;
use crate::{
    CoveredPeers, Covering, CoveringInputs, CoveringTransport, OnUnwrittenReport, ReportError, ScraperConfirmation,
    UnwrittenCounts, UnwrittenReport,
};

/// Clones share the nodes.
#[derive(Clone, Default)]
pub struct Network {
    scrapers: Arc<Mutex<BTreeMap<NodeId, Covering>>>,
    rulers: Arc<Mutex<BTreeMap<NodeId, OnUnwrittenReport>>>,
    faults: watch::Sender<Faults>,
}

#[derive(Default)]
struct Faults {
    cut_off: BTreeSet<NodeId>,
    /// Each caller with a node that it cannot call.
    blocked: BTreeSet<(NodeId, NodeId)>,
    /// How often each link was blocked.
    block_counts: BTreeMap<(NodeId, NodeId), u64>,
}

impl Network {
    /// Adds a scraper, or replaces its process. The caller runs the result.
    pub fn add(&self, me: &NodeId, process: u64, map: watch::Receiver<Arc<ClusterMap>>, clock: Clock) -> Covering {
        self.add_with(CoveringInputs {
            me: me.clone(),
            process,
            map: Arc::new(CurrentMap(map)),
            transport: self.transport_for(me),
            clock,
            stalls: StallDetector::default(),
        })
    }

    /// Like [`Network::add`], for a scraper that can stall or lose its leader.
    pub fn add_with(&self, inputs: CoveringInputs) -> Covering {
        let me = inputs.me.clone();
        let covering = Covering::new(inputs);
        self.scrapers.lock().insert(me, covering.clone());
        covering
    }

    /// Adds a ruler, or replaces its process.
    pub fn add_ruler(&self, ruler: &NodeId, on_report: OnUnwrittenReport) {
        self.rulers.lock().insert(ruler.clone(), on_report);
    }

    /// Ends the process of a scraper, so that calls to it fail.
    pub fn kill(&self, scraper: &NodeId) {
        if let Some(covering) = self.scrapers.lock().remove(scraper) {
            covering.stop();
        }
    }

    /// Holds back all messages from and to a node.
    pub fn cut_off(&self, node: &NodeId) {
        self.faults.send_modify(|faults| _ = faults.cut_off.insert(node.clone()));
    }

    pub fn reconnect(&self, node: &NodeId) {
        self.faults.send_modify(|faults| _ = faults.cut_off.remove(node));
    }

    /// Holds back the calls of one node to another. Their open streams stay silent for good, as behind a firewall.
    pub fn block(&self, caller: &NodeId, peer: &NodeId) {
        let link = (caller.clone(), peer.clone());
        self.faults.send_modify(|faults| {
            *faults.block_counts.entry(link.clone()).or_default() += 1;
            faults.blocked.insert(link);
        });
    }

    pub fn unblock_all(&self) {
        self.faults.send_modify(|faults| faults.blocked.clear());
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
    async fn pass(&self, peer: &NodeId) {
        let link = (self.id.clone(), peer.clone());
        let is_open = |faults: &Faults| {
            !faults.cut_off.contains(&self.id) && !faults.cut_off.contains(peer) && !faults.blocked.contains(&link)
        };
        if self.id != *peer {
            drop(self.network.faults.subscribe().wait_for(is_open).await);
        }
    }

    async fn reach(self, peer: NodeId) -> Option<Covering> {
        self.pass(&peer).await;
        self.network.scrapers.lock().get(&peer).cloned()
    }

    fn block_count(&self, peer: &NodeId) -> Option<u64> {
        self.network.faults.borrow().block_counts.get(&(self.id.clone(), peer.clone())).copied()
    }
}

impl CoveringTransport for Caller {
    fn watch(&self, peer: &NodeId) -> BoxStream<'static, ScraperConfirmation> {
        let opened = stream::once(self.clone().reach(peer.clone()));
        let confirmations = opened.flat_map(stream::iter).flat_map(|covering| covering.confirmations());
        let caller = self.clone();
        let peer = peer.clone();
        let block_count = self.block_count(&peer);
        let deliver = move |one| {
            let caller = caller.clone();
            let peer = peer.clone();
            async move {
                caller.pass(&peer).await;
                if caller.block_count(&peer) != block_count {
                    std::future::pending::<()>().await;
                }
                one
            }
        };
        confirmations.then(deliver).boxed()
    }

    fn report_silence(
        &self,
        recipient: &NodeId,
        silent: &NodeId,
        last: &ScraperConfirmation,
    ) -> BoxFuture<'static, ()> {
        let reached = timeout(CALL_TIMEOUT, self.clone().reach(recipient.clone()));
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

    fn report_unwritten(
        &self,
        ruler: &NodeId,
        scraper: &NodeId,
        report: UnwrittenReport,
    ) -> BoxFuture<'static, Result<(), ReportError>> {
        let caller = self.clone();
        let ruler = ruler.clone();
        let scraper = scraper.clone();
        Box::pin(async move {
            timeout(CALL_TIMEOUT, caller.pass(&ruler)).await.map_err(|_| ReportError)?;
            let on_report = caller.network.rulers.lock().get(&ruler).cloned().ok_or(ReportError)?;
            on_report(&scraper, report);
            Ok(())
        })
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
