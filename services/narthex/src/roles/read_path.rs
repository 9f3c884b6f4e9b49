//! Builds what queries and rules read, for all roles.
//!
//! From the bottom: the cluster's own stores, without deleted samples; then a view for each request, which adds foreign
//! buckets and endpoints and merges replicas.

use std::path::Path;
use std::sync::Arc;

use active_config::ActiveConfig;
use cluster::ClusterMap;
use deletions::{Deletions, WithoutDeleted};
use evaluator::Evaluator;
use fanout::Cluster;
use global_view::{Dependencies, Endpoints, ExternalSources, ForeignBuckets, OldestBlock, ReplicaLabels};
use model::TenantId;
use process::Process;
use storage::{ImportedBlocks, Queryable};
use tenants::Tenants;
use tokio::sync::watch;

use crate::environment;
use crate::flags::QueryFlags;

/// The series that Narthex stores itself, with deleted samples.
#[derive(Clone)]
pub(crate) struct OwnStorage {
    pub(crate) store: Arc<dyn Queryable>,
    /// The blocks of `store`, some of which a deletion may spare.
    pub(crate) imports: Vec<Arc<dyn ImportedBlocks>>,
    pub(crate) oldest_block: OldestBlock,
    pub(crate) map: watch::Receiver<Arc<ClusterMap>>,
}

impl OwnStorage {
    pub(crate) fn from_cluster(cluster: Cluster, map: watch::Receiver<Arc<ClusterMap>>) -> OwnStorage {
        let store = Arc::new(cluster.clone());
        let oldest_block = global_view::follow_oldest_block(move || {
            let cluster = cluster.clone();
            async move { cluster.blocks(TenantId::anonymous()).await.0 }
        });
        OwnStorage { store: store.clone(), imports: vec![store], oldest_block, map }
    }
}

pub(crate) struct ReadInputs<'a> {
    pub(crate) own: OwnStorage,
    pub(crate) buckets: Option<ForeignBuckets>,
    pub(crate) flags: &'a QueryFlags,
    /// The data directory.
    pub(crate) folder: &'a Path,
    pub(crate) active_config: &'a Arc<ActiveConfig>,
    pub(crate) tenants: &'a Tenants,
    pub(crate) process: &'a Process,
}

#[derive(Clone)]
pub(crate) struct ReadPath {
    /// Evaluates over Narthex's own storage only. The API adds `external` for each request.
    pub(crate) evaluator: Evaluator,
    pub(crate) external: Arc<ExternalSources>,
    /// Queries read the endpoints once these have got the configuration, as a reloader.
    pub(crate) endpoints: Arc<Endpoints>,
}

impl ReadPath {
    /// Waits a moment for the first listings of foreign buckets.
    pub(crate) async fn open(inputs: ReadInputs<'_>) -> anyhow::Result<ReadPath> {
        let ReadInputs { own, mut buckets, flags, folder, active_config, tenants, process } = inputs;
        let deletions = Deletions::within(own.map, process.memory.budget(limits::MemoryPurpose::Deletions));
        let store = Arc::new(WithoutDeleted::new(own.store, own.imports, deletions.clone()));
        let evaluator = flags.evaluator(store, folder, active_config, &process.memory)?.with_tenants(tenants.clone());
        let replica_labels = ReplicaLabels { common: flags.endpoints.replica_labels.clone(), tenants: tenants.clone() };
        let dependencies = Dependencies {
            discovery: environment::discovery(),
            replica_labels: replica_labels.clone(),
            oldest_block: own.oldest_block,
        };
        let endpoints = Endpoints::new(flags.endpoints.options(), dependencies, process);
        if let Some(buckets) = &mut buckets {
            buckets.start().await;
        }
        let external = ExternalSources {
            endpoints: Some(endpoints.clone()),
            buckets: buckets.map(Arc::new),
            replica_labels,
            deletions: Some(deletions),
        };
        Ok(ReadPath { evaluator, external: Arc::new(external), endpoints })
    }

    /// For a process without the query API.
    pub(crate) fn evaluator_for_rules(&self) -> Evaluator {
        let store = self.external.view_for_rules(self.evaluator.store().clone(), self.evaluator.memory().clone());
        self.evaluator.over(store).with_precedence()
    }

    /// Rules share the threads of other queries, but have their own queue, so that dashboards do not delay alerts.
    pub(crate) fn evaluator_for_rules_beside_api(&self, tenants: &Tenants) -> Evaluator {
        let shared = self.evaluator_for_rules();
        let own = Evaluator::new(shared.store().clone(), shared.pool().clone(), *shared.limits());
        own.with_tenants(tenants.clone()).with_metrics_of(&self.evaluator).with_precedence()
    }
}
