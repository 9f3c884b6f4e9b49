//! Rulers that respond, fail, or are not queried.

use cluster::NodeId;
use model::DurationMs;
use role_api::{EvaluatingNode, RpcError, RpcFuture, RulesApiRequest, RulesApiResponse};
use rules::EvaluationTiming;

use super::*;

struct Fake(Result<RulerStatus, RpcError>);

impl EvaluatingNode for Fake {
    fn status(&self, _: &[TenantId], _: RuleFilter, _: ReplyLimits) -> RpcFuture<Vec<RulerStatus>> {
        futures::future::ready(self.0.clone().map(|status| vec![status])).boxed()
    }

    fn announce(&self, _: String) -> RpcFuture<bool> {
        futures::future::ready(Ok(false)).boxed()
    }

    fn configure(&self, _: &TenantId, _: RulesApiRequest) -> RpcFuture<Option<RulesApiResponse>> {
        futures::future::ready(Ok(None)).boxed()
    }
}

struct Rulers(Vec<Result<RulerStatus, RpcError>>);

impl EvaluatingNodes for Rulers {
    fn rulers(&self) -> Vec<(NodeId, Arc<dyn EvaluatingNode>)> {
        let rulers = self.0.clone().into_iter().zip(["a", "b", "c"]);
        let named = rulers
            .map(|(status, name)| (NodeId::new(name).unwrap(), Arc::new(Fake(status)) as Arc<dyn EvaluatingNode>));
        named.collect()
    }
}

fn ruler(groups: &[(&str, i64)], alertmanager: &str) -> Result<RulerStatus, RpcError> {
    let group = |(name, started): &(&str, i64)| {
        let timing = Some(EvaluationTiming { started: TimestampMs(*started), seconds: 0.0 });
        let file = "r.yml".to_owned();
        let name = (*name).to_owned();
        let interval = DurationMs::mins(1);
        Arc::new(GroupStatus { file, name, interval, limit: 0, source_tenants: Vec::new(), timing, rules: Vec::new() })
    };
    let alertmanagers = AlertmanagerUrls { active: vec![alertmanager.to_owned()], dropped: Vec::new() };
    Ok(RulerStatus {
        groups: groups.iter().map(group).collect(),
        alertmanagers,
        loaded_groups: std::num::NonZeroU32::new(2),
    })
}

#[tokio::test]
async fn the_groups_of_all_rulers_are_shown_once_and_a_silent_ruler_is_named() {
    let silent = Err(RpcError("connection refused".to_owned()));
    let rulers = vec![ruler(&[("x", 5), ("z", 5)], "http://m"), ruler(&[("x", 7), ("y", 6)], "http://m"), silent];
    let rules = ClusterRules::new(Arc::new(Rulers(rulers)));
    let groups = rules.status(&[TenantId::anonymous()], RuleFilter::default(), ReplyLimits::default()).await;
    let shown: Vec<_> = groups.value[0].groups.iter().map(|g| (g.name.as_str(), g.timing.unwrap().started.0)).collect();
    assert_eq!(shown, [("x", 7), ("y", 6), ("z", 5)]);
    assert_eq!(groups.warnings, ["ruler c did not respond, its rules are missing: connection refused"]);
    assert_eq!(groups.value[0].alertmanagers.active, ["http://m"]);
}

#[tokio::test]
async fn a_loaded_group_that_no_ruler_evaluates_is_a_warning() {
    for (second, warnings) in [(vec![("y", 5)], 0), (vec![], 1)] {
        let rulers = vec![ruler(&[("x", 5)], "http://m"), ruler(&second, "http://m")];
        let status = ClusterRules::new(Arc::new(Rulers(rulers)))
            .status(&[TenantId::anonymous()], RuleFilter::default(), ReplyLimits::default())
            .await;
        assert_eq!(status.warnings.len(), warnings);
    }
}
