//! A hash of all series and samples of a block. It depends neither on the format nor on where chunks of floats end.

use std::fmt;

use model::Labels;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use storage::Chunk;
use xxhash_rust::xxh3::Xxh3Default;

use crate::ChunkDefect;
use crate::rows::Floats;

/// XXH3 with 128 bits. It detects bugs and corruption, not forgery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest(u128);

/// Computes a digest from series in the order of their labels, and their chunks in the order of time.
#[derive(Default)]
pub struct Digester {
    hasher: Xxh3Default,
    floats: Floats,
    bytes: Vec<u8>,
}

impl Digester {
    pub fn add_series(&mut self, labels: &Labels) {
        for label in labels {
            self.add_bytes(label.name.as_bytes());
            self.add_bytes(label.value.as_bytes());
        }
        self.add_bytes(&[]);
    }

    /// Hashes floats by their timestamps and bits. Other chunks are never converted, so their bytes are hashed.
    pub fn add_chunk(&mut self, chunk: &Chunk) -> Result<(), ChunkDefect> {
        self.floats.clear();
        self.bytes.clear();
        if !self.floats.append(chunk)? {
            self.bytes.extend([chunk.mint.0, chunk.maxt.0].into_iter().flat_map(i64::to_le_bytes));
            self.bytes.push(chunk.encoding.number());
            self.hasher.update(&self.bytes);
            self.add_bytes(&chunk.data);
            return Ok(());
        }
        let Floats { times, values, .. } = &self.floats;
        // Queries select chunks by these times.
        let has_ends = times.first() == Some(&chunk.mint.0) && times.last() == Some(&chunk.maxt.0);
        if !has_ends || !times.is_sorted_by(|a, b| a < b) {
            return Err(ChunkDefect::Times);
        }
        for (t, value) in times.iter().zip(values) {
            self.bytes.extend_from_slice(&t.to_le_bytes());
            self.bytes.extend_from_slice(&value.to_le_bytes());
        }
        self.hasher.update(&self.bytes);
        Ok(())
    }

    pub fn finish(&self) -> Digest {
        Digest(self.hasher.digest128())
    }

    fn add_bytes(&mut self, bytes: &[u8]) {
        self.hasher.update(&(bytes.len() as u64).to_le_bytes());
        self.hasher.update(bytes);
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Digest, D::Error> {
        u128::from_str_radix(&String::deserialize(from)?, 16).map(Digest).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;
    use crate::testing::xor_chunk;

    type Chunks<'a> = &'a [&'a [(i64, u64)]];

    fn digest(series: &[(&str, Chunks<'_>)]) -> Digest {
        let mut digester = Digester::default();
        for (name, chunks) in series {
            digester.add_series(&Labels::from_pairs([("n", *name)]).unwrap());
            chunks.iter().for_each(|samples| digester.add_chunk(&xor_chunk(samples)).unwrap());
        }
        digester.finish()
    }

    #[test]
    fn labels_times_and_bits_count_and_the_ends_of_chunks_do_not() {
        let whole = digest(&[("a", &[&[(1, 0), (2, 0)]]), ("b", &[&[(3, 0)]])]);
        assert_eq!(digest(&[("a", &[&[(1, 0)], &[(2, 0)]]), ("b", &[&[(3, 0)]])]), whole);
        assert_ne!(digest(&[("a", &[&[(1, 0), (2, 0)]]), ("c", &[&[(3, 0)]])]), whole);
        assert_ne!(digest(&[("a", &[&[(1, 0), (2, 0)]]), ("b", &[&[(4, 0)]])]), whole);
        assert_ne!(digest(&[("a", &[&[(1, 0), (2, 1 << 63)]]), ("b", &[&[(3, 0)]])]), whole);
        assert_ne!(digest(&[("a", &[&[(1, 0)]]), ("b", &[&[(2, 0), (3, 0)]])]), whole);
    }

    #[test]
    fn a_chunk_must_have_the_times_that_the_index_says() {
        let longer = Chunk { maxt: TimestampMs(3), ..xor_chunk(&[(1, 0), (2, 0)]) };
        for chunk in [longer, xor_chunk(&[(1, 0), (5, 0), (4, 0)])] {
            assert_eq!(Digester::default().add_chunk(&chunk), Err(ChunkDefect::Times));
        }
    }
}
