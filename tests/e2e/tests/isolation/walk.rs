//! Sends the requests of every route to every node, as each tenant and with bad credentials.

mod changes;
mod rejections;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use e2e::cluster::PATIENCE;
use e2e::narthex::REQUEST_TIMEOUT;
use e2e::wait;
use harness::{Client, Response, now_ms};
use serde_json::Value;

use super::messages::{self, Body};
use super::routes::{CACHED, Check, PAGE, PROCESS_STATUS, Read, check_of};
use super::tenant::{Headers, Tenant, contains};
use super::{blocks_of, store_api};
use crate::object_store::HOUR_MS;

const OLD_SAMPLES: &str = "/api/v1/query?query=max_over_time(old_equal[7d])";

/// The word of a tenant that does not exist.
const NOBODY: &str = "dunes";
const NO_BLOCK: &str = "00000000000000000000000001";

pub(super) fn has_query_api(name: &str) -> bool {
    name == "all" || name.starts_with("querier")
}

/// The routes of a process, from its debug log.
pub(super) fn logged_routes(name: &str, log: &str) -> Result<BTreeSet<String>> {
    let routers = Vec::from_iter(log.lines().filter(|line| line.contains("msg=\"serving routes\"")));
    // Each fallback leads to a router that is logged, too. Only that of the query API responds with 404 itself.
    let fallbacks = routers.iter().filter(|line| line.contains("has_fallback=true")).count();
    ensure!(fallbacks + 1 == routers.len() + usize::from(has_query_api(name)), "{name} hides routes: {routers:#?}");

    let lists = routers.iter().filter_map(|line| line.split_once(" paths="));
    let paths = lists.flat_map(|(_, list)| list.trim_matches('"').split_whitespace().map(str::to_owned));
    let mut paths = BTreeSet::from_iter(paths);
    ensure!(paths.contains("/-/ready"), "{name} has logged {routers:#?}");
    // The guard in front of the routers serves one path itself, and maps Mimir's paths to theirs.
    paths.insert("/api/v1/status/tenants".to_owned());
    if paths.contains("/api/v1/write") {
        paths.insert("/api/v1/push".to_owned());
    }
    let is_mapped = |path: &&String| path.starts_with("/api/v1/") && *path != "/api/v1/push" || *path == "/federate";
    let of_api = paths.iter().filter(is_mapped);
    paths.extend(Vec::from_iter(of_api.map(|path| format!("/prometheus{path}"))));
    Ok(paths)
}

pub(super) struct Node {
    name: String,
    address: String,
    routes: Vec<(String, Check)>,
}

impl Node {
    /// Fails if the test has no request for a route.
    pub(super) fn from_log(name: &str, address: &str, log: &str) -> Result<Node> {
        let paths = logged_routes(name, log)?;
        let with_check = |path: String| match check_of(&path) {
            // Only the query API has reduced responses for tenants.
            Some(_) if !has_query_api(name) && PROCESS_STATUS.iter().any(|end| path.ends_with(end)) => {
                Ok((path, Check::Operator("GET")))
            }
            Some(check) => Ok((path, check)),
            None => bail!("{name} serves {path}: add its requests to isolation/routes.rs"),
        };
        let routes = paths.into_iter().map(with_check).collect::<Result<_>>()?;
        Ok(Node { name: name.to_owned(), address: address.to_owned(), routes })
    }

    fn send(&self, credentials: &Headers, request: &Request) -> Result<Response> {
        let mut headers = Vec::from_iter(credentials.iter().map(|(name, value)| (*name, value.as_str())));
        let Request { method, target, body } = request;
        if !body.content_type.is_empty() {
            headers.push(("Content-Type", body.content_type));
        }
        if body.content_type.contains("protobuf") {
            headers.push(("Content-Encoding", "snappy"));
        }
        let response = Client::new(&self.address, REQUEST_TIMEOUT).request(method, target, &headers, &body.bytes)?;
        Ok(Response { body: messages::uncompressed(response.body), ..response })
    }
}

#[derive(Clone)]
struct Request {
    method: &'static str,
    target: String,
    body: Body,
}

impl Request {
    fn new(method: &'static str, target: &str) -> Request {
        Request { method, target: target.to_owned(), body: Body::default() }
    }

    fn for_block(route: &str, block: &str) -> Request {
        Request::new("GET", &route.replace("{block}", block).replace("{*path}", "index"))
    }

    fn post(target: &str, body: Body) -> Request {
        Request { body, ..Request::new("POST", target) }
    }
}

/// The path of a route, with this text instead of its parameters.
pub(super) fn path_of(route: &str, parameters: &str) -> String {
    match route.find('{').zip(route.rfind('}')) {
        Some((first, last)) => format!("{}{parameters}{}", &route[..first], &route[last + 1..]),
        None => route.to_owned(),
    }
}

pub(super) struct Walk {
    pub(super) tenants: [Tenant; 3],
    /// The credentials of an operator.
    operator: Headers,
    nodes: Vec<Node>,
    store_api: String,
    bucket: PathBuf,
    /// The time of the recent samples, and of the newest ones that are closed into blocks.
    now_ms: i64,
    old_ms: i64,
}

impl Walk {
    pub(super) fn new(
        tenants: [Tenant; 3],
        operator: Headers,
        nodes: Vec<Node>,
        store_api: String,
        bucket: PathBuf,
    ) -> Walk {
        let now_ms = now_ms() / 1000 * 1000;
        let old_ms = (now_ms - 5 * HOUR_MS) / HOUR_MS * HOUR_MS;
        Walk { tenants, operator, nodes, store_api, bucket, now_ms, old_ms }
    }

    /// Writes the data of the tenants, and checks every route while all samples are in heads.
    pub(super) fn check_heads(&self) -> Result<()> {
        self.tenants.iter().try_for_each(|tenant| self.write_data(tenant))?;
        self.each_route(|node, route, check| self.check_rejections(node, route, check))?;
        self.each_route(|node, route, check| self.check_changes(node, route, check))?;
        self.tenants.iter().try_for_each(|tenant| self.check_reads(tenant))?;
        self.check_store_api_rejections()?;
        self.check_nothing_rejected_is_stored()?;
        self.check_counts()?;
        self.check_across_tenants()
    }

    pub(super) fn reload(&self, name: &str) -> Result<()> {
        let node = self.nodes.iter().find(|node| node.name == name).context("no such node")?;
        node.send(&self.operator, &Request::new("POST", "/-/reload"))?.success("reload").map(drop)
    }

    /// Waits until each tenant has its two blocks. Their ids are secrets from now on.
    pub(super) fn until_blocks(&mut self) -> Result<()> {
        // To save time: Mimir's paths reach the same handlers, and the page is one file.
        for node in &mut self.nodes {
            node.routes.retain(|(route, _)| !route.starts_with("/prometheus/") && !PAGE.contains(&route.as_str()));
        }
        for tenant in &mut self.tenants {
            tenant.blocks = wait::until("the old ranges are closed", PATIENCE, || {
                Ok(Some(blocks_of(&self.bucket, &tenant.stored_name)).filter(|blocks| blocks.len() >= 2))
            })?;
        }
        Ok(())
    }

    /// Reads everything again, now that the old samples are in blocks.
    pub(super) fn check_blocks(&self) -> Result<()> {
        for tenant in &self.tenants {
            let blocks = Vec::from_iter(tenant.blocks.iter().map(String::as_str));
            self.until_shown(self.querier(), tenant, &Request::new("GET", "/api/v1/status/tsdb/blocks"), &blocks)?;
            self.check_reads(tenant)?;
        }
        Ok(())
    }

    /// Corrupts a file of one of the two blocks of the second tenant.
    pub(super) fn corrupt_block(&self, block: usize, file: &str) -> Result<()> {
        Ok(std::fs::write(self.bucket.join(&self.tenants[1].blocks[block]).join(file), "damaged")?)
    }

    /// The owner gets a warning, and the other tenants read their data as before.
    pub(super) fn check_beside_corrupt_index(&self) -> Result<()> {
        let [first, owner, default] = &self.tenants;
        let request = Request::new("GET", OLD_SAMPLES);
        wait::until("the owner gets a warning", PATIENCE, || {
            let response = self.send(self.querier(), owner, &request)?;
            Ok(contains(&response.body, owner.blocks[0].as_bytes()).then_some(()))
        })?;
        [first, default].into_iter().try_for_each(|tenant| self.check_reads(tenant))
    }

    /// A block without a readable `meta.json` may be any tenant's, so no response about its time is known to be
    /// complete. Remote read has no warnings, so it may reject the request. No response to the other tenants names the
    /// block.
    pub(super) fn check_beside_corrupt_meta(&self) -> Result<()> {
        let [first, _, default] = &self.tenants;
        let request = Request::new("GET", OLD_SAMPLES);
        for tenant in [first, default] {
            self.until_shown(self.querier(), tenant, &request, &["VALUE"])?;
            self.each_route(|node, route, check| {
                let requests = match check {
                    Check::Reads(reads) => reads.iter().map(|read| self.request_of(route, read, tenant.word)).collect(),
                    Check::NoData | Check::Backup("GET", _) => vec![Request::new("GET", route)],
                    _ => Vec::new(),
                };
                requests.iter().try_for_each(|request| self.send(node, tenant, request).map(drop))
            })?;
            for call in store_api::calls() {
                self.ensure_no_leak(Some(tenant), call.path, &call.send(&self.store_api, &tenant.headers())?)?;
            }
        }
        Ok(())
    }

    /// Fails if a response has a secret of a tenant other than `reader`.
    pub(super) fn ensure_no_leak(&self, reader: Option<&Tenant>, what: &str, response: &[u8]) -> Result<()> {
        let reader = reader.map_or("nobody", |reader| &reader.name);
        for other in self.tenants.iter().filter(|other| other.name != reader) {
            if let Some(secret) = other.secret_in(response) {
                bail!("{what} shows {reader} {secret:?} of {}: {}", other.name, String::from_utf8_lossy(response));
            }
        }
        Ok(())
    }

    /// Whether operators have passwords, so that every request needs credentials.
    fn has_users(&self) -> bool {
        self.operator.iter().any(|(_, value)| value.starts_with("Basic "))
    }

    fn querier(&self) -> &Node {
        let serves_queries = |node: &&Node| node.routes.iter().any(|(route, _)| route == "/api/v1/query");
        self.nodes.iter().find(serves_queries).expect("a node answers queries")
    }

    /// Reports all routes that fail.
    fn each_route(&self, check: impl Fn(&Node, &str, &Check) -> Result<()>) -> Result<()> {
        let mut failures = Vec::new();
        for node in &self.nodes {
            for (route, kind) in &node.routes {
                failures.extend(check(node, route, kind).err().map(|e| format!("{route} of {}: {e:#}", node.name)));
            }
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    }

    fn send(&self, node: &Node, tenant: &Tenant, request: &Request) -> Result<Response> {
        let response = node.send(&tenant.headers(), request)?;
        self.ensure_no_leak(Some(tenant), &request.target, &response.body).map(|()| response)
    }

    /// Repeats a request until it succeeds and has these texts. A leak ends the wait at once.
    fn until_shown(&self, node: &Node, tenant: &Tenant, request: &Request, shows: &[&str]) -> Result<Vec<u8>> {
        let mut last = String::new();
        let shown = wait::until(&format!("{} finds {shows:?} by {}", tenant.name, request.target), PATIENCE, || {
            let response = self.send(node, tenant, request)?;
            last = format!("status {}: {}", response.status, String::from_utf8_lossy(&response.body));
            ensure!(!matches!(response.status, 401 | 403 | 405), "{} is refused", tenant.name);
            Ok((response.status / 100 == 2 && has_all(tenant, &response.body, shows)).then_some(response.body))
        });
        shown.with_context(|| last)
    }

    fn data(&self, tenant: &Tenant, target: &str) -> Result<Value> {
        let body = self.until_shown(self.querier(), tenant, &Request::new("GET", target), &[])?;
        Ok(serde_json::from_slice::<Value>(&body)?["data"].take())
    }

    fn request_of(&self, route: &str, read: &Read, word: &str) -> Request {
        let target = format!("{}?{}", path_of(route, read.parameters), read.query).replace("WORD", word);
        let target = self.with_times(&target);
        read.body.clone().map_or_else(|| Request::new("GET", &target), |body| Request::post(&target, body))
    }

    fn with_times(&self, target: &str) -> String {
        target.replace("NOW", &(self.now_ms / 1000).to_string()).replace("OLD", &(self.old_ms / 1000).to_string())
    }

    fn check_reads(&self, tenant: &Tenant) -> Result<()> {
        self.each_route(|node, route, check| match check {
            Check::Reads(reads) => reads.iter().try_for_each(|read| self.check_read(node, route, tenant, read)),
            Check::StoredRules(read, _) => self.check_read(node, route, tenant, read),
            Check::NoData | Check::Operator(_) => {
                let target = format!("{}?query=equal", path_of(route, "x"));
                self.send(node, tenant, &Request::new("GET", &target)).map(drop)
            }
            Check::Backup(method, shows) => {
                self.until_shown(node, tenant, &Request::new(method, route), shows).map(drop)
            }
            Check::BackupOfBlock => self.check_block_reads(node, route, tenant),
            Check::Metrics | Check::Writes(_) | Check::DeletesSeries | Check::Admin | Check::CancelsQuery => Ok(()),
        })?;
        for call in store_api::calls() {
            wait::until(&format!("{} finds {:?} by {}", tenant.name, call.shows, call.path), PATIENCE, || {
                let response = call.send(&self.store_api, &tenant.headers())?;
                self.ensure_no_leak(Some(tenant), call.path, &response)?;
                Ok(has_all(tenant, &response, call.shows).then_some(()))
            })?;
        }
        self.check_cache(tenant)
    }

    fn check_read(&self, node: &Node, route: &str, tenant: &Tenant, read: &Read) -> Result<()> {
        self.until_shown(node, tenant, &self.request_of(route, read, tenant.word), read.shows)?;
        if read.parameters.contains("WORD") || read.query.contains("WORD") {
            self.check_as_if_missing(node, tenant, |word| self.request_of(route, read, word))?;
        }
        Ok(())
    }

    /// The tenant reads its own blocks. Those of others get the response for a block that does not exist.
    fn check_block_reads(&self, node: &Node, route: &str, tenant: &Tenant) -> Result<()> {
        for block in &tenant.blocks {
            self.until_shown(node, tenant, &Request::for_block(route, block), &[])?;
        }
        let missing = self.send(node, tenant, &Request::for_block(route, NO_BLOCK))?;
        for block in self.tenants.iter().filter(|other| other.name != tenant.name).flat_map(|other| &other.blocks) {
            let response = self.send(node, tenant, &Request::for_block(route, block))?;
            let is_same = response.status == missing.status && response.body == missing.body;
            ensure!(is_same, "{} gets {} for {block}: {}", tenant.name, response.status, response.excerpt());
        }
        Ok(())
    }

    /// A request that names something of another tenant gets the response for something that does not exist.
    fn check_as_if_missing(&self, node: &Node, tenant: &Tenant, request: impl Fn(&str) -> Request) -> Result<()> {
        let reply = |word: &str| -> Result<(u16, String)> {
            let response = node.send(&tenant.headers(), &request(word))?;
            Ok((response.status, String::from_utf8_lossy(&response.body).replace(word, NOBODY)))
        };
        for other in self.tenants.iter().filter(|other| other.word != tenant.word) {
            // A warning may come or go between two requests.
            let mut last = Default::default();
            for _ in 0..3 {
                last = [reply(other.word)?, reply(NOBODY)?];
                if last[0] == last[1] {
                    break;
                }
            }
            ensure!(last[0] == last[1], "{} tells {} what exists: {last:#?}", request(other.word).target, tenant.name);
        }
        Ok(())
    }

    /// The tenant gets its own value also when the result comes from the cache, which has those of the others.
    fn check_cache(&self, tenant: &Tenant) -> Result<()> {
        let hits = || -> Result<String> {
            let page = self.querier().send(&self.operator, &Request::new("GET", "/metrics"))?.success("/metrics")?;
            let page = String::from_utf8(page.body)?;
            let line = page.lines().find(|line| line.starts_with("narthex_querier_cache_hits_total"));
            Ok(line.context("no hits of the cache")?.to_owned())
        };
        let request = Request::new("GET", &self.with_times(&format!("/api/v1/query_range?{CACHED}")));
        wait::until(&format!("{} gets a result from the cache", tenant.name), PATIENCE, || {
            let before = hits()?;
            self.until_shown(self.querier(), tenant, &request, &["\"VALUE\""])?;
            Ok((hits()? != before).then_some(()))
        })
    }

    /// Counts have no secret in them. But each tenant has a third of all series, so a count of more is too high.
    fn check_counts(&self) -> Result<()> {
        for tenant in &self.tenants {
            let tsdb = self.data(tenant, "/api/v1/status/tsdb")?;
            let limits = self.data(tenant, "/api/v1/status/limits")?;
            let series = self.data(tenant, "/api/v1/series?match[]={__name__=~'.%2B'}")?;
            // A head counts a deleted series until it removes it.
            let series = series.as_array().context("no list of series")?;
            let own = 1 + series.iter().filter(|labels| labels["__name__"] != "doomed").count() as u64;
            for count in [&tsdb["headStats"]["numSeries"], &limits["tenants"][0]["series"]] {
                let is_own = count.as_u64().is_some_and(|count| count <= own);
                ensure!(is_own, "{} has {own} series: {tsdb} {limits}", tenant.name);
            }
            let lists = ["tenants", "groups"].map(|name| limits[name].as_array().map(Vec::len));
            ensure!(lists == [Some(1), Some(0)], "{} gets {limits}", tenant.name);
        }
        Ok(())
    }

    /// An operator who names two tenants gets these, and not the third.
    fn check_across_tenants(&self) -> Result<()> {
        let [first, second, default] = &self.tenants;
        let mut headers = self.operator.clone();
        headers.push(("X-Scope-OrgID", format!("{}|{}", first.name, second.name)));
        let request = Request::new("GET", "/api/v1/query?query=equal");
        let response = self.querier().send(&headers, &request)?.success("a query across tenants")?;
        let shows = ["\"__tenant_id__\":\"TENANT\"", "VALUE"];
        let has_both = has_all(first, &response.body, &shows) && has_all(second, &response.body, &shows);
        ensure!(has_both && default.secret_in(&response.body).is_none(), "{}", response.excerpt());
        Ok(())
    }
}

fn has_all(tenant: &Tenant, response: &[u8], texts: &[&str]) -> bool {
    let has = |text: &str| match text {
        "VALUE" => tenant.has_value_in(response),
        _ => contains(response, tenant.fill(text).as_bytes()),
    };
    texts.iter().all(|text| has(text))
}
