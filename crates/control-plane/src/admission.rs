//! Makes a ruler a voter of the Raft group. It starts the group together with the others, or is admitted to it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::NodeBinary;
use membership::wire::binary_message;
use membership::{CallError, LeaderCaller};
use model::DurationMs;
use proto::Dialer;
use proto::v1::AdmitVoterRequest;
use raft::{Bootstrap, RaftNode};
use tokio::sync::watch;

use crate::founders::{self, FoundingDecision};
use crate::problems::vote_taken;

/// Pause between attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// A ruler without a leader for this long looks for voters at new addresses, and again at this interval.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);

/// How long a lost vote stays listed as a problem: until the next search has ended, even if a ruler does not reply.
const PROBLEM_DURATION: DurationMs = DurationMs::secs(15);

/// Whether a ruler is a voter. `/-/ready` shows the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AdmissionState {
    Member,
    /// The ruler is not a voter yet, for this reason.
    Waiting(String),
    /// An all-in-one node that is not listed, or whose vote was removed. It does the work of its other roles.
    NoVote,
}

pub(crate) struct VoterAdmission {
    pub(crate) cluster: String,
    pub(crate) node: Arc<RaftNode>,
    pub(crate) dialer: Dialer,
    pub(crate) caller: LeaderCaller,
    pub(crate) health: health::ProblemRegistry,
    pub(crate) listed: Vec<String>,
    /// For an all-in-one node: the minimum number of nodes that found a cluster.
    pub(crate) founders_min: Option<usize>,
}

impl VoterAdmission {
    /// Runs until it is aborted.
    pub(crate) async fn run(self, publish: watch::Sender<AdmissionState>) {
        let admit = async {
            self.join(&publish).await;
            self.notice_removal(&publish).await;
        };
        tokio::join!(admit, self.follow_moved_voters());
    }

    /// Detects that this voter was removed. A removed voter gets no more entries, so it has to poll the others. An
    /// all-in-one node continues without a vote. Any voter reports a problem if another one with its name has replaced
    /// it.
    async fn notice_removal(&self, publish: &watch::Sender<AdmissionState>) {
        let own = self.node.peer();
        let problem = vote_taken(&own);
        loop {
            tokio::time::sleep(SEARCH_INTERVAL).await;
            if self.node.map_age().is_some_and(|age| age <= SEARCH_INTERVAL) {
                self.health.resolve(problem.name.clone(), &problem.subject);
                publish.send_replace(AdmissionState::Member);
                continue;
            }
            let raft = self.node.metrics();
            let had_vote = raft.voters.iter().any(|voter| voter.id == raft.id);
            let addresses = raft.voters.into_iter().map(|voter| voter.address).chain(self.listed.iter().cloned());
            let addresses = Vec::from_iter(BTreeSet::from_iter(addresses));
            let replies = founders::fetch_statuses(&self.dialer, &self.cluster, &addresses).await;
            let newest = replies.iter().flatten().filter(|reply| reply.initialized).max_by_key(|reply| reply.last_log);
            let Some(newest) = newest.filter(|reply| reply.voters.iter().all(|voter| voter.id != raft.id.0)) else {
                continue;
            };
            if self.founders_min.is_some() {
                publish.send_replace(AdmissionState::NoVote);
            }
            // This ruler does not request the vote: two running processes with one name would take it from each other.
            if had_vote && newest.voters.iter().any(|voter| voter.name == own.name) {
                self.health.report(problem.clone(), process::clock::now(), PROBLEM_DURATION);
            }
        }
    }

    async fn follow_moved_voters(&self) {
        let mut have_moved = false;
        loop {
            tokio::time::sleep(SEARCH_INTERVAL).await;
            if have_moved || self.node.map_age().is_none_or(|age| age > SEARCH_INTERVAL) {
                have_moved = self.node.find_moved_voters(&self.cluster, &self.dialer, &self.listed).await;
            }
        }
    }

    /// Tries until this ruler is a voter, and then until the group knows its current address.
    async fn join(&self, publish: &watch::Sender<AdmissionState>) {
        loop {
            match self.attempt().await {
                Ok(AdmissionState::Member) => break,
                Ok(other) => {
                    publish.send_replace(other);
                    tokio::time::sleep(SEARCH_INTERVAL).await;
                }
                Err(reason) => {
                    let waiting = AdmissionState::Waiting(reason);
                    let before = publish.send_replace(waiting.clone());
                    if before != waiting
                        && let AdmissionState::Waiting(reason) = waiting
                    {
                        tracing::info!(reason, "not a voter of the control plane yet");
                    }
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        publish.send_replace(AdmissionState::Member);
        while self.has_new_address() {
            if let Err(reason) = self.admit().await {
                tracing::debug!(reason, "the group does not know the new address yet");
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// `Err` has the reason for which the ruler has to wait.
    async fn attempt(&self) -> Result<AdmissionState, String> {
        if let Some(founders_min) = self.founders_min.filter(|_| !self.node.metrics().initialized) {
            let replies = founders::fetch_statuses(&self.dialer, &self.cluster, &self.listed).await;
            match founders::decide(&self.node.peer(), &self.listed, founders_min, &replies)? {
                FoundingDecision::Found => {}
                FoundingDecision::RequestVote => return self.request_vote().await,
                FoundingDecision::NotListed => return Ok(AdmissionState::NoVote),
            }
        }
        match self.node.try_bootstrap(&self.cluster, &self.dialer, &self.listed).await {
            Ok(Bootstrap::Initialized) => {
                tracing::info!(voters = ?self.listed, "initialised the control plane");
                Ok(AdmissionState::Member)
            }
            Ok(Bootstrap::AlreadyMember) => Ok(AdmissionState::Member),
            Ok(Bootstrap::NeedsAdmission) => self.request_vote().await,
            Ok(Bootstrap::WaitFor(id)) => Err(format!("waiting for ruler {id} to initialise the control plane")),
            Ok(Bootstrap::Unknown { address, reason, rejected: false }) => {
                Err(format!("waiting for the ruler at {address}: {reason}"))
            }
            Ok(Bootstrap::Unknown { address, reason, rejected: true }) => {
                let reason = format!("the ruler at {address} rejects the request: {reason}");
                tracing::error!(reason, "the control plane cannot be initialised");
                Err(reason)
            }
            Ok(Bootstrap::WrongList(why)) => Err(format!("--cluster.control-plane is wrong: {why}")),
            Ok(Bootstrap::SameName { name, addresses: [first, second] }) => Err(format!(
                "the nodes at {first} and {second} are both named {name}: give one another --cluster.node-id"
            )),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn request_vote(&self) -> Result<AdmissionState, String> {
        self.admit().await.and_then(|()| Err("admitted; waiting for the Raft log".into()))
    }

    async fn admit(&self) -> Result<(), String> {
        let voter = Some(self.node.peer().into());
        let binary = Some(binary_message(&NodeBinary::this()));
        let request = AdmitVoterRequest { cluster: self.cluster.clone(), voter, by_operator: false, program: binary };
        let reply = self.caller.call(|mut client| {
            let request = request.clone();
            async move { client.admit_voter(request).await }
        });
        match reply.await {
            Ok(_) => Ok(()),
            Err(CallError::Rejected(status)) => Err(format!("not admitted: {}", status.message())),
            Err(CallError::Unavailable(last)) => {
                let last = last.map(|status| status.message().to_owned()).unwrap_or_default();
                Err(format!("waiting to be admitted as a voter: {last}"))
            }
        }
    }

    /// Whether the group has another address for this voter.
    fn has_new_address(&self) -> bool {
        let own = self.node.peer();
        self.node.metrics().voters.iter().any(|voter| voter.id == own.id && voter.address != own.address)
    }
}
