//! Finds the recording rules whose series a rule reads, and through them the tenants and time ranges that it depends on.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cluster::RuleGroupId;
use model::{DurationMs, MatchOp, Matcher, TenantId};
use promql::ast::{DurationExpr, ExprKind};
use rules::{GroupDefinition, RuleDefinition};

use crate::assignment::id_of;

/// The recording rules of all groups by tenant and name, whichever ruler evaluates them.
#[derive(Default)]
pub(crate) struct Recorders {
    by_tenant: HashMap<TenantId, BTreeMap<String, Vec<Recorder>>>,
    /// The tenants that own a federated group.
    federating: HashSet<TenantId>,
}

struct Recorder {
    group: RuleGroupId,
    interval: DurationMs,
    owner: TenantId,
    /// The tenants whose series the rule reads.
    tenants: Vec<TenantId>,
    reads: Vec<NameMatchers>,
    windows: Vec<Window>,
}

/// How far back a selector or subquery reads. `None` stands for the lookback.
type Window = Option<DurationMs>;

/// The matchers of a selector for the name of the metric. Never empty.
type NameMatchers = Vec<Matcher>;

impl Recorders {
    pub(crate) fn new(groups: &[GroupDefinition]) -> Recorders {
        let mut recorders = Recorders::default();
        for definition in groups {
            let group = id_of(definition);
            if definition.is_federated() {
                recorders.federating.insert(definition.tenant.clone());
            }
            let by_name = recorders.by_tenant.entry(definition.tenant.clone()).or_default();
            for rule in definition.rules.iter().filter(|rule| rule.alerting().is_none()) {
                let recorder = Recorder {
                    group,
                    interval: definition.interval,
                    owner: definition.tenant.clone(),
                    tenants: definition.tenants_read_by(rule),
                    reads: reads(rule),
                    windows: windows(rule),
                };
                by_name.entry(rule.name.clone()).or_default().push(recorder);
            }
        }
        recorders
    }

    /// The other groups whose series the rules of `group` read, each with its interval.
    pub(crate) fn groups_read_by(&self, group: &GroupDefinition) -> BTreeMap<RuleGroupId, DurationMs> {
        let read = group.rules.iter().flat_map(|rule| self.read_by(group, rule));
        let mut groups = BTreeMap::from_iter(read.map(|recorder| (recorder.group, recorder.interval)));
        groups.remove(&id_of(group));
        groups
    }

    /// The tenants that `rule` reads, directly or through recording rules.
    pub(crate) fn input_tenants(&self, group: &GroupDefinition, rule: &RuleDefinition) -> BTreeSet<TenantId> {
        let indirect = self.read_by(group, rule).into_iter().flat_map(|recorder| &recorder.tenants).cloned();
        indirect.chain(group.tenants_read_by(rule)).collect()
    }

    /// The tenants whose senders may hold alerts of `rule`: those that it reads, directly or through the owner's
    /// recording rules. Sources of other tenants' rules are left out, because the reason of a hold names their sites.
    pub(crate) fn sender_tenants(&self, group: &GroupDefinition, rule: &RuleDefinition) -> BTreeSet<TenantId> {
        let mut tenants = BTreeSet::from_iter(group.tenants_read_by(rule));
        if self.federating.contains(&group.tenant) {
            let own = self.read_by(group, rule).into_iter().filter(|recorder| recorder.owner == group.tenant);
            tenants.extend(own.flat_map(|recorder| &recorder.tenants).cloned());
        }
        tenants
    }

    /// The shortest range or lookback of `rule` and of the recording rules that it reads, directly or through others.
    pub(crate) fn shortest_window(
        &self,
        group: &GroupDefinition,
        rule: &RuleDefinition,
        lookback: DurationMs,
    ) -> DurationMs {
        let mut all = windows(rule);
        all.extend(self.read_by(group, rule).into_iter().flat_map(|recorder| &recorder.windows));
        all.into_iter().map(|window| window.unwrap_or(lookback)).min().unwrap_or(lookback)
    }

    /// The rules whose series `rule` reads, directly or through others.
    fn read_by(&self, group: &GroupDefinition, rule: &RuleDefinition) -> Vec<&Recorder> {
        let tenants = group.tenants_read_by(rule);
        let own = reads(rule);
        let mut pending = Vec::from_iter(in_each(&tenants, &own));
        let mut names = HashSet::new();
        let mut found = Vec::new();
        while let Some((tenant, matchers)) = pending.pop() {
            let Some(by_name) = self.by_tenant.get(tenant) else { continue };
            let exact = matchers.iter().find(|matcher| matcher.op() == MatchOp::Equal).map(Matcher::value);
            let candidates = by_name.range(exact.unwrap_or("").to_owned()..);
            for (name, recorders) in candidates.take_while(|(name, _)| exact.is_none_or(|exact| exact == *name)) {
                if matchers.iter().all(|matcher| matcher.matches(name)) && names.insert((tenant, name)) {
                    pending.extend(recorders.iter().flat_map(|recorder| in_each(&recorder.tenants, &recorder.reads)));
                    found.extend(recorders);
                }
            }
        }
        found
    }
}

/// Each selector in each tenant.
fn in_each<'a>(
    tenants: &'a [TenantId],
    selectors: &'a [NameMatchers],
) -> impl Iterator<Item = (&'a TenantId, &'a NameMatchers)> {
    tenants.iter().flat_map(move |tenant| selectors.iter().map(move |matchers| (tenant, matchers)))
}

fn reads(rule: &RuleDefinition) -> Vec<NameMatchers> {
    let named = rule.name_matchers().into_iter().filter(|matchers| !matchers.is_empty());
    named.map(|matchers| matchers.into_iter().cloned().collect()).collect()
}

fn windows(rule: &RuleDefinition) -> Vec<Window> {
    let of_range = |range: &DurationExpr| match range {
        DurationExpr::Literal(nanos) => Some(DurationMs(nanos / 1_000_000)),
        // Only the engine knows the length of a computed range.
        DurationExpr::Computed(_) => Some(DurationMs::ZERO),
    };
    let windows = rule.expr.nodes().filter_map(|node| match &node.kind {
        ExprKind::Vector(_) => Some(None),
        ExprKind::Matrix(matrix) => Some(of_range(&matrix.range)),
        ExprKind::Subquery(subquery) => Some(of_range(&subquery.range)),
        _ => None,
    });
    windows.collect()
}

#[cfg(test)]
mod tests {
    use rules::{LoadOptions, load_group};

    use super::*;

    #[test]
    fn the_shortest_window_includes_the_lookback_and_recording_rules() {
        let text = "{name: g, rules: [{record: a, expr: 'rate(x[1m])'}, {record: b, expr: a}, {alert: A, expr: b}, \
                    {alert: B, expr: 'rate(x[1h])'}, {alert: C, expr: 'rate(x[1h]) > y'}, {alert: D, expr: 'rate(x[2m:])'}, \
                    {alert: E, expr: 'rate(x[2m * 2])'}]}";
        let group = load_group("n", text, &LoadOptions::default()).unwrap().0;
        let recorders = Recorders::new(std::slice::from_ref(&group));
        let windows = group.rules.iter().map(|rule| recorders.shortest_window(&group, rule, DurationMs::mins(5)));
        assert_eq!(Vec::from_iter(windows), [1, 1, 1, 60, 5, 2, 0].map(DurationMs::mins));
    }

    #[test]
    fn revoking_one_source_keeps_the_holds_of_the_others() {
        let [owner, granted] = ["p", "b"].map(|name| TenantId::new(name).unwrap());
        let file = "{enabled: true, tenants: {p: {allowed_source_tenants: [b]}, a: {}, b: {}}}";
        let file = config::tenants::parse_tenants(file, "").unwrap();
        let options = LoadOptions { tenant: owner.clone(), ..LoadOptions::default() };
        let groups = [
            "{name: g, source_tenants: [a, b], rules: [{record: all, expr: up}]}",
            "{name: h, rules: [{alert: A, expr: all}]}",
        ];
        let groups = groups.map(|text| {
            let mut group = load_group("n", text, &options).unwrap().0;
            group.apply_tenants(&file);
            group
        });
        let recorders = Recorders::new(&groups);
        let [recording, alerting] = &groups;
        assert!(recording.failure.is_some() && recording.granted_sources.is_empty());
        assert_eq!(recorders.sender_tenants(alerting, &alerting.rules[0]), BTreeSet::from([owner, granted]));
    }

    #[test]
    fn gaps_follow_all_sources_and_holds_only_the_granted_ones() {
        let id = |name: &str| TenantId::new(name).unwrap();
        let file = "{enabled: true, tenants: {p: {allowed_source_tenants: [a, b]}, a: {allowed_source_tenants: [c]}, b: {}, c: {}}}";
        let file = config::tenants::parse_tenants(file, "").unwrap();
        let groups = [
            ("a", "{name: g, source_tenants: [c], rules: [{record: of_c, expr: up}]}"),
            ("p", "{name: g, source_tenants: [a, b], rules: [{record: all, expr: of_c}]}"),
            ("p", "{name: h, source_tenants: [a, b], rules: [{alert: A, expr: 'of_c{__tenant_id__=`b`}'}]}"),
            ("p", "{name: i, rules: [{alert: A, expr: all}]}"),
            ("p", "{name: j, rules: [{alert: A, expr: of_c}]}"),
        ];
        let groups = groups.map(|(owner, text)| {
            let mut group =
                load_group("n", text, &LoadOptions { tenant: id(owner), ..LoadOptions::default() }).unwrap().0;
            group.apply_tenants(&file);
            group
        });
        let recorders = Recorders::new(&groups);
        let expected = [("c", "c"), ("a b c", "a b"), ("b", "b"), ("a b c p", "a b p"), ("p", "p")];
        for (group, (inputs, senders)) in groups.iter().zip(expected) {
            assert_eq!(recorders.input_tenants(group, &group.rules[0]), BTreeSet::from_iter(inputs.split(' ').map(id)));
            assert_eq!(
                recorders.sender_tenants(group, &group.rules[0]),
                BTreeSet::from_iter(senders.split(' ').map(id))
            );
        }
    }
}
