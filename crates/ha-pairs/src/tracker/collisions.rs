//! Label collisions: a metric has its own value of a cluster label, which Prometheus keeps over the external label.
//!
//! Each such value becomes a pair. It sends no `up`, and arrives in the requests of the real pair, its *companion*.
//! Several sites may share it, so its owner says nothing about any of them. The tracker therefore stores the values of
//! all its replicas. Staleness markers and recorded series must come from one replica, and follow the companion's owner.

use std::collections::{BTreeMap, HashMap};

use cluster::{PairKey, PairName};
use model::{DurationMs, TenantId, TimestampMs};

use super::seen::SeenPair;
use super::{Tracker, Verdict};
use crate::plan::SenderRule;
use crate::survey::{RequestSurvey, SurveyedSender};

/// A collision lasts for this long after its last shared request.
const REPORTED_FOR: DurationMs = DurationMs::mins(3);

/// The pairs of a tenant that send no `up`, and share requests with a pair that does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelCollision {
    pub tenant: TenantId,
    /// The cluster label in which they differ from that pair.
    pub label: String,
    /// The first of the colliding pairs by name.
    pub pair: PairName,
    /// The pair whose requests it shares.
    pub companion: PairName,
    pub pair_count: usize,
}

/// The state of a pair with a label collision.
pub(super) struct Collision {
    companion: PairName,
    label: String,
    last_shared: TimestampMs,
}

impl<R: Clone> Tracker<R> {
    /// The recent collisions, by tenant and label.
    pub fn label_collisions(&self, now: TimestampMs) -> Vec<LabelCollision> {
        let mut all = BTreeMap::<(&TenantId, &str), Vec<(&PairName, &PairName)>>::new();
        for (key, seen) in &self.seen {
            if let Some(collision) = seen.collision.as_ref().filter(|one| now - one.last_shared < REPORTED_FOR) {
                all.entry((&key.tenant, &collision.label)).or_default().push((&key.cluster, &collision.companion));
            }
        }
        let summaries = all.into_iter().filter_map(|((tenant, label), pairs)| {
            let (pair, companion) = *pairs.iter().min()?;
            Some(LabelCollision {
                tenant: tenant.clone(),
                label: label.to_owned(),
                pair: pair.clone(),
                companion: companion.clone(),
                pair_count: pairs.len(),
            })
        });
        summaries.collect()
    }

    /// Records the collisions of a request. `keys` are those of its senders. Returns the companions that the request
    /// has, by the index of the colliding sender.
    pub(super) fn find_collisions(&mut self, keys: &[PairKey], survey: &RequestSurvey<'_>) -> HashMap<usize, PairKey> {
        let mut found = HashMap::new();
        let senders = || keys.iter().zip(&survey.senders);
        let mut without_up = Vec::new();
        for (place, (key, sender)) in senders().enumerate() {
            let Some(seen) = self.seen.get_mut(key) else { continue };
            seen.collision.take_if(|one| survey.now - one.last_shared >= REPORTED_FOR);
            seen.record_up((!sender.sites.is_empty()).then_some(true));
            if seen.has_up == Some(false) {
                without_up.push((place, key, sender));
            }
        }
        if without_up.is_empty() {
            return found;
        }
        // A metric keeps the replica label of its sender.
        let with_up = senders().filter(|(key, _)| self.seen.get(*key).is_some_and(|seen| seen.has_up == Some(true)));
        let companions: HashMap<_, _> = with_up.map(|(_, sender)| (&sender.replica, sender)).collect();
        for (place, key, sender) in without_up {
            let Some((seen, companion)) = self.seen.get_mut(key).zip(companions.get(&sender.replica)) else { continue };
            let mut values = sender.value_hashes.iter().zip(&companion.value_hashes);
            let Some(differing) = values.position(|(own, other)| own != other) else { continue };
            seen.collision = Some(Collision {
                companion: companion.cluster.clone(),
                label: survey.settings.cluster_labels[differing].clone(),
                last_shared: survey.now,
            });
            found.insert(place, PairKey { tenant: key.tenant.clone(), cluster: companion.cluster.clone() });
        }
        found
    }

    /// The decision about a sender that has a collision. It never waits. `companion` is the one in this request.
    pub(super) fn evaluate_collided(
        &self,
        key: &PairKey,
        companion: Option<&PairKey>,
        sender: &SurveyedSender,
        survey: &RequestSurvey<'_>,
    ) -> Option<Verdict> {
        let collision = self.seen.get(key)?.collision.as_ref()?;
        let as_companion = companion.and_then(|key| self.evaluate(key, sender, Some(TimestampMs::MIN), survey).ok());
        if let Some(Verdict { rule: SenderRule::Keep { ranges, newest_marker, .. }, hold }) = as_companion {
            return Some(Verdict { rule: SenderRule::Keep { ranges, newest_marker, all_values: true }, hold });
        }
        // The last companion may be another site, so nothing is held for it.
        let last = PairKey { tenant: key.tenant.clone(), cluster: collision.companion.clone() };
        let ranges = self.pairs.get(&last).into_iter().flat_map(|pair| pair.ranges_of(&sender.replica)).collect();
        let rule = SenderRule::Keep { ranges, newest_marker: TimestampMs::MAX, all_values: true };
        Some(Verdict { rule, hold: as_companion.and_then(|verdict| verdict.hold) })
    }
}

impl SeenPair {
    /// `has_up` is as in [`crate::OwnerProgress`]. One `up` outweighs all reports of none.
    pub(super) fn record_up(&mut self, has_up: Option<bool>) {
        self.has_up = self.has_up.max(has_up);
        if self.has_up == Some(true) {
            self.collision = None;
        }
    }
}
