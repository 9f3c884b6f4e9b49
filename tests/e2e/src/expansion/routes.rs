//! The inputs of each route. **A new route needs a line here.**

use super::forms::{self, FORM};
use super::{Input, Request, reads, retentions, rule_groups, uploads, writes};

/// The name of an input that every route gets.
pub const EXTREME_PARAMETERS: &str = "extreme parameters";

/// Makes inputs for a path.
type Inputs = fn(&str) -> Vec<Input>;

/// A route with the inputs of its formats. Each also gets those of [`for_every_route`].
const ROUTES: &[(&str, &[Inputs])] = &[
    ("/api/v1/query", &[forms::pairs, forms::expressions, forms::evaluations]),
    ("/api/v1/query_range", &[forms::expressions]),
    ("/api/v1/query_exemplars", &[forms::expressions]),
    ("/api/v1/explain", &[forms::expressions]),
    ("/api/v1/format_query", &[forms::expressions]),
    ("/api/v1/parse_query", &[forms::expressions]),
    ("/api/v1/series", &[forms::selectors, forms::selectors_in_url]),
    ("/api/v1/changes", &[forms::selectors, forms::selectors_in_url]),
    ("/api/v1/labels", &[forms::selectors_in_url]),
    ("/api/v1/label/{name}/values", &[forms::selectors_in_url]),
    ("/federate", &[forms::selectors_in_url, forms::patterns_in_url]),
    ("/api/v1/rules", &[forms::selectors_in_url]),
    ("/api/v1/preview", &[rule_groups::previews]),
    ("/api/v1/targets/metadata", &[forms::patterns_in_url]),
    ("/api/v1/admin/tsdb/delete_series", &[forms::deletions]),
    ("/api/v1/read", &[reads::remote_read]),
    ("/thanos.Store/Series", &[reads::store_api::<2, 3>]),
    ("/thanos.Store/LabelNames", &[reads::store_api::<4, 6>]),
    ("/thanos.Store/LabelValues", &[reads::store_api::<5, 7>]),
    ("/api/v1/write", &[writes::version_1, writes::version_2]),
    ("/api/v1/import/prometheus", &[writes::texts]),
    ("/api/v1/otlp/v1/metrics", &[writes::otlp, writes::otlp_json]),
    ("/config/v1/rules/{namespace}", &[rule_groups::groups]),
    ("/api/v1/status/retention", &[retentions::previews]),
    ("/api/v1/upload/block/{block}/start", &[uploads::starts]),
    ("/api/v1/upload/block/{block}/files", &[uploads::files]),
    ("/api/v1/upload/block/{block}/finish", &[uploads::finishes]),
];

/// Routes that read no body and only short parameters, or that are another path to one of [`ROUTES`].
const PLAIN_ROUTES: &str = "
    / /alertmanager-discovery /alerts /assets/{name} /cardinality /cluster /config /flags /graph /query /rules
    /runtimeinfo /senders /series /service-discovery /status /targets /tsdb-status
    /-/healthy /-/quit /-/ready /-/reload /metrics /version /thanos.info.Info/Info /otlp/v1/metrics
    /config/v1/rules /config/v1/rules/{namespace}/{group} /prometheus/config/v1/rules
    /prometheus/config/v1/rules/{namespace} /prometheus/config/v1/rules/{namespace}/{group}
    /api/v1/admin/tsdb/clean_tombstones /api/v1/admin/tsdb/snapshot /api/v1/alertmanagers /api/v1/alerts
    /api/v1/episodes /api/v1/features /api/v1/metadata /api/v1/notifications /api/v1/notifications/live
    /api/v1/openapi.yaml /api/v1/scrape_pools /api/v1/search/label_names /api/v1/search/label_values
    /api/v1/search/metric_names /api/v1/stores /api/v1/targets /api/v1/targets/relabel_steps
    /api/v1/status/buildinfo /api/v1/status/cluster /api/v1/status/config /api/v1/status/flags
    /api/v1/status/flags/given /api/v1/status/limits /api/v1/status/pairs /api/v1/status/problems
    /api/v1/status/queries /api/v1/status/queries/{id}/cancel /api/v1/status/runtimeinfo /api/v1/status/self_metrics
    /api/v1/status/tenants /api/v1/status/tsdb /api/v1/status/tsdb/blocks /api/v1/status/walreplay
    /api/v1/status/removals /api/v1/status/deletions /api/v1/admin/removals/now
    /api/v1/status/senders /api/v1/status/usage /api/v1/upload/limits /api/v1/upload/block/{block}/check
    /api/v1/backup /api/v1/backup/blocks/{block} /api/v1/backup/blocks/{block}/{*path}
    /api/v1/import/prometheus/metrics/{*labels}
    /api/v1/next_scrape /api/v1/backup/complete /api/v1/admin/losses /api/v1/backup/emptied/{block} /api/v1/status/tenants/unlisted
";

pub struct Route {
    /// As the router lists it.
    pub path: &'static str,
    /// The route has to accept their method and their tenant.
    pub own_inputs: Vec<Input>,
    pub common_inputs: Vec<Input>,
}

pub fn routes() -> Vec<Route> {
    let route = |(path, inputs): (&'static str, &[Inputs])| {
        let filled = path.replace("{block}", uploads::BLOCK).replace(['{', '*', '}'], "").replace("/name/", "/n/");
        let own_inputs = inputs.iter().flat_map(|inputs| inputs(&filled)).collect();
        Route { path, own_inputs, common_inputs: for_every_route(&filled) }
    };
    let plain = PLAIN_ROUTES.split_whitespace().map(|path| (path, &[] as &[Inputs]));
    ROUTES.iter().copied().chain(plain).map(route).collect()
}

fn for_every_route(path: &str) -> Vec<Input> {
    // It reads neither parameters nor a body, and its response does not end.
    if path == "/api/v1/notifications/live" {
        return Vec::new();
    }
    let is_write = path.ends_with("/write") || path.ends_with("/v1/metrics");
    let content_type = if is_write { writes::PROTOBUF } else { FORM };
    let [url, varied, upload] = [path, path, path].map(str::to_owned);
    vec![
        Input::one("many parameters", move |n| Request::get(&format!("{url}?{}", "a&".repeat(3000 * n)))),
        Input::many(EXTREME_PARAMETERS, move |n| extreme_parameters(&varied, n)),
        Input::one("unfinished uploads", move |n| {
            Request::post(&upload, content_type, vec![b'a'; 3 << 20]).unfinished(2 * n)
        }),
    ]
}

/// A usual request with each parameter that lifts a limit or chooses another way to evaluate it.
fn extreme_parameters(path: &str, scale: usize) -> Vec<Request> {
    const PARAMETERS: [&str; 3] = [
        "limit=2000000000&limit_per_metric=2000000000&group_limit=2000000000&lookback_delta=1ms",
        "limit=0&stats=all&lookback_delta=1y",
        "dedup=false&partial_response=false&pushdown=always",
    ];
    let end = harness::now_ms() / 1000 + 1;
    let usual = format!("query=m&match[]=m&start={}&end={end}&step=1", end - 10 * scale as i64);
    Vec::from(PARAMETERS.map(|parameters| Request::get(&format!("{path}?{usual}&{parameters}"))))
}
