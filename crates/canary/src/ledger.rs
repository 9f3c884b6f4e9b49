//! The ledger of a run without an end. Time is cut into windows, each with a plan and an account of its own. Recent
//! windows are read again and again, because a failure can lose samples that were found before. Old ones leave only counts.

use std::collections::BTreeMap;

use crate::{
    CanaryCounts, Classifier, InstantResponse, PassScope, RequestOutcome, WriteAccount, WritePlan, WriteRecord,
};

pub(crate) const STEP_MS: i64 = 1000;
/// Enough series to reach each of a dozen groups, almost always.
const SERIES: u64 = 100;
/// Values repeat in each window. With a prime, samples that are shifted by a minute or an hour have wrong values.
const WINDOW_MS: i64 = 13 * STEP_MS;
/// The first conclusive read this long after its grace retires a window.
const KEPT_MS: i64 = 3_600_000;
/// A window without such a read is dropped this long after its grace, and stays unverified. Bounds the memory.
const UNVERIFIED_KEPT_MS: i64 = 24 * KEPT_MS;
/// Bounds the queries of a round after an outage.
const UNCHECKED_READS_MAX: usize = 6;

pub(crate) struct SampleLedger {
    run: String,
    grace_ms: i64,
    /// Keyed by the start of the window.
    windows: BTreeMap<i64, LedgerWindow>,
    retired: CanaryCounts,
    pub(crate) example: Option<String>,
}

#[derive(Clone)]
pub(crate) struct LedgerWindow {
    plan: WritePlan,
    account: WriteAccount,
    counts: CanaryCounts,
    /// When its last read began.
    read_ms: i64,
    reads: usize,
}

pub(crate) struct PlannedWrite {
    pub(crate) plan: WritePlan,
    pub(crate) request: u64,
}

impl SampleLedger {
    pub(crate) fn new(run: String, grace_ms: i64) -> SampleLedger {
        SampleLedger { run, grace_ms, windows: BTreeMap::new(), retired: CanaryCounts::default(), example: None }
    }

    pub(crate) fn counts(&self) -> CanaryCounts {
        self.windows.values().map(|window| window.counts).fold(self.retired, CanaryCounts::plus)
    }

    /// The request for the last whole second. `None` if that is written already, as after the clock was set back.
    pub(crate) fn next_write(&self, now_ms: i64) -> Option<PlannedWrite> {
        let at_ms = now_ms - STEP_MS;
        if self.windows.values().next_back().is_some_and(|newest| at_ms < newest.end_ms()) {
            return None;
        }
        let base_ms = at_ms - at_ms % WINDOW_MS;
        let run = self.run.clone();
        let plan = WritePlan { run, seed: 0, connections: 1, series: SERIES, samples: 1, base_ms, step_ms: STEP_MS };
        Some(PlannedWrite { plan, request: ((at_ms - base_ms) / STEP_MS).unsigned_abs() })
    }

    pub(crate) fn record_write(
        &mut self,
        PlannedWrite { plan, request }: PlannedWrite,
        outcome: RequestOutcome,
        at_ms: i64,
    ) {
        let account = WriteAccount { requests: Vec::new(), finished: true };
        let window = self.windows.entry(plan.base_ms).or_insert(LedgerWindow {
            plan,
            account,
            counts: CanaryCounts::default(),
            read_ms: 0,
            reads: 0,
        });
        let records = &mut window.account.requests;
        for skipped in records.len() as u64..request {
            records.push(WriteRecord { outcome: RequestOutcome::GivenUp, attempts: 0, request: skipped, at_ms });
        }
        records.push(WriteRecord { outcome, attempts: 1, request, at_ms });
        if outcome == RequestOutcome::Acked {
            window.counts.acknowledged += SERIES;
            window.counts.unchecked += SERIES;
        }
        while let Some(oldest) =
            self.windows.first_entry().filter(|oldest| at_ms - oldest.key() - UNVERIFIED_KEPT_MS > self.grace_ms)
        {
            let counts = oldest.remove().counts;
            self.retired =
                self.retired.plus(CanaryCounts { found: 0, unchecked: counts.acknowledged - counts.lost, ..counts });
        }
    }

    /// The starts of the windows for one round: the newest, some unchecked ones, and the one that was read longest ago.
    pub(crate) fn next_reads(&self) -> Vec<i64> {
        let mut starts = self.unchecked();
        starts.truncate(UNCHECKED_READS_MAX);
        starts.extend(self.windows.keys().next_back());
        starts.extend(self.windows.keys().min_by_key(|start| self.windows[*start].read_ms));
        starts.sort_unstable_by(|a, b| b.cmp(a));
        starts.dedup();
        starts
    }

    /// The starts of the unchecked windows, in the order of their last reads.
    pub(crate) fn unchecked(&self) -> Vec<i64> {
        let mut windows = Vec::from_iter(self.windows.values().filter(|window| window.counts.unchecked > 0));
        windows.sort_by_key(|window| window.read_ms);
        windows.iter().map(|window| window.plan.base_ms).collect()
    }

    pub(crate) fn mark_all_unchecked(&mut self) {
        for window in self.windows.values_mut() {
            window.counts.unchecked = window.counts.acknowledged;
        }
    }

    /// Returns a copy of a window, because a response need not contain samples that are acknowledged while the query
    /// runs.
    pub(crate) fn begin_read(&mut self, start_ms: i64, now_ms: i64) -> Option<LedgerWindow> {
        let window = self.windows.get_mut(&start_ms)?;
        window.read_ms = now_ms;
        window.reads += 1;
        Some(window.clone())
    }

    /// Records the responses to [`LedgerWindow::queries`].
    pub(crate) fn record_read(&mut self, read: &LedgerWindow, mut raw: InstantResponse, sum: &InstantResponse) {
        let plan = &read.plan;
        let Some(LedgerWindow { counts, .. }) = self.windows.get_mut(&plan.base_ms) else { return };
        let is_acked = |record: &WriteRecord| record.outcome == RequestOutcome::Acked;
        let is_due = |record: &WriteRecord| is_acked(record) && read.read_ms - record.at_ms >= self.grace_ms;

        let mut classifier = Classifier::new(plan, std::slice::from_ref(&read.account), "promql");
        raw.remove_added_labels();
        raw.add_samples(plan, plan.base_ms, read.end_ms(), &mut classifier);
        let mut summary =
            classifier.finish(&|key, at_ms| match plan.number_at(key, at_ms).and_then(|n| read.account.acked(n)) {
                Some(record) if is_due(record) && raw.is_final() => PassScope::Complete,
                _ => PassScope::Warned(String::new()),
            });
        summary.examples.remove("warned");

        // The samples of a failed write may be in one response and not in the next.
        let allowed =
            read.sum(|record| is_due(record) && sum.warning().is_none())..=read.sum(|record| record.attempts > 0);
        let total = sum.total();
        if !summary.is_violated() && !allowed.contains(&total) {
            let [_, query] = read.queries();
            summary.altered += 1;
            summary
                .examples
                .insert("sum".to_owned(), format!("{query} at {} is {total}, not in {allowed:?}", read.end_ms()));
        }

        // A sample stays lost even if it reappears, because a complete response has lacked it.
        counts.lost = counts.lost.max(summary.lost);
        counts.wrong = counts.wrong.max(summary.altered + summary.duplicated + summary.phantom);
        counts.found = summary.found.min(counts.acknowledged - counts.lost);
        // A gap under a warning undoes earlier checks, because the samples may have been lost since.
        let lacks_sum = summary.warned == 0 && !summary.is_violated() && total < read.sum(is_acked);
        let checked = if lacks_sum { 0 } else { summary.acked - summary.warned };
        counts.unchecked = counts.acknowledged - checked;
        if counts.unchecked == 0 && read.read_ms - plan.base_ms - KEPT_MS > self.grace_ms {
            self.retired = self.retired.plus(*counts);
            self.windows.remove(&plan.base_ms);
        }
        self.example = self.example.take().or(summary.examples.into_values().next());
    }
}

impl LedgerWindow {
    /// Selects the server. It advances with each read of this window, and from one window to the next.
    pub(crate) fn turn(&self) -> usize {
        (self.plan.base_ms / WINDOW_MS) as usize + self.reads
    }

    /// The queries for the raw samples and for their sum. Both are evaluated at [`LedgerWindow::end_ms`].
    pub(crate) fn queries(&self) -> [String; 2] {
        let raw = self.plan.selector(0, self.end_ms() - self.plan.base_ms);
        let sum = format!("sum(sum_over_time({raw}))");
        [raw, sum]
    }

    /// The end of the last recorded request.
    pub(crate) fn end_ms(&self) -> i64 {
        self.plan.base_ms + STEP_MS * self.account.requests_sent().cast_signed()
    }

    /// The sum is exact in any order of addition, because the values are small integers.
    fn sum(&self, includes: impl Fn(&WriteRecord) -> bool) -> f64 {
        let records = self.account.requests.iter().filter(|record| includes(record));
        records.flat_map(|record| self.plan.series_of(0).map(|key| self.plan.value_of(key, record.request))).sum()
    }
}

#[cfg(test)]
mod tests;
