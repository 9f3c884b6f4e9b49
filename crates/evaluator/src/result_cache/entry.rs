//! A stored result, and which of its steps a later query may reuse.

use std::sync::Arc;

use crate::QueryOutcome;
use model::{DurationMs, TenantId, TimeRange, TimestampMs};
use promql_engine::{self as engine, Annotations, QueryParams, QueryStats, RangeSeries, Severity};
use storage::{Revision, RevisionPart};

use crate::result_cache::reads::QueryReads;

/// Minimum number of steps to evaluate, unless all are reused. With one step, the engine would order series as for an
/// instant query.
const EVALUATED_STEPS_MIN: i64 = 2;
/// An entry is used only if it saves at least the query's steps divided by this number. If the parts do not add up,
/// their work is lost.
const REUSED_SHARE_MIN: i64 = 4;
/// Memory of an entry without its series, parts and infos.
const ENTRY_BYTES: usize = 512;

/// Queries with equal keys have equal values at their common steps.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ResultKey {
    pub(crate) tenant: TenantId,
    /// The exact text, since annotations name positions in it.
    pub(crate) text: Arc<str>,
    pub(crate) step: DurationMs,
    /// The start modulo the step.
    pub(crate) phase_ms: i64,
    /// Keeps a short view of a dashboard from replacing a long one.
    pub(crate) steps_log2: u32,
    pub(crate) lookback: DurationMs,
    pub(crate) subquery_step: DurationMs,
    pub(crate) options: engine::Options,
}

impl ResultKey {
    /// `None` for an instant query, and for one with too few steps to reuse any.
    pub(crate) fn for_query(tenant: &TenantId, params: &QueryParams) -> Option<ResultKey> {
        (params.step > DurationMs::ZERO && step_count(params) > EVALUATED_STEPS_MIN).then(|| ResultKey {
            tenant: tenant.clone(),
            text: params.text.clone(),
            step: params.step,
            phase_ms: params.start.0.rem_euclid(params.step.0),
            steps_log2: step_count(params).ilog2(),
            lookback: params.lookback,
            subquery_step: params.subquery_step,
            options: params.options,
        })
    }
}

pub(crate) fn step_count(params: &QueryParams) -> i64 {
    (params.end.0.saturating_sub(params.start.0) / params.step.0).saturating_add(1)
}

/// A complete result without warnings.
pub(crate) struct CachedResult {
    pub(crate) start: TimestampMs,
    pub(crate) end: TimestampMs,
    /// The time range of the samples that the result depends on.
    pub(crate) range: TimeRange,
    /// The revision from before any step was evaluated, or a later one that was found to agree with it.
    pub(crate) revision: Revision,
    pub(crate) series: Vec<RangeSeries>,
    pub(crate) infos: Annotations,
    pub(crate) usage: LimitUsage,
}

/// What counts against the limits of a query, summed over all evaluations since the query last ran in one piece. So it
/// is more than the whole query would need.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LimitUsage {
    pub(crate) held_samples: u64,
    pub(crate) series: u64,
}

impl LimitUsage {
    pub(crate) fn plus(self, stats: &QueryStats) -> LimitUsage {
        LimitUsage { held_samples: self.held_samples + stats.held_samples, series: self.series + stats.series }
    }
}

impl CachedResult {
    /// How many steps from the start of a query are still valid. `revision` was requested with the marks of this entry.
    pub(crate) fn reusable_steps(&self, params: &QueryParams, reads: &QueryReads, revision: &Revision) -> i64 {
        let common = TimeRange::new(self.range.mint.max(reads.range.mint), self.range.maxt.min(reads.range.maxt));
        let unchanged_before = revision.unchanged_before(&self.revision, common);
        let until = self.end.min(unchanged_before - reads.look_ahead - DurationMs(1));
        if params.start < self.start || until < params.start {
            return 0;
        }
        let all = step_count(params);
        let unchanged = (until - params.start).0 / params.step.0 + 1;
        if unchanged >= all && self.has_infos_of(params) {
            return all;
        }
        let reusable = unchanged.min(all - EVALUATED_STEPS_MIN);
        if reusable * REUSED_SHARE_MIN >= all { reusable } else { 0 }
    }

    /// Whether the entry's infos also hold for a query within its steps. They may come from steps that the query lacks.
    fn has_infos_of(&self, params: &QueryParams) -> bool {
        let entry_steps = (self.end - self.start).0 / params.step.0 + 1;
        self.infos.with_severity(Severity::Info).is_empty() || step_count(params) == entry_steps
    }

    /// Whether `later` has the warnings and infos of a query that also has steps of this entry. Nothing says which
    /// steps an info came from, so the later steps must cause each again.
    pub(crate) fn is_continued_by(&self, later: &QueryOutcome) -> bool {
        later.missing.is_empty() && is_storable(later) && later.result.annotations.includes(&self.infos)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let infos: usize = self.infos.with_severity(Severity::Info).iter().map(|info| 2 * info.text.len() + 128).sum();
        (ENTRY_BYTES + infos + self.revision.parts.capacity() * size_of::<RevisionPart>()) as u64
            + series_bytes(&self.series)
    }
}

/// Whether the engine's annotations hold for any query with these steps. Warnings and counts depend on all steps.
pub(crate) fn is_storable(evaluated: &QueryOutcome) -> bool {
    let annotations = &evaluated.result.annotations;
    annotations.with_severity(Severity::Warning).is_empty() && !annotations.has_summary()
}

pub(crate) fn series_bytes(series: &[RangeSeries]) -> u64 {
    series.iter().map(RangeSeries::memory_bytes).sum()
}
