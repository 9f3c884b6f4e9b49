//! Compares the series of a selector. A healthy alert has no result on either server, so only its series show whether
//! it can fire.

use std::collections::BTreeMap;

use model::{DurationMs, METRIC_NAME};

use crate::reason::ServerErrors;
use crate::result::{LabelSet, PointValue, QueryResult};
use crate::scope::ComparisonScope;
use crate::selectors::Selector;
use crate::server::{self, EvaluationTimes, Servers};

/// Bounds the cost of a selector.
const WINDOW_MAX: DurationMs = DurationMs::hours(1);

#[derive(Default)]
pub(crate) struct SeriesComparison {
    /// Whether either server has a series.
    pub(crate) has_series: bool,
    /// By metric name.
    pub(crate) differences: BTreeMap<String, SeriesDifference>,
}

/// The series of one metric that a selector finds on only one server.
#[derive(Clone, Default)]
pub(crate) struct SeriesDifference {
    /// The series have samples within this time before the end of the scope.
    pub(crate) window: DurationMs,
    pub(crate) reference_count: u64,
    pub(crate) missing_count: u64,
    pub(crate) extra_count: u64,
    /// A missing series if there is one, and else an extra one.
    pub(crate) example: LabelSet,
    pub(crate) lacks_native_histograms: bool,
}

/// What a series in a response stands for.
#[derive(Clone, Copy)]
enum Listing {
    Series,
    CountOfMetric,
}

/// The long window finds sparse series. The short one finds series that have stopped arriving on one server.
///
/// It uses queries, because the series API may list series from outside the time range.
pub(crate) fn compare(
    servers: &Servers,
    scope: &ComparisonScope,
    selector: &Selector,
    lookback: DurationMs,
) -> Result<SeriesComparison, ServerErrors> {
    let long = scope.shortened(WINDOW_MAX);
    let comparison = compare_window(servers, scope, selector, long)?;
    if !comparison.has_series || lookback >= long {
        return Ok(comparison);
    }
    let mut recent = compare_window(servers, scope, selector, lookback)?;
    recent.differences.extend(comparison.differences);
    Ok(SeriesComparison { has_series: true, ..recent })
}

fn compare_window(
    servers: &Servers,
    scope: &ComparisonScope,
    selector: &Selector,
    window: DurationMs,
) -> Result<SeriesComparison, ServerErrors> {
    let request = |listing: Listing| {
        let query = |server, selector: String| {
            let series = format!("last_over_time({selector}[{window}])");
            let query = match listing {
                Listing::Series => series,
                Listing::CountOfMetric => format!("count by ({METRIC_NAME}) ({series})"),
            };
            server::query(server, &query, EvaluationTimes::Instant(scope.end))
        };
        let expr = selector.to_expr();
        let of_narthex = query(&servers.narthex, scope.for_narthex(&expr));
        let results = ServerErrors::join(of_narthex, query(&servers.reference, scope.for_reference(&expr)))?;
        Ok(compare_results(scope, results, listing, window))
    };
    request(Listing::Series).or_else(|errors: ServerErrors| {
        let is_too_large = [&errors.narthex, &errors.reference].into_iter().flatten().all(|error| error.is_limit());
        if is_too_large { request(Listing::CountOfMetric) } else { Err(errors) }
    })
}

fn compare_results(
    scope: &ComparisonScope,
    results: [QueryResult; 2],
    listing: Listing,
    window: DurationMs,
) -> SeriesComparison {
    let mut values = BTreeMap::<LabelSet, [Option<PointValue>; 2]>::new();
    for (side, result) in results.into_iter().enumerate() {
        for mut series in result.series {
            series.labels.retain(|name, _| !scope.ignored_labels.contains(name));
            values.entry(series.labels).or_default()[side] = series.points.pop().map(|(_, value)| value);
        }
    }
    // Narthex has these series under another value of the site label.
    values.retain(|labels, _| labels.get(METRIC_NAME).is_none_or(|name| !scope.conflicting_metrics.contains_key(name)));
    let has_series = !values.is_empty();
    let mut differences = BTreeMap::<String, SeriesDifference>::new();
    for (labels, sides) in values {
        let [narthex, reference] = sides.each_ref().map(|value| match (listing, value) {
            (Listing::CountOfMetric, Some(PointValue::Float(count))) => u64::from(*count as u32),
            _ => u64::from(value.is_some()),
        });
        let metric = differences.entry(labels.get(METRIC_NAME).cloned().unwrap_or_default()).or_default();
        if metric.missing_count == 0 && (narthex < reference || narthex > reference && metric.extra_count == 0) {
            metric.example = labels;
        }
        metric.window = window;
        metric.reference_count += reference;
        metric.missing_count += reference.saturating_sub(narthex);
        metric.extra_count += narthex.saturating_sub(reference);
        metric.lacks_native_histograms |= matches!(sides, [None, Some(PointValue::Histogram(_))]);
    }
    differences.retain(|_, metric| metric.count() > 0);
    SeriesComparison { has_series, differences }
}

impl SeriesDifference {
    pub(crate) fn count(&self) -> u64 {
        self.missing_count + self.extra_count
    }
}
