//! How a node handles messages, and carries out what the protocol returns.

use std::sync::Arc;

use model::TimestampMs;
use replication::closer::{self, CloserRequest};
use replication::puller::{FetchedBodies, PullRequest, Puller};
use replication::replica::{PushReply, ReadReply, ReplicaEffects, ReplicaReply, RequestToken, SnapshotHead};
use replication::{Payload, Position, ProtocolRule, Record};

use crate::check::Checked;
use crate::data::{Head, SimBatch, bits_of};
use crate::message::{Endpoint, Envelope, Message, PendingCall, SnapshotFor};
use crate::node::{Logged, apply};
use crate::scheduler::{Simulation, Tag};
use crate::store::{Block, Samples, StoreReply, StoreRequest};

/// The time range of all queries.
pub(crate) const ALL_TIME: (TimestampMs, TimestampMs) = (TimestampMs(0), TimestampMs::MAX);

/// Maximum number of batches in one response to a pull.
const FETCHED_MAX: usize = 7;

impl Simulation {
    /// A request to a replica.
    pub(crate) fn on_request(&mut self, index: usize, from: Endpoint, message: Message) -> Checked {
        let window = self.setup.identity.window;
        let now = self.nodes[index].clock(self.now);
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        let token = RequestToken(self.calls.len() as u64);
        let (requested, effects) = match message {
            Message::Push { entry, mut batch } => {
                let state = process.replica.appended_state();
                let sealed_before = state.sealed_before;
                if !self.setup.rules.enforces(ProtocolRule::BatchesWhole) {
                    let open = batch.samples.iter().copied().filter(|s| s.key.1 >= sealed_before.0).collect();
                    batch.samples = Arc::new(open);
                }
                let unknown = batch.unknown(process.head.defined, |at| !state.discards(at));
                let sealed = batch.bounds().is_some_and(|(mint, _)| mint < sealed_before);
                let requested = PendingCall::Push { group: entry.id(), seq: batch.key.seq, sealed };
                (requested, process.replica.push(token, &entry, batch, unknown))
            }
            Message::Pull { id, puller, entry, request } => match request {
                PullRequest::List { from: position } => {
                    if process.replica.has_forgotten(position) {
                        return Err(format!("assertion 1: {puller} holds more of a log than exists, up to {position}"));
                    }
                    (PendingCall::List { id }, process.replica.list(token, &puller, &entry, position))
                }
                PullRequest::Snapshot => {
                    // A pull is served at any generation. Take the newer entry.
                    let own = &process.replica.durable().entry;
                    let at = if replication::is_newer(&entry, own) { entry } else { own.clone() };
                    let requested = PendingCall::Snapshot { id: SnapshotFor::Pull(id) };
                    (requested, process.replica.snapshot_for(token, &at))
                }
                PullRequest::Fetch { positions, define } => {
                    self.fetch(index, from, id, &positions, bits_of(&define));
                    return Ok(());
                }
            },
            Message::Fill { entry } => {
                (PendingCall::Snapshot { id: SnapshotFor::Fill }, process.replica.snapshot_for(token, &entry))
            }
            Message::Seal { attempt, entry, start } => {
                (PendingCall::Seal { attempt }, process.replica.seal(token, &entry, start, window, now))
            }
            Message::Read { query, entry, alone: true } => return self.start_quorum_read(index, from, query, entry),
            Message::Read { query, entry, alone: false } => {
                let requested = PendingCall::Read { query, vouched: Vec::new() };
                (requested, process.replica.read(token, &entry, ALL_TIME.0, ALL_TIME.1, 0))
            }
            Message::Vouch { read, entry, after } => {
                (PendingCall::Vouch { read }, process.replica.vouch(token, &entry, ALL_TIME.0, ALL_TIME.1, after))
            }
            Message::Map { entry } => {
                let effects = process.replica.adopt(&entry);
                return self.carry_out(index, effects, None);
            }
            other => return Err(format!("the simulation sent {other:?} to a replica")),
        };
        self.calls.push((from, requested));
        self.carry_out(index, effects, None)
    }

    fn fetch(&mut self, index: usize, from: Endpoint, id: u64, positions: &[Position], define: u64) {
        let node = &self.nodes[index];
        let Some(process) = &node.process else { return };
        let synced = process.replica.synced_position();
        let mut batches = Some(Vec::new());
        // As many batches as fit into one response.
        for position in positions.iter().take(FETCHED_MAX) {
            let logged = node.disk.log.iter().find(|l| l.position == *position && l.position <= synced);
            match (logged.map(|l| &l.record), &mut batches) {
                (Some(Record::Batch(batch)), Some(batches)) => {
                    let defines = batch.defines | define & process.head.defined;
                    batches.push(SimBatch { defines, ..batch.clone() });
                }
                _ => batches = None,
            }
        }
        let message = Message::Fetched { id, from: node.id.clone(), batches };
        let here = Endpoint::Process(index, node.epoch);
        self.send(here, from, message);
    }

    /// Writes records to the WAL, applies synced ones, and sends replies.
    pub(crate) fn carry_out(
        &mut self,
        index: usize,
        effects: ReplicaEffects<SimBatch>,
        content: Option<(Position, Arc<Head>)>,
    ) -> Checked {
        let ReplicaEffects { append, applied, replies } = effects;
        let changed = !applied.is_empty();
        for (position, record) in append {
            self.check_logged_once(index, &record)?;
            let content = content.as_ref().filter(|(at, _)| *at == position).map(|(_, content)| content.clone());
            let at = self.now;
            self.nodes[index].disk.log.push(Logged { position, record, content, at });
        }
        for (position, record) in applied {
            let node = &mut self.nodes[index];
            let Some(process) = &mut node.process else { return Ok(()) };
            let at = node.disk.log.partition_point(|logged| logged.position < position);
            let logged = &node.disk.log[at];
            apply(&mut process.head, &process.replica, &record, logged.content.as_deref(), &self.setup);
            self.ledger.log_grew(&node.id, logged);
            self.check_applied(index, &record)?;
        }
        if changed {
            self.check_node(index)?;
        }
        for (token, reply) in replies {
            self.send_reply(index, token, reply)?;
        }
        if changed { self.continue_quorum_reads(index) } else { Ok(()) }
    }

    fn send_reply(&mut self, index: usize, token: RequestToken, reply: ReplicaReply) -> Checked {
        let at = usize::try_from(token.0).expect("tokens are indices");
        let (to, requested) = self.calls[at].clone();
        let node = &self.nodes[index];
        let Some(process) = &node.process else { return Ok(()) };
        let from = node.id.clone();
        let message = match (reply, requested) {
            (ReplicaReply::Push(reply), PendingCall::Push { group, seq, sealed }) => {
                if let PushReply::Ok(generation) = reply {
                    if sealed {
                        return Err(format!(
                            "assertion 2: {from} acknowledges batch {seq}, which touches a sealed range"
                        ));
                    }
                    let state = process.replica.durable();
                    let newest = state.entry.newest();
                    let may = newest.number == generation && newest.position(&from).is_some() && state.filled;
                    // If a rule is left out, the run has to find the loss itself, not this shortcut.
                    if !may && self.setup.rules == replication::ProtocolRules::ALL {
                        return Err(format!("assertion 2: {from} acknowledges at {generation}, being {newest:?}"));
                    }
                }
                Message::Pushed { group, seq, from, reply }
            }
            (ReplicaReply::List(reply), PendingCall::List { id }) => Message::Listed { id, from, reply },
            (ReplicaReply::Seal(reply), PendingCall::Seal { attempt }) => Message::Sealed { attempt, from, reply },
            (ReplicaReply::Snapshot(reply), PendingCall::Snapshot { id }) => {
                let reply = reply.map(|head| (head, Arc::new(self.content(index))));
                Message::Snapshot { id, from, reply }
            }
            (ReplicaReply::Vouch(voucher), PendingCall::Vouch { read }) => Message::Voucher { read, from, voucher },
            (ReplicaReply::Read(reply), PendingCall::Read { query, vouched }) => {
                let served = matches!(reply, ReadReply::Held { .. });
                let samples =
                    if served { self.content(index).ranges.into_values().flatten().collect() } else { Vec::new() };
                Message::Held { query, from, reply, vouched, samples: Arc::new(samples) }
            }
            (reply, requested) => return Err(format!("the replica answers {requested:?} with {reply:?}")),
        };
        let here = Endpoint::Process(index, self.nodes[index].epoch);
        self.send(here, to, message);
        Ok(())
    }

    /// The samples of all ranges that are not dropped, and the definitions.
    fn content(&self, index: usize) -> Head {
        let Some(process) = &self.nodes[index].process else { return Head::default() };
        let open = |start: &i64| !process.replica.durable().is_dropped(TimestampMs(*start));
        let ranges = process.head.ranges.iter().filter(|(start, _)| open(start));
        Head { ranges: ranges.map(|(start, range)| (*start, range.clone())).collect(), defined: process.head.defined }
    }

    /// A reply to a request of this process.
    pub(crate) fn on_response(&mut self, index: usize, message: Message) -> Checked {
        let now = self.nodes[index].clock(self.now);
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        let (peer, step) = match message {
            Message::Listed { id, from, reply } => {
                let step = process.puller.listed(&mut process.replica, &from, id, reply);
                (from, step)
            }
            Message::Fetched { id, from, batches } => {
                let state = process.replica.appended_state();
                let known = process.head.defined;
                let unknown = batches
                    .iter()
                    .flatten()
                    .fold(0, |bits, batch| bits | bits_of(&batch.unknown(known, |at| !state.discards(at))));
                let unknown = crate::data::ids_of(unknown);
                self.counted.pulled += batches.as_ref().map_or(0, |batches| batches.len() as u64);
                let bodies = batches.map(|batches| FetchedBodies { batches, definitions: Vec::new() });
                let step = process.puller.fetched(&mut process.replica, &from, id, bodies, unknown);
                (from, step)
            }
            Message::Snapshot { id, from, reply } => match reply {
                Err(entry) => {
                    let effects = process.replica.adopt(&entry);
                    return self.carry_out(index, effects, None);
                }
                Ok((head, content)) => return self.on_snapshot(index, id, &from, head, &content),
            },
            Message::Sealed { attempt, from, reply } => {
                let step = process.closer.sealed(&mut process.replica, attempt, &from, reply, now);
                return self.carry_out_close(index, step);
            }
            Message::Stored { tag, reply } => return self.stored(index, tag, reply),
            Message::Voucher { read, from, voucher } => return self.on_voucher(index, read, from, voucher),
            other => return Err(format!("the simulation sent {other:?} to a process")),
        };
        if let Some((id, request)) = step.request {
            self.send_peer_request(index, peer, id, request);
        }
        self.carry_out(index, step.effects, None)
    }

    /// Copies a snapshot: first its samples in parts, then the record that it is merged. A crash may keep only some of
    /// these records.
    fn on_snapshot(
        &mut self,
        index: usize,
        id: SnapshotFor,
        from: &cluster::Replica,
        head: SnapshotHead,
        content: &Arc<Head>,
    ) -> Checked {
        let Some(process) = &self.nodes[index].process else { return Ok(()) };
        let is_pulled = matches!(id, SnapshotFor::Fill) && process.filler.has_samples(&process.replica, &head);
        self.counted.skipped_copies += u64::from(is_pulled);
        let parts_first = self.enforces(ProtocolRule::MergedAfterParts);
        if parts_first && !is_pulled {
            self.copy_parts(index, content)?;
        }
        let now = self.nodes[index].clock(self.now);
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        let (merged_at, effects) = match id {
            SnapshotFor::Fill => process.filler.on_snapshot(&mut process.replica, head, now),
            SnapshotFor::Pull(id) => {
                let step = process.puller.snapshot(&mut process.replica, from, id, head, now);
                (step.merged_at, step.effects)
            }
        };
        self.carry_out(index, effects, merged_at.map(|at| (at, content.clone())))?;
        if parts_first || is_pulled { Ok(()) } else { self.copy_parts(index, content) }
    }

    fn copy_parts(&mut self, index: usize, content: &Head) -> Checked {
        self.ledger.copied(content);
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        let effects = process.replica.copy(content.parts());
        self.carry_out(index, effects, None)
    }

    fn send_peer_request(&mut self, index: usize, peer: cluster::Replica, id: u64, request: PullRequest) {
        let node = &self.nodes[index];
        let Some(process) = &node.process else { return };
        let entry = process.replica.durable().entry.clone();
        let message = Message::Pull { id, puller: node.id.clone(), entry, request };
        let here = Endpoint::Process(index, node.epoch);
        self.send(here, Endpoint::Replica(peer), message);
    }

    pub(crate) fn pull(&mut self, index: usize, peer: cluster::Replica) {
        let Some(process) = &mut self.nodes[index].process else { return };
        let (id, request) = process.puller.start(&process.replica, &peer);
        self.send_peer_request(index, peer, id, request);
    }

    /// Pulls from one peer, chosen at random.
    pub(crate) fn pull_from_one(&mut self, index: usize) {
        let Some(process) = &self.nodes[index].process else { return };
        let mut peers = Puller::peers(&process.replica);
        peers.retain(|peer| !process.puller.is_busy(peer) || self.random.permille(150));
        if !peers.is_empty() {
            let peer = peers[self.random.index(peers.len())].clone();
            self.pull(index, peer);
        }
    }

    pub(crate) fn continue_fill(&mut self, index: usize) -> Checked {
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        let effects = process.filler.finish(&mut process.replica);
        let request = process.filler.snapshot_sources(&process.replica);
        let entry = process.replica.durable().entry.clone();
        let here = Endpoint::Process(index, self.nodes[index].epoch);
        for to in request {
            self.send(here.clone(), Endpoint::Replica(to), Message::Fill { entry: entry.clone() });
        }
        self.carry_out(index, effects, None)
    }

    pub(crate) fn continue_close(&mut self, index: usize) -> Checked {
        let now = self.nodes[index].clock(self.now);
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        let oldest = process.oldest();
        let step = process.closer.tick(&mut process.replica, oldest, now);
        self.carry_out_close(index, step)
    }

    fn carry_out_close(&mut self, index: usize, step: closer::CloserStep<SimBatch>) -> Checked {
        let closer::CloserStep { requests, attempt, effects } = step;
        self.carry_out(index, effects, None)?;
        for request in requests {
            let here = Endpoint::Process(index, self.nodes[index].epoch);
            let Some(process) = &self.nodes[index].process else { return Ok(()) };
            let group = process.replica.durable().entry.id();
            match request {
                CloserRequest::ReadManifest { start } => {
                    self.send_store_request(here, Tag::Manifest(attempt), StoreRequest::ReadManifest { group, start })
                }
                CloserRequest::Seal { to, entry, start } => {
                    self.send(here, Endpoint::Replica(to), Message::Seal { attempt, entry, start });
                }
                CloserRequest::Pull { from } => {
                    if !process.puller.is_busy(&from) {
                        self.pull(index, from);
                    }
                }
                CloserRequest::Cut { start } => {
                    let blocks = self.cut(index, start);
                    self.send_store_request(here, Tag::Upload(attempt), StoreRequest::Upload(blocks));
                }
                CloserRequest::Create(manifest) => {
                    self.send_store_request(here, Tag::Create(attempt), StoreRequest::Create(manifest))
                }
                CloserRequest::FindMetas(blocks) => {
                    self.send_store_request(here, Tag::Metas(attempt), StoreRequest::FindMetas(blocks))
                }
                CloserRequest::Delete(blocks) => {
                    self.send_store_request(here, Tag::Delete, StoreRequest::Delete(blocks))
                }
            }
        }
        Ok(())
    }

    fn cut(&mut self, index: usize, start: TimestampMs) -> Vec<Block> {
        let Some(process) = &self.nodes[index].process else { return Vec::new() };
        let group = process.replica.durable().entry.id();
        let mut tenants = [Samples::new(), Samples::new()];
        for (key, value) in process.head.ranges.get(&start.0).into_iter().flatten() {
            tenants[usize::from(key.0 % 2)].insert(*key, *value);
        }
        let mut blocks = Vec::new();
        for (tenant, samples) in (0..).zip(tenants) {
            if !samples.is_empty() {
                self.blocks_named += 1;
                blocks.push(Block {
                    name: self.blocks_named,
                    group,
                    start: start.0,
                    tenant,
                    samples: Arc::new(samples),
                });
            }
        }
        blocks
    }

    fn stored(&mut self, index: usize, tag: u64, reply: StoreReply) -> Checked {
        let now = self.nodes[index].clock(self.now);
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        let closer = &mut process.closer;
        let replica = &mut process.replica;
        let at = usize::try_from(tag).expect("tags are indices");
        let step = match (self.tags[at], reply) {
            (Tag::Manifest(attempt), StoreReply::Manifest(there)) => closer.manifest_read(replica, attempt, there, now),
            (Tag::Upload(attempt), StoreReply::Uploaded(blocks)) => {
                closer.cut(replica, attempt, blocks, Vec::new(), now)
            }
            (Tag::Create(attempt), StoreReply::Created(there)) => closer.created(replica, attempt, there, now),
            (Tag::Metas(attempt), StoreReply::Metas { all }) => closer.metas_found(replica, attempt, all, now),
            (Tag::Delete, StoreReply::Deleted) => return Ok(()),
            (tag, reply) => return Err(format!("the store answers {tag:?} with {reply:?}")),
        };
        self.carry_out_close(index, step)
    }

    /// Frees ranges that were dropped long enough ago, and the definitions of series without samples.
    pub(crate) fn free(&mut self, index: usize) -> Checked {
        let now = self.nodes[index].clock(self.now);
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        let held: Vec<TimestampMs> = process.head.starts().collect();
        let all = process.closer.free(&mut process.replica, held, now);
        for effects in all {
            self.carry_out(index, effects, None)?;
        }
        if let Some(process) = &mut self.nodes[index].process {
            // Batches that are in the WAL and not applied yet rely on known series.
            if process.replica.appended_position() == process.replica.synced_position() {
                process.head.collect();
            }
        }
        Ok(())
    }

    /// Syncs the WAL up to a position.
    pub(crate) fn sync(&mut self, index: usize, to: Position) -> Checked {
        let node = &mut self.nodes[index];
        let Some(process) = &mut node.process else { return Ok(()) };
        node.disk.synced = node.disk.synced.max(to);
        let effects = process.replica.synced(to);
        self.carry_out(index, effects, None)
    }

    /// Writes a snapshot and truncates the WAL as far as allowed.
    pub(crate) fn snapshot(&mut self, index: usize) -> Checked {
        let retention = replication::range::RANK_DELAY;
        let node = &mut self.nodes[index];
        let Some(process) = &mut node.process else { return Ok(()) };
        node.disk.snapshots.push((process.replica.base(), process.head.clone()));
        if node.disk.snapshots.len() > 2 {
            node.disk.snapshots.remove(0);
        }
        let older = if node.disk.snapshots.len() == 2 { node.disk.snapshots[0].0.position } else { 0 };
        let old = |logged: &&Logged| logged.at + retention <= self.now;
        let expired = node.disk.log.iter().take_while(old).last().map_or(0, |logged| logged.position);
        let to = process.replica.truncatable(older, expired);
        self.check_truncation(index, to, expired)?;
        let node = &mut self.nodes[index];
        if let Some(process) = &mut node.process {
            process.replica.truncated(to);
            node.disk.floor = to;
            node.disk.log.retain(|logged| logged.position > to);
        }
        Ok(())
    }

    pub(crate) fn deliver_to_node(&mut self, index: usize, envelope: Envelope) -> Checked {
        if !self.nodes[index].up {
            return Ok(());
        }
        match envelope.to {
            Endpoint::Process(_, epoch) if epoch != self.nodes[index].epoch => Ok(()),
            Endpoint::Process(..) => self.on_response(index, envelope.message),
            _ => self.on_request(index, envelope.from, envelope.message),
        }
    }
}
