//! The text of `/-/ready`.

use crate::{ListedProblem, Severity};

/// Probes look for these words in the text of an ingester. They are replaced in problems, which can be those of other
/// nodes.
const OF_A_SPARE: &str = "of no group";

/// The text of a process that can do its job. Critical problems and warnings come before its `lines`, so that it does
/// not begin with "ready" while something fails.
pub fn ready_text(lines: &[String], problems: &[ListedProblem]) -> String {
    let (serious, infos) = problems.split_at(problems.partition_point(|one| one.problem.severity < Severity::Info));
    text(serious.iter().map(line).chain(lines.iter().cloned()).chain(infos.iter().map(line)))
}

/// The text of a process that cannot do its job. Its `lines` say why.
pub fn not_ready_text(lines: &[String], problems: &[ListedProblem]) -> String {
    text(lines.iter().cloned().chain(problems.iter().map(line)))
}

fn line(problem: &ListedProblem) -> String {
    problem.to_string().replace(OF_A_SPARE, "without a group")
}

fn text(lines: impl Iterator<Item = String>) -> String {
    lines.map(|line| line + "\n").collect()
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;
    use crate::{Onsets, Problem, ProblemName};

    #[test]
    fn the_text_does_not_begin_with_ready_while_something_fails() {
        let problems = [
            Problem::warning(ProblemName::from_name("W"), "", "It is a member of no group.", "."),
            Problem::info(ProblemName::from_name("I"), "", ".", "."),
        ];
        let list = Onsets::default().update(problems, TimestampMs(0));
        let lines = ["Ready.".to_owned()];
        let warning = "warning: W since 1970-01-01T00:00:00Z: It is a member without a group. .\n";
        let info = "info: I since 1970-01-01T00:00:00Z: . .\n";
        assert_eq!(ready_text(&lines, &list), format!("{warning}Ready.\n{info}"));
        assert_eq!(ready_text(&lines, &list[1..]), format!("Ready.\n{info}"));
        assert_eq!(not_ready_text(&lines, &list), format!("Ready.\n{warning}{info}"));
    }
}
