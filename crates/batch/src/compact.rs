//! The compact form of a batch. It expands to exactly the bytes of the plain form.
//!
//! ```text
//! compact = version u8 (3) · length of the plain form uvarint · its XXH3 u128 · body · ids
//! body    = five streams: layout · other columns · times · tags of values · bytes of values          (`body.rs`)
//! ids     = key_bytes u8 · three streams: gaps · full ids · keys
//! stream  = length uvarint · compressed length uvarint (0: not compressed) · bytes, or a frame of zstd
//! ```
//!
//! Each run of floats has a full id or a key. `gaps` has a uvarint for each full id: the number of keys since the last
//! one. A key is the lowest `key_bytes` bytes of the id. If `key_bytes` is 0, it is a number, as a varint of the
//! difference from the previous one.
//!
//! The reader turns keys into ids by any means, and may be wrong. Only a result with the checksum becomes a batch.

mod body;
mod streams;
mod values;

use std::ops::Range;

use bytes::Bytes;
use model::varint::{put_uvarint, put_varint, take_uvarint, take_varint};
use model::{PartitionId, SeriesId, TenantId};
use xxhash_rust::xxh3::xxh3_128;

use crate::parse::BatchCursor;
use crate::{BATCH_BYTES_MAX, Batch, ParseError, SectionColumn};
use streams::StreamReader;

const VERSION: u8 = 3;
const ID_BYTES: usize = 16;
/// The value of `key_bytes` which means that keys are numbers, not shortened ids.
const NUMBERS: usize = 0;

/// The number of bytes of each series id that a message contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShortIdBytes(usize);

impl ShortIdBytes {
    /// The shortest length by which a [`SeriesIndex`] finds series.
    pub const MIN: ShortIdBytes = ShortIdBytes(3);
    /// Full ids, which the receiver reads without an index.
    pub const FULL: ShortIdBytes = ShortIdBytes(ID_BYTES);

    /// Clamps `bytes` to the valid lengths.
    pub const fn new(bytes: usize) -> ShortIdBytes {
        let bytes = if bytes > ID_BYTES { ID_BYTES } else { bytes };
        if bytes < ShortIdBytes::MIN.0 { ShortIdBytes::MIN } else { ShortIdBytes(bytes) }
    }

    pub const fn get(self) -> usize {
        self.0
    }

    /// The lowest bytes of the id.
    #[inline]
    pub fn shorten(self, id: SeriesId) -> SeriesId {
        SeriesId(id.0 & (u128::MAX >> (8 * (ID_BYTES - self.0))))
    }
}

/// The series that the receiver of a message knows.
pub trait SeriesIndex: Send + Sync {
    /// Replaces each short id with the id of the series that it probably stands for. Unknown ones may stay.
    fn complete(&self, tenant: &TenantId, partition: PartitionId, bytes: ShortIdBytes, ids: &mut [SeriesId]);
}

/// The series that earlier batches of a message define.
#[derive(Debug, Default)]
pub struct DefinedSeries(foldhash::HashSet<SeriesId>);

impl Batch {
    /// The series of all runs of floats, in order.
    pub fn float_ids(&self) -> Vec<SeriesId> {
        let mut ids = Vec::new();
        for column in self.sections().flat_map(|section| section.columns()) {
            if let SectionColumn::Floats(floats) = column {
                ids.extend(floats.ids());
            }
        }
        ids
    }

    /// Encodes the batch for another node: in the compact form, unless the plain one is shorter. The receiver cannot
    /// know the series that this batch or one in `defined` defines, so they keep their full ids.
    pub fn to_message(&self, bytes: ShortIdBytes, defined: &mut DefinedSeries) -> Bytes {
        for section in self.sections().filter(|section| section.has_definitions()) {
            if let Some(SectionColumn::Definitions(definitions)) = section.columns().next() {
                defined.0.extend(definitions.map(|definition| definition.id));
            }
        }
        let ids = self.float_ids();
        let mut keys = Vec::with_capacity(ids.len() * bytes.0 + ID_BYTES);
        let mut full = FullIds::default();
        for id in ids {
            if defined.0.contains(&id) {
                full.push(id);
            } else {
                full.gap += 1;
                // A copy of constant length compiles without a call to `memcpy`.
                keys.extend_from_slice(&id.0.to_le_bytes());
                keys.truncate(keys.len() - (ID_BYTES - bytes.0));
            }
        }
        self.to_compact(bytes.0, &full, &keys).map_or_else(|| self.bytes().clone(), Bytes::from)
    }

    /// Encodes the batch with numbers in the place of ids. `series` has each of [`Batch::float_ids`] with its number,
    /// if it has one. Returns `None` if the plain form is shorter.
    pub fn to_numbered(&self, series: impl Iterator<Item = (SeriesId, Option<u32>)>) -> Option<Vec<u8>> {
        let mut keys = Vec::with_capacity(series.size_hint().0);
        let mut full = FullIds::default();
        let mut previous = 0;
        for (id, number) in series {
            match number.map(i64::from) {
                None => full.push(id),
                Some(number) => {
                    full.gap += 1;
                    put_varint(&mut keys, number - previous);
                    previous = number;
                }
            }
        }
        self.to_compact(NUMBERS, &full, &keys)
    }

    /// Reads a message in either form. Fails with [`ParseError::UnknownIds`] if `index` does not find the right series.
    pub fn from_message(message: Bytes, index: Option<&dyn SeriesIndex>) -> Result<Batch, ParseError> {
        if message.first() != Some(&VERSION) {
            return Batch::parse(message);
        }
        let mut compact = CompactBatch::read(&message)?;
        let bytes = ShortIdBytes::new(compact.key_bytes);
        compact.complete(|tenant, partition, ids| {
            if let Some(index) = index.filter(|_| bytes != ShortIdBytes::FULL) {
                index.complete(tenant, partition, bytes, ids);
            }
        })
    }

    /// The length of the plain form of a batch in either form, at most that of any batch. Checks nothing.
    pub fn plain_len(bytes: &[u8]) -> usize {
        let stated = bytes.strip_prefix(&[VERSION]).and_then(|mut rest| take_uvarint(&mut rest));
        stated.and_then(|len| usize::try_from(len).ok()).unwrap_or(bytes.len()).min(BATCH_BYTES_MAX)
    }

    fn to_compact(&self, key_bytes: usize, full: &FullIds, keys: &[u8]) -> Option<Vec<u8>> {
        let front = self.compact_front.get_or_init(|| {
            let mut front = vec![VERSION];
            put_uvarint(&mut front, self.bytes().len() as u64);
            front.extend_from_slice(&xxh3_128(self.bytes()).to_le_bytes());
            body::put(self, &mut front).map(|()| front.into())
        });
        let front = front.as_ref()?;
        let mut out = Vec::with_capacity(front.len() + full.gaps.len() + full.ids.len() + keys.len() + 32);
        out.extend_from_slice(front);
        out.push(u8::try_from(key_bytes).expect("at most the length of an id"));
        streams::compress(&full.gaps, &mut out);
        streams::copy(&full.ids, &mut out);
        if key_bytes == NUMBERS {
            streams::compress(keys, &mut out);
        } else {
            streams::copy(keys, &mut out);
        }
        (out.len() < self.bytes().len()).then_some(out)
    }
}

/// The ids that are written in full, because they have no key.
#[derive(Default)]
struct FullIds {
    gaps: Vec<u8>,
    ids: Vec<u8>,
    /// Number of keys since the last full id.
    gap: u64,
}

impl FullIds {
    fn push(&mut self, id: SeriesId) {
        put_uvarint(&mut self.gaps, std::mem::take(&mut self.gap));
        self.ids.extend_from_slice(&id.0.to_le_bytes());
    }
}

/// A batch that was read from the compact form, and lacks the ids for its keys.
#[derive(Debug)]
pub struct CompactBatch<'a> {
    /// The compact form up to the ids.
    front: &'a [u8],
    checksum: u128,
    tenant: TenantId,
    plain: Vec<u8>,
    key_bytes: usize,
    keys: Vec<SeriesId>,
    /// For each key, the offset of its id in `plain`.
    offsets: Vec<usize>,
    /// The keys of each section.
    sections: Vec<(PartitionId, Range<usize>)>,
}

impl<'a> CompactBatch<'a> {
    pub fn read(bytes: &'a [u8]) -> Result<CompactBatch<'a>, ParseError> {
        match bytes.first() {
            Some(version) if *version != VERSION => Err(ParseError::Version(*version)),
            _ => CompactBatch::expand(bytes).ok_or(ParseError::Malformed("compact form")),
        }
    }

    /// Completes a result of [`Batch::to_numbered`]. After [`ParseError::UnknownIds`], another table can be tried.
    pub fn complete_numbers(&mut self, mut id_of: impl FnMut(u32) -> Option<SeriesId>) -> Result<Batch, ParseError> {
        self.complete(|_, _, keys| {
            for key in keys {
                *key = u32::try_from(key.0).ok().and_then(&mut id_of).unwrap_or(*key);
            }
        })
    }

    fn complete(&mut self, mut find: impl FnMut(&TenantId, PartitionId, &mut [SeriesId])) -> Result<Batch, ParseError> {
        let mut ids = self.keys.clone();
        for (partition, keys) in &self.sections {
            find(&self.tenant, *partition, &mut ids[keys.clone()]);
        }
        for (id, offset) in ids.iter().zip(&self.offsets) {
            self.plain[*offset..][..ID_BYTES].copy_from_slice(&id.0.to_le_bytes());
        }
        if xxh3_128(&self.plain) != self.checksum {
            return Err(ParseError::UnknownIds);
        }
        self.offsets.clear();
        let batch = Batch::parse(std::mem::take(&mut self.plain).into())?;
        // Keep the compressed body, so that it is not compressed again for the WAL and the peers.
        if self.front.len() < batch.bytes().len() {
            batch.compact_front.get_or_init(|| Some(self.front.into()));
        }
        Ok(batch)
    }

    fn expand(bytes: &'a [u8]) -> Option<CompactBatch<'a>> {
        let mut c = BatchCursor(bytes.get(1..)?);
        let plain_len = take_len(&mut c).filter(|len| *len <= BATCH_BYTES_MAX)?;
        let checksum = u128::from_le_bytes(c.array()?);
        // A timestamp can take a few bytes more than in the plain form.
        let streams = StreamReader::new(2 * plain_len);
        let body::Expanded { tenant, mut plain, id_columns } = body::take(&mut c, &streams, plain_len)?;
        let front = &bytes[..bytes.len() - c.0.len()];
        let key_bytes = Some(usize::from(c.u8()?)).filter(|bytes| *bytes <= ID_BYTES)?;
        let streams = [streams.take(&mut c)?, streams.take(&mut c)?, streams.take(&mut c)?];
        let [mut gaps, mut full_ids, mut key_stream] = streams.each_ref().map(|stream| BatchCursor(stream));

        let count = id_columns.iter().map(|(_, column)| column.len() / ID_BYTES).sum();
        let mut keys = Vec::with_capacity(count);
        let mut offsets = Vec::with_capacity(count);
        let mut sections = Vec::with_capacity(id_columns.len());
        let mut gap = take_len(&mut gaps).unwrap_or(usize::MAX);
        let mut number: i64 = 0;
        for (partition, column) in id_columns {
            let first = keys.len();
            for offset in column.step_by(ID_BYTES) {
                if gap == 0 {
                    plain[offset..][..ID_BYTES].copy_from_slice(full_ids.take(ID_BYTES)?);
                    gap = take_len(&mut gaps).unwrap_or(usize::MAX);
                    continue;
                }
                gap -= 1;
                offsets.push(offset);
                keys.push(SeriesId(if key_bytes == NUMBERS {
                    number = number.wrapping_add(take_varint(&mut key_stream.0)?);
                    u128::try_from(number).ok()?
                } else {
                    key_stream.take(key_bytes)?.iter().rev().fold(0, |key, byte| key << 8 | u128::from(*byte))
                }));
            }
            sections.push((partition, first..keys.len()));
        }
        c.0.is_empty().then_some(CompactBatch { front, checksum, tenant, plain, key_bytes, keys, offsets, sections })
    }
}

fn take_len(c: &mut BatchCursor<'_>) -> Option<usize> {
    usize::try_from(take_uvarint(&mut c.0)?).ok()
}

#[cfg(test)]
mod tests;
