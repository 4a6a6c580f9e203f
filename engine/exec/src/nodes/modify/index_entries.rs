//! Inserts the index entries for new row versions, and checks uniqueness.

use super::{TargetTable, exclusion};
use crate::RowTids;
use crate::context::OpenIndex;
use crate::exec::Exec;
use crate::index_key::{encode_key, encode_payload};
use crate::interpret::is_true;
use crate::referential::{EventSource, RowEvent, unique_violation};
use redoubt_access::{IndexInsertResult, NewEntry, Tid, UniqueCheckMode, split_gin_keys};
use redoubt_buffer::RelNode;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::modify::{IndexMaintenance, ModifyTable};
use redoubt_txn::PredicateCheckTarget;

/// Indicates that inserting an index entry found a conflicting row, which the caller must handle, for example with ON
/// CONFLICT.
pub(super) struct IndexConflict;

/// Inserts the new row's entries into all indexes. A duplicate in an arbiter index (one of `arbiters`, or any unique
/// index if that is empty) is returned to the caller; in other indexes it is an error. `tids` has the TIDs of the new
/// version and of the one that it replaces.
pub(super) fn insert_index_entries<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    target: &mut TargetTable,
    tids: RowTids,
    arbiters: Option<&[usize]>,
) -> PgResult<Option<IndexConflict>> {
    let arbitrates =
        |at: usize| arbiters.is_some_and(|arbiters| arbiters.is_empty() || arbiters.contains(&at));
    let (tid, mut refused) = (tids.new, None);
    for (at, index) in node.indexes.iter().enumerate() {
        let Some(has_null) = build_index_key(x, index, &mut target.key_buf)? else { continue };
        let (key, mut payload) =
            (std::mem::take(&mut target.key_buf), std::mem::take(&mut target.payload_buf));
        make_payload(x, index, &key, &mut payload)?;
        let waits = !arbitrates(at);
        let entry = NewEntry { key: &key, tid, payload: &payload, replaced_tid: tids.old };
        let entered = insert_entry(x, index, target, at, entry, has_null, waits);
        (target.key_buf, target.payload_buf) = (key, payload);
        match entered? {
            Some(IndexConflict) if arbitrates(at) => refused = Some(IndexConflict),
            Some(IndexConflict) => handle_duplicate_key(x, node, index, tid)?,
            None => {}
        }
        if !index.index.exclusion_operators.is_empty()
            && exclusion::check_exclusion_constraint(x, node, index, target, tid, arbitrates(at))?.is_some()
        {
            refused = Some(IndexConflict);
        }
    }
    Ok(refused)
}

/// Inserts a row's key and payload into one index, and reports a duplicate in a unique index.
///
/// If `may_wait` is set and the constraint is not deferrable, a duplicate prevents the insertion. Otherwise the entry
/// is always inserted, and even a possible duplicate is reported.
pub(super) fn insert_entry(
    x: &Exec<'_>,
    index: &IndexMaintenance,
    target: &mut TargetTable,
    at: usize,
    entry: NewEntry<'_>,
    has_null: bool,
    may_wait: bool,
) -> PgResult<Option<IndexConflict>> {
    let (facts, NewEntry { key, tid, payload, .. }) = (&index.index, entry);
    let (txn, heap) = (x.ctx.storage.txn, &target.table.table.heap);
    let note = |key| {
        txn.record_serializable_write(
            heap.table_id(),
            PredicateCheckTarget::Key(RelNode(facts.file_number), key),
        )
    };
    let mut inserted = IndexInsertResult::Done;
    match &mut target.indexes[at] {
        OpenIndex::Vector(index) => index.insert(key, tid)?,
        OpenIndex::Gist(tree, columns) => tree.insert(columns, &[key, payload].concat(), tid, 0)?,
        OpenIndex::Brin(brin) => brin.add_row_to_summary(tid, key)?,
        OpenIndex::Gin(_) if let Some(batch) = &mut target.gin_batch => {
            batch.add(at, key, tid);
            return Ok(None);
        }
        OpenIndex::Gin(tree) => {
            for key in split_gin_keys(key) {
                x.ctx.check_for_interrupts()?;
                tree.insert_row(heap, key, tid, &[])?;
                note(key)?;
            }
            return Ok(None);
        }
        OpenIndex::BTree(tree) if !facts.unique || has_null && !facts.nulls_not_distinct => {
            tree.insert_with_hint(Some(heap), entry, &mut target.leaf_hints[at])?;
        }
        OpenIndex::BTree(tree) => {
            let unique = if facts.immediate && may_wait {
                UniqueCheckMode::Immediate
            } else {
                UniqueCheckMode::Deferred
            };
            inserted = tree.insert_unique_with_hint(txn, heap, entry, unique, &mut target.leaf_hints[at])?;
        }
    }
    // Record the write for a duplicate too, so that a transaction that searched for the key earlier gets a
    // serialization failure and retries.
    note(key)?;
    Ok(match inserted {
        IndexInsertResult::Done => None,
        IndexInsertResult::PossibleDuplicate | IndexInsertResult::Conflict(_) => Some(IndexConflict),
    })
}

/// Handles a duplicate in a unique index. It is an error unless the constraint is deferrable.
pub(super) fn handle_duplicate_key(
    x: &mut Exec<'_>,
    node: &ModifyTable,
    index: &IndexMaintenance,
    tid: Tid,
) -> PgResult<()> {
    if index.index.immediate {
        return Err(unique_violation(x.ctx, &node.write_info, &index.index, &index_values(x, index))?);
    }
    queue_deferred_check(x, node, index, tid)
}

/// Queues a recheck for a new row that may violate a deferrable constraint.
pub(super) fn queue_deferred_check(
    x: &mut Exec<'_>,
    node: &ModifyTable,
    index: &IndexMaintenance,
    tid: Tid,
) -> PgResult<()> {
    // Replicated changes arrive row by row, and the publisher has checked their final result. A constraint from an
    // earlier release has no trigger.
    let (relations, mut triggers) =
        (&x.ctx.storage.session_interface, node.write_info.relation.triggers.iter());
    let trigger =
        triggers.find(|trigger| trigger.is_unique_key_recheck() && trigger.tgconstrindid == index.index.oid);
    if trigger.map_or_else(
        || relations.is_replication_role_replica(),
        |trigger| !relations.is_trigger_enabled(trigger),
    ) {
        return Ok(());
    }
    let (source, new_values) = (EventSource::DeferrableIndex(index.index.oid), Some(index_values(x, index)));
    let tids = RowTids { old: Tid::INVALID, new: tid };
    let user = x.ctx.storage.session_interface.current_user();
    x.queue_event(RowEvent {
        write_info: node.write_info.clone(),
        source,
        user,
        tids,
        old_values: None,
        new_values,
    })
}

/// Builds the new row's key for an index, and returns whether any key column is NULL. Returns `None` if the index has
/// no entry for the row, because it is partial or does not store NULLs.
pub(super) fn build_index_key<'a>(
    x: &mut Exec<'a>,
    index: &'a IndexMaintenance,
    key: &mut Vec<u8>,
) -> PgResult<Option<bool>> {
    if let Some(predicate) = &index.predicate
        && !is_true(x.eval_value(predicate)?)
    {
        return Ok(None);
    }
    x.run(&index.expression_program)?;
    let values = index.column_slots.iter().map(|slot| &x.frame[slot.index()]);
    encode_key(&index.index, x.ctx.env, values, key)
}

/// Builds the new row's index payload. [`build_index_key`] must have computed the columns.
pub(super) fn make_payload(
    x: &Exec<'_>,
    index: &IndexMaintenance,
    key: &[u8],
    payload: &mut Vec<u8>,
) -> PgResult<()> {
    let values = index.column_slots.iter().map(|slot| &x.frame[slot.index()]);
    encode_payload(&index.index, values, key, payload)
}

/// Returns the new row's values for an index's columns. [`build_index_key`] must have computed them.
pub(super) fn index_values(x: &Exec<'_>, index: &IndexMaintenance) -> Vec<Datum> {
    index.column_slots.iter().map(|slot| x.get(*slot).clone()).collect()
}
