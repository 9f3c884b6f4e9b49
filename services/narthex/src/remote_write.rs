//! Sends what the ingester of this process stores to the stores of `remote_write`.

pub(crate) mod group_sender;
mod local_log;

use std::path::Path;
use std::sync::Arc;

use disk::RealDisk;
use ingester::Ingester;
use remote_write_sender::{Dependencies, Forwarder, ForwarderMetrics, HttpTransport, Options};
use server::{Metrics, clock};

use crate::configuration;
use local_log::LocalLog;

/// Opens the positions in the data directory. To be called before the log can be truncated.
pub(crate) async fn open(
    ingester: &Arc<Ingester>,
    storage: &Path,
    options: Options,
    metrics: &Metrics,
) -> anyhow::Result<Arc<Forwarder>> {
    let transport = HttpTransport { environment: configuration::proxies(), user_agent: configuration::user_agent() };
    let forwarder_metrics = ForwarderMetrics::default();
    metrics.register(|r| forwarder_metrics.register(r));
    let parts = Dependencies {
        log: Arc::new(LocalLog(ingester.clone())),
        transport: Arc::new(transport),
        clock: Arc::new(clock::now),
        disk: Arc::new(RealDisk),
        folder: storage.to_path_buf(),
        metrics: forwarder_metrics,
    };
    Ok(Arc::new(tokio::task::spawn_blocking(move || Forwarder::open(options, parts)).await?))
}
