//! The background tasks of a member.

use std::sync::Arc;

use bucket::Blocks;
use cluster::{ClusterCommand, ClusterId, Feature, Hole, Homes, has_lost_all_disks};
use deletions::Deletions;
use model::TimeRange;
use process::{stopped, task};
use remote_write_sender::{GroupMember, RemoteWriteSender, send_for_group};
use replication::takes_part;
use tokio::sync::watch;
use tracing::{error, warn};

use super::{Context, NodeError, REPORT_INTERVAL, RESTART_HINT};
use crate::sending_group::SendingGroup;
use crate::{Ingester, PullLimits, RangeCloser, RecordLoss, ReportFilled, Upkeep, UpkeepMetrics, snapshot_after_loss};

/// The background tasks of a member.
pub(super) struct MemberTasks {
    pub(super) ingester: Arc<Ingester>,
    pub(super) sender: Arc<RemoteWriteSender>,
    pub(super) cluster: ClusterId,
    /// The time of acknowledged samples that were lost.
    pub(super) lost: Option<TimeRange>,
    pub(super) context: Arc<Context>,
}

impl MemberTasks {
    pub(super) async fn run(self) -> Result<(), NodeError> {
        let ingester = self.ingester.clone();
        let context = self.context.clone();
        let members = context.config.members.clone();
        let stopped = context.stopped();
        let deletions = Deletions::new(context.config.map.clone());
        let pulls = ingester.clone().pull_loop(members.clone(), PullLimits::default(), stopped.clone());
        let fills = ingester.clone().fill_loop(members, self.report_filled(), stopped.clone());
        let sending = send_for_group(self.sender.clone(), self.group_member(), stopped.clone());
        let mut tasks = Vec::from(ingester.start_loops(deletions, &stopped));
        tasks.extend([
            task::spawn_loop("pulls", &stopped, pulls),
            task::spawn_loop("filling", &stopped, fills),
            task::spawn_loop("entry of the group", &stopped, follow_map(ingester.clone(), context.clone())),
            task::spawn_loop("damage of the log", &stopped, watch_for_corruption(ingester, context)),
            task::spawn_loop("turns of remote write", &stopped, sending),
        ]);
        let loss = self.lost.map(|lost| self.report_loss(lost));
        tasks.push(task::spawn_loop("closing ranges", &stopped, self.close_ranges()));
        if let Some(report) = loss {
            report.await;
        }
        for task in tasks {
            task.await?;
        }
        Ok(())
    }

    fn group_member(&self) -> GroupMember {
        let config = &self.context.config;
        let ingester = self.ingester.clone();
        let members = config.members.clone();
        let map = config.map.clone();
        GroupMember {
            replica: config.replica.clone(),
            group: Arc::new(SendingGroup { ingester, members, map }),
            statuses: self.context.slot.statuses.clone(),
            config: config.config.clone(),
        }
    }

    /// Reports that this new member holds everything that was acknowledged before a generation.
    fn report_filled(&self) -> ReportFilled {
        let report = self.context.config.report.clone();
        let group = self.ingester.entry().id();
        let replica = self.context.config.replica.clone();
        Arc::new(move |seen| report(ClusterCommand::ReportFilled { group, seen, replica: replica.clone() }))
    }

    /// Records a loss in the cluster map.
    fn record_loss(&self) -> RecordLoss {
        let report = self.context.config.report.clone();
        let group = self.ingester.entry().id();
        Arc::new(move |range| report(ClusterCommand::RecordHole(Hole { group, range })))
    }

    /// Closes ranges into the bucket, once it is reachable.
    async fn close_ranges(self) {
        let record_loss = self.record_loss();
        let MemberTasks { ingester, cluster, context, .. } = self;
        let Context { config: node, bucket, bucket_status, .. } = &*context;
        let mut bucket = bucket.clone();
        let mut stop = context.stopped();
        let bucket = loop {
            if let Some(bucket) = bucket {
                break bucket;
            }
            tokio::select! {
                // Cancel-safe because both only wait.
                () = tokio::time::sleep(bucket::RETRY_INTERVAL) => {}
                () = stopped(&mut stop) => return,
            }
            bucket = bucket_status.record((node.open_bucket)());
        };
        if let Some(binding) = bucket.binding() {
            binding.set_ingester(&cluster.to_string(), ingester.newest_manifest(cluster));
        }
        let blocks = Arc::new(Blocks::new(bucket));
        let scratch = node.storage.join("cut");
        let closer = || {
            let members = node.members.clone();
            RangeCloser::new(ingester.clone(), members, blocks.clone(), scratch.clone(), cluster, record_loss.clone())
        };
        let inheriting = inherit_after_loss(closer(), &ingester, &context);
        let closer = closer().with_health(&node.process.health);
        let metrics = UpkeepMetrics::new(&node.process.metrics, &ingester, &blocks, &node.config);
        let interval = node.process.timers.upkeep;
        let config = node.config.clone();
        let bucket_status = bucket_status.clone();
        tokio::select! {
            // Cancel-safe because only the first ends, when the node stops.
            () = Upkeep { closer, config, blocks, compact: None, bucket_status, metrics, interval }.run(stop) => {}
            () = inheriting => {}
        }
    }

    /// Reports a loss until the cluster map has it. Then the ingester serves queries for that time again.
    fn report_loss(&self, lost: TimeRange) -> impl Future<Output = ()> + use<> {
        let record = self.record_loss();
        let slot = self.context.slot.clone();
        let ingester = self.ingester.clone();
        let group = ingester.entry().id();
        let mut map = self.context.config.map.clone();
        let mut stop = self.context.stopped();
        let recorded = async move {
            let mut is_logged = false;
            while let Err(error) = record(lost).await {
                if !std::mem::replace(&mut is_logged, true) {
                    warn!(%error, "the control plane does not know yet that samples were lost");
                }
                tokio::time::sleep(REPORT_INTERVAL).await;
            }
            let covers = |hole: &TimeRange| hole.mint <= lost.mint && lost.maxt <= hole.maxt;
            if map.wait_for(|map| map.holes().for_group(group).iter().any(covers)).await.is_ok() {
                slot.on_loss_recorded();
                snapshot_after_loss(&ingester).await;
            }
        };
        async move {
            tokio::select! {
                // Cancel-safe because a loss can be reported again.
                () = recorded => {}
                () = stopped(&mut stop) => {}
            }
        }
    }
}

/// Takes over the closed ranges from the bucket while this is a new member that no peer can fill. That does not fill it:
/// only an operator lets the group continue. Never returns.
async fn inherit_after_loss(closer: RangeCloser, ingester: &Ingester, context: &Context) {
    let inherited = &context.slot.inherited;
    loop {
        let map = context.config.map.borrow().clone();
        let is_needed = ingester.is_filling() && has_lost_all_disks(&map, &ingester.entry());
        let last = inherited.lock().clone();
        if !is_needed {
            *inherited.lock() = None;
        } else if !matches!(last, Some(Ok(_))) {
            let result = closer.inherit_closed_ranges().await.map_err(|e| storage::chain(&e));
            *inherited.lock() = Some(result.clone());
            if let Err(error) = result {
                warn!(error, "cannot take over the closed ranges of the group from the bucket");
                tokio::time::sleep(bucket::RETRY_INTERVAL).await;
            }
        }
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}

/// Stops the node if a peer shows that this WAL has lost its end. The directory goes to quarantine when the node has
/// stopped.
async fn watch_for_corruption(ingester: Arc<Ingester>, context: Arc<Context>) {
    let mut lost_end = ingester.lost_end();
    let mut is_stopped = context.stopped();
    tokio::select! {
        // Cancel-safe because both only wait.
        corruption = lost_end.wait_for(Option::is_some) => if let Ok(Some(corruption)) = corruption.as_deref() {
            error!(damage = %corruption, "the directory is corrupt; {RESTART_HINT}");
            context.config.stop.send_replace(true);
        },
        () = stopped(&mut is_stopped) => {}
    }
}

/// Passes newer entries of the ingester's group to it. Ends the node when the group does not need it any more.
async fn follow_map(ingester: Arc<Ingester>, context: Arc<Context>) {
    let (followed, homes) = watch::channel(None);
    tokio::select! {
        // Cancel-safe because a report changes nothing.
        () = follow_entries(&ingester, &context, &followed) => {}
        () = report_homes(&ingester, &context, homes) => {}
    }
}

/// Renews the report when the homes change, and as often as ranges are freed. Never returns.
async fn report_homes(ingester: &Ingester, context: &Context, mut homes: watch::Receiver<Option<Arc<Homes>>>) {
    loop {
        let seen = homes.borrow().clone();
        if seen.is_some() {
            let report = ingester.homes_report().await;
            *context.slot.homes.lock() = report;
        }
        drop(tokio::time::timeout(context.config.process.timers.upkeep, homes.wait_for(|homes| *homes != seen)).await);
    }
}

/// Applies each new cluster map to the ingester. `followed` gets the homes by which the ingester rejects samples, once
/// their feature is enabled.
async fn follow_entries(ingester: &Ingester, context: &Context, followed: &watch::Sender<Option<Arc<Homes>>>) {
    let mut map = context.config.map.clone();
    let mut stop = context.stopped();
    let group = ingester.entry().id();
    loop {
        let held = map.borrow_and_update().clone();
        ingester.follow_owners(held.clone());
        followed.send_replace(held.features().contains(Feature::Homes).then(|| held.homes().clone()));
        if let Some(entry) = held.group(group) {
            ingester.adopt(&Arc::new(entry.clone()));
            if !takes_part(&ingester.entry(), ingester.replica()) {
                context.on_replaced();
                return;
            }
        }
        tokio::select! {
            // Cancel-safe because both only wait.
            changed = map.changed() => if changed.is_err() { return },
            () = stopped(&mut stop) => return,
        }
    }
}
