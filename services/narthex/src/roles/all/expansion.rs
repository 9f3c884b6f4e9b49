//! Sends inputs that are small but expand to every route. The process must have reserved what it allocates for them,
//! and its work must grow with their size.
//!
//! The inputs are in `tests/e2e/src/expansion`. `NARTHEX_INPUT=TEXT` sends only those whose route or name contains the
//! text. `--nocapture` prints all measurements.

mod counted;
mod long_blocks;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use e2e::cluster::PATIENCE;
use e2e::expansion::{EXTREME_PARAMETERS, ForeignBucket, Input, Site, routes};
use tempfile::TempDir;

use counted::{CountedServer, ResourceReading};

/// What an idle process holds, and what the threads of one request need beside their reservations.
const UNRESERVED_BYTES_MAX: u64 = 32 << 20;
/// The CPU time of ten times an input may be twenty times that of the input, and this much more for other tasks.
const OTHER_CPU: Duration = Duration::from_millis(100);
/// CPU time varies on a busy host, so a failure must show in each attempt.
const ATTEMPTS: usize = 3;
const SERVERS_AT_ONCE: usize = 4;
/// The features that change what writes and queries hold, and that the usual site lacks.
const OTHER_FEATURES: &str = "--enable-feature=otlp-native-delta-ingestion,created-timestamp-zero-ingestion,\
                              type-and-unit-labels,promql-per-step-stats,promql-delayed-name-removal";

#[test]
fn every_route_has_inputs() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut site = Site::new(folder.path(), &ForeignBucket::new()?)?;
    site.setup.flags.push("--log.level=debug".to_owned());
    let log = CountedServer::start(&site, folder.path())?.process.plain_log();
    let routers = log.lines().filter(|line| line.contains("msg=\"serving routes\""));
    let lists = routers.filter_map(|line| line.split_once(" paths="));
    let mut served = BTreeSet::from_iter(lists.flat_map(|(_, list)| list.trim_matches('"').split_whitespace()));
    ensure!(served.contains("/api/v1/query"), "no routes in the log:\n{log}");
    served.extend(read_protocol::store_api::StoreApiMethod::ALL.map(read_protocol::store_api::StoreApiMethod::path));
    for route in routes() {
        served.remove(route.path);
    }
    ensure!(served.is_empty(), "add inputs for {served:?} to tests/e2e/src/expansion/routes.rs");
    Ok(())
}

#[test]
fn requests_reserve_their_memory_and_take_work_in_proportion() -> Result<()> {
    let cases = Vec::from_iter(cases().filter(|case| !case.input.is_stored));
    let share = |first: usize| Vec::from_iter(cases.iter().skip(first).step_by(SERVERS_AT_ONCE).cloned());
    check_all(&Vec::from_iter((0..SERVERS_AT_ONCE).map(share)))
}

#[test]
fn stored_objects_reserve_their_memory_also_after_a_crash() -> Result<()> {
    check_all(&Vec::from_iter(cases().filter(|case| case.input.is_stored).map(|case| vec![case])))
}

#[test]
fn requests_reserve_their_memory_with_other_features_too() -> Result<()> {
    let is_affected = |case: &Case| {
        let is_write = ["delta", "a symbol in many series"].iter().any(|name| case.name.contains(name));
        is_write || case.name.starts_with("/api/v1/query") && case.input.name == EXTREME_PARAMETERS
    };
    check_all(&[Vec::from_iter(
        cases().filter(is_affected).map(|case| Case { features: Some(OTHER_FEATURES), ..case }),
    )])
}

#[derive(Clone)]
struct Case {
    name: String,
    input: Input,
    /// The input is in a format of its route, which therefore must look at it.
    is_own: bool,
    /// A flag that replaces the features of the site. All cases of one server have the same flag.
    features: Option<&'static str>,
}

fn cases() -> impl Iterator<Item = Case> {
    let wanted = harness::variable("NARTHEX_INPUT").unwrap_or_default();
    let all = routes().into_iter().flat_map(|route| {
        let path = route.path;
        let case =
            move |input: Input, is_own| Case { name: format!("{path}: {}", input.name), input, is_own, features: None };
        let own = route.own_inputs.into_iter().map(move |input| case(input, true));
        own.chain(route.common_inputs.into_iter().map(move |input| case(input, false)))
    });
    all.filter(move |case| case.name.contains(&wanted))
}

/// Each list of cases gets a new server. Reports all failures.
fn check_all(lists: &[Vec<Case>]) -> Result<()> {
    let bucket = ForeignBucket::new()?;
    let next = AtomicUsize::new(0);
    let work = || -> Result<Vec<String>> {
        let mut faults = Vec::new();
        while let Some(cases) = lists.get(next.fetch_add(1, Ordering::Relaxed)) {
            faults.extend(failures_of(cases, &bucket)?);
        }
        Ok(faults)
    };
    let faults = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..SERVERS_AT_ONCE).map(|_| scope.spawn(work)));
        threads.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a panic"))?).collect::<Result<Vec<_>>>()
    })?;
    let faults = faults.concat();
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}

/// A case that fails is repeated on a new server, since an earlier case may be the cause.
fn failures_of(cases: &[Case], bucket: &ForeignBucket) -> Result<Vec<String>> {
    let mut faults = Vec::new();
    let mut bench = None;
    for case in cases {
        for attempt in 1..=ATTEMPTS {
            let mut current = bench.take().map_or_else(|| Bench::new(bucket, case.features), Ok)?;
            let Err(fault) = current.check(case) else {
                bench = Some(current);
                break;
            };
            eprintln!("{}: {fault:#}", case.name);
            if attempt == ATTEMPTS {
                faults.push(format!("{}: {fault:#}", case.name));
            }
        }
    }
    Ok(faults)
}

struct Bench {
    server: CountedServer,
    site: Site,
    folder: TempDir,
}

impl Bench {
    fn new(bucket: &ForeignBucket, features: Option<&str>) -> Result<Bench> {
        let folder = tempfile::tempdir()?;
        let mut site = Site::new(folder.path(), bucket)?;
        if let Some(features) = features {
            site.setup.flags.retain(|flag| !flag.starts_with("--enable-feature"));
            site.setup.flags.push(features.to_owned());
        }
        let server = CountedServer::start(&site, folder.path())?;
        site.write_series()?;
        Ok(Bench { server, site, folder })
    }

    fn check(&mut self, case: &Case) -> Result<()> {
        let once = self.work_for(case, 1).context("at scale 1")?;
        let ten_times = self.work_for(case, 10).context("at scale 10")?;
        ensure!(ten_times <= 20 * once + OTHER_CPU, "ten times the input takes {ten_times:?} instead of {once:?}");
        if let Some(request) = case.input.requests(1).pop().filter(|_| case.input.is_stored) {
            self.server.process.kill()?;
            self.server = CountedServer::start(&self.site, self.folder.path())?;
            request.send(&self.site, &mut Vec::new())?;
            let reading = self.server.read()?;
            eprintln!("{} after a crash: {}", case.name, describe(reading));
            check_memory(reading).context("after a crash")?;
        }
        Ok(())
    }

    /// Sends an input and checks the memory. Returns the CPU time.
    fn work_for(&self, case: &Case, scale: usize) -> Result<Duration> {
        let requests = case.input.requests(scale);
        let evaluations_before = self.evaluations(case)?;
        let before = self.server.read()?;
        let mut unfinished = Vec::new();
        let mut responses = BTreeSet::new();
        for request in requests {
            if let Some(response) = request.send(&self.site, &mut unfinished)? {
                let is_turned_away = matches!(response.status, 401 | 403 | 404 | 405 | 415);
                ensure!(!(case.is_own && is_turned_away), "status {}: {}", response.status, response.excerpt());
                let problem = if response.status < 300 { String::new() } else { response.excerpt() };
                responses.insert(format!("{} {problem:.200}", response.status));
            }
        }
        // Otherwise a small upload may still lie in the socket, and cost nothing.
        abort_uploads(unfinished)?;
        let after = self.server.read()?;
        let evaluations = self.evaluations(case)?.saturating_sub(evaluations_before);
        let cpu = (after.cpu - before.cpu) / evaluations.max(1);
        eprintln!("{} times {scale}: {}, {responses:?}", case.name, describe(ResourceReading { cpu, ..after }));
        check_memory(after).map(|()| cpu)
    }

    /// How often rule groups were evaluated. They repeat their work for as long as the requests take.
    fn evaluations(&self, case: &Case) -> Result<u32> {
        if !case.input.is_stored {
            return Ok(0);
        }
        let page = String::from_utf8(self.site.setup.client().get("/metrics")?.success("metrics")?.body)?;
        let lines = page.lines().filter(|line| line.starts_with("prometheus_rule_group_iterations_total{"));
        Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).max().unwrap_or(0))
    }
}

/// Returns when the server has closed the connections, so it has read all that it will.
fn abort_uploads(uploads: Vec<TcpStream>) -> Result<()> {
    for upload in &uploads {
        // It fails if the server has reset the connection.
        upload.shutdown(Shutdown::Write).ok();
    }
    for mut upload in uploads {
        upload.set_read_timeout(Some(PATIENCE))?;
        let response = std::io::copy(&mut upload, &mut std::io::sink());
        ensure!(!response.is_err_and(|e| e.kind() == ErrorKind::WouldBlock), "an aborted upload stays open");
    }
    Ok(())
}

fn check_memory(reading: ResourceReading) -> Result<()> {
    let bytes_max = reading.reserved_bytes + UNRESERVED_BYTES_MAX;
    ensure!(reading.allocated_bytes <= bytes_max, "{}", describe(reading));
    Ok(())
}

fn describe(ResourceReading { allocated_bytes, reserved_bytes, cpu }: ResourceReading) -> String {
    format!("{} MiB allocated, {} MiB reserved, {} ms", allocated_bytes >> 20, reserved_bytes >> 20, cpu.as_millis())
}
