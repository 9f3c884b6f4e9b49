//! Admits the new series of pushed batches. Pulls, replay and filling refuse no series: a limit decides what is
//! acknowledged, never what is applied. A member that has no memory for the series of its peers stays behind as a whole.
//!
//! The largest is refused first. A new series is admitted if its metric holds less than four times what is free, and its
//! job less than 32 times. So a metric that explodes stops at four fifths of the room that it found.

mod culprits;
mod problems;
mod watch;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use batch::Batch;
use head::{Head, Size, UsageKey};
use model::{Labels, PartitionId, SeriesId};
use parking_lot::Mutex;
use replication::replica::{NotNow, PushReply};
use role_api::LimitStatus;

use crate::Ingester;
use crate::owners::Owners;
use culprits::{Culprits, Limit};
pub(crate) use watch::warn_while_replaying;

const METRIC_FACTOR: u64 = 4;
const JOB_FACTOR: u64 = 32;

/// The part of the memory of the process that series may take, in per cent.
const SERIES_PERCENT: u64 = 60;

/// What an ingester may hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeriesLimits {
    /// The memory of the process.
    pub memory_bytes: Option<u64>,
    /// The series of all groups together. Nothing is refused below it, and everything at a quarter more.
    pub series_max: Option<u64>,
}

impl SeriesLimits {
    fn bytes_max(&self) -> Option<u64> {
        self.memory_bytes.map(|bytes| bytes / 100 * SERIES_PERCENT)
    }
}

/// The state of an ingester's limits.
#[derive(Default)]
pub(crate) struct Admission {
    limits: SeriesLimits,
    /// Series that are admitted and not applied yet. Locked while a batch with new series is decided.
    pending: Arc<Mutex<Size>>,
    culprits: Mutex<Culprits>,
    /// Whether this replica has pulled from a peer since its start, or has none that answers.
    has_caught_up: AtomicBool,
    /// The process is about to run out of memory, whatever the estimate says.
    is_exhausted: AtomicBool,
    /// Pulls and copies that were stopped for lack of memory.
    stopped_pulls: AtomicU64,
    /// A deletion cannot free its series before the peers have the log.
    is_deletion_waiting: AtomicBool,
    pub(crate) refused_series: AtomicU64,
}

impl Admission {
    pub(crate) fn new(limits: SeriesLimits) -> Admission {
        Admission { limits, ..Admission::default() }
    }
}

/// Counts new series until their batch is applied or refused.
pub(crate) struct PendingSeries(Arc<Mutex<Size>>, Size);

impl Drop for PendingSeries {
    fn drop(&mut self) {
        *self.0.lock() -= self.1;
    }
}

/// One budget, in series or in bytes.
struct Budget {
    limit: Limit,
    max: u64,
    /// With pending series.
    used: u64,
    unit: fn(Size) -> u64,
}

impl Budget {
    /// `added` are the series of the same batch that were admitted before.
    fn admits(&self, added: Size, metric: Size, job: Size) -> bool {
        let used = self.used + (self.unit)(added);
        let free = self.max.saturating_sub(used);
        // A metric also has series in partitions that have moved away.
        let fits = |size, factor| (self.unit)(size).min(used) < free.saturating_mul(factor);
        fits(metric, METRIC_FACTOR) && fits(job, JOB_FACTOR)
    }
}

impl Ingester {
    /// Reserves room for the new series of a batch, or returns the reply that refuses it.
    pub(crate) fn admit(&self, batch: &Batch, owners: Option<&Owners>) -> Result<Option<PendingSeries>, PushReply> {
        let (admission, head) = (&self.admission, &self.shared.head);
        if admission.is_exhausted.load(Ordering::Relaxed) {
            return Err(PushReply::Full { limit_bytes: 0 });
        }
        if admission.limits == SeriesLimits::default() || owners.is_some_and(|owners| !owners.allow_series_limits()) {
            return Ok(None);
        }
        let new = head.new_series(batch);
        if new.is_empty() {
            return Ok(None);
        }
        // The most permissive replica sets the limit, and one that is behind seems to have room.
        if !self.has_caught_up() {
            return Err(PushReply::NotNow(NotNow::Unavailable));
        }
        let size = new.iter().fold(Size::default(), |all, (_, labels)| all + Size::of_series(labels.as_bytes()));
        let mut pending = admission.pending.lock();
        let budgets = self.budgets(owners, *pending);
        let everything = head.size() + *pending + size;
        if !budgets.iter().all(|budget| budget.admits(size, everything, everything)) {
            let labels = new.iter().map(|(id, labels)| (*id, labels.to_labels()));
            if let Some((limit, refused)) = refused(head, &budgets, *pending, labels) {
                drop(pending);
                return Err(self.refuse(batch, limit, &refused));
            }
        }
        *pending += size;
        Ok(Some(PendingSeries(admission.pending.clone(), size)))
    }

    fn has_caught_up(&self) -> bool {
        if !self.admission.has_caught_up.load(Ordering::Relaxed) {
            let peers = self.peers();
            let has =
                peers.values().any(|peer| peer.pulled.is_some()) || peers.values().all(|peer| peer.failure.is_some());
            self.admission.has_caught_up.fetch_or(has || self.is_filling(), Ordering::Relaxed);
        }
        self.admission.has_caught_up.load(Ordering::Relaxed)
    }

    fn budgets(&self, owners: Option<&Owners>, pending: Size) -> Vec<Budget> {
        let LimitStatus { series, series_max, bytes, bytes_max, .. } = self.usage(owners);
        let limits = &self.admission.limits;
        let of_series = limits.series_max.filter(|_| series_max > 0).map(|max| Budget {
            limit: Limit::Series(max),
            max: series_max + series_max.div_ceil(METRIC_FACTOR),
            used: series + pending.series,
            unit: |size| size.series,
        });
        let of_bytes = limits.memory_bytes.map(|_| Budget {
            limit: Limit::Bytes(bytes_max),
            max: bytes_max,
            used: bytes + pending.bytes,
            unit: |size| size.bytes,
        });
        of_series.into_iter().chain(of_bytes).collect()
    }

    /// A group has the share of the series of the partitions that it owns now, and counts only these. Otherwise a
    /// growing cluster would refuse series below the limit.
    fn usage(&self, owners: Option<&Owners>) -> LimitStatus {
        let (limits, head) = (&self.admission.limits, &self.shared.head);
        let owned = owners.map_or_else(|| (0..self.partition_count).map(PartitionId).collect(), Owners::partitions);
        let share = |max: u64| max.saturating_mul(owned.len() as u64).div_ceil(self.partition_count.into());
        LimitStatus {
            series: head.series_in(&owned),
            series_max: limits.series_max.map_or(0, share),
            bytes: head.size().bytes,
            bytes_max: limits.bytes_max().unwrap_or(0),
            refused: Vec::new(),
        }
    }

    fn refuse(&self, batch: &Batch, limit: Limit, refused: &[(SeriesId, Labels)]) -> PushReply {
        // A member that is being filled lacks old series, so it must not count as one that agrees.
        if self.is_filling() {
            return PushReply::NotNow(NotNow::Unfilled);
        }
        self.admission.refused_series.fetch_add(refused.len() as u64, Ordering::Relaxed);
        let why = self.admission.culprits.lock().record(&self.shared.head, batch.tenant(), limit, refused, self.now());
        PushReply::Limited { ids: refused.iter().map(|(id, _)| *id).collect(), why }
    }

    pub fn limit_status(&self) -> LimitStatus {
        let refused = self.admission.culprits.lock().most_refused(self.head(), self.now());
        LimitStatus { refused, ..self.usage(self.owners.read().as_ref()) }
    }
}

/// The series that do not fit, and the limit that refuses the last of them. Pending series may be of any metric.
fn refused(
    head: &Head,
    budgets: &[Budget],
    pending: Size,
    new: impl Iterator<Item = (SeriesId, Labels)>,
) -> Option<(Limit, Vec<(SeriesId, Labels)>)> {
    let (mut sizes, mut added) = (HashMap::new(), Size::default());
    let (mut limit, mut refused) = (None, Vec::new());
    for (id, labels) in new {
        let keys = [UsageKey::of_metric(&labels), UsageKey::of_job(&labels)];
        let [metric, job] = keys.map(|key| *sizes.entry(key).or_insert_with(|| head.size_of(key) + pending));
        // A job that has filled its part must still show whether its targets are up, and which alerts fire.
        let is_vital = matches!(labels.metric_name(), Some("up" | "ALERTS" | "ALERTS_FOR_STATE"));
        let counted_job = if is_vital { metric } else { job };
        match budgets.iter().find(|budget| !budget.admits(added, metric, counted_job)) {
            Some(budget) => {
                limit = Some(budget.limit);
                refused.push((id, labels));
            }
            None => {
                let size = Size::of_series(labels.as_packed());
                added += size;
                sizes.extend(keys.into_iter().zip([metric + size, job + size]));
            }
        }
    }
    limit.map(|limit| (limit, refused))
}
