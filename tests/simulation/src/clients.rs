//! Writers and readers, and the callers behind them.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::GroupId;
use model::{DurationMs, TimeRange, TimestampMs, stale_nan};
use replication::range::{RANGE, range_of};
use replication::reader::{self, GroupReader, ReadTiming};
use replication::replica::{PushReply, ReadReply};
use replication::writer::{Effect, Limits, QuorumWriteOutcome, WriteRequestId, Writer};
use replication::{BatchKey, GroupEntry, ProtocolRules};

use crate::check::Checked;
use crate::data::{Key, Sample, SimBatch, bits_of, join_into};
use crate::message::{Endpoint, Message};
use crate::scheduler::{Simulation, Tag, event};
use crate::store::{StoreReply, StoreRequest};

/// So small that runs reach the limit.
const IN_FLIGHT_BYTES_MAX: usize = 20_000;

/// A writer process.
#[derive(Debug)]
pub(crate) struct WriterProcess {
    core: Writer<SimBatch>,
    /// Series whose definitions were acknowledged, as bits.
    known: u64,
    /// The samples of each open request.
    requests: BTreeMap<WriteRequestId, Vec<(GroupId, Sample)>>,
}

impl WriterProcess {
    pub(crate) fn new(index: u64, rules: ProtocolRules) -> WriterProcess {
        let limits = Limits { in_flight_bytes_max: IN_FLIGHT_BYTES_MAX, replica_bytes_max: 6000, ..Limits::default() };
        WriterProcess { core: Writer::new(100 + index, limits, rules), known: 0, requests: BTreeMap::new() }
    }

    pub(crate) fn learn_at_start(&mut self, entry: &GroupEntry, now: TimestampMs) {
        let effects = self.core.learn(entry, now);
        assert!(effects.is_empty(), "nothing is in flight at the start");
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.core.open_requests() == 0
    }
}

#[derive(Debug)]
struct Query {
    id: u64,
    group: GroupId,
    core: GroupReader,
    result: BTreeMap<Key, f64>,
    /// Number of acknowledgements before the query began.
    acks: u64,
}

/// A reader process. It runs one query at a time.
#[derive(Debug, Default)]
pub(crate) struct ReaderProcess {
    known: BTreeMap<GroupId, GroupEntry>,
    query: Option<Query>,
}

impl ReaderProcess {
    pub(crate) fn learn_at_start(&mut self, entry: &GroupEntry) {
        self.known.insert(entry.id(), entry.clone());
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.query.is_none()
    }
}

const TIMING: ReadTiming = ReadTiming { hedge_after: DurationMs::secs(1), give_up_after: DurationMs::hours(2) };

impl Simulation {
    /// A caller writes a few samples.
    pub(crate) fn write_some(&mut self) -> Checked {
        let w = self.random.index(self.writers.len());
        let count = 1 + self.random.below(4);
        let groups = self.entries.len();
        let one_group = self.random.permille(700).then(|| self.random.index(groups));
        let mut samples = Vec::new();
        for _ in 0..count {
            let sample = self.draw_sample();
            let group = self.group_of[usize::from(sample.key.0)];
            if one_group.is_none_or(|g| group.0 as usize == g)
                && !samples.iter().any(|(_, s): &(_, Sample)| s.key == sample.key)
            {
                samples.push((group, sample));
            }
        }
        self.submit(w, samples)
    }

    /// Mostly new timestamps within the window. Some repeat earlier ones, and some values are staleness markers.
    fn draw_sample(&mut self) -> Sample {
        let series = u8::try_from(self.random.below(u64::from(self.profile.series))).expect("few");
        let window = self.setup.identity.window;
        let back = match self.random.below(10) {
            0..=4 => self.random.between(0, 600_001),
            5..=7 => self.random.between(0, window.0 + 1),
            // By a writer whose clock is behind, or that was stopped for a while.
            8 if !self.profile.is_healthy => self.random.between(window.0, window.0 + 3 * RANGE.0 / 2 + 1),
            // About the border between two ranges.
            _ => ((self.now.0 - range_of(self.now).0) + self.random.between(-60_000, 60_001)).clamp(0, window.0),
        };
        // Rounded, so that some timestamps are equal.
        let step = if self.random.permille(300) { 600_000 } else { 15_000 };
        let at = (self.now.0 - back).div_euclid(step) * step;
        let value = if self.random.permille(60) { stale_nan() } else { self.random.below(1000) as f64 };
        Sample { key: (series, at), value }
    }

    fn submit(&mut self, w: usize, samples: Vec<(GroupId, Sample)>) -> Checked {
        if samples.is_empty() {
            return Ok(());
        }
        let request = WriteRequestId(self.new_id());
        let now = self.now;
        let forget = self.random.permille(150);
        let writing = &mut self.writers[w];
        let mut parts: BTreeMap<GroupId, Vec<Sample>> = BTreeMap::new();
        for (group, sample) in &samples {
            parts.entry(*group).or_default().push(*sample);
            self.ledger.written.entry(sample.key).or_default().push(sample.value);
        }
        if forget {
            // The real cache is limited, so a series may be new to the writer again.
            writing.known = 0;
        }
        let parts = parts.into_iter().filter_map(|(group, samples)| {
            let key = writing.core.next_key(group)?;
            Some((group, batch_of(key, samples, writing.known)))
        });
        let parts: Vec<_> = parts.collect();
        event!(self, "writer {w} submits {request:?}: {samples:?}");
        let writing = &mut self.writers[w];
        if let Ok(effects) = writing.core.submit(request, parts, now) {
            writing.requests.insert(request, samples);
            self.writer_carries_out(w, effects)?;
        }
        Ok(())
    }

    fn writer_carries_out(&mut self, w: usize, effects: Vec<Effect<SimBatch>>) -> Checked {
        let now = self.now;
        let mut left: std::collections::VecDeque<_> = effects.into();
        while let Some(effect) = left.pop_front() {
            match effect {
                Effect::Send { to, entry, batch } => {
                    self.send(Endpoint::Writer(w), Endpoint::Replica(to), Message::Push { entry, batch });
                }
                Effect::Define { to, group, batch, ids, .. } => {
                    let writing = &mut self.writers[w];
                    writing.known &= !bits_of(&ids);
                    let defines = batch.defines | bits_of(&ids);
                    self.counted.defined += 1;
                    left.extend(writing.core.on_defined(group, &to, SimBatch { defines, ..batch }, now));
                }
                Effect::Split { request, group, batch, sealed_before } => {
                    self.counted.sealed += 1;
                    let writing = &mut self.writers[w];
                    let is_open = |sample: &Sample| sample.key.1 >= sealed_before.0;
                    if let Some(samples) = writing.requests.get_mut(&request) {
                        samples.retain(|(of, s)| *of != group || is_open(s));
                    }
                    let rest: Vec<Sample> = batch.samples.iter().copied().filter(is_open).collect();
                    let key = (!rest.is_empty()).then(|| writing.core.next_key(group)).flatten();
                    let rest = key.map(|key| batch_of(key, rest, writing.known));
                    left.extend(writing.core.on_split(request, group, rest, sealed_before, now));
                }
                // Batches in flight still arrive.
                Effect::Forget { .. } => {}
                Effect::Done(request, outcome) => self.end_request(w, request, outcome)?,
            }
        }
        let bytes = self.writers[w].core.in_flight_bytes();
        // Definitions may have been added to accepted batches.
        if bytes > IN_FLIGHT_BYTES_MAX * 2 {
            Err(format!("assertion 10: {bytes} bytes in flight at writer {w}"))
        } else {
            Ok(())
        }
    }

    fn end_request(&mut self, w: usize, request: WriteRequestId, outcome: QuorumWriteOutcome) -> Checked {
        event!(self, "writer {w}: {request:?} is over: {outcome:?}");
        let writing = &mut self.writers[w];
        let Some(samples) = writing.requests.remove(&request) else { return Ok(()) };
        match outcome {
            QuorumWriteOutcome::Acked | QuorumWriteOutcome::Rejected { .. } => {
                for (group, sample) in samples {
                    let writing = &mut self.writers[w];
                    writing.known |= 1 << sample.key.0;
                    let generation = writing.core.entry(group).map(|entry| entry.newest().number);
                    let generation = generation.ok_or_else(|| format!("group {group} is unknown to its writer"))?;
                    self.acknowledged(group, sample, generation)?;
                }
                Ok(())
            }
            // Most callers retry.
            QuorumWriteOutcome::Retry(_) if !self.is_quiet && self.random.permille(500) => {
                let w = self.random.index(self.writers.len());
                self.submit(w, samples)
            }
            QuorumWriteOutcome::Retry(_) | QuorumWriteOutcome::Invalid => Ok(()),
        }
    }

    pub(crate) fn on_writer_message(&mut self, w: usize, message: Message) -> Checked {
        let now = self.now;
        let core = &mut self.writers[w].core;
        let effects = match message {
            Message::Pushed { group, seq, from, reply } => {
                if let PushReply::Need(ids) = &reply {
                    self.writers[w].known &= !bits_of(ids);
                }
                self.writers[w].core.on_reply(group, seq, &from, reply, now)
            }
            Message::Map { entry } => core.learn(&entry, now),
            other => return Err(format!("the simulation sent {other:?} to a writer")),
        };
        self.writer_carries_out(w, effects)
    }

    /// Starts a query for all samples of a group.
    pub(crate) fn read_some(&mut self) -> Checked {
        let r = self.random.index(self.readers.len());
        let groups = self.entries.len();
        let group = GroupId(u32::try_from(self.random.index(groups)).expect("few"));
        self.begin_query(r, group);
        Ok(())
    }

    fn begin_query(&mut self, r: usize, group: GroupId) {
        let id = self.new_id();
        let Some(entry) = self.readers[r].known.get(&group).cloned() else { return };
        let all = TimeRange::new(TimestampMs(0), TimestampMs::MAX);
        let mut core = GroupReader::new(entry, all, TIMING, self.now, self.setup.rules);
        let mut preferred = replication::live_members(core.entry());
        let turn = self.random.index(preferred.len());
        preferred.rotate_left(turn);
        let requests = if self.random.permille(500) { core.begin_alone(&preferred) } else { core.begin(&preferred) };
        event!(self, "reader {r} begins query {id} of group {group}");
        let query = Query { id, group, core, result: BTreeMap::new(), acks: self.ledger.acks };
        self.readers[r].query = Some(query);
        self.send_query_requests(r, id, requests);
    }

    fn send_query_requests(&mut self, r: usize, id: u64, requests: Vec<reader::ReaderRequest>) {
        let Some(query) = &self.readers[r].query else { return };
        let group = query.group;
        for request in requests {
            match request {
                reader::ReaderRequest::Replica { to, entry, alone } => {
                    self.send(Endpoint::Reader(r), Endpoint::Replica(to), Message::Read { query: id, entry, alone });
                }
                reader::ReaderRequest::Manifest { start, .. } => {
                    self.send_store_request(
                        Endpoint::Reader(r),
                        Tag::Query(id),
                        StoreRequest::ReadManifest { group, start },
                    );
                }
                reader::ReaderRequest::Index => {
                    self.send_store_request(Endpoint::Reader(r), Tag::Query(id), StoreRequest::ReadIndex { group })
                }
                reader::ReaderRequest::Block(block) => {
                    self.send_store_request(Endpoint::Reader(r), Tag::Query(id), StoreRequest::ReadBlock(block));
                }
            }
        }
    }

    pub(crate) fn on_reader_message(&mut self, r: usize, message: Message) -> Checked {
        match message {
            Message::Map { entry } => self.reader_adopts(r, &entry),
            Message::Held { query, from, reply, vouched, samples } => {
                if let ReadReply::Stale(entry) = &reply {
                    self.reader_adopts(r, entry);
                }
                let Some(open) = self.readers[r].query.as_mut().filter(|open| open.id == query) else { return Ok(()) };
                if open.core.on_reply(&from, &reply, &vouched) {
                    self.counted.served_alone += u64::from(!vouched.is_empty() && open.core.replicas_done());
                    let all: &Arc<Vec<(Key, f64)>> = &samples;
                    all.iter().for_each(|(key, value)| join_into(&mut open.result, *key, *value));
                }
            }
            Message::Stored { tag, reply } => {
                let at = usize::try_from(tag).expect("tags are indices");
                let Tag::Query(query) = self.tags[at] else { return Ok(()) };
                let Some(open) = self.readers[r].query.as_mut().filter(|open| open.id == query) else { return Ok(()) };
                match reply {
                    StoreReply::Manifest(Some(manifest)) => open.core.manifest_read(&manifest),
                    StoreReply::Block(Some(block)) => {
                        block.samples.iter().for_each(|(key, value)| join_into(&mut open.result, *key, *value));
                        open.core.block_read(block.name);
                    }
                    StoreReply::Index(index) => open.core.index_read(index),
                    _ => {}
                }
            }
            other => return Err(format!("the simulation sent {other:?} to a reader")),
        }
        self.continue_query(r)
    }

    fn reader_adopts(&mut self, r: usize, entry: &GroupEntry) {
        let reading = &mut self.readers[r];
        let held = reading.known.entry(entry.id()).or_insert_with(|| entry.clone());
        if replication::is_newer(entry, held) {
            *held = entry.clone();
        }
        let Some(open) = reading.query.as_mut().filter(|open| open.group == entry.id()) else { return };
        if let Some(requests) = open.core.learn(entry) {
            open.result.clear();
            let id = open.id;
            self.send_query_requests(r, id, requests);
        }
    }

    /// Sends the requests that are still needed, and ends the query when it is complete.
    fn continue_query(&mut self, r: usize) -> Checked {
        let Some(open) = &self.readers[r].query else { return Ok(()) };
        if !open.core.replicas_done() {
            return Ok(());
        }
        if open.core.is_done() {
            return self.end_query(r);
        }
        let id = open.id;
        let wanted = open.core.blocks_wanted();
        // Not after each reply. The reader repeats lost requests when it acts.
        if self.random.permille(400) || self.is_quiet {
            self.send_query_requests(r, id, wanted);
        }
        Ok(())
    }

    fn end_query(&mut self, r: usize) -> Checked {
        let Some(query) = self.readers[r].query.take() else { return Ok(()) };
        event!(self, "reader {r}: query {} is answered, complete", query.id);
        self.check_result(query.group, &query.result, query.acks)
    }

    /// Lets one writer and one reader act on their timers.
    pub(crate) fn client_turn(&mut self) -> Checked {
        let w = self.random.index(self.writers.len());
        let r = self.random.index(self.readers.len());
        self.writer_turn(w)?;
        self.reader_turn(r)
    }

    pub(crate) fn clients_round(&mut self) -> Checked {
        for w in 0..self.writers.len() {
            self.writer_turn(w)?;
        }
        for r in 0..self.readers.len() {
            self.reader_turn(r)?;
        }
        Ok(())
    }

    fn writer_turn(&mut self, w: usize) -> Checked {
        let effects = self.writers[w].core.tick(self.now);
        self.writer_carries_out(w, effects)
    }

    fn reader_turn(&mut self, r: usize) -> Checked {
        let now = self.now;
        let Some(open) = &mut self.readers[r].query else { return Ok(()) };
        let (mut requests, give_up) = open.core.tick(now);
        let id = open.id;
        if give_up && !self.is_quiet {
            let missing = open.core.missing(&[]);
            self.readers[r].query = None;
            let named = missing.iter().all(|m| m.range.mint < m.range.maxt);
            return if named && !missing.is_empty() {
                Ok(())
            } else {
                Err(format!("nothing named as missing: {missing:?}"))
            };
        }
        if self.is_quiet && !open.core.replicas_done() {
            requests.extend(open.core.hedge());
        }
        self.send_query_requests(r, id, requests);
        if self.is_quiet && self.readers[r].query.as_ref().is_some_and(|open| !open.core.replicas_done()) {
            // A reader does not repeat requests that were lost. Start a new query.
            let group = self.readers[r].query.as_ref().map(|open| open.group);
            if let Some(group) = group {
                self.begin_query(r, group);
            }
        }
        self.continue_query(r)
    }

    /// After the repair, a query must get a complete result.
    pub(crate) fn query_everything(&mut self, group: GroupId) -> Checked {
        let before = self.ledger.complete_results;
        self.reader_adopts(0, &self.entries[&group].clone());
        self.begin_query(0, group);
        for _ in 0..20 {
            self.round()?;
            if self.readers[0].query.is_none() && self.ledger.complete_results > before {
                return Ok(());
            }
        }
        let missing = self.readers[0].query.as_ref().map(|open| open.core.missing(&[]));
        Err(format!("the cluster is repaired, but group {group} gives no complete answer: {missing:?}"))
    }
}

fn batch_of(key: BatchKey, samples: Vec<Sample>, known: u64) -> SimBatch {
    let series = samples.iter().fold(0_u64, |bits, s| bits | 1 << s.key.0);
    SimBatch { key, samples: Arc::new(samples), defines: series & !known }
}
