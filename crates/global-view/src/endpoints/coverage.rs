//! Decides whether one endpoint has the data of another.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use model::{DurationMs, Labels, Matcher, TimeRange};
use tokio::time::Instant;

use super::endpoint::{Endpoint, EndpointScope};

/// Maximum number of target changes that are remembered for an endpoint.
const CHANGES_MAX: usize = 64;
/// Replicas take their first samples up to a scrape interval apart. This is Prometheus' default.
const START_DIFFERENCE_MAX: DurationMs = DurationMs::mins(1);

/// The endpoints of an entry with `max_missing`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Ring {
    /// The name of the entry.
    pub(crate) name: String,
    pub(crate) missing_max: usize,
}

/// The `up` series that an endpoint has had. They distinguish a replica from a shard, which external labels cannot.
#[derive(Default)]
pub(crate) struct TargetHistory {
    /// The hash of the endpoint's last response, and when that arrived. `None` if it had no series.
    last: Option<(u64, Instant)>,
    /// Earlier hashes, each with the time at which another replaced it.
    earlier: VecDeque<(u64, Instant)>,
    /// The addresses of endpoints that were found to have had `last`, too. So they count as its twins however long this
    /// endpoint is down.
    twins: BTreeSet<String>,
}

impl TargetHistory {
    /// Records the endpoint's current `up` series, which must have no replica labels.
    pub(crate) fn note(&mut self, series: impl Iterator<Item = Labels>) {
        let series: BTreeSet<Labels> = series.collect();
        let mut hasher = DefaultHasher::new();
        series.iter().for_each(|labels| labels.as_packed().hash(&mut hasher));
        let hash = hasher.finish();
        let now = Instant::now();
        if let Some((before, _)) = self.last.filter(|(before, _)| *before != hash) {
            self.earlier.push_front((before, now));
            self.earlier.truncate(CHANGES_MAX);
        }
        self.last = (!series.is_empty()).then_some((hash, now));
        self.twins.clear();
    }

    fn has_had(&self, hash: u64, since: Instant) -> bool {
        self.last.is_some_and(|(last, _)| last == hash)
            || self.earlier.iter().any(|(earlier, until)| *earlier == hash && since < *until)
    }
}

/// The responses to a request, as far as they decide whether a failure loses data.
pub(crate) struct Coverage<'a> {
    /// The endpoints that have responded without a warning. `incomplete` has all others that were queried.
    pub(crate) complete: Vec<Arc<Endpoint>>,
    pub(crate) incomplete: Vec<Arc<Endpoint>>,
    pub(crate) range: TimeRange,
    pub(crate) matchers: &'a [Matcher],
    pub(crate) replica_labels: &'a [String],
}

impl Coverage<'_> {
    /// An endpoint that has responded, and is known to hold the data of `failed`.
    pub(crate) fn substitute(&self, failed: &Endpoint) -> Option<&Arc<Endpoint>> {
        let missing_count = self.incomplete.iter().filter(|other| other.ring == failed.ring).count();
        let ring = failed.ring.as_ref().filter(|ring| missing_count <= ring.missing_max);
        let scope = failed.announced();
        self.complete.iter().find(|other| {
            let is_in_ring = ring.is_some() && other.ring.as_ref() == ring;
            let Some(other_scope) = other.announced() else { return false };
            // In a ring, equal targets say nothing about the other writes.
            let has_data = || if failed.ring.is_some() { is_in_ring } else { are_twins(other, failed) };
            match &scope {
                Some(scope) => self.covers(&other_scope, scope) && has_data(),
                None => is_in_ring && has_time(&other_scope, self.range),
            }
        })
    }

    /// Whether `other` has the time of `failed`, and its labels apart from replica labels.
    fn covers(&self, other: &EndpointScope, failed: &EndpointScope) -> bool {
        let mint = self.range.mint.max(failed.range.mint + START_DIFFERENCE_MAX);
        let maxt = self.range.maxt.min(failed.range.maxt);
        let has_labels = |labels: &Labels| {
            let common = labels.without(self.replica_labels);
            other.matching_sets(self.matchers).any(|set| set.without(self.replica_labels) == common)
        };
        has_time(other, TimeRange { mint, maxt }) && failed.matching_sets(self.matchers).all(has_labels)
    }
}

fn has_time(scope: &EndpointScope, range: TimeRange) -> bool {
    scope.range.mint <= range.mint && range.maxt <= scope.range.maxt
}

/// Whether two endpoints differ in a replica label, and had the same targets when both last responded.
fn are_twins(other: &Endpoint, failed: &Endpoint) -> bool {
    // Store gateways with the same labels share the blocks of a bucket, and some of their series.
    let differ =
        |a: Arc<EndpointScope>, b: Arc<EndpointScope>| a.label_sets.iter().all(|set| !b.label_sets.contains(set));
    if !other.announced().zip(failed.announced()).is_some_and(|(a, b)| differ(a, b)) {
        return false;
    }
    if failed.targets.lock().twins.contains(&other.address) {
        return true;
    }
    let Some((hash, at)) = failed.targets.lock().last else { return false };
    let has_had = other.targets.lock().has_had(hash, at);
    if has_had {
        failed.targets.lock().twins.insert(other.address.clone());
    }
    has_had
}

/// Whether `other` has taken the place of an endpoint that discovery has dropped.
pub(crate) fn replaces(other: &Endpoint, dropped: &Endpoint, is_same_source: bool) -> bool {
    let state = other.state();
    let Some((announced, _)) = state.announced.as_ref().filter(|_| state.failure().is_none()) else { return false };
    if dropped.group.is_some() && dropped.group == other.group {
        return true;
    }
    let Some(before) = dropped.announced() else { return false };
    // Store gateways that share the blocks of a bucket announce the same labels, and some endpoints announce none.
    let is_successor = is_same_source && dropped.state().dropped.is_some_and(|at| other.discovered >= at);
    let is_alike = before.component == announced.component && before.label_sets == announced.label_sets;
    is_alike && (is_successor || !before.label_sets.is_empty() && announced.component != "store")
}
