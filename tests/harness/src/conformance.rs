//! Recorded results of Prometheus, in the folder that `NARTHEX_CONFORMANCE` names. They are not part of the repository.

use std::path::PathBuf;

use serde_json::{Value, json};

/// A file or folder of the recorded results. If the folder is not there, it reports the test as skipped.
pub fn path(name: &str) -> Option<PathBuf> {
    let folder = crate::variable("NARTHEX_CONFORMANCE");
    if folder.is_none() {
        crate::skip("recorded answers of Prometheus (NARTHEX_CONFORMANCE)");
    }
    folder.map(|folder| PathBuf::from(folder).join(name))
}

/// The folder of Prometheus' scripts `*.test`: in the checkout that `NARTHEX_PROMETHEUS_SOURCE` names, or else among
/// the recorded results.
pub fn promql_scripts() -> Option<PathBuf> {
    let Some(checkout) = crate::variable("NARTHEX_PROMETHEUS_SOURCE") else { return path("promqltest") };
    let folder = PathBuf::from(checkout).join("promql/promqltest/testdata");
    assert!(folder.is_dir(), "NARTHEX_PROMETHEUS_SOURCE is no checkout of Prometheus: {} is missing", folder.display());
    Some(folder)
}

/// The cases of a file that has one JSON value per line.
pub fn cases(name: &str) -> Option<Vec<Value>> {
    let path = path(name)?;
    let text = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let case =
        |line: &str| serde_json::from_str::<Value>(line).unwrap_or_else(|e| panic!("{}: {e}: {line}", path.display()));
    Some(text.lines().map(case).collect())
}

/// Sorts values by their text, to compare lists without an order.
pub fn sorted(mut values: Vec<Value>) -> Vec<Value> {
    values.sort_by_key(ToString::to_string);
    values
}

/// Compares two lists. The error shows what only one of them has.
pub fn compare(what: &str, found: &[Value], expected: &[Value]) -> Result<(), String> {
    if found == expected {
        return Ok(());
    }
    let only = |a: &[Value], b: &[Value]| json!(a.iter().filter(|v| !b.contains(v)).collect::<Vec<_>>());
    Err(format!("{what}:\n    found    {}\n    expected {}", only(found, expected), only(expected, found)))
}
