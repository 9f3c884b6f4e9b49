//! Runs the script of `docs/start/cluster.md` that starts a cluster, and compares the metrics of its nodes with `docs/reference/metrics.md`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::narthex::binary;
use e2e::{api, wait};
use harness::{Client, now_ms};

pub(crate) const PAGE: &str = include_str!("../../../docs/start/cluster.md");
const METRICS: &str = include_str!("../../../docs/reference/metrics.md");
/// The first digits of all ports in the script. The test replaces them, because other tests run at the same time.
const PORTS: &str = "19";

/// Stops all nodes, and waits for their end.
const STOP: &str = "kill $(cat data/*.pid) && \
    for id in $(cat data/*.pid); do while kill -0 $id 2>/dev/null; do sleep 0.1; done; done";

/// The script that follows a name in the page.
pub(crate) fn script(name: &str) -> Result<&'static str> {
    code_after(PAGE, name, "sh")
}

/// The first block of code in `language` that follows `words` in a page.
pub(crate) fn code_after<'a>(page: &'a str, words: &str, language: &str) -> Result<&'a str> {
    let (_, behind) = page.split_once(words).with_context(|| format!("the page has no {words}"))?;
    let (_, code) = behind.split_once(&format!("```{language}\n")).context("no code follows")?;
    code.split_once("```").map(|(code, _)| code).context("the code does not end")
}

/// Kills the processes of the script when dropped.
pub(crate) struct KillOnDrop<'a>(pub(crate) &'a Path);

impl Drop for KillOnDrop<'_> {
    fn drop(&mut self) {
        // Fails if the processes have ended.
        drop(Command::new("sh").args(["-c", "kill -9 $(cat data/*.pid) 2>/dev/null"]).current_dir(self.0).status());
    }
}

fn run(folder: &Path, line: &str) -> Result<()> {
    let program = binary()?;
    let binaries = program.parent().context("the binary lies in a folder")?;
    let line = format!("export PATH='{}':\"$PATH\"; {line}", binaries.display());
    let status = Command::new("sh").args(["-c", &line]).current_dir(folder).status()?;
    ensure!(status.success(), "{line}: {status}");
    Ok(())
}

/// Checks that each metric of a node has a row in the page.
fn check_metrics(http: &str) -> Result<()> {
    let response = Client::new(http, PATIENCE).get("/metrics")?.success("metrics")?;
    let text = String::from_utf8(response.body)?;
    let kinds = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let names: Vec<String> = kinds
        .map(
            |(name, kind)| {
                if kind == "counter" { format!("{}_total", name.trim_end_matches("_total")) } else { name.to_owned() }
            },
        )
        .collect();
    ensure!(names.len() > 10, "{http} exports {names:?}");
    let missing: Vec<&String> = names.iter().filter(|name| !METRICS.contains(&format!("| `{name}` |"))).collect();
    ensure!(missing.is_empty(), "docs/reference/metrics.md lacks {missing:?} of {http}");
    Ok(())
}

#[test]
fn the_cluster_of_the_documentation_starts_scrapes_itself_turns_tls_on_and_stops() -> Result<()> {
    harness::use_real_clock();
    let folder = tempfile::tempdir()?;
    let ports = (10 + std::process::id() % 9).to_string();
    std::fs::write(folder.path().join("cluster.sh"), script("`cluster.sh`")?.replace(PORTS, &ports))?;
    let _processes = KillOnDrop(folder.path());
    run(folder.path(), "sh cluster.sh")?;
    let querier = format!("127.0.0.1:{ports}041");
    wait::until_ok("all nodes are up", PATIENCE, || {
        let found = api::query(&mut Client::new(&querier, PATIENCE), "sum(up)", now_ms())?;
        ensure!(found.annotations.is_empty() && found.result.number() == Some(11.0), "{found:?}");
        Ok(())
    })?;
    for node in ["001", "011", "021", "031", "041", "051", "061"] {
        check_metrics(&format!("127.0.0.1:{ports}{node}"))?;
    }
    turn_tls_on(folder.path(), &querier)?;
    // Restarting a node leaves the others and the configuration alone.
    let edited = "# edited\nglobal: {}\n";
    std::fs::write(folder.path().join("prometheus.yml"), edited)?;
    let ids = || -> Result<Vec<String>> {
        let id = |name| std::fs::read_to_string(folder.path().join(format!("data/{name}.pid")));
        Ok(vec![id("distributor-1")?, id("querier-1")?])
    };
    let before = ids()?;
    run(folder.path(), "sh cluster.sh querier-1")?;
    run(folder.path(), "sh cluster.sh")?;
    let after = ids()?;
    ensure!(before[0] == after[0] && before[1] != after[1], "{before:?}, then {after:?}");
    wait::until_ok("the restarted node answers", PATIENCE, || {
        Client::new(&querier, PATIENCE).get("/-/ready")?.success("ready").map(drop)
    })?;
    ensure!(std::fs::read_to_string(folder.path().join("prometheus.yml"))? == edited, "the configuration stays");
    run(folder.path(), STOP)
}

/// Follows the page from a cluster without TLS to one with it. The certificate names none of the addresses.
fn turn_tls_on(folder: &Path, querier: &str) -> Result<()> {
    let all_are_up = |when: &str, at| {
        let query = format!("sum(up and timestamp(up) {when})");
        let found = api::query(&mut Client::new(querier, PATIENCE), &query, at)?;
        ensure!(found.annotations.is_empty() && found.result.number() == Some(11.0), "{found:?}");
        Ok(())
    };
    let before = now_ms();
    run(folder, STOP)?;
    run(folder, &format!("'{}/deploy/certificate.sh' tls 2>/dev/null", harness::checkout().display()))?;
    let script = std::fs::read_to_string(folder.join("cluster.sh"))?;
    let with_tls = script.replace("narthex \"$role\"", "narthex \"$role\" --grpc.config.file=tls/grpc.yml");
    ensure!(with_tls != script, "the script starts its nodes in another way");
    std::fs::write(folder.join("cluster.sh"), with_tls)?;
    let after = format!("> {}", now_ms() / 1000 + 1);
    run(folder, "sh cluster.sh")?;
    wait::until_ok("samples are written with TLS", PATIENCE, || all_are_up(&after, now_ms()))?;
    wait::until_ok("those from before are there", PATIENCE, || all_are_up("> 0", before))
}
