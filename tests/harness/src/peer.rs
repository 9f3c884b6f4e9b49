//! Finds programs that Narthex is tested with: by `NARTHEX_PEER_*`, or those that `tools/peers.sh` has unpacked.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Result, ensure};

/// The path of a program, by the name after `NARTHEX_PEER_`. If there is none, it reports the test as skipped. A variable
/// that names a missing file is an error.
pub fn find(name: &str) -> Result<Option<PathBuf>> {
    static UNPACKED: OnceLock<HashMap<String, String>> = OnceLock::new();
    let variable = format!("NARTHEX_PEER_{name}");
    let Some(path) = crate::variable(&variable).or_else(|| UNPACKED.get_or_init(unpacked).get(&variable).cloned())
    else {
        crate::skip(&format!("a program from tools/peers.sh ({variable})"));
        return Ok(None);
    };
    ensure!(Path::new(&path).is_file(), "{variable}={path} is not there");
    Ok(Some(PathBuf::from(path)))
}

fn unpacked() -> HashMap<String, String> {
    // Cargo runs tests in the folder of their package. The folder at compile time may be another checkout.
    let package = std::env::current_dir().unwrap_or_default();
    let script = package.ancestors().map(|folder| folder.join("tools/peers.sh")).find(|path| path.is_file());
    let output = script.and_then(|script| Command::new("bash").arg(script).arg("--env").output().ok());
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    pairs.map(|(name, path)| (name.to_string(), path.to_string())).collect()
}
