//! Scenario files: processes and steps.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::features::Features;
use crate::topology::Topology;

/// A scenario file. Its texts can have placeholders:
///
/// - `{NAME}` is the address (host:port) of a process, and `{NAME.PORT}` that of another port.
/// - `{via NAME}` and `{via NAME.PORT}` are the addresses of proxies before them.
/// - `{NAME/}` is the folder of a process, and `{folder}` that of the process whose argument or file it is.
/// - `{}` stays as it is.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The name of the scenario in the table.
    pub title: String,
    pub seed: u64,
    /// The scenario fails if it takes longer.
    pub limit_s: u64,
    #[serde(default)]
    pub expect: Expect,
    /// The process whose binary and version the table names.
    pub system: String,
    #[serde(default)]
    pub processes: BTreeMap<String, ProcessFile>,
    /// The nodes are added to `processes`.
    #[serde(default)]
    pub cluster: Option<Topology>,
    pub steps: Vec<Step>,
    /// The released binary, if `cluster.released` is set. The caller of [`crate::run::run`] sets it.
    #[serde(skip)]
    pub released: Option<PathBuf>,
}

/// The expected result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Expect {
    /// No sample is lost, duplicated, altered, phantom or missing.
    #[default]
    Holds,
    /// Samples are missing with a warning, and nothing else is wrong.
    Warned,
    /// Any result: the scenario measures another system.
    Measured,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProcessFile {
    pub program: BinaryKind,
    pub args: Vec<String>,
    /// The content of `config.yml` in its folder.
    #[serde(default)]
    pub config: String,
    /// Other files in its folder, by name.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// Additional arguments that only the current version knows, if the process starts with a released one.
    #[serde(default)]
    pub upgraded_args: Vec<String>,
    /// The path that returns 200 when the process is ready.
    pub ready: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BinaryKind {
    Narthex,
    /// The binary that `NARTHEX_PROMETHEUS` names, or Debian's.
    Prometheus,
    VictoriaMetrics,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Step {
    /// Starts a process and waits until it is ready.
    Start(String),
    /// Starts all nodes of the cluster and waits until each is ready.
    StartCluster(Nothing),
    /// Starts a process without waiting.
    Launch(String),
    Ready(String),
    /// SIGKILL.
    Kill(String),
    /// SIGTERM. The process must end with status 0.
    Stop(String),
    /// Waits until a process ends by itself, with status 0.
    Ends(String),
    /// Runs `narthex admin` with these words until it ends. It must succeed.
    AdminEnds(String),
    /// The same, but it must fail and print the text.
    AdminRefuses(RejectedCommand),
    /// SIGSTOP.
    Pause(String),
    /// SIGCONT.
    Resume(String),
    /// Replaces the configuration file of a process.
    Configure(Configure),
    /// Sends a POST request to `{NAME}/path`. The status must be 2xx.
    Post(String),
    /// Starts the ledger. A scenario has one.
    Load(Load),
    /// Waits until the ledger has recorded this number of further requests.
    Requests(Between),
    WaitMs(Between),
    /// Stops the ledger.
    EndLoad(EndLoad),
    /// Makes the proxy `{via NAME}` hold back all bytes, like a network partition.
    Stall(String),
    /// Makes the proxy `{via NAME}` refuse connections.
    Refuse(String),
    /// Makes the proxy `{via NAME}` forward again.
    Pass(String),
    /// Cuts two processes off from each other. The proxy before the gRPC port of each holds back the bytes of the
    /// other.
    CutPair((String, String)),
    /// Reverts `cut_pair`.
    MendPair((String, String)),
    /// Takes a bucket folder away, so that it cannot be read or created.
    BucketDown(String),
    /// Reverts `bucket_down`.
    BucketUp(String),
    /// Deletes a folder, like the loss of a disk.
    Wipe(String),
    /// Waits until `/-/ready` of each running ingester says `repaired`: its group is complete, and it has the samples
    /// of its peers.
    Repaired(Nothing),
    /// Waits until all samples of the ledger are in closed ranges of this bucket folder.
    Closed(String),
    /// Waits until blocks of this bucket folder are merged and their sources deleted.
    Merged(String),
    /// Compares the ledger with the query results of a process.
    Reconcile(String),
    /// Compares the ledger with the blocks of this bucket folder.
    Blocks(String),
    Repeat(Repeat),
    /// Restarts each node of the cluster with another version, one after the other in random order.
    Exchange(Exchange),
    /// The first of these processes that runs must return a complete result without a warning for a query over all
    /// series.
    Answers(Vec<String>),
    /// Waits until a page contains a text.
    Says(Says),
    /// Checks the features that a node lists. It waits for `supported` and `enabled`.
    Features(Features),
    /// Runs `narthex admin` until it prints a text.
    Admin(Admin),
}

/// The argument `{}` of steps that have none.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Nothing {}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Configure {
    pub process: String,
    pub config: String,
}

/// A random number from `least` to `most`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Between {
    pub least: u64,
    /// Equal to `least` if not set.
    pub most: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndLoad {
    Now,
    /// After `requests` of [`Load`].
    Bound,
}

/// Options of the ledger, see `chaos-ledger write --help`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Load {
    /// Receivers of remote write.
    pub to: Vec<String>,
    #[serde(default = "four")]
    pub connections: u64,
    #[serde(default = "fifty")]
    pub series: u64,
    #[serde(default = "one")]
    pub samples: u64,
    #[serde(default = "twenty_minutes")]
    pub age_s: u64,
    #[serde(default = "hundred")]
    pub step_ms: u64,
    #[serde(default = "five")]
    pub pause_ms: u64,
    pub requests: Option<u64>,
    #[serde(default = "two_thousand")]
    pub timeout_ms: u64,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Repeat {
    pub times: u64,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exchange {
    pub to: Version,
    /// Steps while a node is stopped.
    pub without: Vec<Step>,
    /// Steps after each node but the last.
    pub between: Vec<Step>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Version {
    /// The version with which the cluster started.
    Released,
    /// The version of this checkout.
    Today,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Admin {
    /// The address of the rulers is added.
    pub args: Vec<String>,
    /// The command may take hours. It is ended when it has printed this text.
    pub until: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RejectedCommand {
    pub words: String,
    pub text: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Says {
    /// `{NAME}/path`.
    pub page: String,
    pub text: String,
}

fn one() -> u64 {
    1
}

fn four() -> u64 {
    4
}

fn five() -> u64 {
    5
}

fn fifty() -> u64 {
    50
}

fn hundred() -> u64 {
    100
}

fn twenty_minutes() -> u64 {
    1_200
}

fn two_thousand() -> u64 {
    2_000
}

impl Scenario {
    /// Whether the cluster starts with a released version.
    pub fn upgrades(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.released)
    }

    /// Reads and checks a scenario file.
    pub fn load(file: &Path) -> Result<Scenario> {
        let text = std::fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
        Scenario::parse(&text).with_context(|| format!("{}", file.display()))
    }

    pub fn parse(text: &str) -> Result<Scenario> {
        let mut scenario: Scenario = serde_saphyr::from_str(text).map_err(|error| anyhow::anyhow!("{error}"))?;
        scenario.processes.extend(scenario.cluster.iter().flat_map(Topology::processes));
        ensure!(scenario.processes.contains_key(&scenario.system), "there is no process {}", scenario.system);
        ensure!((1..=3_600).contains(&scenario.limit_s), "limit_s: from 1 to 3600");
        let mut loads = 0;
        let mut verdicts = 0;
        scenario.check(&scenario.steps, &mut loads, &mut verdicts)?;
        ensure!(loads == 1, "{loads} steps start the ledger, not one");
        ensure!(verdicts > 0, "nothing is reconciled");
        Ok(scenario)
    }

    fn check(&self, steps: &[Step], loads: &mut usize, verdicts: &mut usize) -> Result<()> {
        for step in steps {
            match step {
                Step::Start(name)
                | Step::Launch(name)
                | Step::Ready(name)
                | Step::Kill(name)
                | Step::Stop(name)
                | Step::Ends(name)
                | Step::Pause(name)
                | Step::Resume(name)
                | Step::Configure(Configure { process: name, .. }) => {
                    ensure!(self.processes.contains_key(name), "there is no process {name}");
                }
                Step::CutPair((one, other)) | Step::MendPair((one, other)) => {
                    ensure!(one != other, "{one} and {other} are one process");
                    for name in [one, other] {
                        ensure!(self.processes.contains_key(name), "there is no process {name}");
                    }
                }
                Step::Load(_) => *loads += 1,
                Step::Reconcile(_) | Step::Blocks(_) => *verdicts += 1,
                Step::Repeat(repeat) => {
                    ensure!(repeat.times <= 1_000, "more than 1000 times");
                    self.check(&repeat.steps, loads, verdicts)?;
                }
                Step::Exchange(exchange) => {
                    ensure!(self.upgrades(), "the cluster does not begin with a released program");
                    self.check(&exchange.without, loads, verdicts)?;
                    self.check(&exchange.between, loads, verdicts)?;
                }
                Step::Answers(names) => {
                    for name in names {
                        ensure!(self.processes.contains_key(name), "there is no process {name}");
                    }
                }
                Step::Requests(between) | Step::WaitMs(between) => {
                    ensure!(between.most.is_none_or(|most| most >= between.least), "most is below least");
                }
                Step::StartCluster(Nothing {}) | Step::AdminEnds(_) | Step::AdminRefuses(_) => {
                    ensure!(self.cluster.is_some(), "there is no cluster")
                }
                Step::Post(_)
                | Step::Says(_)
                | Step::Features(_)
                | Step::Admin(_)
                | Step::EndLoad(_)
                | Step::Stall(_)
                | Step::Refuse(_)
                | Step::Pass(_)
                | Step::BucketDown(_)
                | Step::BucketUp(_)
                | Step::Wipe(_)
                | Step::Repaired(Nothing {})
                | Step::Closed(_)
                | Step::Merged(_) => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "title: t\nseed: 1\nlimit_s: 9\nsystem: a\nprocesses:\n  a:\n    program: narthex\n    args: [all]\n    \
                        ready: /x\nsteps:\n- start: a\n- load: {to: [\"{a}\"]}\n- repeat:\n    times: 2\n    steps:\n    - \
                        requests: {least: 3, most: 4}\n    - kill: a\n- end_load: now\n- reconcile: \"{a}\"\n";

    fn check_rejected(from: &str, to: &str, expected: &str) {
        assert!(GOOD.contains(from), "{from}");
        let error = format!("{:#}", Scenario::parse(&GOOD.replace(from, to)).unwrap_err());
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn invalid_scenarios_are_rejected() {
        let scenario = Scenario::parse(GOOD).unwrap();
        assert_eq!((scenario.steps.len(), scenario.expect), (5, Expect::Holds));
        check_rejected("kill: a", "kill: b", "there is no process b");
        check_rejected("system: a", "system: b", "there is no process b");
        check_rejected("kill: a", "tickle: a", "tickle");
        check_rejected("kill: a", "cut_pair: [a, b]", "there is no process b");
        check_rejected("kill: a", "mend_pair: [a, a]", "are one process");
        check_rejected("least: 3", "least: 7", "most is below least");
        check_rejected("- reconcile: \"{a}\"\n", "", "nothing is reconciled");
        check_rejected("- load: {to: [\"{a}\"]}\n", "", "0 steps start the ledger");
        check_rejected("limit_s: 9", "limit_s: 0", "limit_s");
    }

    #[test]
    fn all_scenario_files_are_valid() {
        let mut count = 0;
        for entry in std::fs::read_dir("scenarios").unwrap() {
            Scenario::load(&entry.unwrap().path()).unwrap();
            count += 1;
        }
        assert!(count >= 6, "{count} scenarios");
    }
}
