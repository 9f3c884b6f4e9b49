//! `narthex store`: reads blocks from the bucket for queriers.

use std::sync::Arc;

use anyhow::Context;
use clap::Args;
use cluster::Role;
use fanout::ReadTimeouts;
use grpc::StoreService;
use store::{BlockStore, Config, Limits, Metrics, listing_problem, not_ready_reason};

use super::wiring::{tenancy, watch_bucket};
use crate::flags::{BucketFlags, FlagValues, MemoryFlags, NodeFlags, PageCacheFlags, required_bucket};
use crate::node::{self, RunningNode, Setup};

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
    let setup = Setup::for_role(Role::Store, &flags.node, values, flags.memory.open(limits::MemoryRole::Store));
    node::run(setup, async |node| add(node, flags))
}

pub(super) fn add(node: &mut RunningNode, flags: &StoreFlags) -> anyhow::Result<()> {
    let member = node.member();
    let bucket = flags.bucket.open(&node.flags.storage)?.with_memory(&node.process.memory);
    let bucket = bucket.with_binding(&node.binding()?);
    watch_bucket(&bucket, "this store reads no new blocks", &node.process);
    let cache = node.page_cache(&flags.page_cache, !bucket.maps_blocks());
    let bucket = bucket.with_cache(&cache).with_tenancy(tenancy(node.access.tenants().clone(), node.map.clone()));
    let metrics = Metrics::default();
    node.process.metrics.register(|registry| metrics.register(registry));
    let map = node.map.clone();
    let config = Config {
        bucket,
        folder: node.flags.storage.path.join("headers"),
        cluster: Arc::new(move || map.borrow().cluster().map(|cluster| format!("{:032x}", cluster.0))),
        limits: Limits::default(),
        metrics,
    };
    let store = BlockStore::new(config).context("start the store")?;
    let listing = store.clone();
    let map = node.map.clone();
    let import_ends = member.held.import_ends();
    let clock = node.process.clock.clone();
    let mut stopped = node.stopped.clone();
    let task = process::task::spawn_loop("listing of blocks", &node.stopped, async move {
        tokio::select! {
            // Cancel-safe because a cancelled listing keeps the previous list.
            () = listing.run(map, import_ends, clock) => {}
            () = process::stopped(&mut stopped) => {}
        }
    });
    let listed = store.clone();
    node.process
        .health
        .add_source(move || listing_problem(listed.pending_for(), ReadTimeouts::default().index_age_max));
    node.parts.services.add_service(StoreService::server(member.own.clone(), Arc::new(store.clone())));
    member.connections.set_own(&member.own.replica, |own| own.store = Some(Arc::new(store.clone())));
    node.run_tasks(task_source(node, &store), task_runner::Limits::for_store)?;
    // A node with all roles accepts writes without its bucket.
    if !node.has_all_roles() {
        let reasons = move || Vec::from_iter(not_ready_reason(store.age(), ReadTimeouts::default().index_age_max));
        node.parts.not_ready_reasons.push(Box::new(reasons));
    }
    node.parts.await_at_stop(task);
    Ok(())
}

/// A task on a store also reads heads, and blocks that are placed on other stores.
fn task_source(node: &RunningNode, store: &BlockStore) -> task_runner::TaskSource {
    let store = store.clone();
    task_runner::TaskSource::Blocks {
        node: node.member().own.replica.node.clone(),
        store: Box::new(move |bytes| Arc::new(store.counting(bytes))),
        cluster: node.cluster_reader(ReadTimeouts::default(), fanout::Metrics::default()),
    }
}
