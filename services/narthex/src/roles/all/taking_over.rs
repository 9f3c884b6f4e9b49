//! Connects the takeover of a single process' directory to its node.

use std::sync::Arc;

use anyhow::Context;
use cluster::{Features, Incarnation};
use ingester::{EndedWal, LastBlocks, ReplayProgress};
use single_to_cluster::{CopiedWal, Takeover, WalSummary};
use tenant_access::Access;
use tracing::warn;

use super::AllFlags;
use crate::environment;
use crate::flags::ConfigFlags;
use crate::node::{RunningNode, Setup};
use crate::roles::wiring::remote_write_transport;
use crate::startup::{CloseListeners, RunningProcess, listen_http};
use crate::startup_router::StartupRouter;

/// The directory must be locked.
pub(super) async fn prepare(flags: &AllFlags, setup: &Setup, incarnation: Incarnation) -> anyhow::Result<Takeover> {
    let path = &flags.storage.path;
    let bucket = flags.bucket.open(&flags.storage)?;
    if let Some(ended) = Takeover::ended(path, &bucket)? {
        return Ok(ended);
    }
    // Use a separate `Process`, because the node's registers the same metrics.
    let process = &environment::process(setup.memory.clone());
    let source = setup.config.as_ref().expect("a node with all roles has a configuration");
    let config = ConfigFlags::load_source(source.source.clone(), source.supported, process)?.config();
    let checked = compactor::CompactorPolicy::check_cluster_retention(config.storage.retention());
    checked.context("the takeover has not begun, and the single process can still use its directory")?;
    if !flags.objstore_compact {
        warn!(
            "unlike a single process, a cluster always merges its blocks in the bucket: stop any other compactor of them, such as Thanos'"
        );
    }

    // Without `/-/healthy`, Kubernetes would end a long takeover.
    let progress = ReplayProgress::default();
    let mut running = RunningProcess::new(None, CloseListeners::First);
    let router = StartupRouter::new(progress.clone(), flags.web.page()).router();
    running.serve_http(listen_http(&flags.web, &Access::default(), process).await?, router);

    let cut = async |CopiedWal { storage, map, blocks }| {
        let sending = flags.remote_write.options();
        let log = EndedWal { storage, map, config, progress, sending, transport: remote_write_transport(), process };
        let LastBlocks { newest_manifest, lost } = log.write_last_blocks(blocks).await?;
        Ok(WalSummary { newest_manifest, lost })
    };
    let prepared = Takeover::prepare(path, incarnation, bucket, cut).await;
    running.close_listeners().await?;
    prepared.with_context(|| format!("take over the single process in {}", path.display()))
}

/// Adds the takeover to the node. Call it after the roles are added.
pub(super) fn add(node: &mut RunningNode, takeover: Takeover) {
    let takeover = Arc::new(takeover);
    let parts = single_to_cluster::TakeoverNode {
        map: node.map.clone(),
        reporter: node.member().reporter.clone(),
        rules: node.parts.rules.clone().expect("a node with all roles evaluates rules"),
        health: node.process.health.clone(),
    };
    let task = process::task::spawn_owned("takeover", takeover.clone().run(parts));
    node.parts.wind_down.push(Box::pin(async move {
        drop(task);
        Ok(())
    }));
    node.parts.status.push(Box::new(move |status| {
        status.wanted = Features::from_bits(status.wanted.bits() | takeover.wanted_features().bits());
        if let Some(ingester) = &mut status.ingester {
            ingester.stays_spare |= takeover.is_unfinished();
        }
    }));
}
