//! Corrupt bytes for tests of decoders.

use crate::Random;

/// Endless copies of the samples, in turn, each with a few bytes or bits changed or its end cut off. The same `seed`
/// gives the same corruption. No sample is empty.
pub fn corrupted(samples: &[Vec<u8>], seed: u64) -> impl Iterator<Item = Vec<u8>> {
    let mut random = Random::new(seed);
    samples.iter().cycle().map(move |sample| {
        let mut bytes = sample.clone();
        for _ in 0..=random.below(3) {
            let at = random.index(bytes.len());
            match random.below(3) {
                0 => bytes[at] = random.bits() as u8,
                1 => bytes[at] ^= 1 << random.below(8),
                _ => bytes.truncate(at.max(1)),
            }
        }
        bytes
    })
}
