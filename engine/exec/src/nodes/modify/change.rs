//! Updating and deleting rows, with what READ COMMITTED does about rows that changed meanwhile.

use super::merge::Missed;
use super::{ModifyTableState, Target, deliver_system, index_entries, modify_table, row_place};
use crate::exec::Exec;
use crate::recheck::Candidate;
use crate::referential::{Change, row_changed};
use crate::table::deform_into;
use crate::tally::Changes;
use redoubt_access::{FetchBuf, Heap, RowQueue, Tid, TmResult, UpdateOptions, form_tuple, same_columns};
use redoubt_analyze::query::{CheckedRow, CommandType};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_plan::Slot;
use redoubt_plan::facts::TriggerEvent;
use redoubt_plan::modify::ModifyTable;
use redoubt_txn::{CommandId, Isolation, LockWait, RowLockMode};

/// What to do about a row that could not be changed.
enum Next {
    /// Leave it.
    Skip,
    /// Try this version of it, whose values are in the slots now.
    Retry(Tid),
}

impl ModifyTableState {
    /// Replaces the child's current row.
    pub(super) fn update<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut Target,
    ) -> PgResult<bool> {
        let mut tid = row_place(x, node)?;
        loop {
            match self.lock_for_triggers(x, node, target, tid, TriggerEvent::Update)? {
                None => {}
                Some(Next::Skip) => return Ok(false),
                Some(Next::Retry(newer)) => {
                    tid = newer;
                    continue;
                }
            }
            let passed = self.fetch_to_update(x, node, target, tid)?;
            if !self.assign(x, node, target, tid)? {
                return Ok(false);
            }
            if node.named.is_some() && !x.belongs_to_partition(node)? {
                match self.lock_for_triggers(x, node, target, tid, TriggerEvent::Delete)? {
                    None => {}
                    Some(Next::Skip) => return Ok(false),
                    Some(Next::Retry(newer)) => {
                        tid = newer;
                        continue;
                    }
                }
                if !x.before_row(node, TriggerEvent::Delete, tid)? {
                    return Ok(false);
                }
                let heap = target.table.table.heap.clone();
                let mut queue = RowQueue::for_row(&heap, x.ctx.storage.txn, tid, RowLockMode::Update);
                let result = heap.move_away(&mut queue, LockWait::Block)?;
                if result == TmResult::Ok {
                    crosscheck(x, &heap, tid)?;
                    x.count_changes(&heap, Changes::deleted(1));
                    x.is_moving = true;
                    row_changed(x, node, Change::MovedAway(tid))?;
                    return Ok(true);
                }
                match self.after_failure(x, node, target, queue, result)? {
                    Next::Skip => return Ok(false),
                    Next::Retry(newer) => tid = newer,
                }
                continue;
            }
            self.make_new(x, node, target, tid, &passed)?;
            let old = target.old.tuple();
            let new = redoubt_access::TupleRef::new(&target.tuple).expect("a formed row has a header");
            let differs = |columns: &[bool]| -> PgResult<bool> {
                Ok(columns.contains(&true) && !same_columns(old, new, &node.rules.desc, columns)?)
            };
            let options = UpdateOptions {
                key_changed: differs(&node.referable)?,
                indexed_changed: differs(&node.indexed)?,
                insert: target.table.table.insert_options(),
            };
            let heap = target.table.table.heap.clone();
            let mut queue = RowQueue::for_row(&heap, x.ctx.storage.txn, tid, options.lock_mode());
            let updated = heap.update_in_queue(&mut queue, &mut target.tuple, options, LockWait::Block)?;
            if updated.result == TmResult::Ok {
                crosscheck(x, &heap, tid)?;
                x.count_changes(&heap, Changes::update(updated.hot, updated.tid.block != tid.block));
                if !updated.hot {
                    index_entries::insert_all(x, node, target, updated.tid, None)?;
                }
                let old_xmin = target.old.tuple().xmin();
                row_changed(x, node, Change::Updated { tid: updated.tid, old_tid: tid, old_xmin })?;
                deliver_system(x, node, updated.tid, &target.tuple)?;
                return Ok(true);
            }
            match self.after_failure(x, node, target, queue, updated.result)? {
                Next::Skip => return Ok(false),
                Next::Retry(newer) => tid = newer,
            }
        }
    }

    /// Deletes the child's current row.
    pub(super) fn delete<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut Target,
    ) -> PgResult<bool> {
        let mut tid = row_place(x, node)?;
        loop {
            match self.lock_for_triggers(x, node, target, tid, TriggerEvent::Delete)? {
                None => {}
                Some(Next::Skip) => return Ok(false),
                Some(Next::Retry(newer)) => {
                    tid = newer;
                    continue;
                }
            }
            if x.has_before_row(node, TriggerEvent::Delete) {
                self.fetch_old(x, node, target, tid, &[])?;
                if !x.before_row(node, TriggerEvent::Delete, tid)? {
                    return Ok(false);
                }
            }
            let heap = target.table.table.heap.clone();
            let mut queue = RowQueue::for_row(&heap, x.ctx.storage.txn, tid, RowLockMode::Update);
            let result = heap.delete_in_queue(&mut queue, LockWait::Block)?;
            if result == TmResult::Ok {
                crosscheck(x, &heap, tid)?;
                x.count_changes(&heap, Changes::deleted(1));
                if node.returning
                    || node.has_triggers()
                    || !node.rules.referenced_by.is_empty()
                    || x.ctx.storage.txn.logs_changes()
                    || node.rules.relation.is_built_in()
                {
                    self.fetch_old(x, node, target, tid, &[])?;
                }
                row_changed(x, node, Change::Deleted(tid))?;
                // MERGE has slots for both rows, and returns this one.
                if let Some(old) = node.old_row.filter(|old| node.returning && *old != node.new_row) {
                    copy_row(x, old, node.new_row, target.table.desc.len());
                }
                let bytes =
                    if node.returning_system.is_empty() { Vec::new() } else { target.old.bytes().to_vec() };
                deliver_system(x, node, tid, &bytes)?;
                return Ok(true);
            }
            match self.after_failure(x, node, target, queue, result)? {
                Next::Skip => return Ok(false),
                Next::Retry(newer) => tid = newer,
            }
        }
    }

    /// Before triggers fire for a row, it is locked: they must not fire for a version that will not be the one that
    /// is changed. Nothing if it is, or if there are no such triggers.
    fn lock_for_triggers<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut Target,
        tid: Tid,
        event: TriggerEvent,
    ) -> PgResult<Option<Next>> {
        if !x.has_before_row(node, event) {
            return Ok(None);
        }
        let mode = if event == TriggerEvent::Delete {
            RowLockMode::Update
        } else {
            update_lock_mode(node, &node.assigned)
        };
        let heap = target.table.table.heap.clone();
        let mut queue = RowQueue::for_row(&heap, x.ctx.storage.txn, tid, mode);
        match heap.lock_in_queue(&mut queue, LockWait::Block, &mut target.old)? {
            TmResult::Ok => Ok(None),
            other => self.after_failure(x, node, target, queue, other).map(Some),
        }
    }

    /// The old version without the long values that nothing reads.
    fn fetch_to_update(
        &self,
        x: &mut Exec<'_>,
        node: &ModifyTable,
        target: &mut Target,
        tid: Tid,
    ) -> PgResult<Vec<usize>> {
        let passed = self.fetch_old(x, node, target, tid, &node.unread)?;
        if !passed.is_empty() && needs_whole_rows(x)? {
            return self.fetch_old(x, node, target, tid, &[]);
        }
        Ok(passed)
    }

    /// Fetches the version to be changed and takes it apart. Lists those of the `unread` columns that have long values:
    /// these stay where they are, and their slots only say that they are not NULL.
    fn fetch_old(
        &self,
        x: &mut Exec<'_>,
        node: &ModifyTable,
        target: &mut Target,
        tid: Tid,
        unread: &[bool],
    ) -> PgResult<Vec<usize>> {
        let is_read = |column| unread.get(column) != Some(&true);
        let Some(passed) = target.table.table.heap.fetch_to_update(tid, is_read, &mut target.old)? else {
            return Err(PgError::new(code::DATA_CORRUPTED, format!("there is no row at {tid}")));
        };
        let first = node.old_row.ok_or_else(|| PgError::internal("UPDATE and DELETE keep the old row"))?;
        let desc = &target.table.desc;
        let mut columns: Vec<(i16, Slot)> =
            (0..desc.len()).map(|at| (at as i16 + 1, first.plus(at))).collect();
        passed.iter().rev().for_each(|at| x.set(columns.remove(*at).1, Datum::Bool(true)));
        deform_into(target.old.tuple(), desc, &columns, &mut x.frame)?;
        super::returned::deliver_old(x, node, Some((tid, target.old.tuple())));
        Ok(passed)
    }

    /// Makes the new row: the old one with the assigned columns. False if a trigger will not have it.
    fn assign<'a>(
        &self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut Target,
        tid: Tid,
    ) -> PgResult<bool> {
        let old = node.old_row.expect("UPDATE keeps the old row");
        let count = target.table.desc.len();
        for at in 0..count {
            let value = x.get(old.plus(at)).clone();
            x.set(node.new_row.plus(at), value);
        }
        for &(attno, slot) in &node.assigned {
            let value = x.get(slot).clone();
            x.set(node.new_row.plus(attno as usize - 1), value);
        }
        if !x.before_row(node, TriggerEvent::Update, tid)? {
            return Ok(false);
        }
        x.run(&node.generated)?;
        Ok(true)
    }

    /// Checks the new row and gives it its form.
    fn make_new<'a>(
        &self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut Target,
        old: Tid,
        passed: &[usize],
    ) -> PgResult<()> {
        let count = target.table.desc.len();
        x.check_policies(node, CheckedRow::Updated)?;
        if let Err(error) = x.check_row(node, &target.table.table) {
            if !passed.is_empty() && [code::NOT_NULL_VIOLATION, code::CHECK_VIOLATION].contains(&error.code())
            {
                // The message shows the whole row.
                self.fetch_old(x, node, target, old, &[])?;
                self.assign(x, node, target, old)?;
                x.check_row(node, &target.table.table)?;
            }
            return Err(error);
        }
        passed.iter().for_each(|at| x.set(node.new_row.plus(*at), Datum::Null));
        let first = node.new_row.index();
        form_tuple(&target.table.desc, &x.frame[first..first + count], &mut target.tuple)?;
        if passed.is_empty() { Ok(()) } else { Heap::pass_references(&target.old, &mut target.tuple) }
    }

    /// Somebody else has been at the row: decides what becomes of it. MERGE is told, and decides anew.
    fn after_failure<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut Target,
        queue: RowQueue<'_>,
        result: TmResult,
    ) -> PgResult<Next> {
        let next = self.judge_failure(x, node, target, queue, result)?;
        if node.operation != CommandType::Merge {
            return Ok(next);
        }
        self.missed = Some(if matches!(next, Next::Retry(_)) { Missed::Changed } else { Missed::Gone });
        Ok(Next::Skip)
    }

    fn judge_failure<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut Target,
        queue: RowQueue<'_>,
        result: TmResult,
    ) -> PgResult<Next> {
        let txn = x.ctx.storage.txn;
        match result {
            TmResult::Ok | TmResult::WouldBlock => unreachable!("the change waits until it is done"),
            TmResult::Invisible => Err(PgError::internal("attempted to change an invisible tuple")),
            TmResult::SelfModified { cmax }
                if node.operation == CommandType::Merge && cmax == txn.command() =>
            {
                Err(super::merge::twice())
            }
            TmResult::SelfModified { cmax } => self_modified(node, cmax, txn.command()).map(|()| Next::Skip),
            TmResult::Deleted { .. } if txn.isolation() == Isolation::ReadCommitted => Ok(Next::Skip),
            TmResult::Deleted { .. } => Err(concurrent("delete")),
            TmResult::Updated { .. } if txn.isolation() != Isolation::ReadCommitted => {
                Err(concurrent("update"))
            }
            TmResult::Updated { .. } => {
                let heap = target.table.table.heap.clone();
                let mut newest = FetchBuf::default();
                let locked = heap.lock_latest_in_queue(queue, LockWait::Block, &mut newest)?;
                match locked.result {
                    TmResult::Ok => self.recheck_row(x, node, locked.tid, &newest),
                    TmResult::SelfModified { cmax }
                        if node.operation == CommandType::Merge && cmax == txn.command() =>
                    {
                        Err(super::merge::twice())
                    }
                    TmResult::SelfModified { cmax } => {
                        self_modified(node, cmax, txn.command()).map(|()| Next::Skip)
                    }
                    TmResult::Deleted { .. } => Ok(Next::Skip),
                    other => {
                        Err(PgError::internal(format!("unexpected outcome of locking a row: {other:?}")))
                    }
                }
            }
        }
    }

    /// Runs the statement's condition on the newest version; its values take the row's place.
    fn recheck_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        tid: Tid,
        newest: &FetchBuf,
    ) -> PgResult<Next> {
        let root = modify_table(x, self.id);
        let holds = if root.operation == CommandType::Merge {
            self.match_again(x, node, tid, newest)?
        } else {
            let newer = vec![Candidate::version(root.range, node.relid, tid, newest)];
            x.recheck(root.child, &root.recheck, newer, &mut self.original)?
        };
        Ok(if holds { Next::Retry(tid) } else { Next::Skip })
    }
}

/// Whether something that the plan does not know of reads changed rows: logical replication, or a bound that has narrowed.
fn needs_whole_rows(x: &Exec<'_>) -> PgResult<bool> {
    let (txn, relations) = (x.ctx.storage.txn, x.ctx.storage.relations);
    // Whether changes are logged is settled when the transaction gets its number.
    txn.xid_for_temporary_work()?;
    Ok(txn.logs_changes()
        || relations.writing_plans().borrow().last().is_some_and(|own| !own.narrowed.is_empty()))
}

/// Whether the values of a changed row can decide nothing else: neither a result, nor a trigger, nor a conflict in an index.
pub(super) fn is_blind(node: &ModifyTable) -> bool {
    let is_indexed = |&(attno, _): &(i16, Slot)| node.indexed.get(attno as usize - 1) == Some(&true);
    node.operation != CommandType::Merge
        && !node.returning
        && !node.has_triggers()
        && !node.assigned.iter().any(is_indexed)
}

/// The action of a foreign key finds the latest rows. Above READ COMMITTED it may only change those that the
/// transaction sees.
fn crosscheck(x: &Exec<'_>, heap: &Heap, tid: Tid) -> PgResult<()> {
    match &x.crosscheck {
        Some(snapshot)
            if !heap.fetch(
                tid,
                &snapshot.at_command(x.ctx.storage.snapshot.command()),
                &mut FetchBuf::default(),
            )? =>
        {
            Err(concurrent("update"))
        }
        _ => Ok(()),
    }
}

/// How strongly a row is locked before its new values are known: as if every assigned column changed.
pub(super) fn update_lock_mode(node: &ModifyTable, assigned: &[(i16, Slot)]) -> RowLockMode {
    let assigns_key = assigned.iter().any(|(attno, _)| node.referable[*attno as usize - 1]);
    if assigns_key { RowLockMode::Update } else { RowLockMode::NoKeyUpdate }
}

/// A row that this command has changed already is left alone: another joined row came first.
fn self_modified(node: &ModifyTable, cmax: CommandId, command: CommandId) -> PgResult<()> {
    if cmax == command {
        return Ok(());
    }
    let what = match node.operation {
        CommandType::Delete => "deleted",
        CommandType::Merge => "updated or deleted",
        _ => "updated",
    };
    Err(PgError::new(
        code::TRIGGERED_DATA_CHANGE_VIOLATION,
        format!("tuple to be {what} was already modified by an operation triggered by the current command"),
    )
    .hint("Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows."))
}

/// `40001`.
pub(super) fn concurrent(what: &str) -> PgError {
    PgError::new(
        code::T_R_SERIALIZATION_FAILURE,
        format!("could not serialize access due to concurrent {what}"),
    )
}

/// Copies the columns of a row from one range of slots to another.
pub(super) fn copy_row(x: &mut Exec<'_>, from: Slot, to: Slot, count: usize) {
    for at in 0..count {
        let value: Datum = x.get(from.plus(at)).clone();
        x.set(to.plus(at), value);
    }
}
