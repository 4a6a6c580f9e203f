//! The LockRows node, for FOR UPDATE and the other locking clauses.

use crate::context::OpenTable;
use crate::exec::Exec;
use crate::node::{Node, PlanState};
use crate::recheck::RecheckRow;
use redoubt_access::{FetchBuf, Tid, TmResult};
use redoubt_analyze::query::{LockStrength, LockWait as Wait};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_plan::modify::{LockRows, RowLock};
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};
use redoubt_txn::{Isolation, LockWait, RowLockMode};

pub(crate) struct LockRowsState {
    id: NodeId,
    child: PlanState,
    /// The child's original row, saved while a newer version is in the slots.
    original_row: Option<Vec<Datum>>,
    /// For each of the node's row locks, the table of the last row that it locked, kept open.
    tables: Vec<Option<(Oid, OpenTable)>>,
}

/// The outcome of locking the row of one table.
enum LockOutcome {
    /// The version that was read is locked, or there is nothing to lock.
    Unchanged,
    /// A newer version was locked.
    NewerVersion(RecheckRow),
    /// The row must be skipped.
    Skip,
}

impl LockRowsState {
    pub(crate) fn new(id: NodeId, child: PlanState) -> Self {
        LockRowsState { id, child, original_row: None, tables: Vec::new() }
    }

    /// Locks the current row. Returns false if it must be skipped.
    fn lock_row(&mut self, x: &mut Exec<'_>, node: &LockRows) -> PgResult<bool> {
        let mut newer = Vec::new();
        self.tables.resize(node.locks.len(), None);
        for (lock, open) in node.locks.iter().zip(&mut self.tables) {
            match lock_table_row(x, lock, open)? {
                LockOutcome::Unchanged => {}
                LockOutcome::Skip => return Ok(false),
                LockOutcome::NewerVersion(candidate) => newer.push(candidate),
            }
        }
        if newer.is_empty() && !node.recheck.rechecks_all_rows {
            return Ok(true);
        }
        x.recheck(node.child, &node.recheck, newer, &mut self.original_row)
    }
}

fn lock_table_row(
    x: &Exec<'_>,
    lock: &RowLock,
    open: &mut Option<(Oid, OpenTable)>,
) -> PgResult<LockOutcome> {
    // The table's row was null-extended by an outer join.
    let Datum::Tid(place) = x.get(lock.ctid) else { return Ok(LockOutcome::Unchanged) };
    let tid = Tid::new(place.block, place.slot);
    let relid = lock.child_tables.as_ref().map_or(Ok(lock.relid), |tree| x.get(tree.tableoid).as_oid())?;
    let txn = x.ctx.storage.txn;
    let (_, table) = match open {
        Some(last) if last.0 == relid => last,
        _ => open.insert((relid, x.ctx.storage.session_interface.open(relid)?)),
    };
    let mode = match lock.strength {
        LockStrength::KeyShare => RowLockMode::KeyShare,
        LockStrength::Share => RowLockMode::Share,
        LockStrength::NoKeyUpdate => RowLockMode::NoKeyUpdate,
        LockStrength::Update => RowLockMode::Update,
    };
    let wait = if lock.wait == Wait::Block { LockWait::Block } else { LockWait::NoWait };
    let mut buf = FetchBuf::default();
    let repeatable = txn.isolation() != Isolation::ReadCommitted;
    let (result, at) = if repeatable {
        (table.heap.lock_tuple(txn, tid, mode, wait, &mut buf)?, tid)
    } else {
        let locked = table.heap.lock_latest_version(txn, tid, mode, wait, &mut buf)?;
        (locked.result, locked.tid)
    };
    match result {
        TmResult::Ok if at == tid => Ok(LockOutcome::Unchanged),
        TmResult::Ok => {
            Ok(LockOutcome::NewerVersion(RecheckRow::from_version(lock.rt_index, relid, at, &buf)))
        }
        TmResult::WouldBlock if lock.wait == Wait::Skip => Ok(LockOutcome::Skip),
        TmResult::WouldBlock => Err(PgError::new(
            code::LOCK_NOT_AVAILABLE,
            format!("could not obtain lock on row in relation \"{}\"", table.name),
        )),
        // This transaction has changed the row since the statement began or the cursor was opened, so it is treated as
        // deleted.
        TmResult::SelfModified { .. } | TmResult::Invisible => Ok(LockOutcome::Skip),
        TmResult::Updated { .. } | TmResult::Deleted { .. } if repeatable => Err(PgError::new(
            code::T_R_SERIALIZATION_FAILURE,
            "could not serialize access due to concurrent update",
        )),
        TmResult::Updated { .. } | TmResult::Deleted { .. } => Ok(LockOutcome::Skip),
    }
}

impl Node for LockRowsState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::LockRows(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        // Mark the command ID as used, as for a command that writes.
        x.ctx.storage.txn.command_id_for_write();
        loop {
            if let Some(values) = self.original_row.take() {
                x.restore_live_slots(self.child.id(), values);
            }
            if !self.child.next(x)? {
                return Ok(false);
            }
            if self.lock_row(x, node)? {
                return Ok(true);
            }
        }
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.original_row = None;
        self.child.rescan(x, changed)
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        self.original_row = None;
        self.child.reset(plan);
        true
    }
}
