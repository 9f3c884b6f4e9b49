//! The child process of a measured system, whose CPU and memory are read from `/proc`.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::machine::field;

/// Ticks per second in `/proc/PID/stat`: USER_HZ, 100 on every Linux that this runs on.
const TICKS_PER_SECOND: f64 = 100.0;

/// Killed when dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
}

/// In bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Memory {
    /// VmRSS.
    pub rss: u64,
    /// VmHWM: the maximum since the start.
    pub rss_peak: u64,
    /// RssAnon: the part of `rss` without mapped files.
    pub rss_anon: u64,
}

impl Process {
    /// Starts a command and appends its output to `log`.
    pub fn start(command: &Command, log: &Path) -> Result<Process> {
        let output =
            File::options().create(true).append(true).open(log).with_context(|| format!("open {}", log.display()))?;
        let mut tied = tied_to_parent(command);
        let errors = output.try_clone().context("share the log")?;
        let child = tied.stdin(Stdio::null()).stdout(output).stderr(errors).spawn();
        Ok(Process { child: child.with_context(|| format!("start {command:?}"))? })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// User and system time of all threads, in seconds.
    pub fn cpu_seconds(&self) -> Result<f64> {
        cpu_seconds_of(&self.child.id().to_string())
    }

    /// The CPU time of all running threads, with a higher resolution than [`Process::cpu_seconds`].
    pub fn run_time(&self) -> Result<Duration> {
        let folder = format!("/proc/{}/task", self.child.id());
        let mut nanos = 0;
        for task in std::fs::read_dir(&folder).with_context(|| format!("list {folder}"))? {
            // The thread may have ended meanwhile.
            let Ok(stat) = std::fs::read_to_string(task?.path().join("schedstat")) else { continue };
            let first = stat.split(' ').next().and_then(|nanos| nanos.parse::<u64>().ok());
            nanos += first.with_context(|| format!("not a schedstat: {stat:?}"))?;
        }
        Ok(Duration::from_nanos(nanos))
    }

    pub fn memory(&self) -> Result<Memory> {
        let status = read(&self.child.id().to_string(), "status")?;
        let bytes = |name: &str| field(&status, name).map(|kb| kb << 10).with_context(|| format!("{name} in status"));
        Ok(Memory { rss: bytes("VmRSS")?, rss_peak: bytes("VmHWM")?, rss_anon: bytes("RssAnon")? })
    }

    /// The bytes that the process has caused to be written to disks.
    pub fn written_bytes(&self) -> Result<u64> {
        field(&read(&self.child.id().to_string(), "io")?, "write_bytes").context("write_bytes in io")
    }

    /// Waits until the process uses less than 2 % of a core for a second, but not longer than `most`.
    pub fn settle(&self, most: Duration) -> Result<()> {
        let began = Instant::now();
        let mut quiet = 0;
        let mut before = self.cpu_seconds()?;
        while quiet < 2 && began.elapsed() < most {
            std::thread::sleep(Duration::from_millis(500));
            let now = self.cpu_seconds()?;
            quiet = if now - before < 0.011 { quiet + 1 } else { 0 };
            before = now;
        }
        Ok(())
    }

    pub fn ensure_running(&mut self) -> Result<()> {
        match self.child.try_wait().context("check a child")? {
            Some(status) => bail!("the process ended: {status}"),
            None => Ok(()),
        }
    }

    /// Stops the process (`STOP`) or lets it continue (`CONT`).
    pub fn signal(&self, signal: &str) -> Result<()> {
        let status = Command::new("kill").args([format!("-{signal}"), self.child.id().to_string()]).status();
        ensure!(status.context("run kill")?.success(), "kill -{signal} {} failed", self.child.id());
        Ok(())
    }

    pub fn kill(&mut self) -> Result<()> {
        self.child.kill().context("kill a child")?;
        self.child.wait().context("wait for a child")?;
        // libfaketime leaves these behind, and a later process with the same ID would not start. Most have none.
        for prefix in ["faketime_shm", "sem.faketime_sem"] {
            std::fs::remove_file(format!("/dev/shm/{prefix}_{}", self.child.id())).ok();
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This fails only if the process has ended already.
        self.kill().ok();
    }
}

/// The user and system time of a process ID or `self`, in seconds.
pub fn cpu_seconds_of(process: &str) -> Result<f64> {
    let stat = read(process, "stat")?;
    // The second field is the program's name in parentheses, which may contain spaces and parentheses.
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks = |index: usize| fields.get(index).and_then(|field| field.parse::<f64>().ok());
    let user = ticks(11).context("utime")?;
    let system = ticks(12).context("stime")?;
    Ok((user + system) / TICKS_PER_SECOND)
}

fn read(process: &str, file: &str) -> Result<String> {
    let path = format!("/proc/{process}/{file}");
    std::fs::read_to_string(&path).with_context(|| format!("read {path}"))
}

/// Makes the kernel kill the child when this process ends, if the machine has `setpriv`. The child keeps its process ID.
pub fn tied_to_parent(command: &Command) -> Command {
    let setpriv = Path::new("/usr/bin/setpriv");
    let mut tied = if setpriv.exists() {
        let mut tied = Command::new(setpriv);
        tied.args(["--pdeathsig", "KILL", "--"]).arg(command.get_program());
        tied
    } else {
        Command::new(command.get_program())
    };
    tied.args(command.get_args());
    tied
}

/// The size of all files below a folder. Files that are removed meanwhile are ignored.
pub fn folder_bytes(folder: &Path) -> Result<u64> {
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(0),
        entries => entries.with_context(|| format!("list {}", folder.display()))?,
    };
    let mut bytes = 0;
    for entry in entries {
        let entry = entry.context("list a folder")?;
        bytes += match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => folder_bytes(&entry.path())?,
            Ok(metadata) => metadata.len(),
            Err(_) => 0,
        };
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_and_memory_of_a_child_are_measured() {
        let mut command = Command::new("sh");
        command.args(["-c", "while :; do :; done"]);
        let log = std::env::temp_dir().join(format!("benches-process-{}", std::process::id()));
        let mut process = Process::start(&command, &log).unwrap();
        while process.cpu_seconds().unwrap() < 0.02 {
            std::thread::yield_now();
        }
        let memory = process.memory().unwrap();
        assert!(memory.rss > 100 << 10 && memory.rss_peak >= memory.rss && memory.rss_anon <= memory.rss, "{memory:?}");
        process.ensure_running().unwrap();
        process.kill().unwrap();
        assert!(process.ensure_running().is_err() && process.memory().is_err());
        std::fs::remove_file(log).unwrap();
    }
}
