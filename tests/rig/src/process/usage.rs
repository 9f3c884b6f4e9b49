//! The CPU, memory and disk writes of a process, read from `/proc`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::Process;

/// Ticks per second in `/proc/PID/stat`: USER_HZ, 100 on every Linux that this runs on.
const TICKS_PER_SECOND: f64 = 100.0;

/// In bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Memory {
    /// VmRSS.
    pub rss: u64,
    /// VmHWM: the maximum since the start, or since [`Process::forget_rss_peak`].
    pub rss_peak: u64,
    /// RssAnon: the part of `rss` without mapped files.
    pub rss_anon: u64,
}

impl Memory {
    pub fn for_process(id: u32) -> Result<Memory> {
        let status = read(id, "status")?;
        let bytes = |name: &str| field(&status, name).map(|kb| kb << 10).with_context(|| format!("{name} in status"));
        Ok(Memory { rss: bytes("VmRSS")?, rss_peak: bytes("VmHWM")?, rss_anon: bytes("RssAnon")? })
    }
}

impl Process {
    /// User and system time of all threads, in seconds.
    pub fn cpu_seconds(&self) -> Result<f64> {
        cpu_seconds(self.id())
    }

    /// The CPU time of all running threads, with a higher resolution than [`Process::cpu_seconds`].
    pub fn run_time(&self) -> Result<Duration> {
        Ok(self.thread_times()?.values().sum())
    }

    /// The same for each thread.
    pub fn thread_times(&self) -> Result<BTreeMap<PathBuf, Duration>> {
        let mut times = BTreeMap::new();
        for thread in std::fs::read_dir(format!("/proc/{}/task", self.id())).context("list threads")? {
            let path = thread?.path();
            // The thread may have ended meanwhile.
            let Ok(stat) = std::fs::read_to_string(path.join("schedstat")) else { continue };
            let nanos = stat.split(' ').next().and_then(|nanos| nanos.parse().ok());
            times.insert(path, Duration::from_nanos(nanos.with_context(|| format!("not a schedstat: {stat:?}"))?));
        }
        Ok(times)
    }

    pub fn memory(&self) -> Result<Memory> {
        Memory::for_process(self.id())
    }

    pub fn rss(&self) -> Result<u64> {
        Ok(self.memory()?.rss)
    }

    pub fn rss_anon(&self) -> Result<u64> {
        Ok(self.memory()?.rss_anon)
    }

    pub fn rss_peak(&self) -> Result<u64> {
        Ok(self.memory()?.rss_peak)
    }

    /// Resets the peak of resident memory, see proc_pid_clear_refs(5).
    pub fn forget_rss_peak(&self) -> Result<()> {
        std::fs::write(format!("/proc/{}/clear_refs", self.id()), "5").context("write clear_refs")
    }

    /// The bytes that the process has caused to be written to disks.
    pub fn written_bytes(&self) -> Result<u64> {
        field(&read(self.id(), "io")?, "write_bytes").context("write_bytes in io")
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
}

/// The user and system time of a process, in seconds.
pub fn cpu_seconds(id: u32) -> Result<f64> {
    let stat = read(id, "stat")?;
    // The second field is the command name in parentheses, which may contain spaces and parentheses.
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks = |index: usize| fields.get(index).and_then(|field| field.parse::<f64>().ok());
    let user = ticks(11).context("utime")?;
    let system = ticks(12).context("stime")?;
    Ok((user + system) / TICKS_PER_SECOND)
}

/// Reads the number in a line such as `Name:   123 kB`.
pub fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    line.split_whitespace().next()?.parse().ok()
}

fn read(id: u32, file: &str) -> Result<String> {
    let path = format!("/proc/{id}/{file}");
    std::fs::read_to_string(&path).with_context(|| format!("read {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_and_memory_of_a_child_are_measured() {
        let mut command = crate::process::command("sh".as_ref());
        command.args(["-c", "while :; do :; done"]);
        let log = std::env::temp_dir().join(format!("rig-process-{}", std::process::id()));
        let mut process = Process::start(command, &log).unwrap();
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
