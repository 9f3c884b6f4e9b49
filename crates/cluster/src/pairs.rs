//! Which replica owns each HA pair, by the time of samples. Belongs to [`crate::Feature::HaPairs`].
//!
//! The crate `ha-pairs` decides about changes, and applies the owners to samples.

mod codec;

use std::collections::BTreeMap;
use std::fmt;

use model::{TenantId, TimeRange, TimestampMs};
use xxhash_rust::xxh3::xxh3_64;

use crate::MapVersion;
use crate::identity::name;
pub(crate) use codec::{get_changes, put_changes};

name!(
    /// The value of the label that names a pair or one of its replicas: at most 128 bytes.
    PairName,
    128,
    |_| true
);

/// Identifies a pair.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PairKey {
    pub tenant: TenantId,
    pub cluster: PairName,
}

/// The pairs of all tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HaPairs {
    pairs: BTreeMap<PairKey, HaPair>,
    /// Number of pairs of each tenant that has any.
    counts: BTreeMap<TenantId, usize>,
}

/// The owners of a pair. Their time ranges do not overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HaPair {
    pub owner: PairName,
    /// First timestamp of the owner. [`TimestampMs::MIN`] until the first failover.
    pub since: TimestampMs,
    /// The time of the samples with which the pair was added.
    pub added: TimestampMs,
    /// The version of the map that began a failover, until the failover ends. Meanwhile distributors accept no new
    /// samples of the pair, and report what they have accepted.
    pub paused: Option<MapVersion>,
    /// Earlier owners, oldest first.
    past: Vec<PastOwner>,
    /// The hash of the standby that is in sync: it keeps up with the owner, so the owner waits for it after a gap.
    in_sync: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PastOwner {
    /// Hash of the replica's name, which keeps the map smaller than the name would.
    name_hash: u64,
    range: TimeRange,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PairChange {
    pub key: PairKey,
    pub step: PairStep,
}

/// A step that does not fit the state of its pair has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PairStep {
    /// Adds the pair. Its first owner owns all timestamps.
    Add {
        owner: PairName,
        at: TimestampMs,
    },
    /// Begins a failover.
    Pause,
    /// Ends the failover that began at this version. The owner stays.
    Resume {
        paused: MapVersion,
    },
    /// Ends the pause with a new owner. Samples of all replicas from `until` to `since` are dropped.
    Replace {
        paused: MapVersion,
        until: TimestampMs,
        owner: PairName,
        since: TimestampMs,
    },
    Forget,
    /// This standby keeps up with the owner.
    InSync {
        standby: PairName,
    },
    /// The owner waits for no standby.
    OutOfSync,
}

impl HaPairs {
    /// Maximum number of pairs. Bounds the size of the map, which every node holds and receives again after each
    /// change.
    pub const PAIRS_MAX: usize = 2000;
    /// Maximum number of changes in a command.
    pub const CHANGES_MAX: usize = 128;
    /// Maximum number of earlier owners of a pair. Samples from before the oldest one are dropped.
    pub const PAST_OWNERS_MAX: usize = 8;

    pub fn get(&self, key: &PairKey) -> Option<&HaPair> {
        self.pairs.get(key)
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&PairKey, &HaPair)> {
        self.pairs.iter()
    }

    /// Whether a tenant may have another pair. It gets at most three quarters of the capacity that other tenants leave.
    pub fn has_capacity(&self, tenant: &TenantId) -> bool {
        let own = self.counts.get(tenant).copied().unwrap_or(0);
        crate::tenant_share::is_within_share(own + 1, self.pairs.len(), HaPairs::PAIRS_MAX)
    }

    /// Returns whether anything has changed.
    pub(crate) fn apply(&mut self, version: MapVersion, PairChange { key, step }: &PairChange) -> bool {
        match (step, self.pairs.get_mut(key)) {
            (PairStep::Add { owner, at }, None) => {
                if !self.has_capacity(&key.tenant) {
                    return false;
                }
                let owner = owner.clone();
                let since = TimestampMs::MIN;
                let pair = HaPair { owner, since, added: *at, paused: None, past: Vec::new(), in_sync: None };
                self.insert(key.clone(), pair);
            }
            (PairStep::Pause, Some(pair)) if pair.paused.is_none() => pair.paused = Some(version),
            (PairStep::Resume { paused }, Some(pair)) if pair.paused == Some(*paused) => pair.paused = None,
            (PairStep::Replace { paused, until, owner, since }, Some(pair))
                if pair.paused == Some(*paused) && pair.since <= *until && until <= since =>
            {
                pair.replace(*until, owner, *since);
            }
            (PairStep::Forget, Some(_)) => self.remove(key),
            (PairStep::InSync { standby }, Some(pair)) if pair.in_sync.is_none() && pair.owner != *standby => {
                pair.in_sync = Some(hash(standby));
            }
            (PairStep::OutOfSync, Some(pair)) if pair.in_sync.is_some() => pair.in_sync = None,
            _ => return false,
        }
        true
    }

    fn insert(&mut self, key: PairKey, pair: HaPair) {
        *self.counts.entry(key.tenant.clone()).or_default() += 1;
        self.pairs.insert(key, pair);
    }

    fn remove(&mut self, key: &PairKey) {
        self.pairs.remove(key);
        match self.counts.get_mut(&key.tenant) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.counts.remove(&key.tenant)),
        }
    }

    pub(crate) fn check(&self, version: MapVersion) -> Result<(), &'static str> {
        if self.pairs.len() > HaPairs::PAIRS_MAX {
            return Err("there are at most 2000 pairs");
        }
        for pair in self.pairs.values() {
            if pair.past.len() > HaPairs::PAST_OWNERS_MAX || pair.paused > Some(version) {
                return Err("a pair has at most 8 earlier owners, and is not newer than the map");
            }
            let bounds = pair.past.iter().flat_map(|past| [past.range.mint, past.range.maxt]);
            if !bounds.chain([pair.since]).is_sorted() {
                return Err("the owners of a pair follow each other in time");
            }
        }
        Ok(())
    }
}

impl HaPair {
    /// The time ranges that a replica owns, oldest first.
    pub fn ranges_of(&self, replica: &PairName) -> impl Iterator<Item = TimeRange> {
        let name_hash = hash(replica);
        let past = self.past.iter().filter(move |past| past.name_hash == name_hash).map(|past| past.range);
        past.chain((self.owner == *replica).then_some(TimeRange::new(self.since, TimestampMs::MAX)))
    }

    pub fn has_standby_in_sync(&self) -> bool {
        self.in_sync.is_some()
    }

    pub fn is_in_sync(&self, standby: &PairName) -> bool {
        self.in_sync == Some(hash(standby))
    }

    fn replace(&mut self, until: TimestampMs, owner: &PairName, since: TimestampMs) {
        if self.since < until {
            self.past.push(PastOwner { name_hash: hash(&self.owner), range: TimeRange::new(self.since, until) });
        }
        if self.past.len() > HaPairs::PAST_OWNERS_MAX {
            self.past.remove(0);
        }
        (self.owner, self.since, self.paused, self.in_sync) = (owner.clone(), since, None, None);
    }
}

fn hash(name: &PairName) -> u64 {
    xxh3_64(name.as_str().as_bytes())
}

impl fmt::Display for PairChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pair {:?} of {}", self.key.cluster.as_str(), self.key.tenant.as_str())?;
        match &self.step {
            PairStep::Add { owner, .. } => write!(f, " is new, and owned by {:?}", owner.as_str()),
            PairStep::Pause => f.write_str(" begins a failover"),
            PairStep::Resume { .. } => f.write_str(" keeps its owner"),
            PairStep::Replace { owner, since, .. } => {
                write!(f, " is owned by {:?} from {} on", owner.as_str(), model::date::format(*since))
            }
            PairStep::Forget => f.write_str(" is idle, and forgotten"),
            PairStep::InSync { standby } => write!(f, " has the standby {:?} in sync", standby.as_str()),
            PairStep::OutOfSync => f.write_str(" has no standby in sync"),
        }
    }
}

#[cfg(test)]
mod tests;
