//! The machine that runs the benchmarks, and folders on it.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use harness::variable;
use rig::process::field;

/// The user's cache folder.
pub fn cache_folder() -> Result<PathBuf> {
    if let Some(cache) = variable("XDG_CACHE_HOME") {
        return Ok(PathBuf::from(cache));
    }
    Ok(PathBuf::from(variable("HOME").context("HOME is not set")?).join(".cache"))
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
