//! Connects the parts of a ruler.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use active_config::ActiveConfig;
use axum::Router;
use cluster::{ClusterMap, MapVersion, NodeId, RuleGroupId, RuleGroupRecord, StoredRules};
use control_plane::{Config, ControlPlaneNode, StartError, VoterStatus};
use futures::FutureExt;
use grpc::{RulesService, ServingNode};
use limits::{FairSemaphore, MemoryPurpose};
use membership::{CallError, ClusterClock, NodeReachability, NodeSummaries, Reporter};
use model::TenantId;
use process::Process;
use role_api::EvaluatingNode;
use rule_runner::{AlertStateStore, ClusterRuler, ControlPlaneView, Manager, Propose, ProposeError};
use tokio::sync::watch;
use tonic::service::RoutesBuilder;

use crate::for_queriers::{ForQueriers, redirect_graphs};
use crate::rule_store::{self, RuleStore};
use crate::rules_api;

/// A ruler without contact to the leader for longer than this gives up its rule groups. An election takes less.
const MAP_AGE_MAX: Duration = Duration::from_secs(20);
/// A ruler without contact to the leader for longer than this may be cut off. The leader sends two heartbeats a second.
const SILENCE_MAX: Duration = Duration::from_millis(1500);

/// A running ruler.
pub struct Ruler {
    pub control_plane: ControlPlaneNode,
    for_queriers: Arc<ForQueriers>,
}

impl Ruler {
    /// Starts the voter, and adds its `services`. It has no rules before [`Ruler::set_rules`].
    pub async fn start(
        config: Config,
        own: ServingNode,
        services: &mut RoutesBuilder,
        process: &Process,
    ) -> Result<Ruler, StartError> {
        let control_plane = ControlPlaneNode::start(config, services, process).await?;
        let for_queriers = Arc::new(ForQueriers::new(control_plane.status().clone()));
        let replies = process.memory.budget(limits::MemoryPurpose::Queries);
        services.add_service(RulesService::server(own, for_queriers.clone(), replies));
        Ok(Ruler { control_plane, for_queriers })
    }

    /// The ruler's interface for a querier in the same process.
    pub fn evaluating_node(&self) -> Arc<dyn EvaluatingNode> {
        self.for_queriers.clone()
    }

    /// The groups that users have created over the API.
    pub fn stored_rules(&self) -> watch::Receiver<Arc<StoredRules>> {
        self.control_plane.node().stored_rules()
    }

    /// Lets a [`Manager`] keep the state of alerts in the control plane, which also assigns its groups. `map` is the newest
    /// that the node has, which may be newer than that of its voter.
    pub fn alert_state(
        &self,
        map: watch::Receiver<Arc<ClusterMap>>,
        reporter: Reporter,
        reach: NodeReachability,
        clock: ClusterClock,
        summaries: NodeSummaries,
        scrapers: Arc<dyn covering::CoveringTransport>,
    ) -> AlertStateStore<'static> {
        let node = self.control_plane.node();
        AlertStateStore::Cluster(ClusterRuler {
            replica: reporter.replica(),
            process: rand::random(),
            map,
            rule_groups: node.rule_groups(),
            control_plane: Arc::new(Voter { node, status: self.control_plane.status().clone(), reach, summaries }),
            scrapers,
            propose: propose(reporter),
            clock,
        })
    }

    /// Lets queriers read the state of these rules.
    pub fn set_rules(&self, rules: Arc<Manager>) {
        assert!(self.for_queriers.rules.set(rules).is_ok(), "a ruler has one manager of rules");
    }

    /// Makes the links of alerts lead to a querier, instead of the external URL of this ruler.
    pub fn link_alerts_to_querier(&self) {
        self.for_queriers.links_to_querier.store(true, Ordering::Relaxed);
    }

    /// Redirects the links of graphs that reach `routes` to a querier.
    pub fn with_links_to_querier(&self, routes: Router) -> Router {
        routes.layer(axum::middleware::from_fn_with_state(self.for_queriers.clone(), redirect_graphs))
    }

    /// The routes of the rules API. From now on the ruler also serves the requests that queriers forward.
    pub fn rules_api(&self, reporter: Reporter, rules: Arc<Manager>, config: Arc<ActiveConfig>) -> Router {
        let version = rule_store::version_by(reporter.clone());
        let propose = rule_store::propose_by(reporter);
        self.for_queriers
            .rules_api
            .get_or_init(|| rules_api(self.stored_rules(), propose, version, rules, config))
            .clone()
    }
}

struct Voter {
    node: Arc<raft::RaftNode>,
    status: VoterStatus,
    reach: NodeReachability,
    summaries: NodeSummaries,
}

impl ControlPlaneView for Voter {
    fn is_current(&self) -> bool {
        self.node.map_age().is_some_and(|age| age < MAP_AGE_MAX)
    }

    fn has_leader_contact(&self) -> bool {
        self.node.map_age().is_some_and(|age| age < SILENCE_MAX)
    }

    fn applied_map_version(&self) -> MapVersion {
        self.node.map().borrow().version()
    }

    fn committed_group(&self, group: RuleGroupId) -> Option<Arc<RuleGroupRecord>> {
        self.node.committed_group(group).filter(|_| self.status.has_vote())
    }

    fn undelivered(&self) -> Vec<(NodeId, TenantId)> {
        let Some(summaries) = self.summaries.get() else { return Vec::new() };
        let mut found = Vec::new();
        for summary in summaries.borrow().iter() {
            let tenants = summary.undelivered_tenants.iter();
            found.extend(tenants.filter_map(|tenant| NodeId::new(&summary.node).zip(TenantId::new(tenant))));
        }
        found
    }

    fn stands_by(&self, ruler: &NodeId) -> bool {
        self.reach.stands_by(ruler)
    }

    fn is_alive(&self, node: &NodeId) -> bool {
        self.has_leader_contact() && (self.node.map().borrow().is_node_up(node) || self.reach.is_reached(node))
    }
}

/// The routes of the rules API in a single process, whose control plane has one voter.
pub fn single_rules_api(voter: Arc<raft::RaftNode>, rules: Arc<Manager>, config: Arc<ActiveConfig>) -> Router {
    rules_api(voter.stored_rules(), rule_store::propose_to(voter), rule_store::version_of_only_voter(), rules, config)
}

fn rules_api(
    stored: watch::Receiver<Arc<StoredRules>>,
    propose: rule_store::Propose,
    committed_version: rule_store::CommittedVersion,
    rules: Arc<Manager>,
    config: Arc<ActiveConfig>,
) -> Router {
    let pool = rules.pool().clone();
    let tenants = rules.tenants().clone();
    let turns = FairSemaphore::new(pool.threads() / 2, tenants.clone());
    let responses = rules.memory().budget(MemoryPurpose::ReadBodies);
    let options = Box::new(move || rules.load_options(&config.config()));
    rules_api::routes(Arc::new(RuleStore {
        stored,
        propose,
        committed_version,
        options,
        pool,
        turns,
        responses,
        tenants,
    }))
}

/// Sends commands about rules to the leader of the control plane.
fn propose(reporter: Reporter) -> Propose {
    Arc::new(move |command| {
        let reporter = reporter.clone();
        async move {
            reporter.report_rules(&command).await.map_err(|error| match error {
                CallError::Rejected(status) => ProposeError::Refused(status.message().to_owned()),
                CallError::Unavailable(last) => {
                    ProposeError::NoLeader(last.map(|status| status.message().to_owned()).unwrap_or_default())
                }
            })
        }
        .boxed()
    })
}
