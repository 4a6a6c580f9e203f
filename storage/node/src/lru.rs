//! A map that evicts its least recently used entry.

use std::collections::HashMap;
use std::hash::Hash;

/// Marks either end of the linked list.
const END_OF_LIST: usize = usize::MAX;

struct LruEntry<K, V> {
    key: K,
    value: V,
    newer_index: usize,
    older_index: usize,
}

/// A map of at most `capacity` entries. Entries live in one vector, linked by the order of their use.
pub struct Lru<K, V> {
    capacity: usize,
    index_by_key: HashMap<K, usize>,
    entries: Vec<LruEntry<K, V>>,
    newest_index: usize,
    oldest_index: usize,
}

impl<K: Copy + Eq + Hash, V> Lru<K, V> {
    /// Creates an empty map for up to `capacity` entries. With zero, it stores nothing.
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity,
            index_by_key: HashMap::new(),
            entries: Vec::new(),
            newest_index: END_OF_LIST,
            oldest_index: END_OF_LIST,
        }
    }

    /// The value of `key`, which becomes the most recently used.
    pub fn get(&mut self, key: K) -> Option<&V> {
        let place = *self.index_by_key.get(&key)?;
        self.unlink(place);
        self.link_as_newest(place);
        Some(&self.entries[place].value)
    }

    /// Sets the value of `key`, which becomes the most recently used. The least recently used entry may be evicted.
    pub fn insert(&mut self, key: K, value: V) {
        if self.capacity == 0 {
            return;
        }
        let place = if let Some(&place) = self.index_by_key.get(&key) {
            self.entries[place].value = value;
            self.unlink(place);
            place
        } else if self.entries.len() < self.capacity {
            self.entries.push(LruEntry { key, value, newer_index: END_OF_LIST, older_index: END_OF_LIST });
            self.entries.len() - 1
        } else {
            let place = self.oldest_index;
            self.unlink(place);
            self.index_by_key.remove(&self.entries[place].key);
            self.entries[place].key = key;
            self.entries[place].value = value;
            place
        };
        self.index_by_key.insert(key, place);
        self.link_as_newest(place);
    }

    /// Removes the entry for `key`.
    pub fn remove(&mut self, key: K) {
        let Some(place) = self.index_by_key.remove(&key) else { return };
        self.unlink(place);
        let last = self.entries.len() - 1;
        self.entries.swap_remove(place);
        if place == last {
            return;
        }
        // The last entry moved into the removed one's position, so update its neighbours and the key map.
        let (newer, older) = (self.entries[place].newer_index, self.entries[place].older_index);
        self.index_by_key.insert(self.entries[place].key, place);
        match newer {
            END_OF_LIST => self.newest_index = place,
            _ => self.entries[newer].older_index = place,
        }
        match older {
            END_OF_LIST => self.oldest_index = place,
            _ => self.entries[older].newer_index = place,
        }
    }

    /// Removes every entry for which `keep` is false.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        let entries = std::mem::take(&mut self.entries);
        let mut by_age: Vec<usize> = Vec::with_capacity(entries.len());
        let mut place = self.oldest_index;
        while place != END_OF_LIST {
            by_age.push(place);
            place = entries[place].newer_index;
        }
        self.index_by_key.clear();
        (self.newest_index, self.oldest_index) = (END_OF_LIST, END_OF_LIST);
        let mut entries: Vec<Option<LruEntry<K, V>>> = entries.into_iter().map(Some).collect();
        for place in by_age {
            let entry = entries[place].take().expect("an entry is linked once");
            if keep(&entry.key, &entry.value) {
                self.insert(entry.key, entry.value);
            }
        }
    }

    fn unlink(&mut self, index: usize) {
        let (newer, older) = (self.entries[index].newer_index, self.entries[index].older_index);
        match newer {
            END_OF_LIST => self.newest_index = older,
            _ => self.entries[newer].older_index = older,
        }
        match older {
            END_OF_LIST => self.oldest_index = newer,
            _ => self.entries[older].newer_index = newer,
        }
    }

    fn link_as_newest(&mut self, index: usize) {
        self.entries[index].newer_index = END_OF_LIST;
        self.entries[index].older_index = self.newest_index;
        match self.newest_index {
            END_OF_LIST => self.oldest_index = index,
            newest => self.entries[newest].newer_index = index,
        }
        self.newest_index = index;
    }
}

#[cfg(test)]
mod tests {
    use super::Lru;

    fn get_all(lru: &mut Lru<u32, &'static str>, keys: &[u32]) -> Vec<Option<&'static str>> {
        keys.iter().map(|key| lru.get(*key).copied()).collect()
    }

    #[test]
    fn evicts_the_least_recently_used() {
        let mut lru = Lru::new(2);
        lru.insert(1, "one");
        lru.insert(2, "two");
        assert_eq!(lru.get(1), Some(&"one"));
        lru.insert(3, "three");
        assert_eq!(lru.get(2), None);
        assert_eq!(lru.get(1), Some(&"one"));
        assert_eq!(lru.get(3), Some(&"three"));
        lru.insert(3, "drei");
        lru.remove(9);
        lru.retain(|key, _| *key != 1);
        assert_eq!(lru.get(1), None);
        lru.insert(4, "four");
        lru.insert(5, "five");
        assert_eq!(get_all(&mut lru, &[3, 4, 5]), [None, Some("four"), Some("five")]);
        lru.remove(4);
        assert_eq!(get_all(&mut lru, &[4, 5]), [None, Some("five")]);
        lru.insert(6, "six");
        lru.insert(7, "seven");
        assert_eq!(get_all(&mut lru, &[5, 6, 7]), [None, Some("six"), Some("seven")]);
    }
}
