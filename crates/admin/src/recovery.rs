//! `narthex admin recover-group` and `restore-map`: disaster recovery after an ingester group or the rulers have lost
//! their disks.

use cluster::{Group, GroupId, Member, NodeId};
use model::{TimeRange, TimestampMs};
use proto::v1::{RecoverGroupRequest, RestoreMapRequest};

use crate::ingesters::{ClusterSnapshot, PROGRESS_INTERVAL, copy_progress};
use crate::{AdminClient, Error, Safety, print};

impl AdminClient {
    /// Lets new rulers restore the newest cluster map that they have read.
    pub async fn restore_map(&self, safety: Safety) -> Result<(), Error> {
        let request = RestoreMapRequest { cluster: self.cluster.clone(), force: safety == Safety::Force };
        let restored = self.request(|mut client| {
            let request = request.clone();
            async move { client.restore_map(request).await }
        });
        let source = restored.await??.source;
        print(&format!("the cluster map of {source} is restored. Repeat deletions that were made while it was away"))
    }

    /// Lets the group of `survivor` continue from this member, or from the bucket if no member is left. Prints the
    /// progress.
    pub async fn recover_group(&self, survivor: &NodeId, safety: Safety) -> Result<(), Error> {
        let id = self.request_recovery(survivor, safety).await?;
        let mut last = String::new();
        loop {
            let snapshot = self.snapshot().await?;
            let Some(progress) = progress(&snapshot, id) else { break };
            if progress != last {
                print(&progress)?;
                last = progress;
            }
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
        print(&format!(
            "group {id} takes writes again. If a missing member returns with its disk, the group copies its samples. \
             A spare in its zone replaces it for good, so start one only if that disk is lost"
        ))
    }

    /// Requests the recovery, unless it has begun already. Returns the group.
    async fn request_recovery(&self, survivor: &NodeId, safety: Safety) -> Result<GroupId, Error> {
        let cluster = self.cluster.clone();
        let force = safety == Safety::Force;
        let request = RecoverGroupRequest { cluster, survivor: survivor.to_string(), force };
        let recovered = self.request(|mut client| {
            let request = request.clone();
            async move { client.recover_group(request).await }
        });
        match recovered.await? {
            Ok(reply) => {
                let group = reply.group;
                let first = &reply.first_member;
                let joining = &reply.joining;
                let hole = TimeRange::new(TimestampMs(reply.hole_mint), TimestampMs(reply.hole_maxt));
                if first.is_empty() {
                    print(&format!("group {group} continues from {survivor}; {joining} copies its samples"))?;
                    print(&format!("samples {hole} may be missing; query results for this time say so in `warnings`"))?;
                } else {
                    print(&format!(
                        "group {group} has lost all its disks, and continues from the bucket with {first}"
                    ))?;
                    print(&format!("its samples {hole} are lost; query results for this time say so in `warnings`"))?;
                }
                Ok(GroupId(group))
            }
            // An earlier request can succeed although its response was lost.
            Err(rejected) => {
                let map = self.snapshot().await?.map;
                let group = map.group_of(survivor);
                let has_begun = |group: &&Group| group.survivor().is_some_and(|left| left.node == *survivor);
                group.filter(has_begun).map(Group::id).ok_or_else(|| rejected.into())
            }
        }
    }
}

/// Describes what a group waits for. `None` if it accepts writes.
pub(crate) fn progress(snapshot: &ClusterSnapshot, id: GroupId) -> Option<String> {
    let ClusterSnapshot { map, .. } = snapshot;
    let group = map.group(id)?;
    let acknowledges = |member: &&Member| member.filled && cluster::is_up(map, &member.replica);
    let takes_writes = group.newest().members.iter().filter(acknowledges).count() >= replication::acks_needed(group);
    (!takes_writes).then(|| copy_progress(snapshot, group))
}
