//! Exports the selectors that rules need, and that match no series.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;

use limits::shortened;
use model::DurationMs;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use rules::{EmptySelector, GroupStatus};

type LabelSet = Vec<(&'static str, String)>;

/// The series of one group. They end when this is dropped.
pub(crate) struct EmptySelectorSeries {
    family: Family<LabelSet, Gauge<f64, AtomicU64>>,
    of_group: LabelSet,
    /// The exported selectors of each rule.
    shown: Vec<Vec<EmptySelector>>,
    series: HashMap<LabelSet, f64>,
}

impl EmptySelectorSeries {
    pub(crate) fn new(family: Family<LabelSet, Gauge<f64, AtomicU64>>, of_group: LabelSet) -> EmptySelectorSeries {
        EmptySelectorSeries { family, of_group, shown: Vec::new(), series: HashMap::new() }
    }

    pub(crate) fn show(&mut self, status: &GroupStatus) {
        let current = status.rules.iter().map(|rule| &rule.empty_selectors);
        if current.clone().eq(&self.shown) {
            return;
        }
        self.shown = current.cloned().collect();
        let mut series = HashMap::new();
        for rule in &status.rules {
            for empty in &rule.empty_selectors {
                let mut labels = self.of_group.clone();
                labels.push(("rule", shortened(&rule.name).into_owned()));
                labels.push(("selector", shortened(&empty.selector).into_owned()));
                series.insert(labels, DurationMs(empty.since.0).as_secs_f64());
            }
        }
        self.replace(series);
    }

    fn replace(&mut self, series: HashMap<LabelSet, f64>) {
        for ended in self.series.keys().filter(|labels| !series.contains_key(*labels)) {
            self.family.remove(ended);
        }
        for (labels, since) in &series {
            self.family.get_or_create(labels).set(*since);
        }
        self.series = series;
    }
}

impl Drop for EmptySelectorSeries {
    fn drop(&mut self) {
        self.replace(HashMap::new());
    }
}
