//! Carries the stored rule groups from the leader to a compactor, which keeps a copy in the bucket.

use cluster::{NewRuleGroup, StoredRules};
use futures::future::BoxFuture;
use model::TenantId;
use proto::{SMALL_BYTES_MAX, v1};
use tonic::Status;

use crate::caller::CallError;
use crate::presence::Reporter;

/// Maximum total size of the groups in one reply.
const PAGE_BYTES_MAX: usize = SMALL_BYTES_MAX - 4096;
/// Maximum size of a group in a message, excluding its texts.
const FIELD_BYTES_MAX: usize = 32;

/// Each page has at least one group.
const _: () = assert!(cluster::COMMAND_BYTES_MAX + FIELD_BYTES_MAX <= PAGE_BYTES_MAX);

impl Reporter {
    /// The leader's reply without any group, for its versions. Fails if this node has a newer cluster map, as while new
    /// rulers have not restored it yet.
    #[inline(never)]
    pub fn committed_versions(&self) -> BoxFuture<'_, Result<v1::StoredRulesReply, CallError>> {
        Box::pin(async move {
            let held = self.caller.map_version();
            let reply = self.caller.call(|mut client| {
                let request = v1::StoredRulesRequest { cluster: self.identity.cluster.clone(), skip: u32::MAX };
                async move { client.stored_rules(request).await }
            });
            let reply = reply.await?;
            if reply.map_version < held {
                return Err(CallError::Unavailable(Some(Status::unavailable("the rulers have an older cluster map"))));
            }
            Ok(reply)
        })
    }

    /// All stored rule groups; `None` if the rulers never had one. Succeeds only if the cluster map of this node is as
    /// new as the leader's was.
    #[inline(never)]
    pub fn stored_rule_groups(&self) -> BoxFuture<'_, Result<Option<Vec<NewRuleGroup>>, CallError>> {
        Box::pin(async move {
            let retry = |why| CallError::Unavailable(Some(Status::unavailable(why)));
            let mut groups = Vec::new();
            let mut version = None;
            while groups.len() <= StoredRules::GROUPS_MAX {
                let skip = u32::try_from(groups.len()).unwrap_or(u32::MAX);
                let request = v1::StoredRulesRequest { cluster: self.identity.cluster.clone(), skip };
                let page = self.caller.call(|mut client| {
                    let request = request.clone();
                    async move { client.stored_rules(request).await }
                });
                let page = page.await?;
                if *version.get_or_insert(page.version) != page.version || page.has_more && page.groups.is_empty() {
                    break;
                }
                for v1::StoredRuleGroup { tenant, namespace, name, definition } in page.groups {
                    let tenant = TenantId::new(&tenant).ok_or_else(|| retry("a rule group has an invalid tenant"))?;
                    groups.push(NewRuleGroup { tenant, namespace, name, definition, groups_max: None });
                }
                if !page.has_more {
                    let is_current = page.map_version <= self.caller.map_version();
                    let groups = (page.version > 0).then_some(groups);
                    return if is_current { Ok(groups) } else { Err(retry("this node has an older cluster map")) };
                }
            }
            Err(retry("rule groups have changed while they were read"))
        })
    }
}

/// The groups after the first `skip`, as many as fit into a reply.
pub fn stored_rules_page(rules: &StoredRules, skip: u32, map_version: u64) -> v1::StoredRulesReply {
    let mut page = v1::StoredRulesReply { version: rules.version(), map_version, ..Default::default() };
    let mut bytes = 0;
    let all = rules.tenants().flat_map(|tenant| rules.groups(tenant).map(move |group| (tenant, group)));
    for (tenant, (namespace, name, definition)) in all.skip(skip as usize) {
        bytes += tenant.as_str().len() + namespace.len() + name.len() + definition.len() + FIELD_BYTES_MAX;
        if bytes > PAGE_BYTES_MAX {
            page.has_more = true;
            break;
        }
        page.groups.push(v1::StoredRuleGroup {
            tenant: tenant.to_string(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            definition: definition.to_owned(),
        });
    }
    page
}

#[cfg(test)]
mod tests {
    use cluster::{ClusterCommand, ClusterId, Feature, ReplicatedState};

    use super::*;

    #[test]
    fn the_largest_groups_come_in_pages() {
        let mut state = ReplicatedState::default();
        let create = ClusterCommand::CreateCluster {
            cluster: ClusterId(7),
            partition_count: 1,
            replication_factor: 1,
            bootstrap_ingesters: 1,
        };
        state.apply(1, &create);
        state.apply(2, &ClusterCommand::EnableFeature { feature: Feature::Rules, seen: state.map().version() });
        for name in ["a", "b", "c"] {
            let group = NewRuleGroup {
                tenant: TenantId::anonymous(),
                namespace: "n".repeat(StoredRules::NAME_BYTES_MAX),
                name: name.to_owned(),
                definition: "x".repeat(StoredRules::GROUP_BYTES_MAX),
                groups_max: None,
            };
            state.apply(state.applied() + 1, &ClusterCommand::SetRuleGroup(group));
        }
        for (skip, names, has_more) in [(0, "ab", true), (2, "c", false), (3, "", false)] {
            let page = stored_rules_page(state.stored_rules(), skip, 1);
            let found: String = page.groups.iter().map(|group| group.name.as_str()).collect();
            assert_eq!((found.as_str(), page.has_more), (names, has_more));
        }
    }
}
