//! Tracks which of the nodes that this node needs are unreachable.
//!
//! The node probes them, also while it has no work, so it notices when they are back. It lists those that are up and do
//! not respond as a problem, and reports what it lacks with each heartbeat. The leader compares the nodes of each role,
//! and replies which of them stand by (`control-plane/src/reachability.rs`).

mod probe;

pub use probe::probe_nodes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, Group, Member, Node, NodeId, NodeState, Role};
use health::{Problem, ProblemName, ProblemRegistry, Severity};
use parking_lot::Mutex;
use process::task;
use proto::{Dialer, v1};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::problems::REPORT_AGE_MAX;

/// A node is unreachable after this many failed probes in a row.
const UNREACHABLE_AFTER: u32 = 3;
/// An unreachable node is listed as a problem this long after the first failed probe. That is longer than a lease, so
/// that a dead node is only listed as down.
const LISTED_AFTER: Duration = Duration::from_secs(11);
/// Maximum number of nodes that a problem names.
const NAMES_MAX: usize = 8;

/// What a node does, and so which nodes it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeFunction {
    Of(Role),
    /// A ruler that evaluates no rules.
    Voter,
    /// An all-in-one node.
    All,
}

impl NodeFunction {
    fn role(self) -> Role {
        match self {
            NodeFunction::Of(role) => role,
            NodeFunction::Voter => Role::Ruler,
            NodeFunction::All => Role::Querier,
        }
    }

    /// What messages call such a node.
    pub fn name(self) -> &'static str {
        if self == NodeFunction::All { "node" } else { self.role().as_str() }
    }

    /// The roles that such a node needs. Every node needs all rulers, because each may lead. Ingesters learn about
    /// their peers when they pull.
    fn needs(self) -> &'static [Role] {
        match self {
            NodeFunction::Voter | NodeFunction::Of(Role::Ingester | Role::Compactor) => &[Role::Ruler],
            NodeFunction::Of(Role::Distributor | Role::Scraper) => &[Role::Ruler, Role::Ingester],
            NodeFunction::Of(Role::Ruler | Role::Store) => &[Role::Ruler, Role::Ingester, Role::Store],
            NodeFunction::All | NodeFunction::Of(Role::Querier) => {
                &[Role::Ruler, Role::Ingester, Role::Store, Role::Scraper]
            }
        }
    }

    fn serves_users(self) -> bool {
        matches!(self, NodeFunction::All | NodeFunction::Of(Role::Distributor | Role::Querier))
    }

    fn can_stand_by(self) -> bool {
        self.serves_users() || matches!(self, NodeFunction::Of(Role::Scraper | Role::Ruler))
    }
}

/// What a node knows about its connections. Clones share it, and the probes end with the last one.
#[derive(Clone)]
pub struct NodeReachability(Arc<Shared>);

struct Shared {
    own: NodeId,
    job: NodeFunction,
    map: watch::Receiver<Arc<ClusterMap>>,
    /// No other lock is taken while it is held.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Rounds of probes so far.
    rounds: u32,
    /// The nodes that have not responded to their last probe.
    failures: BTreeMap<NodeId, Failures>,
    /// The leader's last reply, and when it arrived.
    standby: Option<(v1::Standby, Instant)>,
}

/// Failed probes in a row.
#[derive(Clone, Copy, Default)]
struct Failures {
    count: u32,
    /// The time of the first failed probe since the node is up in the map.
    first_while_up: Option<Instant>,
}

impl NodeReachability {
    /// Starts to probe, and lists unreachable nodes in `health`. Must be called within a Tokio runtime.
    pub fn start(
        cluster: &str,
        own: NodeId,
        job: NodeFunction,
        map: watch::Receiver<Arc<ClusterMap>>,
        dialer: Dialer,
        health: &ProblemRegistry,
    ) -> NodeReachability {
        let reach = NodeReachability::new(own, job, map);
        let listed = Arc::downgrade(&reach.0);
        health.add_source(move || NodeReachability(listed.upgrade()?).problem());
        drop(task::spawn("probes", probe::run(Arc::downgrade(&reach.0), cluster.to_owned(), dialer)));
        reach
    }

    fn new(own: NodeId, job: NodeFunction, map: watch::Receiver<Arc<ClusterMap>>) -> NodeReachability {
        NodeReachability(Arc::new(Shared { own, job, map, state: Mutex::default() }))
    }

    /// Whether this node or a ruler leaves its work to others, which reach more.
    pub fn stands_by(&self, node: &NodeId) -> bool {
        self.0.state.lock().standby().is_some_and(|standby| standby.nodes.iter().any(|name| name == node.as_str()))
    }

    /// Whether each probed node responds. Omits nodes that have only begun to fail.
    pub fn probe_results(&self) -> BTreeMap<NodeId, bool> {
        let map = self.map();
        let state = self.0.state.lock();
        let is_known = |id: &&NodeId| state.rounds > 0 && !(state.failures.contains_key(*id) && state.reaches(id));
        self.probed(&map).map(|(id, _)| id).filter(is_known).map(|id| (id.clone(), state.reaches(id))).collect()
    }

    /// Whether an ingester that is down responds to some node.
    pub fn is_reached(&self, ingester: &NodeId) -> bool {
        let state = self.0.state.lock();
        state.standby().is_some_and(|standby| standby.reached_ingesters.iter().any(|name| name == ingester.as_str()))
    }

    /// Why users should turn to another distributor or querier. If no other does better, this one stays ready: its
    /// errors explain more than those of a load balancer without backends.
    pub fn not_ready_reason(&self) -> Option<String> {
        let lacking = self.report().filter(|_| self.0.job.serves_users())?;
        let lacking = describe(&lacking).filter(|_| lacking.stands_by || self.is_isolated())?;
        Some(format!("this node is cut off: it reaches {lacking}; use another {}", self.0.job.name()))
    }

    /// What this node sends with a heartbeat. `None` until it can know.
    pub(crate) fn report(&self) -> Option<v1::Reach> {
        let map = self.map();
        let stands_by = self.stands_by(&self.0.own);
        let state = self.0.state.lock();
        let is_known = self.0.job.can_stand_by() && state.rounds >= UNREACHABLE_AFTER;
        let is_reached = |(id, node): &(&NodeId, &Node)| {
            node.roles.contains(Role::Ingester) && node.state != NodeState::Up && state.reaches(id)
        };
        let reached_ingesters = self.probed(&map).filter(is_reached).map(|(id, _)| id.to_string()).collect();
        is_known.then(|| v1::Reach { stands_by, reached_ingesters, ..self.lacking(&map, |node| state.reaches(node)) })
    }

    /// Takes the leader's reply to a heartbeat.
    pub(crate) fn on_reply(&self, standby: Option<v1::Standby>) {
        self.0.state.lock().standby = standby.map(|standby| (standby, Instant::now()));
    }

    fn map(&self) -> Arc<ClusterMap> {
        self.0.map.borrow().clone()
    }

    fn needs(&self, map: &ClusterMap, id: &NodeId, node: &Node) -> bool {
        let is_spare = |role: Role| role == Role::Ingester && map.group_of(id).is_none();
        self.0.job.needs().iter().any(|role| node.roles.contains(*role) && !is_spare(*role))
    }

    /// The nodes to probe: those that this one needs, and for [`NodeReachability::is_isolated`] those that users can
    /// turn to.
    fn probed<'a>(&'a self, map: &'a ClusterMap) -> impl Iterator<Item = (&'a NodeId, &'a Node)> {
        let others = map.nodes().filter(|(id, node)| **id != self.0.own && node.state != NodeState::Left);
        others.filter(move |(id, node)| self.needs(map, id, node) || self.is_alternative(node))
    }

    fn is_alternative(&self, node: &Node) -> bool {
        self.0.job.serves_users() && node.roles.contains(self.0.job.role())
    }

    /// Records a round of probes of the nodes of `map`.
    fn record(&self, map: &ClusterMap, failed: Vec<NodeId>, began: Instant) {
        let mut state = self.0.state.lock();
        state.rounds = state.rounds.saturating_add(1);
        let before = std::mem::take(&mut state.failures);
        for id in failed {
            let Failures { count, first_while_up } = before.get(&id).copied().unwrap_or_default();
            let first_while_up = map.is_node_up(&id).then(|| first_while_up.unwrap_or(began));
            state.failures.insert(id, Failures { count: count.saturating_add(1), first_while_up });
        }
    }

    /// Whether this node reaches no other node at all, although its role has others. No leader can make it stand by
    /// then.
    fn is_isolated(&self) -> bool {
        let map = self.map();
        let state = self.0.state.lock();
        self.probed(&map).any(|(_, node)| self.is_alternative(node) && node.state == NodeState::Up)
            && self.probed(&map).all(|(id, _)| !state.reaches(id))
    }

    /// What this node lacks if it reaches these nodes.
    fn lacking(&self, map: &ClusterMap, reaches: impl Fn(&NodeId) -> bool) -> v1::Reach {
        let is_reachable = |member: &&Member| {
            let node = map.node(&member.replica.node).filter(|node| node.state != NodeState::Left);
            node.is_some_and(|node| node.incarnation == member.replica.incarnation) && reaches(&member.replica.node)
        };
        let lacks_quorum = |group: &&Group| {
            let members = &group.newest().members;
            members.iter().filter(is_reachable).count() <= members.len() / 2
        };
        let groups = map.groups_in_use().filter(|group| !map.has_failed_over(group.id())).filter(lacks_quorum).count();
        let mut stores = self.probed(map).filter(|(_, node)| node.roles.contains(Role::Store)).peekable();
        let lacks_stores =
            self.0.job != NodeFunction::All && stores.peek().is_some() && !stores.any(|(id, _)| reaches(id));
        v1::Reach { lacking_groups: u32::try_from(groups).unwrap_or(u32::MAX), lacks_stores, ..v1::Reach::default() }
    }

    fn problem(&self) -> Option<Problem> {
        let map = self.map();
        let report = self.report();
        let state = self.0.state.lock();
        let fails_since = |id: &NodeId| state.failures.get(id)?.first_while_up;
        let is_listed =
            |id: &NodeId| !state.reaches(id) && fails_since(id).is_some_and(|at| at.elapsed() >= LISTED_AFTER);
        let listed =
            self.probed(&map).filter(|(id, node)| is_listed(id) && map.is_node_up(id) && self.needs(&map, id, node));
        let mut names: Vec<String> = listed.map(|(id, node)| format!("{id} at {}", node.address)).collect();
        if names.is_empty() {
            return None;
        }
        if names.len() > NAMES_MAX {
            let more = names.split_off(NAMES_MAX).len();
            names.push(format!("and {more} more"));
        }
        // What this node would lack anyway, because nodes are down, is reported as another problem.
        let anyway = describe(&self.lacking(&map, |node| map.is_node_up(node)));
        let lacking = report.as_ref().and_then(describe).filter(|lacking| Some(lacking) != anyway.as_ref());
        let role = self.0.job.name();
        let (severity, effect) = match lacking {
            None => (Severity::Warning, String::new()),
            Some(lacking) if report.is_some_and(|report| report.stands_by) => {
                (Severity::Warning, format!(" It reaches {lacking}, and leaves its work to another {role}."))
            }
            Some(lacking) => (Severity::Critical, format!(" It reaches {lacking}, and no other {role} has its work.")),
        };
        let description = format!("The {role} {} cannot reach {}.{effect}", self.0.own, names.join(", "));
        let advice = "Check the network, firewalls and certificates between these nodes, on the gRPC port.";
        Some(Problem { severity, ..Problem::warning(ProblemName::NodesUnreachable, "", description, advice) })
    }
}

impl State {
    fn reaches(&self, node: &NodeId) -> bool {
        self.failures.get(node).is_none_or(|failures| failures.count < UNREACHABLE_AFTER)
    }

    fn standby(&self) -> Option<&v1::Standby> {
        self.standby.as_ref().filter(|(_, at)| at.elapsed() <= REPORT_AGE_MAX).map(|(standby, _)| standby)
    }
}

/// Describes what the node lacks, as the end of a sentence that begins with "it reaches". `None` if it lacks nothing.
fn describe(reach: &v1::Reach) -> Option<String> {
    let groups = match reach.lacking_groups {
        0 => return reach.lacks_stores.then(|| "no store".to_owned()),
        1 => "1 group".to_owned(),
        count => format!("{count} groups"),
    };
    let stores = if reach.lacks_stores { " and no store" } else { "" };
    Some(format!("no quorum of {groups} of ingesters{stores}"))
}

#[cfg(test)]
mod tests;
