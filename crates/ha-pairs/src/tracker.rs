//! A distributor's decisions about the requests of pairs.

mod collisions;
mod held;
mod seen;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cluster::{ClusterMap, Feature, HaPair, HaPairs, MapVersion, PairKey, PairName};
use limits::Budget;
use model::{DurationMs, TenantId, TimeRange, TimestampMs};

use crate::plan::{DedupPass, DedupPlan, SenderIndex, SenderRule};
use crate::report::{OwnerProgress, PairReport};
use crate::shared_waits::SharedWaits;
use crate::sites::{DiscardedSites, SitesReport};
use crate::survey::{RequestSurvey, SurveyedSender};
pub use collisions::LabelCollision;
use held::{HeldContent, HeldPart, HeldRequest};
use seen::{RETRY_WITHIN, SeenPair};

/// Limit of a tenant's pairs that wait for their first owner. Further ones wait without being reported.
const NEW_PAIRS_MAX: usize = HaPairs::CHANGES_MAX;
/// A pair that gets no owner is forgotten after this time without requests.
const NEW_PAIR_KEPT: DurationMs = DurationMs::secs(10);
/// How soon after a pair's first request a distributor usually knows the owner's progress.
const FIRST_REPLY_WITHIN: DurationMs = DurationMs::secs(3);
/// After a change of `cluster_label`, standbys wait for the former owners once in this time.
const RENAMING_KEPT: DurationMs = DurationMs::mins(10);
/// Maximum time for which a request is held, even if neither replica makes progress.
const HELD_FOR: DurationMs = DurationMs::hours(1);
/// The memory overhead of a held request, per sender.
const SENDER_BYTES: usize = 1024;

/// The state of HA pairs at one distributor. `R` is the type of a held request.
///
/// The distributor creates one tracker at startup and passes each new cluster map to [`Tracker::follow`].
/// [`Tracker::admit`] decides each request: write it, drop it, hold it, or make the sender retry. A background loop
/// sends [`Tracker::reports`] to the leader and passes the response to [`Tracker::on_reply`]. [`Tracker::review`] drops
/// a standby's held samples once the owner has passed them, or marks them as due after a failover. They stay held until
/// [`Tracker::on_written`]. Nothing survives a restart, so a distributor that stops sends [`Tracker::last_reports`],
/// which withdraws its held samples.
pub struct Tracker<R> {
    version: MapVersion,
    is_enabled: bool,
    pairs: Arc<HaPairs>,
    seen: HashMap<PairKey, SeenPair>,
    /// By tenant: pairs in `seen` that had no owner when they were last counted.
    new_pairs: HashMap<TenantId, usize>,
    /// By tenant: when a standby first waited for the owner of its former pair.
    renamings: HashMap<TenantId, TimestampMs>,
    shared_waits: SharedWaits,
    /// The held requests, in the order of arrival.
    held: BTreeMap<u64, HeldRequest<R>>,
    budget: Budget,
    next_id: u64,
}

/// Why a sender has to retry its request. No part of the request is written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Wait {
    #[error("HA pairs wait for the feature ha-pairs, which needs a leader, and a version that knows it on all nodes")]
    Feature,
    #[error("the HA pair {:?} is new, and the control plane has not chosen its owner yet", cluster.as_str())]
    NewPair { cluster: PairName, since: TimestampMs },
    #[error("the HA pair {:?} is changing its owner", cluster.as_str())]
    Failover { cluster: PairName },
    #[error("the HA pair {:?} has no recent samples of its owner {:?}: waiting for these or a failover", cluster.as_str(), owner.as_str())]
    OwnerBehind { cluster: PairName, owner: PairName },
    #[error("the HA pair {:?} may lack samples of its owner {:?} before these: waiting for a standby that has them", cluster.as_str(), owner.as_str())]
    Gap { cluster: PairName, owner: PairName },
    #[error("no memory is left to hold the samples of a standby until the owner of its HA pair has sent its own")]
    MemoryLimit,
}

/// A held request that has to be written. It stays held until [`Tracker::on_written`].
pub struct Due<R> {
    id: u64,
    pub tenant: TenantId,
    pub request: R,
    pub plan: DedupPlan,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PairFailover {
    pub key: PairKey,
    pub from: PairName,
    pub to: PairName,
    pub since: TimestampMs,
}

/// The decision about one sender, if its request can be held.
struct Verdict {
    rule: SenderRule,
    hold: Option<HeldContent>,
}

impl<R: Clone> Tracker<R> {
    /// Held requests count in `budget`.
    pub fn new(budget: Budget) -> Tracker<R> {
        Tracker {
            version: MapVersion::default(),
            is_enabled: false,
            pairs: Arc::default(),
            seen: HashMap::new(),
            new_pairs: HashMap::new(),
            renamings: HashMap::new(),
            shared_waits: SharedWaits::default(),
            held: BTreeMap::new(),
            budget,
            next_id: 0,
        }
    }

    pub fn held_bytes(&self) -> usize {
        self.budget.used_bytes()
    }

    /// Uses this map from now on, unless the tracker has a newer one. Returns the changes of owners.
    pub fn follow(&mut self, map: &ClusterMap) -> Vec<PairFailover> {
        if map.version() <= self.version {
            return Vec::new();
        }
        (self.version, self.is_enabled) = (map.version(), map.features().contains(Feature::HaPairs));
        let before = std::mem::replace(&mut self.pairs, map.pairs().clone());
        let changed = self.pairs.iter().filter_map(|(key, pair)| {
            let from = before.get(key).filter(|before| before.owner != pair.owner)?.owner.clone();
            Some(PairFailover { key: key.clone(), from, to: pair.owner.clone(), since: pair.since })
        });
        changed.collect()
    }

    /// Decides about a request. `request` is called if it has to be held, which takes `bytes`.
    pub fn admit(
        &mut self,
        tenant: &TenantId,
        survey: &RequestSurvey<'_>,
        bytes: usize,
        request: impl FnOnce() -> R,
    ) -> Result<DedupPlan, Wait> {
        if !self.is_enabled {
            return Err(Wait::Feature);
        }
        let now = survey.now;
        let key_of = |sender: &SurveyedSender| PairKey { tenant: tenant.clone(), cluster: sender.cluster.clone() };
        let keys: Vec<PairKey> = survey.senders.iter().map(key_of).collect();
        let senders = || keys.iter().zip(&survey.senders);
        let companions = self.find_collisions(&keys, survey);
        // All senders are observed first, because a request may have samples of both replicas.
        let progress = Vec::from_iter(senders().map(|(key, sender)| self.observe(key, sender, survey)));
        let check = |(place, (key, sender))| match self.evaluate_collided(key, companions.get(&place), sender, survey) {
            Some(verdict) => Ok(verdict),
            None => self.evaluate(key, sender, progress[place], survey),
        };
        let verdicts: Result<Vec<Verdict>, Wait> = senders().enumerate().map(check).collect();

        let bytes = bytes + SENDER_BYTES * keys.len();
        // A standby can wait, but the owner should not. So the last quarter of the budget is reserved for the owner's
        // staleness markers.
        let has_markers =
            verdicts.iter().flatten().any(|verdict| matches!(verdict.hold, Some(HeldContent::Markers { .. })));
        let spare_bytes = if has_markers { 0 } else { self.budget.bytes_max().unwrap_or(0).div_ceil(4) };
        let mut memory = self.budget.reservation();
        let has_capacity = memory.resize_leaving(bytes, spare_bytes).is_ok();
        let must_hold =
            |verdict: &Verdict| matches!(verdict.hold, Some(HeldContent::Standby { oldest_sample: Some(_), .. }));
        let verdicts = verdicts
            .and_then(|all| if has_capacity || !all.iter().any(must_hold) { Ok(all) } else { Err(Wait::MemoryLimit) });
        let verdicts = verdicts.inspect_err(|wait| senders().for_each(|sender| self.on_wait(sender, wait, now)))?;

        let mut rules = Vec::new();
        let mut parts = Vec::new();
        let mut drops = false;
        for (place, ((key, sender), Verdict { mut rule, hold })) in senders().zip(verdicts).enumerate() {
            if let Some((pair, seen)) = self.pairs.get(key).zip(self.seen.get_mut(key)) {
                seen.sites.record(&sender.sites, &sender.replica, &pair.owner, now);
            }
            let key = companions.get(&place).unwrap_or(key);
            match (hold, &mut rule) {
                (Some(content), _) if has_capacity => {
                    parts.push(HeldPart { place, key: key.clone(), replica: sender.replica.clone(), content });
                }
                (Some(HeldContent::Markers { newest, .. }), SenderRule::Keep { newest_marker, .. }) => {
                    *newest_marker = TimestampMs::MAX;
                    self.seen.get_mut(key).into_iter().for_each(|seen| seen.on_markers_stored(&sender.replica, newest));
                }
                _ => {}
            }
            drops |= rule != SenderRule::PairLimit && !keeps_all(&rule, sender);
            rules.push(rule);
        }
        let senders = SenderIndex::from_survey(survey);
        if !parts.is_empty() {
            let senders = senders.clone();
            let sender_count = rules.len();
            self.held.insert(
                self.next_id,
                HeldRequest { request: request(), _memory: memory, arrived: now, senders, sender_count, parts },
            );
            self.next_id += 1;
        }
        let RequestSurvey { accepted, counts, has_others, .. } = *survey;
        Ok(DedupPlan { senders, rules, pass: DedupPass::First { accepted, counts, has_others, drops } })
    }

    /// Returns the progress of the sender's samples. `None` if they have to wait after a gap.
    fn observe(&mut self, key: &PairKey, sender: &SurveyedSender, survey: &RequestSurvey<'_>) -> Option<TimestampMs> {
        if self.pairs.get(key).is_none() && self.awaits_former_owner(&key.tenant, sender, survey) {
            return Some(TimestampMs::MIN);
        }
        let pair = self.pairs.get(key);
        let timeout = survey.settings.timeout;
        if pair.is_none() && !self.seen.contains_key(key) {
            let new_pairs = self.new_pairs.entry(key.tenant.clone()).or_default();
            if *new_pairs >= NEW_PAIRS_MAX || sender.oldest_sample().is_none() || !self.pairs.has_capacity(&key.tenant)
            {
                return Some(TimestampMs::MIN);
            }
            *new_pairs += 1;
        }
        let seen = self.seen.entry(key.clone()).or_insert_with(|| SeenPair::new(timeout, survey.now));
        seen.timeout = timeout;
        let Some((pair, oldest)) = pair.zip(sender.oldest_sample()).filter(|_| seen.collision.is_none()) else {
            return seen.observe(sender, pair, None, survey.now);
        };
        let owner_progress = seen.progress_of(&pair.owner);
        let shared = self.shared_waits.find(&key.tenant, &(owner_progress..oldest));
        let progress = seen.observe(sender, Some(pair), shared, survey.now);
        let is_ahead = |progress| sender.replica != pair.owner && progress > owner_progress + timeout;
        let waits = progress.is_none_or(is_ahead);
        // Every pair waits for the leader's first reply. That does not show that a queue is blocked.
        let is_first_contact = survey.now - seen.first_request < FIRST_REPLY_WITHIN;
        if waits && (!is_first_contact || shared.is_none_or(|shared| shared.has_blocked(timeout))) {
            let until = progress.unwrap_or(oldest.min(survey.now));
            self.shared_waits.join(&key.tenant, owner_progress..until, survey.now);
        }
        progress
    }

    /// When `cluster_label` becomes a list, the former owner gets a timeout to claim the new pair. With another owner,
    /// distributors with the old and the new setting would each drop the replica that the others store.
    fn awaits_former_owner(&mut self, tenant: &TenantId, sender: &SurveyedSender, survey: &RequestSurvey<'_>) -> bool {
        let pair_of = |name: &PairName| self.pairs.get(&PairKey { tenant: tenant.clone(), cluster: name.clone() });
        if sender.former_pairs.iter().find_map(pair_of).is_none_or(|former| former.owner == sender.replica) {
            return false;
        }
        let began = *self.renamings.entry(tenant.clone()).or_insert(survey.now);
        (survey.now - began).0.abs() < survey.settings.timeout.0
    }

    fn evaluate(
        &self,
        key: &PairKey,
        sender: &SurveyedSender,
        progress: Option<TimestampMs>,
        survey: &RequestSurvey<'_>,
    ) -> Result<Verdict, Wait> {
        let seen = self.seen.get(key);
        let cluster = || key.cluster.clone();
        let Some((pair, seen)) = self.pairs.get(key).zip(seen) else {
            return match sender.oldest_sample() {
                None => Ok(Verdict { rule: keep(Vec::new(), sender), hold: None }),
                Some(_) if !self.pairs.has_capacity(&key.tenant) => {
                    Ok(Verdict { rule: SenderRule::PairLimit, hold: None })
                }
                Some(_) => {
                    let since = seen.map_or(TimestampMs::MIN, |seen| seen.first_request);
                    Err(Wait::NewPair { cluster: cluster(), since })
                }
            };
        };
        // The rule has all of the sender's ranges, because the zero at the start time of a series is older than its samples.
        let is_owner = pair.owner == sender.replica;
        let ranges: Vec<_> = pair.ranges_of(&sender.replica).collect();
        let owns_any = ranges.iter().any(|range| sender.all.overlaps(range));
        let mut verdict = Verdict { rule: keep(if owns_any { ranges } else { Vec::new() }, sender), hold: None };
        if sender.all.count == 0 || sender.all.newest < pair.since {
            return Ok(verdict);
        }
        if pair.paused.is_some() {
            return Err(Wait::Failover { cluster: cluster() });
        }
        let progress = progress.ok_or_else(|| Wait::Gap { cluster: cluster(), owner: pair.owner.clone() })?;
        let owner_progress = seen.progress_of(&pair.owner);
        if is_owner {
            let after = owner_progress.max(pair.since - DurationMs(1));
            let newest = sender.markers.newest;
            if let SenderRule::Keep { newest_marker, .. } = &mut verdict.rule
                && newest.min(survey.now) > after
            {
                *newest_marker = after;
                verdict.hold = Some(HeldContent::Markers { after, newest });
            }
        } else if progress > owner_progress + survey.settings.timeout {
            return Err(Wait::OwnerBehind { cluster: cluster(), owner: pair.owner.clone() });
        } else if sender.all.newest.min(survey.now) > owner_progress {
            verdict.hold = Some(HeldContent::Standby { times: sender.all, oldest_sample: sender.oldest_sample() });
        }
        Ok(verdict)
    }

    fn on_wait(&mut self, (key, sender): (&PairKey, &SurveyedSender), wait: &Wait, now: TimestampMs) {
        let standby_of = self.pairs.get(key).filter(|pair| pair.owner != sender.replica);
        let (Some(pair), Some(seen), Some(oldest)) = (standby_of, self.seen.get_mut(key), sender.oldest_sample())
        else {
            return;
        };
        let owner_progress = seen.progress_of(&pair.owner);
        if let Some(replica) = seen.replica(&sender.replica) {
            replica.on_wait(oldest, owner_progress, *wait == Wait::MemoryLimit, now);
        }
    }

    /// The reports for the leader: pairs with new requests, pairs with held requests, and paused pairs.
    ///
    /// Pairs with a standby in sync get an empty report periodically. Without its reply, requests of the owner that
    /// went to other distributors would look like a gap.
    pub fn reports(&mut self, now: TimestampMs) -> Vec<PairReport> {
        self.forget_pairs(now);
        self.shared_waits.expire(RETRY_WITHIN, now);
        self.renamings.retain(|_, began| now - *began < RENAMING_KEPT);
        let mut held: HashMap<&PairKey, HashMap<&PairName, (TimestampMs, TimestampMs)>> = HashMap::new();
        for part in self.held.values().flat_map(|held| &held.parts) {
            let of_pair = held.entry(&part.key).or_default();
            let known = self.pairs.get(&part.key).zip(self.seen.get(&part.key));
            let owner_progress = known.map_or(TimestampMs::MIN, |(pair, seen)| seen.progress_of(&pair.owner));
            // A pause keeps requests that the owner has passed. They would hide a gap before the standby's next ones.
            if let HeldContent::Standby { oldest_sample: Some(oldest), times } = part.content
                && times.newest > owner_progress
            {
                let known = of_pair.entry(&part.replica).or_insert((oldest, times.newest));
                *known = (oldest.min(known.0), times.newest.max(known.1));
            }
        }
        let mut reports = Vec::new();
        for (key, seen) in &mut self.seen {
            let pair = self.pairs.get(key);
            let held = held.get(key);
            let paused = pair.and_then(|pair| pair.paused);
            if std::mem::take(&mut seen.is_unreported) || held.is_some() || paused.is_some() || pair.is_none() {
                let owner_progress = pair.map_or(TimestampMs::MIN, |pair| seen.progress_of(&pair.owner));
                let replicas = seen.replicas.iter().map(|one| {
                    let after_gap = pair.filter(|pair| pair.owner == one.name).and_then(|pair| seen.gap_until(pair));
                    let (oldest, newest) = held.and_then(|held| held.get(&one.name)).copied().unzip();
                    one.report(owner_progress, after_gap.or(oldest), newest, now)
                });
                reports.push(PairReport {
                    key: key.clone(),
                    timeout: seen.timeout,
                    paused,
                    replicas: replicas.collect(),
                    sites: seen.sites.take_report(now),
                });
                seen.last_report = now;
            } else if pair.is_some_and(HaPair::has_standby_in_sync)
                && !(0..seen.timeout.0 / 4).contains(&(now - seen.last_report).0)
            {
                reports.push(empty_report(key, paused));
                seen.last_report = now;
            }
        }
        let unseen = self.pairs.iter().filter(|(key, pair)| pair.paused.is_some() && !self.seen.contains_key(key));
        reports.extend(unseen.map(|(key, pair)| empty_report(key, pair.paused)));
        reports
    }

    /// The reports of a distributor that stops. They cover all pairs, because its previous report may have been
    /// cancelled. Its held requests are lost, so the standby must not take over with them.
    pub fn last_reports(&mut self, now: TimestampMs) -> Vec<PairReport> {
        self.held.clear();
        self.seen.values_mut().for_each(|seen| seen.is_unreported = true);
        self.reports(now)
    }

    fn forget_pairs(&mut self, now: TimestampMs) {
        self.new_pairs.clear();
        self.seen.retain(|key, seen| {
            let is_new = self.pairs.get(key).is_none();
            if is_new && now - seen.last_request < NEW_PAIR_KEPT {
                *self.new_pairs.entry(key.tenant.clone()).or_default() += 1;
                return true;
            }
            !is_new
        });
    }

    /// Returns the pairs that discard sites which this distributor has seen.
    pub fn on_reply(&mut self, reply: Vec<OwnerProgress>) -> Vec<DiscardedSites> {
        let mut discarded = Vec::new();
        for OwnerProgress { key, owner, progress, discarded_sites, has_up } in reply {
            if let Some((pair, seen)) = self.pairs.get(&key).zip(self.seen.get_mut(&key)) {
                seen.on_reply(pair, owner.clone(), progress);
                seen.record_up(has_up);
                let sites = seen.sites.names(&discarded_sites);
                if !sites.is_empty() {
                    discarded.push(DiscardedSites { key, owner, sites });
                }
            }
        }
        discarded
    }

    /// Drops the held requests that are not needed any more. To be called about once a second.
    pub fn review(&mut self, now: TimestampMs) {
        self.held.retain(|_, HeldRequest { parts, arrived, .. }| {
            parts.retain_mut(|part| match (self.pairs.get(&part.key), self.seen.get_mut(&part.key)) {
                (Some(pair), Some(seen)) => now - *arrived < HELD_FOR && part.review(pair, seen, *arrived, now),
                _ => false,
            });
            !parts.is_empty()
        });
    }

    /// The held requests that [`Tracker::review`] has found due, oldest first.
    pub fn due(&self) -> Vec<Due<R>> {
        let due = self.held.iter().filter_map(|(id, held)| {
            let plan = held.plan()?;
            let tenant = held.parts.first()?.key.tenant.clone();
            Some(Due { id: *id, tenant, request: held.request.clone(), plan })
        });
        due.collect()
    }

    pub fn on_written(&mut self, due: &Due<R>) {
        if let Some(held) = self.held.get_mut(&due.id) {
            held.parts.retain(|part| due.plan.rules[part.place] == SenderRule::Drop);
        }
    }
}

fn empty_report(key: &PairKey, paused: Option<MapVersion>) -> PairReport {
    PairReport {
        key: key.clone(),
        timeout: DurationMs::ZERO,
        paused,
        replicas: Vec::new(),
        sites: SitesReport::default(),
    }
}

/// Keeps these ranges. Without any, the sender's series reach the writer only if it has samples to reject.
fn keep(ranges: Vec<TimeRange>, sender: &SurveyedSender) -> SenderRule {
    if ranges.is_empty() && !sender.has_untimely {
        return SenderRule::Drop;
    }
    SenderRule::Keep { ranges, newest_marker: TimestampMs::MAX, all_values: false }
}

fn keeps_all(rule: &SenderRule, sender: &SurveyedSender) -> bool {
    let SenderRule::Keep { ranges, newest_marker, .. } = rule else { return sender.all.count == 0 };
    let has_all = |range: &TimeRange| range.contains(sender.all.oldest) && range.contains(sender.all.newest);
    sender.all.count == 0 || (ranges.iter().any(has_all) && sender.markers.newest <= *newest_marker)
}
