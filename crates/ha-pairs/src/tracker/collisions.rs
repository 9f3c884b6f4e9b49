//! Label collisions: a metric has its own value of a cluster label, which Prometheus keeps over the external label.
//!
//! Each such value becomes a pair. It sends no `up`, and arrives in the requests of the real pair, its *companion*. It
//! often has a single target, so its progress jumps by a scrape interval, which looks like a gap or a failed owner. A 503
//! would delay the whole site. So the tracker holds the samples of its standby instead, and leaves the detection of gaps to the companion.
//!
//! A site that drops `up` and sends through a relay looks the same. So these pairs still fail over on their own.

use std::collections::{BTreeMap, HashMap, HashSet};

use cluster::{HaPair, PairKey, PairName};
use model::{DurationMs, TenantId, TimestampMs};

use super::Tracker;
use super::seen::SeenPair;
use crate::survey::RequestSurvey;

/// The tracker holds samples instead of returning 503 for a timeout plus this margin, which a failover does not exceed.
/// Without a leader, they are safer at the sender.
const HOLD_MARGIN: DurationMs = DurationMs::mins(1);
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
    /// Since when the pair is paused, or has a standby that is over a timeout ahead.
    pub(super) holds_since: Option<TimestampMs>,
}

impl<R> Tracker<R> {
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

    /// Records the collisions of a request. `keys` are those of its senders.
    pub(super) fn find_collisions(&mut self, keys: &[PairKey], survey: &RequestSurvey<'_>) {
        let senders = || keys.iter().zip(&survey.senders);
        let mut without_up = Vec::new();
        for (key, sender) in senders() {
            let Some(seen) = self.seen.get_mut(key) else { continue };
            seen.collision.take_if(|one| one.holds_since.is_none() && survey.now - one.last_shared >= REPORTED_FOR);
            seen.record_up((!sender.sites.is_empty()).then_some(true));
            if seen.has_up == Some(false) {
                without_up.push((key, sender));
            }
        }
        if without_up.is_empty() {
            return;
        }
        // A metric keeps the replica label of its sender.
        let with_up = senders().filter(|(key, _)| self.seen.get(*key).is_some_and(|seen| seen.has_up == Some(true)));
        let companions: HashMap<_, _> = with_up.map(|(_, sender)| (&sender.replica, sender)).collect();
        for (key, sender) in without_up {
            let Some((seen, companion)) = self.seen.get_mut(key).zip(companions.get(&sender.replica)) else { continue };
            let mut values = sender.value_hashes.iter().zip(&companion.value_hashes);
            let Some(differing) = values.position(|(own, other)| own != other) else { continue };
            seen.collision = Some(Collision {
                companion: companion.cluster.clone(),
                label: survey.settings.cluster_labels[differing].clone(),
                last_shared: survey.now,
                holds_since: seen.collision.as_ref().and_then(|known| known.holds_since),
            });
        }
    }

    /// Ends the holds that have nothing left to write. A distributor without requests of a pair may not learn its progress.
    pub(super) fn end_holds(&mut self) {
        let mut held: Option<HashSet<&PairKey>> = None;
        for (key, seen) in &mut self.seen {
            let Some(collision) = seen.collision.as_mut().filter(|one| one.holds_since.is_some()) else { continue };
            let parts = self.held.values().flat_map(|request| &request.parts);
            if !held.get_or_insert_with(|| parts.map(|part| &part.key).collect()).contains(key) {
                collision.holds_since = None;
            }
        }
    }

    pub(super) fn has_collision(&self, key: &PairKey) -> bool {
        self.seen.get(key).is_some_and(|seen| seen.collision.is_some())
    }

    /// The progress of the owner of a pair's companion.
    pub(super) fn companion_progress(&self, key: &PairKey) -> Option<TimestampMs> {
        let cluster = self.seen.get(key)?.collision.as_ref()?.companion.clone();
        let companion = PairKey { tenant: key.tenant.clone(), cluster };
        Some(self.seen.get(&companion)?.progress_of(&self.pairs.get(&companion)?.owner))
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

    /// Starts or ends the time in which samples are held instead of a 503.
    pub(super) fn update_hold(&mut self, pair: &HaPair, now: TimestampMs) {
        let is_needed = self.collision.is_some() && (pair.paused.is_some() || self.has_standby_ahead(pair));
        if let Some(collision) = &mut self.collision {
            collision.holds_since = is_needed.then(|| collision.holds_since.unwrap_or(now));
        }
    }

    /// Whether samples are held where a pause, or an owner that is behind, would let their sender wait.
    pub(super) fn holds_instead_of_waiting(&self, now: TimestampMs) -> bool {
        let since = self.collision.as_ref().and_then(|collision| collision.holds_since);
        // The clock may have been set back.
        since.is_some_and(|since| (now - since).0.abs() < self.timeout.0 + HOLD_MARGIN.0)
    }
}
