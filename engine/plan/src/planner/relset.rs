//! Sets of range-table entries.

use std::fmt;

/// The number of members that are stored inline as bits, without an allocation.
const INLINE_BITS: usize = u128::BITS as usize;

/// A set of statement-wide range-table numbers. The representation is canonical, so equal sets compare equal.
#[derive(Clone, PartialEq, Eq, Hash, Default, PartialOrd, Ord)]
pub(crate) struct RelSet {
    inline_bits: u128,
    /// The bits of the members from `INLINE_BITS` on, if there are any. The last word is not zero.
    overflow_words: Option<Box<[u64]>>,
}

impl RelSet {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn single(rel: usize) -> Self {
        let mut set = RelSet::new();
        set.insert(rel);
        set
    }

    pub(crate) fn insert(&mut self, rel: usize) {
        match rel.checked_sub(INLINE_BITS) {
            None => self.inline_bits |= 1 << rel,
            Some(bit) => self.grow_overflow_words(bit / 64 + 1)[bit / 64] |= 1 << (bit % 64),
        }
    }

    #[inline]
    pub(crate) fn contains(&self, rel: usize) -> bool {
        match rel.checked_sub(INLINE_BITS) {
            None => self.inline_bits & (1 << rel) != 0,
            Some(bit) => self.word(bit / 64) & (1 << (bit % 64)) != 0,
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.inline_bits == 0 && self.overflow_words.is_none()
    }

    pub(crate) fn len(&self) -> usize {
        self.words().iter().fold(self.inline_bits.count_ones(), |sum, word| sum + word.count_ones()) as usize
    }

    #[inline]
    pub(crate) fn union(&self, other: &RelSet) -> RelSet {
        let is_small = self.overflow_words.is_none() && other.overflow_words.is_none();
        let overflow_words = if is_small { None } else { self.combine_overflow_words(other, |a, b| a | b) };
        RelSet { inline_bits: self.inline_bits | other.inline_bits, overflow_words }
    }

    #[inline]
    pub(crate) fn union_with(&mut self, other: &RelSet) {
        self.inline_bits |= other.inline_bits;
        if let Some(words) = &other.overflow_words {
            self.grow_overflow_words(words.len())
                .iter_mut()
                .zip(words.iter())
                .for_each(|(mine, theirs)| *mine |= theirs);
        }
    }

    #[inline]
    pub(crate) fn intersection(&self, other: &RelSet) -> RelSet {
        let overflow_words = if self.overflow_words.is_none() {
            None
        } else {
            self.combine_overflow_words(other, |a, b| a & b)
        };
        RelSet { inline_bits: self.inline_bits & other.inline_bits, overflow_words }
    }

    #[inline]
    pub(crate) fn difference(&self, other: &RelSet) -> RelSet {
        let overflow_words = if self.overflow_words.is_none() {
            None
        } else {
            self.combine_overflow_words(other, |a, b| a & !b)
        };
        RelSet { inline_bits: self.inline_bits & !other.inline_bits, overflow_words }
    }

    #[inline]
    pub(crate) fn overlaps(&self, other: &RelSet) -> bool {
        self.inline_bits & other.inline_bits != 0
            || self.overflow_words.is_some()
                && self.words().iter().zip(other.words()).any(|(a, b)| a & b != 0)
    }

    #[inline]
    pub(crate) fn is_subset_of(&self, other: &RelSet) -> bool {
        self.inline_bits & !other.inline_bits == 0
            && self.words().iter().enumerate().all(|(at, mine)| mine & !other.word(at) == 0)
    }

    /// The only member, if there is exactly one.
    pub(crate) fn only_member(&self) -> Option<usize> {
        let mut members = self.iter();
        members.next().filter(|_| members.next().is_none())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = usize> + '_ {
        let (mut bits, mut start, mut next_word) = (self.inline_bits, 0, 0);
        std::iter::from_fn(move || {
            while bits == 0 {
                bits = u128::from(*self.words().get(next_word)?);
                start = INLINE_BITS + 64 * next_word;
                next_word += 1;
            }
            let member = start + bits.trailing_zeros() as usize;
            bits &= bits - 1;
            Some(member)
        })
    }

    #[inline]
    fn words(&self) -> &[u64] {
        self.overflow_words.as_deref().unwrap_or(&[])
    }

    #[inline]
    fn word(&self, at: usize) -> u64 {
        self.words().get(at).copied().unwrap_or(0)
    }

    /// Grows `overflow_words` to at least `count` words and returns them. The caller must set a bit in the last one.
    fn grow_overflow_words(&mut self, count: usize) -> &mut [u64] {
        if self.words().len() < count {
            self.overflow_words = Some((0..count).map(|at| self.word(at)).collect());
        }
        self.overflow_words.as_deref_mut().unwrap_or_default()
    }

    /// Combines the `overflow_words` of two sets word by word with `operation`.
    #[inline(never)]
    fn combine_overflow_words(
        &self,
        other: &RelSet,
        operation: impl Fn(u64, u64) -> u64,
    ) -> Option<Box<[u64]>> {
        let word = |at: usize| operation(self.word(at), other.word(at));
        let last = (0..self.words().len().max(other.words().len())).rfind(|at| word(*at) != 0)?;
        Some((0..=last).map(word).collect())
    }
}

impl FromIterator<usize> for RelSet {
    fn from_iter<I: IntoIterator<Item = usize>>(rels: I) -> Self {
        let mut set = RelSet::new();
        rels.into_iter().for_each(|rel| set.insert(rel));
        set
    }
}

impl fmt::Debug for RelSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relation_sets_with_the_same_members_compare_equal() {
        let all: RelSet = [1, 70, 200].into_iter().collect();
        let rest = all.difference(&RelSet::single(200));
        assert_eq!(rest, [70, 1].into_iter().collect());
        assert_eq!(all.intersection(&rest), rest);
        assert!(rest.is_subset_of(&all) && !all.is_subset_of(&rest) && all.overlaps(&rest));
        assert_eq!(rest.difference(&rest), RelSet::new());
        assert_eq!(RelSet::single(70).only_member(), Some(70));
        assert_eq!(rest.only_member(), None);
    }

    #[test]
    fn operations_match_btreeset_across_word_boundaries() {
        use std::collections::BTreeSet;
        let members = [0, 64, 127, 128, 192, 700];
        let subset = |mask: usize| -> BTreeSet<usize> {
            (0..members.len()).filter(|at| (mask >> at) & 1 == 1).map(|at| members[at]).collect()
        };
        for (a, b) in (0..64).flat_map(|a| (0..64).map(move |b| (subset(a), subset(b)))) {
            let (x, y) = (RelSet::from_iter(a.iter().copied()), RelSet::from_iter(b.iter().copied()));
            assert_eq!(x.union(&y), RelSet::from_iter(&a | &b));
            assert_eq!(x.intersection(&y), RelSet::from_iter(&a & &b));
            assert_eq!(x.difference(&y), RelSet::from_iter(&a - &b));
            assert_eq!((x.overlaps(&y), x.is_subset_of(&y)), (!a.is_disjoint(&b), a.is_subset(&b)));
            assert_eq!((x.len(), x.is_empty()), (a.len(), a.is_empty()));
            assert_eq!(x.only_member(), a.first().copied().filter(|_| a.len() == 1));
            assert!(x.iter().eq(a.iter().copied()));
            assert!(members.iter().all(|member| x.contains(*member) == a.contains(member)));
        }
    }
}
