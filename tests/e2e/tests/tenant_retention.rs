//! In one process, each tenant's blocks expire by its own retention, and stay its own through imports and snapshots.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::narthex::{Server, Setup, binary};
use e2e::{api, process, wait};
use harness::now_ms;
use serde_json::Value;

use crate::deleting::backfill;

const DAY_MS: i64 = 86_400_000;
const TENANTS: [&str; 4] = ["anonymous", "short", "long", "unlisted"];
const LISTED: &str = "enabled: true\ntrust_header: true\ntenants:\n  short: {retention: 2d}\n  long: {retention: 0s}\n";

/// Runs `narthex tool import` into the bucket of a data directory. Returns its error, if any.
fn import(from: &Path, data: &Path, tenant: &str) -> Result<Option<String>> {
    let bucket = tempfile::NamedTempFile::new()?;
    std::fs::write(&bucket, format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", data.join("bucket").display()))?;
    let mut command = process::command(&binary()?);
    command.args(["tool", "import", "--tenant", tenant, "--from"]).arg(from);
    let output = command.arg("--objstore.config-file").arg(bucket.path()).output()?;
    Ok((!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned()))
}

fn start(setup: &Setup, file: &Path, text: &str) -> Result<Server> {
    std::fs::write(file, format!("{}\n{text}", e2e::operator::ENTRY))?;
    setup
        .clone()
        .with_flag(&format!("--tenants.file={}", file.display()))
        .with_flag("--storage.removal-delay=0s")
        .start()
}

/// The number of the tenant's samples, from a response without warnings.
fn samples(server: &mut Server, tenant: &str) -> Result<u32> {
    let path = "/api/v1/query?query=sum(count_over_time(sales[1y]))";
    let response = server.client.request("GET", path, &[("X-Scope-OrgID", tenant)], &[])?.success(tenant)?;
    let body: Value = serde_json::from_slice(&response.body)?;
    ensure!(api::annotations(&body).is_empty(), "{tenant}: {body}");
    Ok(body["data"]["result"][0]["value"][1].as_str().unwrap_or("0").parse()?)
}

fn until_samples(server: &mut Server, expected: &[u32]) -> Result<()> {
    let mut found = Vec::new();
    let waited = wait::until("blocks have expired", Duration::from_secs(20), || {
        found = TENANTS[..expected.len()].iter().map(|tenant| samples(server, tenant)).collect::<Result<_>>()?;
        Ok((found == expected).then_some(()))
    });
    waited.with_context(|| format!("{found:?}\n{}", server.process.log_tail()))
}

/// Lets the day pass for the retentions that wait in the bucket.
fn skip_a_day(data: &Path) -> Result<()> {
    let cluster = std::fs::read_dir(data.join("bucket/closed"))?.next().context("no cluster")??;
    let path = cluster.path().join("retention.json");
    let mut noted: Value = serde_json::from_slice(&std::fs::read(&path)?)?;
    let pending = &mut noted["tenants"]["short"]["pending"]["from"];
    *pending = (pending.as_i64().context("no pending retention")? - DAY_MS - 600_000).into();
    Ok(std::fs::write(path, noted.to_string())?)
}

#[test]
fn tenants_keep_their_own_history_through_imports_expiry_and_a_snapshot() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let now = now_ms();
    let setup = Setup::narthex(&folder.path().join("first"))?.with_flag("--web.enable-admin-api");
    let file = folder.path().join("tenants.yml");
    for tenant in TENANTS {
        let source = folder.path().join(tenant);
        backfill(&source, &[now - 100 * DAY_MS, now - 10 * DAY_MS, now - DAY_MS], 1)?;
        ensure!(import(&source, &setup.data(), tenant)?.is_none());
    }
    let rejected = import(folder.path(), &setup.data(), "long")?.context("imported from a folder without blocks")?;
    ensure!(rejected.ends_with("of a Prometheus\n") && !rejected.contains("ERROR"), "{rejected}");

    let mut server = start(&setup, &file, LISTED)?;
    until_samples(&mut server, &[2, 3, 3])?;
    let problems = api::get(&mut server.client, "/api/v1/status/problems")?.to_string();
    ensure!(problems.contains("The retention of tenant short changes from unlimited to 2d"), "{problems}");
    ensure!(server.process.plain_log().contains("a shorter retention takes effect after a day"));
    server.stop()?;

    skip_a_day(&setup.data())?;
    let mut server = start(&setup, &file, LISTED)?;
    until_samples(&mut server, &[2, 1, 3])?;
    let response = server.client.request("POST", "/api/v1/admin/tsdb/snapshot", &[], &[])?.success("snapshot")?;
    let response: Value = serde_json::from_slice(&response.body)?;
    server.stop()?;

    let restored = Setup::narthex(&folder.path().join("restored"))?;
    let snapshot = setup.data().join("snapshots").join(response["data"]["name"].as_str().context("a name")?);
    std::fs::create_dir_all(folder.path().join("restored"))?;
    std::fs::rename(snapshot, restored.data())?;
    let mut server = start(&restored, &file, &format!("{LISTED}  unlisted: {{}}\n"))?;
    until_samples(&mut server, &[2, 1, 3, 3])?;
    server.stop()
}
