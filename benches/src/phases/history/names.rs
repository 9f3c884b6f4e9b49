//! The names of figures. `x` is a counter.

pub(crate) const DASHBOARD: &str = "month: sum by (rate(x[$__rate_interval])) in steps of an hour";
pub(crate) const FIVE_MINUTES: &str = "month: sum by (rate(x[5m])) in steps of an hour";
pub(crate) const SLO: &str = "month: ratio of two increase(x[30d])";
pub(crate) const ALL_SAMPLES: &str = "month: sum(changes(x[1h])), which reads all samples";
pub(crate) const OLD_HOUR: &str = "month: one hour of an old day";
pub(crate) const YEAR_SUM: &str = "year: sum(x) in steps of 12 hours";
pub(crate) const YEAR_RATE: &str = "year: sum(rate(x[5m])) in steps of 12 hours";
pub(crate) const YEAR_QUANTILE: &str = "year: quantile_over_time of one gauge over 30d in 730 steps";
pub(crate) const BYTES: &str = "whole target: bytes per sample";
pub(crate) const SKELETONS: &str = "whole target: bytes of skeletons, to the rest";
pub(crate) const DIFFERENT: &str = "answers that differ from Prometheus'";
