//! The steps while the node runs: deletions, rule groups and alerts into the control plane, and the adoption.

use std::sync::Arc;
use std::time::Duration;

use bucket::Adoption;
use cluster::{ClusterCommand, ClusterMap, Features, NewRuleGroup, NodeId, NodeState, Role, Roles, names};
use disk::{Disk, RealDisk};
use health::{Problem, ProblemName};
use membership::CallError;
use model::DurationMs;
use process::clock;
use storage::chain;
use tenants::TenancyPause;
use tracing::{debug, error, info};

use crate::{Remainder, Takeover, TakeoverNode, record_file, wal_end};

const PROBLEM: ProblemName = ProblemName::Takeover;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Number of attempts before the takeover is listed as waiting. An ordinary takeover needs fewer.
const QUIET_ATTEMPTS: u32 = 15;
/// Maximum number of attempts to hand over the alerts, after which they are given up. The cluster accepts no samples
/// while it waits for them.
const ALERT_ATTEMPTS_MAX: u32 = 120;

/// What the takeover waits for.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("not all nodes of --cluster.control-plane have joined the cluster")]
    Nodes,
    #[error("the bucket of {own} has nothing from {others}; their --objstore.config-file must name the same one")]
    OtherBucket { own: NodeId, others: String },
    #[error("the process had tenants, and this node has no --tenants.file that enables them")]
    Tenants,
    #[error("the cluster has not enabled {0}")]
    Features(Features),
    #[error(transparent)]
    ControlPlane(#[from] CallError),
    #[error("the rule groups have not taken the alerts")]
    Alerts,
    #[error(transparent)]
    Bucket(#[from] bucket::Error),
    #[error(transparent)]
    Directory(#[from] data_dir::Error),
}

impl Takeover {
    /// Finishes the takeover, and lists the files of the single process as a problem while they exist. Can be cancelled
    /// at any step.
    pub async fn run(self: Arc<Takeover>, node: TakeoverNode) {
        let remainder = self.remainder.lock().clone();
        if let Some(remainder) = remainder {
            let mut alert_attempts = 0;
            for attempt in 0_u32.. {
                let Err(obstacle) = self.finish(&remainder, &node, &mut alert_attempts).await else { break };
                let reason = chain(&obstacle);
                debug!(reason, "the takeover waits");
                if attempt >= QUIET_ATTEMPTS {
                    let description = format!("The takeover of the single process waits: {reason}.");
                    let advice = "Start the listed nodes, and no others, with the flags of that process, this version and one bucket.";
                    let problem = Problem::warning(PROBLEM, "", description, advice);
                    node.health.report(problem, clock::now(), DurationMs::mins(5));
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            *self.remainder.lock() = None;
            node.health.resolve(PROBLEM, "");
            info!(predecessor = self.record.cluster, "the cluster has taken over the single process");
        }
        while !self.old_folders().is_empty() {
            // An unreadable bucket is reported as a separate problem.
            if let Ok(clusters) = self.bucket.clusters(&[]).await {
                let is_adopted = clusters.successor(&self.record.cluster) != self.record.cluster;
                let has_run_since = wal_end(&self.storage).is_some_and(|end| Some(end) != self.record.log_end);
                return node.health.add_source(move || self.old_files_problem(is_adopted && !has_run_since));
            }
            tokio::time::sleep(bucket::RETRY_INTERVAL).await;
        }
    }

    async fn finish(
        &self,
        remainder: &Remainder,
        node: &TakeoverNode,
        alert_attempts: &mut u32,
    ) -> Result<(), Obstacle> {
        let Remainder { state, alerts, features, stored_at } = remainder;
        let map = node.map.borrow().clone();
        let cluster = map.cluster().ok_or(Obstacle::Nodes)?.to_string();
        let missing = features.except(map.features());
        if !missing.is_empty() {
            return Err(Obstacle::Features(missing));
        }
        self.check_shared_bucket(&cluster, &map, node.reporter.replica().node).await?;
        if node.rules.tenants().current().pause == Some(TenancyPause::FileMissing) {
            return Err(Obstacle::Tenants);
        }
        for deletion in state.deletions.iter().filter_map(|stored| stored.deletion()) {
            if map.deletions().all(|known| known.id != deletion.id) {
                node.reporter.report(&ClusterCommand::DeleteSeries(deletion)).await?;
            }
        }
        let has_rule_groups = add_rule_groups(
            state.rule_groups.iter().filter_map(|stored| Some(stored.group()?.restored(map.features()))),
            node,
        )
        .await?;
        let rules_version = node.reporter.committed_versions().await?.version;
        if !node.rules.inherit_alerts(alerts, rules_version).await {
            *alert_attempts += 1;
            if *alert_attempts < ALERT_ATTEMPTS_MAX {
                return Err(Obstacle::Alerts);
            }
            error!("the rule groups do not take the alerts of the single process, which begin anew");
        }
        node.reporter.report(&ClusterCommand::RecordTakeover(*stored_at)).await?;
        let state_written = Some(state.written);
        let adoption = Adoption { cluster, time: stored_at.0, state_written, has_deletions: true, has_rule_groups };
        self.bucket.set_adoption(&self.record.cluster, &adoption).await?;
        let file = record_file(&self.storage);
        let text = serde_json::to_string(&self.record).expect("it has only texts");
        let written = RealDisk.replace(&file, text.as_bytes());
        Ok(written.map_err(data_dir::Error::io("write", &file))?)
    }

    /// Checks that all nodes use the same bucket. Nodes with another bucket would serve queries without the old blocks,
    /// and without a warning. A node records its retention in its bucket when it joins.
    async fn check_shared_bucket(&self, cluster: &str, map: &ClusterMap, own: NodeId) -> Result<(), Obstacle> {
        let up = || map.nodes().filter(|(_, node)| node.state == NodeState::Up);
        let ingesters = up().filter(|(_, node)| node.roles.contains(Role::Ingester)).count();
        if map.groups().is_empty() && ingesters < map.bootstrap_ingesters() {
            return Err(Obstacle::Nodes);
        }
        let recorded = self.bucket.node_retentions(cluster).await?;
        let others = up().filter(|(id, node)| node.roles == Roles::ALL && **id != own && !recorded.contains_key(id));
        let others: Vec<&NodeId> = others.map(|(id, _)| id).collect();
        if others.is_empty() { Ok(()) } else { Err(Obstacle::OtherBucket { own, others: names(others) }) }
    }

    fn old_folders(&self) -> Vec<&str> {
        self.record.removable.iter().map(String::as_str).filter(|name| self.storage.join(name).exists()).collect()
    }

    fn old_files_problem(&self, is_complete: bool) -> Option<Problem> {
        let folders = self.old_folders().join(", ");
        let storage = self.storage.display();
        let problem = if is_complete {
            let description = format!("The cluster has all data of the single process that used {storage}.");
            Problem::info(PROBLEM, "", description, format!("You can delete its directories there: {folders}."))
        } else {
            let description = format!("The bucket lacks data of the single process that used {storage}.");
            let advice = format!(
                "Keep its directories. Correct --objstore.config-file, or delete {} and restart, which repeats the \
                 takeover.",
                record_file(&self.storage).display()
            );
            Problem::warning(PROBLEM, "", description, advice)
        };
        (!folders.is_empty()).then_some(problem)
    }
}

/// Adds the rule groups that do not exist yet. Returns false if one is rejected: the compactor then retries it, and
/// lists the cause.
async fn add_rule_groups(groups: impl Iterator<Item = NewRuleGroup>, node: &TakeoverNode) -> Result<bool, CallError> {
    let existing = node.reporter.stored_rule_groups().await?.unwrap_or_default();
    let mut has_all = true;
    for group in groups {
        let key = (&group.tenant, &group.namespace, &group.name);
        if existing.iter().all(|own| (&own.tenant, &own.namespace, &own.name) != key) {
            match node.reporter.report(&ClusterCommand::SetRuleGroup(group)).await {
                Err(CallError::Rejected(_)) => has_all = false,
                added => added?,
            }
        }
    }
    Ok(has_all)
}
