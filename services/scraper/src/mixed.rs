//! Notices lines of a body that `metric_relabel_configs` make the same series.

use std::collections::BTreeMap;

use health::{Problem, ProblemName};
use model::{Labels, SeriesId};

use crate::body::Rows;

/// Maximum number of metrics that one target reports.
const METRICS_MAX: usize = 10;

/// The series of a target that several lines of its last good body became.
#[derive(Default)]
pub(crate) struct MixedSeries(Vec<(SeriesId, Labels)>);

impl MixedSeries {
    /// `lines` has the series of each different line of the body. Only a new line can begin to mix a series, so a body
    /// without any costs nothing.
    pub(crate) fn update(&mut self, rows: &Rows, lines: impl Iterator<Item = SeriesId>) {
        if rows.fresh.is_empty() && self.0.is_empty() {
            return;
        }
        self.0.extend(rows.all().filter_map(|row| Some((row.id, rows.fresh.get(row.fresh as usize)?.clone()))));
        self.0.sort_unstable_by_key(|(id, _)| *id);
        self.0.dedup_by_key(|(id, _)| *id);
        let mut line_counts = vec![0_usize; self.0.len()];
        for place in lines.filter_map(|line| self.0.binary_search_by_key(&line, |(id, _)| *id).ok()) {
            line_counts[place] += 1;
        }
        let mut line_counts = line_counts.into_iter();
        self.0.retain(|_| line_counts.next() > Some(1));
        self.0.shrink_to_fit();
    }

    /// One problem for each metric.
    pub(crate) fn problems(&self, job: &str) -> Vec<Problem> {
        let by_metric = BTreeMap::from_iter(self.0.iter().map(|(_, labels)| (labels.metric_name(), labels)));
        let problem = |(metric, labels): (Option<&str>, &Labels)| {
            let subject = format!("{} of job {job}", metric.unwrap_or_default());
            let description =
                format!("metric_relabel_configs mix the values of several series of {subject}: they become {labels}.");
            let advice = "Keep the label that tells them apart. To aggregate it away, use a recording rule.";
            Problem::warning(ProblemName::SeriesMixed, subject, description, advice)
        };
        by_metric.into_iter().take(METRICS_MAX).map(problem).collect()
    }
}
