//! The processes of the cluster, and their supervisor, which starts again what has ended.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use e2e::features;
use harness::{Client, now_ms};
use rig::cluster::metric_values;
use rig::node::{Node, control_plane_flag, zone_in_turn, zone_of_host};
use rig::process::{self, Process, Signal};
use serde_json::Value;

use super::check::overload::REJECTED_SAMPLES;
use super::check::results::{CACHE_HITS, REMOTE_TASKS, SUMMARY_HITS};
use super::check::sending::{FAILED_SAMPLES, UNCONFIRMED_SAMPLES};
use super::formats::Format;
use super::history::{ALL_ROLES, Exit, Fault, Readiness, Recorder};
use super::schedule::{Kind, Role};
use super::surroundings::Surroundings;
use super::workload::Fronts;
use super::{Binaries, Run, config, homes, tenants};
use crate::owner::Owners;
use crate::proxy::{Mode, TcpProxy};

/// The counters that checkers read.
const COUNTERS: [&str; 4] = [REJECTED_SAMPLES, CACHE_HITS, SUMMARY_HITS, REMOTE_TASKS];
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
const RESTART_DELAY_MS: i64 = 1000;
/// Below the ports that other tests take.
const PORT_FIRST: usize = 18_010;

/// A file size limit simulates a full disk. Writes beyond it must fail instead of raising a signal, and log output must
/// pass through a process without the limit.
const WRAPPER: &str = r#"trap '' XFSZ; exec env "$@" > >(exec cat) 2>&1"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The supervisor starts it whenever it has ended.
    On,
    /// It has got SIGTERM, and is started when it has ended.
    Restarting,
    Off,
    /// Its machine is gone for good.
    Lost,
}

struct Member {
    /// A node with all roles counts as an ingester.
    role: Role,
    description: Node,
    /// Other nodes reach the node through it.
    proxy: TcpProxy,
    process: Option<Process>,
    state: State,
    start_after_ms: i64,
    is_drained: bool,
    /// The earlier binary, until the node is upgraded.
    earlier: Option<PathBuf>,
}

pub(super) struct Nodes<'a> {
    run: &'a Run,
    host: Ipv4Addr,
    recorder: Arc<Recorder>,
    owners: Arc<Owners>,
    nodes: BTreeMap<String, Member>,
    /// Among nodes with all roles: those that have a vote.
    voters: Vec<String>,
    /// For every second node that is added from now on.
    earlier: Option<PathBuf>,
    /// The block format for compactors that start from now on. `None` if the binary has no such flag.
    pub(super) format: Option<Format>,
    /// How often the file of tenants has got other homes. `None` in a run without homes.
    pub(super) home_changes: Option<usize>,
}

impl<'a> Nodes<'a> {
    pub(super) fn start(
        run: &'a Run,
        host: Ipv4Addr,
        surroundings: &Surroundings,
        recorder: Arc<Recorder>,
    ) -> Result<Nodes<'a>> {
        if run.slows_disks() {
            crate::preload::compile(&run.folder, crate::preload::SLOW_SYNCS)?;
        }
        let format = run.binaries.is_recent.then_some(Format::Parquet);
        let owners = surroundings.owners.clone();
        let earlier = run.binaries.earlier.clone();
        let mut nodes = Nodes {
            run,
            host,
            recorder,
            owners,
            nodes: BTreeMap::new(),
            voters: Vec::new(),
            earlier,
            format,
            home_changes: run.has_homes.then_some(0),
        };
        if let Some(count) = run.equal_nodes {
            for _ in 0..count {
                nodes.add(Role::Ingester, String::new(), &[])?;
            }
            nodes.voters = nodes.nodes.keys().take(3).cloned().collect();
            // As below. Without the bucket, no compactor works.
            surroundings.bucket_proxy.set(Mode::Refuse);
            nodes.wait_for("retention by series", |nodes| nodes.all_have_feature("retention-by-series"))?;
            surroundings.bucket_proxy.set(Mode::Pass);
            return Ok(nodes);
        }
        let ingesters = 3 * homes::GROUPS;
        let bootstrap = format!("--cluster.bootstrap-ingesters={ingesters}");
        for (role, count) in Role::COUNTS {
            let count = if run.has_homes && role == Role::Ingester { ingesters } else { count };
            let flag = (run.has_homes && role == Role::Ruler).then_some(bootstrap.as_str());
            for number in 1..=count {
                nodes.add(role, zone_in_turn(number), flag.as_slice())?;
            }
        }
        // A compactor that works before this feature is enabled keeps all series for the longest retention for a day.
        if run.binaries.is_recent {
            nodes.names(Role::Compactor).iter().try_for_each(|name| nodes.stop(name))?;
            nodes.wait_for("retention by series", |nodes| nodes.all_have_feature("retention-by-series"))?;
            nodes.restart_compactors()?;
        }
        nodes.supervise()?;
        Ok(nodes)
    }

    /// Adds a node, which the supervisor starts. Among nodes with all roles, it is another one, on a machine of its own.
    pub(super) fn add(&mut self, role: Role, zone: String, more_flags: &[&str]) -> Result<String> {
        let is_equal = self.run.equal_nodes.is_some();
        let command = if is_equal { ALL_ROLES } else { role.name() };
        let name = format!("{command}-{}", self.nodes.values().filter(|node| node.role == role).count() + 1);
        let port = PORT_FIRST + 2 * self.nodes.len();
        let grpc = format!("{}:{}", self.host, port + 1);
        let proxy = TcpProxy::start(&grpc, self.owners.clone())?;
        let mut flags = self.run.equal_nodes.map_or_else(|| config::flags(role), config::flags_of_equal_node);
        if (is_equal || role == Role::Compactor) && self.run.binaries.has_removal_delay {
            // Old samples must expire within the run.
            flags.push("--storage.removal-delay=0s".to_owned());
        }
        let reads = is_equal || matches!(role, Role::Querier | Role::Ruler);
        if reads && self.run.binaries.has_zone_preference && self.run.seed % 2 == 1 {
            flags.push("--query.prefer-own-zone".to_owned());
        }
        flags.push(format!("--tenants.file={name}.tenants"));
        flags.extend(more_flags.iter().map(|flag| (*flag).to_owned()));
        let description = Node {
            role: command,
            id: name.clone(),
            zone: if is_equal { zone_of_host(&name) } else { zone },
            http: format!("{}:{port}", self.host),
            grpc,
            advertised: Some(proxy.address()),
            data: name.clone().into(),
            bucket_file: if is_equal || role == Role::Store { "bucket-of-stores.yml" } else { "bucket.yml" }.into(),
            config_file: "prometheus.yml".into(),
            flags,
        };
        let state = State::On;
        let earlier = self.earlier.clone().filter(|_| self.nodes.len().is_multiple_of(2));
        let node =
            Member { role, description, proxy, process: None, state, start_after_ms: 0, is_drained: false, earlier };
        self.nodes.insert(name.clone(), node);
        self.shift_clock(&name, 0)?;
        Ok(name)
    }

    /// Adds an ingester that can replace `like`.
    pub(super) fn add_spare(&mut self, like: &str) -> Result<()> {
        let lost = self.nodes[like].description.clone();
        let name = self.add(Role::Ingester, lost.zone, &["--cluster.spare"])?;
        // The workload finds the new machine where it found the lost one, as behind a load balancer.
        if self.run.equal_nodes.is_some() && self.nodes[like].state == State::Lost {
            self.node(&name).description.http = lost.http;
        }
        Ok(())
    }

    /// Without lost nodes. Of nodes with all roles, only voters count as rulers.
    pub(super) fn names(&self, role: Role) -> Vec<String> {
        let is_equal = self.run.equal_nodes.is_some();
        if is_equal && role == Role::Ruler {
            return self.voters.clone();
        }
        let of_role = self.nodes.iter().filter(|(_, node)| is_equal || node.role == role);
        of_role.filter(|(_, node)| node.state != State::Lost).map(|(name, _)| name.clone()).collect()
    }

    /// Gives the vote of a node that was replaced to the newest node, as an operator would.
    pub(super) fn pass_vote_on(&mut self, replaced: &str) -> Result<()> {
        let Some(place) = self.voters.iter().position(|voter| voter == replaced) else { return Ok(()) };
        let newest = format!("{ALL_ROLES}-{}", self.nodes.len());
        let address = self.nodes[&newest].proxy.address();
        for arguments in [["add-voter".to_owned(), address], ["remove-voter".to_owned(), replaced.to_owned()]] {
            self.wait_for(&format!("admin {}", arguments.join(" ")), |nodes| {
                Ok(nodes.admin(&arguments)?.exit(nodes.run.patience)?.success())
            })?;
        }
        self.voters[place] = newest;
        Ok(())
    }

    pub(super) fn fronts(&self) -> Fronts {
        let of = |role| self.names(role).into_iter().map(|name| (self.nodes[&name].description.http.clone(), name));
        let writers = of(Role::Distributor).chain(of(Role::Querier)).map(|(address, _)| address).collect();
        Fronts { writers, queriers: of(Role::Querier).map(|(address, name)| (name, address)).collect() }
    }

    /// Records the processes that have ended, and starts those that should run.
    pub(super) fn supervise(&mut self) -> Result<()> {
        for name in Vec::from_iter(self.nodes.keys().cloned()) {
            let node = self.node(&name);
            if let Some(mut process) = node.process.take_if(|process| process.ensure_running().is_err()) {
                let status = process.exit(Duration::ZERO)?;
                node.start_after_ms = now_ms() + RESTART_DELAY_MS;
                if node.state == State::On {
                    let was_replaced = status.code().is_some() && self.was_replaced(&name);
                    let status = format!("{status}: {}", process.log_tail().lines().last().unwrap_or_default());
                    self.recorder.lock().exits.push(Exit { node: name.clone(), status, was_replaced, at_ms: now_ms() });
                }
            }
            let node = &self.nodes[&name];
            if node.process.is_none()
                && !matches!(node.state, State::Off | State::Lost)
                && now_ms() >= node.start_after_ms
            {
                self.launch(&name)?;
            }
        }
        Ok(())
    }

    fn was_replaced(&self, name: &str) -> bool {
        let folder = self.run.folder.join(name);
        let folder = if self.run.equal_nodes.is_some() { folder.join("node") } else { folder };
        let mut entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
        entries.any(|entry| entry.file_name().to_string_lossy().starts_with("replaced-"))
    }

    fn launch(&mut self, name: &str) -> Result<()> {
        // A node does not start with a broken file.
        self.write_tenants(name, &tenants::file(&self.run.binaries, self.home_changes))?;
        let node = &self.nodes[name];
        let mut command = process::command(Path::new("bash"));
        command.current_dir(&self.run.folder).args(["-c", WRAPPER, "-", "AWS_EC2_METADATA_DISABLED=true"]);
        let is_equal = self.run.equal_nodes.is_some();
        if is_equal {
            command.arg(format!("{}=1", process::SHORT_TIMERS));
        }
        let mut preloaded = Vec::new();
        let mut steps = self.run.rounds.iter().flatten();
        if steps.any(|step| step.kind == Kind::ShiftClock && (is_equal || step.role == node.role)) {
            preloaded.push(self.run.binaries.libfaketime.display().to_string());
            command.arg(format!("FAKETIME_TIMESTAMP_FILE={name}.clock"));
            command.args(["FAKETIME_CACHE_DURATION=1", "DONT_FAKE_MONOTONIC=1"]);
        }
        if self.run.slows_disks() {
            preloaded.push("./preload.so".to_owned());
            command.arg(format!("CHAOS_SYNC_DELAY={name}.sync"));
        }
        command.arg(format!("LD_PRELOAD={}", preloaded.join(":")));
        // Other roles may get the cluster map from ingesters.
        let seeds: &[Role] =
            if is_equal || node.role == Role::Ruler { &[Role::Ruler] } else { &[Role::Ruler, Role::Ingester] };
        let binary = node.earlier.as_ref().unwrap_or(&self.run.binaries.narthex);
        command.arg(binary).args(node.description.arguments(&self.control_plane(seeds)));
        command.args(self.format.filter(|_| is_equal || node.role == Role::Compactor).map(Format::flag));
        let process = Process::start(command, &self.run.folder.join(format!("{name}.log")))?;
        self.owners.set(name, process.id());
        let node = self.node(name);
        (node.process, node.state) = (Some(process), State::On);
        Ok(())
    }

    fn write_tenants(&self, name: &str, text: &str) -> Result<()> {
        // In the last release, a caller without a token is an operator, and the key is unknown.
        let with_operator = text.replacen('{', &format!("{{\"operator_tokens\": {},", rig::operator::tokens()), 1);
        let text = if self.nodes[name].earlier.is_none() { &with_operator } else { text };
        config::replace(&self.run.folder.join(format!("{name}.tenants")), text)
    }

    fn control_plane(&self, roles: &[Role]) -> Vec<String> {
        let names = roles.iter().flat_map(|role| self.names(*role).into_iter().take(3));
        names.map(|name| self.nodes[&name].proxy.address()).collect()
    }

    fn node(&mut self, name: &str) -> &mut Member {
        self.nodes.get_mut(name).expect("names come from this map")
    }

    /// Starts `narthex admin`, with its output in `admin.log`.
    pub(super) fn admin(&self, arguments: &[String]) -> Result<Process> {
        let mut command = process::command(&self.run.binaries.narthex);
        command.arg("admin").args(arguments).arg(control_plane_flag(&self.control_plane(&[Role::Ruler])));
        Process::start(command, &self.run.folder.join("admin.log"))
    }
}

/// Faults.
impl Nodes<'_> {
    pub(super) fn kill(&mut self, name: &str) -> Result<()> {
        let node = self.node(name);
        node.state = State::Off;
        node.process.take().map_or(Ok(()), |mut process| process.kill())
    }

    pub(super) fn stop(&mut self, name: &str) -> Result<()> {
        self.node(name).state = State::Off;
        self.signal(name, Signal::Term)
    }

    /// Lets the supervisor start a node that was killed or stopped.
    pub(super) fn switch_on(&mut self, name: &str) {
        self.node(name).state = State::Restarting;
    }

    /// A compactor has a round every minute, and one when it starts. Nodes with all roles restart one after the other.
    pub(super) fn restart_compactors(&mut self) -> Result<()> {
        for name in self.names(Role::Compactor) {
            if self.run.equal_nodes.is_some() {
                self.restart(&name)?;
            } else {
                self.stop(&name)?;
                self.switch_on(&name);
            }
        }
        Ok(())
    }

    /// Restarts the nodes that run the earlier binary with the new one, and waits until the new features are enabled.
    pub(super) fn upgrade(&mut self) -> Result<()> {
        let before = features::enabled(&self.cluster_status()?);
        self.earlier = None;
        for name in Vec::from_iter(self.nodes.keys().cloned()) {
            let node = self.node(&name);
            if node.earlier.take().is_some() && node.state != State::Lost {
                let began_ms = now_ms();
                self.restart(&name)?;
                let fault =
                    Fault { kind: Kind::Stop, nodes: vec![name], peers: Vec::new(), began_ms, ended_ms: now_ms() };
                self.recorder.lock().faults.push(fault);
            }
        }
        self.wait_for("features that the earlier program lacks", |nodes| {
            let status = nodes.cluster_status()?;
            let enabled = features::enabled(&status);
            Ok(enabled != before && features::pending(&status).is_empty())
        })
    }

    fn restart(&mut self, name: &str) -> Result<()> {
        let began_ms = now_ms();
        self.stop(name)?;
        self.switch_on(name);
        self.recorder.lock().pair.restarts_ms.push((began_ms, now_ms()));
        self.wait_for("a restart", |nodes| Ok(nodes.nodes[name].state == State::On))?;
        self.wait_until_recovered()
    }

    pub(super) fn signal(&self, name: &str, signal: Signal) -> Result<()> {
        self.nodes[name].process.as_ref().map_or(Ok(()), |process| process.signal(signal))
    }

    /// Kills a node and deletes its data directory.
    pub(super) fn wipe(&mut self, name: &str) -> Result<()> {
        self.kill(name)?;
        let folder = self.run.folder.join(name);
        if folder.exists() {
            std::fs::remove_dir_all(&folder).with_context(|| format!("delete {}", folder.display()))?;
        }
        Ok(())
    }

    pub(super) fn lose(&mut self, name: &str) -> Result<()> {
        self.wipe(name)?;
        self.node(name).state = State::Lost;
        Ok(())
    }

    /// Holds back the calls of a node to others.
    pub(super) fn cut(&self, name: &str, others: &[String]) {
        others.iter().filter(|other| *other != name).for_each(|other| self.nodes[other].proxy.cut_off(name));
    }

    /// Holds back all calls from and to a node.
    pub(super) fn cut_off(&self, name: &str) {
        self.nodes.values().for_each(|node| node.proxy.cut_off(name));
        self.nodes[name].proxy.set(Mode::Stall);
    }

    pub(super) fn restore(&self, name: &str) {
        self.nodes.values().for_each(|node| node.proxy.restore(name));
        self.nodes[name].proxy.set(Mode::Pass);
    }

    pub(super) fn delay_links(&self, name: &str) {
        self.nodes[name].proxy.set(Mode::Delay);
    }

    pub(super) fn delay_syncs(&self, name: &str, delay_ms: i32) -> Result<()> {
        config::replace(&self.run.folder.join(format!("{name}.sync")), &delay_ms.to_string())
    }

    /// `bytes` is a number or `unlimited`.
    pub(super) fn limit_file_size(&self, name: &str, bytes: &str) -> Result<()> {
        let Some(process) = &self.nodes[name].process else { return Ok(()) };
        let limit = [format!("--pid={}", process.id()), format!("--fsize={bytes}:")];
        let status = Command::new("prlimit").args(limit).status().context("run prlimit")?;
        ensure!(status.success(), "prlimit for {name}: {status}");
        Ok(())
    }

    pub(super) fn shift_clock(&self, name: &str, seconds: i64) -> Result<()> {
        let file = self.run.folder.join(format!("{name}.clock"));
        let unfinished = file.with_extension("new");
        std::fs::write(&unfinished, format!("{seconds:+}"))?;
        Ok(std::fs::rename(unfinished, file)?)
    }

    /// Replaces the file of tenants of the nodes that are ready, and sends them SIGHUP.
    pub(super) fn reload_tenants(&self, file: fn(&Binaries, Option<usize>) -> String) -> Result<()> {
        let text = &file(&self.run.binaries, self.home_changes);
        for name in self.nodes.keys().filter(|name| self.readiness(name).is_ok_and(|(status, _)| status == 200)) {
            self.write_tenants(name, text)?;
            self.signal(name, Signal::Hup)?;
        }
        Ok(())
    }

    /// Notes that `admin drain` has allowed to switch the machine off. It runs on until the end of the faults.
    pub(super) fn set_drained(&mut self, name: &str) {
        self.node(name).is_drained = true;
    }

    pub(super) fn switch_off_drained(&mut self) -> Result<()> {
        let drained = self.nodes.iter().filter(|(_, node)| node.is_drained).map(|(name, _)| name.clone());
        Vec::from_iter(drained).iter().try_for_each(|name| self.lose(name))
    }
}

/// What the nodes say.
impl Nodes<'_> {
    /// Supervises until `is_done` returns true. Its errors count as false, and the last one is reported.
    pub(super) fn wait_for(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> Result<bool>) -> Result<()> {
        let began = Instant::now();
        loop {
            self.supervise()?;
            let error = match is_done(self) {
                Ok(true) => return Ok(()),
                Ok(false) => anyhow!("it did not happen"),
                Err(error) => error,
            };
            if began.elapsed() > self.run.patience {
                return Err(error.context(format!("waited {:?} for {what}", self.run.patience)));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until an operator would go on: all members of groups say `repaired`, and the other roles are ready.
    pub(super) fn wait_until_recovered(&mut self) -> Result<()> {
        self.wait_for("the cluster to recover", |nodes| {
            let members = nodes.groups()?.concat();
            let is_needed = |(name, node): &(&String, &Member)| match nodes.run.equal_nodes {
                Some(_) => node.state != State::Lost,
                None => node.role != Role::Ingester || members.contains(name),
            };
            for (name, node) in nodes.nodes.iter().filter(is_needed) {
                ensure!(node.state == State::On, "{name} is {:?}", node.state);
                let (status, page) = nodes.readiness(name)?;
                let lacks_log = nodes.voters.contains(name) && !page.text.contains(" rule groups\n");
                if status != 200 || lacks_log || members.contains(name) && !page.says_repaired() {
                    bail!("{name} says {status} {:?}", page.text);
                }
            }
            Ok(!members.is_empty())
        })
    }

    /// The members of each group, in the newest cluster map that a querier has.
    pub(super) fn groups(&self) -> Result<Vec<Vec<String>>> {
        let status = self.cluster_status()?;
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let name = |member: &Value| member["node"].as_str().unwrap_or_default().to_owned();
        Ok(list(&status["groups"]).iter().map(|group| list(&group["members"]).iter().map(name).collect()).collect())
    }

    pub(super) fn cluster_status(&self) -> Result<Value> {
        let request = |name: &String| rig::api::get(&mut self.client(name), "/api/v1/status/cluster");
        let responses = self.names(Role::Querier).iter().map(request).collect::<Result<Vec<_>>>()?;
        responses.into_iter().max_by_key(|status| status["version"].as_u64()).context("no querier")
    }

    /// Whether a feature is enabled in the map of each node from which others get theirs.
    fn all_have_feature(&self, feature: &str) -> Result<bool> {
        for name in [Role::Ruler, Role::Ingester].into_iter().flat_map(|role| self.names(role)) {
            let status = rig::api::get(&mut self.client(&name), "/api/v1/status/cluster")?;
            let mut features = status["features"].as_array().into_iter().flatten();
            ensure!(features.any(|one| one["name"] == feature && one["enabled"] == true), "{name} lacks it");
        }
        Ok(true)
    }

    pub(super) fn readiness(&self, name: &str) -> Result<(u16, Readiness)> {
        let sent_ms = now_ms();
        let response = self.client(name).get("/-/ready").with_context(|| name.to_owned())?;
        let text = String::from_utf8_lossy(&response.body).into_owned();
        Ok((response.status, Readiness { node: name.to_owned(), text, sent_ms }))
    }

    /// Records the counters of the nodes that respond.
    pub(super) fn record_counters(&self) {
        for (node_name, node) in &self.nodes {
            let Some(process) = &node.process else { continue };
            let Ok(page) = self.client(node_name).get("/metrics") else { continue };
            let page = String::from_utf8_lossy(&page.body);
            for name in [FAILED_SAMPLES, UNCONFIRMED_SAMPLES] {
                let sum: f64 = metric_values(&page, name).unwrap_or_default().iter().sum();
                let mut history = self.recorder.lock();
                let known =
                    history.refusal_counters.entry(name.to_owned()).or_default().entry(process.id()).or_default();
                *known = sum.max(*known);
            }
            for name in COUNTERS {
                let sum: f64 = metric_values(&page, name).unwrap_or_default().iter().sum();
                let mut history = self.recorder.lock();
                let highest = history.counter(name).max(sum);
                history.counters.insert(name.to_owned(), highest);
            }
        }
    }

    /// Whether a node responds, and has a value above 0 for the metric.
    pub(super) fn has_positive(&self, name: &str, metric: &str) -> bool {
        let page = self.client(name).get("/metrics");
        let values = page.and_then(|page| metric_values(&String::from_utf8_lossy(&page.body), metric));
        values.is_ok_and(|values| values.iter().any(|value| *value > 0.0))
    }

    fn client(&self, name: &str) -> Client {
        let node = &self.nodes[name];
        Client::new(&node.description.http, STATUS_TIMEOUT)
            .with_default_token(node.earlier.is_none().then_some(rig::operator::TOKEN))
    }
}

/// The lines in the logs of the nodes that contain `words`.
pub(super) fn logged(folder: &Path, words: &str) -> Vec<String> {
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut found = Vec::new();
    for file in files.filter(|file| file.extension().is_some_and(|extension| extension == "log")) {
        let log = String::from_utf8_lossy(&std::fs::read(&file).unwrap_or_default()).into_owned();
        found.extend(log.lines().filter(|line| line.contains(words)).map(|line| format!("{}: {line}", file.display())));
    }
    found
}
