//! "Durable" and "Complete, or it says so".

use std::collections::BTreeSet;

use super::{Violation, count};
use crate::random::history::{History, Read, SERIES, SampleId, Stream, Write, time_of_day};

/// No result has a duplicate, altered or invented sample. In the end, each querier returns every acknowledged sample
/// without a warning, and every target is scraped.
pub(super) fn check_durable(history: &History) -> Vec<Violation> {
    let sent: BTreeSet<SampleId> = history.writes.iter().flat_map(Write::samples).collect();
    let mut violations = Vec::new();
    for read in &history.reads {
        let mut seen = BTreeSet::new();
        let ids = || read.samples.iter().map(|(id, _)| *id);
        let altered = read.samples.iter().filter(|(id, value)| (value - id.value()).abs() > 1e-3);
        let found = [
            count("are there twice", ids().filter(|id| !seen.insert(*id))),
            count("have another value", altered.map(|(id, _)| id)),
            count("were never sent", ids().filter(|id| id.stream.is_written() && !sent.contains(id))),
        ];
        violations.extend(found.into_iter().flatten().map(|text| Violation::broken(describe(read, &text))));
    }
    let Some(end) = &history.end else { return violations };
    for read in &end.reads {
        if let Some(warning) = read.warnings.first() {
            violations.push(Violation::pending(describe(read, &format!("still warns: {warning}"))));
        } else if let Some(text) = count("are lost", missing(history, read)) {
            violations.push(Violation::broken(describe(read, &text)));
        }
        let is_current = |series| read.samples.iter().any(|(id, _)| id.series == series && id.at_ms > end.calm_ms);
        if read.stream == Stream::Scraped && !(0..SERIES).all(is_current) {
            violations.push(Violation::pending(describe(read, "a target is not scraped any more")));
        }
    }
    violations
}

/// A result without a warning has every sample of its range that was acknowledged before the query was sent.
pub(super) fn check_complete(history: &History) -> Vec<Violation> {
    let complete = history.reads.iter().filter(|read| read.warnings.is_empty());
    let check = |read| Some(describe(read, &count("are missing without a warning", missing(history, read))?));
    complete.filter_map(check).map(Violation::broken).collect()
}

fn missing(history: &History, read: &Read) -> impl Iterator<Item = SampleId> {
    let present: BTreeSet<SampleId> = read.samples.iter().map(|(id, _)| *id).collect();
    let is_missing =
        move |id: &SampleId| read.covers(*id) && !present.contains(id) && !history.may_be_gone(*id, read.answered_ms);
    history.acknowledged(read.sent_ms).filter(is_missing)
}

pub(super) fn describe(read: &Read, text: &str) -> String {
    format!("{}, asked for {} at {}: {text}", read.querier, read.stream.metric(), time_of_day(read.sent_ms))
}
