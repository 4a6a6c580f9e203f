//! A bounded per-session cache, keyed by statement text.

use rustc_hash::FxHashMap;

/// The maximum number of cached statements.
const MAX_CACHED_STATEMENTS: usize = 256;
/// The maximum length of a statement text that is cached. Longer texts are usually lists of values, and do not recur.
const MAX_TEXT_BYTES: usize = 16 * 1024;

/// A bounded map from statement text to a value. Entries that have not been used recently are evicted.
pub struct BoundedTextMap<T> {
    entries: FxHashMap<String, Entry<T>>,
}

struct Entry<T> {
    value: T,
    /// Whether the entry has been used since the last eviction pass.
    was_recently_used: bool,
}

impl<T> Default for BoundedTextMap<T> {
    fn default() -> Self {
        Self { entries: FxHashMap::default() }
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

    /// Stores a value for a statement text, unless the text is too long.
    pub fn insert(&mut self, text: String, value: T) {
        if text.len() > MAX_TEXT_BYTES {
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
    fn long_text_is_not_cached() {
        let mut remembered = BoundedTextMap::default();
        let text = "x".repeat(MAX_TEXT_BYTES + 1);
        remembered.insert(text.clone(), ());
        assert_eq!(remembered.get_mut(&text), None);
    }
}
