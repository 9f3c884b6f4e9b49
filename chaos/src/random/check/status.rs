//! "Status is true". That `repaired` means what it says is also tested by the next round, which begins as soon as all
//! members say it.

use super::{Violation, links};
use crate::random::history::{Fault, History, Readiness, has_role, time_of_day};
use crate::random::schedule::{Kind, OF_LINKS};

/// While an ingester is lost or can store nothing, its peers stop saying `repaired`, and another node names it. While
/// links are cut, the status says so, and other nodes take the work over.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let check = |fault: &Fault| {
        let text = concealed(history, fault)?;
        let at = time_of_day(fault.began_ms);
        Some(Violation::broken(format!("{:?} of {} at {at}: {text}", fault.kind, fault.nodes.join(" and "))))
    };
    history.faults.iter().filter_map(check).collect()
}

/// Whether the run keeps the fault up until the status shows it.
pub fn is_watched(fault: &Fault) -> bool {
    OF_LINKS.contains(&fault.kind)
        || matches!(fault.kind, Kind::FillDisk | Kind::HangDisk | Kind::Lose | Kind::LongOutage)
            && !fault.peers.is_empty()
}

/// What the status has not shown of a watched fault.
pub fn concealed(history: &History, fault: &Fault) -> Option<String> {
    if !is_watched(fault) {
        return None;
    }
    if OF_LINKS.contains(&fault.kind) {
        return links::concealed(history, fault);
    }
    let is_witness = |page: &&Readiness| fault.lasts_at(page.sent_ms) && !fault.nodes.contains(&page.node);
    let pages = || history.readiness.iter().filter(is_witness);
    if let Some(peer) = fault.peers.iter().find(|peer| pages().all(|page| page.node != **peer || page.says_repaired()))
    {
        return Some(format!("{peer} says `repaired` all the time"));
    }
    let is_named = |node: &&String| pages().any(|page| has_role(&page.node, "querier") && page.text.contains(*node));
    fault.nodes.iter().find(|node| !is_named(node)).map(|node| format!("no querier names {node} at /-/ready"))
}
