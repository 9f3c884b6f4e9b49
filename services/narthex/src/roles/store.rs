//! `narthex store`: reads blocks from the bucket for queriers.

use std::sync::Arc;

use anyhow::Context;
use clap::Args;
use cluster::Role;
use fanout::Timing;
use grpc::StoreService;
use store::{BlockStore, Config, Limits, Metrics, listing_problem, not_ready_reason};
use tonic::service::Routes;

use crate::flags::{BucketFlags, FlagValues, MemoryFlags, NodeFlags, PageCacheFlags, required_bucket};
use crate::node::{self, Kind, Node, RunningRole};
use crate::status::process_routes;

#[derive(Args, Debug, Clone)]
#[command(mut_arg("objstore_config_file", required_bucket))]
pub(crate) struct StoreFlags {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    #[command(flatten)]
    pub(crate) bucket: BucketFlags,
    #[command(flatten)]
    pub(crate) memory: MemoryFlags,
    #[command(flatten)]
    pub(crate) page_cache: PageCacheFlags,
}

pub(crate) fn run(flags: &StoreFlags, values: FlagValues) -> anyhow::Result<()> {
    let kind = Kind { role: Role::Store, has_disk: true, stays_member: false };
    let memory = flags.memory.open(limits::Role::Store);
    node::run(kind, &flags.node, memory, async |node| start_role(node, flags, values).await)
}

async fn start_role(node: &Node, flags: &StoreFlags, values: FlagValues) -> anyhow::Result<RunningRole> {
    let bucket = flags.bucket.open(&flags.node.storage)?.with_memory(&node.process.memory);
    let bucket = bucket.with_binding(&super::binding::open(node, &flags.node.storage)?);
    tokio::spawn(bucket.clone().watch("this store reads no new blocks", node.process.health.clone()));
    let cache = flags.page_cache.open(&flags.node.storage, bucket.is_remote(), &node.process);
    let bucket =
        bucket.with_cache(&cache).with_tenancy(super::wiring::tenancy(node.access.tenants().clone(), node.map.clone()));
    let metrics = Metrics::default();
    node.process.metrics.register(|registry| metrics.register(registry));
    let map = node.map.clone();
    let config = Config {
        bucket,
        folder: flags.node.storage.path.join("headers"),
        cluster: Arc::new(move || map.borrow().cluster().map(|cluster| format!("{:032x}", cluster.0))),
        limits: Limits::default(),
        metrics,
    };
    let store = BlockStore::new(config).context("start the store")?;
    let listing = store.clone();
    let map = node.map.clone();
    let mut stopped = node.stopped.clone();
    let task = tokio::spawn(async move {
        tokio::select! {
            // Cancel-safe because a cancelled listing keeps the previous list.
            () = listing.run(map) => {}
            () = process::stopped(&mut stopped) => {}
        }
    });
    let listed = store.clone();
    let started = tokio::time::Instant::now();
    let age = move || listed.age().unwrap_or_else(|| started.elapsed());
    node.process.health.add_source(move || listing_problem(age(), Timing::default().index_age_max));
    let mut services = Routes::builder();
    services.add_service(StoreService::server(node.own.clone(), Arc::new(store.clone())));
    super::wiring::add_task_service(node, &mut services, task_source(node, &store), task_runner::Limits::of_store)?;
    Ok(RunningRole {
        router: process_routes(values, None),
        services,
        not_ready_reasons: Arc::new(move || {
            not_ready_reason(store.age(), Timing::default().index_age_max).into_iter().collect()
        }),
        stop: Box::pin(async move { Ok(task.await?) }),
        ..RunningRole::idle()
    })
}

/// A task on a store also reads heads, and blocks that are placed on other stores.
fn task_source(node: &Node, store: &BlockStore) -> task_runner::Source {
    let connections = node.connections.clone();
    let store = store.clone();
    let clock = node.process.clock.clone();
    let metrics = fanout::Metrics::default();
    task_runner::Source::Blocks {
        node: node.own.replica.node.clone(),
        store: Box::new(move |bytes| Arc::new(store.counting(bytes))),
        cluster: fanout::Cluster::new(
            node.map.clone(),
            connections.clone(),
            connections,
            Timing::default(),
            clock,
            metrics,
        ),
    }
}
