//! In one process with tenants off, series expire by `retention_by_series`, after a preview and a day of grace.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::narthex::{Server, Setup, binary};
use e2e::{api, process, wait};
use harness::now_ms;
use serde_json::Value;

const DAY_MS: i64 = 86_400_000;
const METRICS: [&str; 3] = ["dev", "plain", "slo"];
const FIRST: &str = "defaults:\n  retention_by_series:\n  - {match: '{__name__=~\".+\"}', retention: 3y}\n";
const SECOND: &str = "defaults:\n  retention_by_series:\n  - {match: slo, retention: 3y}\n  \
                      - {match: dev, retention: 3d}\n  - {match: typo, retention: 1d}\n  - {match: dev, retention: 1y}\n";

/// Runs `narthex tool`, and returns all that it prints.
fn tool(arguments: &[&str], paths: &[&Path]) -> Result<String> {
    let output = process::command(&binary()?).arg("tool").args(arguments).args(paths).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.success(), "{text}");
    Ok(text)
}

/// Waits for these numbers of samples of [`METRICS`], in responses without warnings.
fn until_samples(server: &mut Server, expected: [&str; 3]) -> Result<()> {
    let waited = wait::until_ok("the samples", Duration::from_secs(10), || {
        for (metric, expected) in METRICS.into_iter().zip(expected) {
            let path = format!("/api/v1/query?query=count_over_time({metric}[1y])");
            let body: Value = serde_json::from_slice(&server.client.get(&path)?.success(metric)?.body)?;
            let is_right = body["data"]["result"][0]["value"][1] == expected && api::annotations(&body).is_empty();
            ensure!(is_right, "{metric}: {body}");
        }
        Ok(())
    });
    waited.with_context(|| server.process.log_tail())
}

fn until_problem(server: &mut Server, text: &str) -> Result<()> {
    wait::until_ok(text, Duration::from_secs(10), || {
        let problems = api::get(&mut server.client, "/api/v1/status/problems")?.to_string();
        ensure!(problems.contains(text), "{problems}");
        Ok(())
    })
}

/// Lets the day pass for the lists that still hold.
fn skip_a_day(data: &Path) -> Result<()> {
    let clusters = std::fs::read_dir(data.join("bucket/closed"))?.flatten();
    let path = clusters.map(|cluster| cluster.path().join("retention-by-series.json")).find(|path| path.exists());
    let path = path.context("no lists in the bucket")?;
    let mut noted: Value = serde_json::from_slice(&std::fs::read(&path)?)?;
    for list in noted["tenants"]["anonymous"]["earlier"].as_array_mut().context("no earlier list")? {
        list["until"] = (list["until"].as_i64().context("no end")? - DAY_MS - 600_000).into();
    }
    Ok(std::fs::write(path, noted.to_string())?)
}

#[test]
fn series_expire_by_their_own_retention_after_a_preview_and_a_day() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let [samples, file, next] = ["samples.txt", "tenants.yml", "next.yml"].map(|name| folder.path().join(name));
    let setup = Setup::narthex(&folder.path().join("server"))?.with_flag("--storage.removal-delay=0s");
    let setup = setup.with_flag(&format!("--tenants.file={}", file.display()));
    let now = now_ms();
    let lines = |metric| [100, 10, 1].map(|days| format!("{metric} 1 {}\n", (now - days * DAY_MS) / 1000)).concat();
    std::fs::write(&samples, METRICS.map(lines).concat() + "# EOF\n")?;
    tool(&["tsdb", "create-blocks-from", "openmetrics"], &[&samples, &setup.data()])?;

    // The process alone would keep 15 days.
    std::fs::write(&file, FIRST)?;
    let mut server = setup.start()?;
    until_problem(&mut server, "No stored series is removed by that")?;
    until_samples(&mut server, ["3", "3", "3"])?;

    std::fs::write(&next, SECOND)?;
    let printed = tool(&["check", "tenants", &format!("--url=http://{}", setup.address())], &[&next])?;
    for text in ["at least 2 series", "from 2 blocks", "line 5 decides for no stored series", "line 6 has no effect"] {
        ensure!(printed.contains(text), "{printed}");
    }
    server.stop()?;

    std::fs::write(&file, SECOND)?;
    let mut server = setup.start()?;
    for text in ["at least 2 series", "NarthexSeriesRetentionUnused", "line 6 has no effect"] {
        until_problem(&mut server, text)?;
    }
    until_samples(&mut server, ["3", "3", "3"])?;
    server.stop()?;

    skip_a_day(&setup.data())?;
    let mut server = setup.start()?;
    until_samples(&mut server, ["1", "2", "3"])?;
    server.stop()?;

    let mut setup = setup;
    setup.flags.retain(|flag| !flag.starts_with("--tenants.file"));
    let mut server = setup.start()?;
    until_problem(&mut server, "this process has no --tenants.file")?;
    until_samples(&mut server, ["1", "2", "3"])?;
    server.stop()
}
