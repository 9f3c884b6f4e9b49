//! Appends lines to a file that the configuration names.

use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use health::{Problem, ProblemName, ProblemRegistry};
use model::DurationMs;
use tracing::warn;

use crate::OutputThread;

const PROBLEM: ProblemName = ProblemName::SettingWithoutEffect;
/// A failure is listed for this long, unless a later line is written.
const PROBLEM_LASTS: DurationMs = DurationMs::mins(10);

/// Opens the file for each line, so that it can be rotated at any time. Logs the first of a series of failures.
#[derive(Debug)]
pub struct LineLog {
    output: OutputThread,
    failures: Arc<Failures>,
}

#[derive(Debug)]
struct Failures {
    setting: &'static str,
    is_failing: AtomicBool,
    health: OnceLock<ProblemRegistry>,
}

impl LineLog {
    /// `setting` is the key of the configuration that names the file.
    pub fn new(setting: &'static str) -> LineLog {
        let failures = Failures { setting, is_failing: AtomicBool::new(false), health: OnceLock::new() };
        LineLog { output: OutputThread::default(), failures: Arc::new(failures) }
    }

    /// Lists failures as a problem. Later calls have no effect.
    pub fn report_to(&self, health: &ProblemRegistry) {
        self.failures.health.get_or_init(|| health.clone());
    }

    pub fn append(&self, file: &Path, mut line: Vec<u8>) {
        line.push(b'\n');
        let failures = Arc::clone(&self.failures);
        let path = file.to_owned();
        let queued = self.output.write(line.len(), move || {
            let opened = std::fs::File::options().create(true).append(true).open(&path);
            // One write, so that lines of several processes do not mix.
            failures.record(&path, opened.and_then(|mut file| file.write_all(&line)));
        });
        if let Err(behind) = queued {
            self.failures.record(file, Err(std::io::Error::other(behind)));
        }
    }
}

impl Failures {
    fn record(&self, file: &Path, written: std::io::Result<()>) {
        let was_failing = self.is_failing.swap(written.is_err(), Ordering::Relaxed);
        if let (Err(error), false) = (&written, was_failing) {
            warn!(%error, file = %file.display(), "write to a log file of the configuration failed");
        }
        let Some(health) = self.health.get() else { return };
        let subject = || format!("{} {}", self.setting, file.display());
        match written {
            Err(error) => {
                let description = format!("{} cannot be written: {error}.", subject());
                let advice = "Create its directory, and check permissions and free disk space.";
                health.report(
                    Problem::warning(PROBLEM, subject(), description, advice),
                    crate::clock::now(),
                    PROBLEM_LASTS,
                );
            }
            Ok(()) if was_failing => health.resolve(PROBLEM, &subject()),
            Ok(()) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_cannot_be_written_is_a_problem_until_it_can() {
        let folder = tempfile::tempdir().unwrap();
        let health = ProblemRegistry::default();
        let log = LineLog::new("query_log_file");
        let file = folder.path().join("logs/queries");
        log.report_to(&health);
        log.append(&file, b"lost".to_vec());
        log.output.flush(PROBLEM_LASTS.to_std());
        let problems = health.own(crate::clock::now());
        assert!(problems[0].problem.description.starts_with("query_log_file "), "{problems:?}");
        std::fs::create_dir(folder.path().join("logs")).unwrap();
        log.append(&file, b"kept".to_vec());
        log.output.flush(PROBLEM_LASTS.to_std());
        assert_eq!(health.own(crate::clock::now()), []);
        assert_eq!(std::fs::read_to_string(file).unwrap(), "kept\n");
    }
}
