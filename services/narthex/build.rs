//! Finds the commit that a release is built from. Without a checkout, `NARTHEX_COMMIT` can name it.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let given = option_env!("NARTHEX_COMMIT").filter(|commit| !commit.is_empty()).map(str::to_owned);
    let commit = given.or_else(commit_of_release).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo::rustc-env=COMMIT={commit:.8}");
}

/// Other profiles name no commit, because each new commit would recompile the binary.
#[expect(clippy::disallowed_methods, reason = "cargo passes its settings in the environment")]
fn commit_of_release() -> Option<String> {
    // `PROFILE` is also "release" in profiles that inherit from it. This folder is below PROFILE/build.
    let folder = std::env::var("OUT_DIR").ok()?;
    if !Path::new(&folder).ancestors().find(|folder| folder.ends_with("build"))?.ends_with("release/build") {
        return None;
    }
    // Git appends to this log whenever `HEAD` moves.
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|log| Path::new(log).exists()) {
        println!("cargo::rerun-if-changed={log}");
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
