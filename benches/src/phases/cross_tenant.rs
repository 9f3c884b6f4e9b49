//! The cost of `X-Scope-OrgID: @all`. One process has 100 tenants, and another has the same series in one tenant.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use harness::percent;

use super::running::Running;
use super::{Bench, History, Phase, SETTLE_TIME_MAX, STEP_MS, cpu};
use crate::fleet::{Fleet, SERIES_PER_TARGET};
use crate::report::{Report, Unit, median};
use crate::response::{compare, parse, seconds};
use crate::system::Purpose;
use crate::wire::Batch;
use crate::writer::post;

const TENANTS: usize = 100;
const SAMPLES_PER_REQUEST: usize = 10;
const TENANT_HEADER: &str = "X-Scope-OrgID";
/// The processes get a query in turns for this long, so that a change in the machine's speed hits both.
const QUERY_TIME: Duration = Duration::from_secs(8);

/// Titles and expressions. The first selects a tenth of the series.
const QUERIES: [(&str, &str); 2] =
    [("one metric", "sum by (route) (rate(http_requests_total[5m]))"), ("all series", r#"count by (job) ({job!=""})"#)];

/// The measurements of one query at one process.
#[derive(Default)]
struct Costs {
    cpu_ms: Vec<f64>,
    latency_ms: Vec<f64>,
}

pub(super) fn measure(bench: &Bench, run: usize, report: &mut Report) -> Result<()> {
    let system = &bench.narthex;
    let fleet = bench.fleet(bench.scale.tenants);
    let history = History::recent(5);
    let start = |tenants: usize| {
        let purpose = Purpose { tenants: Some(tenants_file(tenants)), ..Purpose::default() };
        Running::start_in(bench.work.join(format!("{tenants}-tenants")), system, &fleet, &purpose)
    };
    let one = start(1)?;
    let many = start(TENANTS)?;
    write(&one, &many, &fleet, history)?;

    for (title, expr) in QUERIES {
        let target = format!("/api/v1/query?query={}&time={}", percent(expr), seconds(history.end_ms()));
        let expected = query(&one, "team-0", &target, &mut Costs::default())?;
        let found = query(&many, "ops|@all", &target, &mut Costs::default())?;
        ensure!(!parse(&expected)?.is_empty(), "{expr} has no result");
        if let Some(difference) = compare(&found, &expected, 1e-9)? {
            bail!("{expr}: {difference}");
        }
        let mut of_one = Costs::default();
        let mut of_many = Costs::default();
        let began = Instant::now();
        while began.elapsed() < QUERY_TIME {
            query(&one, "team-0", &target, &mut of_one)?;
            query(&many, "ops|@all", &target, &mut of_many)?;
        }
        for (cost, one_ms, many_ms) in [
            ("CPU", median(&of_one.cpu_ms), median(&of_many.cpu_ms)),
            ("latency", median(&of_one.latency_ms), median(&of_many.latency_ms)),
        ] {
            let mut note = |what: &str, value, unit| {
                report.note(run, system, Phase::CrossTenant.id(), &format!("{title}: {cost}, {what}"), value, unit)
            };
            note("one tenant", one_ms, Unit::Millis)?;
            note("100 tenants", many_ms, Unit::Millis)?;
            note("100 tenants to one", many_ms / one_ms, Unit::Number)?;
        }
    }
    Ok(())
}

/// The default tenant is one of the tenants, because it counts towards the limit of a query.
fn tenants_file(tenants: usize) -> String {
    let entries: Vec<_> = (0..tenants).map(|tenant| format!("  team-{tenant}: {{}}\n")).collect();
    format!(
        "enabled: true\ntrust_header: true\noperator_name: ops\ndefault_tenant: team-0\ntenants:\n{}",
        entries.concat()
    )
}

/// Sends the same requests to both processes, and waits until they are idle.
fn write(one: &Running<'_>, many: &Running<'_>, fleet: &Fleet, history: History) -> Result<()> {
    let mut encoder = snap::raw::Encoder::new();
    let mut body = Vec::new();
    let mut to_one = one.client().with_header(TENANT_HEADER, "team-0");
    for target in 0..fleet.targets() {
        let mut to_many = many.client().with_header(TENANT_HEADER, &format!("team-{}", target % TENANTS));
        let members = Vec::from_iter((0..SERIES_PER_TARGET).map(|template| (target, template)));
        let mut batch = Batch::new(fleet, &members, SAMPLES_PER_REQUEST, history.start_ms);
        for step in (0..history.steps).step_by(SAMPLES_PER_REQUEST) {
            batch.fill(fleet, history.start_ms + step as i64 * STEP_MS, STEP_MS);
            batch.request().compress(&mut encoder, &mut body)?;
            post(&mut to_one, "/api/v1/write", &body)?;
            post(&mut to_many, "/api/v1/write", &body)?;
        }
    }
    one.process.settle(SETTLE_TIME_MAX)?;
    many.process.settle(SETTLE_TIME_MAX)
}

/// Runs a query without the result cache, adds its cost to `costs`, and returns the body.
fn query(running: &Running<'_>, tenants: &str, target: &str, costs: &mut Costs) -> Result<Vec<u8>> {
    let headers = [(TENANT_HEADER, tenants), ("Cache-Control", "no-store")];
    let mut client = running.client();
    let (body, cpu_ms) = cpu::during(&[&running.process], || {
        let began = Instant::now();
        let response = client.request("GET", target, &headers, &[])?.success(target)?;
        costs.latency_ms.push(began.elapsed().as_secs_f64() * 1e3);
        Ok(response.body)
    })?;
    costs.cpu_ms.push(cpu_ms);
    Ok(body)
}
