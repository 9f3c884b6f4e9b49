//! Keeps the summaries of long windows between the evaluations of a query.
//!
//! The first evaluation only notes what the query costs. If it costs enough and is repeated soon, the next one records
//! summaries. Later ones use them, as long as the `storage::Revision` shows no change in their time. Rules read in a
//! cycle, so dropping the least used summaries would drop each before its use. Instead, none are recorded while the
//! budget is full.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use limits::{Budget, Memory, MemoryPurpose, Reservation};
use model::{DurationMs, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use promql_engine::{Leaf, Plan, QueryStats, Summaries};
use storage::{Queryable, Revision, RevisionPart, RevisionRequest, SelectRequest, Selection};
use tokio::time::Instant;

use super::Evaluator;
use super::run::QueryRun;

/// Summaries end this long before the oldest sample that has just arrived, because the next may be a little older.
const MARGIN: DurationMs = DurationMs::mins(2);
/// Summaries are recorded only if they will be used at least about this many times.
const USES_MIN: i64 = 3;
/// With fewer samples in a series, a summary saves nothing.
const SERIES_SAMPLES_MIN: u64 = 128;
/// Like [`SERIES_SAMPLES_MIN`], for a cluster. There, summaries replace tasks, so the newest chunk of each series is
/// sent.
const CLUSTER_SERIES_SAMPLES_MIN: u64 = 512;
/// A query in a cluster that reads more chunk bytes gets no summaries. Protects the network, because a recording
/// fetches all chunks.
const CLUSTER_CHUNK_BYTES_MAX: u64 = 256 << 20;
/// The summaries of one selector take at most the budget divided by this number.
const LEAF_SHARE_MAX: usize = 4;
/// Validation takes at most a query's remaining time divided by this number.
const VALIDATION_SHARE_MAX: u32 = 4;
/// An entry is dropped if its query is not repeated within the lifetime of its summaries, or within this time.
const IDLE_MAX: Duration = Duration::from_secs(3600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The summaries of all queries and rules of a process.
pub(super) struct SummaryCache {
    memory: Budget,
    /// Held for one look-up, insertion or sweep.
    entries: Mutex<Entries>,
}

struct Entries {
    by_query: HashMap<Key, Stored>,
    swept: Instant,
}

#[derive(PartialEq, Eq, Hash)]
struct Key {
    tenant: TenantId,
    text: Arc<str>,
    step_ms: i64,
    is_rule: bool,
}

struct Stored {
    entry: Arc<Entry>,
    expires: Instant,
    /// Excludes summaries, which reserve their own memory.
    _memory: Reservation,
}

/// The state that one evaluation of a query leaves for the next.
struct Entry {
    /// The last step of the evaluation.
    at: TimestampMs,
    /// Whether the last evaluation without summaries was large enough for summaries to pay off.
    is_worthwhile: bool,
    /// The revision of the samples that all summaries of this entry represent.
    revision: Option<Revision>,
    leaves: Vec<LeafEntry>,
}

#[derive(Clone, Default)]
enum LeafEntry {
    #[default]
    Empty,
    Kept(Arc<Summaries>),
    /// The recording failed in the evaluation that had this last step.
    Declined(TimestampMs),
}

/// How one evaluation uses summaries.
pub(super) struct SummaryRun<'a> {
    cache: &'a SummaryCache,
    key: Key,
    entry: Entry,
    /// What to select for each leaf. `None` for one that neither uses nor records summaries.
    reads: Vec<Option<Leaf>>,
}

impl SummaryCache {
    pub(super) fn new(memory: &Memory) -> SummaryCache {
        let entries = Mutex::new(Entries { by_query: HashMap::new(), swept: Instant::now() });
        SummaryCache { memory: memory.budget(MemoryPurpose::Summaries), entries }
    }

    fn insert(&self, key: Key, entry: Entry, idle_max: Duration) {
        let now = Instant::now();
        let parts = entry.revision.as_ref().map_or(0, |revision| revision.parts.capacity());
        let bytes = 2 * size_of::<(Key, Stored, Entry)>()
            + key.text.len()
            + size_of_val(&*entry.leaves)
            + parts * size_of::<RevisionPart>();
        let mut entries = self.entries.lock();
        if now >= entries.swept + SWEEP_INTERVAL {
            entries.by_query.retain(|_, stored| now < stored.expires);
            entries.by_query.shrink_to_fit();
            entries.swept = now;
        }
        let mut memory = self.memory.reservation();
        match entries.by_query.remove(&key) {
            // Replace an existing entry even if the budget is full, so that the query keeps its summaries.
            Some(_) => memory.force(bytes),
            None if memory.try_resize_leaving(bytes, 0).is_err() => return,
            None => {}
        }
        entries.by_query.insert(key, Stored { entry: Arc::new(entry), expires: now + idle_max, _memory: memory });
    }
}

impl Evaluator {
    /// Marks the leaves of the plan that use or record summaries. `None` if this evaluation does neither.
    pub(super) async fn prepare_summaries(&self, run: QueryRun<'_>, plan: &Plan) -> Option<SummaryRun<'_>> {
        let cache = self.summaries.as_deref()?;
        let count = plan.leaves().len();
        (0..count).find_map(|leaf| plan.summary_lifetime(leaf))?;
        let params = plan.params();
        let is_rule = self.memory.purpose() == MemoryPurpose::Rules;
        let key = Key { tenant: run.tenant.clone(), text: Arc::clone(&params.text), step_ms: params.step.0, is_rule };
        let known = cache.entries.lock().by_query.get(&key).map(|stored| Arc::clone(&stored.entry));
        let at = params.end;
        let entry = Entry { at, is_worthwhile: false, revision: None, leaves: vec![LeafEntry::Empty; count] };
        let mut prepared = SummaryRun { cache, key, entry, reads: vec![None; count] };
        let Some(known) = known.filter(|known| known.is_worthwhile && known.leaves.len() == count) else {
            return Some(prepared);
        };

        let distance = |then: TimestampMs| at.0.saturating_sub(then.0).saturating_abs();
        let is_frequent = |lifetime: DurationMs| distance(known.at) <= lifetime.0 / USES_MIN;
        let mut wanted = Vec::new();
        for (leaf, before) in known.leaves.iter().enumerate() {
            let Some(lifetime) = plan.summary_lifetime(leaf) else { continue };
            match before {
                LeafEntry::Declined(then) if distance(*then) < lifetime.0 => {
                    prepared.entry.leaves[leaf] = before.clone();
                }
                LeafEntry::Empty | LeafEntry::Declined(_) if !is_frequent(lifetime) => {}
                _ => wanted.push((leaf, lifetime)),
            }
        }
        if wanted.is_empty() {
            return Some(prepared);
        }

        let revision = Box::pin(self.revision(run, plan, &known)).await?;
        let is_unchanged = |range: TimeRange| {
            known.revision.as_ref().is_some_and(|earlier| revision.unchanged_before(earlier, range) >= range.maxt)
        };
        let bytes_max = cache.memory.bytes_max().unwrap_or(usize::MAX) / LEAF_SHARE_MAX;
        for (leaf, lifetime) in wanted {
            if let LeafEntry::Kept(summaries) = &known.leaves[leaf]
                && is_unchanged(summaries.range())
                && let Some(rest) = plan.reuse_summaries(leaf, summaries)
            {
                self.metrics.summary_hits.inc();
                prepared.entry.leaves[leaf] = LeafEntry::Kept(Arc::clone(summaries));
                prepared.entry.is_worthwhile = true;
                prepared.reads[leaf] = Some(rest);
            } else if is_frequent(lifetime) {
                let end = plan.leaves()[leaf].range.maxt;
                let until = revision.appended_from.map_or(end, |oldest| oldest.min(end));
                let until = TimestampMs(until.0.saturating_sub(MARGIN.0));
                prepared.reads[leaf] = plan.record_summaries(leaf, until, &cache.memory, bytes_max);
            }
        }
        prepared.entry.revision = Some(revision);
        Some(prepared)
    }

    /// The series of a leaf that uses or records summaries. `request` makes the request for what is left to select.
    pub(super) fn select_with_summaries(
        &self,
        prepared: &SummaryRun<'_>,
        plan: &Plan,
        leaf: usize,
        request: impl FnOnce(&Leaf) -> SelectRequest,
    ) -> Option<Selection> {
        let request = request(prepared.reads[leaf].as_ref()?);
        let LeafEntry::Kept(summaries) = &prepared.entry.leaves[leaf] else {
            return Some(self.unshared_store().select(request));
        };
        let known = summaries.series_from(plan.leaves()[leaf].range.mint);
        let known = Selection::from(futures::stream::iter([Ok(known)]).boxed());
        Some(Selection::merged([known, self.store.select(request)]))
    }

    /// Stores the summaries that an evaluation has recorded. The evaluation's result must have no missing data.
    pub(super) fn keep_summaries(&self, prepared: SummaryRun<'_>, plan: &Plan, stats: &QueryStats) {
        let SummaryRun { cache, key, mut entry, reads } = prepared;
        for (leaf, state) in entry.leaves.iter_mut().enumerate() {
            if reads[leaf].is_some() && matches!(state, LeafEntry::Empty) {
                self.metrics.summary_recordings.inc();
                let recorded = plan.take_summaries(leaf).map(Arc::new);
                *state = recorded.map_or(LeafEntry::Declined(entry.at), LeafEntry::Kept);
            }
        }
        let is_cluster = self.store.has_tasks();
        let of_series = if is_cluster { CLUSTER_SERIES_SAMPLES_MIN } else { SERIES_SAMPLES_MIN };
        let samples_min = self.summary_samples_min;
        let is_large = samples_min == 0 || stats.samples_decoded >= samples_min.max(stats.series * of_series);
        entry.is_worthwhile |= is_large && !(is_cluster && plan.chunk_bytes() > CLUSTER_CHUNK_BYTES_MAX);
        let lifetime = (0..reads.len()).filter_map(|leaf| plan.summary_lifetime(leaf)).max();
        cache.insert(key, entry, lifetime.map_or(IDLE_MAX, |lifetime| lifetime.to_std().min(IDLE_MAX)));
    }

    /// Fetches the revision for the time that the query reads and the time that its summaries cover.
    async fn revision(&self, run: QueryRun<'_>, plan: &Plan, known: &Entry) -> Option<Revision> {
        let of_summaries = known.leaves.iter().filter_map(|leaf| match leaf {
            LeafEntry::Kept(summaries) => Some(summaries.range()),
            LeafEntry::Empty | LeafEntry::Declined(_) => None,
        });
        let ranges = plan.leaves().iter().map(|leaf| leaf.range).chain(of_summaries);
        let request = RevisionRequest {
            tenant: run.tenant.clone(),
            range: ranges.reduce(|a, b| TimeRange::new(a.mint.min(b.mint), a.maxt.max(b.maxt)))?,
            selectors: plan.leaves().iter().map(|leaf| leaf.matchers.clone()).collect(),
            since: known.revision.as_ref().map(|revision| revision.marks.clone()).unwrap_or_default(),
        };
        let timeout = run.deadline.saturating_duration_since(Instant::now()) / VALIDATION_SHARE_MAX;
        tokio::time::timeout(timeout, self.unshared_store().revision(&request)).await.ok()?
    }

    /// A recording must read after its revision was taken, so it cannot use what another rule has read.
    fn unshared_store(&self) -> &dyn Queryable {
        &**self.unshared.as_ref().unwrap_or(&self.store)
    }
}

#[cfg(test)]
mod tests;
