//! File access with the behaviour and the errors of Go's standard library.

use std::fs;
use std::io;
use std::path::Path;

use config::glob::{self, BadPattern};
use config::rule_files::RuleGroup;
use rules::{GroupDefinition, LoadOptions};

/// The text of Go's error, such as `no such file or directory`.
pub(crate) fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_lowercase().chain(chars).collect())
}

/// Reads a text file, also in UTF-16. Returns Go's error, such as `open a.yml: no such file or directory`.
pub(crate) fn read(path: &str) -> Result<String, String> {
    match fs::read(path) {
        Ok(bytes) => {
            Ok(config::text_of(bytes.clone()).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned()))
        }
        Err(e) if e.kind() == io::ErrorKind::IsADirectory => Err(format!("read {path}: {}", reason(&e))),
        Err(e) => Err(format!("open {path}: {}", reason(&e))),
    }
}

/// The groups of a rule file, a file of `mimirtool` or a manifest: loaded, and as they are written.
pub(crate) fn rule_groups(path: &str, options: &LoadOptions) -> Result<Vec<(GroupDefinition, RuleGroup)>, String> {
    let loaded = rules::load_wrapped(path, &read(path)?, options);
    loaded.map_err(|errors| Vec::from_iter(errors.iter().map(ToString::to_string)).join("\n"))
}

/// Returns Go's error if nothing exists at the path.
pub(crate) fn exists(path: &str) -> Result<(), String> {
    fs::metadata(path).map(drop).map_err(|e| format!("stat {path}: {}", reason(&e)))
}

/// The files that match a pattern.
pub(crate) fn matching(pattern: &str) -> Result<Vec<String>, BadPattern> {
    glob::expand(pattern, &names, &|path| Path::new(path).exists())
}

/// The names in a folder. None if it is not a folder.
fn names(folder: &str) -> Vec<String> {
    let entries = fs::read_dir(if folder.is_empty() { "." } else { folder });
    let entries = entries.into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

/// A backfill queries one tenant, so it would record the wrong data for a group with `source_tenants`.
pub(crate) fn check_backfill(groups: &[GroupDefinition]) -> Result<(), String> {
    let records = |group: &GroupDefinition| group.rules.iter().any(|rule| rule.alerting().is_none());
    match groups.iter().find(|group| group.is_federated() && records(group)) {
        Some(group) => {
            Err(format!("{}: group {} has source_tenants, and cannot be backfilled", group.file, group.name))
        }
        None => Ok(()),
    }
}
