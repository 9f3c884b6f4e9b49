//! Every kind of caller tries every route of every role, and the other ports. The table in `docs/operate/security.md` says
//! who gets through. **A new route needs a row there.**

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::Setup;
use e2e::{operator, wait};
use harness::free_address;
use sha2::{Digest, Sha256};

use super::routes::{PAGE, PROCESS_STATUS};
use super::store_api::{self, Call};
use super::tenant::{Headers, bearer};
use super::walk::{has_query_api, logged_routes, path_of};
use super::{ALICE, USERS};

const SECURITY: &str = include_str!("../../../../docs/operate/security.md");
const PERMISSIONS: [&str; 6] = ["read", "write", "rules", "admin", "upload", "backup"];
const OTLP: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
/// The routes that `also_reads` opens.
const FOR_GUESTS: [&str; 9] = [
    "query",
    "query_range",
    "query_exemplars",
    "format_query",
    "parse_query",
    "series",
    "labels",
    "label/{name}/values",
    "metadata",
];
/// Each role accepts them.
const FLAGS: [&str; 8] = [
    "--log.level=debug",
    "--web.enable-admin-api",
    "--web.enable-backup-api",
    "--web.enable-block-upload",
    "--web.enable-lifecycle",
    "--web.enable-otlp-receiver",
    "--web.enable-pprof",
    "--web.enable-rules-api",
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Caller {
    Anonymous,
    /// A page of another origin, in a browser that adds an operator's credentials.
    ForeignPage,
    /// A token of the tenant `a` with only this permission.
    Token(&'static str),
    /// A token of the tenant `b` with all permissions, which names `a`.
    OtherTenant,
    /// The same, with `a` in its `also_reads`.
    Guest,
    /// The same, with `route_by`, while `a` has `route_values`.
    Router,
    Operator,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mode {
    /// Neither tenants nor users.
    Plain,
    Users,
    Tenants,
    TenantsAndUsers,
}

impl Mode {
    fn callers(self) -> Vec<(Caller, Headers)> {
        let operator = match self {
            Mode::Plain => Vec::new(),
            Mode::Tenants => vec![bearer(operator::TOKEN)],
            Mode::Users | Mode::TenantsAndUsers => vec![("Authorization", ALICE.to_owned())],
        };
        let page = [operator.clone(), vec![("Origin", "https://other.example".to_owned())]].concat();
        let mut all = vec![(Caller::Anonymous, Vec::new()), (Caller::ForeignPage, page)];
        if self.has_tenants() {
            all.extend(PERMISSIONS.map(|right| (Caller::Token(right), vec![bearer(right)])));
            let others = [(Caller::OtherTenant, "b"), (Caller::Guest, "guest"), (Caller::Router, "router")];
            all.extend(others.map(|(caller, token)| (caller, vec![bearer(token), ("X-Scope-OrgID", "a".to_owned())])));
        }
        all.push((Caller::Operator, operator));
        all
    }

    fn has_tenants(self) -> bool {
        matches!(self, Mode::Tenants | Mode::TenantsAndUsers)
    }

    fn flags(self, folder: &Path) -> Result<Vec<String>> {
        let token = |name: &str, rights: &str, keys: &str| {
            format!("{{name: {name}, sha256: '{}', rights: [{rights}], {keys}}}", harness::hex(&Sha256::digest(name)))
        };
        let of_a = PERMISSIONS.map(|right| token(right, right, "")).join(", ");
        let of_b = [("b", ""), ("guest", "also_reads: [a]"), ("router", "route_by: namespace")];
        let of_b = of_b.map(|(name, keys)| token(name, &PERMISSIONS.join(", "), keys)).join(", ");
        let tenants = format!("tenants: {{a: {{tokens: [{of_a}], route_values: [x]}}, b: {{tokens: [{of_b}]}}}}");
        std::fs::write(folder.join("tenants.yml"), format!("enabled: true\n{}\n{tenants}\n", operator::ENTRY))?;
        std::fs::write(folder.join("web.yml"), USERS)?;
        let mut flags = FLAGS.map(str::to_owned).to_vec();
        if self.has_tenants() {
            flags.push(format!("--tenants.file={}", folder.join("tenants.yml").display()));
        }
        if matches!(self, Mode::Users | Mode::TenantsAndUsers) {
            flags.push(format!("--web.config.file={}", folder.join("web.yml").display()));
            flags.push("--web.public-probes".to_owned());
        }
        Ok(flags)
    }
}

#[derive(Clone, Copy)]
struct Row {
    routes: &'static str,
    methods: &'static str,
    needs: &'static str,
    without_token: &'static str,
    foreign_page: &'static str,
}

fn table() -> impl Iterator<Item = Row> {
    let section = SECURITY.split("\n## ").find(|section| section.starts_with("Who may use which route"));
    section.unwrap_or_default().lines().filter_map(|line| {
        let cells = Vec::from_iter(line.strip_prefix('|')?.trim_end_matches('|').split('|').map(str::trim));
        let [routes, methods, needs, without_token, foreign_page] = cells[..] else { return None };
        Some(Row { routes, methods, needs, without_token, foreign_page })
    })
}

impl Row {
    fn has(&self, route: &str) -> bool {
        let route = route.strip_prefix("/prometheus").unwrap_or(route);
        let short = route.strip_prefix("/api/v1/").unwrap_or(route);
        let is_match = |name: &str| name.strip_suffix('*').map_or(name == short, |start| short.starts_with(start));
        self.routes.split('`').skip(1).step_by(2).any(is_match) || self.routes == "the web UI" && PAGE.contains(&route)
    }

    /// `None` if it does not matter, because the route shows nothing.
    fn admits(&self, caller: Caller, mode: Mode) -> Option<bool> {
        let is_open = self.needs == "nothing";
        Some(match (caller, mode) {
            (Caller::ForeignPage, _) => self.foreign_page == "yes",
            (Caller::Operator, _) | (Caller::Anonymous, Mode::Plain) => true,
            (Caller::Anonymous, Mode::Tenants) => self.without_token != "no",
            (Caller::Anonymous, Mode::TenantsAndUsers) => self.without_token.starts_with("yes, even with users"),
            (Caller::Anonymous, Mode::Users) => self.without_token.ends_with("public probes"),
            (Caller::Token(right), _) => is_open || self.needs.contains(&format!("`{right}`")),
            (Caller::OtherTenant | Caller::Guest | Caller::Router, _) if is_open => return None,
            (Caller::OtherTenant | Caller::Guest | Caller::Router, _) => false,
        })
    }
}

/// Reads only the status, because some responses do not end.
fn status(address: &str, method: &str, target: &str, headers: &Headers) -> Result<u16> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let headers = String::from_iter(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
    let head = format!("{method} {target} HTTP/1.1\r\nHost: {address}\r\nContent-Length: 0\r\n{headers}\r\n");
    stream.write_all(head.as_bytes())?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    Ok(line.split(' ').nth(1).context("no status")?.parse()?)
}

fn check_http(name: &str, address: &str, log: &str, mode: Mode) -> Result<()> {
    let mut failures = Vec::new();
    for route in logged_routes(name, log)? {
        let rows = Vec::from_iter(table().filter(|row| row.has(&route)));
        if rows.is_empty() {
            failures.push(format!("{route}: add it to the table in docs/operate/security.md"));
        }
        for mut row in rows {
            if !has_query_api(name) && PROCESS_STATUS.iter().any(|end| route.ends_with(end)) {
                (row.needs, row.without_token) = ("an operator", "no");
            }
            for method in row.methods.split(", ") {
                for (caller, headers) in mode.callers() {
                    let Some(expected) = row.admits(caller, mode) else { continue };
                    let is_for_guests =
                        route.split_once("/api/v1/").is_some_and(|(_, name)| FOR_GUESTS.contains(&name));
                    let expected = expected || caller == Caller::Guest && is_for_guests;
                    if expected && route == "/-/quit" {
                        continue;
                    }
                    let page = (row.routes == "the web UI").then(|| ("Accept", "text/html".to_owned()));
                    // Without a name, the request would get 400 before its origin is checked.
                    let has_no_tenant = matches!(caller, Caller::Anonymous | Caller::ForeignPage | Caller::Operator);
                    let name = (has_no_tenant && row.without_token.ends_with("names it"))
                        .then(|| ("X-Scope-OrgID", "anonymous".to_owned()));
                    let headers = Vec::from_iter(headers.into_iter().chain(page).chain(name));
                    // A profile would take 30 seconds.
                    let query = if route.starts_with("/debug/") { "?seconds=x" } else { "" };
                    let status = status(address, method, &(path_of(&route, "x") + query), &headers)?;
                    if matches!(status, 401 | 403) == expected {
                        failures.push(format!("{method} {route}: {caller:?} gets {status}"));
                    }
                }
            }
        }
    }
    for path in ["/api/v1/unknown", "/api/v1/status/unknown"].into_iter().filter(|_| mode.has_tenants()) {
        let status = status(address, "GET", path, &vec![bearer("read")])?;
        failures.extend((status != 404).then(|| format!("GET {path}: a tenant gets {status}")));
    }
    ensure!(failures.is_empty(), "{name}, {mode:?}:\n{}", failures.join("\n"));
    Ok(())
}

/// Browsers cannot call gRPC.
fn check_grpc(port: &str, address: &str, call: &Call, mode: Mode) -> Result<()> {
    let Some(row) = table().find(|row| row.routes == port) else { bail!("the table lacks {port}") };
    for (caller, headers) in mode.callers().into_iter().filter(|(caller, _)| *caller != Caller::ForeignPage) {
        let response = String::from_utf8_lossy(&call.send(address, &headers)?).into_owned();
        let is_rejected =
            ["HTTP/2 401", "grpc-status: 7\r", "grpc-status: 16\r"].iter().any(|text| response.contains(text));
        ensure!(row.admits(caller, mode) != Some(is_rejected), "{}, {mode:?}: {caller:?} gets {response}", call.path);
    }
    Ok(())
}

/// The TCP ports on which a process listens.
#[cfg(target_os = "linux")]
fn ports_of(process: u32) -> Result<BTreeSet<u16>> {
    let files = std::fs::read_dir(format!("/proc/{process}/fd"))?.flatten();
    let own = BTreeSet::from_iter(files.filter_map(|file| std::fs::read_link(file.path()).ok()));
    let sockets =
        ["tcp", "tcp6"].map(|list| std::fs::read_to_string(format!("/proc/net/{list}")).unwrap_or_default()).concat();
    let port = |line: &str| {
        let fields = Vec::from_iter(line.split_whitespace());
        let is_own_listener = fields[3] == "0A" && own.contains(Path::new(&format!("socket:[{}]", fields[9])));
        u16::from_str_radix(fields[1].rsplit(':').next().filter(|_| is_own_listener)?, 16).ok()
    };
    Ok(sockets.lines().filter_map(port).collect())
}

#[test]
fn one_process_admits_the_callers_of_the_table_on_every_port() -> Result<()> {
    for mode in [Mode::Plain, Mode::Users, Mode::Tenants, Mode::TenantsAndUsers] {
        let folder = tempfile::tempdir()?;
        let [store_api, otlp] = [free_address()?, free_address()?];
        let mut setup = Setup::narthex(folder.path())?;
        setup.flags = mode.flags(folder.path())?;
        setup.flags.extend([format!("--thanos.listen-address={store_api}"), format!("--otlp.listen-address={otlp}")]);
        let server = setup.start()?;
        check_http("all", &setup.address(), &server.process.log(), mode)?;
        for call in store_api::calls().iter().filter(|call| !call.shows.is_empty()) {
            check_grpc("the StoreAPI port", &store_api, call, mode)?;
        }
        check_grpc("the OTLP port", &otlp, &Call::empty(OTLP), mode)?;
        #[cfg(target_os = "linux")]
        {
            let ports = ports_of(server.process.id())?;
            ensure!(ports.len() == 3, "the table has three ports, and the process listens on {ports:?}");
        }
    }
    Ok(())
}

#[test]
fn every_role_admits_the_callers_of_the_table() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    for role in ["distributor", "scraper", "store", "compactor"] {
        cluster.add(role, "z1")?;
    }
    cluster.flags.extend(Mode::Tenants.flags(folder.path())?);
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    cluster.start_all()?;
    for name in cluster.names() {
        wait::until("tenants are enabled", PATIENCE, || {
            Ok((cluster.data_of(&name, "/api/v1/status/tenants")?["enabled"] == true).then_some(()))
        })?;
        check_http(&name, cluster.http(&name), &cluster.log(&name), Mode::Tenants)?;
        #[cfg(target_os = "linux")]
        {
            let ports = ports_of(cluster.process(&name)?.id())?;
            let known = [cluster.http(&name), cluster.grpc(&name)];
            let is_known = |port: &u16| known.iter().any(|address| address.ends_with(&format!(":{port}")));
            ensure!(ports.iter().all(is_known), "{name} listens on {ports:?}, beside {known:?}");
        }
    }
    Ok(())
}

#[test]
fn a_single_process_takes_samples_only_with_credentials_or_the_flag() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut setup = Setup::narthex(folder.path())?;
    setup.has_receiver = false;
    setup.flags = Mode::Tenants.flags(folder.path())?;
    let is_open =
        |setup: &Setup, target: &str, headers| anyhow::Ok(status(&setup.address(), "POST", target, &headers)? != 503);
    let server = setup.start()?;
    for target in
        ["/api/v1/write", "/api/v1/push", "/api/v1/import/prometheus", "/api/v1/import/prometheus/metrics/job/j"]
    {
        ensure!(!is_open(&setup, target, Vec::new())?, "{target} is open");
        ensure!(is_open(&setup, target, vec![bearer("write")])?, "{target} rejects a token");
    }
    server.stop()?;
    std::fs::write(folder.path().join("tenants.yml"), format!("enabled: false\n{}\n", operator::ENTRY))?;
    std::fs::remove_dir_all(setup.data())?;
    let server = setup.start()?;
    ensure!(!is_open(&setup, "/api/v1/write", vec![bearer(operator::TOKEN)])?, "a token counts without tenants");
    server.stop()?;
    let mut with_users = setup.clone();
    with_users.flags = Mode::Users.flags(folder.path())?;
    let server = with_users.start()?;
    ensure!(is_open(&setup, "/api/v1/write", vec![("Authorization", ALICE.to_owned())])?, "a password is rejected");
    server.stop()?;
    let _server = setup.clone().with_flag("--enable-feature=remote-write-receiver").start()?;
    ensure!(is_open(&setup, "/api/v1/write", Vec::new())?, "the feature flag of Prometheus 2 has no effect");
    Ok(())
}

#[test]
fn a_sender_that_meets_a_closed_receiver_logs_the_flag_and_loses_nothing() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut receiver = Setup::narthex(&folder.path().join("receiver"))?;
    receiver.has_receiver = false;
    let closed = receiver.start()?;
    let queue = "{batch_send_deadline: 100ms, max_backoff: 500ms}";
    let config =
        format!("remote_write: [{{url: 'http://{}/api/v1/write', queue_config: {queue}}}]", receiver.address());
    let mut sender = Setup::narthex(&folder.path().join("sender"))?.with_config(&config).start()?;
    let now = harness::now_ms();
    e2e::write::push(&mut sender.client, &[e2e::write::Series::new("orders", &[]).with_sample(now, 7.0)])?;
    wait::until("the sender logs the flag", PATIENCE, || {
        Ok(sender.process.log().contains("start it with --web.enable-remote-write-receiver").then_some(()))
    })?;
    let problems = closed.setup.client().get("/-/ready")?.body;
    ensure!(String::from_utf8_lossy(&problems).contains("--web.enable-remote-write-receiver"), "no problem is listed");
    closed.stop()?;
    receiver.has_receiver = true;
    let mut open = receiver.start()?;
    wait::until("the sample arrives", PATIENCE, || {
        Ok(open.number("orders", now).ok().filter(|value| *value == 7.0).map(drop))
    })
}
