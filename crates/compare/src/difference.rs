//! Finds the first point at which two results differ.

use std::collections::{BTreeMap, BTreeSet};

use model::TimestampMs;

use crate::result::{LabelSet, PointValue, QueryResult};

/// The order of a sum changes its last digits.
const RELATIVE_ERROR_MAX: f64 = 1e-9;
/// After a subtraction, the rounding error of a sum can be all that is left.
const ABSOLUTE_ERROR_MAX: f64 = 1e-12;

/// How two results are compared.
#[derive(Clone, Copy)]
pub(crate) struct ComparisonOptions<'a> {
    pub(crate) ignored_labels: &'a BTreeSet<String>,
    /// The share of the larger value by which two values may differ. `None` allows no rounding errors either.
    pub(crate) tolerance: Option<f64>,
}

/// A point that is missing on one side, or has different values.
#[derive(Debug)]
pub(crate) struct Difference {
    pub(crate) labels: LabelSet,
    pub(crate) at: TimestampMs,
    /// Several series can have the same labels once some are ignored.
    pub(crate) narthex: Vec<PointValue>,
    pub(crate) reference: Vec<PointValue>,
    /// Number of series that differ at any time.
    pub(crate) series_count: usize,
    /// Whether both sides have this series, but never at the same time.
    pub(crate) has_other_timestamps: bool,
    /// Whether one side lacks this series altogether.
    pub(crate) is_on_one_side: bool,
}

/// The points of a series, sorted by time.
type Points<'a> = Vec<&'a (TimestampMs, PointValue)>;

impl ComparisonOptions<'_> {
    /// Returns the oldest difference.
    pub(crate) fn first_difference(self, narthex: &QueryResult, reference: &QueryResult) -> Option<Difference> {
        let mut by_labels = BTreeMap::<LabelSet, [Points<'_>; 2]>::new();
        for (side, result) in [narthex, reference].into_iter().enumerate() {
            for series in &result.series {
                let mut labels = series.labels.clone();
                labels.retain(|name, _| !self.ignored_labels.contains(name));
                by_labels.entry(labels).or_default()[side].extend(&series.points);
            }
        }
        for points in by_labels.values_mut().flatten() {
            points.sort_by_key(|(at, _)| *at);
        }
        let differing = by_labels.iter().filter_map(|(labels, sides)| Some((self.first_time(sides)?, labels)));
        let differing = Vec::from_iter(differing);
        let &(at, labels) = differing.iter().min()?;
        let values_at = |points: &Points<'_>| {
            Vec::from_iter(points.iter().filter(|(time, _)| *time == at).map(|(_, value)| value.clone()))
        };
        let [narthex, reference] = by_labels[labels].each_ref().map(values_at);
        let [first, second] = &by_labels[labels];
        let is_shared =
            |(time, _): &&(TimestampMs, PointValue)| second.binary_search_by_key(time, |point| point.0).is_ok();
        let is_on_one_side = first.is_empty() || second.is_empty();
        let has_other_timestamps = !is_on_one_side && !first.iter().any(is_shared);
        let series_count = differing.len();
        Some(Difference {
            labels: labels.clone(),
            at,
            narthex,
            reference,
            series_count,
            has_other_timestamps,
            is_on_one_side,
        })
    }

    /// Whether both results have the same floats at each time, in whichever series.
    pub(crate) fn have_same_values(self, narthex: &QueryResult, reference: &QueryResult) -> bool {
        let sides = [narthex, reference].map(|result| {
            let mut points: Points<'_> = result.series.iter().flat_map(|series| &series.points).collect();
            points.sort_by(|a, b| a.0.cmp(&b.0).then(numbers(&a.1)[0].total_cmp(&numbers(&b.1)[0])));
            points
        });
        self.first_time(&sides).is_none()
    }

    fn first_time(self, [narthex, reference]: &[Points<'_>; 2]) -> Option<TimestampMs> {
        let pairs = narthex.iter().zip(reference);
        let equal = pairs.take_while(|(a, b)| a.0 == b.0 && self.is_close(&a.1, &b.1)).count();
        narthex.get(equal).into_iter().chain(reference.get(equal)).map(|(at, _)| *at).min()
    }

    fn is_close(self, a: &PointValue, b: &PointValue) -> bool {
        let is_close = |(a, b): (&f64, &f64)| {
            let error_max = |share: f64| (share.max(RELATIVE_ERROR_MAX) * a.abs().max(b.abs())).max(ABSOLUTE_ERROR_MAX);
            let error_max = self.tolerance.map_or(0.0, error_max);
            a == b || a.is_nan() && b.is_nan() || error_max.is_finite() && (a - b).abs() <= error_max
        };
        numbers(a).len() == numbers(b).len() && numbers(a).iter().zip(numbers(b)).all(is_close)
    }
}

fn numbers(value: &PointValue) -> &[f64] {
    match value {
        PointValue::Float(value) => std::slice::from_ref(value),
        PointValue::Histogram(numbers) => numbers,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a:1,_,3` is a series with `pod="a"` and samples at the seconds 0 and 2. `a/x` also has `site="x"`.
    fn result(text: &str) -> QueryResult {
        let series = text.split_whitespace().map(|series| {
            let (name, values) = series.split_once(':').unwrap();
            let (pod, site) = name.split_once('/').unwrap_or((name, "any"));
            let values = Vec::from_iter(values.split(',').enumerate().filter(|(_, value)| *value != "_"));
            serde_json::json!({"metric": {"pod": pod, "site": site}, "values": values})
        });
        let body = serde_json::json!({"data": {"resultType": "matrix", "result": Vec::from_iter(series)}});
        crate::result::parse(body.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn the_oldest_difference_is_found() {
        let ignored_labels = &BTreeSet::from(["site".to_owned()]);
        for (narthex, reference, tolerance, expected) in [
            ("a/eu:1,NaN,+Inf b:0", "b:1e-13 a:1.0000000000001,NaN,+Inf", 0.0, ""),
            ("a:1,2", "a:1,2 b:_,5", 0.0, "b 1000 [] [5] 1"),
            ("a:1,_,3", "a:1,2,3", 0.0, "a 1000 [] [2] 1"),
            ("a:1,2,3", "a:1,2", 0.0, "a 2000 [3] [] 1"),
            ("a:1,2,4 b:1,7", "a:1,2,3 b:1,8", 0.0, "b 1000 [7] [8] 2"),
            ("a:1.000001", "a:1", 0.0, "a 0 [1.000001] [1] 1"),
            ("a:+Inf", "a:1", 0.5, "a 0 [+Inf] [1] 1"),
            ("a:NaN", "a:0", 0.5, "a 0 [NaN] [0] 1"),
            ("a:100,100", "a:96,94", 0.05, "a 1000 [100] [94] 1"),
            ("a/eu:1 a/us:1", "a:1", 0.0, "a 0 [1, 1] [1] 1"),
            ("a/eu:1,_ a/us:_,2", "a:1,2", 0.0, ""),
        ] {
            let found = ComparisonOptions { ignored_labels, tolerance: Some(tolerance) }
                .first_difference(&result(narthex), &result(reference));
            let found = found.map(|found| {
                let [a, b] = [&found.narthex, &found.reference]
                    .map(|values| Vec::from_iter(values.iter().map(ToString::to_string)).join(", "));
                format!("{} {} [{a}] [{b}] {}", found.labels["pod"], found.at.0, found.series_count)
            });
            assert_eq!(found.unwrap_or_default(), expected, "{narthex}");
        }
    }

    #[test]
    fn raw_samples_may_not_differ_in_their_last_digits() {
        let exact = ComparisonOptions { ignored_labels: &BTreeSet::new(), tolerance: None };
        assert!(exact.first_difference(&result("a:NaN,1000000000001"), &result("a:NaN,1000000000000")).is_some());
    }

    #[test]
    fn ties_have_the_same_values_in_other_series() {
        let comparison = ComparisonOptions { ignored_labels: &BTreeSet::new(), tolerance: Some(0.0) };
        assert!(comparison.have_same_values(&result("a:2,2 b:1,1"), &result("c:1,_ b:_,1 a:2,2")));
        assert!(!comparison.have_same_values(&result("a:2,2 b:1,1"), &result("c:1,3 a:2,2")));
    }

    #[test]
    fn histograms_are_compared_by_their_buckets() {
        let histogram = |count: &str| {
            let point = format!(r#"[1,{{"count":"3","sum":"4","buckets":[[0,"1","2","{count}"],[0,"2","4","1"]]}}]"#);
            let body =
                format!(r#"{{"data":{{"resultType":"vector","result":[{{"metric":{{}},"histogram":{point}}}]}}}}"#);
            crate::result::parse(body.as_bytes()).unwrap()
        };
        let comparison = ComparisonOptions { ignored_labels: &BTreeSet::new(), tolerance: Some(0.0) };
        assert!(comparison.first_difference(&histogram("2"), &histogram("2")).is_none());
        assert!(comparison.first_difference(&histogram("2"), &histogram("1")).is_some());
    }
}
