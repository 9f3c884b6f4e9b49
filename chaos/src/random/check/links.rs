//! What the promises "One alert, once" and "Status is true" mean while links are cut. In such a fault, `nodes` has the
//! node whose calls are held back, and `peers` the nodes that it calls.

use super::alerts::SCRAPED;
use crate::random::history::{ALL_ROLES, Fault, History, Readiness, SERIES, Stream, time_of_day};
use crate::random::schedule::{Kind, OF_LINKS};

/// Only what happens this long after the cut counts. By then the nodes have noticed it.
const NOTICED_AFTER_MS: i64 = 16_000;

/// What the status has not shown of a cut, or the work that no other node has taken over.
pub(super) fn concealed(history: &History, fault: &Fault) -> Option<String> {
    let node = fault.nodes.first()?;
    let role = role_of(node);
    let pages = || history.readiness.iter().filter(|page| is_noticed(fault, page.sent_ms));
    let own_pages = || pages().filter(|page| page.node == *node);
    let listed = || pages().flat_map(problems);
    let calls = |role: &str| fault.peers.first().is_some_and(|peer| role_of(peer) == role);
    let is_whole_role = fault.kind == Kind::CutRole;
    // Stores and rulers have substitutes, so that a single one may never be called.
    let needs_peers = match role {
        ALL_ROLES => !fault.peers.is_empty(),
        "store" | "compactor" => false,
        "querier" if is_whole_role && calls("store") => true,
        _ => fault.kind != Kind::CutLeader && calls("ingester"),
    };
    if needs_peers && !listed().any(|problem| fault.peers.iter().any(|peer| problem.names_both(node, peer))) {
        return Some(format!("no problem names {node} and {}", fault.peers.join(" or ")));
    }
    if is_whole_role
        && calls("ruler")
        && !listed().any(|problem| !problem.is_reported_by(node) && problem.describes(node))
    {
        return Some(format!("no other node names {node}"));
    }
    if is_whole_role && role == "querier" && calls("ingester") && own_pages().all(Readiness::says_ready) {
        return Some(format!("{node} says that it is ready all the time"));
    }
    let is_of_bucket =
        |problem: Problem<'_>| problem.is_reported_by(node) && problem.line.to_lowercase().contains("bucket");
    if fault.kind == Kind::CutBucket && !listed().any(is_of_bucket) {
        return Some(format!("{node} does not name the bucket"));
    }
    let is_calm = |page: &Readiness| role_of(&page.node) == "querier" && !page.text.contains("NarthexRoleDown");
    if fault.kind == Kind::CutLeader && !pages().any(is_calm) {
        return Some("queriers say all the time that a role is down, although its nodes work".to_owned());
    }
    stalled(history, fault)
}

/// The work that has not been seen during a cut, although other nodes can do it.
fn stalled(history: &History, fault: &Fault) -> Option<String> {
    let mut writes = history.writes.iter().filter(|write| is_noticed(fault, write.sent_ms));
    if !writes.any(|write| write.acknowledged_ms.is_some_and(|at_ms| fault.lasts_at(at_ms))) {
        return Some("no write is acknowledged".to_owned());
    }
    let reads =
        || history.reads.iter().filter(|read| is_noticed(fault, read.sent_ms) && fault.lasts_at(read.answered_ms));
    if !reads().any(|read| read.warnings.is_empty()) {
        return Some("no answer is complete".to_owned());
    }
    for (stream, work) in [(Stream::Scraped, "target"), (Stream::Recorded, "rule group")] {
        let samples = || reads().filter(|read| read.stream == stream).flat_map(|read| &read.samples);
        let advances = |series: &u32| samples().any(|(id, _)| id.series == *series && is_noticed(fault, id.at_ms));
        if let Some(series) = (0..SERIES).find(|series| !advances(series)) {
            return Some(format!("no node takes {work} {series} over"));
        }
    }
    None
}

/// The first alert about a target that ended during a cut.
pub(super) fn resolved(history: &History, fault: &Fault) -> Option<String> {
    let mut ended =
        history.notifications.iter().filter(|sent| sent.name == SCRAPED && sent.ends_ms <= sent.received_ms);
    let sent = ended.find(|sent| OF_LINKS.contains(&fault.kind) && is_noticed(fault, sent.ends_ms))?;
    Some(format!("{} was resolved at {} during {:?}", sent.labels, time_of_day(sent.ends_ms), fault.kind))
}

fn is_noticed(fault: &Fault, at_ms: i64) -> bool {
    fault.lasts_at(at_ms) && at_ms > fault.began_ms + NOTICED_AFTER_MS
}

/// A line of `/-/ready`: `SEVERITY: NAME [on REPORTER, …] since TIME: DESCRIPTION`. A page lists the problems of all nodes.
struct Problem<'a> {
    reporters: &'a str,
    line: &'a str,
    description: &'a str,
}

impl Problem<'_> {
    fn is_reported_by(&self, node: &str) -> bool {
        self.reporters.split(", ").any(|reporter| reporter == node)
    }

    fn describes(&self, node: &str) -> bool {
        let words = self.description.split(|c: char| !c.is_alphanumeric() && c != '-' && c != '.');
        words.map(|word| word.trim_end_matches('.')).any(|word| word == node)
    }

    /// Whether it is about both ends of a link. One of them may be the reporter.
    fn names_both(&self, one: &str, other: &str) -> bool {
        [one, other].iter().all(|end| self.is_reported_by(end) || self.describes(end))
    }
}

fn problems(page: &Readiness) -> impl Iterator<Item = Problem<'_>> {
    page.text.lines().filter_map(|line| {
        let (head, description) = line.split_once(" since ")?;
        let reporters = head.split_once(" on ").map_or(page.node.as_str(), |(_, node)| node);
        Some(Problem { reporters, line, description })
    })
}

fn role_of(node: &str) -> &str {
    node.split_once('-').map_or(node, |(role, _)| role)
}
