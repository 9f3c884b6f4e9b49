//! Runs the commands of `docs/operate/drills.md` on the cluster of `docs/start/cluster.md`.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::narthex::binary;
use e2e::process::{self, Process};
use e2e::write::{self, Series};
use e2e::{api, wait};
use harness::{Client, now_ms};

use crate::documents::{KillOnDrop, script};

const PAGE: &str = include_str!("../../../docs/operate/drills.md");
const HOUR_MS: i64 = 3_600_000;

struct Drills<'a> {
    folder: &'a Path,
    /// Replaces 127.0.0.1, because other tests run at the same time.
    host: String,
}

/// The scripts under a heading of the page.
fn scripts(heading: &str) -> Result<Vec<&'static str>> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(heading)).context("no such drill")?;
    Ok(section.split("```sh\n").skip(1).filter_map(|rest| Some(rest.split_once("```")?.0)).collect())
}

impl Drills<'_> {
    /// Runs commands with the functions of the page. Returns what they print.
    fn run(&self, commands: &str) -> Result<String> {
        let program = binary()?;
        let binaries = program.parent().context("the binary lies in a folder")?.display();
        let functions = scripts("Preparation")?[0];
        let text = format!("set -e\nexport PATH='{binaries}':\"$PATH\" no_proxy='*'\n{functions}{commands}");
        let mut command = process::command(Path::new("sh"));
        command.args(["-c", &text.replace("127.0.0.1", &self.host)]).current_dir(self.folder);
        let mut shell = Process::start(command, &self.folder.join("drills.log"))?;
        let status = shell.exit(PATIENCE).with_context(|| format!("{commands}{}", shell.log()))?;
        ensure!(status.success(), "{commands}{}", shell.log());
        Ok(shell.log())
    }

    fn querier(&self) -> Client {
        Client::new(&format!("{}:19041", self.host), PATIENCE)
    }

    fn write(&self, name: &str, at_ms: i64) -> Result<()> {
        let series = [Series { samples: vec![(at_ms, 1.0)], ..Series::new(name, &[]) }];
        wait::until_ok("a write is acknowledged", PATIENCE, || write::push(&mut self.querier(), &series))
    }

    /// Waits until a query returns this value, and `warning` or none.
    fn check(&self, name: &str, at_ms: i64, value: Option<f64>, warning: Option<&str>) -> Result<()> {
        wait::until_ok(&format!("{name} is {value:?}"), PATIENCE, || {
            let found = api::query(&mut self.querier(), name, at_ms)?;
            let warns = |words| found.annotations.iter().all(|text| text.contains(words));
            ensure!(found.annotations.is_empty() == warning.is_none() && warning.is_none_or(warns), "{found:?}");
            ensure!(found.result.number() == value, "{found:?}");
            Ok(())
        })
    }

    /// Dates the cluster's last write of its state three minutes back, which saves the wait.
    fn age_state(&self) -> Result<()> {
        let folders = std::fs::read_dir(self.folder.join("data/bucket/closed"))?.flatten();
        let file =
            folders.map(|folder| folder.path().join("state.json")).find(|file| file.exists()).context("no state")?;
        let mut state: serde_json::Value = serde_json::from_slice(&std::fs::read(&file)?)?;
        state["written"] = (state["written"].as_i64().context("no time")? - 180_000).into();
        Ok(std::fs::write(file, state.to_string())?)
    }

    /// Gives all nodes a configuration with this out-of-order window.
    fn set_window(&self, window: &str) -> Result<()> {
        let config = format!("storage: {{tsdb: {{out_of_order_time_window: {window}}}}}\n");
        Ok(std::fs::write(self.folder.join("prometheus.yml"), config)?)
    }
}

#[test]
fn the_drills_of_the_documentation_end_with_all_that_survived() -> Result<()> {
    harness::use_real_clock();
    let folder = tempfile::tempdir()?;
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let drills = Drills { folder: folder.path(), host: format!("127.{high}.{low}.2") };
    let cluster = script("`cluster.sh`")?.replace("127.0.0.1", &drills.host);
    // A ruler that has not created the cluster would wait an hour before it replaces ingesters.
    let cluster =
        cluster.replace("--config.file=prometheus.yml", "--config.file=prometheus.yml --cluster.downgrade-window=0s");
    std::fs::write(folder.path().join("cluster.sh"), cluster)?;
    let _processes = KillOnDrop(folder.path());
    drills.set_window("30d")?;
    drills.run(scripts("Preparation")?[1])?;

    // One sample gets into the bucket, the other stays in the ingesters.
    let recent = now_ms();
    let old = recent - 10 * HOUR_MS;
    drills.write("old", old)?;
    drills.write("recent", recent)?;
    drills.set_window("1h")?;
    drills.run("kill -HUP $(cat data/ingester-*.pid)\nuntil ls data/bucket/closed/*/0/*.json; do sleep 1; done\n")?;

    for drill in ["One disk", "A zone"] {
        drills.run(scripts(drill)?[0])?;
        drills.check("recent", recent, Some(1.0), None)?;
    }
    let printed = drills.run(scripts("A group")?[0])?;
    ensure!(printed.contains("its samples between "), "{printed}");
    let later = now_ms();
    drills.write("later", later)?;
    drills.run(scripts("The rulers")?[0])?;
    let lost = Some("acknowledged samples were lost");
    drills.check("old", old, Some(1.0), None)?;
    drills.check("recent", recent, None, lost)?;
    drills.check("later", later, Some(1.0), lost)?;

    let restore = scripts("Everything but the bucket")?;
    drills.run(restore[0])?;
    drills.age_state()?;
    drills.run(restore[1])?;
    drills.check("old", old, Some(1.0), None)?;
    drills.check("later", later, None, Some("lost"))?;

    let newest = now_ms();
    drills.write("newest", newest)?;
    for script in scripts("Everything\n")? {
        drills.run(script)?;
    }
    drills.check("old", old, Some(1.0), None)?;
    // The backup has the record of the earlier losses.
    drills.check("newest", newest, Some(1.0), lost)
}
