//! Scores the curves of a metric, and ranks the metrics.

use model::{Labels, TimestampMs};
use promql::ast::AggregateOp;
use promql_engine::RangeSeries;

use super::{ChangeKind, Curves, FEW_EVENTS, Measure, MetricAssessment, MetricChange, Steps};
use crate::inquiry::{aggregate, differing_labels, equalities, rounded};

/// Minimum score of a reported change. Steady growth scores 0.2.
const SCORE_MIN: f64 = 0.5;
/// Minimum number of values in a baseline. Fewer values do not show what is usual.
const BASELINE_VALUES_MIN: usize = 8;
/// Maximum score for series that begin or end. It is below the score of an `up` that falls to 0, which explains why
/// series have ended.
const PRESENCE_SCORE_MAX: f64 = 0.85;
/// Ranks a brief spike below large changes.
const SPIKE_WEIGHT: f64 = 0.6;
/// Two curves with this correlation show the same event.
const CORRELATION_MIN: f64 = 0.8;

/// A value for each step; NaN where it has none.
struct Curve {
    labels: Labels,
    values: Vec<f64>,
}

/// How far the range has left the extremes of the baseline.
struct Excess {
    score: f64,
    before: f64,
    after: f64,
    /// The first unusual step.
    step: usize,
}

pub(super) fn assess(curves: &Curves, series: &[RangeSeries]) -> MetricAssessment {
    let steps = curves.steps;
    let all: Vec<Curve> = series.iter().map(|series| Curve::from_values(series, steps)).collect();
    let lives: Vec<Curve> = series.iter().map(|series| Curve::from_presence(series, steps)).collect();
    let changes = value_change(curves, &all).into_iter().chain(presence_change(curves, &lives));
    MetricAssessment {
        change: changes.max_by(|a, b| a.score.total_cmp(&b.score)),
        has_baseline: all.iter().any(|curve| present(&curve.values[..steps.baseline]).len() >= BASELINE_VALUES_MIN),
        has_histograms: series.iter().any(|series| series.points.histograms().next().is_some()),
        ..MetricAssessment::default()
    }
}

/// Sorts the rows. One event changes many metrics, so a row absorbs the weaker rows that show the same event.
pub(super) fn rank(mut changes: Vec<MetricChange>) -> Vec<MetricChange> {
    changes.sort_by(|a, b| b.score.total_cmp(&a.score).then_with(|| a.metric.cmp(&b.metric)));
    let mut rows: Vec<MetricChange> = Vec::new();
    for change in changes {
        match rows.iter_mut().find(|row| is_same_event(row, &change)) {
            Some(row) => row.related.push(change.metric),
            None => rows.push(change),
        }
    }
    rows
}

impl Curve {
    fn from_values(series: &RangeSeries, steps: Steps) -> Curve {
        let mut values = vec![f64::NAN; steps.count];
        for (at, value) in series.points.iter().filter(|(_, value)| value.is_finite()) {
            values[steps.index(at)] = value;
        }
        Curve { labels: series.labels.without_metric_name(), values }
    }

    /// Builds a curve that is 1 wherever the series has a sample, even a NaN or infinite one.
    fn from_presence(series: &RangeSeries, steps: Steps) -> Curve {
        let mut values = vec![f64::NAN; steps.count];
        series.points.iter().for_each(|(at, _)| values[steps.index(at)] = 1.0);
        Curve { labels: series.labels.without_metric_name(), values }
    }

    /// The first step with a value, and the step after the last.
    fn life(&self) -> Option<(usize, usize)> {
        let has_value = |value: &f64| !value.is_nan();
        Some((self.values.iter().position(has_value)?, self.values.iter().rposition(has_value)? + 1))
    }

    fn points(&self, steps: Steps) -> Vec<(TimestampMs, f64)> {
        let values = self.values.iter().enumerate().filter(|(_, value)| !value.is_nan());
        values.map(|(index, value)| (steps.time(index), *value)).collect()
    }
}

impl Curves {
    fn is_rate(&self) -> bool {
        matches!(self.measure, Measure::Rate | Measure::NativeRate)
    }

    fn is_mean(&self) -> bool {
        matches!(self.measure, Measure::Mean | Measure::NativeMean)
    }

    fn is_start_time(&self) -> bool {
        ["_start_time_seconds", "_boot_time_seconds"].iter().any(|suffix| self.metric.ends_with(suffix))
    }

    /// Whether the metric name contains `unit`. Always false if the curve counts observations.
    fn has_unit(&self, unit: &str) -> bool {
        let counts = self.measure == Measure::NativeRate || self.is_rate() && self.metric.ends_with("_count");
        !counts && self.metric.split(['_', ':']).any(|word| word == unit)
    }

    /// The size of an insignificant change for a curve around `median`.
    fn noise(&self, median: f64) -> f64 {
        const MIB: f64 = 1024.0 * 1024.0;
        let floor = match self.is_rate() {
            _ if self.is_start_time() => return 10.0,
            true if self.has_unit("seconds") => 0.02,
            true if self.has_unit("bytes") => MIB / 16.0,
            // A single restart or OOM kill is significant.
            true if self.has_unit("restarts") || self.has_unit("oom") => 0.2 / self.steps.step.as_secs_f64(),
            true => FEW_EVENTS / self.steps.step.as_secs_f64(),
            false if self.has_unit("seconds") => 0.005,
            false if self.has_unit("bytes") && !self.is_mean() => MIB,
            false => 0.02,
        };
        0.1 * median.abs() + floor
    }

    /// Whether a whole-numbered gauge has left its value only briefly, so that its average has moved by less than 1.
    fn is_spike(&self, excess: &Excess, values: &[f64]) -> bool {
        let unusual_steps =
            values[excess.step..].iter().filter(|value| !value.is_nan() && **value != excess.before).count();
        let is_whole = self.measure == Measure::Value && excess.before.fract() == 0.0;
        is_whole
            && !self.has_unit("ratio")
            && !self.has_unit("seconds")
            && (excess.after - excess.before).abs() < 1.0
            && unusual_steps <= 2
    }

    fn shown(&self, value: f64) -> String {
        const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
        let per_second = if self.is_rate() { "/s" } else { "" };
        if !self.has_unit("bytes") {
            return rounded(value, 3) + per_second;
        }
        let mut value = value;
        let mut unit = 0;
        while value.abs() >= 1024.0 && unit + 1 < UNITS.len() {
            value /= 1024.0;
            unit += 1;
        }
        format!("{} {}{per_second}", rounded(value, 3), UNITS[unit])
    }
}

/// The series that has risen or fallen most.
fn value_change(curves: &Curves, all: &[Curve]) -> Option<MetricChange> {
    let steps = curves.steps;
    let excess_of = |curve: &Curve| {
        let mut values = curve.values.clone();
        // A rate is too low next to a gap, and in the last step if samples arrive late.
        for index in (steps.baseline..steps.count).filter(|_| curves.is_rate()) {
            let previous = curve.values[index - 1];
            let may_lack_end = curve.values.get(index + 1).map_or(curve.values[index] < previous, |next| next.is_nan());
            if previous.is_nan() || may_lack_end {
                values[index] = f64::NAN;
            }
        }
        let found = excess(&values, steps, |median| curves.noise(median))?;
        Some(if curves.is_spike(&found, &values) {
            Excess { score: found.score * SPIKE_WEIGHT, ..found }
        } else {
            found
        })
    };
    let changed: Vec<(&Curve, Excess)> = all.iter().filter_map(|curve| Some((curve, excess_of(curve)?))).collect();
    let series = changed.len();
    let (curve, Excess { score, before, after, step }) =
        changed.into_iter().max_by(|(_, a), (_, b)| a.score.total_cmp(&b.score))?;
    let kind = if after > before { ChangeKind::Rose } else { ChangeKind::Fell };
    let name = curves.family();
    let (of, subject) = match curves.measure {
        Measure::Value => ("value", name.to_owned()),
        Measure::Rate | Measure::NativeRate => ("rate", format!("The rate of {name}")),
        Measure::Mean | Measure::NativeMean => ("mean", format!("The mean of {name}")),
    };
    let text = match curves.is_start_time() {
        true => format!("{name} shows a restart."),
        false => format!("{subject} {} from {} to {}.", kind.as_str(), curves.shown(before), curves.shown(after)),
    };
    Some(MetricChange {
        metric: curves.metric.clone(),
        kind,
        of,
        score,
        before,
        after,
        at: steps.time(step),
        text,
        labels: curve.labels.clone(),
        series,
        expression: curves.expr(&equalities(&curve.labels)).to_string(),
        points: curve.points(steps),
        related: Vec::new(),
    })
}

/// With the excess *e* beyond the extremes of the baseline and their distance *w*, the score is
/// *e* / (*e* + *w* + noise). It loses up to a tenth if the excess is brief.
fn excess(values: &[f64], steps: Steps, noise: impl Fn(f64) -> f64) -> Option<Excess> {
    const LASTING_STEPS: usize = 4;
    let (baseline, range) = values.split_at(steps.baseline);
    let mut usual = present(baseline);
    if usual.len() < BASELINE_VALUES_MIN {
        return None;
    }
    usual.sort_unstable_by(f64::total_cmp);
    let low = usual[0];
    let high = usual[usual.len() - 1];
    let before = usual[usual.len() / 2];
    let beyond = |value: f64| (value - high).max(low - value);
    let after = present(range).into_iter().max_by(|a, b| beyond(*a).total_cmp(&beyond(*b)))?;
    let tolerance = high - low + noise(before);
    let is_unusual = |value: &f64| beyond(*value) >= tolerance && (*value > before) == (after > before);
    let step = steps.baseline + range.iter().position(is_unusual)?;
    let lasting = range.iter().filter(|value| is_unusual(value)).count().min(LASTING_STEPS);
    // Bursty series often set a new record for one step.
    let spread = if lasting == 1 { 3.0 * (high - low) } else { high - low };
    // A fall to zero, as of a full disk, then scores like a rise from zero.
    let noise = noise(before.abs().min(after.abs()));
    let score = Some(beyond(after) / (beyond(after) + spread + noise)).filter(|score| *score >= SCORE_MIN)?;
    let score = score * (0.9 + 0.1 * lasting as f64 / LASTING_STEPS as f64);
    Some(Excess { score, before, after, step })
}

/// Finds series that have begun or ended. Where such churn is usual, only the number of series is scored.
fn presence_change(curves: &Curves, all: &[Curve]) -> Option<MetricChange> {
    // A mean also has gaps wherever there are no observations.
    if curves.is_mean() {
        return None;
    }
    let steps = curves.steps;
    let lives: Vec<(&Curve, (usize, usize))> = all.iter().filter_map(|curve| Some((curve, curve.life()?))).collect();
    let began = Vec::from_iter(lives.iter().filter(|(_, (first, _))| *first >= steps.baseline));
    let ended = Vec::from_iter(
        lives.iter().filter(|(_, (first, end))| *first < steps.baseline && (steps.baseline..steps.count).contains(end)),
    );
    let count_at = |index: usize| all.iter().filter(|curve| !curve.values[index].is_nan()).count() as f64;
    let counts: Vec<f64> = (0..steps.count).map(count_at).collect();
    let oldest = lives.iter().map(|(_, (first, _))| *first).min()?.min(steps.baseline);
    let has_churn =
        lives.iter().any(|(_, (first, end))| (oldest + 1..steps.baseline).contains(first) || *end < steps.baseline)
            || counts[oldest..steps.baseline].windows(2).any(|pair| pair[0] != pair[1]);
    let before = counts[steps.baseline - 1];
    let share = |changed: usize| 0.6 + (PRESENCE_SCORE_MAX - 0.6) * (changed as f64 / before.max(1.0)).min(1.0);
    let (is_more, checked) = if has_churn {
        let found = excess(&counts, steps, |median| 0.1 * median + 1.0)?;
        (found.after > found.before, Excess { score: found.score.min(PRESENCE_SCORE_MAX), ..found })
    } else if began.len() >= ended.len() {
        let step = began.iter().map(|(_, (first, _))| *first).min()?;
        let after = counts[step..].iter().copied().fold(0.0, f64::max);
        (true, Excess { score: share(began.len()), before, after, step })
    } else {
        let step = ended.iter().map(|(_, (_, end))| *end).min()?;
        (false, Excess { score: share(ended.len()), before, after: counts[steps.count - 1], step })
    };
    let changed = if is_more { &began } else { &ended };
    let (example, _) = changed.first()?;
    let metric = &curves.metric;
    let mut kind = if is_more { ChangeKind::Began } else { ChangeKind::Ended };
    let mut text = format!("{} series of {metric} {}.", changed.len(), kind.as_str());
    let mut matchers = curves.matchers.clone();
    let mut counted = Curve { labels: Labels::empty(), values: counts };
    let mut after = checked.after;
    if !has_churn
        && began.len() == ended.len()
        && let Some((label, old)) = ended.iter().find_map(|(old, _)| Some((replaced_label(metric, old, example)?, old)))
    {
        let [from, to] = [old, example].map(|curve| curve.labels.get(&label).unwrap_or_default().to_owned());
        let [shown_from, shown_to] = [&from, &to].map(|value| promql::quoted(value.as_bytes()));
        text = format!("The label {label} of {metric} changed from {shown_from} to {shown_to}.");
        kind = ChangeKind::Relabelled { label, from, to };
        after = counted.values[steps.count - 1];
        matchers = equalities(&example.labels);
        counted.values = example.values.iter().map(|value| f64::from(!value.is_nan())).collect();
    }
    Some(MetricChange {
        metric: metric.clone(),
        kind,
        of: "count",
        score: checked.score,
        before: checked.before,
        after,
        at: steps.time(checked.step),
        text,
        labels: example.labels.clone(),
        series: changed.len(),
        expression: aggregate(AggregateOp::Count, None, curves.expr(&matchers)).to_string(),
        points: counted.points(steps).into_iter().filter(|(_, count)| *count > 0.0).collect(),
        related: Vec::new(),
    })
}

/// The one label in which the series differ. A new version changes several labels of an info metric.
fn replaced_label(metric: &str, old: &Curve, new: &Curve) -> Option<String> {
    let mut differing = differing_labels(&old.labels, &new.labels);
    if metric.ends_with("_info") && differing.iter().any(|label| label == "version") {
        return Some("version".to_owned());
    }
    differing.pop().filter(|_| differing.is_empty())
}

/// Whether two changes show the same event. `a` must have the higher score.
fn is_same_event(a: &MetricChange, b: &MetricChange) -> bool {
    if a.of == "count" || b.of == "count" {
        // A rate begins and ends up to a step apart from a gauge.
        let step = a.points.windows(2).chain(b.points.windows(2)).map(|pair| (pair[1].0 - pair[0].0).0).min();
        return a.kind == b.kind && (a.at - b.at).0.abs() <= step.unwrap_or(0);
    }
    // A small change must not hide a large one of the same unit.
    let size = |change: &MetricChange| (change.after - change.before).abs();
    if a.of == b.of && a.metric.rsplit('_').next() == b.metric.rsplit('_').next() && size(b) > 4.0 * size(a) {
        return false;
    }
    // Independent events at the same time have similar curves, too. The second word of a name is usually its subsystem.
    a.metric.split('_').take(2).eq(b.metric.split('_').take(2)) && correlation(a, b).abs() >= CORRELATION_MIN
}

/// Pearson's coefficient at the steps that both have.
fn correlation(a: &MetricChange, b: &MetricChange) -> f64 {
    let of_b = |at: &TimestampMs| b.points.binary_search_by_key(at, |(at, _)| *at).ok().map(|index| b.points[index].1);
    let pairs: Vec<(f64, f64)> = a.points.iter().filter_map(|(at, value)| Some((*value, of_b(at)?))).collect();
    let mean = |of: &dyn Fn(f64, f64) -> f64| pairs.iter().map(|(x, y)| of(*x, *y)).sum::<f64>() / pairs.len() as f64;
    let mean_x = mean(&|x, _| x);
    let mean_y = mean(&|_, y| y);
    let spread = (mean(&|x, _| (x - mean_x).powi(2)) * mean(&|_, y| (y - mean_y).powi(2))).sqrt();
    mean(&|x, y| (x - mean_x) * (y - mean_y)) / spread
}

fn present(values: &[f64]) -> Vec<f64> {
    values.iter().copied().filter(|value| !value.is_nan()).collect()
}
