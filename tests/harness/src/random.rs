//! Random numbers that a seed determines.

/// SplitMix64. Source: Steele, Lea, Flood: "Fast Splittable Pseudorandom Number Generators", 2014.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// Any seed will do, also 0 and consecutive ones.
    pub fn new(seed: u64) -> Random {
        Random(seed)
    }

    /// 64 random bits.
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number in `0..bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        // Small bounds only: there the bias of the remainder does not matter.
        self.bits() % bound
    }

    /// An index into a list of this length.
    pub fn index(&mut self, length: usize) -> usize {
        self.below(length as u64) as usize
    }

    /// A number in `low..high`.
    pub fn between(&mut self, low: i64, high: i64) -> i64 {
        low + self.below((high - low).cast_unsigned()).cast_signed()
    }

    /// A number in `[0, 1)`.
    pub fn unit(&mut self) -> f64 {
        (self.bits() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// True once in `n` times.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// True `n` times in a thousand.
    pub fn permille(&mut self, n: u32) -> bool {
        self.below(1000) < u64::from(n)
    }

    /// One of the items.
    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.index(items.len())]
    }

    /// An index into `weights`; the chance of each is in proportion to its weight.
    pub fn weighted(&mut self, weights: &[u32]) -> usize {
        let mut rest = self.below(weights.iter().copied().map(u64::from).sum());
        for (index, weight) in weights.iter().enumerate() {
            let weight = u64::from(*weight);
            if rest < weight {
                return index;
            }
            rest -= weight;
        }
        weights.len() - 1
    }
}

/// The seed in `NARTHEX_SEED`, or another one in each run. Prints it, so that a failure can be repeated.
pub fn seed(test: &str) -> u64 {
    let given = crate::variable("NARTHEX_SEED").and_then(|text| text.parse().ok());
    let seed = given.unwrap_or_else(|| crate::clock::real_ms().unsigned_abs() ^ u64::from(std::process::id()) << 44);
    eprintln!("{test}: NARTHEX_SEED={seed}");
    seed
}

/// So many consecutive seeds, which follow from [`seed`]. Neighbouring values of `NARTHEX_SEED` share none.
pub fn seeds(count: u64) -> std::ops::Range<u64> {
    // Small enough for tests to compute with.
    let first = Random::new(seed("seeds")).bits() >> 32;
    first..first + count
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seeds that were printed or recorded must repeat their runs.
    #[test]
    fn a_seed_gives_the_numbers_of_splitmix64() {
        let mut random = Random::new(1_234_567);
        let expected = [
            6_457_827_717_110_365_317,
            3_203_168_211_198_807_973,
            9_817_491_932_198_370_423,
            4_593_380_528_125_082_431,
        ];
        assert_eq!(expected.map(|_| random.bits()), expected);
    }

    #[test]
    fn numbers_stay_within_their_bounds() {
        let mut random = Random::new(0);
        for _ in 0..1000 {
            assert!((-3..2).contains(&random.between(-3, 2)));
            assert!((0.0..1.0).contains(&random.unit()));
            assert_eq!(random.weighted(&[0, 5, 0]), 1);
        }
        assert!(random.permille(1000) && !random.permille(0) && random.one_in(1));
    }
}
