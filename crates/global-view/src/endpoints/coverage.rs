//! When one endpoint has the data of another.

use model::{Labels, Matcher, TimeRange};

use crate::endpoint::{Endpoint, EndpointScope};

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

/// Whether `other` is a replica of `failed` for a selector, and has all of its time there.
pub(crate) fn is_replica(
    other: &EndpointScope,
    failed: &EndpointScope,
    range: TimeRange,
    matchers: &[Matcher],
    replica_labels: &[String],
) -> bool {
    let mint = range.mint.max(failed.range.mint);
    let maxt = range.maxt.min(failed.range.maxt);
    let has_replica = |labels: &Labels| {
        let common = labels.without(replica_labels);
        // With the same labels, it may have another shard of the data.
        !other.label_sets.contains(labels)
            && other.matching_sets(matchers).any(|set| set.without(replica_labels) == common)
    };
    let has_time = other.range.mint <= mint && maxt <= other.range.maxt;
    has_time && !failed.label_sets.is_empty() && failed.matching_sets(matchers).all(has_replica)
}
