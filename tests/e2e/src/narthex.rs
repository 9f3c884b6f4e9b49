//! A single Narthex or Prometheus with its own configuration and data directory.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use harness::Client;
pub use rig::process::binary;

use crate::process::{self, Process, Signal};
use crate::{api, peer};

/// Limit for a start. A debug build on two busy cores may have to replay a log.
pub const START_TIMEOUT: Duration = Duration::from_secs(60);
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// How a server is started.
#[derive(Clone, Debug)]
pub struct Setup {
    binary: PathBuf,
    folder: PathBuf,
    /// Whether it is `narthex all` and not a Prometheus.
    is_narthex: bool,
    /// Whether the server accepts samples without credentials.
    pub has_receiver: bool,
    port: u16,
    /// Additional flags.
    pub flags: Vec<String>,
    /// Additional environment variables.
    pub environment: Vec<(String, String)>,
    /// Content of the configuration file.
    pub config: String,
}

impl Setup {
    /// Narthex with its data in `folder`.
    pub fn narthex(folder: &Path) -> Result<Setup> {
        Setup::new(binary()?, folder, true)
    }

    /// The Prometheus that `NARTHEX_PROMETHEUS` names, or Debian's, with its data in `folder`. `None` if there is none.
    pub fn prometheus(folder: &Path) -> Result<Option<Setup>> {
        let path = match harness::peer::named("NARTHEX_PROMETHEUS") {
            Some(path) => Some(PathBuf::from(path)),
            None => peer::find("PROMETHEUS")?,
        };
        path.map(|path| Setup::new(path, folder, false)).transpose()
    }

    /// Debian's Prometheus 2.42, and the one that `NARTHEX_PROMETHEUS` names, each with its data in its own folder.
    pub fn every_prometheus(folder: &Path) -> Result<Vec<Setup>> {
        let named = harness::peer::named("NARTHEX_PROMETHEUS").map(PathBuf::from);
        let binaries = peer::find("PROMETHEUS")?.into_iter().chain(named);
        binaries.enumerate().map(|(n, path)| Setup::new(path, &folder.join(n.to_string()), false)).collect()
    }

    /// As [`Setup::prometheus`], but `None` for a Prometheus 2, for which the test is reported as skipped.
    pub fn prometheus_3(folder: &Path) -> Result<Option<Setup>> {
        let Some(setup) = Setup::prometheus(folder)? else { return Ok(None) };
        if setup.is_prometheus_3()? {
            return Ok(Some(setup));
        }
        harness::skip("a Prometheus 3 (NARTHEX_PROMETHEUS)");
        Ok(None)
    }

    fn new(binary: PathBuf, folder: &Path, is_narthex: bool) -> Result<Setup> {
        std::fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
        let folder = folder.to_path_buf();
        let config = "global: {}\n".to_string();
        Ok(Setup {
            has_receiver: true,
            binary,
            folder,
            is_narthex,
            port: harness::free_port()?,
            flags: Vec::new(),
            environment: vec![(process::SHORT_TIMERS.to_owned(), "1".to_owned())],
            config,
        })
    }

    pub fn with_config(mut self, config: &str) -> Setup {
        self.config = config.to_string();
        self
    }

    pub fn with_flag(mut self, flag: &str) -> Setup {
        self.flags.push(flag.to_string());
        self
    }

    /// Runs another version of the binary.
    pub fn run_by(mut self, binary: &Path) -> Setup {
        self.binary = binary.to_path_buf();
        self
    }

    pub fn on_another_port(mut self) -> Result<Setup> {
        self.port = harness::free_port()?;
        Ok(self)
    }

    /// Whether the binary is a Prometheus 3 or later.
    pub fn is_prometheus_3(&self) -> Result<bool> {
        Ok(self.prometheus_version()?.0 >= 3)
    }

    /// The major and the minor version.
    pub fn prometheus_version(&self) -> Result<(u32, u32)> {
        let output = Command::new(&self.binary).arg("--version").output();
        let output = output.with_context(|| format!("run {} --version", self.binary.display()))?;
        // Prometheus 2.42 prints its version to stderr.
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let version = text.strip_prefix("prometheus, version ").and_then(|rest| rest.split_once('.'));
        let numbers = version.and_then(|(major, rest)| major.parse().ok().zip(rest.split('.').next()?.parse().ok()));
        numbers.with_context(|| format!("the version of a Prometheus: {text}"))
    }

    pub fn binary(&self) -> &Path {
        &self.binary
    }

    pub fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    pub fn config_file(&self) -> PathBuf {
        self.folder.join("prometheus.yml")
    }

    /// The host:port of the HTTP API.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn client(&self) -> Client {
        Client::new(&self.address(), REQUEST_TIMEOUT).with_default_token(crate::operator::token_for(&self.flags))
    }

    pub fn write_config(&self) -> Result<()> {
        let file = self.config_file();
        std::fs::write(&file, &self.config).with_context(|| format!("write {}", file.display()))
    }

    /// Starts the process without waiting until it is ready.
    pub fn launch(&self) -> Result<Process> {
        self.launch_with_log("log")
    }

    /// As [`Setup::launch`], with another log file.
    pub fn launch_with_log(&self, log: &str) -> Result<Process> {
        self.write_config()?;
        let mut command = process::command(&self.binary);
        command.args(self.arguments()).envs(self.environment.iter().map(|(name, value)| (name, value)));
        Process::start(command, &self.folder.join(log))
    }

    /// The command line, without the binary.
    pub fn arguments(&self) -> Vec<String> {
        let data = self.data().display().to_string();
        let mut arguments = if self.flags.iter().any(|flag| flag == "--agent") {
            vec![format!("--storage.agent.path={data}")]
        } else if self.is_narthex {
            vec!["all".to_owned(), format!("--storage.path={data}")]
        } else {
            let path = format!("--storage.tsdb.path={data}");
            vec![path, "--storage.tsdb.retention.time=100y".to_owned()]
        };
        if self.has_receiver {
            arguments.push("--web.enable-remote-write-receiver".to_owned());
        }
        arguments.push(format!("--config.file={}", self.config_file().display()));
        arguments.push(format!("--web.listen-address={}", self.address()));
        arguments.extend(self.flags.iter().cloned());
        arguments
    }

    /// Starts the server and waits until it is ready.
    pub fn start(&self) -> Result<Server> {
        let mut process = self.launch()?;
        process.until_ready(&self.address(), "/-/ready", START_TIMEOUT)?;
        Ok(Server { process, setup: self.clone(), client: self.client() })
    }
}

#[derive(Debug)]
pub struct Server {
    pub process: Process,
    pub setup: Setup,
    pub client: Client,
}

impl Server {
    /// Runs an instant query.
    pub fn query(&mut self, expr: &str, at_ms: i64) -> Result<api::QueryData> {
        api::query(&mut self.client, expr, at_ms).map(|annotated| annotated.result)
    }

    /// Runs a range query.
    pub fn query_range(&mut self, expr: &str, range: &api::Range) -> Result<api::QueryData> {
        api::query_range(&mut self.client, expr, range).map(|annotated| annotated.result)
    }

    /// Runs an instant query whose result is a scalar or a single sample.
    pub fn number(&mut self, expr: &str, at_ms: i64) -> Result<f64> {
        let response = self.query(expr, at_ms)?;
        response.number().with_context(|| format!("{expr}: not one value: {response:?}"))
    }

    /// Kills the process with SIGKILL and starts it again.
    pub fn replace(&mut self) -> Result<()> {
        self.process.kill()?;
        *self = self.setup.start()?;
        Ok(())
    }

    /// Stops the process with SIGTERM. Its status must be 0.
    pub fn stop(mut self) -> Result<()> {
        self.process.signal(Signal::Term)?;
        let status = self.process.exit(Duration::from_secs(30))?;
        if !status.success() {
            bail!("it ended with {status} after SIGTERM:\n{}", self.process.log_tail());
        }
        Ok(())
    }

    /// Kills the process with SIGKILL.
    pub fn kill(mut self) -> Result<()> {
        self.process.kill()
    }
}
