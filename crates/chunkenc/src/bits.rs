//! Bit streams. The most significant bit of each byte comes first.

/// Reads bits by unaligned loads of eight bytes at the current position.
///
/// Consecutive reads only depend on the position, which mostly follows from predicted branches and not from loaded
/// data. So the processor decodes several samples at once. (A shift register that is refilled took 1.5 times as
/// long.)
/// Reads past the end return zeros. The hot loop therefore calls [`BitReader::overrun`] once per sample and not once
/// per read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BitReader<'a> {
    bytes: &'a [u8],
    position_bits: usize,
}

/// Number of bits that [`BitReader::peek`] returns, except at the end.
pub(crate) const PEEK_BITS: u32 = 57;

impl<'a> BitReader<'a> {
    /// Starts at the first bit of `bytes[at..]`. `bytes` must have at least eight bytes.
    pub(crate) fn new(bytes: &'a [u8], at: usize) -> BitReader<'a> {
        BitReader { bytes, position_bits: at * 8 }
    }

    /// Returns the next 57 to 64 bits, left-aligned, and zeros after the end.
    #[inline(always)]
    pub(crate) fn peek(&self) -> u64 {
        self.word().unwrap_or_else(|| peek_near_end(self.bytes, self.position_bits))
    }

    /// Like [`BitReader::peek`]; `None` if fewer than eight bytes are left.
    #[inline(always)]
    pub(crate) fn word(&self) -> Option<u64> {
        let start = self.position_bits >> 3;
        let eight = self.bytes.get(start..start + 8)?;
        Some(u64::from_be_bytes(eight.try_into().expect("eight bytes")) << (self.position_bits & 7))
    }

    /// Returns 64 bits after the first `skipped` ones, and zeros after the end.
    #[inline(always)]
    pub(crate) fn peek_all(&self, skipped: u32) -> u64 {
        let position_bits = self.position_bits + skipped as usize;
        let start = position_bits >> 3;
        let shift = position_bits & 7;
        match self.bytes.get(start..start + 9) {
            Some(nine) => {
                let eight = u64::from_be_bytes(*nine.first_chunk().expect("nine bytes"));
                eight << shift | u64::from(nine[8]) >> (8 - shift)
            }
            None => peek_near_end(self.bytes, position_bits),
        }
    }

    /// Advances by `n` bits.
    #[inline(always)]
    pub(crate) fn consume(&mut self, n: u32) {
        self.position_bits += n as usize;
    }

    /// Reads `n` bits, `1 <= n <= 64`.
    #[inline(always)]
    pub(crate) fn take(&mut self, n: u32) -> u64 {
        let next = if n > PEEK_BITS { self.peek_all(0) } else { self.peek() };
        let bits = next >> (64 - n);
        self.consume(n);
        bits
    }

    /// Whether more bits were consumed than there are.
    #[inline(always)]
    pub(crate) fn overrun(&self) -> bool {
        self.position_bits > self.bytes.len() * 8
    }

    /// Number of remaining bits; zero after an overrun.
    #[inline(always)]
    pub(crate) fn left_bits(&self) -> usize {
        (self.bytes.len() * 8).saturating_sub(self.position_bits)
    }

    /// Number of consumed bits, including those before the start position.
    pub(crate) fn position_bits(&self) -> usize {
        self.position_bits
    }
}

/// [`BitReader::peek`] at the last eight bytes and after them.
#[cold]
fn peek_near_end(bytes: &[u8], position_bits: usize) -> u64 {
    let last = bytes.last_chunk::<8>().expect("eight bytes are there");
    let skip = position_bits - (bytes.len() - 8) * 8;
    if skip < 64 { u64::from_be_bytes(*last) << skip } else { 0 }
}

/// Appends the low `n` bits of `bits`, `1 <= n <= 64`. The lowest `free` bits (0 to 7) of the last byte of `out` are
/// unused. Returns the new number of unused bits. Higher bits of `bits` must be zero.
pub(crate) fn put_bits(out: &mut Vec<u8>, free: u8, bits: u64, n: u32) -> u8 {
    debug_assert!((1..=64).contains(&n));
    debug_assert!(n == 64 || bits >> n == 0, "{bits:#x} has more than {n} bits");
    let free = u32::from(free);
    let mut rest = n;
    if free > 0 {
        let last = out.last_mut().expect("a byte with free bits exists");
        if n <= free {
            *last |= (bits << (free - n)) as u8;
            return (free - n) as u8;
        }
        rest -= free;
        *last |= (bits >> rest) as u8;
    }
    // `rest` is 1 to 64 here. Its highest bit starts the first byte to append.
    let aligned = (bits << (64 - rest)).to_be_bytes();
    let bytes = rest.div_ceil(8) as usize;
    grow(out, bytes);
    if out.capacity() - out.len() >= 8 {
        // A copy of constant size compiles to one store.
        let len = out.len() + bytes;
        out.extend_from_slice(&aligned);
        out.truncate(len);
    } else {
        out.extend_from_slice(&aligned[..bytes]);
    }
    (bytes as u32 * 8 - rest) as u8
}

/// Reserves `bytes` more, in steps of jemalloc's size classes from 32 bytes. Each series of histograms has such a
/// buffer, and doubling would waste a quarter of the memory for samples.
fn grow(out: &mut Vec<u8>, bytes: usize) {
    let needed = out.len() + bytes;
    if needed <= out.capacity() {
        return;
    }
    let target = match needed {
        0..=256 => needed.next_multiple_of(32),
        257..=512 => needed.next_multiple_of(64),
        _ => (needed + needed / 8).next_multiple_of(128),
    };
    out.reserve_exact(target - out.len());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_grows_in_small_steps() {
        let mut out = Vec::new();
        let mut free = 0;
        for _ in 0..120 {
            free = put_bits(&mut out, free, 1, 61);
            let spare = out.capacity() - out.len();
            assert!(spare < 256 && (out.len() > 256 || spare < 32), "{spare} of {}", out.capacity());
        }
    }
}
