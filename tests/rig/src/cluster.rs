//! A cluster of processes. Each node has its own folder, addresses and log. Time limits are long, because many tests
//! run at the same time.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use harness::{Client, Response, free_address, now_ms};
use serde_json::Value;

use crate::node::{Node, zone_of_host};
use crate::process::{self, Process, Signal};
use crate::write::{self, Series};
use crate::{api, features, operator, wait};

/// How long tests wait for a condition: ten times what it takes on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(240);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

struct Member {
    node: Node,
    /// Replaces the cluster's binary.
    binary: Option<PathBuf>,
    process: Option<Process>,
}

pub struct Cluster {
    folder: PathBuf,
    binary: PathBuf,
    /// gRPC addresses of the first rulers.
    control_plane: Vec<String>,
    /// By name, as `ruler-1`.
    members: BTreeMap<String, Member>,
    /// Additional flags of all nodes.
    pub flags: Vec<String>,
    /// Content of `prometheus.yml`.
    pub config: String,
    /// Content of `bucket.yml`. By default it names the folder [`Cluster::bucket`].
    pub bucket_config: String,
    pub has_short_timers: bool,
    /// Variables for the nodes that are started from now on.
    pub environment: Vec<(String, String)>,
}

impl Cluster {
    /// A cluster with rulers in the zones `z1`, `z2`, …. It starts no process.
    pub fn new(folder: &Path, rulers: usize) -> Result<Cluster> {
        let mut cluster = Cluster::with_binary(&process::binary()?, folder, rulers)?;
        cluster.has_short_timers = true;
        Ok(cluster)
    }

    /// As [`Cluster::new`], with another binary than the one under test, and real timers.
    pub fn with_binary(binary: &Path, folder: &Path, rulers: usize) -> Result<Cluster> {
        let mut cluster = Cluster {
            folder: folder.to_owned(),
            binary: binary.to_owned(),
            control_plane: Vec::new(),
            members: BTreeMap::new(),
            has_short_timers: false,
            environment: Vec::new(),
            flags: vec!["--cluster.name=c".to_owned()],
            config: "global: {}\n".to_owned(),
            bucket_config: format!("type: FILESYSTEM\nconfig: {{directory: {:?}}}\n", folder.join("bucket")),
        };
        for n in 1..=rulers {
            let name = cluster.add("ruler", &format!("z{n}"))?;
            cluster.control_plane.push(cluster.grpc(&name).to_owned());
        }
        Ok(cluster)
    }

    /// A cluster with this replication factor: one ruler, one querier, and an ingester in each of `factor` zones.
    pub fn with_replication_factor(folder: &Path, factor: usize) -> Result<Cluster> {
        let mut cluster = Cluster::new(folder, 1)?;
        cluster.flag("ruler-1", format!("--cluster.replication-factor={factor}"));
        cluster.flag("ruler-1", format!("--cluster.bootstrap-ingesters={factor}"));
        for n in 1..=factor {
            cluster.add("ingester", &format!("z{n}"))?;
        }
        cluster.add("querier", "z1")?;
        Ok(cluster)
    }

    /// A cluster of nodes with all roles, `all-1`, `all-2`, …, which are its control plane. It starts no process.
    pub fn with_all_in_one_nodes(folder: &Path, count: usize) -> Result<Cluster> {
        let mut cluster = Cluster::new(folder, 0)?;
        cluster.add_equal_voters(count)?;
        Ok(cluster)
    }

    /// Adds all-in-one nodes that form the control plane.
    pub fn add_equal_voters(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            let name = self.add_equal_node()?;
            self.control_plane.push(self.grpc(&name).to_owned());
        }
        Ok(())
    }

    /// Adds a node with all roles, as if on a machine of its own, and returns its name.
    pub fn add_equal_node(&mut self) -> Result<String> {
        let name = self.add("all", "")?;
        self.move_to(&name, &zone_of_host(&name));
        Ok(name)
    }

    /// The gRPC addresses of the first voters.
    pub fn control_plane(&self) -> &[String] {
        &self.control_plane
    }

    /// Adds a node and returns its name: `ROLE-1`, `ROLE-2`, …
    pub fn add(&mut self, role: &'static str, zone: &str) -> Result<String> {
        let name = format!("{role}-{}", 1 + self.members.values().filter(|member| member.node.role == role).count());
        let node = Node {
            role,
            id: name.clone(),
            zone: zone.to_owned(),
            http: free_address()?,
            grpc: free_address()?,
            advertised: None,
            data: self.data(&name),
            bucket_file: self.folder.join(&name).join("bucket.yml"),
            config_file: self.config_file(&name),
            flags: Vec::new(),
        };
        self.members.insert(name.clone(), Member { node, binary: None, process: None });
        Ok(name)
    }

    /// Adds a flag to a node. It has effect at its next start.
    pub fn flag(&mut self, name: &str, flag: String) {
        self.node_mut(name).flags.push(flag);
    }

    /// Sets the address at which others reach the gRPC port of a node, such as that of a proxy. To be called before the
    /// first start.
    pub fn advertise(&mut self, name: &str, address: &str) {
        let own = self.grpc(name).to_owned();
        self.control_plane.iter_mut().filter(|known| **known == own).for_each(|known| address.clone_into(known));
        self.node_mut(name).advertised = Some(address.to_owned());
    }

    /// The file that [`Cluster::launch`] writes with `config`.
    pub fn config_file(&self, name: &str) -> PathBuf {
        self.folder.join(name).join("prometheus.yml")
    }

    /// Sets the binary of a node for its next start.
    pub fn run_by(&mut self, name: &str, binary: PathBuf) {
        self.member_mut(name).binary = Some(binary);
    }

    /// Sets the zone of a node for its next start.
    pub fn move_to(&mut self, name: &str, zone: &str) {
        self.node_mut(name).zone = zone.to_owned();
    }

    /// Sets the node id for the next start. It is the name by default.
    pub fn rename(&mut self, name: &str, node_id: &str) {
        self.node_mut(name).id = node_id.to_owned();
    }

    pub fn binary(&self) -> &Path {
        &self.binary
    }

    pub fn names(&self) -> Vec<String> {
        self.members.keys().cloned().collect()
    }

    /// The nodes that were started, and not stopped or killed since, in the order of their names.
    pub fn running(&self) -> impl Iterator<Item = (&Node, &Process)> {
        self.members.values().filter_map(|member| Some((&member.node, member.process.as_ref()?)))
    }

    /// The same for one role.
    pub fn running_as(&self, role: &str) -> impl Iterator<Item = (&Node, &Process)> {
        self.running().filter(move |(node, _)| node.role == role)
    }

    /// Fails if a process has ended by itself.
    pub fn ensure_running(&mut self) -> Result<()> {
        for (name, member) in &mut self.members {
            if let Some(process) = &mut member.process {
                process.ensure_running().with_context(|| name.clone())?;
            }
        }
        Ok(())
    }

    pub fn node(&self, name: &str) -> &Node {
        &self.members.get(name).unwrap_or_else(|| panic!("there is no node {name}")).node
    }

    fn node_mut(&mut self, name: &str) -> &mut Node {
        &mut self.member_mut(name).node
    }

    fn member_mut(&mut self, name: &str) -> &mut Member {
        self.members.get_mut(name).unwrap_or_else(|| panic!("there is no node {name}"))
    }

    /// The host:port for HTTP.
    pub fn http(&self, name: &str) -> &str {
        &self.node(name).http
    }

    /// The host:port for gRPC.
    pub fn grpc(&self, name: &str) -> &str {
        &self.node(name).grpc
    }

    pub fn data(&self, name: &str) -> PathBuf {
        self.folder.join(name).join("data")
    }

    pub fn bucket(&self) -> PathBuf {
        self.folder.join("bucket")
    }

    /// The first segment of an ingester's log.
    pub fn log_segment(&self, name: &str) -> Result<PathBuf> {
        let folder = self.data(name).join("log");
        let files = std::fs::read_dir(&folder).with_context(|| format!("list {}", folder.display()))?;
        let mut files = files.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        files.sort();
        files.into_iter().next().context("there is no log")
    }

    /// Changes bytes in the middle of an ingester's log. The ingester must not run.
    pub fn corrupt_wal(&self, name: &str) -> Result<()> {
        let path = self.log_segment(name)?;
        let file = File::options().read(true).write(true).open(&path).context("open a log")?;
        let middle = file.metadata()?.len() / 2;
        let mut bytes = [0; 16];
        file.read_exact_at(&mut bytes, middle)?;
        file.write_all_at(&bytes.map(|byte| !byte), middle)?;
        Ok(())
    }

    /// Starts a node without waiting.
    pub fn launch(&mut self, name: &str) -> Result<()> {
        self.launch_changed(name, |_| {})
    }

    /// Starts a node without waiting, and lets `change` edit its command line.
    pub fn launch_changed(&mut self, name: &str, change: impl FnOnce(&mut Vec<String>)) -> Result<()> {
        let mut node = self.node(name).clone();
        node.flags.splice(..0, self.flags.iter().cloned());
        let mut arguments = node.arguments(&self.control_plane);
        change(&mut arguments);
        let mut command = process::command(self.members[name].binary.as_ref().unwrap_or(&self.binary));
        command.args(arguments).envs(self.environment.clone());
        if self.has_short_timers {
            command.env(process::SHORT_TIMERS, "1");
        }
        self.launch_command(name, command)
    }

    /// Starts any command as the process of a node, such as that of another system.
    pub fn launch_command(&mut self, name: &str, command: Command) -> Result<()> {
        let folder = self.folder.join(name);
        std::fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
        let node = self.node(name);
        for (file, text) in [(&node.bucket_file, &self.bucket_config), (&node.config_file, &self.config)] {
            std::fs::write(file, text).with_context(|| format!("write {}", file.display()))?;
        }
        let member = self.member_mut(name);
        ensure!(member.process.is_none(), "{name} runs already");
        member.process = Some(Process::start(command, &folder.join("log"))?);
        Ok(())
    }

    /// Starts all stopped nodes without waiting.
    pub fn launch_all(&mut self) -> Result<()> {
        let idle = self.members.iter().filter(|(_, member)| member.process.is_none()).map(|(name, _)| name.clone());
        idle.collect::<Vec<_>>().iter().try_for_each(|name| self.launch(name))
    }

    /// Starts all stopped nodes, and waits until the cluster has its members, is repaired and has its features.
    pub fn start_all(&mut self) -> Result<()> {
        self.start_all_unsettled()?;
        for name in self.names() {
            let settled = wait::until_ok(&format!("{name} has settled"), PATIENCE, || self.ensure_settled(&name));
            settled.with_context(|| self.log_tail(&name))?;
        }
        Ok(())
    }

    /// Checks the node's own cluster map.
    fn ensure_settled(&self, name: &str) -> Result<()> {
        let status = self.data_of(name, "/api/v1/status/cluster")?;
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        for (node, _) in self.running() {
            let is_up = list(&status["nodes"]).iter().any(|one| one["name"] == *node.id && one["state"] == "up");
            ensure!(is_up, "{} is not up: {}", node.id, status["nodes"]);
        }
        let pending = features::pending(&status);
        ensure!(pending.is_empty(), "these features are not enabled: {pending:?}");
        let has_ingesters = self.running().any(|(node, _)| matches!(node.role, "ingester" | "all"));
        ensure!(!has_ingesters || status["partitionsWithoutOwner"] == 0, "partitions have no owner: {status}");
        let mut members = list(&status["groups"]).into_iter().flat_map(|group| list(&group["members"]));
        if members.any(|member| member["node"] == *self.node(name).id) {
            let page = self.text(name, "/-/ready")?;
            ensure!(page.contains("\nrepaired\n"), "{page}");
        }
        Ok(())
    }

    /// Starts all stopped nodes, and waits only until they are ready.
    pub fn start_all_unsettled(&mut self) -> Result<()> {
        self.launch_all()?;
        self.names().iter().try_for_each(|name| self.until_ready(name))
    }

    /// Starts a node and waits until it is ready.
    pub fn start(&mut self, name: &str) -> Result<()> {
        self.launch(name)?;
        self.until_ready(name)
    }

    pub fn process(&mut self, name: &str) -> Result<&mut Process> {
        self.member_mut(name).process.as_mut().with_context(|| format!("{name} does not run"))
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, name: &str) -> Result<()> {
        self.process(name)?.kill()?;
        self.member_mut(name).process = None;
        Ok(())
    }

    /// Stops a node with SIGTERM. Its status must be 0.
    pub fn stop(&mut self, name: &str) -> Result<()> {
        self.process(name)?.signal(Signal::Term)?;
        let code = self.until_ended(name)?;
        ensure!(code == Some(0), "{name} ended with {code:?}:\n{}", self.log_tail(name));
        Ok(())
    }

    /// Waits until a node ends, and returns its exit code.
    pub fn until_ended(&mut self, name: &str) -> Result<Option<i32>> {
        let status = self.process(name)?.exit(PATIENCE)?;
        self.member_mut(name).process = None;
        Ok(status.code())
    }

    /// Whether the process of a node has ended.
    pub fn has_ended(&mut self, name: &str) -> bool {
        self.process(name).and_then(Process::ensure_running).is_err()
    }

    /// The logs of a node, with those of earlier processes.
    pub fn log(&self, name: &str) -> String {
        // An unreadable log counts as empty, because tests only search or print it.
        let bytes = std::fs::read(self.folder.join(name).join("log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn log_tail(&self, name: &str) -> String {
        let log = self.log(name);
        let lines: Vec<&str> = log.lines().collect();
        format!("the end of the log of {name}:\n{}", lines[lines.len().saturating_sub(15)..].join("\n"))
    }

    /// Waits until a line of the node's logs contains all of `parts`.
    pub fn until_logged(&mut self, name: &str, parts: &[&str]) -> Result<()> {
        wait::until_ok(&format!("{parts:?} in the log of {name}"), PATIENCE, || {
            let log = self.log(name);
            let found = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
            ensure!(found, "{}", self.log_tail(name));
            Ok(())
        })
    }

    fn client(&self, name: &str) -> Client {
        let token = operator::token_for(self.flags.iter().chain(&self.node(name).flags));
        Client::new(self.http(name), RESPONSE_TIMEOUT).with_default_token(token)
    }

    /// Sends a GET request to a node.
    pub fn get(&self, name: &str, path: &str) -> Result<Response> {
        self.client(name).get(path)
    }

    /// Sends a POST request without a body to a node. The status must be 2xx.
    pub fn post(&self, name: &str, path: &str) -> Result<Response> {
        let responded = self.client(name).request("POST", path, &[], &[])?;
        ensure!(responded.status / 100 == 2, "{path}: status {}: {}", responded.status, responded.excerpt());
        Ok(responded)
    }

    /// The body of the response to a GET request, whatever its status.
    pub fn text(&self, name: &str, path: &str) -> Result<String> {
        self.get(name, path).map(|response| String::from_utf8_lossy(&response.body).into_owned())
    }

    pub fn until_ready(&mut self, name: &str) -> Result<()> {
        let address = self.http(name).to_owned();
        self.process(name)?.until_ready(&address, "/-/ready", PATIENCE).with_context(|| name.to_owned())
    }

    /// Waits until `/-/ready` of a node contains `words`, and returns the page.
    pub fn until_says(&self, name: &str, words: &str) -> Result<String> {
        let said = wait::until_ok(&format!("{name} says {words:?}"), PATIENCE, || {
            let page = self.text(name, "/-/ready")?;
            ensure!(page.contains(words), "{page}");
            Ok(page)
        });
        said.with_context(|| self.log_tail(name))
    }

    /// Waits until the group of a member survives the next loss.
    pub fn until_repaired(&self, name: &str) -> Result<()> {
        self.until_says(name, "\nrepaired\n").map(drop)
    }

    /// Waits until `/-/ready` of a node does not contain `words`.
    pub fn until_not_said(&self, name: &str, words: &str) -> Result<()> {
        let gone = wait::until_ok(&format!("{name} no longer says {words:?}"), PATIENCE, || {
            let page = self.text(name, "/-/ready")?;
            ensure!(!page.contains(words), "{page}");
            Ok(())
        });
        gone.with_context(|| self.log_tail(name))
    }

    /// The values of a metric, for all its labels.
    pub fn metric(&self, name: &str, metric: &str) -> Result<Vec<f64>> {
        let page = self.text(name, "/metrics")?;
        let found = metric_values(&page, metric)?;
        ensure!(!found.is_empty(), "no {metric} in {page}");
        Ok(found)
    }

    /// Waits until a metric has this value for all its labels.
    pub fn until_metric(&self, name: &str, metric: &str, value: f64) -> Result<()> {
        wait::until_ok(&format!("{metric} {value} of {name}"), PATIENCE, || {
            let found = self.metric(name, metric)?;
            ensure!(found.iter().all(|found| *found == value), "{found:?}");
            Ok(())
        })
    }

    /// Sends a GET request to the API and returns `data` of the response.
    pub fn data_of(&self, name: &str, path: &str) -> Result<Value> {
        let response = self.get(name, path)?;
        ensure!(response.status == 200, "{path}: status {}: {}", response.status, response.excerpt());
        let mut page: Value = serde_json::from_slice(&response.body).context("not JSON")?;
        ensure!(page["status"] == "success", "{page}");
        Ok(page["data"].take())
    }

    /// Sends series once, and returns the status.
    pub fn push(&self, name: &str, series: &[Series]) -> Result<u16> {
        write::post(&mut self.client(name), &write::body(series))
    }

    /// Sends series until they are acknowledged, as a remote write sender does.
    pub fn write(&self, name: &str, series: &[Series]) -> Result<()> {
        wait::until_ok(&format!("{name} acknowledges"), PATIENCE, || match self.push(name, series)? {
            200..300 => Ok(()),
            status => bail!("status {status}"),
        })
    }

    /// Waits until a query returns this number without a warning.
    pub fn until_number(&self, name: &str, expr: &str, expected: f64) -> Result<()> {
        wait::until_ok(&format!("{expr} is {expected} at {name}"), PATIENCE, || {
            let found = self.query(name, expr)?;
            ensure!(found.annotations.is_empty(), "{:?}", found.annotations);
            ensure!(found.result.number() == Some(expected), "{:?}", found.result);
            Ok(())
        })
    }

    /// Runs an instant query at the current time.
    pub fn query(&self, name: &str, expr: &str) -> Result<api::Annotated> {
        api::query(&mut self.client(name), expr, now_ms())
    }
}

/// The values of a metric on a page of `/metrics`, for all its labels.
pub fn metric_values(page: &str, metric: &str) -> Result<Vec<f64>> {
    let values =
        page.lines().filter_map(|line| line.strip_prefix(metric)?.strip_prefix([' ', '{'])?.rsplit(' ').next());
    values.map(|value| Ok(value.parse()?)).collect()
}
