//! Metrics with Prometheus' names.

use process::{Metrics, SummaryFamily, SummaryMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use rules::GroupDefinition;

use crate::empty_selectors::EmptySelectorSeries;

/// Upper bounds of the duration buckets, in seconds.
const DURATION_BOUNDS: [f64; 8] = [0.001, 0.01, 0.1, 1.0, 5.0, 15.0, 60.0, 120.0];

/// `rule_group`, the file and name of the group such as `rules.yml;node`, and `tenant` unless it is the default tenant.
type GroupLabel = Vec<(&'static str, String)>;
type OfGroups<T> = Family<GroupLabel, T>;
type Seconds = Gauge<f64, std::sync::atomic::AtomicU64>;

/// Durations as a summary and as a histogram, as in Prometheus. Clones share them.
#[derive(Clone)]
pub(crate) struct Durations {
    summary: SummaryMetric,
    histogram: Histogram,
}

impl Durations {
    fn new(summaries: &SummaryFamily) -> Durations {
        Durations { summary: summaries.alone(), histogram: Histogram::new(DURATION_BOUNDS) }
    }

    pub(crate) fn observe(&self, seconds: f64) {
        self.summary.observe(seconds);
        self.histogram.observe(seconds);
    }
}

/// Counts expansions of templates. Clones share the counts.
#[derive(Clone, Default)]
pub(crate) struct Expansions {
    all: Counter,
    failed: Counter,
}

impl Expansions {
    pub(crate) fn count(&self, result: Result<(), ()>) {
        self.all.inc();
        self.failed.inc_by(u64::from(result.is_err()));
    }
}

/// The metrics of all groups. Clones share them.
#[derive(Clone)]
pub(crate) struct AlerterMetrics {
    rule_duration: Durations,
    group_duration: Durations,
    evaluations: OfGroups<Counter>,
    failures: OfGroups<Counter>,
    iterations: OfGroups<Counter>,
    missed: OfGroups<Counter>,
    interval: OfGroups<Seconds>,
    last_duration: OfGroups<Seconds>,
    last_rule_duration_sum: OfGroups<Seconds>,
    last_evaluation: OfGroups<Seconds>,
    lag: OfGroups<Seconds>,
    last_restore_duration: OfGroups<Seconds>,
    last_samples: OfGroups<Gauge>,
    rules: OfGroups<Gauge>,
    /// Has the labels `rule` and `selector` in addition to those of the group.
    empty_since: OfGroups<Seconds>,
    templates: Expansions,
}

/// The metrics of one group.
#[derive(Clone)]
pub(crate) struct GroupMetrics {
    pub(crate) rule_duration: Durations,
    pub(crate) group_duration: Durations,
    pub(crate) evaluations: Counter,
    pub(crate) failures: Counter,
    pub(crate) iterations: Counter,
    pub(crate) missed: Counter,
    pub(crate) last_duration: Seconds,
    pub(crate) last_rule_duration_sum: Seconds,
    pub(crate) last_evaluation: Seconds,
    pub(crate) lag: Seconds,
    pub(crate) last_restore_duration: Seconds,
    pub(crate) last_samples: Gauge,
    pub(crate) templates: Expansions,
}

impl AlerterMetrics {
    pub(crate) fn new(metrics: &Metrics) -> AlerterMetrics {
        let help = "The duration for a rule to execute";
        let rule_durations = SummaryFamily::new("prometheus_rule_evaluation_duration_seconds", help, &[0.5, 0.9, 0.99]);
        let name = "prometheus_rule_group_duration_seconds";
        let help = "The duration of rule group evaluations";
        let group_durations = SummaryFamily::new(name, help, &[0.01, 0.05, 0.5, 0.9, 0.99]);
        metrics.register_summary(&rule_durations);
        metrics.register_summary(&group_durations);
        let all = AlerterMetrics {
            rule_duration: Durations::new(&rule_durations),
            group_duration: Durations::new(&group_durations),
            evaluations: Family::default(),
            failures: Family::default(),
            iterations: Family::default(),
            missed: Family::default(),
            interval: Family::default(),
            last_duration: Family::default(),
            last_rule_duration_sum: Family::default(),
            last_evaluation: Family::default(),
            lag: Family::default(),
            last_restore_duration: Family::default(),
            last_samples: Family::default(),
            rules: Family::default(),
            empty_since: Family::default(),
            templates: Expansions::default(),
        };
        all.register(metrics);
        all
    }

    fn register(&self, metrics: &Metrics) {
        metrics.register(|r| {
            let help = "The duration for a rule to execute";
            let name = "prometheus_rule_evaluation_duration_histogram_seconds";
            r.register(name, help, self.rule_duration.histogram.clone());
            let help = "The duration of rule group evaluations";
            let name = "prometheus_rule_group_duration_histogram_seconds";
            r.register(name, help, self.group_duration.histogram.clone());
            let help = "The total number of rule evaluations";
            r.register("prometheus_rule_evaluations", help, self.evaluations.clone());
            let help = "The total number of rule evaluation failures";
            r.register("prometheus_rule_evaluation_failures", help, self.failures.clone());
            let help = "The total number of scheduled rule group evaluations, whether executed or missed";
            r.register("prometheus_rule_group_iterations", help, self.iterations.clone());
            let help = "The total number of rule group evaluations missed due to slow rule group evaluation";
            r.register("prometheus_rule_group_iterations_missed", help, self.missed.clone());
            r.register("prometheus_rule_group_interval_seconds", "The interval of a rule group", self.interval.clone());
            let help = "The duration of the last rule group evaluation";
            r.register("prometheus_rule_group_last_duration_seconds", help, self.last_duration.clone());
            let help = "The sum of time in seconds it took to evaluate each rule in the group";
            r.register(
                "prometheus_rule_group_last_rule_duration_sum_seconds",
                help,
                self.last_rule_duration_sum.clone(),
            );
            let help = "The timestamp of the last rule group evaluation in seconds";
            r.register("prometheus_rule_group_last_evaluation_timestamp_seconds", help, self.last_evaluation.clone());
            let help = "How old the results of the last evaluation of a group were when it ended";
            r.register("narthex_ruler_rule_group_lag_seconds", help, self.lag.clone());
            let help = "The duration of the last alert rules alerts restoration using the ALERTS_FOR_STATE series";
            r.register("prometheus_rule_group_last_restore_duration_seconds", help, self.last_restore_duration.clone());
            let help = "The number of samples returned during the last rule group evaluation";
            r.register("prometheus_rule_group_last_evaluation_samples", help, self.last_samples.clone());
            r.register("prometheus_rule_group_rules", "The number of rules", self.rules.clone());
            let help = "Since when a selector that a rule needs has matched no series";
            r.register("narthex_ruler_selector_empty_since_timestamp_seconds", help, self.empty_since.clone());
            let help = "The total number of template text expansions";
            r.register("prometheus_template_text_expansions", help, self.templates.all.clone());
            let help = "The total number of template text expansion failures";
            r.register("prometheus_template_text_expansion_failures", help, self.templates.failed.clone());
        });
    }

    /// The metrics of a new group.
    pub(crate) fn for_group(&self, group: &GroupDefinition) -> GroupMetrics {
        let label = label(group);
        self.interval.get_or_create(&label).set(group.interval.as_secs_f64());
        self.rules.get_or_create(&label).set(i64::try_from(group.rules.len()).unwrap_or(i64::MAX));
        GroupMetrics {
            rule_duration: self.rule_duration.clone(),
            group_duration: self.group_duration.clone(),
            evaluations: self.evaluations.get_or_create(&label).clone(),
            failures: self.failures.get_or_create(&label).clone(),
            iterations: self.iterations.get_or_create(&label).clone(),
            missed: self.missed.get_or_create(&label).clone(),
            last_duration: self.last_duration.get_or_create(&label).clone(),
            last_rule_duration_sum: self.last_rule_duration_sum.get_or_create(&label).clone(),
            last_evaluation: self.last_evaluation.get_or_create(&label).clone(),
            lag: self.lag.get_or_create(&label).clone(),
            last_restore_duration: self.last_restore_duration.get_or_create(&label).clone(),
            last_samples: self.last_samples.get_or_create(&label).clone(),
            templates: self.templates.clone(),
        }
    }

    pub(crate) fn empty_selectors(&self, group: &GroupDefinition) -> EmptySelectorSeries {
        EmptySelectorSeries::new(self.empty_since.clone(), label(group))
    }

    /// Removes the metrics of a group.
    pub(crate) fn remove(&self, group: &GroupDefinition) {
        let label = label(group);
        self.evaluations.remove(&label);
        self.failures.remove(&label);
        self.iterations.remove(&label);
        self.missed.remove(&label);
        self.interval.remove(&label);
        self.last_duration.remove(&label);
        self.last_rule_duration_sum.remove(&label);
        self.last_evaluation.remove(&label);
        self.lag.remove(&label);
        self.last_restore_duration.remove(&label);
        self.last_samples.remove(&label);
        self.rules.remove(&label);
    }
}

fn label(GroupDefinition { tenant, file, name, .. }: &GroupDefinition) -> GroupLabel {
    let mut label = vec![("rule_group", format!("{file};{name}"))];
    if !tenant.is_anonymous() {
        label.push(("tenant", tenant.to_string()));
    }
    label
}
