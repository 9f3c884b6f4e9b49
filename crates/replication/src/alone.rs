//! One replica serves a read on behalf of a quorum (*Read*).
//!
//! The replica requests vouchers from other members. A voucher contains the member's reply to the reader, and lists
//! what the member's WAL holds beyond this replica's cover. Both are produced after the reader sent its request. Once
//! this replica holds and has applied everything listed, its samples include those that the members would have sent. It
//! then forwards their replies with its own. The reader counts them like direct replies. If they are not a quorum, the
//! reader queries the other replicas itself.
//!
//! The replica compares lists of batches and not covers. Covers only grow with pulls, about once a second, while most
//! of the listed batches came from the writer and are here already. The replica remembers how far it has compared each
//! peer's WAL, so that the next voucher lists only what is new. A long list comes in pages.

use std::collections::BTreeMap;

use cluster::{GenerationNumber, Replica as ReplicaId};

use crate::quorum::{QuorumPurpose, QuorumReplies, ReplicaFlags, has_quorum};
use crate::replica::{ReadReply, Replica};
use crate::state::PositionContent;
use crate::{GroupEntry, Payload, Position, ProtocolRule, ProtocolRules};

/// The response of a member that vouches for another replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voucher {
    /// How the member would reply to the reader.
    pub reply: ReadReply,
    /// The content of the member's WAL after the requested position. `None` if that part is truncated.
    pub holds: Option<Vec<PositionContent>>,
    /// `None` without a list.
    pub page: Option<VoucherExtent>,
}

/// The part of a WAL that a voucher lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoucherExtent {
    /// The list is complete up to this position.
    pub to: Position,
    /// The last durable data position of the WAL.
    pub end: Position,
}

/// How far a replica has verified that its own WAL contains each peer's WAL, at one generation. Unlike a cover, this is
/// not durable, so no peer may truncate its WAL based on it.
#[derive(Debug, Default)]
pub(crate) struct ComparedWals {
    generation: Option<GenerationNumber>,
    by_peer: BTreeMap<ReplicaId, Compared>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Compared {
    peer_position: Position,
    /// The replica has the peer's samples once it has applied its own WAL up to this position.
    own_position: Position,
}

impl ComparedWals {
    fn entry(&mut self, generation: GenerationNumber, peer: &ReplicaId) -> &mut Compared {
        if self.generation.replace(generation) != Some(generation) {
            self.by_peer.clear();
        }
        self.by_peer.entry(peer.clone()).or_default()
    }
}

/// A read that one replica serves on behalf of a quorum.
#[derive(Debug)]
pub struct QuorumRead {
    entry: GroupEntry,
    rules: ProtocolRules,
    replies: QuorumReplies,
    vouched: Vec<(ReplicaId, ReadReply)>,
    to_request: std::vec::IntoIter<ReplicaId>,
    /// The member that has more pages, and the end of its WAL at the first page. Later batches arrived after the
    /// reader's request.
    unfinished: Option<(ReplicaId, Position)>,
    until: Position,
}

impl QuorumRead {
    /// Starts a read at the generation of `entry`. The replica requests vouchers from `peers` in this order, until it
    /// has a quorum.
    pub fn new<P: Payload>(
        replica: &Replica<P>,
        entry: &GroupEntry,
        peers: Vec<ReplicaId>,
        rules: ProtocolRules,
    ) -> QuorumRead {
        let own = ReplicaFlags { generation: entry.newest().number, filled: replica.durable().filled };
        let replies = QuorumReplies::from([(replica.id().clone(), own)]);
        QuorumRead {
            entry: entry.clone(),
            rules,
            replies,
            vouched: Vec::new(),
            to_request: peers.into_iter(),
            unfinished: None,
            until: 0,
        }
    }

    /// The next member to request a voucher from. `None` if the members that have vouched are a quorum, or no member is
    /// left.
    pub fn next_peer(&mut self) -> Option<ReplicaId> {
        if has_quorum(&self.entry, QuorumPurpose::Read, &self.replies, self.rules) {
            None
        } else {
            self.to_request.next()
        }
    }

    /// The member whose voucher has another page to request. The caller may give up on this member and continue with
    /// [`QuorumRead::next_peer`].
    pub fn unfinished_peer(&self) -> Option<&ReplicaId> {
        self.unfinished.as_ref().map(|(peer, _)| peer)
    }

    /// Returns the position after which `peer` has to list its WAL.
    pub fn begin_request<P: Payload>(&mut self, replica: &mut Replica<P>, peer: &ReplicaId) -> Position {
        let compared = *replica.compared.entry(self.entry.newest().number, peer);
        self.until = self.until.max(compared.own_position);
        compared.peer_position.max(replica.cover_of(peer))
    }

    /// Processes a voucher. Returns false if the replica does not hold everything that the voucher lists. The caller
    /// then retries with the same voucher later, or gives up.
    pub fn on_voucher<P: Payload>(&mut self, replica: &mut Replica<P>, from: &ReplicaId, voucher: &Voucher) -> bool {
        // A member at a newer generation, or without a list, cannot vouch. The reader will query it directly.
        let (ReadReply::Held { flags, .. }, Some(holds)) = (&voucher.reply, &voucher.holds) else {
            self.unfinished = None;
            return true;
        };
        let Some(until) = replica.holds(holds) else { return false };
        self.until = self.until.max(until);
        let unfinished = self.unfinished.take().filter(|(peer, _)| peer == from);
        if let Some(page) = voucher.page {
            let compared = replica.compared.entry(self.entry.newest().number, from);
            if compared.peer_position < page.to {
                *compared = Compared { peer_position: page.to, own_position: self.until };
            }
            let end = unfinished.map_or(page.end, |(_, end)| end);
            if page.to < end && self.rules.enforces(ProtocolRule::VouchedToTheEnd) {
                self.unfinished = Some((from.clone(), end));
                return true;
            }
        }
        self.replies.insert(from.clone(), *flags);
        self.vouched.push((from.clone(), voucher.reply.clone()));
        true
    }

    /// Returns the position up to which this replica must have applied its WAL when it replies ([`Replica::read`]), and
    /// the replies of the members that vouched.
    pub fn finish(self) -> (Position, Vec<(ReplicaId, ReadReply)>) {
        (self.until, self.vouched)
    }
}

#[cfg(test)]
mod tests;
