//! The endpoint `features`: which features are enabled.

use std::collections::BTreeMap;

use json::{put_list, put_text};
use promql::functions::FUNCTIONS;

use super::Api;
use super::response::{ApiResponse, ApiResult};

type Features = BTreeMap<String, BTreeMap<String, bool>>;

/// Features of the API and the language. The names are Prometheus'.
fn own_features(api: &Api) -> [(&'static str, &'static str, bool); 33] {
    let parse = &api.options.parse;
    let engine = &api.options.engine;
    [
        ("api", "admin", api.options.administration.is_some()),
        ("api", "exclude_alerts", true),
        ("api", "label_values_match", true),
        ("api", "lifecycle", api.options.lifecycle_enabled),
        ("api", "openapi_3.1", true),
        ("api", "query_stats", true),
        ("api", "query_warnings", true),
        ("api", "search", false),
        ("api", "time_range_labels", true),
        ("api", "time_range_series", true),
        ("promql", "at_modifier", true),
        ("promql", "anchored", parse.extended_range_selectors),
        ("promql", "bool", true),
        ("promql", "by", true),
        ("promql", "delayed_name_removal", engine.delayed_name_removal),
        ("promql", "duration_expr", parse.duration_expressions),
        ("promql", "fill", parse.binop_fill_modifiers),
        ("promql", "fill_left", parse.binop_fill_modifiers),
        ("promql", "fill_right", parse.binop_fill_modifiers),
        ("promql", "group_left", true),
        ("promql", "group_right", true),
        ("promql", "ignoring", true),
        ("promql", "negative_offset", true),
        ("promql", "offset", true),
        ("promql", "on", true),
        ("promql", "per_query_lookback_delta", true),
        ("promql", "per_step_stats", engine.per_step_stats),
        ("promql", "smoothed", parse.extended_range_selectors),
        ("promql", "subqueries", true),
        ("promql", "type_and_unit_labels", engine.type_and_unit_labels),
        ("promql", "without", true),
        ("prometheus", "agent_mode", false),
        ("prometheus", "server_mode", true),
    ]
}

const OPERATORS: &str = "!= !~ % * + - / < </ <= == =~ > >/ >= @ ^ and atan2 avg bottomk count count_values group max min or \
                         quantile stddev stdvar sum topk unless";
const EXPERIMENTAL_AGGREGATIONS: [&str; 2] = ["limit_ratio", "limitk"];

pub(crate) fn features(api: &Api) -> ApiResult {
    let mut all: Features = api.sources.status.features();
    for (area, name, on) in own_features(api) {
        all.entry(area.to_owned()).or_default().entry(name.to_owned()).or_insert(on);
    }
    let functions = FUNCTIONS.iter().map(|f| ("promql_functions", f.name, f.experimental));
    let aggregations = EXPERIMENTAL_AGGREGATIONS.map(|name| (name, true));
    let operators = OPERATORS.split(' ').map(|name| (name, false)).chain(aggregations);
    let operators = operators.map(|(name, experimental)| ("promql_operators", name, experimental));
    for (area, name, experimental) in functions.chain(operators) {
        let on = !experimental || api.options.parse.experimental_functions;
        all.entry(area.to_owned()).or_default().insert(name.to_owned(), on);
    }
    // An agent runs no queries.
    if all.get("prometheus").and_then(|features| features.get("agent_mode")) == Some(&true) {
        all.retain(|area, _| !area.starts_with("promql"));
    }
    Ok(ApiResponse::data(|out| {
        put_list(out, b"{}", &all, |out, (area, features)| {
            put_text(out, area);
            out.push(b':');
            put_list(out, b"{}", features, |out, (name, on)| {
                put_text(out, name);
                out.extend_from_slice(if *on { b":true" } else { b":false" });
            });
        });
    }))
}
