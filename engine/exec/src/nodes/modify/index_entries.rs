//! Inserts the index entries for new row versions, and checks uniqueness.

use super::{TargetTable, exclusion};
use crate::RowTids;
use crate::context::OpenIndex;
use crate::exec::Exec;
use crate::index_key::{encode_key, encode_payload};
use crate::interpret::is_true;
use crate::referential::{EventSource, RowEvent, unique_violation};
use redoubt_access::{IndexInsertResult, NewEntry, Tid, UniqueCheckMode};
use redoubt_buffer::RelNode;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::modify::{IndexMaintenance, ModifyTable};
use redoubt_txn::PredicateCheckTarget;

/// Indicates that inserting an index entry found a conflicting row, which the caller must handle, for example with ON
/// CONFLICT.
pub(super) struct IndexConflict;

/// The operation that has stored a new row version.
#[derive(Clone, Copy)]
pub(super) enum RowOrigin<'a> {
    Insert,
    /// An INSERT with ON CONFLICT. The list has its arbiter indexes, or is empty if every unique index is one.
    SpeculativeInsert(&'a [usize]),
    /// An update. `key_changed` is whether it changed a column that a foreign key may reference.
    Update {
        key_changed: bool,
    },
}

/// How a unique index is searched for duplicates of a new entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DuplicateCheck {
    /// A duplicate prevents the insertion, unless the constraint is deferrable.
    Wait,
    /// The entry is always inserted, and even a possible duplicate is reported.
    NoWait,
    /// The index is not searched, because there can be no duplicate.
    Skip,
}

/// Inserts the new row's entries into all indexes. A duplicate in an arbiter index is returned to the caller; in other
/// indexes it is an error. `tids` has the TIDs of the new version and of the one that it replaces.
pub(super) fn insert_index_entries<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    target: &mut TargetTable,
    tids: RowTids,
    origin: RowOrigin<'_>,
) -> PgResult<Option<IndexConflict>> {
    let arbitrates = |at: usize| matches!(origin, RowOrigin::SpeculativeInsert(arbiters) if arbiters.is_empty() || arbiters.contains(&at));
    let (tid, mut refused) = (tids.new, None);
    let mut holds_keys = matches!(origin, RowOrigin::Update { key_changed: false });
    for (at, index) in node.indexes.iter().enumerate() {
        // To this transaction the old version is already dead, so a function that an index calls could take its key.
        holds_keys &= is_on_plain_columns(index);
        let Some(has_null) = build_index_key(x, index, &mut target.key_buf)? else { continue };
        let (key, mut payload) =
            (std::mem::take(&mut target.key_buf), std::mem::take(&mut target.payload_buf));
        make_payload(x, index, &key, &mut payload)?;
        let check = if arbitrates(at) {
            DuplicateCheck::NoWait
        } else if holds_keys && is_enforced_key(node, index) {
            DuplicateCheck::Skip
        } else {
            DuplicateCheck::Wait
        };
        let entry = NewEntry { key: &key, tid, payload: &payload, replaced_tid: tids.old };
        let entered = insert_entry(x, index, target, at, entry, has_null, check);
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

/// Whether an index has no expression, predicate or exclusion operator.
fn is_on_plain_columns(index: &IndexMaintenance) -> bool {
    index.predicate.is_none()
        && index.expression_program.steps.is_empty()
        && index.index.exclusion_operators.is_empty()
}

/// Whether an index is unique at all times, and a change to its key counts as `key_changed`. An update that keeps such
/// a key cannot create a duplicate: the old version was the only live row with the key, and another transaction that
/// inserts the key finds that version and waits for the update to end.
fn is_enforced_key(node: &ModifyTable, index: &IndexMaintenance) -> bool {
    let index = &*index.index;
    index.unique
        && index.immediate
        && index.valid
        && index.columns[..index.key_column_count]
            .iter()
            .all(|column| column.attno > 0 && node.may_be_fk_target_by_column[column.attno as usize - 1])
}

/// Inserts a row's key and payload into one index, and reports a duplicate in a unique index.
pub(super) fn insert_entry(
    x: &Exec<'_>,
    index: &IndexMaintenance,
    target: &mut TargetTable,
    at: usize,
    entry: NewEntry<'_>,
    has_null: bool,
    check: DuplicateCheck,
) -> PgResult<Option<IndexConflict>> {
    let facts = &index.index;
    if let (OpenIndex::Gin(_), Some(batch)) = (&target.indexes[at], &mut target.gin_batch) {
        batch.add(at, entry.key, entry.tid);
        return Ok(None);
    }
    let (txn, heap) = (x.ctx.storage.txn, &target.table.table.heap);
    let unique = match check {
        _ if !facts.unique || has_null && !facts.nulls_not_distinct => None,
        DuplicateCheck::Skip => None,
        DuplicateCheck::Wait if facts.immediate => Some(UniqueCheckMode::Immediate),
        DuplicateCheck::Wait | DuplicateCheck::NoWait => Some(UniqueCheckMode::Deferred),
    };
    // Record the write for a duplicate too, so that a transaction that searched for the key earlier gets a
    // serialization failure and retries.
    let inserted =
        target.indexes[at].insert(x.ctx, heap, entry, unique, &mut target.leaf_hints[at], |key| {
            txn.record_serializable_write(
                heap.table_id(),
                PredicateCheckTarget::Key(RelNode(facts.file_number), key),
            )
        })?;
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
