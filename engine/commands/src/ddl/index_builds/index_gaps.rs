//! Adds the missing entries to a B-tree while other transactions write to it.

use super::build_entry::BuildEntry;
use super::index_build::{SortedIndexEntries, report_entry_added};
use redoubt_access::{BTree, Heap, IndexInsertResult, Liveness, Tid, UniqueCheckMode};
use redoubt_error::PgResult;
use redoubt_plan::metadata::{IndexForm, IndexInfo};
use redoubt_statement::transaction::Transaction;

/// Inserts the entries missing from a B-tree that has concurrent writers. Returns the total number of entries that the
/// index should have, or the TID of a row with a duplicate key.
pub(crate) fn insert_missing_entries(
    tx: Transaction<'_>,
    heap: &Heap,
    tree: &BTree,
    keys: &mut SortedIndexEntries,
) -> PgResult<Result<u64, Tid>> {
    let mut entries = 0_u64;
    while let Some(pair) = keys.entries.next(&mut BuildEntry::try_compare)? {
        for (tid, payload) in pair.tids_and_payloads(matches!(keys.index_info.form, IndexForm::Gin(_))) {
            let single = BuildEntry::new(pair.key(), payload, tid, (pair.is_live, pair.has_null_key));
            if !insert_entry_if_missing(tx, heap, tree, &keys.index_info, &single)? {
                return Ok(Err(tid));
            }
            report_entry_added(tx, &mut entries)?;
        }
    }
    Ok(Ok(entries))
}

/// Inserts a row's entry unless it exists. Returns false if the index is unique and another live row has the same key.
fn insert_entry_if_missing(
    tx: Transaction<'_>,
    heap: &Heap,
    tree: &BTree,
    index: &IndexInfo,
    pair: &BuildEntry,
) -> PgResult<bool> {
    if tree.contains(pair.key(), pair.tid)? {
        return Ok(true);
    }
    let insert_unchecked = || tree.insert(pair.key(), pair.tid, pair.payload()).map(|()| true);
    if !index.unique || !pair.is_live || pair.has_null_key && !index.nulls_not_distinct {
        return insert_unchecked();
    }
    let txn = tx.txn();
    while let IndexInsertResult::Conflict(_) =
        tree.insert_unique(txn, heap, pair.key(), pair.tid, pair.payload(), UniqueCheckMode::Immediate)?
    {
        match heap.row_liveness(txn, pair.tid)? {
            Liveness::Live(_) => return Ok(false),
            Liveness::InProgress(xid, _) => txn.wait_for_xid(xid)?,
            // The row has been deleted since, but some snapshots may still see it.
            Liveness::Dead => return insert_unchecked(),
        }
    }
    Ok(true)
}
