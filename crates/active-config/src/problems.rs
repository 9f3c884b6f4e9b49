//! Reports the parts of the configuration that do not work as problems.

use health::{Advice, Problem, ProblemName, Severity};
use model::DurationMs;

use crate::{LastReload, Notice};

/// The notice of a failed reload, in Prometheus' words.
pub(crate) const RELOAD_FAILED: &str = "Configuration reload has failed.";

pub(crate) fn problems(LastReload { error, notices, .. }: LastReload) -> Vec<Problem> {
    let rejected = error.map(|error| {
        let description = format!("The last reload failed, and the previous configuration is still active: {error}.");
        let advice = "Correct the file and reload. A restart with this file fails.";
        Problem::warning(ProblemName::ConfigRejected, "", description, advice)
    });
    let ignored = notices.into_iter().filter(|notice| notice.text != RELOAD_FAILED);
    let ignored = ignored.map(|Notice { text, severity, .. }| {
        let description = format!("{}.", text.trim_end_matches('.'));
        let advice = match severity {
            Severity::Critical | Severity::Warning => "Correct or remove it.",
            Severity::Info => "Do not rely on it.",
        };
        Problem { severity, ..Problem::info(ProblemName::SettingWithoutEffect, text, description, advice) }
    });
    rejected.into_iter().chain(ignored).collect()
}

pub(crate) fn long_window(window: DurationMs) -> Option<Problem> {
    (window > DurationMs::hours(24)).then(|| {
        let description = format!(
            "storage.tsdb.out_of_order_time_window is {window}. Even inactive series stay in memory and count towards \
             limits for that long, and samples reach the bucket that much later."
        );
        let advice = Advice::from("If senders are rarely that late, shorten it, and backfill their gaps with ")
            .command("narthex tool import")
            .then(".");
        Problem::info(ProblemName::WindowLong, "", description, advice)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_window_above_a_day_gets_a_note() {
        assert_eq!(long_window(DurationMs::hours(24)), None);
        let note = long_window(DurationMs::hours(48)).unwrap();
        assert!(note.severity == Severity::Info && note.description.contains("is 2d."), "{note:?}");
    }
}
