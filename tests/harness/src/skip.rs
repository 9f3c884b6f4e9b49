//! Reports tests that cannot run. Rust's test runner counts a test that returns early as passed, so each such test also adds
//! a line to the file that `NARTHEX_SKIPPED` names. `tools/skipped.sh` sums up that file.

use std::fs::OpenOptions;
use std::io::Write as _;

/// Reports that the current test, or a part of it, does not run because it needs `missing`. Call it on the thread of the
/// test, whose name is that of the test.
pub fn skip(missing: &str) {
    let package = crate::variable("CARGO_PKG_NAME").unwrap_or_else(|| "unknown".to_owned());
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("unknown");
    // The test runner hides the output of `eprintln!` for a test that passes, but not this one.
    writeln!(std::io::stderr(), "SKIPPED {package} {test}: needs {missing}").expect("standard error is open");
    let Some(path) = crate::variable("NARTHEX_SKIPPED") else { return };
    // One write for the line, so that lines of concurrent tests do not mix.
    let line = format!("{package} {test}\t{}\n", missing.replace(['\t', '\n'], " "));
    let file = OpenOptions::new().create(true).append(true).open(&path);
    file.and_then(|mut file| file.write_all(line.as_bytes())).unwrap_or_else(|e| panic!("write {path}: {e}"));
}
