//! Why an expression is empty.

use model::TimestampMs;

/// Why a rule had no results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    /// The time of the query that is explained.
    pub at: TimestampMs,
    pub reasons: Vec<DiagnosisReason>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiagnosisReason {
    /// The kind of reason. It is a string, so that a querier can pass on the kinds of newer rulers.
    pub kind: String,
    pub all_is_well: bool,
    /// The explanation, in whole sentences.
    pub text: String,
    /// The part of the expression, shortened.
    pub code: String,
    /// The start and the end of that part, in UTF-16 units.
    pub from: usize,
    pub to: usize,
    pub fixes: Vec<QueryFix>,
}

/// Another query that has been run. It has either another expression or another time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryFix {
    pub text: String,
    pub expression: Option<String>,
    pub time: Option<TimestampMs>,
}
