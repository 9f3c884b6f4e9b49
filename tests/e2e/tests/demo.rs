//! `narthex demo`, and the commands of the README against it.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::narthex::{Setup, binary};
use e2e::{process, wait};
use harness::Client;

use crate::documents::code_after;

const README: &str = include_str!("../../../README.md");

struct Demo {
    child: Child,
    folder: tempfile::TempDir,
    address: String,
    /// Bytes of output before the last command.
    seen: usize,
}

impl Demo {
    /// Each test has its own `host`, because tests run at the same time.
    fn start(host: u8, flags: &[&str]) -> Result<Demo> {
        let [_, _, high, low] = std::process::id().to_be_bytes();
        let address = format!("127.{high}.{low}.{host}:9290");
        let folder = tempfile::tempdir()?;
        let output = File::create(folder.path().join("output"))?;
        let mut command = process::command(&binary()?);
        command.args(["demo", "--web.listen-address", &address]).args(flags).env("TMPDIR", folder.path());
        let child = command.stdin(Stdio::piped()).stderr(output.try_clone()?).stdout(output).spawn()?;
        let demo = Demo { child, folder, address, seen: 0 };
        demo.until_printed(&format!("two groups are ready: http://{}/", demo.address))?;
        Ok(demo)
    }

    fn output(&self) -> String {
        fs::read_to_string(self.folder.path().join("output")).unwrap_or_default()
    }

    fn until_printed(&self, text: &str) -> Result<()> {
        wait::until(text, PATIENCE, || Ok(self.output()[self.seen..].contains(text).then_some(())))
            .with_context(|| self.output())
    }

    fn enter(&mut self, lines: &str, expected: &str) -> Result<()> {
        self.seen = self.output().len();
        writeln!(self.child.stdin.as_ref().context("no input")?, "{lines}")?;
        self.until_printed(expected)
    }

    /// Returns the exit code, once all children of the demo and its folder are gone.
    fn end(&mut self, end: impl FnOnce(&mut Demo) -> Result<()>) -> Result<Option<i32>> {
        let is_alive = |process: &Path| process.join("exe").read_link().is_ok();
        let parent = format!("\nPPid:\t{}\n", self.child.id());
        let mut children = Vec::from_iter(fs::read_dir("/proc")?.flatten().map(|entry| entry.path()));
        children
            .retain(|process| fs::read_to_string(process.join("status")).is_ok_and(|status| status.contains(&parent)));
        ensure!(children.iter().filter(|child| is_alive(child)).count() >= 7, "{children:?}");
        end(self)?;
        let status = wait::until("the demo ends", PATIENCE, || Ok(self.child.try_wait()?))?;
        wait::until_ok("only the output is left", PATIENCE, || {
            children.retain(|child| is_alive(child));
            ensure!(children.is_empty() && fs::read_dir(&self.folder)?.count() == 1, "{children:?}");
            Ok(status.code())
        })
    }

    /// Runs the line of the README that begins with `start`.
    fn run_readme(&self, start: &str, expected: &str) -> Result<()> {
        let line = README.lines().map(str::trim).find(|line| line.starts_with(start)).context("no such line")?;
        let line =
            line.replacen("narthex", "\"$0\"", 1).replace("localhost:9090", &self.address).replace("=10m", "=2s");
        let output =
            process::command(Path::new("sh")).args(["-c", &line]).arg(binary()?).env("NO_PROXY", "*").output()?;
        ensure!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
        Ok(())
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        // Fails only if the demo has ended.
        drop(self.child.kill());
    }
}

#[test]
fn the_cluster_survives_each_command_of_the_prompt() -> Result<()> {
    let mut demo = Demo::start(11, &[])?;
    demo.enter("kill 9", "there is no node \"9\"")?;
    demo.enter("kill", "name one node")?;
    demo.enter("explode", "unknown command")?;
    demo.enter("drain 2", "no spare is up")?;
    demo.enter("kill 4\npause 1", "alert TargetDown for node-4 fires")?;
    demo.until_printed("node-1 is down")?;
    demo.enter("start 1\nstart node-4", "s repaired")?;
    demo.enter("cut 6\nstatus", "unreachable for other nodes")?;
    demo.enter("start 6", "s repaired")?;
    let sandbox =
        fs::read_dir(&demo.folder)?.flatten().find(|entry| entry.path().is_dir()).context("no folder")?.path();
    demo.enter("add", "node-7 is up")?;
    demo.enter("wipe 5\ndrain 7", "node-7 is a spare")?;
    ensure!(sandbox.join("node-4").exists() && !sandbox.join("node-5").exists());
    demo.enter("drain 2", "node-7 has replaced node-2")?;
    demo.enter("start 5", "s repaired")?;
    ensure!(demo.end(|demo| demo.enter("quit", "00 found, 0 lost, 0 wrong"))? == Some(0), "{}", demo.output());
    Ok(())
}

#[test]
fn chaos_breaks_a_node_and_exits_with_the_verdict() -> Result<()> {
    ensure!(README.contains("narthex demo --chaos="));
    let mut demo = Demo::start(12, &["--chaos=5s"])?;
    ensure!(demo.end(|demo| demo.until_printed("\nPASSED\n"))? == Some(0));
    let output = demo.output();
    ensure!(output.matches("s > ").count() == 2 && output.contains("s repaired\n"), "{output}");
    ensure!(output.lines().any(|line| line.contains("s scrapes: ") && line.ends_with(" lost")), "{output}");
    Ok(())
}

#[test]
fn no_process_outlives_a_killed_demo_even_if_it_is_paused() -> Result<()> {
    let mut demo = Demo::start(13, &[])?;
    demo.enter("pause 3\nstatus", "paused, process")?;
    ensure!(demo.end(|demo| Ok(demo.child.kill()?))?.is_none());
    Ok(())
}

#[test]
fn the_uses_of_the_readme_work() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(prometheus) = Setup::prometheus(folder.path())? else { return Ok(()) };
    let demo = Demo::start(14, &[])?;
    Client::new(&demo.address, PATIENCE).get("/query")?.success("the page")?;
    let sending = code_after(README, "existing Prometheus", "yaml")?.replace("localhost:9090", &demo.address);
    let job =
        format!("{{job_name: own, scrape_interval: 1s, static_configs: [{{targets: ['{}']}}]}}", prometheus.address());
    let _prometheus = prometheus.with_config(&format!("{sending}scrape_configs: [{job}]\n")).start()?;
    demo.run_readme("narthex tool canary", "PASSED")?;
    for expected in [r#"{cluster="paris", job="own"} => 1 "#, r#"{job="narthex"} => 6 "#] {
        wait::until_ok(expected, PATIENCE, || demo.run_readme("narthex tool query", expected))?;
    }
    Ok(())
}

/// `start_pages.rs` names the tests of these commands.
#[test]
fn the_readme_is_short_and_deploys_as_the_manual_does() -> Result<()> {
    ensure!(README.split_whitespace().count() < 850);
    let manual =
        [include_str!("../../../deploy/compose/README.md"), include_str!("../../../docs/start/kubernetes.md")].concat();
    for words in ["With Docker", "Kubernetes]"] {
        for line in code_after(README, words, "sh")?.lines() {
            ensure!(manual.contains(line.trim_start_matches("cd deploy/compose && ")), "{line}");
        }
    }
    Ok(())
}
