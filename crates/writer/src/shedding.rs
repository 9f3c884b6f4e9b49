//! Limits the requests that wait for a group without a quorum. Such requests occupy a distributor's threads and memory,
//! which tenants with a home in other groups need.

use std::sync::Arc;

use cluster::{ClusterMap, Group, GroupId};
use model::TenantId;
use replication::has_quorum_up;
use storage::AppendError;
use tokio::sync::{Semaphore, watch};

/// Maximum number of waiting requests. Not zero, because the group may respond although the map shows it as down.
const WAITING_MAX: usize = 8;

pub(crate) struct Shedding {
    map: watch::Receiver<Arc<ClusterMap>>,
    waiting: Semaphore,
}

impl Shedding {
    pub(crate) fn new(map: watch::Receiver<Arc<ClusterMap>>) -> Shedding {
        Shedding { map, waiting: Semaphore::new(WAITING_MAX) }
    }

    /// Resolves only if a request of the tenant must fail now.
    pub(crate) async fn wait_until_shed(&self, tenant: &TenantId) -> AppendError {
        let group = self.wait_for_failed_group(tenant).await;
        let Ok(_permit) = self.waiting.try_acquire() else {
            return AppendError::Unavailable(format!("not enough replicas of group {group} are up"));
        };
        std::future::pending().await
    }

    /// Waits until a group of the tenant has no quorum. Never resolves in a cluster without homes.
    async fn wait_for_failed_group(&self, tenant: &TenantId) -> GroupId {
        self.wait_for(|map| map.homes().iter().next().and_then(|_| failed_group(map, tenant))).await
    }

    pub(crate) async fn wait_for_lost_quorum(&self, tenant: &TenantId) {
        self.wait_for(|map| failed_group(map, tenant)).await;
    }

    async fn wait_for(&self, find: impl Fn(&ClusterMap) -> Option<GroupId>) -> GroupId {
        let mut map = self.map.clone();
        loop {
            let failed = find(&map.borrow_and_update());
            if let Some(group) = failed {
                return group;
            }
            if map.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

/// A group without a quorum that gets current samples of the tenant.
fn failed_group(map: &ClusterMap, tenant: &TenantId) -> Option<GroupId> {
    let lacks_quorum = |group: &&Group| !has_quorum_up(map, group);
    let own = map.groups().iter().filter(|group| map.writes_to(tenant, group.id()));
    own.filter(lacks_quorum).map(Group::id).find(|group| map.owners().any(|owner| owner == *group))
}
