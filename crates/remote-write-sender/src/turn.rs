//! Decides which member of a group sends an entry, and translates progress between the WALs of members.
//!
//! Members append the same batches in different orders and at different positions. Covers connect the WALs: if Y's WAL
//! held all of X's up to position c when it ended at e, and Y is done with its WAL up to e, then X's WAL is done up to
//! c.
//!
//! The WAL of a new member begins with a copy of hours of samples, in which those that were sent cannot be told from
//! the backlog. A destination that needs order rejects the two together. So such a member is the last choice for
//! sending, and a drain waits rather than leave the backlog to such members.

use std::collections::{BTreeMap, VecDeque};

use cluster::Replica;
use model::TimestampMs;
use remote_write_queue::Position;
use role_api::{SendingStatus, SentProgress};

use crate::positions::{EntryId, SavedPosition, continued};

/// Maximum number of remembered covers. Beyond it every second one is forgotten, so a takeover in a long backlog sends
/// more again.
const MARKS_MAX: usize = 4096;

/// The group's decision on whether a member sends an entry, with the progress that its peers report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SendingTurn {
    pub(crate) sends: bool,
    /// Whether the WAL also gets batches from other members, out of order.
    pub(crate) has_peers: bool,
    /// See [`crate::SenderMembership::gained_at`].
    pub(crate) gained_at: Option<TimestampMs>,
    /// How far this member's WAL is done, as other members report it.
    pub(crate) reports: Vec<SendingProgress>,
    /// If this member's WAL has a copy, the copy ends here at the latest.
    pub(crate) copy_end: Position,
    /// The number of shards of another member that sends, or 0.
    pub(crate) shards: u32,
    /// How far the WALs of all members are done, as other members report it.
    pub(crate) sent: BTreeMap<Replica, Position>,
}

/// Raises the positions in `sent` to those in `more`.
pub(crate) fn merge_sent(sent: &mut BTreeMap<Replica, Position>, more: &BTreeMap<Replica, Position>) {
    for (member, position) in more {
        let known = sent.entry(member.clone()).or_default();
        *known = (*position).max(*known);
    }
}

/// Everything that arrived from `since` on and is before `next` in this member's WAL was delivered or dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SendingProgress {
    pub(crate) since: TimestampMs,
    pub(crate) next: Position,
}

impl SendingTurn {
    /// The turn of a process that has no group, and always sends.
    pub(crate) fn alone() -> SendingTurn {
        SendingTurn { sends: true, ..SendingTurn::default() }
    }

    /// Moves the position of a member that does not send.
    pub(crate) fn follow(&self, own: &mut SavedPosition) {
        merge_sent(&mut own.reported, &self.sent);
        if self.shards > 0 {
            own.shards = self.shards;
        }
        for report in &self.reports {
            // A member that got the entry later has skipped samples for which this one is responsible.
            if report.since.0 > own.since {
                continue;
            }
            // Other records can be in front of the copy.
            own.is_in_copy &= report.next <= self.copy_end.max(1);
            if report.next >= own.next {
                (own.since, own.next) = (report.since.0, report.next);
            }
        }
    }
}

/// The turn of a member for each of its entries, given the recent statuses of its peers.
///
/// The member that has the oldest obligation sends, and of those the one that is past its copy and has been steady for
/// longest. So a member that comes back, with a gap in its WAL, does not take over. `pulled` are the marks of the time
/// in which this member was a learner.
pub(crate) fn turns(own: &SendingStatus, received: &[SendingStatus], pulled: &Marks) -> Vec<(EntryId, SendingTurn)> {
    let rank = |status: &SendingStatus, entry: &SentProgress| {
        (status.steady_since.is_none(), entry.since, entry.is_in_copy, status.steady_since, status.member.clone())
    };
    let own_ids = ids(own);
    let mut turns = vec![SendingTurn { sends: !own.abstains, ..SendingTurn::default() }; own_ids.len()];
    for peer in received {
        for (at, same) in continued(&ids(peer), &own_ids).into_iter().enumerate() {
            let Some(theirs) = same.map(|same| &peer.entries[same]) else { continue };
            turns[at].sends &= peer.abstains || rank(own, &own.entries[at]) < rank(peer, theirs);
            let sent = theirs.sent.get(&own.member).copied().unwrap_or(0);
            let sent = sent.max(pulled.end_within(&theirs.sent));
            turns[at].reports.push(SendingProgress { since: theirs.since, next: sent.saturating_add(1) });
            // A member that got the entry later has skipped samples for which this one is responsible.
            if theirs.since <= own.entries[at].since {
                merge_sent(&mut turns[at].sent, &theirs.sent);
                turns[at].shards = theirs.shards.max(turns[at].shards);
            }
        }
    }
    own_ids.into_iter().zip(turns).collect()
}

/// The URL of an entry whose backlog would not survive the next loss if the learner `own` replaced `leaving` now.
///
/// A member can send the backlog if it has the oldest obligation and is past its copy. Half of the members must be able
/// to, unless the replacement does not make them fewer.
pub(crate) fn awaited_store(
    own: &SendingStatus,
    received: &[SendingStatus],
    leaving: &Replica,
    member_count: usize,
) -> Option<String> {
    let own_ids = ids(own);
    let same: Vec<_> = received.iter().map(|peer| (peer, continued(&ids(peer), &own_ids))).collect();
    let is_awaited = |(at, entry): &(usize, &SentProgress)| {
        let theirs = || same.iter().filter_map(|(peer, same)| Some((&peer.member, &peer.entries[same[*at]?])));
        let oldest = theirs().map(|(_, theirs)| theirs.since).fold(entry.since, TimestampMs::min);
        let can_send = |entry: &SentProgress| entry.since == oldest && !entry.is_in_copy;
        let (left, staying): (Vec<_>, Vec<_>) =
            theirs().filter(|(_, theirs)| can_send(theirs)).partition(|(member, _)| *member == leaving);
        // A member that restarts comes back with its WAL.
        let is_needed = !left.is_empty() || received.iter().all(|peer| peer.member != *leaving);
        is_needed && !can_send(entry) && staying.len() < member_count.div_ceil(2)
    };
    own.entries.iter().enumerate().find(is_awaited).map(|(_, entry)| entry.url.clone())
}

fn ids(status: &SendingStatus) -> Vec<EntryId> {
    status.entries.iter().map(EntryId::from_progress).collect()
}

/// Up to its position `end`, a WAL held the WALs of other members up to `covers`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WalCoverage {
    pub end: Position,
    pub covers: BTreeMap<Replica, Position>,
}

/// The coverages of this member's WAL, oldest first, as far as an entry has not passed them.
#[derive(Default)]
pub(crate) struct Marks(VecDeque<WalCoverage>);

impl Marks {
    pub(crate) fn add(&mut self, coverage: WalCoverage) {
        self.0.pop_back_if(|last| last.end == coverage.end);
        self.0.push_back(coverage);
        if self.0.len() > MARKS_MAX {
            let mut is_kept = false;
            self.0.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
        }
    }

    /// How far the WALs of the other members are done if this member's is done before `next`.
    pub(crate) fn sent(&self, next: Position) -> BTreeMap<Replica, Position> {
        let passed = self.0.partition_point(|mark| mark.end < next);
        passed.checked_sub(1).map(|last| self.0[last].covers.clone()).unwrap_or_default()
    }

    /// How far a WAL that holds only pulled batches is done, if the WALs of the other members are done up to `sent`.
    fn end_within(&self, sent: &BTreeMap<Replica, Position>) -> Position {
        let is_sent = |(member, cover): (&Replica, &Position)| sent.get(member).unwrap_or(&0) >= cover;
        let is_within = |mark: &&WalCoverage| !mark.covers.is_empty() && mark.covers.iter().all(is_sent);
        self.0.iter().rev().find(is_within).map_or(0, |mark| mark.end)
    }

    /// Forgets what [`Marks::sent`] does not need from `next` on.
    pub(crate) fn forget_before(&mut self, next: Position) {
        let passed = self.0.partition_point(|mark| mark.end < next);
        self.0.drain(..passed.saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use cluster::{Incarnation, NodeId};

    use super::*;

    fn replica(name: &str) -> Replica {
        Replica { node: NodeId::new(name).unwrap(), incarnation: Incarnation(1) }
    }

    fn status(name: &str, since: i64, steady_since: Option<i64>) -> SendingStatus {
        let url = "http://store".to_owned();
        let sent = [(replica("a"), 9)].into();
        let since = TimestampMs(since);
        SendingStatus {
            member: replica(name),
            steady_since: steady_since.map(TimestampMs),
            abstains: false,
            entries: vec![SentProgress {
                name: String::new(),
                url,
                index: 0,
                since,
                is_in_copy: false,
                sent,
                shards: 0,
            }],
        }
    }

    fn in_copy(mut status: SendingStatus) -> SendingStatus {
        status.entries[0].is_in_copy = true;
        status
    }

    #[test]
    fn a_learner_waits_if_too_few_members_could_send_the_backlog() {
        let old = |name| status(name, 5, None);
        let new = |name| in_copy(status(name, 5, None));
        let without_entry = SendingStatus { entries: Vec::new(), ..old("a") };
        for (own, received, member_count, waits) in [
            (new("d"), vec![old("a"), old("b"), old("c")], 3, false),
            (new("d"), vec![old("a"), old("b"), new("c")], 3, true),
            (new("d"), vec![old("b"), new("c")], 3, true),
            (new("d"), vec![old("a"), old("b"), status("c", 6, None)], 3, true),
            (old("d"), vec![old("a"), new("b"), new("c")], 3, false),
            (new("d"), vec![new("a"), old("b"), new("c")], 3, false),
            (new("d"), vec![without_entry, new("b"), new("c")], 3, false),
            (new("d"), vec![old("a"), old("b")], 2, false),
            (new("d"), vec![old("a")], 1, true),
        ] {
            let awaited = awaited_store(&own, &received, &replica("a"), member_count);
            assert_eq!(awaited.is_some(), waits, "{own:?} {received:?}");
        }
    }

    #[test]
    fn the_oldest_obligation_sends_and_then_the_steadiest_member() {
        let own = status("a", 5, Some(50));
        for (peer, sends) in [
            (status("b", 5, Some(60)), true),
            (status("b", 5, Some(50)), true),
            (status("b", 5, Some(40)), false),
            (status("b", 4, Some(60)), false),
            (status("b", 6, Some(40)), true),
            (status("b", 4, None), true),
            (in_copy(status("b", 5, Some(40))), true),
            (SendingStatus { abstains: true, ..status("b", 4, Some(40)) }, true),
            (SendingStatus { entries: Vec::new(), ..status("b", 4, Some(40)) }, true),
        ] {
            assert_eq!(turns(&own, std::slice::from_ref(&peer), &Marks::default())[0].1.sends, sends, "{peer:?}");
        }
    }

    #[test]
    fn only_a_member_that_began_earlier_moves_the_position() {
        for (since, next, expected) in [(4, 3, (4, 10)), (5, 3, (5, 10)), (6, 3, (5, 3)), (4, 11, (5, 11))] {
            let (id, turn) = turns(&status("a", 5, None), &[status("b", since, None)], &Marks::default()).remove(0);
            let mut own = SavedPosition::new(id, next, 5, true);
            turn.follow(&mut own);
            assert_eq!((own.since, own.next), expected, "{since} {next}");
            assert_eq!(own.is_in_copy, since > 5, "{since} {next}");
        }
    }

    #[test]
    fn a_member_takes_the_number_of_shards_from_the_sender() {
        for (shards, expected) in [(3, 3), (0, 7)] {
            let mut received = [status("b", 5, None), status("c", 5, None)];
            received[0].entries[0].shards = shards;
            let (id, turn) = turns(&status("a", 5, None), &received, &Marks::default()).remove(0);
            let mut own = SavedPosition { shards: 7, ..SavedPosition::new(id, 1, 5, false) };
            turn.follow(&mut own);
            assert_eq!(own.shards, expected);
        }
    }

    #[test]
    fn marks_never_claim_too_much_however_long_the_backlog_is() {
        let mut marks = Marks::default();
        for end in 1..=20_000 {
            marks.add(WalCoverage { end, covers: [(replica("b"), 2 * end)].into() });
        }
        assert!(marks.0.len() <= MARKS_MAX && marks.sent(1).is_empty());
        for next in [2, 777, 19_000] {
            marks.forget_before(next);
            assert!(marks.sent(next)[&replica("b")] < 2 * next, "{next}");
        }
        assert_eq!(marks.sent(20_001)[&replica("b")], 40_000);
    }

    #[test]
    fn a_member_is_in_its_copy_until_the_group_has_sent_all_of_it() {
        for (next, is_in_copy) in [(2, true), (17, true), (18, false)] {
            let id = EntryId { name: String::new(), url: "u".to_owned(), index: 0 };
            let mut own = SavedPosition::new(id, 1, 5, true);
            let reports = vec![SendingProgress { since: TimestampMs(5), next }];
            SendingTurn { reports, copy_end: 17, ..SendingTurn::default() }.follow(&mut own);
            assert_eq!((own.next, own.is_in_copy), (next, is_in_copy));
        }
    }
}
