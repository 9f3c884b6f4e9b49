//! The body of the compact form: all of a batch but the ids of its floats.
//!
//! ```text
//! layout  = the plain form up to its first section · section*
//! section = difference from the previous partition uvarint · columns u8 · for each column:
//!           floats: run_count uvarint · samples minus runs uvarint · the samples per run, as in the plain form
//!           others: byte_len uvarint; the column is in the stream of other columns
//! times   = a uvarint for each entry of the timestamps of floats:
//!           0 · uvarint   the previous time, for all but this many of the column's remaining samples
//!           1 · varint    a new time, as the difference from the previous new one, or from the base timestamp
//!           2 + n         the new time number n of the batch
//! ```

use std::ops::Range;

use model::varint::{put_uvarint, put_varint, take_uvarint, take_varint, uvarint_len};
use model::{PartitionId, TenantId};

use super::streams::{self, StreamReader};
use super::values::RecentValues;
use super::{ID_BYTES, take_len};
use crate::floats::{FloatColumn, Timestamps, put_timestamp_repeats};
use crate::parse::{BatchCursor, read_header, read_tenant};
use crate::{Batch, kind};

const SAME_TIME: u64 = 0;
const NEW_TIME: u64 = 1;
const EARLIER_TIME: u64 = 2;

/// Appends the body. Returns `None` if the batch has a varint with needless bytes, which expanding would not restore.
/// No writer of ours makes one.
pub(super) fn put(batch: &Batch, out: &mut Vec<u8>) -> Option<()> {
    let header = Header::take(&mut BatchCursor(batch.bytes()))?;
    let mut encoder = Encoder { layout: header.bytes.to_vec(), newest_time: header.base, ..Encoder::default() };
    encoder.tags.reserve(batch.sample_count());
    encoder.value_bytes.reserve(2 * batch.sample_count());
    let mut others = Vec::new();
    let mut expanded_len = header.bytes.len();
    let mut previous = 0;
    for section in batch.sections() {
        put_uvarint(&mut encoder.layout, u64::from(section.partition.0 - previous));
        previous = section.partition.0;
        encoder.layout.push(section.columns);
        expanded_len += uvarint_len(section.partition.0 as usize) + 1;
        for (k, column) in section.raw_columns() {
            let len = if k == kind::FLOATS {
                encoder.floats(&FloatColumn::read(column, header.base)?)?
            } else {
                put_uvarint(&mut encoder.layout, column.len() as u64);
                others.extend_from_slice(column);
                column.len()
            };
            expanded_len += uvarint_len(len) + len;
        }
    }
    for stream in [&encoder.layout, &others, &encoder.times, &encoder.tags] {
        streams::compress(stream, out);
    }
    streams::copy(&encoder.value_bytes, out);
    (expanded_len == batch.bytes().len()).then_some(())
}

/// The plain form with zeros for the ids of floats.
pub(super) struct Expanded {
    pub(super) tenant: TenantId,
    pub(super) plain: Vec<u8>,
    /// The byte range in `plain` of each section's float ids.
    pub(super) id_columns: Vec<(PartitionId, Range<usize>)>,
}

/// Returns `None` if the body is malformed, or does not expand to `plain_len` bytes.
pub(super) fn take(c: &mut BatchCursor<'_>, streams: &StreamReader, plain_len: usize) -> Option<Expanded> {
    let streams = [streams.take(c)?, streams.take(c)?, streams.take(c)?, streams.take(c)?, streams.take(c)?];
    let [mut layout, mut others, times, tags, value_bytes] = streams.each_ref().map(|stream| BatchCursor(stream));
    let header = Header::take(&mut layout)?;
    let mut decoder = Decoder {
        layout,
        times,
        tags,
        value_bytes,
        base: header.base,
        new_times: Vec::new(),
        recent: RecentValues::default(),
        timestamps: Vec::new(),
    };
    let mut plain = Vec::with_capacity(plain_len);
    plain.extend_from_slice(header.bytes);
    let mut id_columns = Vec::new();
    let mut partition: u32 = 0;
    for _ in 0..header.section_count {
        partition = partition.checked_add(u32::try_from(take_len(&mut decoder.layout)?).ok()?)?;
        let columns = decoder.layout.u8()?;
        put_uvarint(&mut plain, u64::from(partition));
        plain.push(columns);
        for k in kind::in_section(columns) {
            if k == kind::FLOATS {
                id_columns.push((PartitionId(partition), decoder.floats(&mut plain, plain_len)?));
            } else {
                let column = others.take(take_len(&mut decoder.layout)?)?;
                put_uvarint(&mut plain, column.len() as u64);
                plain.extend_from_slice(column);
            }
        }
    }
    (plain.len() == plain_len).then_some(Expanded { tenant: header.tenant, plain, id_columns })
}

/// The plain form up to its first section.
struct Header<'a> {
    bytes: &'a [u8],
    base: i64,
    tenant: TenantId,
    section_count: usize,
}

impl<'a> Header<'a> {
    fn take(c: &mut BatchCursor<'a>) -> Option<Header<'a>> {
        let all = c.0;
        c.u8()?;
        let (_, base) = read_header(c)?;
        let tenant = read_tenant(c)?;
        let section_count = take_len(c)?;
        Some(Header { bytes: &all[..all.len() - c.0.len()], base, tenant, section_count })
    }
}

/// The length of a column of floats in the plain form. `middle_len` is that of its counts and timestamps.
fn floats_len(run_count: usize, beyond: usize, middle_len: usize) -> usize {
    uvarint_len(run_count) + uvarint_len(beyond) + ID_BYTES * run_count + middle_len + 8 * (run_count + beyond)
}

#[derive(Default)]
struct Encoder {
    layout: Vec<u8>,
    times: Vec<u8>,
    tags: Vec<u8>,
    value_bytes: Vec<u8>,
    /// Numbers the distinct timestamps of the batch. All sections repeat the timestamps of the same few scrapes.
    time_numbers: foldhash::HashMap<i64, u64>,
    newest_time: i64,
    recent: RecentValues,
}

impl Encoder {
    /// Returns the length to which the column expands.
    fn floats(&mut self, column: &FloatColumn<'_>) -> Option<usize> {
        let beyond = column.sample_count() - column.run_count();
        put_uvarint(&mut self.layout, column.run_count() as u64);
        put_uvarint(&mut self.layout, beyond as u64);
        self.layout.extend_from_slice(column.run_counts);
        self.timestamps(column)?;
        let values = column.values.as_chunks().0.iter();
        self.tags.extend(values.map(|value| self.recent.put(u64::from_le_bytes(*value), &mut self.value_bytes)));
        Some(floats_len(column.run_count(), beyond, column.run_counts.len() + column.timestamps.len()))
    }

    fn timestamps(&mut self, column: &FloatColumn<'_>) -> Option<()> {
        if column.timestamps.windows(2).any(|pair| pair[0] >= 0x80 && pair[1] == 0) {
            return None;
        }
        let mut timestamps = Timestamps::new(column.timestamps, column.base);
        let mut left = column.sample_count() as u64;
        while left > 0 {
            let previous = timestamps.at;
            let (at, more) = timestamps.take_run()?;
            left -= more + 1;
            if at == previous {
                put_uvarint(&mut self.times, SAME_TIME);
                put_uvarint(&mut self.times, left);
            } else if let Some(number) = self.time_numbers.get(&at) {
                put_uvarint(&mut self.times, EARLIER_TIME + number);
            } else {
                self.time_numbers.insert(at, self.time_numbers.len() as u64);
                put_uvarint(&mut self.times, NEW_TIME);
                put_varint(&mut self.times, at.wrapping_sub(self.newest_time));
                self.newest_time = at;
            }
        }
        Some(())
    }
}

struct Decoder<'a> {
    layout: BatchCursor<'a>,
    times: BatchCursor<'a>,
    tags: BatchCursor<'a>,
    value_bytes: BatchCursor<'a>,
    base: i64,
    new_times: Vec<i64>,
    recent: RecentValues,
    /// The timestamps of the current column, in the plain form.
    timestamps: Vec<u8>,
}

impl Decoder<'_> {
    /// Appends a column with its length. Returns the byte range of its ids in `plain`.
    fn floats(&mut self, plain: &mut Vec<u8>, plain_len: usize) -> Option<Range<usize>> {
        let run_count = take_len(&mut self.layout)?;
        let beyond = take_len(&mut self.layout)?;
        let tags = self.tags.take(run_count.checked_add(beyond)?)?;
        if plain.len() + floats_len(run_count, beyond, 0) > plain_len {
            return None;
        }
        let rest = self.layout.0;
        for _ in 0..if beyond > 0 { run_count } else { 0 } {
            take_uvarint(&mut self.layout.0)?;
        }
        let run_counts = &rest[..rest.len() - self.layout.0.len()];
        self.timestamps(tags.len() as u64)?;

        put_uvarint(plain, floats_len(run_count, beyond, run_counts.len() + self.timestamps.len()) as u64);
        put_uvarint(plain, run_count as u64);
        put_uvarint(plain, beyond as u64);
        let ids = plain.len()..plain.len() + ID_BYTES * run_count;
        plain.resize(ids.end, 0);
        plain.extend_from_slice(run_counts);
        plain.extend_from_slice(&self.timestamps);
        for tag in tags {
            plain.extend_from_slice(&self.recent.take(*tag, &mut self.value_bytes)?.to_le_bytes());
        }
        Some(ids)
    }

    fn timestamps(&mut self, mut left: u64) -> Option<()> {
        self.timestamps.clear();
        let mut previous = self.base;
        while left > 0 {
            let at = match take_uvarint(&mut self.times.0)? {
                SAME_TIME => {
                    let after = take_uvarint(&mut self.times.0).filter(|after| *after < left)?;
                    put_timestamp_repeats(&mut self.timestamps, left - after);
                    left = after;
                    continue;
                }
                NEW_TIME => {
                    let at = self.new_times.last().unwrap_or(&self.base).wrapping_add(take_varint(&mut self.times.0)?);
                    self.new_times.push(at);
                    at
                }
                earlier => *self.new_times.get(usize::try_from(earlier - EARLIER_TIME).ok()?)?,
            };
            put_varint(&mut self.timestamps, at.wrapping_sub(previous));
            previous = at;
            left -= 1;
        }
        Some(())
    }
}
