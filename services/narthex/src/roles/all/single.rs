//! `narthex all` without a cluster.

use std::sync::Arc;

use compactor::BlockLocation;
use futures::FutureExt;
use process::clock;
use tokio::sync::watch;
use tracing::{info, warn};

use super::{AllFlags, add_roles, cluster_status};
use crate::flags::minutes_warning;
use crate::node::{self, Basics, LocalStorage, NodeMode, RunningNode, Setup, StorageInputs};
use crate::startup::{CloseListeners, RunningProcess, listen_http, with_handlers};
use crate::status::{problem_routes, register_process, retention_text};

pub(super) async fn serve(
    flags: &AllFlags,
    setup: Setup,
    stop_signal: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let (mut node, mut running) = open(flags, &setup).await?;
    add_roles(&mut node, flags).await?;
    // The sender stops last, so that it also sends the final samples of the other roles.
    let sender = node.mode.local().expect("it is a single process").sender.clone();
    node.parts.wind_down.push(Box::pin(async move { sender.stop().map(Ok).await }));
    node::configure(&mut node, &setup).await?;
    let stop_signal = with_handlers(stop_signal);
    let routes = std::mem::take(&mut node.parts.router);
    node.http.set_routes(if flags.is_agent() { querier::reject_queries(routes) } else { routes });
    if let Some((listener, router)) = node.parts.otlp.take() {
        running.serve(listener, router);
    }
    for step in node.parts.on_serving {
        step.await?;
    }
    info!("ready");
    running.wait(stop_signal).await?;
    running.stop(node::run_to_stop(node.parts.wind_down), node::run_to_stop(node.parts.stop.into_iter().rev())).await
}

/// Reports mistakes of the user, listens so that the progress of the start can be seen, and opens the storage.
async fn open(flags: &AllFlags, setup: &Setup) -> anyhow::Result<(RunningNode, RunningProcess)> {
    flags.receiver_options()?;
    let (basics, data) = Basics::open(setup, "all")?;
    let Basics { process, access, .. } = &basics;
    let config = basics.config.as_ref().expect("`all` has a configuration").config();
    if flags.is_agent() {
        config.check_for_agent()?;
    }
    let retention = if flags.is_agent() { "none: agent mode".to_owned() } else { retention_text(&config) };
    info!(retention = if retention.is_empty() { "for ever" } else { &retention }, "configuration loaded");
    if let Some(warning) = config.storage.retention().and_then(minutes_warning) {
        warn!("{warning}");
    }
    let bucket = flags.bucket.open_to_write(&flags.storage, process)?;
    let cache = flags.page_cache.open(&flags.storage, !bucket.maps_blocks() || flags.foreign.is_given(), process);

    let mut running = RunningProcess::new(data, CloseListeners::First);
    running.serve_http(listen_http(&flags.web, access, process).await?, basics.http.router());
    process.metrics.register_process();
    register_process(&process.metrics, Some(&flags.storage.path));

    let inputs = StorageInputs {
        flags,
        incarnation: basics.incarnation,
        bucket: bucket.with_cache(&cache),
        config: watch::Sender::new(config),
        replay: basics.replay.clone(),
        process,
        access,
        now: clock::now(),
    };
    let (local, parts) = LocalStorage::open(inputs).await?;
    let local = Arc::new(local);
    let mut node = RunningNode::new(setup, basics, &running, NodeMode::Single(local.clone()));
    node.set_page_cache(cache);
    add_status(&mut node, &local, flags)?;
    if flags.is_agent() {
        node.reload(|reloaders| reloaders.with_check("agent", |config| Ok(config.check_for_agent()?)));
    }
    parts.add(&mut node, local, flags);
    Ok((node, running))
}

/// Adds the routes for status, problems and removals. A member of a cluster adds its own when it joins.
fn add_status(node: &mut RunningNode, local: &LocalStorage, flags: &AllFlags) -> anyhow::Result<()> {
    let bucket = (local.location != BlockLocation::Disk).then(|| local.bucket_status.clone());
    let compaction = local.location.merges().then(|| local.compaction.clone());
    node.route(cluster_status::routes(bucket, &local.ingester, compaction));
    node.route(problem_routes(&node.process, &flags.web.given));
    node.route(local.compaction.removal_routes(flags.api.enable_admin_api));
    let unused_flags = membership::flags_problem(&flags.web.given.without_effect);
    node.process.health.add_source(move || unused_flags.clone());
    Ok(())
}
