//! The gRPC service `ControlPlane`. It checks requests and passes them to the leader.

use std::sync::Arc;

use cluster::{
    Address, COMMAND_BYTES_MAX, ClusterCommand, Drain, Features, GroupId, HeartbeatOutcome, ImportEnds, MapVersion,
    NodeBinary, NodeId, NodeState, RecoveryMode, Replica, Role, TenantsReport,
};
use health::ProblemRegistry;
use membership::wire::{self, RequestSender};
use membership::{ProblemReports, encode_problems};
use process::{clock, task};
use proto::v1::control_plane_server::{ControlPlane, ControlPlaneServer};
use proto::v1::{
    AdmitVoterReply, AdmitVoterRequest, DrainReply, DrainRequest, HeartbeatReply, HeartbeatRequest, JoinReply,
    JoinRequest, LeaveReply, LeaveRequest, RecoverGroupReply, RecoverGroupRequest, RemoveVoterReply,
    RemoveVoterRequest, ReportReply, ReportRequest, ResetVoterReply, ResetVoterRequest, RestoreMapReply,
    RestoreMapRequest, StatusReply, StatusRequest, Voter,
};
use proto::{LEADER_HEADER, SMALL_BYTES_MAX};
use raft::{ChangeVotersError, ProposeError, RaftNode, RaftPeer, VoterId};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use crate::clocks::NodeClocks;
use crate::leader::{DecisionError, Leader, joining_replica};
use crate::redirects::Redirects;
use crate::reset::Reset;
use crate::restoration::Restoration;
use crate::tenants_files::TenantsFiles;

/// Maximum number of concurrent requests. Further ones are rejected, and their senders retry.
const REQUESTS_MAX: usize = 512;

pub(crate) struct Control {
    cluster: String,
    node: Arc<RaftNode>,
    leader: Arc<Leader>,
    /// Addresses of `--cluster.control-plane`. Rulers at these addresses may become voters.
    listed: Vec<String>,
    permits: Semaphore,
    clocks: NodeClocks,
    health: ProblemRegistry,
    problems: ProblemReports,
    import_ends: ImportEnds,
    tenants_files: Arc<TenantsFiles>,
    redirects: Arc<Redirects>,
    reset: Arc<Reset>,
}

impl Control {
    pub(crate) fn server(
        cluster: &str,
        node: Arc<RaftNode>,
        leader: Arc<Leader>,
        listed: &[String],
        health: ProblemRegistry,
        redirects: Arc<Redirects>,
        reset: Arc<Reset>,
    ) -> ControlPlaneServer<Control> {
        let cluster = cluster.to_owned();
        let listed = listed.to_vec();
        let permits = Semaphore::new(REQUESTS_MAX);
        let weak = Arc::downgrade(&leader);
        health.add_source(move || {
            weak.upgrade().and_then(|leader| leader.with_loads(|loads| loads.problems.clone())).unwrap_or_default()
        });
        ControlPlaneServer::new(Control {
            cluster,
            node,
            leader,
            listed,
            permits,
            clocks: NodeClocks::new(),
            tenants_files: TenantsFiles::reporting_to(&health),
            health,
            problems: ProblemReports::default(),
            import_ends: ImportEnds::default(),
            redirects,
            reset,
        })
        .max_decoding_message_size(SMALL_BYTES_MAX)
        .max_encoding_message_size(SMALL_BYTES_MAX)
    }

    fn start_request(&self, cluster: &str) -> Result<tokio::sync::SemaphorePermit<'_>, Status> {
        wire::check_cluster(&self.cluster, cluster)?;
        self.permits.try_acquire().map_err(|_| Status::resource_exhausted("too many requests at once"))
    }

    fn map_version(&self) -> u64 {
        self.node.map().borrow().version().0
    }

    fn is_ingester(&self, node: &NodeId) -> bool {
        self.node.map().borrow().node(node).is_some_and(|node| node.roles.contains(Role::Ingester))
    }

    fn voters(&self) -> Vec<Voter> {
        self.node.metrics().voters.into_iter().map(Into::into).collect()
    }

    /// Whether a ruler may become a voter without an operator. It must be configured, or replace a voter with its name.
    fn may_vote(&self, peer: &RaftPeer) -> bool {
        self.listed.contains(&peer.address) || self.node.metrics().voters.iter().any(|voter| voter.name == peer.name)
    }
}

/// Logs why a node was rejected.
fn rejection_status(node: &impl std::fmt::Display, why: &DecisionError) -> Status {
    let status = status(why);
    if matches!(
        why,
        DecisionError::Rejected(_)
            | DecisionError::Join(_)
            | DecisionError::Namesake(..)
            | DecisionError::Unsupported(_)
            | DecisionError::Outdated { .. }
    ) {
        tracing::warn!(%node, reason = %why, "a node was rejected");
    }
    status
}

fn status(why: &DecisionError) -> Status {
    let message = why.to_string();
    match why {
        DecisionError::NotLeader(leader) => not_leader(leader.as_ref(), message),
        DecisionError::Retry(_) => Status::unavailable(message),
        DecisionError::Rejected(_)
        | DecisionError::Blocked(_)
        | DecisionError::NotRecovered(_)
        | DecisionError::NotRestored(_)
        | DecisionError::NoCapacity(_)
        | DecisionError::Unsupported(_)
        | DecisionError::Outdated { .. } => Status::failed_precondition(message),
        DecisionError::Join(_) | DecisionError::Namesake(..) => Status::already_exists(message),
    }
}

/// UNAVAILABLE, with the leader's address if it is known.
fn not_leader(leader: Option<&RaftPeer>, message: String) -> Status {
    let mut status = Status::unavailable(message);
    if let Some(address) = leader.and_then(|leader| leader.address.parse().ok()) {
        status.metadata_mut().insert(LEADER_HEADER, address);
    }
    status
}

fn voters_status(error: &ChangeVotersError) -> Status {
    let message = error.to_string();
    match error {
        ChangeVotersError::Propose(ProposeError::NotLeader { leader } | ProposeError::Unknown { leader }) => {
            not_leader(leader.as_ref(), message)
        }
        ChangeVotersError::Propose(_) | ChangeVotersError::InProgress | ChangeVotersError::Lagging { .. } => {
            Status::unavailable(message)
        }
        ChangeVotersError::InUse { .. } => Status::already_exists(message),
        ChangeVotersError::TooMany | ChangeVotersError::Last | ChangeVotersError::Unreachable { .. } => {
            Status::failed_precondition(message)
        }
        ChangeVotersError::Unknown(_) => Status::not_found(message),
    }
}

fn peer(voter: Option<Voter>) -> Result<RaftPeer, Status> {
    let peer: RaftPeer = voter.ok_or_else(|| Status::invalid_argument("the voter is missing"))?.into();
    if NodeId::new(&peer.name).is_none() || Address::new(&peer.address).is_none() {
        return Err(Status::invalid_argument("the voter's name or address is invalid"));
    }
    Ok(peer)
}

#[tonic::async_trait]
impl ControlPlane for Control {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let request = request.into_inner();
        let _permit = self.start_request(&request.cluster)?;
        let ingester = request.ingester.clone();
        let held_map = request.held_map.clone();
        let is_repeated = request.is_repeated;
        let joining = wire::joining(request)?;
        if is_repeated {
            self.leader.check_not_displaced(&joining).map_err(|why| status(&why))?;
        }
        let replica = Replica { node: joining.node.clone(), incarnation: joining.incarnation };
        let is_ingester = joining.roles.contains(Role::Ingester);
        let checked = self.leader.check_held_map(&replica, &joining.address, &joining.binary, held_map, is_ingester);
        checked.map_err(|why| status(&why))?;
        if is_ingester {
            self.leader.on_ingester_status(&replica, ingester.unwrap_or_default());
        }
        self.leader.join(&joining).await.map_err(|why| rejection_status(&joining.node, &why))?;
        Ok(Response::new(JoinReply { map_version: self.map_version(), import_ends: self.import_ends.to_message() }))
    }

    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> Result<Response<HeartbeatReply>, Status> {
        let request = request.into_inner();
        let _permit = self.start_request(&request.cluster)?;
        let sender = wire::sender(request.node)?;
        let is_ingester = request.ingester.is_some();
        let checked =
            self.leader.check_held_map(&sender.replica, &sender.address, &sender.binary, request.held_map, is_ingester);
        checked.map_err(|why| status(&why))?;
        let outcome = self.leader.on_heartbeat(&sender);
        if let Err(DecisionError::NotLeader(Some(_))) = outcome {
            self.redirects.record(&self.leader.map(), &sender.replica);
        }
        let outcome = outcome.map_err(|why| rejection_status(&sender.replica, &why))?;
        if outcome == HeartbeatOutcome::Counted && self.is_ingester(&sender.replica.node) {
            self.leader.on_ingester_status(&sender.replica, request.ingester.unwrap_or_default());
            self.leader.on_ingester_map(&sender.replica, MapVersion(request.map_version));
        }
        if let Some(status) = request.compactor {
            self.leader.on_compactor_status(&sender.replica.node, status);
        }
        let map = self.leader.map();
        let mut standby = None;
        if outcome == HeartbeatOutcome::Counted {
            standby = self.leader.with_reachability(|reachability, now| {
                reachability.on_heartbeat(&map, &sender.replica, request.reach, request.redirected_nodes, now)
            });
            if let Some(standby) = &mut standby {
                standby.reached_ingesters = self.leader.reached_ingesters(&map);
            }
            self.problems.record(&sender.replica.node, request.problems, clock::now());
            self.problems.record_flags(&sender.replica.node, request.flags);
            self.problems.record_work(&sender.replica.node, request.work);
            self.leader.with_loads(|loads| loads.on_report(&sender.replica.node, &request.load));
            self.leader.on_sources(&sender.replica.node, request.reads_other_systems);
            self.import_ends.merge(request.import_ends);
            let wanted = Features::from_bits(request.wanted_features);
            self.leader.on_demand(&sender.replica.node, wanted);
            self.tenants_files
                .record(&sender.replica.node, TenantsReport { wanted, checksum: request.tenants_checksum });
        }
        let upgrade = Some(membership::upgrade(&self.leader.pending()));
        Ok(Response::new(HeartbeatReply {
            clocks: Some(self.clocks.on_heartbeat(&sender.replica.node, request.clock_ms, &map)),
            join: outcome == HeartbeatOutcome::MustJoin,
            map_version: self.map_version(),
            upgrade,
            replication: self.leader.replication_news(),
            compactors: self.leader.compactors(),
            problems: self.problems.reply(&map, clock::now()),
            standby,
            tenants_files: Some(self.tenants_files.reply(&map)),
            summaries: self.problems.summaries(&map),
            import_ends: self.import_ends.to_message(),
            raft_members: Some(proto::v1::RaftMembers {
                leader: self.node.peer().name,
                voters: self.node.metrics().voters.into_iter().map(|voter| voter.name).collect(),
            }),
        }))
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> Result<Response<LeaveReply>, Status> {
        let request = request.into_inner();
        let _permit = self.start_request(&request.cluster)?;
        let RequestSender { replica, .. } = wire::sender(request.node)?;
        let left = ClusterCommand::SetNodeState {
            node: replica.node.clone(),
            incarnation: replica.incarnation,
            state: NodeState::Left,
        };
        self.leader.propose(left).await.map_err(|why| rejection_status(&replica, &why))?;
        Ok(Response::new(LeaveReply { map_version: self.map_version() }))
    }

    async fn report(&self, request: Request<ReportRequest>) -> Result<Response<ReportReply>, Status> {
        let request = request.into_inner();
        let _permit = self.start_request(&request.cluster)?;
        let RequestSender { replica, .. } = wire::sender(request.node)?;
        let bytes = proto::open(request.command, COMMAND_BYTES_MAX)?;
        let command = self.leader.without_held_deletions(wire::decode_report(&replica, &bytes)?);
        let rejected = self.leader.propose(command).await.map_err(|why| rejection_status(&replica, &why))?;
        let rejected_rule_groups = rejected.into_iter().map(|group| group.0).collect();
        Ok(Response::new(ReportReply { map_version: self.map_version(), refused_rule_groups: rejected_rule_groups }))
    }

    async fn report_pairs(
        &self,
        request: Request<proto::v1::ReportPairsRequest>,
    ) -> Result<Response<proto::v1::ReportPairsReply>, Status> {
        let request = request.into_inner();
        let _permit = self.start_request(&request.cluster)?;
        let sender = wire::sender(request.node)?;
        let reports = membership::decode_pair_reports(request.pairs)?;
        let reply = self.leader.on_pair_reports(&self.node, &sender.replica.node, reports);
        Ok(Response::new(membership::encode_pairs_reply(reply.map_err(|why| status(&why))?)))
    }

    async fn stored_rules(
        &self,
        request: Request<proto::v1::StoredRulesRequest>,
    ) -> Result<Response<proto::v1::StoredRulesReply>, Status> {
        let request = request.into_inner();
        let _permit = self.start_request(&request.cluster)?;
        self.leader.confirm().await.map_err(|why| status(&why))?;
        let rules = self.node.stored_rules().borrow().clone();
        Ok(Response::new(membership::stored_rules_page(&rules, request.skip, self.map_version())))
    }

    async fn admit_voter(&self, request: Request<AdmitVoterRequest>) -> Result<Response<AdmitVoterReply>, Status> {
        let request = request.into_inner();
        let _permit = self.start_request(&request.cluster)?;
        let peer = peer(request.voter)?;
        let binary = wire::binary(request.program);
        let admitting = self.leader.admit_voters().map_err(|why| status(&why))?;
        self.leader.confirm().await.map_err(|why| status(&why))?;
        self.leader.check_binary(&peer.name, &binary).map_err(|why| rejection_status(&peer.name, &why))?;
        if !request.by_operator && !self.may_vote(&peer) {
            let message = format!(
                "{} at {} is not listed in --cluster.control-plane={} of {}; `narthex admin add-voter {1}` gives it a vote",
                peer.name,
                peer.address,
                self.listed.join(","),
                self.node.peer().name
            );
            tracing::warn!(reason = message, "a ruler was not admitted as a voter");
            return Err(Status::failed_precondition(message));
        }
        let node = self.node.clone();
        let joining = peer.clone();
        let lease = self.leader.times().lease;
        // A separate task, so that the change and its lock continue if the caller disconnects.
        let admitted = task::spawn_short(async move {
            let admitted = node.admit_voter(&joining, lease).await;
            drop(admitting);
            admitted
        });
        admitted.await.map_err(|panicked| Status::internal(panicked.to_string()))?.map_err(|e| {
            tracing::warn!(voter = %peer.id, name = peer.name, reason = %e, "a ruler was not admitted as a voter");
            voters_status(&e)
        })?;
        Ok(Response::new(AdmitVoterReply { voters: self.voters() }))
    }

    async fn remove_voter(&self, request: Request<RemoveVoterRequest>) -> Result<Response<RemoveVoterReply>, Status> {
        let request = request.into_inner();
        let _permit = self.start_request(&request.cluster)?;
        self.leader.confirm().await.map_err(|why| status(&why))?;
        self.node.remove_voter(VoterId(request.id)).await.map_err(|e| voters_status(&e))?;
        Ok(Response::new(RemoveVoterReply { voters: self.voters() }))
    }

    async fn drain(&self, request: Request<DrainRequest>) -> Result<Response<DrainReply>, Status> {
        let request = request.into_inner();
        let _permit = self.start_request(&request.cluster)?;
        let how = if request.force { Drain::Forced } else { Drain::Safe };
        if let Some(group) = request.group {
            let drained = self.leader.drain_group(GroupId(group), (!request.cancel).then_some(how)).await;
            return drained
                .map(|()| Response::new(DrainReply { group, joining: String::new() }))
                .map_err(|why| status(&why));
        }
        let node = NodeId::new(&request.node).ok_or_else(|| Status::invalid_argument("this is no name of a node"))?;
        if request.cancel {
            self.leader.cancel_drain(&node).await.map_err(|why| status(&why))?;
            return Ok(Response::new(DrainReply::default()));
        }
        let to = NodeId::new(&request.to);
        let command = self.leader.drain(&node, to.as_ref(), how).await.map_err(|why| status(&why))?;
        let joining = joining_replica(&command).map(|joining| joining.node.to_string()).unwrap_or_default();
        match command {
            ClusterCommand::ReplaceMember { group, .. } | ClusterCommand::SetLearner { group, .. } => {
                Ok(Response::new(DrainReply { group: group.0, joining }))
            }
            other => Err(Status::internal(format!("{other} drains nothing"))),
        }
    }

    async fn recover_group(
        &self,
        request: Request<RecoverGroupRequest>,
    ) -> Result<Response<RecoverGroupReply>, Status> {
        let request = request.into_inner();
        let _permit = self.start_request(&request.cluster)?;
        let survivor =
            NodeId::new(&request.survivor).ok_or_else(|| Status::invalid_argument("this is no name of a node"))?;
        let how = if request.force { RecoveryMode::Forced } else { RecoveryMode::Safe };
        let recovered = self.leader.recover_group(&survivor, how).await.map_err(|why| status(&why))?;
        let name = |node: Option<NodeId>| node.map(|node| node.to_string()).unwrap_or_default();
        Ok(Response::new(RecoverGroupReply {
            group: recovered.hole.group.0,
            joining: name(recovered.joining),
            hole_mint: recovered.hole.range.mint.0,
            hole_maxt: recovered.hole.range.maxt.0,
            first_member: name(recovered.first_member),
        }))
    }

    async fn restore_map(&self, request: Request<RestoreMapRequest>) -> Result<Response<RestoreMapReply>, Status> {
        let request = request.into_inner();
        let _permit = self.start_request(&request.cluster)?;
        let how = if request.force { Restoration::Forced } else { Restoration::Safe };
        let source = self.leader.restore_map(how).await.map_err(|why| status(&why))?;
        Ok(Response::new(RestoreMapReply { source: source.to_string() }))
    }

    async fn reset_voter(&self, request: Request<ResetVoterRequest>) -> Result<Response<ResetVoterReply>, Status> {
        let request = request.into_inner();
        let _permit = self.start_request(&request.cluster)?;
        self.reset.request(request.id).await.map_err(Status::failed_precondition)?;
        Ok(Response::new(ResetVoterReply {}))
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusReply>, Status> {
        let _permit = self.start_request(&request.into_inner().cluster)?;
        let metrics = self.node.metrics();
        let now = clock::now();
        Ok(Response::new(StatusReply {
            voter: Some(self.node.peer().into()),
            initialized: metrics.initialized,
            term: metrics.term,
            leader: metrics.leader.map(Into::into),
            voters: metrics.voters.into_iter().map(Into::into).collect(),
            last_log: metrics.last_log.unwrap_or(0),
            last_applied: metrics.last_applied.unwrap_or(0),
            snapshot: metrics.snapshot.unwrap_or(0),
            map_version: self.map_version(),
            program: Some(wire::binary_message(&NodeBinary::this())),
            replication: self.leader.replication(),
            compactors: self.leader.compactors(),
            listed: self.listed.clone(),
            problems: encode_problems(&self.health.all(now), now),
            summaries: self.problems.summaries(&self.leader.map()),
        }))
    }
}
