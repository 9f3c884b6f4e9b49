//! Runs a scenario: starts processes in their own folders, carries out the steps, and returns a row of the table.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use canary::{METRIC, PassSummary};
use harness::{Client, Random, now_ms};
use rig::process::{self, Process, Signal};
use rig::wait;

use crate::block_pass;
use crate::features::{Condition, ReleasedFeatures};
use crate::load::STOP_FILE;
use crate::owner::Owners;
use crate::proxy::{Mode, TcpProxy};
use crate::record;
use crate::scenario::{
    Admin, Between, BinaryKind, EndLoad, Exchange, Expect, Load, ProcessFile, Scenario, Step, Version,
};
use crate::system::{self, FoundBinary};
use crate::table::Row;
use crate::topology::Topology;

/// The name of the port for calls between nodes.
const GRPC_PORT: &str = "grpc";
/// The name of the port that `{NAME}` stands for.
const MAIN_PORT: &str = "main";
/// The extension of a bucket folder while the bucket is down.
const AWAY_SUFFIX: &str = "away";

/// Runs a scenario in `folder`, which must be empty, and passes a line for each step to `print`. `ledger` is the
/// `chaos-ledger` binary. An error means that there is no result.
pub fn run(scenario: &Scenario, folder: &Path, ledger: &Path, print: &mut dyn FnMut(&str)) -> Result<Row> {
    std::fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
    let system = system::find(scenario.processes[&scenario.system].program)?;
    let mut row = Row { system: system.title, scenario: scenario.title.clone(), ..Row::default() };
    let mut runner = Runner {
        scenario,
        folder: folder.canonicalize().context("the folder of a run")?,
        ledger: ledger.to_path_buf(),
        binaries: released_binaries(scenario)?,
        released_features: ReleasedFeatures::default(),
        configs: scenario.processes.iter().map(|(name, file)| (name.clone(), file.config.clone())).collect(),
        running: BTreeMap::new(),
        addresses: BTreeMap::new(),
        proxies: BTreeMap::new(),
        owners: Arc::default(),
        load: None,
        passes: Vec::new(),
        random: Random::new(scenario.seed),
        began: Instant::now(),
        print,
    };
    runner.steps(&scenario.steps)?;
    for summary in &runner.passes {
        row.add(summary);
    }
    let violated = runner.passes.iter().any(PassSummary::is_violated);
    ensure!(row.counts.acked > 0, "nothing was acknowledged: nothing was tested");
    (row.failed, row.verdict) = match scenario.expect {
        Expect::Measured if violated => (false, "loses".to_string()),
        Expect::Holds if row.counts.warned > 0 => (true, "MISSING".to_string()),
        Expect::Warned if !violated && row.counts.warned == 0 => (true, "NO WARNING".to_string()),
        _ if violated => (true, "VIOLATED".to_string()),
        _ => (false, "holds".to_string()),
    };
    Ok(row)
}

/// The released binary for each node, if the cluster starts with it.
fn released_binaries(scenario: &Scenario) -> Result<BTreeMap<String, FoundBinary>> {
    let Some(cluster) = scenario.cluster.as_ref().filter(|cluster| cluster.released) else {
        return Ok(BTreeMap::new());
    };
    let path = scenario.released.clone().context("no released program was given to begin with")?;
    let found = FoundBinary { path, title: "a released version".to_string(), is_released: true };
    Ok(cluster.processes().into_iter().map(|(name, _)| (name, found.clone())).collect())
}

struct Runner<'a> {
    scenario: &'a Scenario,
    folder: PathBuf,
    /// The `chaos-ledger` binary.
    ledger: PathBuf,
    /// By process.
    binaries: BTreeMap<String, FoundBinary>,
    released_features: ReleasedFeatures,
    configs: BTreeMap<String, String>,
    running: BTreeMap<String, Process>,
    /// By process and port.
    addresses: BTreeMap<(String, String), String>,
    proxies: BTreeMap<(String, String), TcpProxy>,
    /// Maps connections to the processes that opened them, for the proxies.
    owners: Arc<Owners>,
    load: Option<Process>,
    passes: Vec<PassSummary>,
    random: Random,
    began: Instant,
    print: &'a mut dyn FnMut(&str),
}

impl Runner<'_> {
    fn steps(&mut self, steps: &[Step]) -> Result<()> {
        for step in steps {
            ensure!(!self.rest().is_zero(), "not done within {} s", self.scenario.limit_s);
            self.step(step).with_context(|| format!("{step:?}"))?;
        }
        Ok(())
    }

    fn step(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Start(name) => {
                self.launch(name)?;
                self.ready(name)
            }
            Step::StartCluster(_) => self.start_cluster(),
            Step::Launch(name) => self.launch(name),
            Step::Ready(name) => self.ready(name),
            Step::Kill(name) => {
                let mut process = self.running.remove(name).context("it does not run")?;
                self.log(&format!("kill -9 {name} ({})", process.id()));
                process.ensure_running().and_then(|()| process.kill())
            }
            Step::Stop(name) => self.stop(name),
            Step::Ends(name) => {
                let mut process = self.running.remove(name).context("it does not run")?;
                let status = process.exit(self.rest())?;
                ensure!(status.success(), "it ended with {status}:\n{}", process.log_tail());
                self.log(&format!("{name} has ended"));
                Ok(())
            }
            Step::AdminEnds(words) => {
                let (succeeds, text) = self.run_admin(words)?;
                ensure!(succeeds, "{text}");
                Ok(())
            }
            Step::AdminRefuses(rejected) => {
                let (succeeds, text) = self.run_admin(&rejected.words)?;
                ensure!(!succeeds && text.contains(&rejected.text), "{text}");
                Ok(())
            }
            Step::Pause(name) => self.send_signal(name, Signal::Stop),
            Step::Resume(name) => self.send_signal(name, Signal::Continue),
            Step::Configure(change) => {
                self.log(&format!("configure {}", change.process));
                self.configs.insert(change.process.clone(), change.config.clone());
                self.write_config(&change.process)
            }
            Step::Post(url) => self.post(url),
            Step::Load(load) => self.start_load(load),
            Step::Requests(between) => self.wait_for_requests(between),
            Step::WaitMs(between) => {
                let pause_ms = self.draw(between);
                self.log(&format!("wait {pause_ms} ms"));
                std::thread::sleep(Duration::from_millis(pause_ms).min(self.rest()));
                Ok(())
            }
            Step::EndLoad(end) => self.end_load(*end),
            Step::Stall(port) => self.set_proxy(port, Mode::Stall),
            Step::Refuse(port) => self.set_proxy(port, Mode::Refuse),
            Step::Pass(port) => self.set_proxy(port, Mode::Pass),
            Step::CutPair(pair) => self.set_pair(pair, "cut off from each other", TcpProxy::cut_off),
            Step::MendPair(pair) => self.set_pair(pair, "connected again", TcpProxy::restore),
            Step::BucketDown(path) => self.bucket_down(path),
            Step::BucketUp(path) => self.bucket_up(path),
            Step::Wipe(path) => {
                let path = self.fill(path, "")?;
                self.log(&format!("{path} is deleted"));
                std::fs::remove_dir_all(&path).context("lose a folder")
            }
            Step::Repaired(_) => self.wait_until_repaired(),
            Step::Closed(path) => self.wait_until_closed(path),
            Step::Merged(path) => self.wait_until_merged(path),
            Step::Reconcile(address) => {
                let address = self.fill(address, "")?;
                // Otherwise, the system could have samples that are not recorded yet.
                self.signal_load(Signal::Stop)?;
                let passed = self.pass("reconcile", &["--url", &address]);
                self.signal_load(Signal::Continue)?;
                passed
            }
            Step::Blocks(path) => {
                let path = self.fill(path, "")?;
                self.pass("blocks", &["--bucket", &path])
            }
            Step::Repeat(repeat) => (0..repeat.times).try_for_each(|_| self.steps(&repeat.steps)),
            Step::Exchange(exchange) => self.exchange(exchange),
            Step::Answers(names) => self.check_query_result(names),
            Step::Says(says) => {
                let page = self.fill(&says.page, "")?;
                let rest = self.rest();
                let said = wait::until_ok(&format!("{page} says {:?}", says.text), rest, || {
                    let text = get(&page)?;
                    ensure!(text.contains(&says.text), "{text}");
                    Ok(())
                });
                self.log(&format!("{page} says {:?}", says.text));
                said
            }
            Step::Features(features) => {
                let url = format!("{}/api/v1/status/cluster", self.address(&features.of, MAIN_PORT)?);
                let rest = self.rest();
                let mut check = || self.released_features.check(features.are, &get(&url)?);
                match features.are {
                    Condition::Recorded | Condition::OnlyReleased => check(),
                    Condition::Supported | Condition::Enabled => wait::until_ok("the features", rest, check),
                }
            }
            Step::Admin(admin) => self.admin(admin),
        }
    }

    fn log(&mut self, text: &str) {
        (self.print)(&format!("[{:6.1} s] {text}", self.began.elapsed().as_secs_f64()));
    }

    /// The time that is left for the scenario.
    fn rest(&self) -> Duration {
        Duration::from_secs(self.scenario.limit_s).saturating_sub(self.began.elapsed())
    }

    fn draw(&mut self, between: &Between) -> u64 {
        let most = between.most.unwrap_or(between.least);
        between.least + self.random.below(most - between.least + 1)
    }

    fn file(&self, name: &str) -> Result<&ProcessFile> {
        self.scenario.processes.get(name).with_context(|| format!("there is no process {name}"))
    }

    fn launch(&mut self, name: &str) -> Result<()> {
        ensure!(!self.running.contains_key(name), "{name} runs already");
        let file = self.file(name)?.clone();
        if !self.binaries.contains_key(name) {
            self.binaries.insert(name.to_string(), system::find(file.program)?);
        }
        self.write_config(name)?;
        let mut command = process::command(&self.binaries[name].path);
        let more = if self.binaries[name].is_released { [].as_slice() } else { &file.upgraded_args };
        for argument in file.args.iter().chain(more) {
            command.arg(self.fill(argument, name)?);
        }
        // When our shell ends, the kernel sends SIGHUP to our process group if a member is stopped. So the child gets a
        // group.
        command.process_group(0);
        let process = Process::start(command, &self.folder.join(name).join("log"))?;
        self.owners.set(name, process.id());
        self.log(&format!("start {name} ({})", process.id()));
        self.running.insert(name.to_string(), process);
        Ok(())
    }

    fn start_cluster(&mut self) -> Result<()> {
        let cluster = self.scenario.cluster.as_ref().context("there is no cluster")?;
        let mut nodes = cluster.processes();
        nodes.retain(|(name, _)| cluster.starts(name));
        nodes.iter().try_for_each(|(name, _)| self.launch(name))?;
        nodes.iter().try_for_each(|(name, _)| self.ready(name))
    }

    fn admin(&mut self, admin: &Admin) -> Result<()> {
        let mut command = process::command(&system::find(BinaryKind::Narthex)?.path);
        let rulers = self.fill("--cluster.control-plane={via ruler-1.grpc},{via ruler-2.grpc}", "")?;
        command.arg("admin").args(&admin.args).args(["--cluster.name=chaos", &rulers]);
        self.log(&format!("narthex admin {}", admin.args.join(" ")));
        let mut process = Process::start(command, &self.folder.join("admin.log"))?;
        wait::until(&format!("it prints {:?}", admin.until), self.rest(), || {
            let is_done = process.log().contains(&admin.until);
            if !is_done {
                process.ensure_running()?;
            }
            Ok(is_done.then_some(()))
        })?;
        self.log(process.log().lines().last().unwrap_or_default());
        Ok(())
    }

    fn exchange(&mut self, exchange: &Exchange) -> Result<()> {
        let nodes = self.scenario.cluster.as_ref().context("there is no cluster")?.processes();
        let mut names: Vec<String> = nodes.into_iter().map(|(name, _)| name).collect();
        let binaries: BTreeMap<String, FoundBinary> = match exchange.to {
            Version::Released => released_binaries(self.scenario)?,
            Version::Today => {
                let today = system::find(BinaryKind::Narthex)?;
                names.iter().map(|name| (name.clone(), today.clone())).collect()
            }
        };
        self.log(&format!("all nodes are exchanged, one after the other: {:?}", exchange.to));
        while !names.is_empty() {
            let next = usize::try_from(self.random.below(names.len() as u64)).context("few nodes")?;
            let name = names.swap_remove(next);
            self.stop(&name)?;
            self.steps(&exchange.without)?;
            self.binaries.insert(name.clone(), binaries[&name].clone());
            self.launch(&name)?;
            self.ready(&name)?;
            if !names.is_empty() {
                self.steps(&exchange.between)?;
            }
        }
        Ok(())
    }

    fn check_query_result(&mut self, names: &[String]) -> Result<()> {
        let name = names.iter().find(|name| self.running.contains_key(*name)).context("none of them runs")?.clone();
        let plan = record::load_plan(&self.ledger_folder())?;
        let address = self.address(&name, MAIN_PORT)?;
        let rest = self.rest();
        let expr = format!("count(count_over_time({METRIC}{{run=\"{}\"}}[1h]))", plan.run);
        let found = rig::api::query(&mut Client::new(&address, rest), &expr, now_ms())?;
        ensure!(found.annotations.is_empty(), "{name}: {:?}", found.annotations);
        let expected = (plan.connections * plan.series) as f64;
        ensure!(found.result.number() == Some(expected), "{name}: {:?}, not {expected} series", found.result);
        self.log(&format!("{name} answers"));
        Ok(())
    }

    fn write_config(&mut self, name: &str) -> Result<()> {
        let folder = self.folder.join(name);
        std::fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
        let config = self.configs.get(name).cloned().unwrap_or_default();
        let config = self.fill(&config, name)?;
        std::fs::write(folder.join("config.yml"), config).context("write a configuration")?;
        for (file, text) in self.file(name)?.files.clone() {
            std::fs::write(folder.join(file), self.fill(&text, name)?).context("write a file")?;
        }
        Ok(())
    }

    fn ready(&mut self, name: &str) -> Result<()> {
        let path = self.file(name)?.ready.clone();
        let address = self.address(name, MAIN_PORT)?;
        let rest = self.rest();
        self.process(name)?.until_ready(&address, &path, rest)?;
        self.log(&format!("{name} is ready"));
        Ok(())
    }

    fn stop(&mut self, name: &str) -> Result<()> {
        self.log(&format!("stop {name}"));
        let mut process = self.running.remove(name).context("it does not run")?;
        process.signal(Signal::Term)?;
        let status = process.exit(self.rest())?;
        ensure!(status.success(), "it ended with {status}:\n{}", process.log_tail());
        Ok(())
    }

    /// Runs `narthex admin`. Returns whether it succeeds, and what it prints.
    fn run_admin(&mut self, words: &str) -> Result<(bool, String)> {
        let rulers = self.scenario.cluster.as_ref().context("there is no cluster")?.rulers;
        let rulers: Vec<String> = (1..=rulers).map(|n| format!("{{via ruler-{n}.grpc}}")).collect();
        let mut command = process::command(&system::find(BinaryKind::Narthex)?.path);
        command.arg("admin").args(words.split_whitespace()).arg("--cluster.name=chaos");
        command.arg(format!("--cluster.control-plane={}", self.fill(&rulers.join(","), "")?));
        let log = self.folder.join("admin.log");
        std::fs::write(&log, "").context("empty a log")?;
        let mut admin = Process::start(command, &log)?;
        let status = admin.exit(self.rest())?;
        let text = admin.log();
        self.log(&format!("narthex admin {words}: {status}"));
        text.lines().for_each(|line| self.log(&format!("  {line}")));
        Ok((status.success(), text))
    }

    fn send_signal(&mut self, name: &str, signal: Signal) -> Result<()> {
        let id = self.process(name)?.id();
        self.log(&format!("SIG{} {name} ({id})", signal.name()));
        self.process(name)?.signal(signal)
    }

    fn process(&mut self, name: &str) -> Result<&mut Process> {
        self.running.get_mut(name).with_context(|| format!("{name} does not run"))
    }

    fn post(&mut self, url: &str) -> Result<()> {
        let url = self.fill(url, "")?;
        self.log(&format!("POST {url}"));
        let (address, path) = url.split_once('/').context("no path")?;
        let response = Client::new(address, self.rest()).request("POST", &format!("/{path}"), &[], &[])?;
        response.success("POST").map(drop)
    }

    fn start_load(&mut self, load: &Load) -> Result<()> {
        let mut command = process::command(&self.ledger);
        command.arg("write").arg("--folder").arg(self.ledger_folder());
        let addresses = load.to.iter().map(|address| self.fill(address, "")).collect::<Result<Vec<_>>>()?;
        for address in &addresses {
            command.arg("--url").arg(address);
        }
        let limit_s = self.scenario.limit_s;
        let numbers = [
            ("--seed", self.scenario.seed),
            ("--connections", load.connections),
            ("--series", load.series),
            ("--samples", load.samples),
            ("--age-s", load.age_s),
            ("--step-ms", load.step_ms),
            ("--pause-ms", load.pause_ms),
            ("--timeout-ms", load.timeout_ms),
            ("--for-s", limit_s),
            ("--retry-for-s", limit_s),
            ("--requests", load.requests.unwrap_or(u64::MAX)),
        ];
        for (flag, number) in numbers {
            command.arg(flag).arg(number.to_string());
        }
        self.log(&format!("load {}, {} connections of {} series", addresses.join(", "), load.connections, load.series));
        // It is stopped at times, as other processes are.
        command.process_group(0);
        self.load = Some(Process::start(command, &self.folder.join("ledger.log"))?);
        Ok(())
    }

    /// Sends a signal to the ledger if it runs.
    fn signal_load(&self, signal: Signal) -> Result<()> {
        self.load.as_ref().map_or(Ok(()), |load| load.signal(signal))
    }

    fn ledger_folder(&self) -> PathBuf {
        self.folder.join("ledger")
    }

    fn wait_for_requests(&mut self, between: &Between) -> Result<()> {
        let folder = self.ledger_folder();
        let more = self.draw(between);
        let rest = self.rest();
        let before = record::count(&folder);
        let load = self.load.as_mut().context("the ledger does not run")?;
        wait::until("requests are acknowledged", rest, || {
            load.ensure_running()?;
            Ok((record::count(&folder) >= before + more).then_some(()))
        })?;
        self.log(&format!("{more} more requests have their answer"));
        Ok(())
    }

    fn end_load(&mut self, end: EndLoad) -> Result<()> {
        let mut load = self.load.take().context("the ledger does not run")?;
        if end == EndLoad::Now {
            std::fs::write(self.ledger_folder().join(STOP_FILE), "").context("stop the ledger")?;
        }
        let status = load.exit(self.rest())?;
        ensure!(status.success(), "the ledger ended with {status}:\n{}", load.log_tail());
        self.log(load.log().lines().last().unwrap_or_default());
        Ok(())
    }

    fn set_proxy(&mut self, port: &str, mode: Mode) -> Result<()> {
        self.log(&format!("{mode:?} {port}"));
        let inner = port.strip_prefix("{via ").and_then(|port| port.strip_suffix('}'));
        let (name, port) = split_port(inner.context("not {via NAME} or {via NAME.PORT}")?);
        let proxy = self.proxies.get(&(name.to_string(), port.to_string()));
        proxy.context("no process uses this proxy")?.set(mode);
        Ok(())
    }

    fn set_pair(&mut self, (one, other): &(String, String), what: &str, set: fn(&TcpProxy, &str)) -> Result<()> {
        self.log(&format!("{one} and {other}: {what}"));
        for (before, from) in [(one, other), (other, one)] {
            let proxy = self.proxies.get(&(before.clone(), GRPC_PORT.to_string()));
            set(proxy.with_context(|| format!("no process uses a proxy before {before}"))?, from);
        }
        Ok(())
    }

    fn bucket_down(&mut self, path: &str) -> Result<()> {
        let path = PathBuf::from(self.fill(path, "")?);
        self.log(&format!("{} is gone", path.display()));
        std::fs::rename(&path, path.with_extension(AWAY_SUFFIX)).context("move a bucket away")?;
        // The file prevents that a process creates the folder.
        std::fs::write(&path, "").context("block the place of a bucket")
    }

    fn bucket_up(&mut self, path: &str) -> Result<()> {
        let path = PathBuf::from(self.fill(path, "")?);
        self.log(&format!("{} is back", path.display()));
        std::fs::remove_file(&path).context("clear the place of a bucket")?;
        std::fs::rename(path.with_extension(AWAY_SUFFIX), &path).context("move a bucket back")
    }

    fn wait_until_repaired(&mut self) -> Result<()> {
        let ingesters: Vec<String> =
            self.running.keys().filter(|name| name.starts_with("ingester-")).cloned().collect();
        for name in ingesters {
            let address = self.address(&name, MAIN_PORT)?;
            wait::until_ok("an ingester is repaired", self.rest(), || {
                let response = Client::new(&address, Duration::from_secs(5)).request("GET", "/-/ready", &[], &[])?;
                let text = String::from_utf8_lossy(&response.body).into_owned();
                ensure!(text.lines().any(|line| line == "repaired"), "{name}: {text}");
                Ok(())
            })?;
        }
        self.log("every ingester is repaired");
        Ok(())
    }

    fn wait_until_closed(&mut self, path: &str) -> Result<()> {
        let bucket = PathBuf::from(self.fill(path, "")?);
        let groups = self.scenario.cluster.as_ref().map_or(0, Topology::groups);
        let plan = record::load_plan(&self.ledger_folder())?;
        let sent = (0..plan.connections).map(|connection| {
            record::load_account(&self.ledger_folder(), connection).map(|account| account.requests_sent())
        });
        let numbers = sent.collect::<Result<Vec<_>>>()?.into_iter().max().unwrap_or_default() * plan.samples;
        let last_ms = plan.base_ms + plan.step_ms * i64::try_from(numbers).context("numbers")?;
        wait::until_ok("ranges are closed", self.rest(), || {
            let closed = block_pass::closed(&bucket)?;
            ensure!(closed.groups >= groups, "{} of {groups} groups have closed a range", closed.groups);
            let open = (plan.base_ms..last_ms).step_by(60_000).find(|at_ms| !closed.contains(*at_ms));
            match open {
                Some(at_ms) => bail!("{at_ms} lies in no closed range: {:?}", closed.ranges),
                None => Ok(()),
            }
        })?;
        self.log("all that was written lies in closed ranges, in blocks that are there once");
        Ok(())
    }

    fn wait_until_merged(&mut self, path: &str) -> Result<()> {
        let bucket = PathBuf::from(self.fill(path, "")?);
        let mut merged = 0;
        wait::until_ok("blocks are merged", self.rest(), || {
            let closed = block_pass::closed(&bucket)?;
            ensure!(closed.merged >= 2, "{} blocks of manifests are merged", closed.merged);
            ensure!(closed.superseded.is_empty(), "these are still there: {:?}", closed.superseded);
            merged = closed.merged;
            Ok(())
        })?;
        self.log(&format!("{merged} blocks are merged and deleted"));
        Ok(())
    }

    /// Runs `chaos-ledger` to compare the system with the ledger.
    fn pass(&mut self, command: &str, arguments: &[&str]) -> Result<()> {
        let mut child = process::command(&self.ledger);
        child.arg(command).arg("--folder").arg(self.ledger_folder()).args(arguments);
        let log = self.folder.join(format!("{command}-{}.log", self.passes.len()));
        let mut child = Process::start(child, &log)?;
        let status = child.exit(self.rest())?;
        let text = child.log();
        ensure!(matches!(status.code(), Some(0 | 1)), "{status}: {text}");
        let summary: PassSummary =
            serde_json::from_str(text.lines().last().unwrap_or_default()).context(text.clone())?;
        ensure!(summary.is_violated() == (status.code() == Some(1)), "{status}: {text}");
        let PassSummary { acked, found, lost, duplicated, altered, phantom, warned, .. } = &summary;
        self.log(&format!(
            "{command}: {acked} acked, {found} found, {lost} lost, {duplicated} duplicated, {altered} altered, {phantom} \
             phantom, {warned} missing with a warning"
        ));
        for (class, example) in &summary.examples {
            self.log(&format!("  first {class}: {example}"));
        }
        if let Some((first, last)) = summary.lost_acked_at {
            self.log(&format!("  lost samples were acknowledged from {first} to {last}"));
        }
        self.passes.push(summary);
        Ok(())
    }

    fn address(&mut self, name: &str, port: &str) -> Result<String> {
        ensure!(self.scenario.processes.contains_key(name), "there is no process {name}");
        let key = (name.to_string(), port.to_string());
        if let Some(address) = self.addresses.get(&key) {
            return Ok(address.clone());
        }
        let address = harness::free_address()?;
        self.addresses.insert(key, address.clone());
        Ok(address)
    }

    fn proxy(&mut self, name: &str, port: &str) -> Result<String> {
        let key = (name.to_string(), port.to_string());
        let upstream = self.address(name, port)?;
        if !self.proxies.contains_key(&key) {
            self.proxies.insert(key.clone(), TcpProxy::start(&upstream, self.owners.clone())?);
        }
        Ok(self.proxies[&key].address())
    }

    /// Replaces the placeholders in braces, see [`Scenario`].
    fn fill(&mut self, text: &str, own: &str) -> Result<String> {
        let mut out = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('{') {
            let (inner, after) = after.split_once('}').with_context(|| format!("{text}: a brace is not closed"))?;
            out.push_str(before);
            if inner.is_empty() {
                out.push_str("{}");
            } else if inner == "folder" {
                out.push_str(&self.folder.join(own).display().to_string());
            } else if let Some(name) = inner.strip_suffix('/') {
                out.push_str(&self.folder.join(name).display().to_string());
            } else if let Some(port) = inner.strip_prefix("via ") {
                let (name, port) = split_port(port);
                out.push_str(&self.proxy(name, port)?);
            } else {
                let (name, port) = split_port(inner);
                out.push_str(&self.address(name, port)?);
            }
            rest = after;
        }
        out.push_str(rest);
        Ok(out)
    }
}

/// The page at `host:port/path`.
fn get(page: &str) -> Result<String> {
    let (address, path) = page.split_once('/').context("no path")?;
    let response = Client::new(address, Duration::from_secs(5)).get(&format!("/{path}"))?;
    Ok(String::from_utf8_lossy(&response.body).into_owned())
}

fn split_port(text: &str) -> (&str, &str) {
    text.split_once('.').unwrap_or((text, MAIN_PORT))
}
