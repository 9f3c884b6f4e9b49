//! Replies about targets and rules: their filters, memory and deadlines.

use std::sync::Arc;

use cluster::Role;
use limits::{Budget, MemoryPurpose, StepwiseReservation};
use model::{DurationMs, Labels, MatchOp, Matcher, TenantId};
use role_api::{EvaluatingNodes, ReplyLimits, RpcError, RuleFilter, RuleGroupKey, RulerStatus, ScrapingNodes};
use rule_status::{Alert, AlertingStatus, GroupStatus, RuleHealth, RuleStatus, TimeNs};
use target_status::{DroppedTarget, TargetFilter, TargetsSnapshot};

use super::support::{Fake, TIMEOUT, TestCluster, TestNode, connections, replica, until};
use crate::{Connections, Limits};

const MIB: usize = 1 << 20;

fn wide_labels() -> Labels {
    Labels::from_pairs([("n", "x".repeat(10_000).as_str())]).unwrap()
}

/// Four groups with a megabyte of alerts each.
fn rules() -> RulerStatus {
    let group = |name: &str| {
        let alerts = vec![Alert::new(wide_labels(), Default::default(), 1.0, TimeNs(0)); 100];
        let zero = DurationMs::ZERO;
        let rule = RuleStatus {
            name: name.to_uppercase(),
            query: "up".into(),
            labels: [("team".to_owned(), name.to_owned())].into(),
            health: RuleHealth::Good,
            last_error: None,
            timing: None,
            alerting: Some(AlertingStatus {
                for_duration: zero,
                keep_firing_for: zero,
                annotations: [].into(),
                alerts,
            }),
            empty_selectors: Vec::new(),
            diagnosis: None,
        };
        Arc::new(GroupStatus {
            file: "f".to_owned(),
            name: name.to_owned(),
            interval: DurationMs::mins(1),
            limit: 0,
            source_tenants: Vec::new(),
            timing: None,
            rules: vec![rule],
        })
    };
    RulerStatus { groups: ["a", "b", "c", "d"].map(group).into(), ..RulerStatus::default() }
}

fn start(role: Role, fake: &Arc<Fake>) -> (TestNode, Arc<Connections>) {
    let node = TestNode::start(&replica("s", 1), fake, None, None, None);
    let mut cluster = TestCluster::new();
    cluster.join("s", role, &node.address);
    (node, connections(cluster.map(), Limits::default()).0)
}

fn limits_in(budget: &Budget) -> ReplyLimits {
    ReplyLimits::new(StepwiseReservation::new(budget))
}

#[tokio::test]
async fn a_ruler_sends_only_the_wanted_rules_and_gets_the_deadline() {
    let fake = Arc::new(Fake { rules: rules(), ..Fake::default() });
    let (_node, found) = start(Role::Ruler, &fake);
    let ruler = found.rulers().remove(0).1;
    let all = RuleFilter::default;
    let first_group = Some(RuleGroupKey { tenant: 0, file: "f".to_owned(), name: "b".to_owned() });
    // The number of alerts of each group that has its rule.
    for (wanted, expected) in [
        (all(), "a100 b100 c100 d100"),
        (RuleFilter::none(), "a b c d"),
        (RuleFilter { without_alerts: true, without_inactive: true, ..all() }, "a1 b1 c1 d1"),
        (RuleFilter { rule_names: vec!["B".to_owned()], files: vec!["f".to_owned()], ..all() }, "a b100 c d"),
        (RuleFilter { group_names: vec!["c".to_owned()], without_recording: true, ..all() }, "a b c100 d"),
        (
            RuleFilter { matchers: vec![vec![Matcher::new("team", MatchOp::Regex, "a|d").unwrap()]], ..all() },
            "a100 b c d100",
        ),
        (RuleFilter { first_group, group_limit: Some(2), ..all() }, "a b100 c100 d"),
    ] {
        let limits = ReplyLimits::default().until(Some(tokio::time::Instant::now() + TIMEOUT));
        let status = ruler.status(&[TenantId::anonymous()], wanted.clone(), limits).await.unwrap();
        let shown = status[0].groups.iter().map(|group| {
            let count = group.rules.first().map(|rule| rule.alerting.as_ref().unwrap().alerts.len().to_string());
            format!("{}{}", group.name, count.unwrap_or_default())
        });
        assert_eq!(Vec::from_iter(shown).join(" "), expected);
        assert_eq!(*fake.requests.lock().last().unwrap(), format!("rules {wanted:?}, soon: true"));
    }
}

#[tokio::test]
async fn rules_reserve_their_memory_in_the_ruler_and_in_the_querier() {
    for (ruler_mib, querier_mib, fits) in [(32, 32, true), (4, 32, false), (32, 4, false)] {
        let [of_ruler, of_querier] = [ruler_mib, querier_mib].map(|mib| Budget::new(MemoryPurpose::Queries, mib * MIB));
        let fake = Arc::new(Fake { rules: rules(), budget: of_ruler.clone(), ..Fake::default() });
        let (_node, found) = start(Role::Ruler, &fake);
        let ruler = found.rulers().remove(0).1;
        let tenants = [TenantId::anonymous()];
        let few = RuleFilter { without_alerts: true, ..RuleFilter::default() };
        ruler.status(&tenants, few, limits_in(&of_querier)).await.unwrap();
        let limits = limits_in(&of_querier);
        match ruler.status(&tenants, RuleFilter::default(), limits.clone()).await {
            Ok(status) => assert!(fits && status == [rules()] && of_querier.used_bytes() >= 4 * MIB),
            Err(RpcError(why)) => assert!(!fits && why.contains("--memory.limit"), "{why}"),
        }
        assert_eq!(limits.into_memory().is_err(), querier_mib == 4);
        until("the memory is released", || of_ruler.used_bytes() + of_querier.used_bytes() == 0).await;
    }
}

#[tokio::test]
async fn targets_reserve_their_memory_in_the_querier() {
    let target = DroppedTarget { discovered_labels: wide_labels(), ..DroppedTarget::default() };
    let targets = TargetsSnapshot { dropped: vec![target; 500], unlisted_matches: 7, ..TargetsSnapshot::default() };
    let fake = Arc::new(Fake { targets, ..Fake::default() });
    let (_node, found) = start(Role::Scraper, &fake);
    let scraper = found.scrapers().remove(0).1;
    for (mib, fits) in [(16, true), (2, false)] {
        let budget = Budget::new(MemoryPurpose::Queries, mib * MIB);
        let limits = limits_in(&budget);
        let reply = scraper.targets(&[TenantId::anonymous()], TargetFilter::all(), limits.clone()).await;
        assert_eq!(reply.is_ok_and(|reply| reply == fake.targets), fits);
        assert_eq!(budget.used_bytes(), if fits { 4 * MIB } else { 0 });
        assert_eq!(limits.into_memory().is_ok(), fits);
    }
}
