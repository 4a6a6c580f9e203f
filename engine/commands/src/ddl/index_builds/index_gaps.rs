//! Completing a B-tree while others write to it.

use super::index_build::{SortedKeys, count_entry};
use super::index_pair::Pair;
use redoubt_access::{BTree, Heap, Inserted, Liveness, Tid, Unique};
use redoubt_error::PgResult;
use redoubt_plan::facts::{IndexFacts, IndexForm};
use redoubt_statement::transaction::Transaction;

/// Makes the entries that a B-tree lacks which others write to, and says how many there should be, or which row is a
/// duplicate.
pub(crate) fn fill_gaps(
    tx: Transaction<'_>,
    heap: &Heap,
    tree: &BTree,
    keys: &mut SortedKeys,
) -> PgResult<Result<u64, Tid>> {
    let mut entries = 0_u64;
    while let Some(pair) = keys.pairs.next(&mut Pair::order)? {
        for (tid, payload) in pair.entries(matches!(keys.facts.form, IndexForm::Inverted(_))) {
            let single = Pair::new(pair.key(), payload, tid, (pair.live, pair.has_null));
            if !add_entry(tx, heap, tree, &keys.facts, &single)? {
                return Ok(Err(tid));
            }
            count_entry(tx, &mut entries)?;
        }
    }
    Ok(Ok(entries))
}

/// Makes a row's entry unless there is one. False when another living row has the key, and the index is unique.
fn add_entry(
    tx: Transaction<'_>,
    heap: &Heap,
    tree: &BTree,
    index: &IndexFacts,
    pair: &Pair,
) -> PgResult<bool> {
    if tree.contains(pair.key(), pair.tid)? {
        return Ok(true);
    }
    let insert_unchecked = || tree.insert(pair.key(), pair.tid, pair.payload()).map(|()| true);
    if !index.unique || !pair.live || pair.has_null && !index.nulls_not_distinct {
        return insert_unchecked();
    }
    let txn = tx.txn();
    while let Inserted::Conflict(_) =
        tree.insert_unique(txn, heap, pair.key(), pair.tid, pair.payload(), Unique::Immediate)?
    {
        match heap.liveness(txn, pair.tid)? {
            Liveness::Live(_) => return Ok(false),
            Liveness::Undecided(xid, _) => txn.wait_for(xid)?,
            // It has gone since, but not for every snapshot.
            Liveness::Dead => return insert_unchecked(),
        }
    }
    Ok(true)
}
