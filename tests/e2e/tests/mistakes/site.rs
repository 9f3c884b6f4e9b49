//! One process or a cluster, which is started again and again with other flags, directories and clocks.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::cluster::Cluster;
use e2e::write::Series;
use e2e::{api, process, wait};
use harness::Client;
use serde_json::Value;

pub(super) const HOUR_MS: i64 = 3_600_000;
/// Many rounds of ingester and compactor, also on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    OneProcess,
    Cluster,
}

pub(super) struct Site {
    shape: Shape,
    nodes: Cluster,
    folder: PathBuf,
    faketime: PathBuf,
    /// The folder of the bucket of the last start; `None` for the default.
    bucket: Option<PathBuf>,
    /// The length of each log before the last start.
    logged: BTreeMap<String, usize>,
    /// From the next start on, all clocks are this far ahead, and have settled there.
    pub(super) hours_ahead: i64,
    pub(super) removal_delay: Option<String>,
}

pub(super) fn until(what: &str, mut holds: impl FnMut() -> Result<()>) -> Result<()> {
    wait::until_ok(what, TIMEOUT, || holds().inspect_err(|_| std::thread::sleep(Duration::from_millis(200))))
}

impl Site {
    pub(super) fn new(shape: Shape, folder: &Path, faketime: &Path) -> Result<Site> {
        let (mut nodes, roles) = match shape {
            Shape::OneProcess => (Cluster::new(folder, 0)?, &["all"][..]),
            Shape::Cluster => (Cluster::with_replication_factor(folder, 1)?, &["store", "compactor"][..]),
        };
        for role in roles {
            nodes.add(role, "z1")?;
        }
        Ok(Site {
            shape,
            nodes,
            folder: folder.to_owned(),
            faketime: faketime.to_owned(),
            bucket: None,
            logged: BTreeMap::new(),
            // In the first hour of a range, so that the writes between two jumps are in one range.
            hours_ahead: (harness::now_ms() - HOUR_MS / 4) / HOUR_MS % 2,
            removal_delay: harness::variable("NARTHEX_REMOVAL_DELAY"),
        })
    }

    pub(super) fn now_ms(&self) -> i64 {
        harness::now_ms() + self.hours_ahead * HOUR_MS
    }

    pub(super) fn set_config(&mut self, config: &str) {
        self.nodes.config = config.to_owned();
    }

    /// The node that has this role.
    fn node(&self, role: &str) -> String {
        format!("{}-1", if self.shape == Shape::Cluster { role } else { "all" })
    }

    fn command(&self) -> Command {
        let mut command = process::command(self.nodes.binary());
        command.current_dir(&self.folder).env("LD_PRELOAD", &self.faketime).env("DONT_FAKE_MONOTONIC", "1");
        command.env("FAKETIME", format!("+{}h", self.hours_ahead)).env(process::SHORT_TIMERS, "1");
        command
    }

    fn kill(&mut self) -> Result<()> {
        let running: Vec<String> = self.nodes.running().map(|(node, _)| node.id.clone()).collect();
        running.iter().try_for_each(|name| self.nodes.kill(name))
    }

    /// Starts all nodes anew.
    pub(super) fn start(&mut self, bucket: Option<&str>, retention: &str) -> Result<()> {
        self.kill()?;
        self.bucket = bucket.map(|name| self.folder.join(name));
        self.nodes.bucket_config = format!("type: FILESYSTEM\nconfig: {{directory: {}}}", bucket.unwrap_or_default());
        for name in self.nodes.names() {
            let node = self.nodes.node(&name);
            fs::create_dir_all(&node.data)?;
            fs::write(node.data.join("clock"), self.now_ms().to_string())?;
            let mut command = self.command();
            if self.shape == Shape::Cluster {
                command.args(node.arguments(&[self.nodes.grpc("ruler-1").to_owned()]));
            } else {
                command.args(["all", "--storage.path=all-1/data", "--config.file=all-1/prometheus.yml"]);
                command.arg(format!("--web.listen-address={}", node.http)).arg("--web.enable-remote-write-receiver");
                command.args(bucket.map(|_| "--objstore.config-file=all-1/bucket.yml"));
            }
            if name == self.node("querier") {
                command.arg("--web.enable-admin-api");
            }
            if name == self.node("compactor") {
                command.args(["--web.enable-backup-api", "--web.enable-block-upload", retention]);
                command.args(self.removal_delay.iter().map(|delay| format!("--storage.removal-delay={delay}")));
            }
            self.logged.insert(name.clone(), self.nodes.log(&name).len());
            self.nodes.launch_command(&name, command)?;
        }
        ["ingester", "querier", "compactor"].iter().try_for_each(|role| self.nodes.until_ready(&self.node(role)))
    }

    /// Copies the data directories and the bucket to `data-NAME` and `bucket-NAME`.
    pub(super) fn copy(&mut self, name: &str) -> Result<()> {
        self.kill()?;
        for from in self.nodes.names().iter().map(|node| self.nodes.data(node)).chain(self.bucket.clone()) {
            let to = format!("{}-{name}", from.display());
            ensure!(!from.exists() || Command::new("cp").arg("-a").arg(from).arg(to).status()?.success());
        }
        Ok(())
    }

    /// Exchanges the data directories with their copies.
    pub(super) fn swap_directories(&mut self, name: &str) -> Result<()> {
        self.kill()?;
        for data in self.nodes.names().iter().map(|node| self.nodes.data(node)) {
            let [copy, aside] = [name, "aside"].map(|name| data.with_file_name(format!("data-{name}")));
            for (from, to) in [(&data, &aside), (&copy, &data), (&aside, &copy)] {
                fs::rename(from, to)?;
            }
        }
        Ok(())
    }

    pub(super) fn push(&self, series: &[Series]) -> Result<()> {
        self.nodes.write(&self.node("querier"), series)
    }

    pub(super) fn query(&self, expr: &str) -> Result<api::Annotated> {
        api::query(&mut Client::new(self.nodes.http(&self.node("querier")), TIMEOUT), expr, self.now_ms())
    }

    /// Returns when an object store has the deletion, too.
    pub(super) fn delete(&self, parameters: &str) -> Result<()> {
        let path = format!("/api/v1/admin/tsdb/delete_series?{parameters}");
        until("the deletion is accepted", || self.nodes.post(&self.node("querier"), &path).map(drop))?;
        let Some(bucket) = &self.bucket else { return Ok(()) };
        until("the bucket has the deletion", || {
            ensure!(
                read_each(&bucket.join("closed"), "state.json")?.any(|(_, state)| state["deletions"][0].is_object())
            );
            Ok(())
        })
    }

    fn tool(&self, arguments: &[&str]) -> Result<()> {
        let url = |flag, role| format!("--{flag}=http://{}", self.nodes.http(&self.node(role)));
        let urls = [url("url", "querier"), url("compactor-url", "compactor")];
        let output = self.command().arg("tool").args(arguments).args(urls).output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.success(), "{arguments:?}: {text}");
        Ok(())
    }

    pub(super) fn import(&self, open_metrics: &str) -> Result<()> {
        fs::write(self.folder.join("old.om"), open_metrics)?;
        self.tool(&["import", "--from=old.om"])
    }

    pub(super) fn backup(&self) -> Result<()> {
        until("a backup succeeds", || self.tool(&["backup", "--prune", "backup"]))
    }

    pub(super) fn offers_backup(&self) -> Result<bool> {
        Ok(self.nodes.get(&self.node("compactor"), "/api/v1/backup")?.status != 503)
    }

    pub(super) fn restore_into_new_process(&mut self, retention: &str) -> Result<()> {
        self.kill()?;
        let new = Site::new(Shape::OneProcess, &self.folder.join("restored"), &self.faketime)?;
        *self = Site { hours_ahead: self.hours_ahead, ..new };
        self.start(None, retention)?;
        self.tool(&["restore", "../backup"])
    }

    pub(super) fn problems(&self, role: &str) -> Result<String> {
        Ok(self.nodes.data_of(&self.node(role), "/api/v1/status/problems")?.to_string())
    }

    pub(super) fn until_problem(&self, words: &str) -> Result<()> {
        until(&format!("a problem with {words:?}"), || {
            let problems = self.problems("compactor")?;
            ensure!(problems.contains(words), "{problems}");
            Ok(())
        })
    }

    /// Waits until the blocks that end before this time are marked or gone.
    pub(super) fn until_expired(&mut self, before_ms: i64) -> Result<()> {
        let bucket = self.bucket.clone().unwrap_or_else(|| self.nodes.data("all-1").join("bucket"));
        until("old blocks expire", || {
            self.nodes.post(&self.node("querier"), "/api/v1/admin/tsdb/clean_tombstones")?;
            for (block, meta) in read_each(&bucket, "meta.json")? {
                ensure!(
                    meta["minTime"].as_i64() > Some(before_ms) || block.join("deletion-mark.json").exists(),
                    "{meta}"
                );
            }
            Ok(())
        })
    }

    /// Waits until the ingester has logged this since its last start.
    pub(super) fn until_logged(&self, words: &str) -> Result<()> {
        until(words, || {
            ensure!(self.log(&self.node("ingester")).contains(words));
            Ok(())
        })
    }

    fn log(&self, name: &str) -> String {
        self.nodes.log(name).split_off(self.logged[name])
    }

    /// The logs since the last start.
    pub(super) fn logs(&self) -> String {
        self.logged.keys().map(|name| format!("{name}:\n{}", self.log(name))).collect()
    }
}

/// The subfolders that have this file, with its content.
fn read_each(folder: &Path, file: &'static str) -> Result<impl Iterator<Item = (PathBuf, Value)> + use<>> {
    let read =
        move |folder: PathBuf| Some((folder.clone(), serde_json::from_slice(&fs::read(folder.join(file)).ok()?).ok()?));
    Ok(fs::read_dir(folder)?.flatten().map(|entry| entry.path()).filter_map(read))
}
