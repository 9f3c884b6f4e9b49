//! Released versions of Narthex with their data, for tests of upgrades.
//!
//! The folder that `NARTHEX_RELEASED` names has a folder for each version with the program (`narthex.xz`), a data directory and
//! configuration file (`data.tar.xz`), recorded answers of the program about this data (`answers.json`), and the help of its
//! sub-commands (`flags.txt`). If the data has rule groups from the rules API, `rules.yml` is that API's list of them.

use std::fs::File;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

#[derive(Clone, Debug)]
pub struct Released {
    /// The commit from which it was built.
    pub version: String,
    folder: PathBuf,
}

/// A request to the HTTP API, and the recorded answer.
#[derive(Clone, Debug)]
pub struct Answered {
    /// Path and query of a GET request.
    pub request: String,
    pub answer: Value,
}

/// All released versions, oldest first. Without `NARTHEX_RELEASED`, it reports the test as skipped.
pub fn all() -> Result<Vec<Released>> {
    let Some(root) = harness::variable("NARTHEX_RELEASED") else {
        harness::skip("released versions (NARTHEX_RELEASED)");
        return Ok(Vec::new());
    };
    let entries = std::fs::read_dir(&root).with_context(|| format!("list NARTHEX_RELEASED={root}"))?;
    let mut versions = Vec::new();
    for entry in entries {
        let entry = entry?;
        let version = entry.file_name().to_string_lossy().into_owned();
        let folder = entry.path();
        if folder.join("narthex.xz").is_file() {
            versions.push(Released { version, folder });
        }
    }
    ensure!(!versions.is_empty(), "NARTHEX_RELEASED={root} has no released version: no folder there has narthex.xz");
    // The name of a commit says nothing about its age. Flags are never removed, so a newer version has at least as many.
    let flags = |released: &Released| released.help().unwrap_or_default().matches("\n      --").count();
    versions.sort_by_cached_key(|released| (flags(released), released.version.clone()));
    Ok(versions)
}

impl Released {
    /// Unpacks the program into a folder, and returns its path.
    pub fn unpack_program(&self, into: &Path) -> Result<PathBuf> {
        let path = into.join(format!("narthex-{}", self.version));
        let output = File::create(&path).with_context(|| format!("create {}", path.display()))?;
        let mut command = Command::new("xz");
        run(command.arg("-dc").arg(self.folder.join("narthex.xz")).stdout(output))?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755))?;
        Ok(path)
    }

    /// Unpacks `data/` and `prometheus.yml` into a folder.
    pub fn unpack_data(&self, into: &Path) -> Result<()> {
        let mut command = Command::new("tar");
        run(command.arg("-xJf").arg(self.folder.join("data.tar.xz")).arg("-C").arg(into).arg("--no-same-owner"))
    }

    /// The recorded answers about its data.
    pub fn answers(&self) -> Result<Vec<Answered>> {
        let answers: Value = serde_json::from_str(&self.read("answers.json")?).context("read answers.json")?;
        let answered = |one: &Value| {
            let request = one["request"].as_str().context("answers.json: an answer without its request")?.to_owned();
            Ok(Answered { request, answer: one["answer"].clone() })
        };
        answers.as_array().context("answers.json is no list")?.iter().map(answered).collect()
    }

    /// The help texts of its sub-commands, each after a line `== NAME`.
    pub fn help(&self) -> Result<String> {
        self.read("flags.txt")
    }

    /// The rule groups in its data, as the rules API lists them. `None` if the version has no such API.
    pub fn stored_rules(&self) -> Result<Option<String>> {
        self.folder.join("rules.yml").is_file().then(|| self.read("rules.yml")).transpose()
    }

    fn read(&self, file: &str) -> Result<String> {
        let path = self.folder.join(file);
        std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))
    }
}

fn run(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("run {command:?}; Debian has xz in xz-utils"))?;
    ensure!(status.success(), "{command:?}: {status}");
    Ok(())
}
