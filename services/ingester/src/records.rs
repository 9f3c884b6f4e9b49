//! Encodes the WAL records, and the replica's state in snapshots.
//!
//! ```text
//! payload of a WAL record = 0 · batch, unchanged | kind u8 · fields                             (little-endian)
//!   16 adopted    = group
//!   17 filled     = generation u64
//!   18 covered    = replica · position u64
//!   19 sealed     = before i64
//!   20 dropped    = start i64 · manifest text · at i64
//!   21 freed      = start i64
//!      reopened   = from + 1 i64, with the same kind: no range starts there, so earlier versions ignore it
//!   22 watermark  = before i64
//!   23 merged     = replica · position u64 · count u32 · (replica · position u64)* · sealed before i64
//!                   · count u32 · (start i64 · manifest text)* · watermark i64 · at i64
//!   24 part       = batch, unchanged: samples of a snapshot that is being copied
//!   25, 26        = table of ids u64 · compact form of a batch, of a part                        (`id_tables.rs`)
//! state (version 2)       = 2 · length u32 · group · joined u64 (0: founding) · filled u8 · data position u64
//!                           · count u32 · (replica · position u64)* · sealed before i64
//!                           · count u32 · (start i64 · manifest text · since i64 · freed u8)* · watermark i64
//! group, text             = as in `cluster::codec`;   replica = node text · incarnation u64
//! ```
//!
//! Kinds 1 to 3 and version 1 of the state are from versions without replica groups. They are rejected.

use std::collections::BTreeMap;
use std::sync::Arc;

use batch::{Batch, CompactBatch, ParseError};
use bytes::Bytes;
use cluster::codec::{Decoder, Encoder};
use cluster::{DecodeError, GenerationNumber, Group, Incarnation, NodeId, Replica as ReplicaId};
use model::TimestampMs;
use replication::{Drop, ManifestName, MergedSnapshot, Position, ReplicaWalState};

use crate::id_tables::TableReader;

pub(crate) type Record = replication::Record<Arc<Batch>>;

pub(crate) const KIND_BATCH: u8 = 0;
const KINDS_BEFORE_GROUPS: std::ops::RangeInclusive<u8> = 1..=3;
const KIND_ADOPTED: u8 = 16;
const KIND_FILLED: u8 = 17;
const KIND_COVERED: u8 = 18;
const KIND_SEALED: u8 = 19;
const KIND_DROPPED: u8 = 20;
const KIND_FREED: u8 = 21;
const KIND_WATERMARK: u8 = 22;
const KIND_MERGED: u8 = 23;
const KIND_PART: u8 = 24;
const KIND_COMPACT_BATCH: u8 = 25;
const KIND_COMPACT_PART: u8 = 26;

const STATE_VERSION: u8 = 2;

/// Why a record cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record is from a version without replica groups.
    #[error("the WAL was written by an earlier version, whose data directories this version cannot read")]
    BeforeGroups,
    /// The record is from a later version.
    #[error("unknown record kind {0}")]
    Kind(u8),
    #[error("empty record")]
    Empty,
    #[error("read batch")]
    Batch(#[from] ParseError),
    #[error("read record")]
    Fields(#[from] DecodeError),
}

impl RecordError {
    /// Whether the record itself is intact, and its table of ids is not.
    pub(crate) fn has_unknown_ids(&self) -> bool {
        matches!(self, RecordError::Batch(ParseError::UnknownIds))
    }

    /// Whether another version wrote the record. Its checksum is correct, so it is not corrupt, and no file may be
    /// changed.
    pub fn is_of_another_version(&self) -> bool {
        match self {
            RecordError::BeforeGroups | RecordError::Kind(_) => true,
            RecordError::Batch(e) => matches!(e, ParseError::Version(_) | ParseError::Kind(_)),
            RecordError::Fields(e) => matches!(e, DecodeError::Version { .. }),
            RecordError::Empty => false,
        }
    }
}

/// Encodes a record in two parts, so that a batch is not copied.
pub(crate) fn encode(record: &Record) -> (Vec<u8>, Option<&Bytes>) {
    let mut e;
    match record {
        Record::Batch(batch) => return (vec![KIND_BATCH], Some(batch.bytes())),
        Record::Part(batch) => return (vec![KIND_PART], Some(batch.bytes())),
        Record::Merged(merged) => {
            e = Encoder::new(KIND_MERGED);
            put_merged(&mut e, merged);
        }
        Record::Adopted(entry) => {
            e = Encoder::new(KIND_ADOPTED);
            e.rest(&entry.encode());
        }
        Record::Filled(generation) => {
            e = Encoder::new(KIND_FILLED);
            e.u64(generation.0);
        }
        Record::Covered { of, position } => {
            e = Encoder::new(KIND_COVERED);
            put_replica(&mut e, of);
            e.u64(*position);
        }
        Record::Sealed { before } => {
            e = Encoder::new(KIND_SEALED);
            e.i64(before.0);
        }
        Record::Dropped { start, manifest, at } => {
            e = Encoder::new(KIND_DROPPED);
            e.i64(start.0);
            e.text(manifest);
            e.i64(at.0);
        }
        Record::Freed { start } => {
            e = Encoder::new(KIND_FREED);
            e.i64(start.0);
        }
        Record::Reopened { from } => {
            e = Encoder::new(KIND_FREED);
            e.i64(from.0 + 1);
        }
        Record::Watermark { before } => {
            e = Encoder::new(KIND_WATERMARK);
            e.i64(before.0);
        }
    }
    (e.finish(), None)
}

/// The bytes before the compact form of the record's batch.
pub(crate) fn compact_front(record: &Record, table: Position) -> Vec<u8> {
    let mut e = Encoder::new(if matches!(record, Record::Part(_)) { KIND_COMPACT_PART } else { KIND_COMPACT_BATCH });
    e.u64(table);
    e.finish()
}

/// The table and the compact form in a record that has them.
fn split_compact(payload: &[u8]) -> Option<(Position, &[u8])> {
    let [KIND_COMPACT_BATCH | KIND_COMPACT_PART, rest @ ..] = payload else { return None };
    let (table, compact) = rest.split_first_chunk().unwrap_or((&[0; 8], &[]));
    Some((Position::from_le_bytes(*table), compact))
}

/// The table of ids that a record names.
pub(crate) fn table_of(payload: &[u8]) -> Option<Position> {
    split_compact(payload).map(|(table, _)| table)
}

/// The length that a record has in the plain form.
pub(crate) fn plain_len(payload: &[u8]) -> usize {
    split_compact(payload).map_or(payload.len(), |(_, compact)| 1 + Batch::plain_len(compact))
}

/// Decodes a record in either form. The outer error does not mean that the record is invalid: its table cannot be
/// opened now.
pub(crate) fn read(payload: &[u8], tables: &mut TableReader<'_>) -> Result<Result<Record, RecordError>, wal::Error> {
    let Some((table, compact)) = split_compact(payload) else { return Ok(decode(payload)) };
    let batch = match CompactBatch::read(compact) {
        Ok(compact) => tables.complete(table, compact)?,
        Err(e) => Err(e),
    };
    let record = if payload[0] == KIND_COMPACT_PART { Record::Part } else { Record::Batch };
    Ok(batch.map(|batch| record(Arc::new(batch))).map_err(RecordError::Batch))
}

/// Decodes a record in the plain form. A batch is copied, because otherwise it would keep the memory of a whole segment.
pub(crate) fn decode(payload: &[u8]) -> Result<Record, RecordError> {
    let kind = *payload.first().ok_or(RecordError::Empty)?;
    if kind == KIND_BATCH {
        return Ok(Record::Batch(Arc::new(Batch::parse(payload[1..].to_vec().into())?)));
    }
    if KINDS_BEFORE_GROUPS.contains(&kind) {
        return Err(RecordError::BeforeGroups);
    }
    if kind == KIND_PART {
        return Ok(Record::Part(Arc::new(Batch::parse(payload[1..].to_vec().into())?)));
    }
    let mut d = Decoder::new(payload, "WAL record", kind)?;
    let time = |d: &mut Decoder<'_>| d.i64().map(TimestampMs);
    let record = match kind {
        KIND_ADOPTED => Record::Adopted(Arc::new(Group::decode(d.rest())?)),
        KIND_FILLED => Record::Filled(GenerationNumber(d.u64()?)),
        KIND_COVERED => Record::Covered { of: get_replica(&mut d)?, position: d.u64()? },
        KIND_SEALED => Record::Sealed { before: time(&mut d)? },
        KIND_DROPPED => Record::Dropped { start: time(&mut d)?, manifest: get_manifest(&mut d)?, at: time(&mut d)? },
        KIND_FREED => match time(&mut d)? {
            TimestampMs(at) if at.rem_euclid(crate::RANGE.0) == 1 => Record::Reopened { from: TimestampMs(at - 1) },
            start => Record::Freed { start },
        },
        KIND_WATERMARK => Record::Watermark { before: time(&mut d)? },
        KIND_MERGED => Record::Merged(get_merged(&mut d)?),
        other => return Err(RecordError::Kind(other)),
    };
    d.finish()?;
    Ok(record)
}

fn put_merged(e: &mut Encoder, merged: &MergedSnapshot) {
    let MergedSnapshot { of, position, covers, sealed_before, dropped, watermark, at } = merged;
    put_replica(e, of);
    e.u64(*position);
    put_covers(e, covers);
    e.i64(sealed_before.0);
    e.count(dropped.len());
    for (start, manifest) in dropped {
        e.i64(start.0);
        e.text(manifest);
    }
    e.i64(watermark.0);
    e.i64(at.0);
}

fn get_merged(d: &mut Decoder<'_>) -> Result<MergedSnapshot, DecodeError> {
    let of = get_replica(d)?;
    let position = d.u64()?;
    let covers = get_covers(d)?;
    let sealed_before = TimestampMs(d.i64()?);
    let mut dropped = BTreeMap::new();
    for _ in 0..d.count(10)? {
        let start = TimestampMs(d.i64()?);
        ascending(dropped.last_key_value().map(|(last, _)| last), &start)?;
        dropped.insert(start, get_manifest(d)?);
    }
    let watermark = TimestampMs(d.i64()?);
    let at = TimestampMs(d.i64()?);
    Ok(MergedSnapshot { of, position, covers, sealed_before, dropped, watermark, at })
}

fn put_covers(e: &mut Encoder, covers: &BTreeMap<ReplicaId, Position>) {
    e.count(covers.len());
    for (of, position) in covers {
        put_replica(e, of);
        e.u64(*position);
    }
}

fn get_covers(d: &mut Decoder<'_>) -> Result<BTreeMap<ReplicaId, Position>, DecodeError> {
    let mut covers = BTreeMap::new();
    for _ in 0..d.count(18)? {
        let of = get_replica(d)?;
        ascending(covers.last_key_value().map(|(last, _)| last), &of)?;
        covers.insert(of, d.u64()?);
    }
    Ok(covers)
}

/// Encodes the replica's state for a snapshot.
pub(crate) fn encode_state(state: &ReplicaWalState) -> Vec<u8> {
    let ReplicaWalState { entry, joined, filled, data_position, covers, sealed_before, dropped, watermark } = state;
    let mut e = Encoder::new(STATE_VERSION);
    e.bytes(&entry.encode());
    // Generations are numbered from 1.
    e.u64(joined.map_or(0, |generation| generation.0));
    e.bool(*filled);
    e.u64(*data_position);
    put_covers(&mut e, covers);
    e.i64(sealed_before.0);
    e.count(dropped.len());
    for (start, drop) in dropped {
        e.i64(start.0);
        e.text(&drop.manifest);
        e.i64(drop.since.0);
        e.bool(drop.freed);
    }
    e.i64(watermark.0);
    e.finish()
}

pub(crate) fn decode_state(bytes: &[u8]) -> Result<ReplicaWalState, DecodeError> {
    let mut d = Decoder::new(bytes, "state of a replica", STATE_VERSION)?;
    let entry = Arc::new(Group::decode(d.bytes()?)?);
    let joined = Some(d.u64()?).filter(|number| *number > 0).map(GenerationNumber);
    let filled = d.bool("filled")?;
    let data_position = d.u64()?;
    let covers = get_covers(&mut d)?;
    let sealed_before = TimestampMs(d.i64()?);
    let mut dropped = BTreeMap::new();
    for _ in 0..d.count(19)? {
        let start = TimestampMs(d.i64()?);
        ascending(dropped.last_key_value().map(|(last, _)| last), &start)?;
        let manifest = get_manifest(&mut d)?;
        dropped.insert(start, Drop { manifest, since: TimestampMs(d.i64()?), freed: d.bool("freed")? });
    }
    let watermark = TimestampMs(d.i64()?);
    d.finish()?;
    Ok(ReplicaWalState { entry, joined, filled, data_position, covers, sealed_before, dropped, watermark })
}

/// Checks the order of entries, so that equal states have equal bytes.
fn ascending<T: Ord>(last: Option<&T>, next: &T) -> Result<(), DecodeError> {
    match last {
        Some(last) if last >= next => Err(DecodeError::Rule { rule: "entries are in ascending order" }),
        _ => Ok(()),
    }
}

fn get_manifest(d: &mut Decoder<'_>) -> Result<ManifestName, DecodeError> {
    Ok(d.text("name of a manifest")?.into())
}

fn put_replica(e: &mut Encoder, replica: &ReplicaId) {
    e.text(replica.node.as_str());
    e.u64(replica.incarnation.0);
}

fn get_replica(d: &mut Decoder<'_>) -> Result<ReplicaId, DecodeError> {
    let node = NodeId::new(d.text("node id")?).ok_or(DecodeError::Text { field: "node id" })?;
    Ok(ReplicaId { node, incarnation: Incarnation(d.u64()?) })
}

#[cfg(test)]
mod tests {
    use batch::{BatchBuilder, BatchHeader};
    use harness::Random;
    use model::{PartitionId, SeriesId, TenantId};

    use super::*;
    use crate::config::alone;

    fn replica(name: &str, incarnation: u64) -> ReplicaId {
        ReplicaId { node: NodeId::new(name).unwrap(), incarnation: Incarnation(incarnation) }
    }

    fn batch() -> Arc<Batch> {
        let mut builder = BatchBuilder::new();
        builder.push(PartitionId(0), SeriesId(7), 5, 1.0);
        let mut bytes = Vec::new();
        builder.finish(BatchHeader { group: 0, generation: 1, writer: 2, seq: 3 }, &TenantId::anonymous(), &mut bytes);
        Arc::new(Batch::parse(bytes.into()).unwrap())
    }

    fn payload(record: &Record) -> Vec<u8> {
        let (front, rest) = encode(record);
        [&front[..], rest.map_or(&[], |bytes| &bytes[..])].concat()
    }

    fn records() -> Vec<Record> {
        vec![
            Record::Adopted(alone(&replica("a", 1))),
            Record::Batch(batch()),
            Record::Filled(GenerationNumber(3)),
            Record::Covered { of: replica("b", u64::MAX), position: 9 },
            Record::Sealed { before: TimestampMs(-7) },
            Record::Dropped {
                start: TimestampMs(7_200_000),
                manifest: "closed/c/0/7200000.json".into(),
                at: TimestampMs(1),
            },
            Record::Freed { start: TimestampMs(7_200_000) },
            Record::Reopened { from: TimestampMs(7_200_000) },
            Record::Watermark { before: TimestampMs(14_400_000) },
            Record::Part(batch()),
            Record::Merged(MergedSnapshot {
                of: replica("b", 2),
                position: 77,
                covers: [(replica("a", 1), 5), (replica("c", 1), 0)].into(),
                sealed_before: TimestampMs(7_200_000),
                dropped: [(TimestampMs(0), "closed/c/0/0.json".into())].into(),
                watermark: TimestampMs(-7_200_000),
                at: TimestampMs(9),
            }),
        ]
    }

    #[test]
    fn records_survive_encoding_and_cut_ones_are_rejected() {
        for record in records() {
            let bytes = payload(&record);
            let read = decode(&bytes).unwrap();
            assert_eq!(format!("{read:?}"), format!("{record:?}"));
            assert_eq!(payload(&read), bytes);
            for len in 0..bytes.len() {
                assert!(decode(&bytes[..len]).is_err(), "{record:?} cut at {len}");
            }
            assert!(decode(&[&bytes[..], &[0]].concat()).is_err(), "a byte too many");
        }
        assert_eq!(payload(&Record::Batch(batch()))[1..], batch().bytes()[..], "unchanged");
    }

    #[test]
    fn records_of_other_versions_are_rejected() {
        for kind in 1..=3 {
            assert_eq!(decode(&[kind, 0, 0, 0, 0, 0, 0, 0, 0]).unwrap_err(), RecordError::BeforeGroups);
        }
        assert_eq!(decode(&[99]).unwrap_err(), RecordError::Kind(99));
        let mut later = payload(&Record::Batch(batch()));
        later[1] += 1;
        let payloads = [&[1][..], &[99][..], &later[..], &[][..], &[17][..], &later[..1]];
        let are_of_another = payloads.map(|payload| decode(payload).unwrap_err().is_of_another_version());
        assert_eq!(are_of_another, [true, true, true, false, false, false]);
        let error = decode_state(&[1; 17]).unwrap_err();
        assert_eq!(error.to_string(), "state of a replica has version 1, which this binary does not read");
    }

    #[test]
    fn states_survive_encoding_and_cut_ones_are_rejected() {
        let mut state = ReplicaWalState::new(&replica("a", 1), &alone(&replica("a", 1)));
        state.joined = Some(GenerationNumber(4));
        state.data_position = 77;
        state.covers = [(replica("b", 1), 5), (replica("b", 2), 6), (replica("c", 1), 0)].into();
        state.sealed_before = TimestampMs(14_400_000);
        let drop = |freed| Drop { manifest: "closed/c/0/0.json".into(), since: TimestampMs(5), freed };
        state.dropped = [(TimestampMs(0), drop(true)), (TimestampMs(7_200_000), drop(false))].into();
        state.watermark = TimestampMs(-7_200_000);
        let bytes = encode_state(&state);
        assert_eq!(decode_state(&bytes).as_ref(), Ok(&state));
        for len in 0..bytes.len() {
            assert!(decode_state(&bytes[..len]).is_err(), "{len}");
        }
        assert!(decode_state(&[&bytes[..], &[0]].concat()).is_err());
    }

    #[test]
    fn corrupt_records_states_and_logs_never_panic() {
        let mut seeds: Vec<Vec<u8>> = records().iter().map(payload).collect();
        seeds.push(encode_state(&ReplicaWalState::new(&replica("a", 1), &alone(&replica("a", 1)))));
        let mut random = Random::new(7);
        for round in 0..6000 {
            let mut bytes = seeds[random.index(seeds.len())].clone();
            for _ in 0..=random.below(3) {
                let at = random.index(bytes.len());
                bytes[at] = random.pick(&[0, 1, 0x7f, 0xff, bytes[at] ^ 1]);
            }
            bytes.truncate(1 + random.index(bytes.len() * 2));
            crate::fuzzing::fuzz_change(&bytes);
            crate::fuzzing::fuzz_control(&bytes);
            if round % 20 == 0 {
                // A WAL with some valid records and the corrupt one.
                let mut wal = Vec::new();
                for _ in 0..random.below(6) {
                    let one = if random.one_in(4) { &bytes } else { &seeds[random.index(8)] };
                    wal.extend_from_slice(&u16::try_from(one.len()).unwrap().to_le_bytes());
                    wal.extend_from_slice(one);
                }
                crate::fuzzing::fuzz_replay(&wal);
            }
        }
    }
}
