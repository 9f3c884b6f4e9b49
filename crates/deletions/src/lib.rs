//! Deleted samples. The cluster map lists them; query results leave them out until no node or block has them any more.
//!
//! Heads and blocks are not changed by a deletion. [`WithoutDeleted`] filters what they return, and the compactor
//! leaves deleted samples out when it writes blocks. A deletion spares blocks that were imported after it.

mod filter;
mod forget;
mod index;
mod request;
mod tasks;

use std::collections::HashMap;
use std::sync::Arc;

use cluster::{ClusterMap, MapVersion};
use limits::{Budget, Reservation};
use model::{Labels, MatchOp, Matcher, TenantId, TimeRange, TimestampMs, is_legacy_label_name};
use parking_lot::Mutex;
use storage::ImportedBlock;
use tokio::sync::watch;
use tracing::error;

pub use filter::WithoutDeleted;
pub use forget::OtherCopies;
pub use index::DeletedSeries;
pub use request::{DeletionRequest, RequestError, SelectorTooLong, ShareExceeded};
pub use tasks::select_without;

/// Each deletion is compared with this many matchers of a selector, on a thread that also serves sockets. Ignoring the
/// others only filters more responses. The last ones count, because the parser puts the metric name there.
const COMPARED_MATCHERS_MAX: usize = 32;

/// Samples of some series that were deleted.
#[derive(Clone, Debug)]
pub struct DeletedRange {
    /// The name of the deletion in the cluster map.
    pub id: u64,
    /// Owner of the series.
    pub tenant: TenantId,
    /// The deletion applies to the series that satisfy all these matchers.
    pub matchers: Arc<[Matcher]>,
    /// The time of the samples.
    pub range: TimeRange,
    /// When the deletion was requested. `None` if an earlier version accepted the request. Then no block is spared.
    pub requested: Option<TimestampMs>,
}

impl DeletedRange {
    /// `None` if the selector cannot be read, which is logged. No limit applies, and no pattern is compiled before a
    /// label needs it.
    pub fn parse(deletion: &cluster::Deletion) -> Option<DeletedRange> {
        let cluster::Deletion { id, tenant, selector, range, requested } = deletion.clone();
        match promql::parse_stored_selector(&selector) {
            Ok(matchers) => Some(DeletedRange { id, tenant, matchers: matchers.into(), range, requested }),
            Err(e) => {
                error!(selector, error = %e, "a deletion cannot be read, its samples are shown");
                None
            }
        }
    }

    /// A copy of the matchers whose large patterns are compiled now, for a caller that matches under a lock.
    pub fn compiled_matchers(&self) -> Vec<Matcher> {
        let compiled = |m: &Matcher| Matcher::new(m.name(), m.op(), m.value()).unwrap_or_else(|_| m.clone());
        self.matchers.iter().map(compiled).collect()
    }

    /// Whether samples of a series were deleted.
    pub fn matches(&self, labels: &Labels) -> bool {
        self.matchers.iter().all(|matcher| matcher.matches_labels(labels))
    }

    /// Whether a block keeps its samples, because they came after the deletion.
    pub fn spares(&self, block: &ImportedBlock) -> bool {
        self.requested.is_some_and(|requested| requested < block.imported) || block.spared_by.contains(&self.id)
    }

    /// Whether a response to these matchers may contain deleted samples.
    fn may_match(&self, tenant: &TenantId, range: TimeRange, matchers: &[Matcher]) -> bool {
        let matchers = &matchers[matchers.len().saturating_sub(COMPARED_MATCHERS_MAX)..];
        let excludes =
            |a: &Matcher, b: &Matcher| a.name() == b.name() && b.op() == MatchOp::Equal && !a.matches(b.value());
        let is_disjoint = |own: &Matcher| matchers.iter().any(|other| excludes(own, other) || excludes(other, own));
        self.tenant == *tenant && self.range.overlaps(&range) && !self.matchers.iter().any(is_disjoint)
    }
}

/// A selector as the cluster map keeps it.
pub fn selector(matchers: &[Matcher]) -> String {
    let text = |matcher: &Matcher| {
        let name = matcher.name();
        let value = promql::quoted(matcher.value().as_bytes());
        let name = if is_legacy_label_name(name) { name.to_owned() } else { promql::quoted(name.as_bytes()).clone() };
        format!("{name}{}{value}", matcher.op())
    };
    format!("{{{}}}", matchers.iter().map(text).collect::<Vec<_>>().join(","))
}

/// The deletions of the newest cluster map. Clones share what was parsed.
#[derive(Clone)]
pub struct Deletions {
    map: watch::Receiver<Arc<ClusterMap>>,
    budget: Budget,
    /// Each query locks this briefly. Nothing is parsed under the lock.
    parsed: Arc<Mutex<ParsedDeletions>>,
}

/// The deletions of a version of the map.
#[derive(Default)]
struct ParsedDeletions {
    version: MapVersion,
    deletions: Arc<Vec<DeletedRange>>,
    reservations: Vec<Reservation>,
}

impl Deletions {
    /// Follows this map.
    pub fn new(map: watch::Receiver<Arc<ClusterMap>>) -> Deletions {
        Deletions::within(map, Budget::default())
    }

    /// Like [`Deletions::new`], and reserves the memory of the deletions in `budget`. The deletions of the map apply
    /// even if they exceed it.
    pub fn within(map: watch::Receiver<Arc<ClusterMap>>, budget: Budget) -> Deletions {
        Deletions { map, budget, parsed: Arc::default() }
    }

    /// Removes deleted exemplars, which an ingester holds until it has seen their deletion.
    pub fn hide_exemplars(&self, tenant: &TenantId, found: &mut Vec<model::ExemplarSeries>) {
        let deleted: DeletedSeries = self.current().iter().filter(|deleted| deleted.tenant == *tenant).collect();
        found.retain_mut(|series| {
            let ranges = deleted.ranges(&series.labels);
            let is_deleted = |at: TimestampMs| ranges.iter().any(|range| range.contains(at));
            series.exemplars.retain(|exemplar| !is_deleted(exemplar.timestamp.unwrap_or_default()));
            !series.exemplars.is_empty()
        });
    }

    /// All deletions whose samples some node or block may have.
    pub fn current(&self) -> Arc<Vec<DeletedRange>> {
        let map = self.map.borrow().clone();
        let mut parsed = self.parsed.lock();
        let known = parsed.deletions.clone();
        if parsed.version == map.version() || map.deletions().map(|d| d.id).eq(known.iter().map(|d| d.id)) {
            parsed.version = map.version();
            return known;
        }
        drop(parsed);
        let deletions = Arc::new(parse(&map, &known));
        let mut bytes: HashMap<&TenantId, usize> = HashMap::new();
        for deleted in deletions.iter() {
            *bytes.entry(&deleted.tenant).or_default() += memory_of(&deleted.matchers);
        }
        // If a caller with an older map comes last, the next call finds another version and parses again.
        let mut parsed = self.parsed.lock();
        parsed.version = map.version();
        parsed.deletions = deletions.clone();
        parsed.reservations.clear();
        for (tenant, bytes) in bytes {
            let budget = self.budget.for_tenant(tenant);
            let mut reservation = budget.reservation();
            // An earlier version may have stored far more than the budget. That must not cause deletions of other
            // tenants to be rejected.
            reservation.force(bytes.min(budget.bytes_max().unwrap_or(usize::MAX)));
            parsed.reservations.push(reservation);
        }
        drop(parsed);
        deletions
    }

    /// Reserves the memory of a new deletion beside those in force. The caller holds it until the map has the deletion.
    pub fn reserve(&self, request: &DeletionRequest) -> Result<Reservation, RequestError> {
        let bytes = request.memory()?;
        self.current();
        Ok(self.budget.for_tenant(&request.tenant).reserve(bytes)?)
    }
}

fn memory_of(matchers: &[Matcher]) -> usize {
    size_of::<DeletedRange>() + matchers.iter().map(Matcher::memory).sum::<usize>()
}

/// `known` are not parsed again. They are sorted by id, as those of a map.
fn parse(map: &ClusterMap, known: &[DeletedRange]) -> Vec<DeletedRange> {
    let parse = |deletion: &cluster::Deletion| {
        if let Ok(at) = known.binary_search_by_key(&deletion.id, |deleted| deleted.id) {
            return Some(known[at].clone());
        }
        DeletedRange::parse(deletion)
    };
    map.deletions().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;

    fn matchers(selector: &str) -> Vec<Matcher> {
        promql::parse_selector(selector).unwrap()
    }

    #[test]
    fn a_selector_reads_back() {
        for text in [r#"{a="1",b!="\"\\\n",c=~"x|y",d!~""}"#, r#"{__name__="m","ü b"="ü"}"#, "m"] {
            let parsed = matchers(text);
            assert_eq!(matchers(&selector(&parsed)), parsed, "{text}");
        }
    }

    /// A map with these deletions of the default tenant.
    fn map_with(selectors: &[String]) -> watch::Receiver<Arc<ClusterMap>> {
        use cluster::{ClusterCommand, ClusterId, Deletion, Feature, ReplicatedState};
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
        state.apply(2, &ClusterCommand::EnableFeature { feature: Feature::Compaction, seen: state.map().version() });
        for (id, selector) in (1..).zip(selectors) {
            let DeletionRequest { tenant, range, .. } = request("m");
            let deletion = Deletion { id, tenant, selector: selector.clone(), range, requested: None };
            state.apply(state.applied() + 1, &ClusterCommand::DeleteSeries(deletion));
        }
        watch::channel(Arc::new(ClusterMap::clone(state.map()))).1
    }

    fn request(selector: &str) -> DeletionRequest {
        let range = TimeRange::new(TimestampMs(0), TimestampMs(1));
        DeletionRequest { tenant: TenantId::anonymous(), matchers: matchers(selector), range }
    }

    #[test]
    fn a_stored_deletion_beyond_all_limits_hides_its_samples_and_leaves_no_room_for_new_ones() {
        let selector = format!("{{{}}}", r#"a=~"\\pL{100}","#.repeat(100));
        let budget = Budget::new(limits::MemoryPurpose::Deletions, 16 << 20);
        let deletions = Deletions::within(map_with(&[selector]), budget.clone());
        assert!(matches!(deletions.reserve(&request("m")), Err(RequestError::Memory(_))));
        assert_eq!(deletions.current().len(), 1);
        drop(deletions);
        let deletions = Deletions::within(map_with(&[r#"{a=~"\\pL{100}"}"#.to_owned()]), budget);
        let has = |value: &str| deletions.current()[0].matches(&Labels::from_pairs([("a", value)]).unwrap());
        assert!(has(&"x".repeat(100)) && !has("x"));
    }

    #[test]
    fn stored_deletions_beyond_the_budget_leave_room_for_other_tenants() {
        let selector = format!("{{{}}}", r#"a=~"\\pL{100}","#.repeat(100));
        let budget = Budget::new(limits::MemoryPurpose::Deletions, 16 << 20);
        budget.memory().share_among(limits::Sharing::new(|| true));
        let deletions = Deletions::within(map_with(&[selector]), budget);
        assert!(deletions.reserve(&request("m")).is_err());
        assert!(deletions.reserve(&DeletionRequest { tenant: TenantId::new("b").unwrap(), ..request("m") }).is_ok());
    }

    #[test]
    fn a_new_deletion_needs_small_patterns_and_room() {
        let deletions = Deletions::within(map_with(&[]), Budget::new(limits::MemoryPurpose::Deletions, 3 << 20));
        let reserve = |selector| deletions.reserve(&request(selector));
        assert!(matches!(reserve(r#"{a=~"\\pL{100}"}"#), Err(RequestError::PatternsTooLarge)));
        let _held = reserve(r#"{a=~".{1000}"}"#).unwrap();
        assert!(matches!(reserve(r#"{a=~".{1000}"}"#), Err(RequestError::Memory(_))));
        assert!(reserve(r#"m{a=~"\\pL+-[0-9a-f]{8}-.*",b!~"x|y"}"#).is_ok());
    }

    #[test]
    fn many_deletions_and_many_matchers_take_linear_time() {
        let DeletionRequest { tenant, matchers, range } = request(r#"m{n="1"}"#);
        let deleted = DeletedRange { id: 1, tenant, matchers: matchers.into(), range, requested: None };
        assert!(harness::takes_linear_time(4000, |count| {
            let of_query = vec![Matcher::equal("a", ""); count];
            assert!((0..count).all(|_| deleted.may_match(&deleted.tenant, range, &of_query)));
        }));
    }

    #[test]
    fn queries_for_other_series_are_not_filtered() {
        let range = |mint, maxt| TimeRange::new(TimestampMs(mint), TimestampMs(maxt));
        let tenant = TenantId::anonymous();
        let deleted = DeletedRange {
            id: 1,
            tenant: tenant.clone(),
            matchers: matchers(r#"m{a=~"x.*"}"#).into(),
            range: range(10, 20),
            requested: None,
        };
        for (selector, expected) in [
            ("m", true),
            ("n", false),
            (r#"{a="x1"}"#, true),
            (r#"{a="y"}"#, false),
            (r#"{a!="x1"}"#, true),
            (r#"{__name__=~"n.*"}"#, false),
        ] {
            assert_eq!(deleted.may_match(&tenant, range(0, 11), &matchers(selector)), expected, "{selector}");
        }
        assert!(!deleted.may_match(&tenant, range(20, 30), &matchers("m")));
        assert!(!deleted.may_match(&TenantId::new("other").unwrap(), range(0, 30), &matchers("m")));
    }
}
