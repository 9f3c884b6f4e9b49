//! How a node of a cluster stops. `/-/ready` responds with 503 from the beginning, and all other requests are served
//! until the end.

use std::time::Duration;

use cluster::{ClusterMap, NodeState, Role, Roles};
use membership::{JoinState, Presence};
use tokio::sync::watch;
use tracing::{info, warn};

use super::Host;
use crate::node::{RunningNode, run_to_stop};
use crate::startup::stop_signal;

/// Timeout for notifying the control plane that a node leaves. If that fails, the node's lease expires.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Gives up the roles that other nodes can take, winds down, and stops the roles and the voter. Without a `presence`, the node
/// neither notifies nor waits for other nodes.
pub(super) async fn stop(node: RunningNode, host: Host, presence: Option<Presence>) -> anyhow::Result<()> {
    let member = node.member();
    let serving_time = node.process.timers.serving;
    let RunningNode { roles, parts, mut map, .. } = node;
    // Ingesters and rulers stay in the cluster map, because they come back with what they hold.
    let kept = Roles::from_roles(roles.iter().filter(|role| matches!(role, Role::Ingester | Role::Ruler)));
    let kept = kept.filter(|_| !parts.is_replaced.as_ref().is_some_and(|is_replaced| is_replaced()));
    member.skips_handover.send_replace(presence.is_none());
    let (skip_serving, mut skips_serving) = watch::channel(presence.is_none());
    let hand_over = async {
        let heartbeats = give_up_roles(presence, roles, kept).await.unwrap_or_else(|error| {
            warn!(%error, "the control plane was not told that this node leaves");
            member.skips_handover.send_replace(true);
            None
        });
        run_to_stop(parts.wind_down).await;
        heartbeats
    };
    let serve = async {
        if roles.contains(Role::Querier) {
            drop(tokio::time::timeout(serving_time, process::stopped(&mut skips_serving)).await);
        }
    };
    let is_last = |map: &ClusterMap| {
        let mut others = map.nodes().filter(|(id, _)| **id != member.own.replica.node);
        !others.any(|(_, other)| {
            other.state == NodeState::Up && roles.iter().any(|role| is_shared(role) && other.roles.contains(role))
        })
    };
    let end_waits = async {
        tokio::select! {
            // Cancel-safe because both only wait.
            Ok(()) = stop_signal() => info!("second signal: no longer waiting for other nodes"),
            _ = map.wait_for(|map| is_last(map)) => {}
        }
        member.skips_handover.send_replace(true);
        skip_serving.send_replace(true);
        std::future::pending().await
    };
    let wind_down = async {
        let (_heartbeats, ()) = tokio::select! {
            wound_down = futures::future::join(hand_over, serve) => wound_down,
            // Cancel-safe because it only waits. It never ends.
            never = end_waits => never,
        };
        if let Some(ruler) = &member.ruler {
            ruler.control_plane.hand_over().await;
        }
    };
    let stop_roles = async {
        run_to_stop(parts.stop.into_iter().rev()).await;
        drop(host.follower);
        if let Some(ruler) = &member.ruler {
            ruler.control_plane.stop().await;
        }
    };
    host.running.stop(wind_down, stop_roles).await
}

/// Whether a node waits for another one of this role to take its work.
fn is_shared(role: Role) -> bool {
    matches!(role, Role::Scraper | Role::Querier)
}

/// Returns the presence if its heartbeats must go on, because the node still works with the roles that it keeps.
async fn give_up_roles(
    presence: Option<Presence>,
    roles: Roles,
    kept: Option<Roles>,
) -> Result<Option<Presence>, membership::CallError> {
    let Some(presence) = presence else { return Ok(None) };
    // Keeping roles is a request to join, which could take the place of a node with the same name.
    let is_outside = !matches!(*presence.join_state().borrow(), JoinState::Joined | JoinState::Unreachable);
    match kept {
        Some(kept) if kept == roles || is_outside => Ok(None),
        Some(kept) => {
            presence.keep_roles(kept, LEAVE_TIMEOUT).await?;
            Ok(Some(presence))
        }
        None => presence.leave(LEAVE_TIMEOUT).await.map(|()| None),
    }
}
