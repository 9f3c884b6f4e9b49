//! Decides which new series of a batch are rejected, from the replies of replicas that have no capacity for them.
//!
//! One replica may only lack a series that others have acknowledged, so its reply alone rejects nothing. And if one
//! replica has stored the batch, the others pull it anyway: they acknowledge it when it is sent again. A reply without
//! any series says that the replica waits for the decision of another one.

use std::collections::{BTreeMap, HashSet};

use cluster::Replica as ReplicaId;
use model::SeriesId;

/// Series that are removed from a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LimitedSeries {
    pub(crate) ids: HashSet<SeriesId>,
    /// The explanation of a replica.
    pub(crate) why: String,
}

/// The replies to one batch.
#[derive(Debug, Default)]
pub(super) struct LimitReplies {
    rejected: BTreeMap<ReplicaId, HashSet<SeriesId>>,
    is_stored: bool,
    /// Set once the batch is to be split.
    pub(super) decided: Option<LimitedSeries>,
}

impl LimitReplies {
    pub(super) fn on_stored(&mut self) {
        self.is_stored = true;
    }

    /// Returns whether the batch is to be split. Among any `needed` replicas, one holds each acknowledged series.
    pub(super) fn on_limited(&mut self, from: &ReplicaId, ids: &[SeriesId], why: &str, needed: usize) -> bool {
        if ids.is_empty() {
            self.rejected.remove(from);
            return false;
        }
        let mut common: HashSet<SeriesId> = ids.iter().copied().collect();
        self.rejected.insert(from.clone(), common.clone());
        common.retain(|id| self.rejected.values().all(|rejected| rejected.contains(id)));
        let is_decided = !self.is_stored && self.rejected.len() >= needed && !common.is_empty();
        self.decided = is_decided.then(|| LimitedSeries { ids: common, why: why.to_owned() });
        is_decided
    }
}

#[cfg(test)]
mod tests {
    use cluster::{Incarnation, NodeId};

    use super::*;

    /// `replies` has the rejected series of each replica in turn; `None` is a replica that has stored the batch.
    fn check(replies: &[Option<&[u128]>], expected: &[u128]) {
        let mut all = LimitReplies::default();
        for (number, reply) in replies.iter().enumerate() {
            let from = ReplicaId { node: NodeId::new(&format!("i{number}")).unwrap(), incarnation: Incarnation(1) };
            match reply {
                None => all.on_stored(),
                Some(ids) => _ = all.on_limited(&from, &Vec::from_iter(ids.iter().copied().map(SeriesId)), "full", 2),
            }
        }
        let expected: HashSet<SeriesId> = expected.iter().copied().map(SeriesId).collect();
        assert_eq!(all.decided.unwrap_or_default().ids, expected, "{replies:?}");
    }

    #[test]
    fn only_series_that_a_quorum_names_and_no_replica_has_stored_are_rejected() {
        check(&[Some(&[1, 2])], &[]);
        check(&[Some(&[1, 2]), Some(&[2, 3])], &[2]);
        check(&[Some(&[1]), Some(&[2])], &[]);
        check(&[Some(&[]), Some(&[1])], &[]);
        check(&[Some(&[]), Some(&[1]), Some(&[1])], &[1]);
        check(&[None, Some(&[1]), Some(&[1])], &[]);
    }
}
