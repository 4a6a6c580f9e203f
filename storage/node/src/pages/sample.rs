//! An evenly spaced sample of a store's page numbers, from which the scrub chooses where to start.

/// The sample is halved when it reaches this size.
const MAX_SAMPLED_PAGES: usize = 2048;

#[derive(Default)]
pub(super) struct PageSample {
    pages: Vec<u64>,
    seen_count: u64,
    halvings: u32,
}

impl PageSample {
    pub fn add(&mut self, page: u64) {
        if self.seen_count.is_multiple_of(1 << self.halvings) {
            self.pages.push(page);
        }
        self.seen_count += 1;
        if self.pages.len() == MAX_SAMPLED_PAGES {
            self.pages = self.pages.iter().step_by(2).copied().collect();
            self.halvings += 1;
        }
    }

    /// Returns a sampled page. Consecutive values of `turn` give pages that are spread evenly over the sample.
    pub fn choose(&self, turn: u64) -> Option<u64> {
        // The multiples of the golden ratio fill the unit interval evenly.
        let fraction = turn.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        self.pages.get(((fraction * self.pages.len() as u64) >> 32) as usize).copied()
    }
}
