//! The two versions of PromQL that are compared, and their differences.
//!
//! The grammar leaves out what 2.42 does not have: native histograms; experimental functions, `histogram_fraction` and
//! `histogram_quantiles`, `info`, `limitk`, `limit_ratio`, `sort_by_label`, `start()` and the like as numbers; `fill`;
//! `anchored` and `smoothed`; duration expressions, durations as numbers; `</` and `>/`; names in UTF-8.
//!
//! Other things changed their meaning after 2.42. Each is avoided in the comparison with it:
//! - Windows, subqueries and the lookback no longer include a sample on their left edge. So no sample lies there
//!   ([`RESIDUE_MS`]), durations are whole seconds, and subqueries are not nested.
//! - `atan2` between vectors now drops the metric name. So it is only used between numbers.
//! - `rate` and `increase` extrapolate less if a counter would be below zero. So counters stay far above zero
//!   ([`COUNTER_MIN`]) and are never reset.
//! - A duplicate match is now an error even if a comparison filters it out. So vectors are compared with `bool`.
//! - Averages are now computed from one compensated sum. So there are no averages. Other sums are compensated, too. If
//!   an expression leaves only the last digits of a sum, the results differ, which is allowed for a few
//!   ([`DIFFERING_MAX`]). `count_values` puts all digits into a label. So it only counts samples.
//! - 2.42 returns 0 for `stddev` and `stdvar` of a single NaN or infinity, and the same `predict_linear` of a range
//!   with `@` at every step.
//! - 2.42 rejects `offset 0s`, and `count_values by` three labels loses some of them after the first step. Neither
//!   occurs.
//! - Errors, warnings and infos have other texts. So only the presence of an error is compared.

/// The version of PromQL that the Prometheus of the comparison supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Language {
    /// What Debian's 2.42 and 3.14 have in common.
    Old,
    /// All of 3.14.
    Newer,
}

impl Language {
    pub(crate) fn is_newer(self) -> bool {
        self == Language::Newer
    }

    /// Replaces functions and aggregations that changed their meaning after 2.42.
    pub(crate) fn word(self, word: &'static str) -> &'static str {
        match (self, word) {
            (Language::Old, "avg") => "max",
            (Language::Old, "avg_over_time") => "max_over_time",
            (Language::Old, "stddev" | "stdvar") => "min",
            (Language::Old, "predict_linear") => "deriv",
            _ => word,
        }
    }
}

/// Queries are evaluated at this part of a second. Durations are whole seconds, and steps of subqueries are at full seconds.
/// [`off_the_edges`] moves samples away from both. Prometheus 2 includes a sample at the left edge of a window, 3 does not.
pub(crate) const RESIDUE_MS: i64 = 777;

/// Added to every counter.
pub(crate) const COUNTER_MIN: f64 = 50_000.0;

/// How many of a thousand expressions may have a different result from 2.42.
pub(crate) const DIFFERING_MAX: usize = 3;

pub(crate) fn is_counter(name: &str) -> bool {
    ["_total", "_bucket", "_count", "_sum"].iter().any(|end| name.ends_with(end))
}

/// Moves the time of a sample away from the edges of windows.
pub(crate) fn off_the_edges(at_ms: i64) -> i64 {
    match at_ms.rem_euclid(1000) {
        0 | RESIDUE_MS => at_ms + 137,
        _ => at_ms,
    }
}
