//! Seeded random choices.

/// A small seeded random number generator (xorshift).
#[derive(Clone)]
pub struct SeededRng(u64);

impl SeededRng {
    /// Creates a generator. The same seed always gives the same sequence.
    pub fn new(seed: u64) -> SeededRng {
        let mut rng = SeededRng((seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        for _ in 0..8 {
            rng.next_below(2);
        }
        rng
    }

    /// Returns a random number in `0..bound`.
    pub fn next_below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) as usize % bound
    }

    /// Returns true with a probability of `percent` in 100.
    pub fn chance(&mut self, percent: usize) -> bool {
        self.next_below(100) < percent
    }

    /// Returns a random number from `low` to `high`, inclusive.
    pub fn between(&mut self, low: i32, high: i32) -> i32 {
        low + self.next_below((high - low + 1) as usize) as i32
    }

    /// Replaces each `{a|b}` in the text with one random alternative. `||` between spaces is kept as the SQL operator.
    pub fn expand_alternatives(&mut self, text: &str) -> String {
        let mut text = text.replace(" || ", "\0");
        while let Some(start) = text.rfind('{') {
            let end = start + text[start..].find('}').expect("a template closes its braces");
            let alternatives: Vec<&str> = text[start + 1..end].split('|').collect();
            let chosen = self.pick(&alternatives).to_string();
            text.replace_range(start..=end, &chosen);
        }
        text.replace('\0', " || ")
    }

    /// Returns a random element of the slice.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.next_below(items.len())]
    }
}
