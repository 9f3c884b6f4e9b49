//! Child processes with their own logs. They are killed when dropped, and when the test process ends.

mod usage;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use harness::Client;

pub use self::usage::{Memory, cpu_seconds, field};
use crate::wait;

/// The Narthex under test: `NARTHEX_BIN`, or the one in the build folder.
pub fn binary() -> Result<PathBuf> {
    let Some(path) = harness::variable("NARTHEX_BIN") else { return built_binary("narthex") };
    ensure!(Path::new(&path).is_file(), "NARTHEX_BIN={path} is not there");
    Ok(PathBuf::from(path))
}

/// A binary in the build folder of the running binary or test.
pub fn built_binary(name: &str) -> Result<PathBuf> {
    let this = std::env::current_exe().context("path of this program")?;
    // <target>/debug/chaos-run, <target>/debug/build/e2e/HASH/out/e2e-HASH
    let found = this.ancestors().skip(1).step_by(4).take(2).map(|folder| folder.join(name)).find(|path| path.is_file());
    found.with_context(|| format!("no {name} beside {}: build it with `cargo build --bin {name}`", this.display()))
}

/// A command that the kernel kills when the thread that started it ends. `setpriv` execs, so the process id is that of
/// the binary. A Narthex that it starts has the clock of the test.
pub fn command(binary: &Path) -> Command {
    let setpriv = Path::new("/usr/bin/setpriv");
    let mut command = Command::new(binary);
    if setpriv.exists() {
        command = Command::new(setpriv);
        command.args(["--pdeathsig", "KILL", "--"]).arg(binary);
    }
    command.env("NARTHEX_CLOCK_BEHIND_MS", harness::clock_behind_ms().to_string());
    command
}

/// Whether the command sets a variable of libfaketime, itself or as an argument of `env`.
fn uses_faketime(command: &Command) -> bool {
    let mut words = command.get_envs().map(|(name, _)| name).chain(command.get_args());
    words.any(|word| word.as_encoded_bytes().starts_with(b"FAKETIME"))
}

/// The variable that shortens the timers of Narthex.
pub const SHORT_TIMERS: &str = "NARTHEX_SHORT_TIMERS";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    Term,
    Hup,
    Stop,
    Continue,
}

impl Signal {
    /// The name without `SIG`.
    pub fn name(self) -> &'static str {
        match self {
            Signal::Term => "TERM",
            Signal::Hup => "HUP",
            Signal::Stop => "STOP",
            Signal::Continue => "CONT",
        }
    }
}

#[derive(Debug)]
pub struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts a command and appends its output to `log`.
    pub fn start(mut command: Command, log: &Path) -> Result<Process> {
        // Under libfaketime, jemalloc's background threads can spin instead of sleeping.
        if uses_faketime(&command) {
            command.env("_RJEM_MALLOC_CONF", "background_thread:false");
        }
        let output = File::options().create(true).append(true).open(log);
        let output = output.with_context(|| format!("open {}", log.display()))?;
        let errors = output.try_clone().context("share the log")?;
        let child = command.stdin(Stdio::null()).stdout(output).stderr(errors).spawn();
        Ok(Process { child: child.with_context(|| format!("start {command:?}"))?, log: log.to_path_buf() })
    }

    /// The process's logs, with those of earlier processes.
    pub fn log(&self) -> String {
        // An unreadable log counts as empty, because tests only search or print it.
        std::fs::read(&self.log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    }

    /// The process's logs without terminal escape sequences.
    pub fn plain_log(&self) -> String {
        let log = self.log();
        let mut parts = log.split('\u{1b}');
        let mut plain = parts.next().unwrap_or_default().to_string();
        // An escape sequence consists of `[`, numbers and `m`.
        plain.extend(parts.map(|part| part.split_once('m').map_or("", |(_, text)| text)));
        plain
    }

    /// The last lines of the process's logs, for error messages.
    pub fn log_tail(&self) -> String {
        let log = self.plain_log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        // `kill` of the shell, because some machines lack the binary.
        let script = format!("kill -{} {}", signal.name(), self.child.id());
        let status = Command::new("sh").args(["-c", &script]).status().context("run sh")?;
        ensure!(status.success(), "{script}: {status}");
        Ok(())
    }

    /// Sends SIGKILL and waits until the process ends.
    pub fn kill(&mut self) -> Result<()> {
        self.child.kill().context("kill a child")?;
        self.child.wait().context("wait for a child")?;
        Ok(())
    }

    /// Waits until the process ends.
    pub fn exit(&mut self, most: Duration) -> Result<ExitStatus> {
        let ended = wait::until("the process ends", most, || self.child.try_wait().context("check a child"));
        ended.with_context(|| self.log_tail())
    }

    /// Fails if the process has ended.
    pub fn ensure_running(&mut self) -> Result<()> {
        match self.child.try_wait().context("check a child")? {
            Some(status) => bail!("the process ended: {status}\n{}", self.log_tail()),
            None => Ok(()),
        }
    }

    /// Waits until GET `path` of `address` returns 200. Fails if the process ends.
    pub fn until_ready(&mut self, address: &str, path: &str, most: Duration) -> Result<()> {
        let mut client = Client::new(address, Duration::from_secs(5));
        let ready = wait::until(&format!("http://{address}{path}"), most, || {
            self.ensure_running()?;
            Ok(client.get(path).ok().filter(|response| response.status == 200))
        });
        ready.with_context(|| self.log_tail()).map(drop)
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Fails only if the process has ended.
        self.kill().ok();
        // libfaketime leaves these behind, and a later process with the same id would not start. Most have none.
        for prefix in ["faketime_shm", "sem.faketime_sem"] {
            std::fs::remove_file(format!("/dev/shm/{prefix}_{}", self.id())).ok();
        }
    }
}
