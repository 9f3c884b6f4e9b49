//! What the test requests of each route. **A new route needs a line here.**
//!
//! In targets and expected texts, `WORD`, `VALUE` and `TENANT` stand for those of the tenant, and `NOW` and `OLD` for
//! the times of its samples. A target with `WORD` is also requested with the words of other tenants.

use super::messages::{self, Body, Protocol};

pub(super) enum Check {
    /// Nothing of any tenant, whatever the status.
    NoData,
    /// Describes all tenants. `permissions.rs` checks who may read it.
    Metrics,
    /// For operators, with this method.
    Operator(&'static str),
    Reads(Vec<Read>),
    Writes(&'static [Protocol]),
    /// The rules API. A read of the stored groups, and whether the route also changes them.
    StoredRules(Read, Changes),
    DeletesSeries,
    /// Needs the right `admin`, and shows nothing.
    Admin,
    CancelsQuery,
    /// Needs the right `backup`. The method, and what a tenant must find.
    Backup(&'static str, &'static [&'static str]),
    /// Needs the right `backup`, and names a block.
    BackupOfBlock,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Changes {
    Nothing,
    Groups,
}

#[derive(Clone)]
pub(super) struct Read {
    /// Replaces the parameters of the route's path.
    pub(super) parameters: &'static str,
    pub(super) query: &'static str,
    /// With a body, the method is POST.
    pub(super) body: Option<Body>,
    /// What a tenant must find of its own data.
    pub(super) shows: &'static [&'static str],
}

/// The addresses of the web UI, which all return the same file.
pub(crate) const PAGE: [&str; 17] = [
    "/",
    "/alertmanager-discovery",
    "/alerts",
    "/assets/{name}",
    "/cardinality",
    "/config",
    "/flags",
    "/graph",
    "/query",
    "/rules",
    "/runtimeinfo",
    "/senders",
    "/series",
    "/service-discovery",
    "/status",
    "/targets",
    "/tsdb-status",
];

pub(super) const PROCESS_STATUS: [&str; 3] = ["/status/config", "/status/flags", "/status/runtimeinfo"];

/// `None` for a route that the test does not know.
pub(super) fn check_of(route: &str) -> Option<Check> {
    let route = route.strip_prefix("/prometheus").unwrap_or(route);
    Some(match route {
        "/-/healthy" | "/-/ready" | "/version" => Check::NoData,
        "/cluster" => Check::Operator("GET"),
        "/metrics" => Check::Metrics,
        "/-/reload" | "/-/quit" => Check::Operator("POST"),
        "/federate" => Check::Reads(vec![get("match[]={__name__=~'.%2B'}", &["VALUE", "only_WORD", "value-WORD"])]),
        "/otlp/v1/metrics" => Check::Writes(&[Protocol::Otlp]),
        "/config/v1/rules" => Check::StoredRules(get("", &["space-WORD", "stored for WORD"]), Changes::Nothing),
        "/config/v1/rules/{namespace}" => {
            Check::StoredRules(at("space-WORD", "", &["stored for WORD"]), Changes::Groups)
        }
        "/config/v1/rules/{namespace}/{group}" | "/config/v1/rules/{*rest}" => {
            Check::StoredRules(at("space-WORD/stored", "", &["stored for WORD"]), Changes::Groups)
        }
        _ if PAGE.contains(&route) => Check::NoData,
        _ => return check_of_api(route.strip_prefix("/api/v1/")?),
    })
}

fn check_of_api(route: &str) -> Option<Check> {
    Some(match route {
        "write" | "push" => Check::Writes(&[Protocol::RemoteWrite1, Protocol::RemoteWrite2]),
        "otlp/v1/metrics" => Check::Writes(&[Protocol::Otlp]),
        "import/prometheus" | "import/prometheus/metrics/{*labels}" => Check::Writes(&[Protocol::Text]),
        "admin/tsdb/delete_series" => Check::DeletesSeries,
        "admin/tsdb/clean_tombstones" => Check::Admin,
        "status/queries/{id}/cancel" => Check::CancelsQuery,
        "admin/tsdb/snapshot" | "status/retention" | "admin/removals/now" | "admin/losses" => Check::Operator("POST"),
        "status/flags/given" | "status/cluster" | "status/problems" | "status/removals" | "notifications"
        | "stores" => Check::Operator("GET"),
        "status/tenants/unlisted" | "status/self_metrics" | "next_scrape" => Check::Operator("GET"),
        // The response to an operator's `GET` does not end.
        "notifications/live" => Check::Operator("POST"),
        "backup" => Check::Backup("GET", &["stored for WORD"]),
        "backup/complete" => Check::Backup("POST", &[]),
        "backup/blocks/{block}" | "backup/blocks/{block}/{*path}" | "backup/emptied/{block}" => Check::BackupOfBlock,
        "format_query" | "parse_query" | "features" | "status/buildinfo" | "status/walreplay" => Check::NoData,
        "openapi.yaml" => Check::NoData,
        // These routes respond that they are not implemented.
        "search/metric_names" | "search/label_names" | "search/label_values" => Check::NoData,
        _ => Check::Reads(reads_of(route)?),
    })
}

fn reads_of(route: &str) -> Option<Vec<Read>> {
    Some(match route {
        "query" => vec![
            get("query={__name__=~'.%2B'}", &["VALUE", "only_WORD", "label_WORD", "job-WORD", "recorded", "ALERTS"]),
            get("query={__name__=~'old_.%2B'}&time=OLD", &["VALUE", "old_only_WORD"]),
            // A sum that includes another tenant has neither's value.
            get("query=sum(equal)", &["\"VALUE\""]),
            get("query=sum(recorded)", &["\"VALUE\""]),
            get("query=sum(scraped)", &["\"VALUE\""]),
        ],
        "query_range" => vec![
            get(CACHED, &["\"VALUE\""]),
            get("query=sum(equal)&start=NOW&end=NOW&step=60&pushdown=always", &["\"VALUE\""]),
            get("query=sum(old_equal)&start=OLD&end=OLD&step=60&pushdown=always", &["\"VALUE\""]),
        ],
        "query_exemplars" => vec![get("query={__name__=~'.%2B'}", &["trace-WORD", "VALUE"])],
        "explain" => vec![
            get("query=equal", &["\"samples\":1,", "\"series\":1,"]),
            get("query=only_&only=reasons", &["only_WORD"]),
        ],
        "changes" => vec![get("match[]={__name__=~'only_.%2B'}", &["only_WORD"])],
        "series" => vec![
            get("match[]={__name__=~'.%2B'}", &["\"only_WORD", "old_only_WORD"]),
            get("match[]={__tenant_id__='team-WORD'}&match[]={tenant_id='team-WORD'}", &[]),
        ],
        "labels" => vec![get("", &["label_WORD"]), get("start=OLD&end=OLD", &["label_WORD"])],
        "label/{name}/values" => vec![
            at("__name__", "", &["\"only_WORD", "old_only_WORD"]),
            at("secret", "match[]={__name__=~'.%2B'}", &["value-WORD"]),
            at("__tenant_id__", "", &[]),
        ],
        "read" => Vec::from([0, 1].map(|response_type| Read {
            body: Some(messages::remote_read(response_type)),
            ..get("", &["VALUE", "old_only_WORD", "job-WORD"])
        })),
        "metadata" => vec![get("", &["Written by WORD", "Scraped for WORD"])],
        "targets" => vec![
            get("", &["job-WORD"]),
            get("scrapePool=job-WORD", &["/metrics/WORD"]),
            get("details=true&state=dropped", &["\"job-WORD\":{"]),
        ],
        "targets/metadata" => vec![get("", &["Scraped for WORD"])],
        "targets/relabel_steps" => vec![get("scrapePool=job-WORD&labels={%22a%22:%22b%22}", &["by-WORD"])],
        "scrape_pools" => vec![get("", &["job-WORD"])],
        "rules" => {
            vec![get("", &["filed for WORD: VALUE", "space-WORD"]), get("file[]=space-WORD", &["stored for WORD"])]
        }
        "alerts" => vec![get("", &["filed for WORD: VALUE", "stored for WORD"])],
        "episodes" => vec![get("", &["startsAt"])],
        "preview" => vec![get(
            "start=NOW&end=NOW&group=%7Bname:+g,+interval:+1ms,+rules:+[%7Balert:+A,+expr:+sum(equal),+annotations:+\
             %7Ba:+'%7B%7Bprintf+%22%25.0f%22+$value%7D%7D'%7D%7D]%7D",
            &["\"VALUE\""],
        )],
        "alertmanagers" => vec![get("", &["alerts-WORD"])],
        "status/tsdb" => vec![get("limit=1000", &["only_WORD", "label_WORD", "value-WORD"])],
        "status/config" => vec![get("", &["scrape_interval"])],
        "status/flags" => vec![get("", &["storage.tsdb.retention.time"])],
        "status/runtimeinfo" => vec![get("", &["storageRetention"])],
        "status/tsdb/blocks" => vec![get("", &["blocks"])],
        "status/usage" => vec![get("limit=1000", &["only_WORD"])],
        // A restart empties the list. Until then, the names of tokens would show a leak.
        "status/senders" => vec![get("", &["connections"])],
        // A compactor lists the bucket only after a while. A response with the deletions of others would show a leak.
        "status/deletions" => vec![get("", &["status"])],
        "status/queries" => vec![get("", &["running"])],
        "status/limits" | "status/tenants" => vec![get("", &["\"TENANT\""])],
        "status/pairs" => vec![get("", &["pair-WORD"])],
        _ => return None,
    })
}

/// A range query that the result cache keeps.
pub(super) const CACHED: &str = "query=sum(last_over_time(old_equal[3d]))&start=OLD&end=NOW&step=600";

fn get(query: &'static str, shows: &'static [&'static str]) -> Read {
    at("", query, shows)
}

fn at(parameters: &'static str, query: &'static str, shows: &'static [&'static str]) -> Read {
    Read { parameters, query, body: None, shows }
}
