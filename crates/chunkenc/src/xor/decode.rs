//! Decodes a chunk, sample by sample or into two columns.

use model::varint::{read_uvarint, unzigzag};

use super::HEADER_BYTES;
use crate::DecodeError;
use crate::bits::{BitReader, PEEK_BITS};

/// An error in a sample. Unlike [`DecodeError`] it has no position, so that it fits into a register.
#[derive(Clone, Copy, Debug)]
enum XorSampleError {
    Truncated,
    VarintOverflow,
    Window { leading: u8, significant: u8 },
}

impl XorSampleError {
    #[cold]
    fn at(self, sample: u16, sample_count: u16) -> DecodeError {
        match self {
            XorSampleError::Truncated => DecodeError::Truncated { sample, sample_count },
            XorSampleError::VarintOverflow => DecodeError::VarintOverflow { sample, sample_count },
            XorSampleError::Window { leading, significant } => {
                DecodeError::Window { sample, sample_count, leading, significant }
            }
        }
    }
}

/// The bits in which a value may differ from the previous one.
#[derive(Clone, Copy, Debug)]
struct Window {
    /// Number of bits before the window.
    leading: u32,
    /// Length of the window, 1 to 64.
    significant: u32,
    /// A mask for this many of the highest bits.
    mask: u64,
    /// The next bits are below this value if a sample has the usual form, see [`State::later`].
    usual_below: u64,
    /// Whether the window was in the chunk, not only assumed.
    is_known: bool,
}

impl Window {
    /// `significant` must be 1 to 64 and fit after `leading`.
    const fn new(leading: u32, significant: u32) -> Window {
        // The differing bits must be among those that `peek` returns, after one bit for the timestamp and two for the
        // value.
        let usual_below = if significant + 3 <= PEEK_BITS { 0b011 << 61 } else { 0b010 << 61 };
        Window { leading, significant, mask: u64::MAX << (64 - significant), usual_below, is_known: true }
    }

    /// As Prometheus: the decoder starts with a window of all bits.
    const fn assumed() -> Window {
        Window { is_known: false, ..Window::new(0, 64) }
    }
}

/// The last sample, and the state on which the next depends.
#[derive(Clone, Copy, Debug)]
struct State<'a> {
    bits: BitReader<'a>,
    timestamp_ms: i64,
    delta: u64,
    value_bits: u64,
    window: Window,
}

/// Reads after the end return zeros, which are valid samples. Callers must check for that with
/// [`State::check_overrun`]: after each sample when they read one by one, otherwise after the last.
impl<'a> State<'a> {
    /// The state before the first sample.
    fn start(bytes: &'a [u8]) -> State<'a> {
        let bits = BitReader::new(bytes, HEADER_BYTES);
        State { bits, timestamp_ms: 0, delta: 0, value_bits: 0, window: Window::assumed() }
    }

    /// Decodes the first sample.
    #[inline(always)]
    fn first(&mut self, bytes: &'a [u8]) -> Result<(), XorSampleError> {
        let (zigzag, at) = uvarint(bytes, HEADER_BYTES)?;
        let value = bytes.get(at..).and_then(|rest| rest.first_chunk::<8>()).ok_or(XorSampleError::Truncated)?;
        self.bits = BitReader::new(bytes, at + 8);
        self.timestamp_ms = unzigzag(zigzag);
        self.value_bits = u64::from_be_bytes(*value);
        Ok(())
    }

    /// Decodes the second sample.
    #[inline(always)]
    fn second(&mut self, bytes: &'a [u8]) -> Result<(), XorSampleError> {
        let (delta, at) = uvarint(bytes, self.bits.position_bits() / 8)?;
        self.bits = BitReader::new(bytes, at);
        self.delta = delta;
        self.timestamp_ms = self.timestamp_ms.wrapping_add(delta.cast_signed());
        self.value(self.bits.peek())
    }

    /// Decodes a later sample. `next` contains at least the next 57 bits, unless the chunk ends.
    ///
    /// Most samples have the same distance as the previous one, or one that jitter has changed a little. Their value
    /// has the usual form, see [`State::usual_value`].
    #[inline(always)]
    fn later(&mut self, next: u64) -> Result<(), XorSampleError> {
        if next < self.window.usual_below {
            self.usual_value(next);
        } else if next >> 62 == 0b10 {
            self.delta = self.delta.wrapping_add(small_change(next));
            // The last of these 16 bits takes the place of the zero for the same distance.
            self.bits.consume(15);
            let next = self.bits.peek() & (u64::MAX >> 1);
            if next < self.window.usual_below {
                self.usual_value(next);
            } else {
                unusual();
                self.bits.consume(1);
                self.value(next << 1)?;
            }
        } else {
            unusual();
            if next >> 63 == 0 {
                self.bits.consume(1);
                self.value(next << 1)?;
            } else {
                self.delta_change(next);
                self.value(self.bits.peek())?;
            }
        }
        self.timestamp_ms = self.timestamp_ms.wrapping_add(self.delta.cast_signed());
        Ok(())
    }

    /// Skips one bit, and decodes a value that is the same or differs within the same window. Which of the two is often
    /// random, so there is no branch for it: `changed` is all ones or zero.
    #[inline(always)]
    fn usual_value(&mut self, next: u64) {
        let Window { leading, significant, mask, .. } = self.window;
        let changed = (next << 1).cast_signed() >> 63;
        self.value_bits ^= (next << 3 & mask & changed.cast_unsigned()) >> leading;
        self.bits.consume(2 + ((significant + 1) & changed as u32));
    }

    /// Decodes a change of more than 14 bits.
    #[inline(always)]
    fn delta_change(&mut self, next: u64) {
        let (prefix, size) = match (!next).leading_zeros() {
            2 => (3, 17),
            3 => (4, 20),
            _ => {
                self.delta = self.delta.wrapping_add(self.bits.peek_all(4));
                self.bits.consume(68);
                return;
            }
        };
        self.bits.consume(prefix + size);
        let raw = (next << prefix >> (64 - size)).cast_signed();
        // Negative numbers are stored as high ones. The highest positive number is half the range.
        let change = if raw > 1 << (size - 1) { raw - (1 << size) } else { raw };
        self.delta = self.delta.wrapping_add(change.cast_unsigned());
    }

    /// Decodes a value. `next` contains at least the next 56 bits, unless the chunk ends.
    #[inline(always)]
    fn value(&mut self, next: u64) -> Result<(), XorSampleError> {
        if next >> 63 == 0 {
            self.bits.consume(1);
            return Ok(());
        }
        if next >> 62 == 0b10 {
            self.bits.consume(2);
        } else {
            self.bits.consume(13);
            let header = (next >> 51) as u32;
            let leading = header >> 6 & 31;
            // 64 is stored as 0.
            let significant = ((header & 63).wrapping_sub(1) & 63) + 1;
            if leading + significant > 64 {
                self.check_overrun()?;
                return Err(XorSampleError::Window { leading: leading as u8, significant: significant as u8 });
            }
            self.window = Window::new(leading, significant);
        }
        self.value_bits ^= (self.bits.peek_all(0) & self.window.mask) >> self.window.leading;
        self.bits.consume(self.window.significant);
        Ok(())
    }

    #[inline(always)]
    fn check_overrun(&self) -> Result<(), XorSampleError> {
        if self.bits.overrun() { Err(XorSampleError::Truncated) } else { Ok(()) }
    }

    fn sample(&self) -> (i64, f64) {
        (self.timestamp_ms, f64::from_bits(self.value_bits))
    }
}

/// The change of the distance after the prefix `10`: from -8191 to 8192.
#[inline(always)]
fn small_change(next: u64) -> u64 {
    (((next << 2).wrapping_sub(1 << 50).cast_signed() >> 50) + 1).cast_unsigned()
}

/// Marks a branch as unlikely for the compiler.
#[cold]
fn unusual() {}

/// Decodes an unsigned LEB128 varint at `at`. Returns it and the offset after it.
fn uvarint(bytes: &[u8], at: usize) -> Result<(u64, usize), XorSampleError> {
    let mut rest = bytes.get(at..).unwrap_or_default().iter();
    let n = read_uvarint(|| rest.next().copied().ok_or(XorSampleError::Truncated))?;
    Ok((n.ok_or(XorSampleError::VarintOverflow)?, bytes.len() - rest.len()))
}

fn header(bytes: &[u8]) -> Result<u16, DecodeError> {
    let header = bytes.first_chunk().ok_or(DecodeError::NoHeader { bytes: bytes.len() })?;
    Ok(u16::from_be_bytes(*header))
}

/// The end of a chunk, for [`super::XorEncoder::from_bytes`].
pub(super) struct End {
    pub(super) position_bits: usize,
    pub(super) timestamp_ms: i64,
    pub(super) delta: u64,
    pub(super) value_bits: u64,
    /// Leading and trailing zeros, if there was a window.
    pub(super) window: Option<(u8, u8)>,
}

/// Decodes a chunk sample by sample.
#[derive(Clone, Debug)]
pub struct XorDecoder<'a> {
    bytes: &'a [u8],
    sample_count: u16,
    read_count: u16,
    state: State<'a>,
    failed: Option<DecodeError>,
}

impl<'a> XorDecoder<'a> {
    /// Fails if the chunk has no complete header.
    pub fn new(bytes: &'a [u8]) -> Result<XorDecoder<'a>, DecodeError> {
        Ok(XorDecoder { bytes, sample_count: header(bytes)?, read_count: 0, state: State::start(bytes), failed: None })
    }

    /// Number of samples in the header.
    pub fn sample_count(&self) -> u16 {
        self.sample_count
    }

    /// Returns the next sample, or `None` after the last. After an error, all further calls fail.
    #[expect(clippy::should_implement_trait, reason = "an error ends the samples, which `Iterator` cannot say")]
    #[inline]
    pub fn next(&mut self) -> Result<Option<(i64, f64)>, DecodeError> {
        if self.read_count == self.sample_count {
            return Ok(None);
        }
        let read = match self.read_count {
            _ if self.failed.is_some() => Err(XorSampleError::Truncated),
            0 => self.state.first(self.bytes),
            1 => self.state.second(self.bytes),
            _ => self.state.later(self.state.bits.peek()),
        };
        if let Err(fault) = read.and_then(|()| self.state.check_overrun()) {
            let fault = fault.at(self.read_count, self.sample_count);
            return Err(*self.failed.get_or_insert(fault));
        }
        self.read_count += 1;
        Ok(Some(self.state.sample()))
    }

    /// The end of the last sample read; `None` before the first.
    pub(super) fn end(&self) -> Option<End> {
        if self.read_count == 0 {
            return None;
        }
        let state = &self.state;
        let Window { leading, significant, is_known, .. } = state.window;
        Some(End {
            position_bits: state.bits.position_bits(),
            timestamp_ms: state.timestamp_ms,
            delta: state.delta,
            value_bits: state.value_bits,
            window: is_known.then_some((leading as u8, (64 - leading - significant) as u8)),
        })
    }
}

/// Appends all samples of a chunk to two columns and returns their number. On an error nothing is appended.
pub fn decode_xor(bytes: &[u8], timestamps: &mut Vec<i64>, values: &mut Vec<f64>) -> Result<usize, DecodeError> {
    let count = count(bytes)?;
    append(count, timestamps, values, |columns| columns.fill(bytes)).ok_or_else(|| first_error(bytes))
}

/// Appends all samples of several chunks and returns their number. If one is corrupt, returns `None` and appends
/// nothing; [`decode_xor`] finds out which one. This is faster than decoding the chunks separately, because the
/// processor works on two at once.
pub fn decode_many_xor<'a>(
    chunks: impl Iterator<Item = &'a [u8]> + Clone,
    timestamps: &mut Vec<i64>,
    values: &mut Vec<f64>,
) -> Option<usize> {
    let total = chunks.clone().try_fold(0, |sum, chunk| Some(sum + count(chunk).ok()?))?;
    append(total, timestamps, values, |columns| fill_alternately(chunks, columns))
}

/// Reserves space for `count` samples and lets `fill` write them. Removes it again on an error.
fn append(
    count: usize,
    timestamps: &mut Vec<i64>,
    values: &mut Vec<f64>,
    fill: impl FnOnce(Columns<'_>) -> Result<(), XorSampleError>,
) -> Option<usize> {
    let timestamps_before = timestamps.len();
    let values_before = values.len();
    timestamps.resize(timestamps_before + count, 0);
    values.resize(values_before + count, 0.0);
    let capacity = Columns { timestamps: &mut timestamps[timestamps_before..], values: &mut values[values_before..] };
    if fill(capacity).is_err() {
        timestamps.truncate(timestamps_before);
        values.truncate(values_before);
        return None;
    }
    Some(count)
}

/// Number of samples in a chunk. Fails if the chunk is too short for them, so that a corrupt count does not cause a
/// large allocation.
fn count(bytes: &[u8]) -> Result<usize, DecodeError> {
    let sample_count = header(bytes)?;
    // A sample takes at least two bits.
    if usize::from(sample_count) > bytes.len() * 4 {
        let sample = u16::try_from(bytes.len() * 4).expect("less than a u16");
        return Err(DecodeError::Truncated { sample, sample_count });
    }
    Ok(usize::from(sample_count))
}

/// The first error of a corrupt chunk.
#[cold]
fn first_error(bytes: &[u8]) -> DecodeError {
    let read_all = || {
        let mut decoder = XorDecoder::new(bytes)?;
        while decoder.next()?.is_some() {}
        Ok(())
    };
    read_all().expect_err("reading it at once failed, too")
}

/// Average number of bits per sample, without the first two.
fn bits_per_sample(bytes: &[u8], count: usize) -> usize {
    const BEGINNING_BYTES: usize = 20;
    bytes.len().saturating_sub(BEGINNING_BYTES) * 8 / count.max(1)
}

/// Whether most samples take two zero bits: the same distance and the same value. This is the case for constant
/// series.
fn has_runs(bytes: &[u8], count: usize) -> bool {
    bits_per_sample(bytes, count) < 3
}

/// Whether most samples have the usual form, see [`State::later`]. Decoding them is limited by latency, so two chunks
/// are decoded alternately.
fn suits_alternate_decoding(bytes: &[u8], count: usize) -> bool {
    (3..=48).contains(&bits_per_sample(bytes, count))
}

/// The samples to fill. Both columns have the same length.
#[derive(Default)]
struct Columns<'a> {
    timestamps: &'a mut [i64],
    values: &'a mut [f64],
}

impl<'a> Columns<'a> {
    fn split_at(self, at: usize) -> (Columns<'a>, Columns<'a>) {
        let (timestamps, timestamps_after) = self.timestamps.split_at_mut(at);
        let (values, values_after) = self.values.split_at_mut(at);
        (Columns { timestamps, values }, Columns { timestamps: timestamps_after, values: values_after })
    }

    /// Decodes as many samples of a chunk as fit.
    fn fill(self, bytes: &[u8]) -> Result<(), XorSampleError> {
        let has_runs = has_runs(bytes, self.timestamps.len());
        let mut state = State::start(bytes);
        let rest = self.begin(bytes, &mut state)?;
        if has_runs { rest.decode_runs(&state) } else { rest.decode_constant(&mut state).decode_rest(&state) }
    }

    /// Decodes the first two samples. Returns the remaining space.
    fn begin<'b>(self, bytes: &'b [u8], state: &mut State<'b>) -> Result<Columns<'a>, XorSampleError> {
        let beginning = self.timestamps.len().min(2);
        let (capacity, rest) = self.split_at(beginning);
        if beginning > 0 {
            state.first(bytes)?;
            (capacity.timestamps[0], capacity.values[0]) = state.sample();
        }
        if beginning > 1 {
            state.second(bytes)?;
            (capacity.timestamps[1], capacity.values[1]) = state.sample();
        }
        Ok(rest)
    }

    /// Decodes later samples as long as the chunk has only one value. Returns the remaining space. Many series are
    /// constant, but jitter breaks their runs. Which scrape is late is random, so there is no branch for it.
    fn decode_constant(self, end: &mut State<'_>) -> Columns<'a> {
        if end.window.is_known {
            return self;
        }
        let mut state = *end;
        let mut read = 0;
        for timestamp in self.timestamps.iter_mut() {
            let next = state.bits.peek();
            let moved = (next.cast_signed() >> 63).cast_unsigned();
            // The change has more than 14 bits, or the value is another one.
            if next & (1 << 62 | (1 << 47 & moved)) != 0 {
                break;
            }
            state.delta = state.delta.wrapping_add(small_change(next) & moved);
            state.timestamp_ms = state.timestamp_ms.wrapping_add(state.delta.cast_signed());
            state.bits.consume(2 + (15 & moved as u32));
            *timestamp = state.timestamp_ms;
            read += 1;
        }
        *end = state;
        let (constant, rest) = self.split_at(read);
        constant.values.fill(f64::from_bits(state.value_bits));
        rest
    }

    /// Decodes later samples one by one.
    fn decode_rest(self, state: &State<'_>) -> Result<(), XorSampleError> {
        let mut state = *state;
        for (timestamp, value) in self.timestamps.iter_mut().zip(self.values) {
            state.later(state.bits.peek())?;
            (*timestamp, *value) = state.sample();
        }
        state.check_overrun()
    }

    /// Like [`Columns::decode_rest`], but writes runs of equal samples at once.
    fn decode_runs(self, state: &State<'_>) -> Result<(), XorSampleError> {
        let Columns { timestamps, values } = self;
        let mut state = *state;
        let count = timestamps.len();
        let mut i = 0;
        while i < count {
            let next = state.bits.peek();
            if next >> 60 == 0 {
                let zeros = next.leading_zeros().min(PEEK_BITS) as usize;
                let run = (zeros / 2).min(count - i);
                let columns = (&mut timestamps[i..i + run], &mut values[i..i + run]);
                state.timestamp_ms = fill_run(columns, state.timestamp_ms, state.delta.cast_signed(), state.value_bits);
                state.bits.consume(run as u32 * 2);
                i += run;
                continue;
            }
            state.later(next)?;
            (timestamps[i], values[i]) = state.sample();
            i += 1;
        }
        state.check_overrun()
    }
}

/// A chunk with at least two decoded samples, and the space for the others.
struct StartedChunk<'b, 'a> {
    state: State<'b>,
    rest: Columns<'a>,
}

impl<'b, 'a> StartedChunk<'b, 'a> {
    /// Returns the next chunk that is suited for alternate decoding. Chunks before it are decoded.
    fn next(
        chunks: &mut impl Iterator<Item = &'b [u8]>,
        capacity: &mut Columns<'a>,
    ) -> Result<Option<StartedChunk<'b, 'a>>, XorSampleError> {
        for bytes in chunks {
            let count = usize::from(header(bytes).map_err(|_| XorSampleError::Truncated)?);
            let (columns, behind) = std::mem::take(capacity).split_at(count);
            *capacity = behind;
            if suits_alternate_decoding(bytes, count) {
                let mut state = State::start(bytes);
                let rest = columns.begin(bytes, &mut state)?.decode_constant(&mut state);
                return Ok(Some(StartedChunk { state, rest }));
            }
            columns.fill(bytes)?;
        }
        Ok(None)
    }

    /// Decodes both chunks alternately until one of them ends.
    fn decode_alternately(&mut self, other: &mut StartedChunk<'b, 'a>) -> Result<(), XorSampleError> {
        let mut first = self.state;
        let mut second = other.state;
        let both = self.rest.timestamps.len().min(other.rest.timestamps.len());
        let first_timestamps = &mut self.rest.timestamps[..both];
        let first_values = &mut self.rest.values[..both];
        let second_timestamps = &mut other.rest.timestamps[..both];
        let second_values = &mut other.rest.values[..both];
        let mut read = 0;
        while read < both
            && let (Some(first_next), Some(second_next)) = (first.bits.word(), second.bits.word())
        {
            first.later(first_next)?;
            second.later(second_next)?;
            (first_timestamps[read], first_values[read]) = first.sample();
            (second_timestamps[read], second_values[read]) = second.sample();
            read += 1;
        }
        for (begun, state) in [(self, first), (other, second)] {
            begun.state = state;
            begun.rest = std::mem::take(&mut begun.rest).split_at(read).1;
        }
        Ok(())
    }
}

/// Decodes chunks, two at a time. When one ends, the next takes its place.
fn fill_alternately<'b>(
    mut chunks: impl Iterator<Item = &'b [u8]>,
    mut capacity: Columns<'_>,
) -> Result<(), XorSampleError> {
    let Some(mut longer) = StartedChunk::next(&mut chunks, &mut capacity)? else { return Ok(()) };
    while let Some(mut other) = StartedChunk::next(&mut chunks, &mut capacity)? {
        longer.decode_alternately(&mut other)?;
        if other.rest.timestamps.len() > longer.rest.timestamps.len() {
            std::mem::swap(&mut longer, &mut other);
        }
        other.rest.decode_rest(&other.state)?;
    }
    longer.rest.decode_rest(&longer.state)
}

/// Writes samples with the same distance and value, and returns the last timestamp. Not inlined, because the compiler
/// would prepare vector registers for every sample of the caller's loop. That doubled the time for changing values.
#[inline(never)]
fn fill_run(columns: (&mut [i64], &mut [f64]), mut timestamp_ms: i64, delta: i64, value_bits: u64) -> i64 {
    for timestamp in columns.0 {
        timestamp_ms = timestamp_ms.wrapping_add(delta);
        *timestamp = timestamp_ms;
    }
    columns.1.fill(f64::from_bits(value_bits));
    timestamp_ms
}
