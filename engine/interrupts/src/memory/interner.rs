//! Interning, so that sessions share one copy of a value that many of them cache.

use parking_lot::Mutex;
use std::collections::HashSet;
use std::hash::Hash;
use std::sync::Arc;

/// The size at which the table of interned values is cleared, which bounds the memory of unused values. Values that are
/// already shared remain shared.
const MAX_TABLE_BYTES: usize = 4 << 20;
/// The estimated overhead of an entry, excluding its value.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// A table of recently interned values.
pub struct Interner<T: ?Sized>(Mutex<Option<InternTable<T>>>);

struct InternTable<T: ?Sized> {
    values: HashSet<Arc<T>>,
    bytes: usize,
}

impl<T: ?Sized + Eq + Hash> Interner<T> {
    /// Creates an empty interner.
    pub const fn empty() -> Self {
        Interner(Mutex::new(None))
    }

    /// Replaces `value` with an equal interned value if there is one, and otherwise adds it to the table.
    pub fn intern(&self, value: &mut Arc<T>) {
        let bytes = size_of_val(&**value) + ENTRY_OVERHEAD_BYTES;
        if bytes > MAX_TABLE_BYTES {
            return;
        }
        let shared = super::without_memory_accounting(|| {
            let mut table = self.0.lock();
            if let Some(known) = table.as_ref().and_then(|table| table.values.get(&**value)) {
                return known.clone();
            }
            table.take_if(|table| table.bytes + bytes > MAX_TABLE_BYTES);
            let table = table.get_or_insert_with(|| InternTable { values: HashSet::new(), bytes: 0 });
            table.values.insert(value.clone());
            table.bytes += bytes;
            value.clone()
        });
        *value = shared;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_are_shared_and_unused_ones_are_dropped() {
        let interner = Interner::<str>::empty();
        let [mut first, mut second] = ["same", "same"].map(Arc::from);
        interner.intern(&mut first);
        interner.intern(&mut second);
        assert!(Arc::ptr_eq(&first, &second));
        for number in 0..MAX_TABLE_BYTES / 1000 {
            interner.intern(&mut format!("{number:1000}").into());
        }
        assert_eq!(Arc::strong_count(&first), 2);
    }
}
