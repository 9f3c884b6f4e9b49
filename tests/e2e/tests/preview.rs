//! Previews of alerts, and rules that read nothing, in a cluster.

use std::process::Command;

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::wait;
use e2e::write::Series;
use harness::now_ms;
use serde_json::Value;

const RULES: &str = r#"groups: [{name: g, interval: 1s, rules: [
    {alert: Long, expr: 'queue{a="b"} > 5', for: 3m},
    {record: unmatched, expr: 'queue{a="b"} and on (a) other'},
    {alert: Optional, expr: optional, annotations: {may_be_empty: "true"}}]}]"#;
const METRIC: &str = "narthex_ruler_selector_empty_since_timestamp_seconds";

fn start(cluster: &mut Cluster, folder: &std::path::Path) -> Result<()> {
    std::fs::write(folder.join("rules.yml"), RULES)?;
    std::fs::write(folder.join("rulers.yml"), "rule_files: [rules.yml]")?;
    cluster.flag("ruler-1", format!("--config.file={}", folder.join("rulers.yml").display()));
    cluster.start_all_unsettled()
}

/// Waits until the rule was evaluated, and the querier shows this as its first empty selector.
fn until_empty(cluster: &Cluster, querier: &str, expected: Option<&str>) -> Result<Value> {
    wait::until_ok("the rule has its empty selectors", PATIENCE, || {
        let rule = cluster.data_of(querier, "/api/v1/rules")?["groups"][0]["rules"][0].clone();
        ensure!(rule["health"] == "ok" && rule["emptySelectors"][0]["selector"].as_str() == expected, "{rule}");
        Ok(rule)
    })
}

fn until_diagnosed(cluster: &Cluster, kind: &str) -> Result<()> {
    wait::until_ok("the rules are diagnosed", PATIENCE, || {
        let rules = cluster.data_of("querier-1", "/api/v1/rules")?["groups"][0]["rules"].clone();
        ensure!(rules[0]["diagnosis"]["reasons"][0]["kind"] == kind, "{rules}");
        let allowed = &rules[2];
        ensure!(
            allowed["diagnosis"]["reasons"][0]["allIsWell"] == true && allowed["emptySelectors"].is_null(),
            "{rules}"
        );
        Ok(())
    })
}

#[test]
fn a_rule_names_its_empty_selector_until_series_come_and_is_compared_with_a_changed_one() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    start(&mut cluster, folder.path())?;
    let rule = until_empty(&cluster, "querier-1", Some("queue{a=\"b\"}"))?;
    ensure!(rule["emptySelectors"][0]["hasMatched"] == false, "{rule}");
    until_diagnosed(&cluster, "noMetric")?;
    let metrics = cluster.text("ruler-1", "/metrics")?;
    ensure!(metrics.contains(r#"rule="Long",selector="queue{a=\"b\"}"} 1"#), "{metrics}");

    let now = now_ms() / 1000 * 1000;
    let lengths = [0, 9, 9, 0, 9, 9, 9, 9, 9, 0, 0];
    let samples = (-10..).zip(lengths).map(|(minute, length)| (now + minute * 60_000, f64::from(length))).collect();
    cluster.write("querier-1", &[Series { samples: vec![(now, 1.0)], ..Series::new("other", &[("a", "c")]) }])?;
    cluster.write("querier-1", &[Series { samples, ..Series::new("queue", &[("a", "b")]) }])?;
    until_empty(&cluster, "querier-1", None)?;
    // The series of `other` finds no partner, but its selector matches.
    wait::until_ok("no selector is empty", PATIENCE, || {
        let metrics = cluster.text("ruler-1", "/metrics")?;
        let empty = metrics.lines().find(|line| line.starts_with(METRIC));
        ensure!(empty.is_none(), "{empty:?}");
        Ok(())
    })?;

    let changed = folder.path().join("changed.yml");
    std::fs::write(&changed, RULES.replace("3m", "1m"))?;
    let url = format!("--url=http://{}", cluster.http("querier-1"));
    let arguments = ["tool", "preview", "rules", &url, "--start=-20m", "--max-firings=1"];
    let output = e2e::process::command(cluster.binary()).args(arguments).arg(&changed).output()?;
    ensure!(output.stdout == b"Long: 2 times, now 1; for 5m in all, now 2m\nOptional: never, now 0\n", "{output:?}");
    ensure!(output.status.code() == Some(3), "{output:?}");
    ensure!(String::from_utf8_lossy(&output.stderr).contains("queue has no samples from the start"), "{output:?}");

    let output = e2e::process::command(cluster.binary()).args(["tool", "changes", &url, r#"{a="c"}"#]).output()?;
    ensure!(String::from_utf8_lossy(&output.stdout).contains("1 series of other began."), "{output:?}");
    Ok(())
}

#[test]
fn a_closed_output_fails_only_the_commands_that_write() -> Result<()> {
    let folder = tempfile::tempdir()?;
    std::fs::write(folder.path().join("m.om"), "m 1 1\nm 1 100000\n# EOF\n")?;
    for (command, expected) in [("create-blocks-from openmetrics m.om data", 1), ("list data", 0)] {
        let (reader, writer) = std::io::pipe()?;
        drop(reader);
        let mut tool = Command::new(e2e::narthex::binary()?);
        let output =
            tool.args(["tool", "tsdb"]).args(command.split(' ')).current_dir(&folder).stdout(writer).output()?;
        ensure!(output.status.code() == Some(expected), "{command}: {output:?}");
    }
    Ok(())
}
