//! Parquet's levels, which say where a list begins and which of its elements are NULL. They are runs in the encoding
//! `RLE`: twice the length as a varint, and the level in a byte.

use model::varint::put_uvarint;

use crate::cursor::Cursor;

/// Definition levels of a list whose elements may be NULL.
const MARKER: u8 = 1;
const VALUE: u8 = 2;

/// Appends `length` times `level`.
pub fn put_level_run(out: &mut Vec<u8>, level: u8, length: usize) {
    if length > 0 {
        put_uvarint(out, 2 * length as u64);
        out.push(level);
    }
}

pub(super) fn encode(values: &[f64], out: &mut Vec<u8>) {
    for run in values.chunk_by(|a, b| model::is_stale(*a) == model::is_stale(*b)) {
        put_level_run(out, if model::is_stale(run[0]) { MARKER } else { VALUE }, run.len());
    }
}

/// The number of staleness markers. `None` unless the levels are those of `count` samples.
pub(super) fn count_markers(levels: &[u8], count: usize) -> Option<usize> {
    let mut cursor = Cursor::new(levels);
    let mut left = count;
    let mut markers = 0;
    while !cursor.rest.is_empty() {
        let (level, length) = next_run(&mut cursor)?;
        left = left.checked_sub(length)?;
        markers += if level == MARKER { length } else { 0 };
    }
    (left == 0).then_some(markers)
}

/// Appends `values` to `out`, with the markers between them. [`count_markers`] has checked the levels.
pub(super) fn insert_markers(levels: &[u8], mut values: impl Iterator<Item = f64>, out: &mut Vec<f64>) {
    let mut cursor = Cursor::new(levels);
    while let Some((level, length)) = next_run(&mut cursor) {
        if level == MARKER {
            out.resize(out.len() + length, model::stale_nan());
        } else {
            out.extend(values.by_ref().take(length));
        }
    }
}

fn next_run(cursor: &mut Cursor<'_>) -> Option<(u8, usize)> {
    let header = usize::try_from(cursor.uvarint()?).ok()?;
    let level = cursor.take(1)?[0];
    (header % 2 == 0 && (level == MARKER || level == VALUE)).then_some((level, header / 2))
}
