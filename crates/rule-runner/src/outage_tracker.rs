//! Finds the [outages](Gap) that concern a rule, beside its own failures: outages of the storage, and those of the
//! recording rules whose series it reads. Their series vanish, although the queries that read them succeed.

mod outage_log;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use cluster::{ClusterMap, GroupId, RuleGroupId};
use model::{DurationMs, MatchOp, Matcher, TenantId};
use parking_lot::Mutex;
use promql::ast::{DurationExpr, Expr, ExprKind};
use promql::{ParseOptions, parse_expr};
use rules::{GroupDefinition, Outage, RuleDefinition, RuleKey, TimeNs};

use self::outage_log::OutageLog;
use crate::assignment::{ControlPlaneView, id_of};

/// How long the outage of a host is kept. Bounds the list of hosts, whose addresses may change with each start. Longer
/// than any hold.
const HOST_OUTAGE_RETENTION: DurationMs = DurationMs::hours(1);

/// The outages that a process knows of.
#[derive(Default)]
pub(crate) struct OutageTracker {
    /// The lock is held only briefly, and never across an await.
    state: Mutex<State>,
    /// Not set in a single process.
    control_plane: OnceLock<Arc<dyn ControlPlaneView>>,
    next_number: AtomicU64,
}

#[derive(Default)]
struct State {
    /// The outages that concern all tenants without a home.
    outages: OutageLog,
    /// The outages that concern each tenant with a home, without those of other groups.
    home_outages: HashMap<TenantId, OutageLog>,
    /// The outages that the rules of a named tenant have met. Its own load may be the cause, so they concern no other.
    tenant_outages: HashMap<TenantId, OutageLog>,
    /// The last covered failure of each host with an all-in-one node. No other node reaches its `localhost` targets.
    host_outages: HashMap<String, Outage>,
    recorders: Arc<Recorders>,
    /// The groups that this process evaluates, each with the number of its [`GroupOutages`].
    groups: HashMap<RuleGroupId, (u64, HashMap<RuleKey, Outage>)>,
}

/// The recording rules of all groups by tenant and name, whichever ruler evaluates them.
#[derive(Default)]
pub(crate) struct Recorders {
    by_tenant: HashMap<TenantId, BTreeMap<String, Vec<Recorder>>>,
    /// The tenants that own a federated group.
    federating: HashSet<TenantId>,
}

struct Recorder {
    group: RuleGroupId,
    key: RuleKey,
    owner: TenantId,
    /// The tenants whose series the rule reads.
    tenants: Vec<TenantId>,
    reads: Vec<NameMatchers>,
    /// The query text, shared with the rule. Its selectors are rarely needed, and a copy of them would double their
    /// memory.
    query: Arc<str>,
    windows: Vec<Window>,
    query_offset: Option<DurationMs>,
}

/// The query offsets of a rule, and of the recording rules that it reads.
#[derive(Clone, Copy)]
pub(crate) struct QueryOffsets {
    own: DurationMs,
    smallest: DurationMs,
    largest: DurationMs,
}

/// How far back a selector or subquery reads.
#[derive(Clone, Copy)]
enum Window {
    Lookback,
    Range(DurationMs),
}

/// The matchers of a selector for the name of the metric. Never empty.
type NameMatchers = Vec<Matcher>;

/// Publishes the outages of a group to the rules of this process, until it is dropped or the group starts again.
pub(crate) struct GroupOutages {
    all: Arc<OutageTracker>,
    group: RuleGroupId,
    number: u64,
}

impl OutageTracker {
    pub(crate) fn connect(&self, control_plane: Arc<dyn ControlPlaneView>) {
        self.control_plane.get_or_init(|| control_plane);
    }

    /// See [`ControlPlaneView::has_leader_contact`].
    pub(crate) fn has_leader_contact(&self) -> bool {
        self.control_plane.get().is_some_and(|control_plane| control_plane.has_leader_contact())
    }

    pub(crate) fn set_recorders(&self, recorders: Arc<Recorders>) {
        self.state.lock().recorders = recorders;
    }

    /// Records a time in which samples were not scraped or not stored.
    pub(crate) fn add_outage(&self, outage: Outage) {
        self.state.lock().logs().for_each(|log| log.add(outage));
    }

    /// Records an outage that has ended, and that the rules of a tenant have met.
    pub(crate) fn add_tenant_outage(&self, tenant: &TenantId, outage: Outage) {
        let mut state = self.state.lock();
        if tenant.is_anonymous() {
            state.outages.add(outage);
        } else {
            state.tenant_outages.entry(tenant.clone()).or_default().add(outage);
        }
    }

    /// Records an outage that concerns only the alerts over the targets of this host.
    pub(crate) fn add_host_outage(&self, host: &str, outage: Outage) {
        let outages = &mut self.state.lock().host_outages;
        outages.retain(|_, old| !outage.since.is_past(old.since, HOST_OUTAGE_RETENTION));
        outages.insert(host.to_owned(), outage.join(outages.get(host).copied()));
    }

    pub(crate) fn host_outages(&self) -> Vec<(String, Outage)> {
        self.state.lock().host_outages.iter().map(|(host, outage)| (host.clone(), *outage)).collect()
    }

    /// Limits the recorded outages to `now`. A clock that jumps ahead looks like an outage, which must not last until
    /// that time comes.
    pub(crate) fn set_back(&self, now: TimeNs) {
        self.state.lock().logs().for_each(|log| log.set_back(now));
    }

    /// Opens an outage at `since` for the tenants that write to one of the `failed` groups. Ends that of the others.
    pub(crate) fn set_failed_groups(&self, map: &ClusterMap, failed: &[GroupId], since: TimeNs, now: TimeNs) {
        let update =
            |tenant: &TenantId, log: &mut OutageLog| match failed.iter().any(|group| map.writes_to(tenant, *group)) {
                true => log.add(Outage::open(since)),
                false => log.close(now),
            };
        let mut state = self.state.lock();
        let mut before = std::mem::take(&mut state.home_outages);
        for (tenant, _) in map.homes().iter() {
            let mut log = before.remove(tenant).unwrap_or_else(|| state.outages.clone());
            update(tenant, &mut log);
            state.home_outages.insert(tenant.clone(), log);
        }
        // The default tenant has no home.
        update(&TenantId::anonymous(), &mut state.outages);
    }

    pub(crate) fn group(self: &Arc<OutageTracker>, definition: &GroupDefinition) -> GroupOutages {
        let group = id_of(definition);
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.state.lock().groups.insert(group, (number, HashMap::new()));
        GroupOutages { all: Arc::clone(self), group, number }
    }

    /// The outages of the recording rules that `rule` reads, directly or through others, and the storage outages of the
    /// owner and of all tenants that these rules read. They are in the query time of `rule`.
    pub(crate) fn input_outages(
        &self,
        group: &GroupDefinition,
        rule: &RuleDefinition,
        default_offset: DurationMs,
    ) -> Vec<Outage> {
        let recorders = Arc::clone(&self.state.lock().recorders);
        let read = recorders.read_by(group, rule);
        let direct = group.tenants_read_by(rule);
        let indirect = read.iter().flat_map(|recorder| &recorder.tenants);
        let offsets = QueryOffsets::new(group, &read, default_offset);
        let mut outages: Vec<Outage> = Vec::new();
        for tenant in BTreeSet::from_iter(indirect.chain(&direct).chain([&group.tenant])) {
            let state = self.state.lock();
            let logs = [Some(state.outages_for(tenant)), state.tenant_outages.get(tenant)];
            outages.extend(logs.into_iter().flatten().flat_map(OutageLog::iter).map(|outage| offsets.shift(outage)));
        }
        // A failed evaluation of a recording rule holds alerts at once.
        let of_recorders = read.into_iter().filter_map(|recorder| self.recorder_outage(recorder));
        outages.extend(of_recorders.map(|gap| gap.in_query_time(DurationMs::ZERO, offsets.own)));
        outages
    }

    pub(crate) fn query_offsets(
        &self,
        group: &GroupDefinition,
        rule: &RuleDefinition,
        default_offset: DurationMs,
    ) -> QueryOffsets {
        let recorders = Arc::clone(&self.state.lock().recorders);
        QueryOffsets::new(group, &recorders.read_by(group, rule), default_offset)
    }

    /// The tenants whose senders may hold alerts of `rule`: those that it reads, directly or through the owner's
    /// recording rules. Sources of other tenants' rules are left out, because the reason of a hold names their sites.
    pub(crate) fn sender_tenants(&self, group: &GroupDefinition, rule: &RuleDefinition) -> BTreeSet<TenantId> {
        let recorders = Arc::clone(&self.state.lock().recorders);
        let mut tenants = BTreeSet::from_iter(group.tenants_read_by(rule));
        if recorders.federating.contains(&group.tenant) {
            let own = recorders.read_by(group, rule).into_iter().filter(|recorder| recorder.owner == group.tenant);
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
        let recorders = Arc::clone(&self.state.lock().recorders);
        let mut all = windows(rule);
        all.extend(recorders.read_by(group, rule).into_iter().flat_map(|recorder| &recorder.windows));
        let length = |window| match window {
            Window::Lookback => lookback,
            Window::Range(range) => range,
        };
        all.into_iter().map(length).min().unwrap_or(lookback)
    }

    /// The selectors of `rule` and of the recording rules that it reads, directly or through others. `None` if one of
    /// those reads a tenant that `rule` does not.
    pub(crate) fn selectors_of_input(
        &self,
        group: &GroupDefinition,
        rule: &RuleDefinition,
    ) -> Option<Vec<Vec<Matcher>>> {
        let recorders = Arc::clone(&self.state.lock().recorders);
        let tenants = group.tenants_read_by(rule);
        let mut all = selectors(&rule.expr);
        for recorder in recorders.read_by(group, rule) {
            if !recorder.tenants.iter().all(|tenant| tenants.contains(tenant)) {
                return None;
            }
            all.extend(selectors(&parse_expr(&*recorder.query, &ParseOptions::ALL).ok()?));
        }
        Some(all)
    }

    fn recorder_outage(&self, Recorder { group, key, .. }: &Recorder) -> Option<Outage> {
        let local = self.state.lock().groups.get(group).map(|(_, outages)| outages.get(key).copied());
        local.unwrap_or_else(|| {
            let key = Outage::entry_key(*key);
            Outage::from_entry(&key, &self.control_plane.get()?.committed(*group, &key)?)
        })
    }
}

impl QueryOffsets {
    fn new(group: &GroupDefinition, read: &[&Recorder], default_offset: DurationMs) -> QueryOffsets {
        let resolve = |offset: Option<DurationMs>| offset.unwrap_or(default_offset).max(DurationMs::ZERO);
        let own = resolve(group.query_offset);
        let of_recorders = read.iter().map(|recorder| resolve(recorder.query_offset));
        QueryOffsets {
            own,
            smallest: of_recorders.clone().fold(own, DurationMs::min),
            largest: of_recorders.fold(own, DurationMs::max),
        }
    }

    /// Missing samples affect the rule from when the first of these queries reaches them, until the last has passed them.
    pub(crate) fn shift(self, outage: Outage) -> Outage {
        outage.in_query_time(self.smallest, self.largest)
    }
}

impl State {
    fn logs(&mut self) -> impl Iterator<Item = &mut OutageLog> {
        self.home_outages.values_mut().chain([&mut self.outages])
    }

    fn outages_for(&self, tenant: &TenantId) -> &OutageLog {
        self.home_outages.get(tenant).unwrap_or(&self.outages)
    }
}

impl Recorders {
    pub(crate) fn new(groups: &[GroupDefinition]) -> Recorders {
        let mut recorders = Recorders::default();
        for definition in groups {
            let group = id_of(definition);
            if definition.is_federated() {
                recorders.federating.insert(definition.tenant.clone());
            }
            let by_name = recorders.by_tenant.entry(definition.tenant.clone()).or_default();
            for (index, rule) in definition.rules.iter().enumerate().filter(|(_, rule)| rule.alerting().is_none()) {
                let recorder = Recorder {
                    group,
                    key: definition.rule_key(index),
                    owner: definition.tenant.clone(),
                    tenants: definition.tenants_read_by(rule),
                    reads: reads(rule),
                    query: Arc::clone(&rule.query),
                    windows: windows(rule),
                    query_offset: definition.query_offset,
                };
                by_name.entry(rule.name.clone()).or_default().push(recorder);
            }
        }
        recorders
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

fn selectors(expr: &Expr) -> Vec<Vec<Matcher>> {
    expr.selectors().into_iter().map(|selector| selector.matchers.clone()).collect()
}

fn windows(rule: &RuleDefinition) -> Vec<Window> {
    let of_range = |range: &DurationExpr| match range {
        DurationExpr::Literal(nanos) => Window::Range(DurationMs(nanos / 1_000_000)),
        // Only the engine knows the length of a computed range.
        DurationExpr::Computed(_) => Window::Range(DurationMs::ZERO),
    };
    let windows = rule.expr.nodes().filter_map(|node| match &node.kind {
        ExprKind::Vector(_) => Some(Window::Lookback),
        ExprKind::Matrix(matrix) => Some(of_range(&matrix.range)),
        ExprKind::Subquery(subquery) => Some(of_range(&subquery.range)),
        _ => None,
    });
    windows.collect()
}

impl GroupOutages {
    pub(crate) fn set(&self, rule: RuleKey, outage: Option<Outage>) {
        let mut state = self.all.state.lock();
        if let Some((_, outages)) = state.groups.get_mut(&self.group).filter(|(number, _)| *number == self.number) {
            match outage {
                Some(outage) => outages.insert(rule, outage),
                None => outages.remove(&rule),
            };
        }
    }
}

impl Drop for GroupOutages {
    fn drop(&mut self) {
        let groups = &mut self.all.state.lock().groups;
        if groups.get(&self.group).is_some_and(|(number, _)| *number == self.number) {
            groups.remove(&self.group);
        }
    }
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
        let outages = OutageTracker::default();
        outages.set_recorders(Arc::new(Recorders::new(std::slice::from_ref(&group))));
        let windows = group.rules.iter().map(|rule| outages.shortest_window(&group, rule, DurationMs::mins(5)));
        assert_eq!(Vec::from_iter(windows), [1, 1, 1, 60, 5, 2, 0].map(DurationMs::mins));
    }

    #[test]
    fn gaps_of_one_tenant_hold_no_alerts_of_another() {
        let [a, b] = ["a", "b"].map(|name| TenantId::new(name).unwrap());
        let text = "{name: g, rules: [{record: r, expr: up}, {alert: A, expr: r}]}";
        let group = load_group("n", text, &LoadOptions { tenant: a.clone(), ..LoadOptions::default() }).unwrap().0;
        let outages = Arc::new(OutageTracker::default());
        outages.set_recorders(Arc::new(Recorders::new(std::slice::from_ref(&group))));
        let of_group = outages.group(&group);
        of_group.set(group.rule_key(0), Some(Outage::open(TimeNs(1))));
        outages.add_tenant_outage(&a, Outage::closed(TimeNs(2), TimeNs(3)));
        let of_b = GroupDefinition { tenant: b, ..group.clone() };
        assert_eq!(
            [&group, &of_b].map(|group| outages.input_outages(group, &group.rules[1], DurationMs::ZERO).len()),
            [2, 0]
        );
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
        let outages = OutageTracker::default();
        outages.set_recorders(Arc::new(Recorders::new(&groups)));
        let [recording, alerting] = &groups;
        assert!(recording.failure.is_some() && recording.granted_sources.is_empty());
        assert_eq!(outages.sender_tenants(alerting, &alerting.rules[0]), BTreeSet::from([owner, granted]));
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
        let outages = Arc::new(OutageTracker::default());
        outages.set_recorders(Arc::new(Recorders::new(&groups)));
        let of_a = outages.group(&groups[0]);
        of_a.set(groups[0].rule_key(0), Some(Outage::open(TimeNs(1))));
        outages.add_tenant_outage(&id("c"), Outage::closed(TimeNs(2), TimeNs(3)));
        for (group, (count, senders)) in groups.iter().zip([(1, "c"), (2, "a b"), (0, "b"), (2, "a b p"), (0, "p")]) {
            assert_eq!(outages.input_outages(group, &group.rules[0], DurationMs::ZERO).len(), count, "{senders}");
            assert_eq!(outages.sender_tenants(group, &group.rules[0]), BTreeSet::from_iter(senders.split(' ').map(id)));
        }
    }
}
