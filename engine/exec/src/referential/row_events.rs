//! Creates the events for a row change: at most one per trigger, in order of trigger name.

use super::{EventSource, RowEvent, foreign_key_for_trigger};
use crate::exec::Exec;
use crate::triggers::{RowTids, convert_row_layout};
use redoubt_access::{Tid, value};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, TupleDesc, compare};
use redoubt_plan::metadata::{ForeignKey, PgTrigger, TableWriteInfo, TriggerEvent};
use redoubt_plan::modify::ModifyTable;
use redoubt_txn::Xid;
use std::sync::Arc;

/// The kind of change made to a row.
#[derive(Clone, Copy)]
pub(crate) enum RowChangeKind {
    /// The row was inserted at this TID.
    Inserted(Tid),
    /// The row's new version is at `tid`. The previous one, at `old_tid`, was created by `old_xmin`.
    Updated { tid: Tid, old_tid: Tid, old_xmin: Xid },
    /// The row at this TID was deleted.
    Deleted(Tid),
    /// The row was moved from this partition to another. A call to [`record_row_move`] follows.
    MovedToOtherPartition(Tid),
}

/// The old and new values that an event carries.
type EventValues = (Option<Vec<Datum>>, Option<Vec<Datum>>);

/// Whether [`record_row_change`] passes a table's changed rows on, to a replication slot or to the catalog caches. The
/// transaction must already have written something.
#[inline]
pub(crate) fn logs_changed_rows(x: &Exec<'_>, node: &ModifyTable) -> PgResult<bool> {
    let storage = x.ctx.storage;
    Ok(node.write_info.relation.is_built_in()
        || storage.txn.logs_changes() && storage.session_interface.is_in_change_log(node.write_info.relid)?)
}

/// Records a changed row, whose values are in the node's slots, and queues its events.
pub(crate) fn record_row_change(x: &mut Exec<'_>, node: &ModifyTable, change: RowChangeKind) -> PgResult<()> {
    let (event, places) = match change {
        RowChangeKind::Inserted(new) => (TriggerEvent::Insert, RowTids { new, ..RowTids::NONE }),
        RowChangeKind::Updated { tid, old_tid, .. } => {
            (TriggerEvent::Update, RowTids { old: old_tid, new: tid })
        }
        RowChangeKind::Deleted(old) | RowChangeKind::MovedToOtherPartition(old) => {
            (TriggerEvent::Delete, RowTids { old, ..RowTids::NONE })
        }
    };
    if node.has_triggers() {
        x.capture_transition_row(node, event)?;
    }
    let storage = x.ctx.storage;
    if logs_changed_rows(x, node)? {
        let (old, new) = x.event_rows(node, event)?;
        storage.session_interface.log_change(node.write_info.relid, old.as_deref(), new.as_deref())?;
    }
    for trigger in &node.write_info.relation.triggers {
        if !trigger.fires_on(event)
            || trigger.is_unique_key_recheck()
            || !storage.session_interface.is_trigger_enabled(trigger)
        {
            continue;
        }
        let key = foreign_key_for_trigger(&node.write_info, trigger);
        if key.is_none() && !x.should_queue_after_row(node, trigger, event, places)? {
            continue;
        }
        let columns = key
            .map(|key| if trigger.is_foreign_key_check() { &key.columns } else { &key.referenced_columns });
        let (old, new) = x.partly_detoasted_event_rows(node, event, &|attno| {
            columns.is_none_or(|all| all.contains(&attno))
        })?;
        let (old, new) = (old.as_deref(), new.as_deref());
        let values = match (key, change) {
            (None, _) => Some((old.map(<[_]>::to_vec), new.map(<[_]>::to_vec))),
            (Some(key), _) if trigger.is_foreign_key_check() => {
                // The check of the previous version may still be pending, and will pass because that version is dead.
                let unchecked = matches!(change, RowChangeKind::Updated { old_xmin, .. } if storage.txn.is_current_xid(old_xmin));
                referencing_event_values(key, old.filter(|_| !unchecked), new)?
            }
            (Some(_), RowChangeKind::MovedToOtherPartition(_)) if trigger.tgparentid != 0 => None,
            (Some(key), _) => removed_key_values(key, old, new)?,
        };
        queue_trigger_event(x, &node.write_info, trigger, places, values)?;
    }
    Ok(())
}

/// Queues the events for a row that has been moved out of the partition `from`. Foreign keys that reference `root`, the
/// table named in the statement, treat the move as an update, or as a delete if a trigger prevented the insertion into
/// the new partition.
pub(crate) fn record_row_move(
    x: &mut Exec<'_>,
    root: &ModifyTable,
    from: &ModifyTable,
    was_inserted: bool,
) -> PgResult<()> {
    if from.write_info.referenced_by.is_empty() {
        return Ok(());
    }
    check_no_fk_to_intermediate_partition(x, &root.write_info, &from.write_info)?;
    let event = if was_inserted { TriggerEvent::Update } else { TriggerEvent::Delete };
    let old = x
        .event_rows(from, TriggerEvent::Delete)?
        .0
        .map(|old| convert_row_layout(&old, &from.write_info.desc, &root.write_info.desc));
    for trigger in root.write_info.relation.triggers.iter().filter(|trigger| trigger.is_foreign_key_action())
    {
        if trigger.fires_on(event) && x.ctx.storage.session_interface.is_trigger_enabled(trigger) {
            let new = x.event_rows(root, TriggerEvent::Insert)?.1.filter(|_| was_inserted);
            let Some(key) = foreign_key_for_trigger(&root.write_info, trigger) else { continue };
            let values = removed_key_values(key, old.as_deref(), new.as_deref())?;
            queue_trigger_event(x, &root.write_info, trigger, RowTids::NONE, values)?;
        }
    }
    Ok(())
}

/// Fails if a foreign key references an intermediate partitioned table between `root` and `leaf`, since its action
/// would never run for a moved row.
fn check_no_fk_to_intermediate_partition(
    x: &Exec<'_>,
    root: &TableWriteInfo,
    leaf: &TableWriteInfo,
) -> PgResult<()> {
    let mut parent = leaf.relation.parents.first().copied();
    while let Some(oid) = parent.filter(|oid| *oid != root.relid) {
        let Some(rules) = x.ctx.storage.session_interface.table_write_info(oid)? else { break };
        let between = &rules.relation;
        if between.triggers.iter().any(|trigger| trigger.is_foreign_key_action() && trigger.tgparentid == 0) {
            let (name, root) = (&between.name, &root.relation.name);
            let message = "cannot move tuple across partitions when a non-root ancestor of the source partition \
                           is directly referenced in a foreign key";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message)
                .detail(format!(
                    "A foreign key points to ancestor \"{name}\" but not the root ancestor \"{root}\"."
                ))
                .hint(format!("Consider defining the foreign key on table \"{root}\".")));
        }
        parent = between.parents.first().copied();
    }
    Ok(())
}

fn queue_trigger_event(
    x: &mut Exec<'_>,
    rules: &Arc<TableWriteInfo>,
    trigger: &PgTrigger,
    tids: RowTids,
    values: Option<EventValues>,
) -> PgResult<()> {
    let Some((old_values, new_values)) = values else { return Ok(()) };
    let (source, user) = (EventSource::Trigger(trigger.oid), x.ctx.storage.session_interface.current_user());
    x.queue_event(RowEvent { write_info: rules.clone(), source, user, tids, old_values, new_values })
}

/// Returns the foreign key values of a changed referencing row, which must be checked against the referenced table.
/// Returns `None` if they are unchanged, or exempt because of NULLs.
fn referencing_event_values(
    key: &ForeignKey,
    old: Option<&[Datum]>,
    new: Option<&[Datum]>,
) -> PgResult<Option<EventValues>> {
    let (Some(new), columns) = (new, &key.columns) else { return Ok(None) };
    let nulls = select_columns(new, columns).filter(|value| value.is_null()).count();
    let exempt = if key.match_full { nulls == columns.len() } else { nulls > 0 };
    if exempt {
        return Ok(None);
    }
    // Values that are equal in their own type may differ in the referenced one.
    if let Some(old) = old
        && are_columns_equal(&key.referencing_relation.desc, columns, old, new)
        && (key.condition_by_referencing_key.is_none() || are_binary_equal(columns, old, new)?)
    {
        return Ok(None);
    }
    Ok(Some((None, Some(select_columns(new, columns).cloned().collect()))))
}

/// Returns the key values for the event of a deleted or updated referenced row, if the row no longer has its old key.
/// Returns `None` for an old key with a NULL, which cannot be referenced.
fn removed_key_values(
    key: &ForeignKey,
    old: Option<&[Datum]>,
    new: Option<&[Datum]>,
) -> PgResult<Option<EventValues>> {
    let columns = &key.referenced_columns;
    let Some(old) = old.filter(|old| !select_columns(old, columns).any(Datum::is_null)) else {
        return Ok(None);
    };
    if let Some(new) = new
        && are_columns_equal(&key.referenced_definition.desc, columns, old, new)
        && are_binary_equal(columns, old, new)?
    {
        return Ok(None);
    }
    let values = |row| select_columns(row, columns).cloned().collect();
    Ok(Some((Some(values(old)), new.map(values))))
}

fn select_columns<'r>(row: &'r [Datum], columns: &'r [i16]) -> impl Iterator<Item = &'r Datum> {
    columns.iter().map(|attno| &row[*attno as usize - 1])
}

/// Whether two rows are equal in these columns, treating NULLs as equal.
fn are_columns_equal(desc: &TupleDesc, columns: &[i16], old: &[Datum], new: &[Datum]) -> bool {
    columns.iter().map(|attno| *attno as usize - 1).all(|at| match (&old[at], &new[at]) {
        (Datum::Null, Datum::Null) => true,
        (Datum::Null, _) | (_, Datum::Null) => false,
        (old, new) => compare::eq(desc.attrs[at].type_oid, old, new),
    })
}

/// Whether columns that compare as equal also have the same binary representation. A change from 1.0 to 1.00, for
/// example, must still cascade.
fn are_binary_equal(columns: &[i16], old: &[Datum], new: &[Datum]) -> PgResult<bool> {
    let stored = |datum: &Datum| {
        let mut bytes = Vec::new();
        redoubt_error::propagate_transient_error(value::encode(datum, &mut bytes).map(|()| bytes))
            .map(Result::ok)
    };
    for pair in select_columns(old, columns).zip(select_columns(new, columns)) {
        let is_alike = match pair {
            (Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) | Datum::Uuid(_), _) => true,
            (Datum::Text(old), Datum::Text(new)) => old == new,
            (old, new) => stored(old)? == stored(new)?,
        };
        if !is_alike {
            return Ok(false);
        }
    }
    Ok(true)
}
