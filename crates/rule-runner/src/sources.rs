//! Merges the three sources of rule groups: files, monitoring objects, and groups that users store over the API.

use std::collections::{BTreeMap, BinaryHeap, HashSet};
use std::sync::Arc;

use cluster::{RuleGroups, StoredRules};
use discovery::{Contribution, MonitorRejection, MonitoringObject};
use model::TenantId;
use rules::{GroupDefinition, LoadOptions};
use tenants::TenantsFile;
use tracing::{error, warn};

use crate::problems::named;
use crate::rule_files::{RuleFiles, messages};
use crate::runner::key_of;
use crate::stored_groups::StoredGroups;

/// Why the rule files of a configuration are rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    /// All errors, with file, group, rule and position.
    #[error("loading rules failed: {}", .0.join("; "))]
    Invalid(Vec<String>),
    #[error("rule_files have {0} groups, and a cluster evaluates at most {max}: join some of them", max = RuleGroups::GROUPS_MAX)]
    TooManyGroups(usize),
    #[error("internal error: loading rules panicked, see the logs")]
    Panicked,
}

/// The groups of rule files and of monitoring objects.
#[derive(Clone, Default)]
pub(crate) struct RuleSources {
    pub(crate) files: RuleFiles,
    /// The settings by which the files were read.
    pub(crate) tenants: Arc<TenantsFile>,
    /// The objects with rules. The name of each takes the place of the file's.
    objects: Vec<MonitoringObject>,
    options: LoadOptions,
}

impl RuleSources {
    /// Reads the files that `patterns` match, and those of tenants.
    pub(crate) fn reloaded(
        &self,
        patterns: &[String],
        tenants: Arc<TenantsFile>,
        options: LoadOptions,
    ) -> Result<RuleSources, LoadError> {
        let files = self.files.reloaded(patterns, &tenants, &options).map_err(LoadError::Invalid)?;
        Ok(RuleSources { files, tenants, objects: Vec::new(), options })
    }

    /// Reads the files of tenants.
    pub(crate) fn with_tenants(&self, tenants: Arc<TenantsFile>) -> RuleSources {
        let files = self.files.with_tenants(&tenants, &self.options);
        RuleSources { files, tenants, objects: self.objects.clone(), options: self.options.clone() }
    }

    /// The number of the default tenant's groups in files.
    pub(crate) fn file_groups(&self) -> usize {
        self.files.groups().filter(|group| group.tenant.is_anonymous()).count()
    }

    pub(crate) fn set_objects(&mut self, objects: &[MonitoringObject]) {
        self.objects =
            objects.iter().filter(|object| matches!(object.wants, Contribution::Rules(_))).cloned().collect();
    }

    /// All groups, and why some monitoring objects are left out. A group of a file hides a stored one of the same name.
    pub(crate) fn merge(
        &self,
        stored: &StoredRules,
        loaded: &StoredGroups,
    ) -> (Vec<GroupDefinition>, Vec<MonitorRejection>) {
        let mut groups = Vec::from_iter(self.files.groups().cloned());
        let mut rejected = Vec::new();
        for object in &self.objects {
            let Contribution::Rules(text) = &object.wants else { continue };
            let tenant = self.tenants.rule_object_owner(object.namespace());
            match rules::load(&object.name, text, &LoadOptions { tenant, ..self.options.clone() }) {
                Ok(file) => groups.extend(file.groups),
                Err(errors) => {
                    let reason = format!("makes no rules: {}", messages(&errors).join("; "));
                    rejected.push(MonitorRejection { object: object.name.clone(), reason });
                }
            }
        }
        let hiding: HashSet<_> = groups.iter().map(key_of).collect();
        let mut keys = Vec::new();
        for id in stored.tenants().filter(|tenant| self.tenants.runs(tenant)) {
            for (namespace, name, _) in stored.groups(id) {
                let key = (id.clone(), namespace.to_owned(), name.to_owned());
                if hiding.contains(&key) {
                    warn!(
                        tenant = named(id),
                        namespace,
                        group = name,
                        "a rule file has a group of this name, so the stored one is not evaluated"
                    );
                } else {
                    keys.push(key);
                }
            }
        }
        groups.extend(loaded.load(keys, stored, &self.options, &self.tenants));
        groups.retain(|group| self.tenants.runs(&group.tenant));
        for group in &mut groups {
            group.apply_tenants(&self.tenants);
        }
        remove_forged(&mut groups);
        rules::propagate_missing_grants(&mut groups);
        (groups, rejected)
    }
}

/// Removes groups of the default tenant that would get the alerts of a named tenant's. The hashes of the default tenant
/// are not cryptographic, so its users could choose such names.
fn remove_forged(groups: &mut Vec<GroupDefinition>) {
    let of_named = || groups.iter().filter(|group| !group.tenant.is_anonymous());
    let ids: HashSet<_> = of_named().map(GroupDefinition::id).collect();
    let keys: HashSet<_> = of_named().flat_map(GroupDefinition::stored_keys).collect();
    groups.retain(|group| {
        let collides = || ids.contains(&group.id()) || group.stored_keys().any(|key| keys.contains(&key));
        let is_forged = group.tenant.is_anonymous() && !ids.is_empty() && collides();
        if is_forged {
            error!(file = group.file, group = group.name, "a rule group has the hash of another and is not evaluated");
        }
        !is_forged
    });
}

/// Leaves out the last groups of the tenants that have the most, until `max` are left. Returns how many each has lost.
pub(crate) fn truncate(groups: &mut Vec<GroupDefinition>, max: usize) -> BTreeMap<TenantId, usize> {
    let mut kept = BTreeMap::<TenantId, usize>::new();
    let mut lost = BTreeMap::new();
    groups.iter().for_each(|group| *kept.entry(group.tenant.clone()).or_default() += 1);
    let mut largest: BinaryHeap<_> = kept.iter().map(|(tenant, count)| (*count, tenant.clone())).collect();
    for _ in max..groups.len() {
        let Some((count, tenant)) = largest.pop() else { break };
        *lost.entry(tenant.clone()).or_default() += 1;
        kept.insert(tenant.clone(), count - 1);
        largest.push((count - 1, tenant));
    }
    groups.retain(|group| kept.get_mut(&group.tenant).filter(|left| **left > 0).map(|left| *left -= 1).is_some());
    lost
}

#[cfg(test)]
mod tests {
    use cluster::{ClusterCommand, ClusterId, Feature, NewRuleGroup, ReplicatedState};
    use limits::{Budget, MemoryPurpose};
    use model::DurationMs;
    use rules::load_group;
    use tenants::TenantConfig;

    use super::*;

    fn group(name: &str) -> String {
        match name {
            "fast" => return "{name: fast, interval: 1ms, rules: [{record: r, expr: '1'}]}".to_owned(),
            "invalid" => return "{name: invalid, rules: [{alert: A, expr: 'f('}]}".to_owned(),
            "large" | "larger" => {
                return format!(r"{{name: {name}, rules: [{{record: r, expr: 'm{{a=~`\pL{{20}}`}}'}}]}}");
            }
            _ => {}
        }
        format!("{{name: {name}, rules: [{{record: r, expr: '1'}}]}}")
    }

    /// Each group is given by its tenant, namespace and name.
    fn stored(groups: &[(&str, &str, &str)]) -> StoredRules {
        let mut state = ReplicatedState::default();
        let cluster = ClusterId(1);
        state.apply(
            1,
            &ClusterCommand::CreateCluster {
                cluster,
                partition_count: 1,
                replication_factor: 1,
                bootstrap_ingesters: 1,
            },
        );
        for feature in [Feature::Rules, Feature::Tenants] {
            state.apply(state.applied() + 1, &ClusterCommand::EnableFeature { feature, seen: state.map().version() });
        }
        for (tenant, namespace, name) in groups {
            let tenant = TenantId::new(tenant).unwrap();
            let definition = group(name);
            let namespace = (*namespace).to_owned();
            let name = (*name).to_owned();
            let new = NewRuleGroup { tenant, namespace, name, definition, groups_max: None };
            state.apply(state.applied() + 1, &ClusterCommand::SetRuleGroup(new));
        }
        state.stored_rules().clone()
    }

    fn shown(groups: &[GroupDefinition]) -> String {
        Vec::from_iter(groups.iter().map(|group| format!("{}:{}", group.tenant, group.name))).join(" ")
    }

    #[test]
    fn a_file_hides_a_stored_group_and_a_bad_object_costs_only_its_own_rules() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.yml").to_string_lossy().into_owned();
        let groups = |name: &str| format!("groups: [{}]", group(name));
        std::fs::write(&file, groups("file")).unwrap();
        let sources =
            RuleSources::default().reloaded(&[file.clone(), file.clone()], Arc::default(), LoadOptions::default());
        let mut sources = sources.unwrap();
        let object = |name: &str, text| MonitoringObject { name: name.to_owned(), wants: Contribution::Rules(text) };
        sources.set_objects(&[object("bad", groups("bad").replace("'1'", "'('")), object("good", groups("good"))]);
        let stored = stored(&[
            ("anonymous", &file, "file"),
            ("anonymous", "api", "stored"),
            ("a", &file, "file"),
            ("gone", "n", "g"),
        ]);
        let (merged, rejected) = sources.merge(&stored, &StoredGroups::default());
        assert_eq!(shown(&merged), "anonymous:file anonymous:good anonymous:stored");
        assert_eq!(Vec::from_iter(rejected.iter().map(|rejection| rejection.object.as_str())), ["bad"]);

        // A file hides no group of another tenant, and a tenant that is not listed is not evaluated.
        let tenants = [(TenantId::new("a").unwrap(), TenantConfig::default())].into();
        let sources = sources.with_tenants(Arc::new(TenantsFile { enabled: true, tenants, ..TenantsFile::default() }));
        assert_eq!(
            shown(&sources.merge(&stored, &StoredGroups::default()).0),
            "anonymous:file anonymous:good a:file anonymous:stored"
        );
    }

    #[test]
    fn with_the_switch_an_object_belongs_to_the_tenant_of_its_namespace() {
        let object = |namespace: &str| MonitoringObject {
            name: format!("PrometheusRule {namespace}/web"),
            wants: Contribution::Rules(format!("groups: [{}]", group(namespace))),
        };
        let mut sources = RuleSources::default();
        sources.set_objects(&[object("shop"), object("other")]);
        for (switch, expected) in [(false, "anonymous:shop anonymous:other"), (true, "a:shop anonymous:other")] {
            let text = format!("enabled: true\nroute_rule_objects: {switch}\ntenants: {{a: {{route_values: [shop]}}}}");
            sources = sources.with_tenants(Arc::new(config::tenants::parse_tenants(&text, "").unwrap()));
            assert_eq!(shown(&sources.merge(&stored(&[]), &StoredGroups::default()).0), expected);
        }
    }

    #[test]
    fn a_stored_group_beyond_a_limit_is_listed_with_the_reason() {
        let stored = stored(&[("anonymous", "n", "fast"), ("anonymous", "n", "invalid")]);
        let groups = RuleSources::default().merge(&stored, &StoredGroups::default()).0;
        assert_eq!((groups[0].interval, &groups[0].failure), (DurationMs(1), &None), "tenants are off");
        let tenants = Arc::new(TenantsFile { enabled: true, ..TenantsFile::default() });
        let groups = RuleSources::default().with_tenants(tenants).merge(&stored, &StoredGroups::default()).0;
        assert_eq!(
            groups[0].failure.as_deref(),
            Some("the interval of the rule group is 1ms, and must be at least 1s")
        );
        assert_eq!(groups[0].interval, DurationMs::mins(1));
        assert!(groups[1].failure.as_ref().unwrap().contains("could not parse expression"));
        assert_eq!(&*groups[1].rules[0].query, "f(");
    }

    #[test]
    fn a_stored_group_is_compiled_once_and_fails_while_its_memory_is_not_free() {
        let budget = Budget::new(
            MemoryPurpose::StoredRules,
            load_group("n", &group("large"), &LoadOptions::default()).unwrap().0.memory() * 3 / 2,
        );
        let loaded = StoredGroups::new(budget.clone());
        let merge = |names: &[&str]| {
            let stored = stored(&Vec::from_iter(names.iter().map(|name| ("anonymous", "n", *name))));
            RuleSources::default().merge(&stored, &loaded).0
        };
        let first = merge(&["larger"]);
        let both = merge(&["large", "larger", "small"]);
        assert!(both[0].failure.as_ref().unwrap().contains("allows for stored_rules"));
        assert!(Arc::ptr_eq(&first[0].rules[0].query, &both[1].rules[0].query) && both[2].failure.is_none());
        assert_eq!(merge(&["large"])[0].failure, None);
        assert!(merge(&[]).is_empty() && budget.used_bytes() == 0);
    }

    #[test]
    fn the_tenant_with_the_most_groups_loses_its_last_ones() {
        let load = |(tenant, name)| {
            let options = LoadOptions { tenant: TenantId::new(tenant).unwrap(), ..LoadOptions::default() };
            load_group("n", &group(name), &options).unwrap().0
        };
        let mut groups = [("a", "p"), ("a", "q"), ("a", "r"), ("a", "s"), ("b", "p")].map(load).to_vec();
        assert_eq!(truncate(&mut groups, 3), [(TenantId::new("a").unwrap(), 2)].into());
        assert_eq!(shown(&groups), "a:p a:q b:p");
    }
}
