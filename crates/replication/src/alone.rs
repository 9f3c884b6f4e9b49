//! One replica answers a read for a quorum (*Read*).
//!
//! The replica asks other members to vouch for it. Each member says how it would reply to the reader, and what its log
//! holds beyond this replica's cover. Both are later than the reader's question. Once this replica holds and has
//! applied all of that, its samples include those that the members would have sent. It then passes on their replies
//! with its own. The reader counts them like direct replies. If they are not a quorum, it asks the other replicas
//! itself.
//!
//! The replica compares lists of batches and not covers. Covers only grow with pulls, about once a second, while most
//! of the listed batches came from the writer and are here already.

use cluster::Replica as ReplicaId;

use crate::quorum::{Flags, Purpose, Replies, has_quorum};
use crate::replica::{ReadReply, Replica};
use crate::state::PositionContent;
use crate::{Entry, Payload, Position, Rules};

/// The answer of a member that vouches for another replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voucher {
    /// How the member would reply to the reader.
    pub reply: ReadReply,
    /// What its log holds after the position asked for. `None` if that part is too long for one answer, or truncated.
    pub holds: Option<Vec<PositionContent>>,
}

/// A read that one replica answers for a quorum.
#[derive(Debug)]
pub struct QuorumRead {
    entry: Entry,
    rules: Rules,
    replies: Replies,
    vouched: Vec<(ReplicaId, ReadReply)>,
    to_ask: std::vec::IntoIter<ReplicaId>,
    until: Position,
}

impl QuorumRead {
    /// A read at the generation of `entry`. The replica asks `peers` in this order, as many as it needs.
    pub fn new<P: Payload>(replica: &Replica<P>, entry: &Entry, peers: Vec<ReplicaId>, rules: Rules) -> QuorumRead {
        let own = Flags { generation: entry.newest().number, filled: replica.durable().filled };
        let replies = Replies::from([(replica.id().clone(), own)]);
        QuorumRead { entry: entry.clone(), rules, replies, vouched: Vec::new(), to_ask: peers.into_iter(), until: 0 }
    }

    /// The next member to ask. `None` if those that have vouched are a quorum, or no member is left.
    pub fn next_peer(&mut self) -> Option<ReplicaId> {
        if has_quorum(&self.entry, Purpose::Read, &self.replies, self.rules) { None } else { self.to_ask.next() }
    }

    /// Takes in a voucher. Returns false if the replica does not hold everything that the voucher names. Then the
    /// caller shows it again later, or gives up.
    pub fn on_voucher<P: Payload>(&mut self, replica: &Replica<P>, from: &ReplicaId, voucher: &Voucher) -> bool {
        // A member at a newer generation, or with too long a list, cannot vouch. The reader will ask it directly.
        let (ReadReply::Held { flags, .. }, Some(holds)) = (&voucher.reply, &voucher.holds) else { return true };
        let Some(until) = replica.holds(holds) else { return false };
        self.until = self.until.max(until);
        self.replies.insert(from.clone(), *flags);
        self.vouched.push((from.clone(), voucher.reply.clone()));
        true
    }

    /// The position up to which this replica must have applied its log when it replies ([`Replica::read`]), and the
    /// replies of the members that vouched.
    pub fn finish(self) -> (Position, Vec<(ReplicaId, ReadReply)>) {
        (self.until, self.vouched)
    }
}

#[cfg(test)]
mod tests;
