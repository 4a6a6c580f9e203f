//! The states that an index goes through when it is made, replaced or dropped CONCURRENTLY.
//!
//! Running statements go by the state that they were planned in. Two neighbouring states are safe beside each other, so
//! each change of state is committed, and those who may go by the one before are waited for. The crate's README sets
//! these steps beside PostgreSQL's.

use crate::ddl::index_builds::index_build::{
    Fill, WAITING_FOR_WRITERS, WAITING_TO_DROP, WAITING_TO_MARK_DEAD, fill_index,
};
use crate::steps::Steps;
use redoubt_access::Engine;
use redoubt_catalog::ddl::{Ddl, ObjectAddress};
use redoubt_catalog::rows::PgIndex;
use redoubt_catalog::{Index, Relation};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::progress::Param;
use redoubt_txn::{Backend, LockLife, LockMode, LockTag, LockWait};
use std::sync::Arc;

/// What is done with an index.
#[derive(Clone, Copy)]
pub(crate) enum Operation<'a> {
    Create,
    /// It is filled, exchanges its storage with this one, and is dropped.
    Replace(&'a Index),
    Drop,
}

/// What statements do with an index. Each state includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    /// Nothing.
    Dead,
    /// An update of its columns is not heap-only. A new index begins here.
    Live,
    /// Writers make its entries.
    Ready,
    /// Queries read it.
    Valid,
}

#[derive(Clone, Copy)]
enum Step<'a> {
    Raise(State),
    /// A failed command may have left it lower already.
    Lower(State),
    /// Commits, and waits for the transactions that write to the table.
    WaitForWriters,
    /// The same for all that use the table, on readers too, in this phase of `pg_stat_progress_create_index`.
    WaitForUsers(u32),
    Fill(Fill),
    ExchangeWith(&'a Index),
    Remove,
}

impl<'a> Operation<'a> {
    fn steps(self) -> Vec<Step<'a>> {
        let build = |fill| {
            [
                Step::WaitForWriters,
                Step::Raise(State::Ready),
                Step::WaitForWriters,
                Step::Fill(fill),
                Step::Raise(State::Valid),
            ]
        };
        let retire = [
            Step::Lower(State::Ready),
            Step::WaitForUsers(WAITING_TO_MARK_DEAD),
            Step::Lower(State::Dead),
            Step::WaitForUsers(WAITING_TO_DROP),
            Step::Remove,
        ];
        match self {
            Operation::Create => build(Fill::Missing).into(),
            Operation::Replace(old) => {
                // Snapshots that read through the old storage go on through the new, unless its expressions might
                // fail for dead rows that it never had.
                let computes = old.predicate.is_some() || old.columns.iter().any(|column| column.attnum == 0);
                let fill = if old.row.indisvalid && !(computes && old.row.indcheckxmin) {
                    Fill::MissingForAll
                } else {
                    Fill::Missing
                };
                [&build(fill)[..], &[Step::ExchangeWith(old)], &retire].concat()
            }
            Operation::Drop => retire.into(),
        }
    }
}

impl State {
    fn of(row: &PgIndex) -> State {
        match (row.indisvalid, row.indisready, row.indislive) {
            (true, ..) => State::Valid,
            (_, true, _) => State::Ready,
            (.., true) => State::Live,
            _ => State::Dead,
        }
    }

    fn store(self, row: &mut PgIndex) {
        (row.indislive, row.indisready, row.indisvalid) =
            (self >= State::Live, self >= State::Ready, self == State::Valid);
    }
}

/// The lock that keeps other schema changes and VACUUM away over several transactions.
pub(crate) struct TableHeld {
    engine: Arc<Engine>,
    backend: Arc<Backend>,
    table: Oid,
    tag: LockTag,
}

impl TableHeld {
    pub(crate) fn by(tx: Transaction<'_>, table: &Relation) -> PgResult<Self> {
        let (engine, backend) = (tx.facts.shared.engine.clone(), tx.facts.backend.clone());
        let tag = LockTag::Relation { database: tx.facts.database, relation: table.oid };
        engine.locks().acquire(
            &backend,
            tag,
            LockMode::ShareUpdateExclusive,
            LockLife::Session,
            LockWait::Block,
        )?;
        Ok(TableHeld { engine, backend, table: table.oid, tag })
    }

    /// Takes an index of the table through an operation, and leaves the last transaction open. A failure leaves an index
    /// that is not valid, as in PostgreSQL.
    pub(crate) fn run(&self, steps: &mut dyn Steps, index: Oid, operation: Operation<'_>) -> PgResult<()> {
        operation.steps().into_iter().try_for_each(|step| self.take(steps, index, step))
    }

    fn take(&self, steps: &mut dyn Steps, index: Oid, step: Step<'_>) -> PgResult<()> {
        match step {
            Step::Raise(state) => mark_index(steps.tx(), index, |row| state.store(row)),
            Step::Lower(state) => mark_index(steps.tx(), index, |row| state.min(State::of(row)).store(row)),
            Step::WaitForWriters => self.wait(steps, LockMode::Share, WAITING_FOR_WRITERS),
            Step::WaitForUsers(phase) => self.wait(steps, LockMode::AccessExclusive, phase),
            Step::Fill(fill) => self.fill(steps, index, fill),
            Step::ExchangeWith(old) => exchange(steps.tx(), old, index),
            Step::Remove => self.remove(steps.tx(), index),
        }
    }

    fn wait(&self, steps: &mut dyn Steps, mode: LockMode, phase: u32) -> PgResult<()> {
        self.backend.progress.set(Param::INDEX_PHASE, phase);
        steps.commit()?;
        steps.tx().ensure_transaction()?;
        wait_for_lockers(steps.tx(), self.table, mode)
    }

    fn fill(&self, steps: &mut dyn Steps, index: Oid, fill: Fill) -> PgResult<()> {
        let Err(error) = fill_index(steps.tx(), self.table, index, fill) else {
            return mark_index(steps.tx(), index, |row| row.indcheckxmin |= fill == Fill::Missing);
        };
        // Writers need not maintain it any more, nor be refused for its sake.
        steps.abort();
        steps.tx().ensure_transaction()?;
        self.take(steps, index, Step::Lower(State::Live))?;
        steps.commit()?;
        Err(error)
    }

    /// The index's users have been waited for here, but not on readers: there the table's lock does that.
    fn remove(&self, tx: Transaction<'_>, index: Oid) -> PgResult<()> {
        tx.txn().lock(self.tag, LockMode::ShareUpdateExclusive, LockWait::Block)?;
        tx.lock_relation(&StatementScope::current(tx)?, index, LockMode::AccessExclusive)?;
        let scope = StatementScope::current(tx)?;
        Ddl::new(scope.store(), &scope.path).drop_unlocked(ObjectAddress::relation(index))?;
        tx.txn().lock_on_readers(self.tag);
        Ok(())
    }
}

impl Drop for TableHeld {
    fn drop(&mut self) {
        self.engine.locks().release_one(&self.backend, self.tag, LockMode::ShareUpdateExclusive);
    }
}

/// Waits until all have ended who now use a table in a way that conflicts with `mode`. Who comes later sees what this session
/// has committed: that is durable before anybody is waited for.
pub(crate) fn wait_for_lockers(tx: Transaction<'_>, table: Oid, mode: LockMode) -> PgResult<()> {
    let (engine, backend) = (&tx.facts.shared.engine, &tx.facts.backend);
    engine.pool().wait_durable(backend.dependency())?;
    engine.locks().wait_for_holders(
        backend,
        LockTag::Relation { database: tx.facts.database, relation: table },
        mode,
    )
}

pub(crate) fn mark_index(tx: Transaction<'_>, index: Oid, change: impl FnOnce(&mut PgIndex)) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    Ddl::new(scope.store(), &scope.path).change_index(index, change)
}

/// Each index gets the other's storage, and the flags that describe it. Writers maintain both, whichever index they take them for.
fn exchange(tx: Transaction<'_>, old: &Index, new: Oid) -> PgResult<()> {
    // ALTER INDEX locks nothing but the index.
    for index in [old.oid, new] {
        tx.lock_relation(&StatementScope::current(tx)?, index, LockMode::ShareUpdateExclusive)?;
    }
    let scope = StatementScope::current(tx)?;
    let new = scope.catalog().index_by_oid(new)?.ok_or_else(|| PgError::internal("an index has gone"))?;
    let ddl = Ddl::new(scope.store(), &scope.path);
    for (to, from) in [(old, &*new), (&*new, old)] {
        ddl.change_relation(to.oid, |row| row.relfilenode = from.node.0)?;
        ddl.change_index(to.oid, |row| {
            State::of(&from.row).store(row);
            row.indcheckxmin = from.row.indcheckxmin;
        })?;
    }
    Ok(())
}
