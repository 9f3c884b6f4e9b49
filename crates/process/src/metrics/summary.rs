//! Summaries: quantiles, sum and count of observed values. The library for metrics has none.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// Values from which quantiles are computed: the newest ones.
const RECENT_MAX: usize = 512;

/// The summary of one series. Clones share it.
#[derive(Clone, Debug)]
pub struct SummaryMetric(Arc<Values>);

#[derive(Debug)]
struct Values {
    count: AtomicU64,
    /// The bits of an `f64`.
    sum: AtomicU64,
    /// A ring with the bits of `f64`s.
    recent: Box<[AtomicU64]>,
}

impl Default for SummaryMetric {
    fn default() -> SummaryMetric {
        let recent = (0..RECENT_MAX).map(|_| AtomicU64::new(0)).collect();
        SummaryMetric(Arc::new(Values { count: AtomicU64::new(0), sum: AtomicU64::new(0), recent }))
    }
}

impl SummaryMetric {
    pub fn observe(&self, value: f64) {
        let Values { count, sum, recent } = &*self.0;
        let at = count.fetch_add(1, Ordering::Relaxed);
        recent[at as usize % RECENT_MAX].store(value.to_bits(), Ordering::Relaxed);
        let add = |bits| Some((f64::from_bits(bits) + value).to_bits());
        sum.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok();
    }

    /// The recent values, sorted.
    fn recent(&self) -> Vec<f64> {
        let count = usize::try_from(self.0.count.load(Ordering::Relaxed)).unwrap_or(usize::MAX).min(RECENT_MAX);
        let values = self.0.recent[..count].iter().map(|bits| f64::from_bits(bits.load(Ordering::Relaxed)));
        let mut values: Vec<f64> = values.collect();
        values.sort_unstable_by(f64::total_cmp);
        values
    }
}

/// Summaries of one name with different labels. Clones share them.
#[derive(Clone, Debug)]
pub struct SummaryFamily {
    name: &'static str,
    help: &'static str,
    quantiles: &'static [f64],
    /// By their labels as they are written, such as `interval="15s"`.
    series: Arc<Mutex<BTreeMap<String, SummaryMetric>>>,
}

impl SummaryFamily {
    /// To be registered with [`Metrics::register_summary`](super::Metrics::register_summary).
    pub fn new(name: &'static str, help: &'static str, quantiles: &'static [f64]) -> SummaryFamily {
        SummaryFamily { name, help, quantiles, series: Arc::default() }
    }

    /// The summary with this label, which is created if it does not exist. Keep it where values are observed often.
    pub fn with(&self, label: &str, value: &str) -> SummaryMetric {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        self.series.lock().entry(format!("{label}=\"{value}\"")).or_default().clone()
    }

    /// The summary without labels.
    pub fn alone(&self) -> SummaryMetric {
        self.series.lock().entry(String::new()).or_default().clone()
    }

    pub fn remove(&self, label: &str, value: &str) {
        self.series.lock().remove(&format!("{label}=\"{value}\""));
    }

    /// Writes the family in OpenMetrics.
    pub(super) fn encode(&self, body: &mut String) {
        let SummaryFamily { name, help, quantiles, series } = self;
        write!(body, "# HELP {name} {help}.\n# TYPE {name} summary\n").expect("a String takes every write");
        for (labels, summary) in &*series.lock() {
            let recent = summary.recent();
            let comma = if labels.is_empty() { "" } else { "," };
            for quantile in *quantiles {
                let value = nearest_rank(&recent, *quantile);
                writeln!(body, "{name}{{{labels}{comma}quantile=\"{quantile}\"}} {}", text(value)).expect("as above");
            }
            let braces = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
            let sum = f64::from_bits(summary.0.sum.load(Ordering::Relaxed));
            let count = summary.0.count.load(Ordering::Relaxed);
            write!(body, "{name}_sum{braces} {}\n{name}_count{braces} {count}\n", text(sum)).expect("as above");
        }
    }
}

/// NaN without values, as in Prometheus' library.
fn nearest_rank(sorted: &[f64], quantile: f64) -> f64 {
    let rank = (sorted.len() as f64 * quantile).ceil().max(1.0) as usize;
    sorted.get(rank - 1).copied().unwrap_or(f64::NAN)
}

fn text(value: f64) -> String {
    if value.is_nan() { "NaN".to_owned() } else { format!("{value:?}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Metrics;

    #[test]
    fn a_summary_has_quantiles_of_recent_values_and_the_sum_of_all() {
        let metrics = Metrics::default();
        let family = SummaryFamily::new("interval_seconds", "Intervals", &[0.5, 0.99]);
        metrics.register_summary(&family);
        let summary = family.with("interval", "15s");
        (0..1000).for_each(|_| summary.observe(2.0));
        (1..=RECENT_MAX).for_each(|i| summary.observe(i as f64));
        family.with("interval", "a\"b");
        let expected = format!(
            "# HELP interval_seconds Intervals.
# TYPE interval_seconds summary
interval_seconds{{interval=\"15s\",quantile=\"0.5\"}} 256.0
interval_seconds{{interval=\"15s\",quantile=\"0.99\"}} 507.0
interval_seconds_sum{{interval=\"15s\"}} {}.0
interval_seconds_count{{interval=\"15s\"}} 1512
interval_seconds{{interval=\"a\\\"b\",quantile=\"0.5\"}} NaN
interval_seconds{{interval=\"a\\\"b\",quantile=\"0.99\"}} NaN
interval_seconds_sum{{interval=\"a\\\"b\"}} 0.0
interval_seconds_count{{interval=\"a\\\"b\"}} 0
# EOF
",
            2000 + 512 * 513 / 2
        );
        assert_eq!(metrics.encode(), expected);
    }

    #[test]
    fn a_summary_without_labels_has_no_empty_braces() {
        let family = SummaryFamily::new("s", "Seconds", &[0.9]);
        let mut body = String::new();
        family.alone().observe(0.5);
        family.encode(&mut body);
        assert_eq!(body, "# HELP s Seconds.\n# TYPE s summary\ns{quantile=\"0.9\"} 0.5\ns_sum 0.5\ns_count 1\n");
    }
}
