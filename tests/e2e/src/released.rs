//! Released versions of Narthex with their data, for tests of upgrades.
//!
//! `tests/e2e/released/` has a folder for each version of `tests/released.txt`, with a data directory and configuration file
//! (`data.tar.xz`), recorded responses of the binary about this data (`answers.json`), and the help of its sub-commands
//! (`flags.txt`). If the data has rule groups from the rules API, `rules.yml` is that API's list of them. Later versions
//! have further data (`NAME.tar.xz`), with flags and responses (`NAME-answers.json`): `tenants` has several tenants, and
//! `history` has Parquet blocks and their backup.
//!
//! The binaries are `COMMIT/narthex.xz` in the folder that `NARTHEX_RELEASED` names. `tools/released.sh` builds them.

use std::fs::File;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

#[derive(Clone, Debug)]
pub struct Released {
    /// Such as `0.5`.
    pub version: String,
    commit: &'static str,
}

/// A request to the HTTP API, and the recorded response.
#[derive(Clone, Debug)]
pub struct RecordedResponse {
    /// Path and query of a GET request.
    pub request: String,
    pub headers: Vec<(String, String)>,
    /// A text, if the response is no JSON.
    pub response: Value,
}

#[derive(Clone, Debug)]
pub struct FurtherData {
    /// The flags of the binary that gave the responses.
    pub flags: Vec<String>,
    pub responses: Vec<RecordedResponse>,
}

const LIST: &str = include_str!("../../released.txt");

/// All released versions, oldest first, for tests of their recorded data.
pub fn recorded() -> Vec<Released> {
    // The data has real timestamps.
    harness::use_real_clock();
    listed().map(|(name, commit)| Released { version: name.to_owned(), commit }).collect()
}

/// The versions with a binary. For the others, the test is reported as skipped in part.
pub fn all() -> Vec<Released> {
    listed().filter_map(|(name, _)| version(name)).collect()
}

pub fn newest() -> Option<Released> {
    version(listed().last().expect("a version is listed").0)
}

/// If the version has no binary, the test is reported as skipped.
pub fn version(name: &str) -> Option<Released> {
    let released = recorded().into_iter().find(|released| released.version == name).expect("the version is listed");
    if released.packed_binary().is_none() {
        harness::skip(&format!("the released version {name} (NARTHEX_RELEASED)"));
        return None;
    }
    Some(released)
}

fn listed() -> impl Iterator<Item = (&'static str, &'static str)> {
    LIST.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' '))
}

impl Released {
    /// The path of the binary. It is unpacked once, beside the running test.
    pub fn binary(&self) -> Result<PathBuf> {
        let archive = self.packed_binary().with_context(|| format!("NARTHEX_RELEASED lacks {}", self.version))?;
        let name = format!("released-{}-{}", self.version, archive.metadata()?.len());
        let folder = std::env::current_exe()?.with_file_name(name);
        std::fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
        let lock = File::create(folder.join("lock"))?;
        lock.lock()?;
        let path = folder.join(format!("narthex-{}", self.version));
        if !path.is_file() {
            let unfinished = folder.join("unfinished");
            run(Command::new("xz").arg("-dc").arg(archive).stdout(File::create(&unfinished)?))?;
            std::fs::set_permissions(&unfinished, std::fs::Permissions::from_mode(0o755))?;
            std::fs::rename(unfinished, &path)?;
        }
        Ok(path)
    }

    /// Unpacks `data/` and `prometheus.yml` into a folder.
    pub fn unpack_data(&self, into: &Path) -> Result<()> {
        self.unpack("data.tar.xz", into)
    }

    /// Unpacks further data into a folder. `None` if the version has none.
    pub fn unpack_further(&self, name: &str, into: &Path) -> Result<Option<FurtherData>> {
        let archive = format!("{name}.tar.xz");
        if !self.file(&archive).is_file() {
            return Ok(None);
        }
        self.unpack(&archive, into)?;
        let recorded = self.read_json(&format!("{name}-answers.json"))?;
        let flags: Vec<String> = serde_json::from_value(recorded["flags"].clone()).context("the recorded flags")?;
        let in_folder = format!(".file={}/", into.display());
        let flags = flags.iter().map(|flag| flag.replace(".file=", &in_folder)).collect();
        Ok(Some(FurtherData { flags, responses: parse_responses(&recorded["answers"])? }))
    }

    /// The recorded responses about its data.
    pub fn responses(&self) -> Result<Vec<RecordedResponse>> {
        parse_responses(&self.read_json("answers.json")?)
    }

    /// The help texts of its sub-commands, each after a line `== NAME`.
    pub fn help(&self) -> Result<String> {
        self.read("flags.txt")
    }

    /// The rule groups in its data, as the rules API lists them. `None` if the version has no such API.
    pub fn stored_rules(&self) -> Result<Option<String>> {
        self.file("rules.yml").is_file().then(|| self.read("rules.yml")).transpose()
    }

    fn packed_binary(&self) -> Option<PathBuf> {
        let root = harness::peer::named("NARTHEX_RELEASED")?;
        Some(Path::new(&root).join(self.commit).join("narthex.xz")).filter(|archive| archive.is_file())
    }

    fn file(&self, name: &str) -> PathBuf {
        harness::checkout().join("tests/e2e/released").join(&self.version).join(name)
    }

    fn unpack(&self, archive: &str, into: &Path) -> Result<()> {
        run(Command::new("tar").arg("-xJf").arg(self.file(archive)).arg("-C").arg(into).arg("--no-same-owner"))
    }

    fn read_json(&self, file: &str) -> Result<Value> {
        serde_json::from_str(&self.read(file)?).with_context(|| format!("read {file}"))
    }

    fn read(&self, file: &str) -> Result<String> {
        let path = self.file(file);
        std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))
    }
}

fn parse_responses(list: &Value) -> Result<Vec<RecordedResponse>> {
    let responded = |one: &Value| {
        let request = one["request"].as_str().context("an answer without its request")?.to_owned();
        let headers = one["headers"].as_object().into_iter().flatten();
        let headers = headers.map(|(name, value)| (name.clone(), value.as_str().unwrap_or_default().to_owned()));
        Ok(RecordedResponse { request, headers: headers.collect(), response: one["answer"].clone() })
    };
    list.as_array().context("the answers are no list")?.iter().map(responded).collect()
}

fn run(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("run {command:?}; Debian has xz in xz-utils"))?;
    ensure!(status.success(), "{command:?}: {status}");
    Ok(())
}
