//! In one process, only what the user requests is deleted, and it stays deleted.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::narthex::{Server, Setup, binary};
use e2e::write::{self, Series};
use e2e::{api, process};
use harness::now_ms;

const DAY_MS: i64 = 86_400_000;

/// Makes blocks in `folder` with a sample of `sales` at each of these times.
pub(crate) fn backfill(folder: &Path, times_ms: &[i64], value: u32) -> Result<()> {
    let input = tempfile::NamedTempFile::new()?;
    let lines: String = times_ms.iter().map(|at_ms| format!("sales {value} {}\n", at_ms / 1000)).collect();
    std::fs::write(&input, lines + "# EOF\n")?;
    let mut command = process::command(&binary()?);
    let output =
        command.args(["tool", "tsdb", "create-blocks-from", "openmetrics"]).arg(input.path()).arg(folder).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn admin(server: &mut Server, command: &str) -> Result<Vec<u8>> {
    let path = format!("/api/v1/admin/tsdb/{command}");
    Ok(server.client.request("POST", &path, &[], &[])?.success(command)?.body)
}

/// The sum of all samples.
fn total(server: &mut Server) -> Result<f64> {
    server.number("sum(sum_over_time({n=~'.+'}[1y])) + (sum(sum_over_time(sales[1y])) or vector(0))", now_ms())
}

#[test]
fn a_thousand_deletions_hold_through_a_restart_and_a_snapshot_and_spare_a_backfill() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let now = now_ms();
    let setup = Setup::narthex(folder.path())?.with_flag("--web.enable-admin-api");
    let setup = setup.with_flag("--storage.tsdb.retention.size=1GB").with_flag("--storage.removal-delay=0s");
    let history = [now - 100 * DAY_MS, now - DAY_MS];
    backfill(&setup.data(), &history, 10_000)?;
    let mut server = setup.start()?;
    let one = |n: u32| {
        let mut series = Series::new(&format!("m{n}"), &[("n", &n.to_string())]);
        series.samples.push((now - 1000, 1.0));
        series
    };
    write::push(&mut server.client, &(0..=1000).map(one).collect::<Vec<_>>())?;
    ensure!(total(&mut server)? == 21_001.0, "a size alone sets no limit of age");
    let listed = api::get(&mut server.client, "/api/v1/status/tsdb/blocks")?;
    ensure!(listed["blocks"][1]["stats"]["numSamples"] == 1, "{listed}");

    for metric in (0..1000).map(|n| format!("m{n}")).chain(["sales".to_owned()]) {
        admin(&mut server, &format!("delete_series?match[]={metric}"))?;
    }
    ensure!(total(&mut server)? == 1.0);
    server.kill()?;
    backfill(&setup.data(), &history, 7)?;
    let mut server = setup.start()?;
    ensure!(total(&mut server)? == 15.0, "after the backfill");

    let response: serde_json::Value = serde_json::from_slice(&admin(&mut server, "snapshot")?)?;
    let snapshot = setup.data().join("snapshots").join(response["data"]["name"].as_str().context("a name")?);
    server.stop()?;
    let other = tempfile::tempdir()?;
    let restored = Setup::narthex(other.path())?.with_flag("--storage.tsdb.retention.time=0s");
    std::fs::rename(snapshot, restored.data())?;
    let mut server = restored.start()?;
    ensure!(total(&mut server)? == 15.0, "in the snapshot");
    server.stop()
}
