//! One copy of an HA pair is kept.

use std::collections::BTreeSet;

use super::{Violation, count};
use crate::random::history::{Fault, History, PAIR_STEP_MS, has_role, time_of_day};
use crate::random::schedule::Kind;

/// How long before and after a fault the rulers and writers may disagree about the pair.
const MARGIN_MS: i64 = 10_000;

/// The counter is one series. It has every sample that was acknowledged as stored, samples of both replicas, but never
/// of both at a time, and no reset.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let Some(series) = &history.pair.end else { return Vec::new() };
    let [samples] = Vec::from_iter(series.values())[..] else {
        return vec![Violation::broken(format!("the counter has {} series: {:?}", series.len(), series.keys()))];
    };
    let present: BTreeSet<i64> = samples.iter().map(|sample| sample.0).collect();
    let is_excused = |at_ms: i64| {
        let faults = history.faults.iter().filter(|fault| delays_news(fault));
        let mut times =
            faults.map(|fault| (fault.began_ms, fault.ended_ms)).chain(history.pair.restarts_ms.iter().copied());
        times.any(|(began_ms, ended_ms)| began_ms - MARGIN_MS <= at_ms && at_ms - MARGIN_MS <= ended_ms)
    };
    let steps = || samples.windows(2).map(|two| (two[0], two[1])).filter(|(_, next)| !is_excused(next.0));
    let copies = steps().filter(|(one, next)| next.0 - one.0 < PAIR_STEP_MS);
    let resets = steps().filter(|(one, next)| next.1 < one.1);
    let lost = history.pair.stored_ms.iter().filter(|at_ms| !present.contains(at_ms));
    let found = [
        count("are a second copy", copies.map(|(_, next)| time_of_day(next.0))),
        count("are a counter reset", resets.map(|(_, next)| time_of_day(next.0))),
        count("are lost", lost.map(|at_ms| time_of_day(*at_ms))),
    ];
    let phases: BTreeSet<i64> = present.iter().map(|at_ms| at_ms % PAIR_STEP_MS).collect();
    let is_alone = (phases.len() < 2).then(|| Violation::pending("only one replica has samples".to_owned()));
    found.into_iter().flatten().map(Violation::broken).chain(is_alone).collect()
}

/// Whether a writer may store samples of an owner without the rulers knowing, or after they have chosen another one.
fn delays_news(fault: &Fault) -> bool {
    let is_writer = |node: &String| has_role(node, "distributor") || has_role(node, "querier");
    matches!(fault.kind, Kind::CutLeader | Kind::RulersApart | Kind::RulersDown | Kind::Outage | Kind::LongOutage)
        || fault.nodes.iter().chain(&fault.peers).any(is_writer)
}
