//! Seeded random numbers. Each part of a run uses its own stream, so that disabling one kind of fault does not change
//! the numbers that the other parts get.

/// A seeded random number generator: SplitMix64 (Steele and others, OOPSLA 2014).
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    /// Creates the generator for the given stream of a seed.
    pub fn new(seed: u64, stream: u64) -> Rng {
        let mut rng = Rng(seed ^ stream.wrapping_mul(0xd6e8_feb8_6659_fd93));
        rng.next();
        Rng(rng.next() ^ seed.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// Returns the next random number.
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a random number below `limit`, which must not be zero.
    pub fn next_below(&mut self, limit: usize) -> usize {
        (self.next() % limit as u64) as usize
    }

    /// Returns a random number from `low` to `high` inclusive.
    pub fn next_between(&mut self, low: u64, high: u64) -> u64 {
        low + self.next() % (high - low + 1)
    }

    /// Returns true with a probability of `permille` in a thousand.
    pub fn chance_permille(&mut self, permille: u64) -> bool {
        self.next() % 1000 < permille
    }

    /// Returns a random interval with the given mean. Most are shorter than the mean, and a few are much longer.
    pub fn next_interval(&mut self, mean: u64) -> u64 {
        // The product of two uniform numbers needs no logarithm, so the result is the same on every machine.
        let (a, b) = (self.next_between(1, 2 * mean), self.next_between(1, 2 * mean));
        (a * b / mean.max(1)).max(1)
    }

    /// Returns a random element, or `None` if the slice is empty.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        if from.is_empty() { None } else { Some(&from[self.next_below(from.len())]) }
    }
}
