//! Rule groups that users create over the API. The control plane stores them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use cluster::{ClusterCommand, NewRuleGroup, StoredRules};
use config::rule_files::{RuleChecks, RuleFileError, parse_rule_group, print_namespaces, yaml_of_stored};
use control_plane::single;
use futures::FutureExt;
use futures::future::BoxFuture;
use limits::{Budget, FairSemaphore, shortened};
use membership::{CallError, Reporter};
use model::TenantId;
use process::ComputePool;
use promql::{REGEXP_BYTES_MAX, parse_expr};
use raft::{ProposeError, RaftNode};
use rule_runner::check_stored_interval;
use rules::{LoadOptions, load_group};
use tenants::{GrantError, Tenants, TenantsFile};
use tokio::sync::watch;

/// Why groups were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StoreError {
    /// The group is invalid, or a limit is reached.
    #[error("{0}")]
    Rejected(String),
    /// The control plane cannot store anything. A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error("internal error: the request panicked, see the logs")]
    Panicked,
}

/// Applies a command.
pub(crate) type Propose = Box<dyn Fn(ClusterCommand) -> BoxFuture<'static, Result<(), StoreError>> + Send + Sync>;

/// Returns the version of the stored groups that includes all acknowledged changes.
pub(crate) type CommittedVersion = Box<dyn Fn() -> BoxFuture<'static, Result<u64, StoreError>> + Send + Sync>;

/// Stores groups in the control plane.
pub(crate) struct RuleStore {
    pub(crate) stored: watch::Receiver<Arc<StoredRules>>,
    pub(crate) propose: Propose,
    pub(crate) committed_version: CommittedVersion,
    /// How the current configuration reads rules.
    pub(crate) options: Box<dyn Fn() -> LoadOptions + Send + Sync>,
    /// Parses and prints groups.
    pub(crate) pool: ComputePool,
    /// Shares the threads of `pool` fairly. Queries are parsed there too, and must not wait behind the groups of a
    /// tenant.
    pub(crate) turns: FairSemaphore,
    /// Memory budget for lists of groups until they are sent.
    pub(crate) responses: Budget,
    pub(crate) tenants: Tenants,
}

/// Maximum size of a group's labels times its number of rules. Each rule has a copy of the labels.
const SHARED_LABEL_BYTES_MAX: usize = 1 << 20;

/// How long a request waits for the leader's version, and then for this ruler to apply it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);

/// The only voter applies each change before it acknowledges it, so any version will do.
pub(crate) fn version_of_only_voter() -> CommittedVersion {
    Box::new(|| futures::future::ready(Ok(0)).boxed())
}

/// Requests the version from the leader of a cluster.
pub(crate) fn version_by(reporter: Reporter) -> CommittedVersion {
    Box::new(move || {
        let reporter = reporter.clone();
        async move {
            let reply = tokio::time::timeout(CATCH_UP_TIMEOUT, reporter.committed_versions()).await;
            let reply = reply.unwrap_or(Err(CallError::Unavailable(None)));
            reply.map(|reply| reply.version).map_err(|error| StoreError::Unavailable(error.to_string()))
        }
        .boxed()
    })
}

/// Applies commands to the only voter.
pub(crate) fn propose_to(node: Arc<RaftNode>) -> Propose {
    Box::new(move |command| {
        let node = node.clone();
        async move {
            single::propose_with_features(&node, command).await.map_err(|error| match error {
                single::Error::Rejected(_) | single::Error::Propose(ProposeError::TooLarge { .. }) => {
                    StoreError::Rejected(error.to_string())
                }
                _ => StoreError::Unavailable(error.to_string()),
            })
        }
        .boxed()
    })
}

/// Sends commands to the leader of a cluster.
pub(crate) fn propose_by(reporter: Reporter) -> Propose {
    Box::new(move |command| {
        let reporter = reporter.clone();
        async move {
            reporter.report_rules(&command).await.map(drop).map_err(|error| match error {
                CallError::Rejected(status) => StoreError::Rejected(status.message().to_owned()),
                CallError::Unavailable(last) => {
                    let reason = last.map(|status| format!(": {}", status.message())).unwrap_or_default();
                    StoreError::Unavailable(format!("no ruler leads the cluster{reason}"))
                }
            })
        }
        .boxed()
    })
}

impl RuleStore {
    /// This ruler's copy of the groups, once it has `version`.
    async fn stored_at(&self, version: u64) -> Result<Arc<StoredRules>, StoreError> {
        let mut stored = self.stored.clone();
        let caught_up = stored.wait_for(|stored| stored.version() >= version);
        match tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await {
            Ok(Ok(stored)) => Ok(stored.clone()),
            _ => Err(StoreError::Unavailable("this ruler lacks the latest changes of rule groups".to_owned())),
        }
    }

    /// The groups with all acknowledged changes. Without a leader, reads continue with this ruler's copy.
    async fn stored(&self) -> Result<Arc<StoredRules>, StoreError> {
        self.stored_at((self.committed_version)().await.unwrap_or(0)).await
    }

    /// Runs `work` on the pool. The job keeps its turn if the client leaves.
    async fn in_turn<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        let turn = self.turns.acquire(tenant, 1).await;
        let job = move || {
            let _turn = turn;
            work()
        };
        self.pool.run(job).await.ok_or(StoreError::Panicked)
    }

    /// All groups by namespace, or those of one namespace, as YAML.
    pub(crate) async fn list(&self, tenant: TenantId, namespace: Option<String>) -> Result<Bytes, StoreError> {
        let stored = self.stored().await?;
        let budget = self.responses.for_tenant(&tenant);
        let owner = tenant.clone();
        let print = move || {
            let mut namespaces: BTreeMap<String, Vec<config::RuleGroup>> = BTreeMap::new();
            for (of, _, definition) in
                stored.groups(&owner).filter(|(of, ..)| namespace.as_ref().is_none_or(|n| n == of))
            {
                if let Ok(group) = parse_rule_group(of, yaml_of_stored(definition), &RuleChecks::NONE) {
                    namespaces.entry(of.to_owned()).or_default().push(group);
                }
            }
            server::reserved_body(print_namespaces(&namespaces).into_bytes(), &budget)
        };
        self.in_turn(&tenant, print).await?.map_err(|exceeded| StoreError::Unavailable(exceeded.to_string()))
    }

    /// A group as YAML.
    pub(crate) async fn group(
        &self,
        tenant: &TenantId,
        namespace: &str,
        name: &str,
    ) -> Result<Option<String>, StoreError> {
        Ok(self.stored().await?.group(tenant, namespace, name).map(|stored| yaml_of_stored(stored).to_owned()))
    }

    /// Stores a group, which replaces one with the same name.
    pub(crate) async fn set(&self, tenant: TenantId, namespace: String, group: String) -> Result<(), StoreError> {
        let of = namespace.clone();
        let options = LoadOptions { tenant: tenant.clone(), ..(self.options)() };
        let tenants = self.tenants.current();
        let (name, definition) = self.in_turn(&tenant, move || check(&of, &group, &options, &tenants)).await??;
        let groups_max = self.tenants.limits(&tenant).max_rule_groups;
        (self.propose)(ClusterCommand::SetRuleGroup(NewRuleGroup { tenant, namespace, name, definition, groups_max }))
            .await
    }

    /// Deletes a group, or all groups of a namespace. Returns false if there is none.
    pub(crate) async fn delete(
        &self,
        tenant: TenantId,
        namespace: String,
        name: Option<String>,
    ) -> Result<bool, StoreError> {
        let stored = self.stored_at((self.committed_version)().await?).await?;
        let is_meant = |of: &str, own: &str| of == namespace && name.as_ref().is_none_or(|name| name == own);
        if !stored.groups(&tenant).any(|(of, own, _)| is_meant(of, own)) {
            return Ok(false);
        }
        (self.propose)(ClusterCommand::DeleteRuleGroups { tenant, namespace, name }).await.map(|()| true)
    }
}

/// Returns the name of a valid group, and the group as it is stored. The sizes are checked first, because loading a
/// group takes far more memory than its text.
fn check(
    namespace: &str,
    text: &str,
    options: &LoadOptions,
    tenants: &TenantsFile,
) -> Result<(String, String), StoreError> {
    let unchecked = RuleChecks { names: options.names, unknown_keys: options.unknown_keys, ..RuleChecks::NONE };
    let group = parse_rule_group(namespace, text, &unchecked).map_err(|errors| invalid(&errors))?;
    if let Some(interval) = group.interval {
        check_stored_interval(interval, tenants).map_err(StoreError::Rejected)?;
    }
    // This also keeps the key out of the Raft log until all rulers know it.
    tenants.granted_sources(&options.tenant, &group.source_tenants).map_err(|error| match error {
        GrantError::Waiting => StoreError::Unavailable(error.to_string()),
        GrantError::TenantsOff | GrantError::Missing { .. } => StoreError::Rejected(error.to_string()),
    })?;
    let label_bytes: usize = group.labels.iter().map(|(name, value)| name.len() + value.len()).sum();
    for (what, bytes, max) in [
        ("namespace", namespace.len(), StoredRules::NAME_BYTES_MAX),
        ("name", group.name.len(), StoredRules::NAME_BYTES_MAX),
        ("definition", group.to_yaml().len(), StoredRules::GROUP_BYTES_MAX),
        ("list of labels, counted once for each rule,", label_bytes * group.rules.len(), SHARED_LABEL_BYTES_MAX),
    ] {
        if bytes > max {
            return Err(StoreError::Rejected(format!("the {what} of the rule group is longer than {max} bytes")));
        }
    }
    let mut regexp_bytes = 0;
    for expr in group.rules.iter().filter_map(|rule| parse_expr(&rule.expr, &options.promql).ok()) {
        let matchers = expr.selectors().into_iter().flat_map(|selector| &selector.matchers);
        regexp_bytes += matchers.filter_map(|matcher| Some(matcher.regexp()?.memory())).sum::<usize>();
        if regexp_bytes > REGEXP_BYTES_MAX {
            let mebibytes = REGEXP_BYTES_MAX >> 20;
            let problem = format!("the regular expressions of the rule group take more than {mebibytes} MiB");
            return Err(StoreError::Rejected(problem));
        }
    }
    let (group, definition) = load_group(namespace, text, options).map_err(|errors| invalid(&errors))?;
    Ok((group.name, definition))
}

fn invalid(errors: &[RuleFileError]) -> StoreError {
    let mut errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
    errors.dedup();
    StoreError::Rejected(shortened(&errors.join(", ")).into_owned())
}

#[cfg(test)]
mod tests {
    use limits::{MemoryPurpose, Sharing};

    use super::*;

    /// The default tenant has one group of 50 kB.
    fn store(response_bytes_max: usize) -> RuleStore {
        let mut state = cluster::ReplicatedState::default();
        let cluster = cluster::ClusterId(1);
        let definition = format!("{{name: g, rules: [{{record: r, expr: {}}}]}}", "x".repeat(50_000));
        let tenant = TenantId::anonymous();
        let group = NewRuleGroup { tenant, namespace: "n".into(), name: "g".into(), definition, groups_max: None };
        state.apply(
            1,
            &ClusterCommand::CreateCluster {
                cluster,
                partition_count: 1,
                replication_factor: 1,
                bootstrap_ingesters: 1,
            },
        );
        state
            .apply(2, &ClusterCommand::EnableFeature { feature: cluster::Feature::Rules, seen: state.map().version() });
        state.apply(3, &ClusterCommand::SetRuleGroup(group));
        RuleStore {
            stored: watch::channel(Arc::new(StoredRules::clone(state.stored_rules()))).1,
            propose: Box::new(|_| futures::future::ready(Ok(())).boxed()),
            committed_version: version_of_only_voter(),
            options: Box::new(LoadOptions::default),
            pool: ComputePool::start(2, 8).unwrap(),
            turns: FairSemaphore::new(1, Sharing::default()),
            responses: Budget::new(MemoryPurpose::ReadBodies, response_bytes_max),
            tenants: Tenants::default(),
        }
    }

    #[tokio::test]
    async fn a_ruler_that_is_behind_responds_when_it_has_the_acknowledged_changes() {
        let tenant = TenantId::anonymous();
        let current = store(1 << 20);
        let committed = current.stored.borrow().clone();
        let version = committed.version();
        let (apply, stored) = watch::channel(Arc::default());
        let committed_version: CommittedVersion = Box::new(move || futures::future::ready(Ok(version)).boxed());
        let store = RuleStore { stored, committed_version, ..current };
        let mut list = Box::pin(store.list(tenant.clone(), None));
        let mut group = Box::pin(store.group(&tenant, "n", "g"));
        let mut delete = Box::pin(store.delete(tenant.clone(), "n".into(), None));
        assert!(list.as_mut().now_or_never().is_none() && group.as_mut().now_or_never().is_none());
        assert_eq!(delete.as_mut().now_or_never(), None);
        apply.send_replace(committed);
        assert!(list.await.unwrap().len() > 50_000 && group.await.unwrap().is_some());
        assert_eq!(delete.await, Ok(true));
    }

    #[tokio::test]
    async fn without_a_leader_groups_are_read_and_none_is_reported_as_deleted_already() {
        let tenant = TenantId::anonymous();
        let no_leader = || futures::future::ready(Err(StoreError::Unavailable(String::new()))).boxed();
        let store = RuleStore { committed_version: Box::new(no_leader), ..store(0) };
        assert!(store.group(&tenant, "n", "g").await.unwrap().is_some());
        assert!(matches!(store.delete(tenant, "other".into(), None).await, Err(StoreError::Unavailable(_))));
    }

    #[tokio::test]
    async fn a_list_holds_its_memory_until_it_is_sent() {
        let store = store(20_000);
        let unsent = store.list(TenantId::anonymous(), None).await.unwrap();
        assert!(matches!(store.list(TenantId::anonymous(), None).await, Err(StoreError::Unavailable(_))));
        drop(unsent);
        assert!(store.list(TenantId::anonymous(), None).await.unwrap().len() > 50_000);
    }

    #[tokio::test]
    async fn a_single_process_enables_more_rules_only_when_it_needs_room() {
        let folder = tempfile::tempdir().unwrap();
        let features = cluster::Features::default().with(cluster::Feature::Rules);
        let voter = single::open(folder.path(), cluster::Incarnation(1), features).await.unwrap();
        let propose = propose_to(voter.clone());
        for count in 1..=140 {
            let group = NewRuleGroup {
                tenant: TenantId::anonymous(),
                namespace: "n".into(),
                name: count.to_string(),
                definition: "d".repeat(60_000),
                groups_max: None,
            };
            assert_eq!(propose(ClusterCommand::SetRuleGroup(group)).await, Ok(()));
            assert_eq!(voter.map().borrow().features().contains(cluster::Feature::MoreRules), count > 70);
        }
        voter.shutdown().await;
    }

    #[tokio::test]
    async fn a_group_is_checked_in_turn() {
        let store = store(0);
        let turn = store.turns.acquire(&TenantId::new("other").unwrap(), 1).await;
        let mut set =
            Box::pin(store.set(TenantId::anonymous(), "n".into(), "{name: g, rules: [{record: r, expr: x}]}".into()));
        assert!(tokio::time::timeout(std::time::Duration::from_millis(100), &mut set).await.is_err());
        drop(turn);
        assert_eq!(set.await, Ok(()));
    }

    #[test]
    fn a_short_group_that_would_cost_much_is_rejected_with_a_short_reason() {
        let long = "x".repeat(30_000);
        let rule = "{alert: a, expr: up}";
        let tenants = &TenantsFile { enabled: true, ..TenantsFile::default() };
        let large_regexp = r#"{alert: a, expr: 'up{a=~"\\pL{100}"}'}"#;
        for (group, expected) in [
            (format!("rules: [&r {{alert: a, expr: {long}}}{}]", ",*r".repeat(9000)), "excessive aliasing"),
            (format!("rules: [&r {{alert: a, expr: {long}}}, *r, *r]"), "definition of the rule group is longer"),
            (format!("labels: {{a: {long}}}\nrules: [{}]", [rule; 100].join(",")), "once for each rule"),
            (format!("rules: [{}]", [large_regexp; 500].join(",")), "take more than 64 MiB"),
            (format!("interval: 999ms\nrules: [{rule}]"), "must be at least 1s"),
            (format!("rules: [{}]", ["{alert: a, expr: 'f('}"; 500].join(",")), "could not parse expression"),
        ] {
            let rejected =
                check("n", &format!("name: g\n{group}"), &LoadOptions::default(), tenants).unwrap_err().to_string();
            assert!(rejected.contains(expected) && rejected.len() <= 1024, "{rejected}");
        }
        assert!(check("n", &format!("name: g\nrules: [&r {rule}, *r]"), &LoadOptions::default(), tenants).is_ok());
    }

    #[test]
    fn a_federated_group_is_stored_only_with_its_grant_and_the_cluster_feature() {
        let file = "{enabled: true, tenants: {anonymous: {allowed_source_tenants: [a]}, a: {}}}";
        let file = config::tenants::parse_tenants(file, "").unwrap();
        let stored = |file: &TenantsFile| check("n", "{name: g, source_tenants: [a]}", &LoadOptions::default(), file);
        assert!(stored(&file).unwrap().1.contains("source_tenants"));
        assert!(matches!(stored(&TenantsFile::default()), Err(StoreError::Rejected(_))));
        let waiting = TenantsFile { are_grants_waiting: true, ..file };
        assert!(matches!(stored(&waiting), Err(StoreError::Unavailable(_))));
    }
}
