//! The reader: decides when the result of a query to a group is complete (*Read*).
//!
//! A reader handles one query to one group. It first needs a quorum of replicas, and hedges to further replicas if they
//! are slow. Then it needs the blocks that replace the ranges which the replicas have dropped. The caller fetches and
//! merges the samples; the result is the union of everything received, complete or not.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{Group, GroupId, Replica as ReplicaId};
use model::{DurationMs, TimeRange, TimestampMs};

use crate::entry::{adopt, is_newer, live_members};
use crate::manifest::BlockName;
use crate::quorum::{QuorumPurpose, QuorumReplies, has_quorum};
use crate::range::span_of;
use crate::replica::ReadReply;
use crate::state::ManifestName;
use crate::{GroupEntry, ProtocolRule, ProtocolRules};

#[derive(Clone, Copy, Debug)]
pub struct ReadTiming {
    /// The reader queries the remaining replicas after this time.
    pub hedge_after: DurationMs,
    /// The caller returns the result after this time, complete or not.
    pub give_up_after: DurationMs,
}

/// A request that the caller has to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReaderRequest {
    /// Read the samples that a replica holds.
    Replica {
        to: ReplicaId,
        /// The group at the generation of this request.
        entry: GroupEntry,
        /// Whether the replica should respond on behalf of a quorum if it can ([`crate::alone`]).
        alone: bool,
    },
    /// Read which blocks a manifest lists.
    Manifest { start: TimestampMs, name: ManifestName },
    /// Read the samples of a block.
    Block(BlockName),
    /// Read the list of older blocks.
    Index,
}

/// A reason why the result is not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingRange {
    pub group: GroupId,
    /// The time range in which samples may be missing.
    pub range: TimeRange,
    pub cause: MissingCause,
}

/// Why samples may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingCause {
    /// No quorum of replicas replied.
    Replicas,
    /// The manifest was not read.
    Manifest,
    /// The block was not read, or is quarantined.
    Block(BlockName),
    /// The list of older blocks was not read, or is too old.
    Index,
    /// Acknowledged samples were lost, or could not be written to a block.
    Hole,
}

/// The list of blocks for ranges older than the watermark.
#[derive(Clone, Debug, Default)]
pub struct GroupBlockIndex {
    /// Blocks of this group within the time range of the query, with the start of the range that they hold.
    pub blocks: Vec<(TimestampMs, BlockName)>,
    /// Whether the list is recent enough to contain everything that was dropped before the watermark.
    pub is_young: bool,
}

/// Tracks one query to one group.
///
/// The caller creates a reader for each query and sends the requests from [`GroupReader::begin`] or
/// [`GroupReader::begin_alone`]. The reader first collects replies until they form a quorum. In this phase
/// [`GroupReader::tick`] hedges to the remaining replicas, and a newer generation restarts the query. Then
/// [`GroupReader::blocks_wanted`] returns the manifests and blocks to read for dropped ranges. The query ends when
/// [`GroupReader::is_done`] is true or `give_up_after` has passed; [`GroupReader::missing`] then lists what the result
/// may lack.
#[derive(Debug)]
pub struct GroupReader {
    rules: ProtocolRules,
    timing: ReadTiming,
    entry: GroupEntry,
    range: TimeRange,
    /// Start of the query. A complete result contains everything that was acknowledged before.
    began: TimestampMs,
    queried: BTreeSet<ReplicaId>,
    hedged: bool,
    /// Whether the query began with one replica that responds on behalf of a quorum.
    alone: bool,
    replies: QuorumReplies,
    named: BTreeMap<TimestampMs, ManifestName>,
    watermark: TimestampMs,
    /// Read manifests, by start of their range.
    manifests: BTreeMap<TimestampMs, Option<Vec<BlockName>>>,
    blocks: BTreeMap<BlockName, (TimestampMs, bool)>,
    holes: Vec<TimeRange>,
    index: Option<GroupBlockIndex>,
    replicas_done: bool,
}

impl GroupReader {
    /// A query that starts at `now`. [`GroupReader::begin`] returns the first requests.
    pub fn new(
        entry: GroupEntry,
        range: TimeRange,
        timing: ReadTiming,
        now: TimestampMs,
        rules: ProtocolRules,
    ) -> GroupReader {
        GroupReader {
            rules,
            timing,
            entry,
            range,
            began: now,
            queried: BTreeSet::new(),
            hedged: false,
            alone: false,
            replies: QuorumReplies::new(),
            named: BTreeMap::new(),
            watermark: TimestampMs::MIN,
            manifests: BTreeMap::new(),
            blocks: BTreeMap::new(),
            holes: Vec::new(),
            index: None,
            replicas_done: false,
        }
    }

    /// The newest entry of the group that this query knows.
    pub fn entry(&self) -> &GroupEntry {
        &self.entry
    }

    /// The first requests: to as many replicas as can form a quorum, `preferred` ones first, the others in the order of
    /// the map.
    pub fn begin(&mut self, preferred: &[ReplicaId]) -> Vec<ReaderRequest> {
        let mut order = live_members(&self.entry);
        order.sort_by_key(|id| preferred.iter().position(|p| p == id).unwrap_or(preferred.len()));
        let mut expected = QuorumReplies::new();
        let mut requests = Vec::new();
        for to in order {
            if self.expects_quorum(&expected) {
                break;
            }
            let generation = self.entry.newest().number;
            expected.insert(
                to.clone(),
                crate::quorum::ReplicaFlags { generation, filled: filled_by_map(&self.entry, &to) },
            );
            requests.push(self.request(to, false));
        }
        requests
    }

    /// Returns the first request if one replica should respond on behalf of a quorum. It goes to the first live member
    /// in `preferred`.
    pub fn begin_alone(&mut self, preferred: &[ReplicaId]) -> Vec<ReaderRequest> {
        self.alone = true;
        let live = live_members(&self.entry);
        let first = preferred.iter().find(|id| live.contains(id)).or(live.first()).cloned();
        first.into_iter().map(|to| self.request(to, true)).collect()
    }

    /// Returns requests to all replicas that were not queried yet.
    pub fn hedge(&mut self) -> Vec<ReaderRequest> {
        self.hedged = true;
        let others = live_members(&self.entry).into_iter().filter(|to| !self.queried.contains(to));
        others.collect::<Vec<_>>().into_iter().map(|to| self.request(to, false)).collect()
    }

    fn request(&mut self, to: ReplicaId, alone: bool) -> ReaderRequest {
        self.queried.insert(to.clone());
        ReaderRequest::Replica { to, entry: self.entry.clone(), alone }
    }

    fn expects_quorum(&self, replies: &QuorumReplies) -> bool {
        if !self.rules.enforces(ProtocolRule::ReadsAskAQuorum) {
            return replies.values().any(|flags| flags.filled);
        }
        has_quorum(&self.entry, QuorumPurpose::Read, replies, self.rules)
    }

    /// Adopts an entry from another source. If only more members are filled, the query continues. At a new generation
    /// the query starts again: the caller discards the samples received so far and sends the requests returned.
    pub fn learn(&mut self, entry: &GroupEntry) -> Option<Vec<ReaderRequest>> {
        if !is_newer(entry, &self.entry) || self.replicas_done {
            return None;
        }
        if !adopt(&mut self.entry, entry) {
            self.check_replicas();
            return None;
        }
        self.queried.clear();
        self.replies.clear();
        self.named.clear();
        self.watermark = TimestampMs::MIN;
        Some(match (self.hedged, self.alone) {
            (true, _) => self.hedge(),
            (false, true) => self.begin_alone(&[]),
            (false, false) => self.begin(&[]),
        })
    }

    /// Handles the reply of a replica, and the vouched replies that it forwards. Returns whether the replica's samples
    /// belong to the result.
    pub fn on_reply(&mut self, from: &ReplicaId, reply: &ReadReply, vouched: &[(ReplicaId, ReadReply)]) -> bool {
        if self.replicas_done || !self.queried.contains(from) || !self.count(from, reply) {
            return false;
        }
        for (member, reply) in vouched {
            self.count(member, reply);
        }
        self.check_replicas();
        true
    }

    /// Returns whether the reply counts.
    fn count(&mut self, from: &ReplicaId, reply: &ReadReply) -> bool {
        let ReadReply::Held { flags, dropped, watermark } = reply else { return false };
        let generation = self.entry.newest().number;
        if !self.rules.allows(ProtocolRule::OlderGenerationsRefused, flags.generation == generation) {
            return false;
        }
        let flags = crate::quorum::ReplicaFlags { generation, ..*flags };
        self.replies.insert(from.clone(), flags);
        self.watermark = self.watermark.max(*watermark);
        for (start, name) in dropped {
            self.named.insert(*start, name.clone());
        }
        true
    }

    fn check_replicas(&mut self) {
        self.replicas_done |= self.expects_quorum(&self.replies);
    }

    /// Whether a quorum of replicas has replied. Next come the ranges that they have dropped
    /// ([`GroupReader::blocks_wanted`]).
    pub fn replicas_done(&self) -> bool {
        self.replicas_done
    }

    /// Records that the list of older blocks has all samples before `before`, as a watermark does.
    pub fn raise_watermark(&mut self, before: TimestampMs) {
        self.watermark = self.watermark.max(before);
    }

    /// Returns the outstanding requests for manifests, blocks and the list of older blocks. The caller repeats each
    /// request until it has a response.
    pub fn blocks_wanted(&self) -> Vec<ReaderRequest> {
        let manifests = self.named.iter().filter(|(start, _)| self.manifests.get(*start).is_none_or(Option::is_none));
        let mut requests: Vec<ReaderRequest> =
            manifests.map(|(start, name)| ReaderRequest::Manifest { start: *start, name: name.clone() }).collect();
        requests.extend(
            self.blocks.iter().filter(|(_, (_, responded))| !responded).map(|(block, _)| ReaderRequest::Block(*block)),
        );
        if self.lacks_index() {
            requests.push(ReaderRequest::Index);
        }
        requests
    }

    fn lacks_index(&self) -> bool {
        self.range.mint < self.watermark && !self.index.as_ref().is_some_and(|index| index.is_young)
    }

    /// Records that the manifest of a range was read.
    pub fn manifest_read(&mut self, manifest: &crate::manifest::Manifest) {
        self.on_manifest(manifest.start, &manifest.blocks, !manifest.holes.is_empty());
    }

    /// Like [`GroupReader::manifest_read`], without the manifest itself. `blocks` are the blocks that this query needs.
    /// `is_hole` is whether some data that the query selects could not be written.
    pub fn on_manifest(&mut self, start: TimestampMs, blocks: &[BlockName], is_hole: bool) {
        if !self.named.contains_key(&start) {
            return;
        }
        for block in blocks {
            self.blocks.entry(*block).or_insert((start, false));
        }
        if is_hole {
            self.holes.push(span_of(start));
        }
        self.manifests.insert(start, Some(blocks.to_vec()));
    }

    /// The time range that a block covers, limited to that of the query. `None` if the query does not need the block.
    pub fn span_of_block(&self, block: BlockName) -> Option<TimeRange> {
        self.blocks.get(&block).map(|(start, _)| within(span_of(*start), self.range))
    }

    /// Records that a store served this block, or a block that lists it in `sources`.
    pub fn block_read(&mut self, block: BlockName) {
        if let Some((_, responded)) = self.blocks.get_mut(&block) {
            *responded = true;
        }
    }

    pub fn index_read(&mut self, index: GroupBlockIndex) {
        for (start, block) in &index.blocks {
            // Without a quorum, no replica may have named the manifest.
            if *start < self.watermark || !self.replicas_done {
                self.blocks.entry(*block).or_insert((*start, false));
            }
        }
        self.index = Some(index);
    }

    /// Whether the result is complete, so that waiting longer adds nothing.
    pub fn is_done(&self) -> bool {
        self.replicas_done && self.missing(&[]).is_empty()
    }

    /// Requests that are due at `now`, and whether it is time to give up.
    pub fn tick(&mut self, now: TimestampMs) -> (Vec<ReaderRequest>, bool) {
        let give_up = now >= self.began + self.timing.give_up_after;
        let hedge = !self.hedged && !self.replicas_done && now >= self.began + self.timing.hedge_after;
        (if hedge { self.hedge() } else { Vec::new() }, give_up)
    }

    /// Lists what the result may lack. Empty if the result is complete. `holes` are the recorded holes of this group,
    /// quarantined blocks included.
    pub fn missing(&self, holes: &[TimeRange]) -> Vec<MissingRange> {
        let group = self.entry.id();
        let part =
            |range: TimeRange, cause: MissingCause| MissingRange { group, range: within(range, self.range), cause };
        let mut missing = Vec::new();
        if !self.replicas_done && self.watermark < self.range.maxt {
            missing.push(part(TimeRange::new(self.watermark, self.range.maxt), MissingCause::Replicas));
        }
        for start in self.named.keys() {
            if self.manifests.get(start).is_none_or(Option::is_none) {
                missing.push(part(span_of(*start), MissingCause::Manifest));
            }
        }
        for (block, (start, responded)) in &self.blocks {
            if !responded {
                missing.push(part(span_of(*start), MissingCause::Block(*block)));
            }
        }
        if self.lacks_index() {
            missing.push(part(TimeRange::new(self.range.mint, self.watermark), MissingCause::Index));
        }
        let holes = holes.iter().chain(&self.holes).filter(|hole| hole.overlaps(&self.range));
        missing.extend(holes.map(|hole| part(*hole, MissingCause::Hole)));
        missing
    }
}

fn within(range: TimeRange, query: TimeRange) -> TimeRange {
    TimeRange::new(range.mint.max(query.mint), range.maxt.min(query.maxt))
}

fn filled_by_map(group: &Group, replica: &ReplicaId) -> bool {
    // The newest generation that has the replica decides.
    let newest = group.generations().iter().rev().find_map(|g| g.position(replica).map(|place| &g.members[place]));
    newest.is_some_and(|member| member.filled)
}

#[cfg(test)]
mod tests;
