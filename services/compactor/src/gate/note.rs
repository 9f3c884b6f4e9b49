//! The file `removals.json`: for how long each removal has been announced, and each setting has been in force. This
//! module does no I/O.
//!
//! All waiting times are milliseconds in which the compactor with the chores ran. They stop at the delay, so a note in
//! which nothing waits is written only each hour and for a new block.

use std::collections::{BTreeMap, BTreeSet};

use bucket::tenant_of;
use model::{DurationMs, TimestampMs};
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use super::downtimes::Downtimes;
use super::report::RemovalLine;
use crate::removals::{BlockRemoval, RemovalReason};

/// Maximum number of earlier, higher values of a setting that still apply. Beyond it, the last of them applies for
/// longer.
const EARLIER_MAX: usize = 16;
/// Maximum number of past removals that are remembered.
const REMOVED_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct GateNote {
    announced: Vec<Announcement>,
    /// The retention by age of each tenant, in milliseconds.
    retentions: BTreeMap<String, Setting>,
    /// The retention by size, in bytes.
    size: Option<Setting>,
    /// The blocks that a new cluster has cut under its first settings. `None` once those have held for the delay.
    first_blocks: Option<BTreeSet<String>>,
    stops: Downtimes,
    /// For how long no block has needed a deletion, by its id.
    pub(super) deletions: BTreeMap<u64, i64>,
    /// While the disk is short of space: the free bytes before the first early removal, plus all bytes deleted since,
    /// less their decay.
    pub(super) expected_free_bytes: Option<u64>,
    /// Past removals, the latest last.
    pub(super) removed: Vec<RemovalLine>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Announcement {
    block: String,
    /// The retention of the series to remove; `None` if the whole block is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    series_ms: Option<i64>,
    waited_ms: i64,
    /// Whether the block was already overdue when it appeared, as after an import or an adoption. No downtime explains
    /// that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    came_overdue: bool,
}

/// The values that a limit had during the delay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Setting {
    value: i64,
    /// For how long the setting has been recorded. Before that, it may have had any value.
    known_ms: i64,
    /// Earlier values above `value`, the highest first.
    earlier: Vec<EarlierValue>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct EarlierValue {
    value: i64,
    /// Time since this value was replaced.
    waited_ms: i64,
}

/// The time from the last round to this one.
#[derive(Clone, Copy)]
pub(super) struct GateStep {
    pub(super) now: TimestampMs,
    /// See [`Downtimes::record_round`].
    pub(super) slept: Option<DurationMs>,
    pub(super) elapsed_ms: i64,
    pub(super) delay_ms: i64,
    pub(super) forgetting_delay_ms: i64,
}

/// The findings of a round.
pub(super) struct GateRound {
    pub(super) step: GateStep,
    /// The proposed removals of blocks without a mark, the oldest first.
    pub(super) removals: Vec<BlockRemoval>,
    /// The end of the newest block.
    pub(super) newest: TimestampMs,
    /// The retention by tenant; `None` right after startup, while tenants are not known.
    pub(super) retentions: Option<BTreeMap<String, i64>>,
    pub(super) size: i64,
    /// The blocks that ingesters of this cluster have cut.
    pub(super) cut: Vec<Ulid>,
    /// Whether the bucket is known to have no block that this cluster has cut or merged.
    pub(super) is_new: bool,
    /// Blocks whose series are not counted yet.
    pub(super) uncounted: BTreeSet<Ulid>,
}

pub(super) struct Announced {
    pub(super) removal: BlockRemoval,
    /// The remaining wait of the removal.
    pub(super) left_ms: i64,
    /// Whether an earlier value of the setting would keep the samples.
    pub(super) is_lowered: bool,
    /// Whether the removal is late only because of a downtime or a suspend.
    pub(super) is_after_downtime: bool,
}

impl Announced {
    pub(super) fn is_permitted(&self) -> bool {
        self.left_ms == 0 && self.removal.is_due()
    }
}

impl GateStep {
    fn after(self, waited_ms: i64) -> i64 {
        waited_ms.saturating_add(self.elapsed_ms).min(self.delay_ms).max(0)
    }
}

impl GateNote {
    /// Drops the removals that are no longer proposed, and returns how long the others still wait.
    pub(super) fn follow(&mut self, round: GateRound) -> Vec<Announced> {
        let step = round.step;
        self.follow_settings(&round);
        for waited_ms in self.deletions.values_mut() {
            *waited_ms = GateStep { delay_ms: step.forgetting_delay_ms, ..step }.after(*waited_ms);
        }
        let before: BTreeMap<_, _> =
            self.announced.iter().map(|one| ((one.block.clone(), one.series_ms), step.after(one.waited_ms))).collect();
        let came_overdue: BTreeMap<_, _> =
            self.announced.iter().map(|one| ((one.block.clone(), one.series_ms), one.came_overdue)).collect();
        // Announcements that this round cannot check keep their waiting time, and gain none.
        let is_uncounted = |one: &Announcement| {
            one.series_ms.is_some() && one.block.parse().is_ok_and(|block: Ulid| round.uncounted.contains(&block))
        };
        self.announced.retain(|one| round.retentions.is_none() || is_uncounted(one));

        let mut with_older_waiting = BTreeSet::new();
        let mut all = Vec::new();
        for removal in round.removals {
            let tenant = tenant_of(&removal.meta);
            let (mut left_ms, is_lowered) = self.assess_setting(&removal, step);
            let mut is_after_downtime = false;
            if removal.reason != RemovalReason::Size {
                let series_ms = (removal.reason == RemovalReason::Series).then_some(removal.limit);
                let waited = |block: Ulid| before.get(&(block.to_string(), series_ms)).copied();
                let of_parents = removal.meta.compaction.parents.iter().map(|parent| waited(parent.ulid).unwrap_or(0));
                let waited_ms = waited(removal.meta.ulid).or(of_parents.min()).unwrap_or(0);
                let came = |block: Ulid| came_overdue.get(&(block.to_string(), series_ms)).copied();
                let of_parents = removal.meta.compaction.parents.iter().filter_map(|parent| came(parent.ulid));
                let came_overdue =
                    came(removal.meta.ulid).or(of_parents.max()).unwrap_or(self.stops.was_overdue(&removal));
                is_after_downtime = !came_overdue && self.stops.explain(&removal, waited_ms);
                let block = removal.meta.ulid.to_string();
                self.announced.push(Announcement { block, series_ms, waited_ms, came_overdue });
                // With a retention of hours, a block is due before it can have been announced for the delay.
                let is_young = removal.reached.max(removal.limit) <= step.delay_ms;
                if !is_young || with_older_waiting.contains(tenant) {
                    left_ms = left_ms.max(step.delay_ms - waited_ms);
                }
                // Imports that wait for the first settings do not hold back the cluster's own blocks.
                let holds_back = self.first_blocks.is_none() || self.is_first(&removal);
                if left_ms > 0 && removal.reached >= removal.limit && holds_back {
                    with_older_waiting.insert(tenant.to_owned());
                }
            }
            all.push(Announced { removal, left_ms, is_lowered, is_after_downtime });
        }
        if step.delay_ms > 0 && round.retentions.is_some() && round.uncounted.is_empty() {
            self.stops.newest = Some(round.newest.0);
        }
        all
    }

    /// Ends the wait of everything in the note. Removals that a later round adds wait as usual. Deletions still wait
    /// for the listings of stores.
    pub(super) fn end_wait(&mut self, step: GateStep, listing_age_ms_max: i64) {
        for announcement in &mut self.announced {
            announcement.waited_ms = step.delay_ms;
        }
        for waited_ms in self.deletions.values_mut() {
            *waited_ms = (*waited_ms).max(step.forgetting_delay_ms - listing_age_ms_max);
        }
        for setting in self.retentions.values_mut().chain(&mut self.size) {
            setting.known_ms = step.delay_ms;
            setting.earlier.clear();
        }
    }

    /// Records that a block whose mark was removed has waited already. The next round drops the entry unless the wanted
    /// retention still removes the block, as it does during a grace period.
    pub(super) fn add_waited(&mut self, block: Ulid, waited_ms: i64) {
        self.announced.push(Announcement { block: block.to_string(), series_ms: None, waited_ms, came_overdue: false });
    }

    pub(super) fn add_removed(&mut self, line: RemovalLine) {
        self.removed.push(line);
        self.removed.drain(..self.removed.len().saturating_sub(REMOVED_MAX));
    }

    /// The note with all waiting times at zero.
    pub(super) fn without_times(&self) -> GateNote {
        let mut note = self.clone();
        for announcement in &mut note.announced {
            announcement.waited_ms = 0;
        }
        for waited_ms in note.deletions.values_mut() {
            *waited_ms = 0;
        }
        for setting in note.retentions.values_mut().chain(&mut note.size) {
            setting.known_ms = 0;
            for earlier in &mut setting.earlier {
                earlier.waited_ms = 0;
            }
        }
        note
    }

    fn follow_settings(&mut self, round: &GateRound) {
        if round.step.delay_ms == 0 {
            self.size = None;
            self.retentions.clear();
            self.first_blocks = None;
            self.stops = Downtimes::default();
            return;
        }
        self.stops.record_round(round.step.now, round.step.slept);
        // Blocks without a recorded setting were cut under an unknown one, as before an upgrade or the loss of the note.
        if self.size.is_none() && round.is_new {
            self.first_blocks = Some(BTreeSet::new());
        }
        let size = Setting::next(self.size.take(), round.size, round.step);
        self.first_blocks.take_if(|_| size.known_ms >= round.step.delay_ms);
        self.size = Some(size);
        if let Some(blocks) = &mut self.first_blocks {
            blocks.extend(round.cut.iter().map(Ulid::to_string));
        }
        let Some(retentions) = &round.retentions else { return };
        let mut before = std::mem::take(&mut self.retentions);
        for (tenant, value) in retentions {
            self.retentions.insert(tenant.clone(), Setting::next(before.remove(tenant), *value, round.step));
        }
    }

    /// The time until the setting of a removal has held for the delay, and whether it was lowered.
    fn assess_setting(&self, removal: &BlockRemoval, step: GateStep) -> (i64, bool) {
        let setting = match removal.reason {
            RemovalReason::Age | RemovalReason::Series => self.retentions.get(tenant_of(&removal.meta)),
            RemovalReason::Size => self.size.as_ref(),
        };
        let Some(setting) = setting else { return (step.delay_ms, false) };
        let keeps = |value: i64| value > removal.reached.max(removal.limit);
        // The earlier retentions of series are in `in_force`.
        let earlier =
            setting.earlier.iter().filter(|earlier| removal.reason != RemovalReason::Series && keeps(earlier.value));
        let since_lowered = earlier.map(|earlier| earlier.waited_ms).min();
        let known_ms = if self.is_first(removal) { step.delay_ms } else { setting.known_ms };
        let held_ms = since_lowered.unwrap_or(step.delay_ms).min(known_ms);
        (step.delay_ms - held_ms, since_lowered.is_some())
    }

    /// Whether all samples of the block were cut under the first settings.
    fn is_first(&self, removal: &BlockRemoval) -> bool {
        let Some(blocks) = &self.first_blocks else { return false };
        bucket::sources(&removal.meta).iter().all(|source| blocks.contains(&source.to_string()))
    }
}

impl Setting {
    fn next(before: Option<Setting>, value: i64, step: GateStep) -> Setting {
        let Some(Setting { value: last, known_ms, mut earlier }) = before else {
            return Setting { value, ..Setting::default() };
        };
        for one in &mut earlier {
            one.waited_ms = step.after(one.waited_ms);
        }
        earlier.push(EarlierValue { value: last, waited_ms: 0 });
        earlier.retain(|one| one.value > value && one.waited_ms < step.delay_ms);
        if earlier.len() > EARLIER_MAX {
            earlier.truncate(EARLIER_MAX);
            earlier[EARLIER_MAX - 1].waited_ms = 0;
        }
        Setting { value, known_ms: step.after(known_ms), earlier }
    }
}
