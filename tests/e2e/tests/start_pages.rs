//! Runs the commands of the pages in `docs/start` in their order, each page in an empty folder. `NOT_RUN` lists the others.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::narthex::binary;
use e2e::process::{self, Process};
use e2e::wait;

use crate::documents::{KillOnDrop, script};

/// These need Thanos, or Prometheus and Alertmanager. `migration.rs` and `guide_pages/beside_production.rs` run them.
const PAGES_WITH_PEERS: [&str; 2] = ["from-thanos-and-mimir.md", "beside-production.md"];

const DOCKER: &str = "docker ";

/// How the commands begin that this test cannot run, and the test that covers them.
const NOT_RUN: [(&str, &str); 5] = [
    ("make install", "tests/e2e/tests/install.rs"),
    // No test runs systemd. This one checks the unit, and starts its binary.
    ("systemctl ", "tests/e2e/tests/install.rs"),
    // That test makes its images in another way, because it can pull none.
    (DOCKER, "tools/deploy-tests/test-compose.sh"),
    ("kubectl ", "tools/deploy-tests/test-k8s.sh"),
    ("helm ", "tools/test-chart-upgrade.sh"),
];

/// The lines of indented blocks. In a block that begins with a prompt, lines without one are output. A block that
/// calls Docker is left out whole, because its other lines need the containers.
fn commands(page: &str) -> Vec<&str> {
    let prose = page.split("```").step_by(2);
    let blocks =
        prose.flat_map(|text| text.split("\n\n")).filter(|block| block.starts_with("    ") && !block.contains(DOCKER));
    let lines = blocks.flat_map(|block| {
        let prefix = if block.starts_with("    $ ") { "    $ " } else { "    " };
        block.lines().filter_map(move |line| line.strip_prefix(prefix))
    });
    lines.collect()
}

fn run_page(page: &str) -> Result<usize> {
    let home = tempfile::tempdir()?;
    let folder = home.path();
    // Other tests run at the same time, so each page gets its own addresses.
    let single = harness::free_address()?;
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let host = format!("127.{high}.{low}.3");
    let adapt = |text: &str| {
        let text = text.replace("127.0.0.1", &host).replace("localhost:9090", &single).replace("localhost", &host);
        text.replace("/etc/prometheus/", "").replace("/var/lib/", "")
    };
    fs::write(folder.join("cluster.sh"), adapt(script("`cluster.sh`")?))?;
    fs::write(folder.join(".curlrc"), "fail\nsilent\nshow-error\nnoproxy = \"*\"\n")?;
    std::os::unix::fs::symlink(harness::checkout().join("deploy"), folder.join("deploy"))?;
    let program = binary()?;
    let binaries = program.parent().context("the binary lies in a folder")?.display();
    let shell = |line: &str, log: &str| {
        let mut command = process::command(Path::new("sh"));
        command.args(["-c", &format!("PATH='{binaries}':\"$PATH\"; {line}")]).current_dir(folder).env("HOME", folder);
        fs::write(folder.join(log), "")?;
        Process::start(command, &folder.join(log))
    };
    let run = |line: &str| -> Result<()> {
        let mut process = shell(line, "command.log")?;
        let is_success = process.exit(PATIENCE)?.success();
        let output = process.log();
        ensure!(is_success && !output.contains(r#""result":[]"#), "{line}: {output}");
        Ok(())
    };

    let _nodes = KillOnDrop(folder);
    let mut server = None;
    let mut lines = commands(page);
    lines.retain(|line| !NOT_RUN.iter().any(|(start, _)| line.starts_with(start)));
    for line in lines.iter().map(|line| adapt(line)) {
        if line.starts_with("narthex --") {
            drop(server.take());
            let started = server.insert(shell(&format!("exec {line} --web.listen-address={single}"), "narthex.log")?);
            started.until_ready(&single, "/-/ready", PATIENCE)?;
        } else if line.starts_with("curl ") {
            wait::until_ok("the page's request is answered", PATIENCE, || run(&line))?;
        } else {
            run(&line)?;
        }
    }
    Ok(lines.len())
}

#[test]
fn the_commands_of_the_pages_for_starting_work() -> Result<()> {
    harness::use_real_clock();
    for (start, test) in NOT_RUN {
        ensure!(harness::checkout().join(test).exists(), "{start}: there is no {test}");
    }
    let mut count = 0;
    for entry in fs::read_dir(harness::checkout().join("docs/start"))? {
        let path = entry?.path();
        if !PAGES_WITH_PEERS.iter().any(|page| path.ends_with(page)) {
            count += run_page(&fs::read_to_string(&path)?).with_context(|| path.display().to_string())?;
        }
    }
    ensure!(count >= 15, "only {count} commands were found");
    Ok(())
}
