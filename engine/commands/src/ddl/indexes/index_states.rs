//! The states that an index goes through when it is created, rebuilt or dropped CONCURRENTLY.
//!
//! A running statement uses the state that it was planned with. Only adjacent states can safely be in use at the same
//! time, so each state change is committed and followed by a wait for the transactions that may still use the previous
//! state. The crate's README compares these steps with PostgreSQL's.

use crate::ddl::index_builds::index_build::{BuildPass, IndexFillMode, run_build_pass};
use crate::ddl::index_builds::progress::{
    PHASE_WAITING_FOR_WRITERS, PHASE_WAITING_TO_DROP, PHASE_WAITING_TO_MARK_DEAD,
};
use crate::steps::TransactionSteps;
use redoubt_access::Engine;
use redoubt_buffer::Lsn;
use redoubt_catalog::ddl::{Ddl, ObjectAddress};
use redoubt_catalog::rows::PgIndex;
use redoubt_catalog::{Index, Relation, WriteStore};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::progress::ProgressParam;
use redoubt_txn::{Backend, LockMode, LockScope, LockTag, LockWait};
use std::sync::Arc;

/// A concurrent operation on an index.
#[derive(Clone, Copy)]
pub(crate) enum ConcurrentOperation<'a> {
    Create,
    /// Rebuilds the given index: builds a new index, swaps the storage of the two, and drops the new index, which by
    /// then has the old storage.
    Replace(&'a Index),
    Drop,
}

/// How statements use an index. Each state implies the ones before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum IndexState {
    /// The index is ignored.
    Dead,
    /// The index gets no entries yet, but it already prevents heap-only (HOT) updates of its columns. A new index
    /// starts in this state.
    Live,
    /// Writers insert entries into the index.
    Ready,
    /// Queries may use the index.
    Valid,
}

#[derive(Clone, Copy)]
enum ConcurrentStep<'a> {
    AdvanceIndexState(IndexState),
    /// Moves the index back to this state, unless a failed command has already left it in an earlier one.
    RevertToState(IndexState),
    /// Commits, then waits for the transactions that are writing to the table.
    WaitForWriters,
    /// Commits, then waits for all transactions that use the table, including those on reader instances. The value is
    /// the phase shown in `pg_stat_progress_create_index`.
    WaitForAllTransactions(u32),
    FillIndex(IndexFillMode, BuildPass),
    SwapStorage(&'a Index),
    RemoveIndex,
}

impl<'a> ConcurrentOperation<'a> {
    /// Returns the operation's steps. The log must have reached `settled_lsn` before the first of them.
    fn steps(self, settled_lsn: Lsn) -> Vec<ConcurrentStep<'a>> {
        let build = |fill| {
            [
                ConcurrentStep::WaitForWriters,
                ConcurrentStep::FillIndex(fill, BuildPass::First),
                ConcurrentStep::AdvanceIndexState(IndexState::Ready),
                ConcurrentStep::WaitForWriters,
                ConcurrentStep::FillIndex(fill, BuildPass::Second { settled_lsn }),
                ConcurrentStep::AdvanceIndexState(IndexState::Valid),
            ]
        };
        let retire = [
            ConcurrentStep::RevertToState(IndexState::Ready),
            ConcurrentStep::WaitForAllTransactions(PHASE_WAITING_TO_MARK_DEAD),
            ConcurrentStep::RevertToState(IndexState::Dead),
            ConcurrentStep::WaitForAllTransactions(PHASE_WAITING_TO_DROP),
            ConcurrentStep::RemoveIndex,
        ];
        match self {
            ConcurrentOperation::Create => build(IndexFillMode::MissingEntriesForNewSnapshot).into(),
            ConcurrentOperation::Replace(old) => {
                // Older snapshots that used the old storage must be able to use the new one, so index their rows too,
                // unless the expressions might fail on dead rows that the old index never had.
                let computes = old.predicate.is_some() || old.columns.iter().any(|column| column.attnum == 0);
                let fill = if old.row.indisvalid && !(computes && old.row.indcheckxmin) {
                    IndexFillMode::MissingEntriesForAllSnapshots
                } else {
                    IndexFillMode::MissingEntriesForNewSnapshot
                };
                [&build(fill)[..], &[ConcurrentStep::SwapStorage(old)], &retire].concat()
            }
            ConcurrentOperation::Drop => retire.into(),
        }
    }
}

impl IndexState {
    fn from_row(row: &PgIndex) -> IndexState {
        match (row.indisvalid, row.indisready, row.indislive) {
            (true, ..) => IndexState::Valid,
            (_, true, _) => IndexState::Ready,
            (.., true) => IndexState::Live,
            _ => IndexState::Dead,
        }
    }

    fn write_flags(self, row: &mut PgIndex) {
        (row.indislive, row.indisready, row.indisvalid) =
            (self >= IndexState::Live, self >= IndexState::Ready, self == IndexState::Valid);
    }
}

/// A session-level table lock that blocks other schema changes and VACUUM across several transactions.
pub(crate) struct SessionTableLock {
    engine: Arc<Engine>,
    backend: Arc<Backend>,
    table_oid: Oid,
    tag: LockTag,
}

impl SessionTableLock {
    pub(crate) fn acquire(tx: Transaction<'_>, table: &Relation) -> PgResult<Self> {
        let (engine, backend) = (tx.session_info.shared.engine.clone(), tx.session_info.backend.clone());
        let tag = LockTag::Relation { database: tx.session_info.database, relation: table.oid };
        engine.locks().acquire(
            &backend,
            tag,
            LockMode::ShareUpdateExclusive,
            LockScope::Session,
            LockWait::Block,
        )?;
        Ok(SessionTableLock { engine, backend, table_oid: table.oid, tag })
    }

    /// Runs all steps of a CONCURRENTLY operation on one of the table's indexes, and leaves the last transaction open.
    /// As in PostgreSQL, a failure leaves an invalid index behind.
    pub(crate) fn run_concurrent_operation(
        &self,
        steps: &mut dyn TransactionSteps,
        index: Oid,
        operation: ConcurrentOperation<'_>,
    ) -> PgResult<()> {
        operation
            .steps(self.engine.pool().vdl())
            .into_iter()
            .try_for_each(|step| self.run_step(steps, index, step))
    }

    fn run_step(
        &self,
        steps: &mut dyn TransactionSteps,
        index: Oid,
        step: ConcurrentStep<'_>,
    ) -> PgResult<()> {
        match step {
            ConcurrentStep::AdvanceIndexState(state) => {
                update_index_row(steps.tx(), index, |row| state.write_flags(row))
            }
            ConcurrentStep::RevertToState(state) => update_index_row(steps.tx(), index, |row| {
                state.min(IndexState::from_row(row)).write_flags(row)
            }),
            ConcurrentStep::WaitForWriters => {
                self.commit_and_wait(steps, LockMode::Share, PHASE_WAITING_FOR_WRITERS)
            }
            ConcurrentStep::WaitForAllTransactions(phase) => {
                self.commit_and_wait(steps, LockMode::AccessExclusive, phase)
            }
            ConcurrentStep::FillIndex(fill, pass) => self.add_entries(steps, index, fill, pass),
            ConcurrentStep::SwapStorage(old) => swap_storage(steps.tx(), old, index),
            ConcurrentStep::RemoveIndex => self.drop_index(steps.tx(), index),
        }
    }

    fn commit_and_wait(&self, steps: &mut dyn TransactionSteps, mode: LockMode, phase: u32) -> PgResult<()> {
        self.backend.progress.set(ProgressParam::INDEX_PHASE, phase);
        steps.commit()?;
        steps.tx().ensure_transaction()?;
        wait_for_lockers(steps.tx(), self.table_oid, mode)
    }

    fn add_entries(
        &self,
        steps: &mut dyn TransactionSteps,
        index: Oid,
        fill: IndexFillMode,
        pass: BuildPass,
    ) -> PgResult<()> {
        let Err(error) = run_build_pass(steps.tx(), self.table_oid, index, fill, pass) else {
            return update_index_row(steps.tx(), index, |row| {
                row.indcheckxmin |= fill == IndexFillMode::MissingEntriesForNewSnapshot
            });
        };
        // The build failed. Lower the state so that writers no longer maintain the index or fail because of it.
        steps.abort();
        steps.tx().ensure_transaction()?;
        self.run_step(steps, index, ConcurrentStep::RevertToState(IndexState::Live))?;
        steps.commit()?;
        Err(error)
    }

    /// Drops the index. On this instance, the transactions that used the index have already ended. Each reader instance
    /// waits for its own such transactions, by locking the table before the drop becomes visible there.
    fn drop_index(&self, tx: Transaction<'_>, index: Oid) -> PgResult<()> {
        tx.txn().lock(self.tag, LockMode::ShareUpdateExclusive, LockWait::Block)?;
        tx.lock_relation(&StatementScope::current(tx)?, index, LockMode::AccessExclusive)?;
        let scope = StatementScope::current(tx)?;
        Ddl::new(scope.store(), &scope.search_path).drop_without_locks(ObjectAddress::relation(index))?;
        tx.txn().lock_on_replicas(self.tag);
        Ok(())
    }
}

impl Drop for SessionTableLock {
    fn drop(&mut self) {
        self.engine.locks().release_session_lock(&self.backend, self.tag, LockMode::ShareUpdateExclusive);
    }
}

/// Waits for all transactions that currently hold a lock on the table that conflicts with `mode`. This function first
/// waits for this session's last commit to be durable, so that later transactions see that commit.
pub(crate) fn wait_for_lockers(tx: Transaction<'_>, table: Oid, mode: LockMode) -> PgResult<()> {
    let (engine, backend) = (&tx.session_info.shared.engine, &tx.session_info.backend);
    engine.pool().wait_durable(backend.dependency_lsn())?;
    engine.locks().wait_for_holders(
        backend,
        LockTag::Relation { database: tx.session_info.database, relation: table },
        mode,
    )
}

pub(crate) fn update_index_row(
    tx: Transaction<'_>,
    index: Oid,
    change: impl FnOnce(&mut PgIndex),
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    Ddl::new(scope.store(), &scope.search_path).change_index(index, change)
}

/// Swaps the storage of two indexes, together with the flags that describe the storage. This is safe with concurrent
/// writers, because a writer maintains both indexes, whether or not it has seen the swap.
fn swap_storage(tx: Transaction<'_>, old: &Index, new: Oid) -> PgResult<()> {
    // Lock the indexes too, because ALTER INDEX locks only the index and not its table.
    for index in [old.oid, new] {
        tx.lock_relation(&StatementScope::current(tx)?, index, LockMode::ShareUpdateExclusive)?;
    }
    let scope = StatementScope::current(tx)?;
    let new = scope.catalog().index_by_oid(new)?.ok_or_else(|| PgError::internal("an index has gone"))?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for (to, from) in [(old, &*new), (&*new, old)] {
        ddl.change_relation(to.oid, |row| row.relfilenode = from.node.0)?;
        ddl.change_index(to.oid, |row| {
            IndexState::from_row(&from.row).write_flags(row);
            row.indcheckxmin = from.row.indcheckxmin;
        })?;
    }
    scope.store().transfer_statistics(old.node, new.node)
}
