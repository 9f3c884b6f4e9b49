//! Finds binaries that Narthex is tested with: by `NARTHEX_PEER_*`, or those that `tools/peers.sh` has unpacked.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Result, ensure};

/// The path of a binary, by the name after `NARTHEX_PEER_`. If there is none, it reports the test as skipped. A
/// variable that names a missing file is an error.
pub fn find(name: &str) -> Result<Option<PathBuf>> {
    static UNPACKED: OnceLock<HashMap<String, String>> = OnceLock::new();
    let variable = format!("NARTHEX_PEER_{name}");
    let Some(path) = named(&variable).or_else(|| UNPACKED.get_or_init(unpacked).get(&variable).cloned()) else {
        crate::skip(&format!("a program from tools/peers.sh ({variable})"));
        return Ok(None);
    };
    ensure!(Path::new(&path).is_file(), "{variable}={path} is not there");
    Ok(Some(PathBuf::from(path)))
}

/// The path of a binary that a variable names.
pub fn named(variable: &str) -> Option<String> {
    crate::use_real_clock();
    crate::variable(variable)
}

fn unpacked() -> HashMap<String, String> {
    let output = Command::new("bash").arg(crate::checkout().join("tools/peers.sh")).arg("--env").output().ok();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    pairs.map(|(name, path)| (name.to_string(), path.to_string())).collect()
}
