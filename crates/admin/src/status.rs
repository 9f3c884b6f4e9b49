//! `narthex admin status`: the overview, then the problems and the tables.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use cluster::NodeId;
use cluster_health::{AdminFlags, Observation, Overview};
use futures::future::join_all;
use health::ListedProblem;
use membership::{decode_problems, probe_nodes};
use process::clock;
use proto::v1::Replication;

use crate::control_plane::RulerReply;
use crate::ingesters::{ClusterSnapshot, as_json, as_table};
use crate::{AdminClient, Error, print};

/// After this long without a leader, the command prints what any ruler knows.
const LEADER_PATIENCE: Duration = Duration::from_secs(3);

impl AdminClient {
    /// `grpc_config_file` completes the recommended commands. Fails if no leader is elected within the timeout.
    pub async fn print_status(&self, grpc_config_file: Option<PathBuf>) -> Result<(), Error> {
        let status = match self.status_within(LEADER_PATIENCE.min(self.timeout)).await {
            Err(Error::Timeout { .. }) => self.wait_for_leader(grpc_config_file.clone()).await?,
            status => status?,
        };
        let (overview, snapshot) = self.observe(status, grpc_config_file).await?;
        print(&format!("{overview}\n{}", details(&snapshot)))
    }

    /// Prints the cluster in the form of `/api/v1/status/cluster`.
    pub async fn print_status_as_json(&self, grpc_config_file: Option<PathBuf>) -> Result<(), Error> {
        let (overview, snapshot) = self.observe(self.status_within(self.timeout).await?, grpc_config_file).await?;
        let mut data = as_json(&snapshot);
        data["overview"] = overview.as_json();
        print(&format!("{data:#}"))
    }

    /// Waits for a leader, and prints the overview at once. The detail rows follow only if the wait fails, so that
    /// scripts never get them twice.
    async fn wait_for_leader(&self, grpc_config_file: Option<PathBuf>) -> Result<RulerReply, Error> {
        let mut rows = String::new();
        if let Some(reply) = self.newest_status().await {
            rows = problem_lines(&decode_problems(reply.status.problems.clone(), clock::now()));
            if let Ok((overview, snapshot)) = self.observe(reply, grpc_config_file).await {
                print(&overview.to_string())?;
                rows = details(&snapshot);
            }
        }
        let patience = self.timeout.saturating_sub(LEADER_PATIENCE);
        print(&format!("Waiting up to {patience:?} for a Raft leader (--timeout).\n"))?;
        let status = self.status_within(patience).await;
        if status.is_err() {
            print(&rows)?;
        }
        status
    }

    /// The newest status of any ruler. Prefers a ruler that has kept its disk.
    #[expect(clippy::disallowed_methods, reason = "bounded by the addresses on the command line")]
    async fn newest_status(&self) -> Option<RulerReply> {
        let calls = self.addresses.iter().map(|address| async move {
            Some(RulerReply { address: address.clone(), status: self.ruler_status(address).await.ok()? })
        });
        join_all(calls).await.into_iter().flatten().max_by_key(|reply| reply.status.map_version)
    }

    async fn observe(
        &self,
        reply: RulerReply,
        grpc_config_file: Option<PathBuf>,
    ) -> Result<(Overview, ClusterSnapshot), Error> {
        let status = &reply.status;
        let ruler = status.voter.clone().unwrap_or_default();
        let has_leader = status.leader.as_ref().is_some_and(|leader| leader.id == ruler.id);
        let voters = Some(status.voters.iter().map(|voter| voter.name.clone()).collect());
        let rulers = status.summaries.clone();
        let mut snapshot = self.snapshot_of(reply, if has_leader { self.timeout } else { LEADER_PATIENCE }).await?;
        let mut observation = Observation {
            map: &snapshot.map,
            // The leader confirms the version of the map, whichever node has sent it.
            age: Some(Duration::ZERO),
            has_leader,
            problems: &snapshot.problems,
            probes: BTreeMap::new(),
            voters,
            rulers: &rulers,
        };
        if !observation.is_confirmed() {
            observation.age = snapshot.age;
            let probes = probe_nodes(&snapshot.map, &self.cluster, &self.dialer).await;
            // Behind a port forward, even the running ruler is unreachable at its advertised address.
            if NodeId::new(&ruler.name).is_some_and(|id| probes.get(&id) == Some(&true)) {
                observation.probes = probes;
            }
            snapshot.probes = Some(observation.probes.clone());
            snapshot.replication = Replication::default();
            snapshot.summaries.clear();
        }
        let flags =
            AdminFlags { control_plane: self.addresses.clone(), cluster_name: self.cluster.clone(), grpc_config_file };
        Ok((Overview::new(&observation, &flags), snapshot))
    }
}

fn details(snapshot: &ClusterSnapshot) -> String {
    problem_lines(&snapshot.problems) + as_table(snapshot).trim_end_matches('\n')
}

/// A paragraph with a line for each problem; empty if there is none.
fn problem_lines(problems: &[ListedProblem]) -> String {
    let lines = problems.iter().map(|problem| format!("{problem}\n"));
    lines.chain(problems.first().map(|_| "\n".to_owned())).collect()
}
