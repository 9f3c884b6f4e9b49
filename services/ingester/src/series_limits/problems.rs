//! What the limits report to the list of problems.

use health::Problem;
use model::DurationMs;
use role_api::{LimitStatus, RefusedMetric};

use crate::Ingester;

/// A metric is a problem for this long after its last refusal.
const REFUSAL_LASTS: DurationMs = DurationMs::mins(5);
/// A metric that explodes is stopped at 80 % of a budget, so the warning must come earlier.
const NEAR_PERCENT: u64 = 70;

impl Ingester {
    pub(crate) fn limit_problems(&self) -> Vec<Problem> {
        let LimitStatus { series, series_max, bytes, bytes_max, refused } = self.limit_status();
        let now = self.now();
        let mut problems: Vec<Problem> =
            refused.iter().filter(|metric| now - metric.last_refused < REFUSAL_LASTS).map(of_refused).collect();
        if self.is_out_of_memory() {
            problems.push(Problem::critical(
                "NarthexOutOfMemory",
                "",
                "The process uses more than 90 % of its memory, and refuses all writes.",
                "Give it more memory, or delete series.",
            ));
        }
        for (used, max, what) in [(bytes, bytes_max, "--memory.limit"), (series, series_max, "--storage.max-series")] {
            if let Some(percent) = (used * 100).checked_div(max).filter(|percent| *percent >= NEAR_PERCENT) {
                let description = format!("Series take {percent} % of what they may take of {what}.");
                let advice = "Raise the limit, add a group of ingesters, or drop series.";
                problems.push(Problem::warning("NarthexSeriesNearLimit", what, description, advice));
            }
        }
        if self.head().dropped_metadata() > 0 {
            problems.push(Problem::info(
                "NarthexMetadataDropped",
                "",
                "There are too many metric families: the metadata of further ones is not stored. Their samples are.",
                "Look for metric names that contain an id.",
            ));
        }
        problems
    }
}

fn of_refused(RefusedMetric { job, metric, label, series, .. }: &RefusedMetric) -> Problem {
    Problem::critical(
        "NarthexSeriesRefused",
        format!("{job}/{metric}"),
        format!("New series of metric {metric:?} of job {job:?} are refused. It has {series} series in this ingester."),
        format!("Drop its label {label:?}, which has the most values, or raise the limit."),
    )
}
