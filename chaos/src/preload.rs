//! Libraries for `LD_PRELOAD`, which make the disk of a process slow.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// A sync first waits for the milliseconds that the file `CHAOS_SYNC_DELAY` names.
pub const SLOW_SYNCS: &str = include_str!("slow_sync.c");

/// Compiles C source to `preload.so` in `folder`, and returns its path.
pub fn compile(folder: &Path, source: &str) -> Result<PathBuf> {
    std::fs::write(folder.join("preload.c"), source).context("write preload.c")?;
    let arguments = ["-std=gnu2x", "-shared", "-fPIC", "-o", "preload.so", "preload.c", "-ldl"];
    let output = Command::new("cc").args(arguments).current_dir(folder).output().context("run cc")?;
    ensure!(output.status.success(), "cc: {}", String::from_utf8_lossy(&output.stderr));
    Ok(folder.join("preload.so"))
}
