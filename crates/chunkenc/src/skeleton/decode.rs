//! Decodes a skeleton.

use std::cell::RefCell;

use model::varint::unzigzag;
use zstd::bulk::Decompressor;

use super::columns;
use super::{HAS_FALLS, NO_SCALE, Omitted};
use crate::{DecodeError, Scale};

/// Whether the sums of omitted samples are decoded. They are packed apart, because few functions need them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OmittedSums {
    Decoded,
    Skipped,
}

thread_local! {
    /// Creating a context of zstd takes longer than decoding a skeleton.
    static DECODER: RefCell<Decoder> = RefCell::default();
}

/// Whether a skeleton has both samples around each fall, as the functions for counters need.
pub fn skeleton_has_falls(skeleton: &[u8]) -> bool {
    skeleton.get(2).is_some_and(|flags| flags & HAS_FALLS != 0)
}

/// Appends the kept samples and the cells with omitted ones. Returns the number of kept samples. After an error, the
/// lists may have grown.
pub fn decode_skeleton(
    skeleton: &[u8],
    sums: OmittedSums,
    ts: &mut Vec<i64>,
    values: &mut Vec<f64>,
    omitted: &mut Vec<Omitted>,
) -> Result<usize, DecodeError> {
    let parts = Parts::parse(skeleton).ok_or(DecodeError::Skeleton)?;
    let first_cell = omitted.len();
    let decoded = DECODER.with_borrow_mut(|decoder| {
        decoder.samples(&parts, ts, values, omitted)?;
        if sums == OmittedSums::Decoded { decoder.sums(&parts, &mut omitted[first_cell..]) } else { Some(()) }
    });
    decoded.map(|()| parts.kept).ok_or(DecodeError::Skeleton)
}

/// The header, and the two frames of zstd.
struct Parts<'a> {
    kept: usize,
    scale: Option<Scale>,
    scale_of_sums: Option<Scale>,
    cells: usize,
    interval: i64,
    first_time: i64,
    first_value: i64,
    samples: &'a [u8],
    sums: &'a [u8],
}

impl Parts<'_> {
    fn parse(mut rest: &[u8]) -> Option<Parts<'_>> {
        let scale = |digits: u8| if digits == NO_SCALE { Some(None) } else { Scale::new(digits).map(Some) };
        let kept = usize::from(u16::from_be_bytes(take(&mut rest)?));
        let [flags, digits, digits_of_sums] = take(&mut rest)?;
        let cells = usize::from(u16::from_be_bytes(take(&mut rest)?));
        let interval = i64::from(u32::from_be_bytes(take(&mut rest)?));
        let first_time = i64::from_be_bytes(take(&mut rest)?);
        let first_value = i64::from_be_bytes(take(&mut rest)?);
        let samples_bytes = u32::from_be_bytes(take(&mut rest)?) as usize;
        let (samples, sums) = rest.split_at_checked(samples_bytes)?;
        if kept == 0 || flags & !HAS_FALLS != 0 {
            return None;
        }
        let scale_of_sums = scale(digits_of_sums)?;
        let scale = scale(digits)?;
        Some(Parts { kept, scale, scale_of_sums, cells, interval, first_time, first_value, samples, sums })
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

#[derive(Default)]
struct Decoder {
    zstd: Decompressor<'static>,
    unpacked: Vec<u8>,
    /// Two columns.
    first: Vec<u64>,
    second: Vec<u64>,
}

impl Decoder {
    fn samples(
        &mut self,
        parts: &Parts<'_>,
        ts: &mut Vec<i64>,
        values: &mut Vec<f64>,
        omitted: &mut Vec<Omitted>,
    ) -> Option<()> {
        self.unpack(parts.samples, 3 * columns::bytes_max(parts.kept) + 2 * columns::bytes_max(parts.cells))?;
        let Decoder { unpacked, first, second, .. } = self;
        let rest = &mut &unpacked[..];

        columns::take(rest, parts.kept - 1, first)?;
        columns::take(rest, parts.kept - 1, second)?;
        let start = ts.len();
        let mut t = parts.first_time;
        let interval = parts.interval;
        ts.push(t);
        ts.extend(first.iter().zip(&*second).map(move |(intervals, jitter)| {
            t = t.wrapping_add(intervals.cast_signed().wrapping_mul(interval).wrapping_add(unzigzag(*jitter)));
            t
        }));

        columns::take(rest, parts.kept - 1, first)?;
        values.push(to_float(parts.scale, parts.first_value));
        let integers = running_sums(parts.first_value, first);
        match parts.scale {
            Some(scale) => values.extend(integers.map(|integer| scale.to_float(integer))),
            None => values.extend(integers.map(|bits| to_float(None, bits))),
        }

        columns::take(rest, parts.cells, first)?;
        columns::take(rest, parts.cells, second)?;
        for (index, count) in running_sums(0, first).zip(&*second) {
            let after = *ts[start..].get(usize::try_from(index).ok()?)?;
            omitted.push(Omitted { after, count: u32::try_from(*count).ok()?, sum: (0.0, 0.0) });
        }
        rest.is_empty().then_some(())
    }

    fn sums(&mut self, parts: &Parts<'_>, omitted: &mut [Omitted]) -> Option<()> {
        self.unpack(parts.sums, 2 * columns::bytes_max(parts.cells))?;
        let Decoder { unpacked, first, second, .. } = self;
        let rest = &mut &unpacked[..];
        columns::take(rest, parts.cells, first)?;
        columns::take(rest, parts.cells, second)?;
        for ((cell, integer), bits) in omitted.iter_mut().zip(running_sums(0, first)).zip(&*second) {
            cell.sum = (to_float(parts.scale_of_sums, integer), f64::from_bits(bits.swap_bytes()));
        }
        rest.is_empty().then_some(())
    }

    /// zstd fails if the content exceeds the capacity of the buffer.
    fn unpack(&mut self, frame: &[u8], bytes_max: usize) -> Option<()> {
        self.unpacked.clear();
        self.unpacked.reserve(bytes_max);
        self.zstd.decompress_to_buffer(frame, &mut self.unpacked).ok().map(drop)
    }
}

fn running_sums(mut sum: i64, differences: &[u64]) -> impl Iterator<Item = i64> {
    differences.iter().map(move |difference| {
        sum = sum.wrapping_add(unzigzag(*difference));
        sum
    })
}

#[inline(always)]
fn to_float(scale: Option<Scale>, integer: i64) -> f64 {
    scale.map_or(f64::from_bits(integer.cast_unsigned()), |scale| scale.to_float(integer))
}
