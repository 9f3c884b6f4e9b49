//! Responses to peers that pull: batches from memory or from the WAL, and definitions from the head.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use batch::{BATCH_BYTES_MAX, Batch, BatchBuilder, BatchHeader};
use head::Head;
use limits::{Memory, MemoryPurpose, Reservation};
use model::{SeriesId, TenantId};
use parking_lot::Mutex;
use remote_write_sender::PeerPosition;
use replication::{Position, Record};
use role_api::{DefinitionBatches, FetchReply, FetchRequest, RpcError};
use storage::chain;
use wal::Lookup;

use crate::id_tables::{TableFiles, TableReader};
use crate::{LoggedBatches, records};

/// Maximum size of the batches and definitions in a response, so that it fits into a message between nodes with its
/// other fields.
const FETCHED_BYTES_MAX: usize = 8 << 20;
/// The part of a response that definitions may use. The rest is for batches, so that every pull makes progress.
const DEFINITIONS_BYTES_MAX: usize = 4 << 20;
/// Upper bound for the size of a definition without its labels, including its share of the batch around it.
const DEFINITION_BYTES: usize = 256;

/// Finds batches by their position in the WAL.
pub(crate) struct BatchLookup {
    /// The newest batches, oldest first.
    newest: Mutex<Newest>,
    newest_bytes_max: usize,
    /// Reads batches from the WAL. One reader at a time is enough, because the disk limits the speed.
    wal: Mutex<Lookup>,
    tables: TableFiles,
    /// The writer id in the headers of definition batches.
    writer: u64,
    seq: AtomicU64,
}

struct Newest {
    batches: VecDeque<(Position, Arc<Batch>)>,
    memory: Reservation,
}

impl BatchLookup {
    /// `writer` must be random, so that two processes never give different batches the same name.
    pub(crate) fn new(wal: Lookup, tables: TableFiles, memory: &Memory, writer: u64) -> BatchLookup {
        let newest_bytes_max = memory.plan().bytes_max(MemoryPurpose::NewestBatches);
        let memory = memory.budget(MemoryPurpose::NewestBatches).reservation();
        let newest = Mutex::new(Newest { batches: VecDeque::new(), memory });
        BatchLookup { newest, newest_bytes_max, wal: Mutex::new(wal), tables, writer, seq: AtomicU64::new(0) }
    }

    /// Caches batches that were just written to the WAL, because peers will soon fetch them. Evicts the oldest if the
    /// cache is full.
    pub(crate) fn insert<'a>(&self, batches: impl Iterator<Item = (Position, &'a Arc<Batch>)>) {
        let mut newest = self.newest.lock();
        let mut bytes = newest.memory.bytes();
        for (position, batch) in batches {
            bytes += batch.bytes().len();
            newest.batches.push_back((position, batch.clone()));
        }
        while bytes > self.newest_bytes_max {
            let Some((_, oldest)) = newest.batches.pop_front() else { break };
            bytes -= oldest.bytes().len();
        }
        newest.memory.force(bytes);
    }

    /// Evicts batches up to a position that all peers have covered.
    pub(crate) fn evict(&self, covered: Position) {
        let mut newest = self.newest.lock();
        let mut bytes = newest.memory.bytes();
        while newest.batches.front().is_some_and(|(position, _)| *position <= covered) {
            let Some((_, oldest)) = newest.batches.pop_front() else { break };
            bytes -= oldest.bytes().len();
        }
        newest.memory.force(bytes);
    }

    /// Returns the requested batches up to position `synced`, and definitions. Returns `None` if the first batch is no
    /// longer in the WAL. Blocks the thread.
    pub(crate) fn fetch(
        &self,
        head: &Head,
        fetch: &FetchRequest,
        synced: Position,
    ) -> Result<Option<FetchReply>, RpcError> {
        let definitions = self.definitions(head, fetch);
        let defined: usize = definitions.iter().map(|batch| batch.bytes().len()).sum();
        let bytes_max = FETCHED_BYTES_MAX - defined;
        let synced_count = fetch.positions.partition_point(|position| *position <= synced);
        let positions = &fetch.positions[..synced_count];
        let mut batches = self.read_cache(positions, bytes_max);
        if batches.is_empty() {
            batches = self.read_wal(positions, bytes_max).map_err(|e| RpcError(chain(&e)))?;
        }
        Ok((!batches.is_empty()).then_some(FetchReply { batches, definitions }))
    }

    /// Returns batches from the cache, up to the first one that it lacks.
    fn read_cache(&self, positions: &[Position], bytes_max: usize) -> Vec<Batch> {
        let newest = self.newest.lock();
        let mut bytes = 0;
        let mut found = Vec::new();
        for position in positions {
            let Ok(at) = newest.batches.binary_search_by_key(position, |(position, _)| *position) else { break };
            let batch = &newest.batches[at].1;
            bytes += batch.bytes().len();
            if !found.is_empty() && bytes > bytes_max {
                break;
            }
            found.push((**batch).clone());
        }
        found
    }

    /// Like [`Lookup::read_from`], but `bytes_max` limits the decoded batches.
    pub(crate) fn read_from(
        &self,
        first: Position,
        last: Position,
        bytes_max: usize,
    ) -> Result<LoggedBatches, wal::Error> {
        let read = self.wal.lock().read_from(first, last, bytes_max)?;
        let count = count_within(read.records.iter().map(|(_, payload)| &payload[..]), bytes_max);
        let next = read.records.get(count).map_or(read.next, |(position, _)| *position);
        let mut logged = LoggedBatches { next, lost_records: next.saturating_sub(first.max(1)), ..Default::default() };
        let mut tables = TableReader::new(&self.tables);
        for (position, payload) in &read.records[..count] {
            let Ok(record) = records::read(payload, &mut tables)? else { continue };
            logged.lost_records -= 1;
            if let Record::Batch(batch) | Record::Part(batch) = record {
                logged.batches.push((*position, batch));
            } else if let Record::Covered { of: peer, position: cover } = record {
                logged.covers.push((*position, PeerPosition { peer, position: cover }));
            }
        }
        Ok(logged)
    }

    /// See [`Lookup::bytes_from`].
    pub(crate) fn wal_bytes_from(&self, first: Position) -> Result<u64, wal::Error> {
        self.wal.lock().bytes_from(first)
    }

    fn read_wal(&self, positions: &[Position], bytes_max: usize) -> Result<Vec<Batch>, wal::Error> {
        let payloads = self.wal.lock().read(positions, bytes_max)?;
        let count = count_within(payloads.iter().map(|payload| &payload[..]), bytes_max);
        let mut tables = TableReader::new(&self.tables);
        let mut found = Vec::new();
        for payload in &payloads[..count] {
            // The record was a batch when it was listed, and has been corrupted since.
            let Ok(Record::Batch(batch)) = records::read(payload, &mut tables)? else { break };
            found.push(Arc::unwrap_or_clone(batch));
        }
        Ok(found)
    }

    /// Returns the requested definitions that the head has, as many as fit.
    fn definitions(&self, head: &Head, fetch: &FetchRequest) -> DefinitionBatches {
        let mut batches = Vec::new();
        let mut builders = BTreeMap::<TenantId, BatchBuilder>::new();
        let mut bytes = 0;
        for (tenant, partition, id, labels) in head.definitions(&fetch.define) {
            let more = DEFINITION_BYTES + labels.as_packed().len();
            if bytes + more > DEFINITIONS_BYTES_MAX {
                break;
            }
            bytes += more;
            let builder = builders.entry(tenant.clone()).or_default();
            if builder.byte_len_max() + more > BATCH_BYTES_MAX {
                batches.push(self.finish(builder, &tenant, fetch));
            }
            builder.define(partition, id, labels.as_packed());
        }
        batches.extend(builders.iter_mut().map(|(tenant, builder)| self.finish(builder, tenant, fetch)));
        batches
    }

    fn finish(&self, builder: &mut BatchBuilder, tenant: &TenantId, fetch: &FetchRequest) -> Batch {
        let seq = self.seq.fetch_add(1, Ordering::Relaxed) + 1;
        let header = BatchHeader { group: fetch.group.0, generation: 0, writer: self.writer, seq };
        let mut bytes = Vec::with_capacity(builder.byte_len_max());
        builder.finish(header, tenant, &mut bytes);
        Batch::parse(bytes.into()).expect("the builder makes batches")
    }
}

/// How many of the first records fit into `bytes_max` when they are decoded. The first one always does.
fn count_within<'a>(payloads: impl Iterator<Item = &'a [u8]>, bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fitting = payloads.enumerate().take_while(|(index, payload)| {
        bytes += records::plain_len(payload);
        *index == 0 || bytes <= bytes_max
    });
    fitting.count()
}

/// Maximum number of definitions in a request. The caller appends those that fit into the response to its WAL, and
/// requests the others next time.
pub(crate) const DEFINE_MAX: usize = 16_384;

/// Selects the series to request definitions for.
pub(crate) fn to_define(unknown: impl IntoIterator<Item = SeriesId>) -> Vec<SeriesId> {
    unknown.into_iter().take(DEFINE_MAX).collect()
}
