//! `narthex admin drain NODE`: replaces an ingester with a spare.

use cluster::{Feature, Group, NodeId};
use proto::v1::{DrainReply, DrainRequest};

use crate::ingesters::{PROGRESS_INTERVAL, Snapshot, samples};
use crate::{CallError, ControlPlane, Error, Safety, print};

const WITHOUT_LEARNERS: &str = "the feature `learners` is not enabled yet: writes need all other members until the new \
    one is filled, and the drained ingester is a spare if it is started again";

impl ControlPlane {
    /// Replaces an ingester with a spare of its zone, and prints the progress.
    pub async fn drain_node(&self, node: &NodeId, safety: Safety) -> Result<(), Error> {
        self.begin_drain(node, safety).await?;
        let mut last = String::new();
        loop {
            let snapshot = self.snapshot().await?;
            let Some(group) = snapshot.map.group_of(node) else { break };
            let progress = progress(&snapshot, group, node)?;
            if progress != last {
                print(&progress)?;
                last = progress;
            }
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
        print(&format!("{node} holds nothing that is needed, and ends: the machine can be switched off"))
    }

    /// Lets a drained ingester stay in its group, or be a spare if it has left it.
    pub async fn cancel_node_drain(&self, node: &NodeId) -> Result<(), Error> {
        let map = self.snapshot().await?.map;
        // Older rulers ignore `cancel`, and would drain the node.
        if !map.features().contains(Feature::Learners) {
            return Err(Error::CannotCancel);
        }
        if !map.is_node_drained(node) {
            return Err(Error::NotDrained(node.clone()));
        }
        self.request_drain(DrainRequest { node: node.to_string(), cancel: true, ..DrainRequest::default() }).await??;
        match self.snapshot().await?.map.group_of(node) {
            Some(group) => print(&format!("{node} is not drained any more, and is in group {}", group.id())),
            None => print(&format!("{node} is not drained any more, and is a spare")),
        }
    }

    /// Asks for the replacement, unless it has begun already.
    async fn begin_drain(&self, leaving: &NodeId, safety: Safety) -> Result<(), Error> {
        let node = leaving.to_string();
        let force = safety == Safety::Force;
        let reply = self.request_drain(DrainRequest { node, force, ..DrainRequest::default() }).await?;
        let map = self.snapshot().await?.map;
        match reply {
            Ok(reply) if reply.joining.is_empty() => {}
            Ok(reply) => print(&format!("group {}: {} takes the place of {leaving}", reply.group, reply.joining))?,
            // An earlier request can succeed although its response was lost.
            Err(_) if map.group_of(leaving).is_some_and(|group| !is_member(group, leaving)) => {}
            Err(_) if map.group_of(leaving).is_some() && map.is_node_drained(leaving) => {}
            Err(refused) => return Err(refused.into()),
        }
        if map.features().contains(Feature::Learners) { Ok(()) } else { print(WITHOUT_LEARNERS) }
    }

    /// The inner error is the refusal of the leader.
    pub(crate) async fn request_drain(&self, request: DrainRequest) -> Result<Result<DrainReply, CallError>, Error> {
        let request = DrainRequest { cluster: self.cluster.clone(), ..request };
        self.request(|mut client| {
            let request = request.clone();
            async move { client.drain(request).await }
        })
        .await
    }
}

fn is_member(group: &Group, node: &NodeId) -> bool {
    group.newest().members.iter().any(|member| member.replica.node == *node)
}

/// What the drain of a node in this group does, or waits for.
fn progress(snapshot: &Snapshot, group: &Group, node: &NodeId) -> Result<String, Error> {
    let Snapshot { map, replication, .. } = snapshot;
    if is_member(group, node) && !map.is_node_drained(node) {
        return Err(Error::StaysMember { group: group.id(), node: node.clone() });
    }
    let joining = group.joining().and_then(|joining| {
        Some(format!("{}: {}", joining.node, samples(map, group, joining, map.node(&joining.node)?, replication)))
    });
    let waiting = replication.waiting.iter().map(|reason| format!("waiting: {reason}"));
    let lines: Vec<String> = joining.into_iter().chain(waiting).collect();
    Ok(if lines.is_empty() { "waiting for a spare".to_owned() } else { lines.join("\n") })
}
