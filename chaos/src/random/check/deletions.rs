//! Checks the promise that only requested deletions happen, and that deleted samples stay deleted. The checkers of the
//! first two promises find samples that are deleted without a request.

use std::collections::BTreeSet;

use super::samples::describe;
use super::{Violation, count};
use crate::random::history::{DAY_MS, Deletion, History, Read, SampleId};

/// The compactor removes deleted samples from blocks that are older than this.
const REWRITTEN_AFTER_MS: i64 = 2 * DAY_MS + DAY_MS / 2;

/// A querier that has acknowledged a deletion, or has returned a result without the deleted samples, never shows them
/// again. In the end no querier shows them, and old blocks have neither them nor samples beyond the retention.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    let acknowledged = || history.deletions.iter().filter(|deletion| deletion.acknowledged.is_some());
    for deletion in acknowledged() {
        violations.extend(first_return(history, deletion).map(Violation::broken));
    }
    let Some(end) = &history.end else { return violations };
    let is_deleted = |id: &SampleId| acknowledged().any(|deletion| deletion.covers(*id));
    for read in &end.reads {
        let shown = count("are not deleted", read.samples.iter().map(|(id, _)| *id).filter(is_deleted));
        violations.extend(shown.map(|text| Violation::pending(describe(read, &text))));
    }
    let in_blocks = || end.bucket.samples.iter().map(|(id, _)| *id);
    let old = in_blocks().filter(|id| id.at_ms < history.began_ms - REWRITTEN_AFTER_MS);
    let kept = [
        count("are deleted and still in blocks", old.filter(is_deleted)),
        count("have not expired", in_blocks().filter(|id| history.is_beyond_retention(*id))),
    ];
    if history.is_recent && history.kept_by_series() == 0 {
        violations.push(Violation::pending("no block has kept a series for its longer retention".to_owned()));
    }
    violations.extend(kept.into_iter().flatten().map(Violation::pending));
    violations
}

fn first_return(history: &History, deletion: &Deletion) -> Option<String> {
    let (acknowledger, acknowledged_ms) = deletion.acknowledged.as_ref()?;
    // Samples that only this deletion removes. A result that lacks one of them shows that the querier knows the
    // deletion.
    let has_one_cause = |id: &SampleId| history.deletions.iter().filter(|other| other.covers(*id)).count() == 1;
    let covered = history.acknowledged(deletion.sent_ms).filter(|id| deletion.covers(*id));
    let witnesses: Vec<SampleId> =
        covered.filter(|id| has_one_cause(id) && !history.is_beyond_retention(*id)).collect();
    let mut informed = BTreeSet::new();
    let is_later = |read: &&Read| read.stream == deletion.stream && read.sent_ms > deletion.sent_ms;
    for read in history.reads.iter().filter(is_later) {
        let shown: Vec<SampleId> = read.samples.iter().map(|(id, _)| *id).filter(|id| deletion.covers(*id)).collect();
        let knows =
            informed.contains(&read.querier) || read.querier == *acknowledger && read.sent_ms > *acknowledged_ms;
        if knows && let Some(text) = count("are back after their deletion", shown.iter()) {
            return Some(describe(read, &text));
        }
        if shown.is_empty() && read.warnings.is_empty() && witnesses.iter().any(|id| read.covers(*id)) {
            informed.insert(&read.querier);
        }
    }
    None
}
