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
/// Two scrapers or rulers see a series begin and end at other times. So a server lacks a series only if it also has no
/// sample this long before or after the window.
const EDGE_MARGIN: DurationMs = DurationMs::mins(1);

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

/// How many series a label set in the responses stands for on each server.
#[derive(Default)]
struct SeriesCount {
    narthex: u64,
    reference: u64,
    /// Whether the reference has a native histogram.
    is_histogram: bool,
}

type SeriesCounts = BTreeMap<LabelSet, SeriesCount>;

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
    let has_own_site_label = scope.own_site_label(selector).is_some();
    let expr = selector.to_expr();
    let of_narthex =
        if has_own_site_label { scope.for_narthex_with_own_values(&expr) } else { scope.for_narthex(&expr) };
    let of_reference = scope.for_reference(&expr);
    let list = |listing: Listing, margin: DurationMs| {
        let query = |server, selector: &str| {
            let series = format!("last_over_time({selector}[{}])", DurationMs(window.0 + 2 * margin.0));
            let query = match listing {
                Listing::Series => series,
                Listing::CountOfMetric => format!("count by ({METRIC_NAME}) ({series})"),
            };
            server::query(server, &query, EvaluationTimes::Instant(scope.end + margin))
        };
        let results =
            ServerErrors::join(query(&servers.narthex, &of_narthex), query(&servers.reference, &of_reference))?;
        Ok(count_series(scope, results, listing))
    };
    let request = |listing: Listing| {
        let mut counts = list(listing, DurationMs::ZERO)?;
        if has_own_site_label {
            // Further series in Narthex may belong to another site.
            counts.retain(|_, count| count.reference > 0);
            counts.values_mut().for_each(|count| count.narthex = count.narthex.min(count.reference));
        }
        if counts.values().all(|count| count.narthex == count.reference) {
            return Ok(SeriesComparison { has_series: !counts.is_empty(), differences: BTreeMap::new() });
        }
        let differences = find_differences(counts, &list(listing, EDGE_MARGIN)?, window);
        Ok(SeriesComparison { has_series: true, differences })
    };
    request(Listing::Series).or_else(|errors: ServerErrors| {
        let is_too_large = [&errors.narthex, &errors.reference].into_iter().flatten().all(|error| error.is_limit());
        if is_too_large { request(Listing::CountOfMetric) } else { Err(errors) }
    })
}

fn count_series(scope: &ComparisonScope, results: [QueryResult; 2], listing: Listing) -> SeriesCounts {
    let [narthex, reference] = results.map(|result| {
        result.series.into_iter().filter_map(|mut series| {
            series.labels.retain(|name, _| !scope.ignored_labels.contains(name));
            Some((series.labels, series.points.pop()?.1))
        })
    });
    let count = |value: &PointValue| match (listing, value) {
        (Listing::CountOfMetric, PointValue::Float(count)) => u64::from(*count as u32),
        _ => 1,
    };
    let mut counts = SeriesCounts::new();
    for (labels, value) in narthex {
        counts.entry(labels).or_default().narthex = count(&value);
    }
    for (labels, value) in reference {
        let entry = counts.entry(labels).or_default();
        entry.reference = count(&value);
        entry.is_histogram = matches!(value, PointValue::Histogram(_));
    }
    counts
}

/// Returns the differences by metric name.
fn find_differences(
    counts: SeriesCounts,
    with_margin: &SeriesCounts,
    window: DurationMs,
) -> BTreeMap<String, SeriesDifference> {
    let mut differences = BTreeMap::<String, SeriesDifference>::new();
    for (labels, count) in counts {
        let wider = with_margin.get(&labels).unwrap_or(&count);
        let missing = count.reference.saturating_sub(wider.narthex);
        let extra = count.narthex.saturating_sub(wider.reference);
        let metric = differences.entry(labels.get(METRIC_NAME).cloned().unwrap_or_default()).or_default();
        if metric.missing_count == 0 && (missing > 0 || extra > 0 && metric.extra_count == 0) {
            metric.example = labels;
        }
        metric.window = window;
        metric.reference_count += count.reference;
        metric.missing_count += missing;
        metric.extra_count += extra;
        metric.lacks_native_histograms |= missing > 0 && count.is_histogram;
    }
    differences.retain(|_, metric| metric.count() > 0);
    differences
}

impl SeriesDifference {
    pub(crate) fn count(&self) -> u64 {
        self.missing_count + self.extra_count
    }
}
