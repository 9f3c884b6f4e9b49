//! Keeps the table of used selectors: merges it with those of other nodes, and saves it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::{NodeId, Role};
use disk::RealDisk;
use futures::{FutureExt, StreamExt, stream};
use limits::{Memory, MemoryPurpose};
use model::DurationMs;
use parking_lot::Mutex;
use process::clock;
use role_api::{RpcError, RpcFuture, UsageNode, UsageNodes};
use tokio::sync::watch;
use tracing::{debug, warn};
use usage::{PeerCursor, UsageTable};

use crate::rulers::CONCURRENT_REQUESTS_MAX;

/// Time between exchanges. A querier that is killed loses the uses of this time.
const EXCHANGE_INTERVAL: DurationMs = DurationMs::secs(5);
/// Timeout for exchanging all pages with one node. The next exchange continues where this one has stopped.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of exchange intervals between two writes of the file.
const INTERVALS_PER_SAVE: u64 = 12;

/// The table of a process. The default has no limit, no file and no other nodes.
#[derive(Default)]
pub struct UsageKeeper {
    table: UsageTable,
    folder: Option<PathBuf>,
    /// Held while the file is written.
    saving: Mutex<()>,
    cluster: Mutex<Option<Membership>>,
    peers: Mutex<BTreeMap<NodeId, PeerCursor>>,
}

#[derive(Clone)]
struct Membership {
    own: NodeId,
    role: Role,
    nodes: Arc<dyn UsageNodes>,
}

impl UsageKeeper {
    /// Reads the table from `folder`, if the process has a data directory.
    pub fn open(folder: Option<&Path>, memory: &Memory) -> Arc<UsageKeeper> {
        let table = UsageTable::new(memory.budget(MemoryPurpose::Usage), clock::now());
        if let Some(Err(error)) = folder.map(|folder| table.load(&RealDisk, folder)) {
            warn!(%error, "the usage of metrics is recorded anew");
        }
        Arc::new(UsageKeeper { table, folder: folder.map(Path::to_owned), ..UsageKeeper::default() })
    }

    pub fn table(&self) -> &UsageTable {
        &self.table
    }

    /// From now on the table is merged with those of the cluster. `own` and `role` are of this node.
    pub fn join(&self, own: NodeId, role: Role, nodes: Arc<dyn UsageNodes>) {
        *self.cluster.lock() = Some(Membership { own, role, nodes });
    }

    /// Merges and saves the table until `stopped` is true.
    pub async fn run(self: Arc<UsageKeeper>, stopped: watch::Receiver<bool>) {
        for interval in 1_u64.. {
            tokio::time::sleep(EXCHANGE_INTERVAL.to_std()).await;
            if *stopped.borrow() {
                return;
            }
            // Queriers get each other's uses through the rulers.
            let is_ruler = self.cluster.lock().as_ref().is_some_and(|cluster| cluster.role == Role::Ruler);
            for failure in
                self.exchange_with(if is_ruler { &[Role::Ruler, Role::Querier] } else { &[Role::Ruler] }).await
            {
                debug!(failure, "tables of usage were not merged");
            }
            if interval.is_multiple_of(INTERVALS_PER_SAVE) {
                self.save().await;
            }
        }
    }

    /// For the end of a querier, which has no file: gives the last uses to the rulers.
    pub async fn hand_over(&self) {
        self.exchange_with(&[Role::Ruler]).await;
    }

    /// Writes the file, if the process has one.
    pub async fn save(self: &Arc<UsageKeeper>) {
        let keeper = self.clone();
        let save = move || {
            let _saving = keeper.saving.lock();
            keeper.table.tick(clock::now());
            if let Some(Err(error)) = keeper.folder.as_ref().map(|folder| keeper.table.save(&RealDisk, folder)) {
                warn!(%error, "the usage of metrics was not saved");
            }
        };
        // The task only fails if it panics, which is logged.
        drop(tokio::task::spawn_blocking(save).await);
    }

    /// Gets the uses of all nodes. Returns a warning for each whose uses may be missing.
    pub(crate) async fn refresh(&self) -> Vec<String> {
        self.exchange_with(&[Role::Ruler, Role::Querier]).await
    }

    async fn exchange_with(&self, roles: &[Role]) -> Vec<String> {
        self.table.tick(clock::now());
        let Some(Membership { own, nodes, .. }) = self.cluster.lock().clone() else { return Vec::new() };
        let mut exchanges = Vec::new();
        let mut names = Vec::new();
        for role in [Role::Ruler, Role::Querier] {
            for (name, node) in nodes.usage_nodes(role) {
                // A node may have both roles.
                if names.contains(&name) {
                    continue;
                }
                names.push(name.clone());
                if name != own && roles.contains(&role) {
                    exchanges.push(self.exchange_in_time(name, node).boxed());
                }
            }
        }
        self.peers.lock().retain(|name, _| names.contains(name));
        let failures: Vec<Option<String>> =
            stream::iter(exchanges).buffer_unordered(CONCURRENT_REQUESTS_MAX).collect().await;
        failures.into_iter().flatten().collect()
    }

    async fn exchange_in_time(&self, name: NodeId, node: Arc<dyn UsageNode>) -> Option<String> {
        // Cancel-safe because merging a page twice changes nothing.
        let reason = match tokio::time::timeout(EXCHANGE_TIMEOUT, self.exchange_pages(&name, &*node)).await {
            Ok(Ok(())) => return None,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no complete response within {EXCHANGE_TIMEOUT:?}"),
        };
        Some(format!("node {name} did not respond, its latest uses may be missing: {reason}"))
    }

    async fn exchange_pages(&self, name: &NodeId, node: &dyn UsageNode) -> Result<(), RpcError> {
        let mut peer = self.peers.lock().get(name).copied().unwrap_or_default();
        loop {
            let response = node.exchange(peer.request(&self.table).into()).await?;
            let is_complete = peer.on_response(&self.table, &response).map_err(|e| RpcError(storage::chain(&e)))?;
            self.peers.lock().insert(name.clone(), peer);
            if is_complete {
                return Ok(());
            }
        }
    }
}

impl UsageNode for UsageKeeper {
    fn exchange(&self, request: Bytes) -> RpcFuture<Bytes> {
        let table = self.table.clone();
        async move {
            let responded = tokio::task::spawn_blocking(move || table.respond(&request)).await;
            let responded = responded.map_err(|panicked| RpcError(panicked.to_string()))?;
            responded.map(Bytes::from).map_err(|e| RpcError(storage::chain(&e)))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests;
