//! Runs a range of seeds for a chaos binary.
#![expect(clippy::print_stdout, reason = "it reports for a program")]

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};

/// Parses `7` or `1-20`.
pub fn parse(text: &str) -> Result<RangeInclusive<u64>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Ok(first.parse()?..=last.parse()?)
}

/// Runs `jobs` seeds at a time, and prints which have failed. `run_seed` returns whether a seed has passed.
pub fn run(seeds: RangeInclusive<u64>, jobs: usize, run_seed: impl Fn(u64) -> Result<bool> + Sync) -> ExitCode {
    let pending = Mutex::new(seeds.clone());
    let failed = Mutex::new(Vec::new());
    let next_seed = || pending.lock().unwrap_or_else(PoisonError::into_inner).next();
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    let passed = run_seed(seed);
                    if !passed.inspect_err(|error| println!("seed {seed}: FAILED: {error:#}")).unwrap_or(false) {
                        failed.lock().unwrap_or_else(PoisonError::into_inner).push(seed);
                    }
                }
            });
        }
    });
    let mut failed = failed.into_inner().unwrap_or_else(PoisonError::into_inner);
    failed.sort_unstable();
    println!("{} of {} seeds failed {failed:?}", failed.len(), seeds.count());
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Creates or empties the folder of a seed in `work`.
pub fn empty_folder(work: &Path, seed: u64) -> Result<PathBuf> {
    let folder = work.join(format!("seed-{seed}"));
    if folder.exists() {
        std::fs::remove_dir_all(&folder).with_context(|| format!("empty {}", folder.display()))?;
    }
    std::fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    Ok(folder)
}
