//! The features in `data` of `/api/v1/status/cluster`.

use std::collections::BTreeSet;

use serde_json::Value;

/// A cluster enables these only if `--tenants.file` or a flag requests them.
const ON_REQUEST: [&str; 9] = [
    "tenants",
    "more-rules",
    "homes",
    "ha-pairs",
    "parquet-blocks",
    "retention-by-series",
    "takeover",
    "federated-rules",
    "write-routing",
];

/// The features that the node knows.
pub fn listed(status: &Value) -> BTreeSet<String> {
    names(status, |_| true)
}

pub fn enabled(status: &Value) -> BTreeSet<String> {
    names(status, |feature| feature["enabled"] == true)
}

/// Whether exactly the features are enabled that a new cluster without `--tenants.file` uses.
pub fn are_defaults(status: &Value) -> bool {
    let defaults = names(status, |feature| is_default(status, feature));
    !defaults.is_empty() && enabled(status) == defaults
}

/// The features that a cluster enables by itself, and has not enabled yet.
pub fn pending(status: &Value) -> BTreeSet<String> {
    names(status, |feature| feature["enabled"] != true && is_default(status, feature))
}

fn is_default(status: &Value, feature: &Value) -> bool {
    let has_one_group = status["groups"][1].is_null();
    !(ON_REQUEST.iter().any(|name| feature["name"] == *name) || feature["name"] == "group-failover" && has_one_group)
}

fn names(status: &Value, is_wanted: impl Fn(&Value) -> bool) -> BTreeSet<String> {
    let features = status["features"].as_array().into_iter().flatten().filter(|feature| is_wanted(feature));
    features.filter_map(|feature| feature["name"].as_str()).map(str::to_owned).collect()
}
