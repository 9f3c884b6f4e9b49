//! What does not work in a process or a cluster, as a list of problems.

/// How much a problem hurts. The worst sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// Samples or alerts are being lost or refused.
    Critical,
    /// Something that the user has configured does not work, or the next failure loses data.
    Warning,
    /// A setting has no effect.
    Info,
}

/// Something that does not work now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The name of the alert and of its runbook, such as `NarthexGroupWithoutQuorum`.
    pub name: String,
    pub severity: Severity,
    /// What tells it from other problems of this name: a node, a group, a job. It does not change while the problem lasts.
    pub subject: String,
    /// What does not work, in a sentence.
    pub description: String,
    /// What to do, in a sentence.
    pub advice: String,
}
