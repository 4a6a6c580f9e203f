//! Inserts a row's entries into an index of any kind.

use crate::context::{ExecContext, OpenIndex};
use redoubt_access::{Heap, IndexInsertResult, LeafHint, NewEntry, UniqueCheckMode, split_gin_keys};
use redoubt_error::PgResult;

impl OpenIndex {
    /// Inserts the entries for a row of `heap`, and passes each of their keys to `on_key`. With `unique`, a B-tree is
    /// searched for duplicates.
    ///
    /// # Errors
    /// Fails if a page cannot be written, a wait fails, or `on_key` fails.
    #[inline]
    pub fn insert(
        &mut self,
        ctx: &ExecContext<'_>,
        heap: &Heap,
        entry: NewEntry<'_>,
        unique: Option<UniqueCheckMode>,
        hint: &mut LeafHint,
        on_key: impl Fn(&[u8]) -> PgResult<()>,
    ) -> PgResult<IndexInsertResult> {
        let (NewEntry { key, tid, payload, .. }, mut inserted) = (entry, IndexInsertResult::Done);
        match (self, unique) {
            (OpenIndex::Vector(index), _) => index.insert(key, tid)?,
            (OpenIndex::Gist(tree, columns), _) => tree.insert(columns, &[key, payload].concat(), tid, 0)?,
            (OpenIndex::Brin(brin), _) => brin.add_row_to_summary(tid, key)?,
            (OpenIndex::Gin(tree), _) => {
                for key in split_gin_keys(key) {
                    ctx.check_for_interrupts()?;
                    tree.insert_row(heap, key, tid, &[])?;
                    on_key(key)?;
                }
                return Ok(inserted);
            }
            (OpenIndex::BTree(tree), None) => tree.insert_with_hint(Some(heap), entry, hint)?,
            (OpenIndex::BTree(tree), Some(unique)) => {
                inserted = tree.insert_unique_with_hint(ctx.storage.txn, heap, entry, unique, hint)?
            }
        }
        on_key(key).map(|()| inserted)
    }
}
