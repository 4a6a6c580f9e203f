//! A bounded per-session cache, keyed by statement text.

use rustc_hash::{FxBuildHasher, FxHashMap};
use std::hash::BuildHasher;

/// The maximum number of cached statements.
const MAX_CACHED_STATEMENTS: usize = 256;
/// A text that is longer than this is usually a list of values, and does not recur. It is cached only once it has.
const LONG_TEXT_BYTES: usize = 16 * 1024;
/// The maximum total length of the long texts in the cache.
const MAX_LONG_TEXTS_BYTES: usize = 256 * 1024;
/// The number of long texts for which the cache remembers that it has refused them.
const MAX_REFUSED_TEXTS: usize = 16;

/// A bounded map from statement text to a value. Entries that have not been used recently are evicted.
pub struct BoundedTextMap<T> {
    entries: FxHashMap<String, Entry<T>>,
    /// The hashes of the long texts that were refused most recently, the latest last.
    refused_texts: Vec<u64>,
}

struct Entry<T> {
    value: T,
    /// Whether the entry has been used since the last eviction pass.
    was_recently_used: bool,
}

impl<T> Default for BoundedTextMap<T> {
    fn default() -> Self {
        Self { entries: FxHashMap::default(), refused_texts: Vec::new() }
    }
}

impl<T> BoundedTextMap<T> {
    /// Returns the value for a text, and marks the entry as used.
    pub fn get_mut(&mut self, text: &str) -> Option<&mut T> {
        let entry = self.entries.get_mut(text)?;
        entry.was_recently_used = true;
        Some(&mut entry.value)
    }

    /// Removes the entry for a text.
    pub fn remove(&mut self, text: &str) {
        self.entries.remove(text);
    }

    /// Stores a value for a statement text, unless the text is long and has not been offered before.
    pub fn insert(&mut self, text: String, value: T) {
        if text.len() > LONG_TEXT_BYTES && !self.admit_long_text(&text) {
            return;
        }
        if self.entries.len() >= MAX_CACHED_STATEMENTS {
            self.entries.retain(|_, entry| std::mem::take(&mut entry.was_recently_used));
        }
        if self.entries.len() >= MAX_CACHED_STATEMENTS {
            self.entries.clear();
        }
        self.entries.insert(text, Entry { value, was_recently_used: false });
    }

    /// Returns whether a long text may be stored, and makes room for it if so.
    #[cold]
    fn admit_long_text(&mut self, text: &str) -> bool {
        let Some(mut room) = MAX_LONG_TEXTS_BYTES.checked_sub(text.len()) else { return false };
        let hash = FxBuildHasher.hash_one(text);
        if !self.refused_texts.contains(&hash) && !self.entries.contains_key(text) {
            if self.refused_texts.len() == MAX_REFUSED_TEXTS {
                self.refused_texts.remove(0);
            }
            self.refused_texts.push(hash);
            return false;
        }
        self.entries.retain(|other, _| {
            other.len() <= LONG_TEXT_BYTES || room.checked_sub(other.len()).map(|left| room = left).is_some()
        });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequently_used_entry_is_not_evicted() {
        let mut remembered = BoundedTextMap::default();
        for number in 0..10 * MAX_CACHED_STATEMENTS {
            remembered.insert(format!("select {number}"), number);
            assert_eq!(remembered.get_mut("select 0"), Some(&mut 0));
            assert!(remembered.entries.len() <= MAX_CACHED_STATEMENTS);
        }
        assert_eq!(remembered.get_mut("select 1"), None);
    }

    #[test]
    fn long_text_is_cached_once_it_recurs() {
        let mut remembered = BoundedTextMap::default();
        for (bytes, is_cached) in [(LONG_TEXT_BYTES + 1, true), (MAX_LONG_TEXTS_BYTES + 1, false)] {
            let text = "x".repeat(bytes);
            remembered.insert(text.clone(), ());
            assert_eq!(remembered.get_mut(&text), None);
            remembered.insert(text.clone(), ());
            assert_eq!(remembered.get_mut(&text).is_some(), is_cached);
        }
    }

    #[test]
    fn long_texts_displace_only_each_other() {
        let mut remembered = BoundedTextMap::default();
        remembered.insert("short".into(), ());
        for number in 0..100 {
            let text = "x".repeat(LONG_TEXT_BYTES + 1 + number * 500);
            (0..2).for_each(|_| remembered.insert(text.clone(), ()));
            assert!(remembered.get_mut(&text).is_some() && remembered.get_mut("short").is_some());
            let bytes: usize = remembered.entries.keys().map(String::len).sum();
            assert!(bytes <= MAX_LONG_TEXTS_BYTES + "short".len());
        }
    }
}
