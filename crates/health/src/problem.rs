//! One thing that does not work.

use crate::{Advice, ProblemName};

/// Limits of texts. They keep heartbeats and alerts small: an error can quote a whole response.
const SUBJECT_BYTES_MAX: usize = 256;
const SENTENCE_BYTES_MAX: usize = 1024;
const COMMANDS_MAX: usize = 4;

/// The impact of a problem. The worst sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// Samples or alerts are being lost or rejected.
    Critical,
    /// Something that the user has configured does not work, or the next failure loses data.
    Warning,
    /// A setting has no effect.
    Info,
}

impl Severity {
    pub const ALL: [Severity; 3] = [Severity::Critical, Severity::Warning, Severity::Info];

    /// The value of the label `severity`.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
            Severity::Info => "info",
        }
    }

    pub fn from_name(name: &str) -> Option<Severity> {
        Severity::ALL.into_iter().find(|severity| severity.as_str() == name)
    }
}

/// Something that does not work now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub name: ProblemName,
    pub severity: Severity,
    /// The node, group or job that the problem is about. Together with the name, it identifies the problem, and does
    /// not change while the problem lasts. Empty if a process has at most one problem of this name.
    pub subject: String,
    /// What does not work, in a sentence.
    pub description: String,
    /// What to do, in a sentence.
    pub advice: String,
    pub facts: Facts,
}

/// What the health summary needs to know about a problem. The texts give users the same information.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// The ingester group that the problem is about.
    pub group: Option<u32>,
    /// The node that the problem is about, which need not be the one that reports it.
    pub node: Option<String>,
    /// Whether another Alertmanager of the same tenants works, or other groups take the writes of the group.
    pub has_fallback: bool,
    /// The commands in the advice.
    pub commands: Vec<String>,
}

impl Problem {
    pub fn critical(
        name: ProblemName,
        subject: impl Into<String>,
        description: impl Into<String>,
        advice: impl Into<Advice>,
    ) -> Problem {
        let subject = subject.into();
        let description = description.into();
        let Advice { text: advice, commands } = advice.into();
        let facts = Facts { commands, ..Facts::default() };
        Problem { name, severity: Severity::Critical, subject, description, advice, facts }
    }

    pub fn warning(
        name: ProblemName,
        subject: impl Into<String>,
        description: impl Into<String>,
        advice: impl Into<Advice>,
    ) -> Problem {
        Problem { severity: Severity::Warning, ..Problem::critical(name, subject, description, advice) }
    }

    pub fn info(
        name: ProblemName,
        subject: impl Into<String>,
        description: impl Into<String>,
        advice: impl Into<Advice>,
    ) -> Problem {
        Problem { severity: Severity::Info, ..Problem::critical(name, subject, description, advice) }
    }

    pub fn about_group(mut self, group: u32) -> Problem {
        self.facts.group = Some(group);
        self
    }

    pub fn about_node(mut self, node: &str) -> Problem {
        self.facts.node = Some(node.to_owned());
        self
    }

    /// The problem with texts of one line each, within their limits.
    pub fn clipped(self) -> Problem {
        let commands = self.facts.commands.iter().take(COMMANDS_MAX);
        Problem {
            facts: Facts {
                node: self.facts.node.map(|node| clip(&node, SUBJECT_BYTES_MAX)),
                commands: commands.map(|command| clip(command, SENTENCE_BYTES_MAX)).collect(),
                ..self.facts
            },
            name: match self.name {
                ProblemName::Unknown(name) => ProblemName::Unknown(clip(&name, SUBJECT_BYTES_MAX)),
                known => known,
            },
            severity: self.severity,
            subject: clip(&self.subject, SUBJECT_BYTES_MAX),
            description: clip(&with_full_stop(&self.description), SENTENCE_BYTES_MAX),
            advice: clip(&self.advice, SENTENCE_BYTES_MAX),
        }
    }
}

/// Ends the text with a full stop. Descriptions often end with the text of an error, and the advice follows them on the
/// same line.
fn with_full_stop(text: &str) -> String {
    let text = text.trim();
    if text.is_empty() || text.ends_with(['.', '?', '!', '…']) { text.to_owned() } else { format!("{text}.") }
}

fn clip(text: &str, bytes_max: usize) -> String {
    const MORE: char = '…';
    let mut line = text.trim().replace(char::is_control, " ");
    if line.len() > bytes_max {
        let end = (0..=bytes_max - MORE.len_utf8()).rev().find(|at| line.is_char_boundary(*at));
        line.truncate(end.unwrap_or(0));
        line.push(MORE);
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_ends_with_one_full_stop() {
        let problem = Problem::warning(ProblemName::from_name("W"), "", "It fails: connection refused\n", "").clipped();
        assert_eq!(problem.clipped().description, "It fails: connection refused.");
    }

    #[test]
    fn texts_become_one_line_within_the_limit() {
        assert_eq!(clip("a\nb\n", 10), "a b");
        assert_eq!(clip("ääääää", 8), "ää…");
        assert_eq!(clip("ää…", 8), "ää…");
    }
}
