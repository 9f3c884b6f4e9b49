//! Runs the queries of consecutive small rules together, so that they share their calls to each group of ingesters.
//!
//! None of these rules reads an earlier one of them, and their results are processed in order. So the outcome is that of an
//! evaluation one after another.

use evaluator::TaskTrace;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use role_api::ReadScope;
use tokio::time::Instant;

use super::evaluation::RuleQueryResult;
use super::{Evaluation, GroupLoop};

/// Maximum number of rules that are queried together. Each takes a query slot.
const RULES_MAX: usize = 8;
/// Maximum number of series that a small rule reads. Limits the memory of the queries.
const SERIES_MAX: usize = 2000;
/// Maximum number of bytes that a small rule reads. Also counts long ranges, and series that a join drops.
const READ_BYTES_MAX: u64 = 2 << 20;

impl GroupLoop {
    /// The batches of the next evaluation, in which small rules are joined.
    pub(super) fn joined_batches(&self) -> Vec<Vec<usize>> {
        let mut joined: Vec<Vec<usize>> = Vec::new();
        for batch in &self.batches {
            let can_join = |earlier: &&mut Vec<usize>| {
                let is_read = batch.iter().flat_map(|rule| &self.reads[*rule]).any(|read| earlier.contains(read));
                self.are_small(earlier) && self.are_small(batch) && !is_read && earlier.len() + batch.len() <= RULES_MAX
            };
            match joined.last_mut().filter(can_join) {
                Some(earlier) => earlier.extend(batch),
                None => joined.push(batch.clone()),
            }
        }
        joined
    }

    pub(super) fn are_small(&self, batch: &[usize]) -> bool {
        batch.len() <= RULES_MAX && batch.iter().all(|rule| self.is_small[*rule])
    }

    /// Remembers for the next evaluation whether a rule is small.
    pub(super) fn record_size(&mut self, response: &RuleQueryResult) {
        let tasks = || Vec::from_iter(response.trace.slices().into_iter().flat_map(|slice| slice.tasks));
        self.is_small[response.rule] =
            ReadScope::spans_groups() && response.result.is_ok() && have_read_little(&tasks());
    }

    /// Returns the duration of all rules in seconds.
    pub(super) async fn evaluate_small(&mut self, batch: &[usize], evaluation: &Evaluation) -> f64 {
        let started = Instant::now();
        let queries = FuturesOrdered::from_iter(batch.iter().map(|rule| self.query(*rule, evaluation)));
        let responses: Vec<RuleQueryResult> = queries.collect().await;
        responses.iter().for_each(|response| self.record_size(response));
        // The queries have overlapped, and their durations should add up to that of the group.
        let summed: f64 = responses.iter().map(|response| response.seconds).sum();
        let share = (started.elapsed().as_secs_f64() / summed).min(1.0);
        let mut of_rules = 0.0;
        for response in responses {
            of_rules += self
                .process_result(RuleQueryResult { seconds: response.seconds * share, ..response }, evaluation)
                .await;
        }
        of_rules
    }
}

fn have_read_little(tasks: &[TaskTrace]) -> bool {
    let series: usize = tasks.iter().map(|task| task.series).sum();
    let costs = tasks.iter().map(|task| task.cost);
    let bytes: u64 = costs.map(|cost| cost.network_bytes + cost.bucket_bytes + cost.cache_bytes).sum();
    series <= SERIES_MAX && bytes <= READ_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use evaluator::EvaluationPlace;
    use storage::TaskCost;

    use super::*;

    #[test]
    fn a_rule_that_reads_many_bytes_for_few_series_is_not_small() {
        for (series, network_bytes, cache_bytes, expected) in
            [(20, 9000, 0, true), (3000, 9000, 0, false), (20, 9 << 20, 0, false), (20, 9000, 9 << 20, false)]
        {
            let task = TaskTrace {
                matchers: Vec::new(),
                place: EvaluationPlace::Node(String::new()),
                sources: None,
                series,
                has_matched: true,
                duration: Duration::ZERO,
                cost: TaskCost { network_bytes, cache_bytes, ..TaskCost::default() },
            };
            assert_eq!(have_read_little(&[task]), expected);
        }
    }
}
