//! Runs the section "Three machines" of `docs/start/cluster.md`. A machine is a folder and a loopback address.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::narthex::binary;
use e2e::process::{self, Process};
use e2e::write::{self, Series};
use e2e::{api, wait};
use harness::{Client, now_ms};
use s3mock::MockS3;

const PAGE: &str = include_str!("../../../docs/start/cluster.md");
const README: &str = include_str!("../../../README.md");
const DEBIAN_DEFAULT: &str = include_str!("../../../deploy/debian/default");
const MACHINES: [&str; 4] = ["a", "b", "c", "d"];

struct Machines(tempfile::TempDir);

/// Other tests run at the same time.
fn host(machine: &str) -> String {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    format!("127.{high}.{low}.{}", machine.as_bytes()[0])
}

fn client(machine: &str) -> Client {
    Client::new(&format!("{}:9090", host(machine)), PATIENCE)
}

impl Machines {
    fn folder(&self, machine: &str) -> PathBuf {
        self.0.path().join(machine)
    }

    fn shell(&self, machine: &str, script: &str, log: &str) -> Result<Process> {
        let program = binary()?;
        let binaries = program.parent().context("the binary lies in a folder")?.display();
        let with_host = |text: String, name| text.replace(&format!("{name}:909"), &format!("{}:909", host(name)));
        let script = MACHINES.into_iter().fold(script.replace("$host:", "../$host").replace("scp", "cp"), with_host);
        let mut command = process::command(Path::new("sh"));
        command.args(["-ec", &format!("export PATH='{binaries}':\"$PATH\" no_proxy='*'\n{script}")]);
        command.current_dir(self.folder(machine));
        Process::start(command, &self.folder(machine).join(log))
    }

    fn run(&self, machine: &str, script: &str) -> Result<String> {
        fs::write(self.folder(machine).join("shell.log"), "")?;
        let mut shell = self.shell(machine, script, "shell.log")?;
        let status = shell.exit(PATIENCE).with_context(|| format!("{script}{}", shell.log()))?;
        ensure!(status.success(), "{script}{}", shell.log());
        Ok(shell.log())
    }

    /// Adds the flags whose defaults come from the machine.
    fn start(&self, machine: &str, command: &str) -> Result<Process> {
        let names = format!("--cluster.node-id={machine} --cluster.zone=host.{machine}");
        let addresses = format!("--web.listen-address={machine}:9090 --grpc.listen-address={machine}:9095");
        self.shell(machine, &format!("exec {} {names} {addresses}", command.trim()), "narthex.log")
    }

    fn until_repaired(&self, curl: &str, machines: &[&str]) -> Result<()> {
        machines.iter().try_for_each(|machine| {
            wait::until_ok(&format!("{machine} is repaired"), PATIENCE, || {
                let page = self.run(machine, &curl.replace("a:9090", &format!("-s {machine}:9090")))?;
                ensure!(page.lines().any(|line| line == "repaired"), "{page}");
                Ok(())
            })
        })
    }
}

#[test]
fn three_machines_become_a_cluster_in_five_steps_and_each_can_be_replaced() -> Result<()> {
    harness::use_real_clock();
    let section = PAGE.split("\n## ").nth(1).filter(|text| text.starts_with("Three machines")).context("no section")?;
    ensure!(section.contains("\n5. ") && !section.contains("\n6. "), "there are not five steps");
    let blocks = section.split("```").skip(1).step_by(2).filter_map(|block| Some(block.split_once('\n')?.1));
    let [bucket, prepare, command, curl, replace] = Vec::from_iter(blocks)[..] else { anyhow::bail!("other blocks") };
    ensure!(command.lines().all(|line| README.contains(line.trim())), "the README has another command");

    let machines = Machines(tempfile::tempdir()?);
    MACHINES.iter().try_for_each(|machine| fs::create_dir(machines.folder(machine)))?;
    let s3 = MockS3::start()?;
    let bucket = bucket.replace("\"s3.example.com\"", &format!("'{}', insecure: true", s3.address()));
    fs::write(machines.folder("a").join("bucket.yml"), bucket.replace("metrics", "blocks"))?;
    let job = format!("{{job_name: own, static_configs: [{{targets: ['{}:9090']}}]}}", host("b"));
    let config = format!("global: {{scrape_interval: 1s}}\nscrape_configs: [{job}]\n");
    fs::write(machines.folder("a").join("prometheus.yml"), config)?;
    machines.run("a", &prepare.replace("in b c", "in b c d"))?;

    // One of the machines has the Debian package.
    let arguments = DEBIAN_DEFAULT.lines().find_map(|line| line.strip_prefix("#ARGS=")).context("no second ARGS")?;
    let of_unit =
        format!("narthex {}", arguments.trim_matches('"').replace("/etc/narthex/", "").replace("/var/lib/", ""));
    let mut a = machines.start("a", command)?;
    let mut b = machines.start("b", command)?;
    let mut c = machines.start("c", &of_unit)?;
    machines.until_repaired(curl, &["a", "b", "c"]).with_context(|| c.log_tail())?;
    let written = now_ms();
    write::push(&mut client("a"), &[Series { samples: vec![(written, 7.0)], ..Series::new("kept", &[]) }])?;

    b.kill()?;
    fs::remove_dir_all(machines.folder("b").join("data"))?;
    let b = machines.start("b", command)?;
    machines.until_repaired(curl, &["b", "a", "c"]).with_context(|| b.log_tail())?;

    a.kill()?;
    let d = machines.start("d", command)?;
    wait::until("d has joined", PATIENCE, || Ok(d.log().contains("joined the cluster").then_some(())))?;
    machines.run("d", replace).with_context(|| d.log_tail())?;
    machines.until_repaired(curl, &["d", "b", "c"])?;

    // Only the two new machines are left.
    c.kill()?;
    let later = now_ms();
    let is_scraped = format!("count(timestamp(up) > {})", later / 1000 + 1);
    wait::until_ok("the sample is kept, and scrapes go on", PATIENCE, || {
        for (query, at, expected) in [("kept", written, 7.0), (&is_scraped, now_ms(), 1.0)] {
            let found = api::query(&mut client("d"), query, at)?;
            ensure!(found.annotations.is_empty() && found.result.number() == Some(expected), "{query}: {found:?}");
        }
        Ok(())
    })?;
    // A change needs a majority of the voters.
    let admin = replace.lines().next().context("no function")?;
    machines.run("d", &format!("{admin}\nadmin remove-voter c")).map(drop)
}
