//! Sets of TIDs, for bitmap scans (PostgreSQL's src/backend/nodes/tidbitmap.c).
//!
//! For each page the set stores the slots of its rows. Once the set exceeds its memory limit, some pages are stored as
//! a whole instead. Such a page is *lossy*, and its rows must be rechecked.

use redoubt_access::Tid;

/// A set of rows of one table, grouped by page. After insertions it must be [normalised](TidBitmap::normalize) before
/// it is read.
#[derive(Debug, Default)]
pub(crate) struct TidBitmap {
    /// The bitmap words. After `normalize`, they are in ascending order, and a lossy page has only one word.
    words: Vec<BitmapWord>,
    /// The number of words already consumed by `pop_page`.
    consumed_words: usize,
    /// The number of words above which the set is normalised (sorted and merged) automatically, which bounds its
    /// memory.
    max_words: usize,
    /// The maximum number of exact (not lossy) pages.
    max_exact_pages: usize,
    exact_page_count: usize,
    /// Whether the pages that are not lossy may also have rows that fail the index conditions.
    pub(crate) needs_recheck: bool,
}

/// The bits for 64 line pointers of one heap page. Bit `n` represents line pointer `64 * (word_number - 1) + n`.
#[derive(Clone, Copy, Debug)]
struct BitmapWord {
    block: u32,
    word_number: u16,
    bits: u64,
}

impl BitmapWord {
    fn sort_key(&self) -> u64 {
        u64::from(self.block) << 16 | u64::from(self.word_number)
    }

    fn first_slot(&self) -> u16 {
        self.word_number
            .checked_sub(1)
            .map_or(0, |before| before * WORD_BITS + self.bits.trailing_zeros() as u16)
    }
}

/// The word number that marks a lossy page.
const LOSSY_WORD_NUMBER: u16 = 0;
/// The approximate memory used per page.
const MEMORY_PER_PAGE_BYTES: usize = 96;
/// The number of words at which the set is normalised (sorted and merged) even if memory is plentiful. Until then, each
/// row that is inserted out of order takes a word of its own.
const MAX_UNSORTED_WORDS: usize = 1 << 16;
const WORD_BITS: u16 = 64;

impl TidBitmap {
    /// Creates an empty TID bitmap that uses about `bytes` of memory before it becomes lossy.
    pub(crate) fn new(bytes: usize) -> Self {
        let max_exact_pages = (bytes / MEMORY_PER_PAGE_BYTES).max(16);
        TidBitmap {
            words: Vec::with_capacity(32),
            consumed_words: 0,
            max_words: max_exact_pages.min(MAX_UNSORTED_WORDS),
            max_exact_pages,
            exact_page_count: 0,
            needs_recheck: false,
        }
    }

    fn pages(&self) -> impl Iterator<Item = &[BitmapWord]> {
        self.words[self.consumed_words..].chunk_by(|a, b| a.block == b.block)
    }

    /// Returns the block numbers of the remaining pages, in order.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = u32> {
        self.pages().map(|page| page[0].block)
    }

    /// Returns the block number and first line pointer number of each remaining page, in order.
    pub(crate) fn first_tid_per_page(&self) -> impl Iterator<Item = (u32, u16)> {
        self.pages().map(|page| (page[0].block, page[0].first_slot()))
    }

    /// Adds a row.
    #[inline]
    pub(crate) fn insert(&mut self, tid: Tid) {
        self.add_word(BitmapWord {
            block: tid.block,
            word_number: tid.slot / WORD_BITS + 1,
            bits: 1 << (tid.slot % WORD_BITS),
        });
    }

    /// Adds whole pages, as lossy entries.
    pub(crate) fn insert_lossy_pages(&mut self, blocks: std::ops::Range<u32>) {
        blocks.for_each(|block| self.add_word(BitmapWord { block, word_number: LOSSY_WORD_NUMBER, bits: 0 }));
    }

    #[inline]
    fn add_word(&mut self, word: BitmapWord) {
        match self.words.last_mut() {
            Some(last) if last.sort_key() == word.sort_key() => last.bits |= word.bits,
            _ => self.words.push(word),
        }
        if self.words.len() > self.max_words {
            self.normalize();
        }
    }

    /// Sorts and merges the words. If the set exceeds its limit, makes enough pages lossy to leave space for growth.
    pub(crate) fn normalize(&mut self) {
        self.words.sort_by_key(BitmapWord::sort_key);
        self.merge_duplicate_words();
        if self.exact_page_count > self.max_exact_pages {
            let pages = self
                .words
                .chunk_by_mut(|a, b| a.block == b.block)
                .filter(|page| page[0].word_number != LOSSY_WORD_NUMBER);
            pages
                .take(self.exact_page_count - self.max_exact_pages / 2)
                .for_each(|page| page[0].word_number = LOSSY_WORD_NUMBER);
            self.merge_duplicate_words();
        }
        self.max_words = self.max_exact_pages.min(MAX_UNSORTED_WORDS).max(2 * self.words.len());
    }

    fn merge_duplicate_words(&mut self) {
        self.words.dedup_by(|word, kept| {
            let is_covered = word.block == kept.block
                && (word.word_number == kept.word_number || kept.word_number == LOSSY_WORD_NUMBER);
            kept.bits |= if is_covered { word.bits } else { 0 };
            is_covered
        });
        self.exact_page_count = self.pages().filter(|page| page[0].word_number != LOSSY_WORD_NUMBER).count();
    }

    /// Adds all rows of another set.
    pub(crate) fn union_with(&mut self, other: TidBitmap) {
        self.needs_recheck |= other.needs_recheck;
        other.words.into_iter().for_each(|word| self.add_word(word));
    }

    /// Keeps only the rows that are, or may be, in both sets. `normalize` must have been called on both.
    pub(crate) fn intersect(&mut self, other: &TidBitmap) {
        let (mut common, mut others) = (Vec::new(), other.pages().peekable());
        let mut needs_recheck = self.needs_recheck || other.needs_recheck;
        for page in self.pages() {
            while others.next_if(|with| with[0].block < page[0].block).is_some() {}
            let Some(with) = others.next_if(|with| with[0].block == page[0].block) else { continue };
            needs_recheck |= [page, with].iter().any(|words| words[0].word_number == LOSSY_WORD_NUMBER);
            match (page[0].word_number, with[0].word_number) {
                (_, LOSSY_WORD_NUMBER) => common.extend_from_slice(page),
                // This page is lossy, so use the other set's rows for it.
                (LOSSY_WORD_NUMBER, _) => common.extend_from_slice(with),
                _ => common.extend(page.iter().filter_map(|word| {
                    let bits =
                        word.bits & with.iter().find(|with| with.word_number == word.word_number)?.bits;
                    (bits != 0).then_some(BitmapWord { bits, ..*word })
                })),
            }
        }
        (self.words, self.needs_recheck) = (common, needs_recheck);
    }

    /// Whether the set has no rows.
    pub(crate) fn is_empty(&self) -> bool {
        self.words.len() == self.consumed_words
    }

    /// Removes the lowest-numbered page and returns its block number. Fills `rows` with its TIDs in ascending order, or
    /// leaves it empty if the page is lossy.
    #[inline]
    pub(crate) fn pop_page(&mut self, rows: &mut Vec<Tid>) -> Option<u32> {
        rows.clear();
        let block = self.words.get(self.consumed_words)?.block;
        while let Some(mut word) =
            self.words.get(self.consumed_words).copied().filter(|word| word.block == block)
        {
            while word.word_number != LOSSY_WORD_NUMBER && word.bits != 0 {
                rows.push(Tid::new(block, word.first_slot()));
                word.bits &= word.bits - 1;
            }
            self.consumed_words += 1;
        }
        Some(block)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn random_tids(seed: u64, len: usize, blocks: u64) -> Vec<(u32, u16)> {
        let mut state = seed;
        let mut next = |range: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % range
        };
        (0..len).map(|_| (next(blocks) as u32, next(290) as u16 + 1)).collect()
    }

    fn build_bitmap(rows: &[(u32, u16)], bytes: usize) -> TidBitmap {
        let mut map = TidBitmap::new(bytes);
        rows.iter().for_each(|(block, slot)| map.insert(Tid::new(*block, *slot)));
        map.normalize();
        map
    }

    /// Returns every row that the set may contain, assuming that each page has 290 slots.
    fn possible_rows(mut map: TidBitmap) -> BTreeSet<(u32, u16)> {
        let (mut found, mut rows) = (BTreeSet::new(), Vec::new());
        while let Some(block) = map.pop_page(&mut rows) {
            found.extend(rows.iter().map(|row| (row.block, row.slot)));
            if rows.is_empty() {
                found.extend((1..=290).map(|slot| (block, slot)));
            }
        }
        found
    }

    #[test]
    fn union_and_intersection_match_ordinary_sets() {
        for seed in 0..40 {
            let (a, b) = (random_tids(seed, 300, 20), random_tids(seed + 1000, 300, 20));
            let (set_a, set_b): (BTreeSet<_>, BTreeSet<_>) =
                (a.iter().copied().collect(), b.iter().copied().collect());
            let mut union = build_bitmap(&a, 1 << 20);
            union.union_with(build_bitmap(&b, 1 << 20));
            union.normalize();
            assert_eq!(possible_rows(union), set_a.union(&set_b).copied().collect());
            let mut both = build_bitmap(&a, 1 << 20);
            both.intersect(&build_bitmap(&b, 1 << 20));
            assert_eq!(possible_rows(both), set_a.intersection(&set_b).copied().collect());
        }
    }

    #[test]
    fn lossy_bitmap_loses_no_rows() {
        for seed in 0..20 {
            let (a, b) = (random_tids(seed, 500, 200), random_tids(seed + 1000, 500, 200));
            let (set_a, set_b): (BTreeSet<_>, BTreeSet<_>) =
                (a.iter().copied().collect(), b.iter().copied().collect());
            let mut union = build_bitmap(&a, 0);
            assert!(union.exact_page_count <= 16);
            union.union_with(build_bitmap(&b, 0));
            union.normalize();
            assert!(union.exact_page_count <= 16);
            assert!(possible_rows(union).is_superset(&set_a.union(&set_b).copied().collect()));
            let mut both = build_bitmap(&a, 0);
            both.intersect(&build_bitmap(&b, 1 << 20));
            assert!(possible_rows(both).is_superset(&set_a.intersection(&set_b).copied().collect()));
        }
    }
}
