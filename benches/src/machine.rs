//! The machine that runs the benchmarks, and folders on it.

use std::path::PathBuf;

use anyhow::{Context, Result};
use harness::variable;

/// The user's cache folder.
pub fn cache_folder() -> Result<PathBuf> {
    if let Some(cache) = variable("XDG_CACHE_HOME") {
        return Ok(PathBuf::from(cache));
    }
    Ok(PathBuf::from(variable("HOME").context("HOME is not set")?).join(".cache"))
}

/// The folder into which `make` builds.
pub fn target_folder() -> Result<PathBuf> {
    match variable("CARGO_TARGET_DIR") {
        Some(folder) => Ok(PathBuf::from(folder)),
        None => Ok(cache_folder()?.join("narthex-target")),
    }
}

/// One line with the processor, cores, memory, kernel and load.
pub fn describe() -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let cpuinfo = read("/proc/cpuinfo");
    let model = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": ")).map_or("?", |m| m.1);
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let load = read("/proc/loadavg").split(' ').next().unwrap_or_default().to_string();
    let kernel = read("/proc/sys/kernel/osrelease");
    format!("{model}, {cores} cores, {} GiB, Linux {}, load {load} at the start", memory_bytes() >> 30, kernel.trim())
}

/// 0 if it is not known.
pub fn memory_bytes() -> u64 {
    field(&std::fs::read_to_string("/proc/meminfo").unwrap_or_default(), "MemTotal").unwrap_or_default() << 10
}

/// Reads the number in a line such as `Name:   123 kB`.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    line.split_whitespace().next()?.parse().ok()
}
