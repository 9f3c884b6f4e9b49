//! Tenants and released versions: existing data, a cluster that is upgraded node by node, and the way back.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::narthex::{REQUEST_TIMEOUT, Setup};
use e2e::released::{self, RecordedResponse, Released};
use e2e::wait;
use e2e::write::{self, Series};
use harness::{Client, Response, now_ms};
use serde_json::{Value, json};

use crate::upgrade::{check_responses, check_stored_rules, same, setup_on_data};

const TENANTS: &str = "trust_header: true\ndefault_tenant: main\ntenants: {team-a: {}}\n";

/// Writes the file, and returns the flag that names it.
fn tenants_flag(folder: &Path, enabled: bool) -> Result<String> {
    let file = folder.join("tenants.yml");
    std::fs::write(&file, format!("enabled: {enabled}\n{TENANTS}"))?;
    Ok(format!("--tenants.file={}", file.display()))
}

fn send(address: &str, tenant: Option<&str>, method: &str, path: &str, body: &[u8]) -> Result<Response> {
    let headers = Vec::from_iter(tenant.map(|tenant| ("X-Scope-OrgID", tenant)));
    Client::new(address, REQUEST_TIMEOUT).request(method, path, &headers, body)
}

fn get(address: &str, tenant: Option<&str>, path: &str) -> Result<Value> {
    let response = send(address, tenant, "GET", path, &[])?.success(path)?;
    serde_json::from_slice(&response.body).with_context(|| path.to_owned())
}

fn push(address: &str, tenant: Option<&str>, metric: &str) -> Result<Response> {
    let series = Series { samples: vec![(now_ms(), 1.0)], ..Series::new(metric, &[]) };
    send(address, tenant, "POST", "/api/v1/write", &write::compress(&write::encode(&[series]))?)
}

fn until_pushed(address: &str, tenant: Option<&str>, metric: &str) -> Result<()> {
    wait::until_ok("the write is acknowledged", PATIENCE, || push(address, tenant, metric)?.success(metric).map(drop))
}

/// Waits for a complete response, which must have exactly these metrics.
fn check_metrics(address: &str, tenant: Option<&str>, expected: &[&str]) -> Result<()> {
    let found = wait::until_ok("a complete answer", PATIENCE, || {
        let found = get(address, tenant, "/api/v1/label/__name__/values")?;
        ensure!(found["warnings"].is_null(), "{found}");
        Ok(found)
    })?;
    ensure!(found["data"] == json!(expected), "{tenant:?} has {found}, not {expected:?}");
    Ok(())
}

fn check_default_tenant(released: &Released) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let responses = released.responses()?;
    let setup = setup_on_data(released, folder.path())?.with_flag(&tenants_flag(folder.path(), true)?);
    let mut server = setup.start()?;
    let address = setup.address();
    check_responses(&mut server, &responses).context("without a header")?;
    check_stored_rules(&mut server, released)?;
    check_metrics(&address, Some("team-a"), &[])?;
    for RecordedResponse { request, response, .. } in &responses {
        let found = get(&address, Some("main"), request)?;
        ensure!(same(&found, response), "{request}\n  main:     {found}\n  released: {response}");
    }
    let rules = get(&address, Some("team-a"), "/api/v1/rules")?;
    ensure!(rules["data"]["groups"] == json!([]), "team-a has {rules}");
    let blocks = |tenant| -> Result<usize> {
        let listed = get(&address, Some(tenant), "/api/v1/status/tsdb/blocks")?;
        Ok(listed["data"]["blocks"].as_array().context("no list of blocks")?.len())
    };
    ensure!(blocks("main")? > 0 && blocks("team-a")? == 0, "the blocks are not those of the default tenant alone");
    server.stop()
}

#[test]
fn the_data_of_a_released_version_is_the_default_tenant() -> Result<()> {
    released::recorded().iter().try_for_each(|one| check_default_tenant(one).with_context(|| one.version.clone()))
}

#[test]
fn each_tenant_of_a_released_version_gets_the_same_answers() -> Result<()> {
    let mut checked = 0;
    for released in &released::recorded() {
        let folder = tempfile::tempdir()?;
        let Some(data) = released.unpack_further("tenants", folder.path())? else { continue };
        let config = std::fs::read_to_string(folder.path().join("prometheus.yml"))?;
        let mut setup = Setup::narthex(folder.path())?.with_config(&config);
        setup.flags.extend(data.flags);
        for start in ["first", "second"] {
            let mut server = setup.start()?;
            check_responses(&mut server, &data.responses)
                .with_context(|| format!("{}, {start} start", released.version))?;
            server.stop()?;
        }
        checked += data.responses.len();
    }
    ensure!(checked > 0, "no released version has data of tenants");
    Ok(())
}

#[test]
fn while_tenants_are_off_the_header_is_ignored_and_a_released_version_takes_the_directory_back() -> Result<()> {
    let Some(released) = released::newest() else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?.with_flag("--web.enable-rules-api");
    let address = setup.address();
    let tenant = Some("team-a");
    let earlier = setup.clone().run_by(&released.binary()?);
    earlier.start()?.stop()?;
    let server = setup.with_flag(&tenants_flag(folder.path(), false)?).start()?;
    until_pushed(&address, tenant, "orders")?;
    let group = b"name: kept\nrules: [{alert: Never, expr: vector(0) > 1}]\n";
    send(&address, tenant, "POST", "/config/v1/rules/shop", group)?.success("store a rule group")?;
    server.stop()?;

    let server = earlier.start()?;
    check_metrics(&address, None, &["orders"])?;
    send(&address, None, "GET", "/config/v1/rules/shop/kept", &[])?.success("read the rule group")?;
    server.stop()
}
