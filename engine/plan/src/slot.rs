//! Slots: the registers of a statement's frame.
//!
//! Each execution of a plan owns one frame, a flat vector of datums. Every scanned column, constant, parameter and
//! intermediate result of every query level has its own slot in it. An expression therefore reads its inputs where the
//! scans have put them. Rows are never copied on their way up the tree, and a correlated subquery sees the outer row at
//! no cost. Nodes that buffer rows (sorts, hash tables, materialized inputs) save the live slots, and restore them when
//! they return a row.

use std::fmt;

/// The index of one datum in the frame, which is the vector of values of a statement's execution.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct Slot(pub u32);

impl Slot {
    /// The slot as an index into the frame.
    #[inline]
    pub fn index(self) -> usize {
        self.0 as usize
    }

    /// Returns the slot `offset` positions after this one, within a group that was allocated together.
    #[inline]
    pub fn plus(self, offset: usize) -> Slot {
        Slot(self.0 + offset as u32)
    }
}

/// The value slots of a table's row, one for each attribute. A separate type prevents reading them directly, because
/// TOASTed values in the row may not have been fetched yet. The executor provides the whole row only after fetching
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowSlots(pub(crate) Slot);

impl RowSlots {
    /// The slot of a column, counted from 0.
    #[inline]
    pub fn column_slot(self, column: usize) -> Slot {
        self.0.plus(column)
    }
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s{}", self.0)
    }
}

/// A set of slots, as a bitmap.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SlotSet {
    words: Vec<u64>,
}

impl SlotSet {
    /// The empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds one slot, and returns whether it was new.
    pub fn insert(&mut self, slot: Slot) -> bool {
        let (word, bit) = (slot.index() / 64, slot.index() % 64);
        if self.words.len() <= word {
            self.words.resize(word + 1, 0);
        }
        let fresh = self.words[word] & (1 << bit) == 0;
        self.words[word] |= 1 << bit;
        fresh
    }

    /// Whether the slot is in the set.
    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.words.get(slot.index() / 64).is_some_and(|word| word & (1 << (slot.index() % 64)) != 0)
    }

    /// Adds every slot of the other set.
    pub fn union_with(&mut self, other: &SlotSet) {
        if self.words.len() < other.words.len() {
            self.words.resize(other.words.len(), 0);
        }
        for (mine, theirs) in self.words.iter_mut().zip(&other.words) {
            *mine |= theirs;
        }
    }

    /// Removes every slot of the other set.
    pub fn subtract(&mut self, other: &SlotSet) {
        for (mine, theirs) in self.words.iter_mut().zip(&other.words) {
            *mine &= !theirs;
        }
    }

    /// Keeps only the slots that are in the other set too.
    pub fn intersect_with(&mut self, other: &SlotSet) {
        for (at, mine) in self.words.iter_mut().enumerate() {
            *mine &= other.words.get(at).copied().unwrap_or(0);
        }
    }

    /// Whether the two sets share a slot.
    #[inline]
    pub fn intersects(&self, other: &SlotSet) -> bool {
        self.words.iter().zip(&other.words).any(|(mine, theirs)| mine & theirs != 0)
    }

    /// Whether the set is empty.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    /// The slots in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Slot> + '_ {
        self.words.iter().enumerate().flat_map(|(at, &word)| {
            let rests = std::iter::successors(Some(word), |rest| Some(rest & rest.wrapping_sub(1)));
            rests.take_while(|rest| *rest != 0).map(move |rest| Slot(at as u32 * 64 + rest.trailing_zeros()))
        })
    }
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> Self {
        let mut set = SlotSet::new();
        for slot in slots {
            set.insert(slot);
        }
        set
    }
}

impl Extend<Slot> for SlotSet {
    fn extend<I: IntoIterator<Item = Slot>>(&mut self, slots: I) {
        for slot in slots {
            self.insert(slot);
        }
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot_set_from(slots: &[u32]) -> SlotSet {
        slots.iter().map(|&slot| Slot(slot)).collect()
    }

    #[test]
    fn slot_set_union_intersection_and_difference_are_correct() {
        let mut left = slot_set_from(&[1, 64, 200]);
        assert!(left.contains(Slot(64)) && !left.contains(Slot(63)) && !left.contains(Slot(900)));
        assert!(left.intersects(&slot_set_from(&[200])) && !left.intersects(&slot_set_from(&[0, 65])));
        left.union_with(&slot_set_from(&[3]));
        left.subtract(&slot_set_from(&[64]));
        assert_eq!(left.iter().map(|slot| slot.0).collect::<Vec<_>>(), [1, 3, 200]);
        left.intersect_with(&slot_set_from(&[3, 200, 201]));
        assert_eq!(left.iter().map(|slot| slot.0).collect::<Vec<_>>(), [3, 200]);
        left.intersect_with(&SlotSet::new());
        assert!(left.is_empty());
    }
}
