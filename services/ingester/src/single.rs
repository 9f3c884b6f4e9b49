//! The ingester of a single process: the only member of the only group.

use std::sync::Arc;

use cluster::{ClusterCommand, ClusterMap, Hole, Replica};
use model::TimestampMs;
use role_api::{Member, Members, RpcError, RpcFuture};
use tokio::sync::watch;

use crate::{Ingester, RecordLoss, snapshot_after_loss};

/// Gives a writer and a closer the ingester of the same process.
pub struct SingleMember(pub Arc<Ingester>);

impl Members for SingleMember {
    fn member(&self, replica: &Replica) -> Option<Arc<dyn Member>> {
        (replica == self.0.replica()).then(|| self.0.clone() as Arc<dyn Member>)
    }
}

impl SingleMember {
    /// Records what a corrupt WAL has lost, and returns how to record later losses. `propose` applies a command to
    /// `map`. The ingester reads all recorded losses there, so that query results warn about them.
    pub async fn record_losses(
        &self,
        map: watch::Receiver<Arc<ClusterMap>>,
        propose: impl Fn(ClusterCommand) -> RpcFuture<()> + Send + Sync + 'static,
        now: TimestampMs,
    ) -> Result<RecordLoss, RpcError> {
        let group = self.0.entry().id();
        self.0.shared.holes_map.get_or_init(|| map);
        let record: RecordLoss = Arc::new(move |range| propose(ClusterCommand::RecordHole(Hole { group, range })));
        if !self.0.recovery().lost.is_empty() {
            record(self.0.unclosed_range(now)).await?;
            snapshot_after_loss(&self.0).await;
        }
        Ok(record)
    }
}
