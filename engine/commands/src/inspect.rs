//! The page inspection functions of `amcheck`, `pg_buffercache`, `pg_prewarm`, `pgrowlocks` and `pgstattuple`.

pub mod amcheck;
pub mod buffercache;
pub mod page_owners;
pub mod pgstattuple;
pub mod prewarm;
pub mod rowlocks;

use redoubt_access::Heap;
use redoubt_catalog::{Index, RelKind, Relation};
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::{Datum, Oid};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait};
use std::ops::Range;
use std::sync::Arc;

/// A locked relation to inspect.
struct InspectedRelation<'a> {
    scope: StatementScope<'a>,
    relation: Arc<Relation>,
    /// For an index or a TOAST table, the table that it belongs to; otherwise the relation itself.
    table: Arc<Relation>,
}

/// Locks a relation and runs `work` on it. The locks are released afterwards, so that one query can inspect all
/// relations.
fn with_locked_relation<T>(
    tx: Transaction<'_>,
    oid: Oid,
    work: impl FnOnce(&InspectedRelation<'_>) -> PgResult<T>,
) -> PgResult<T> {
    let table = InspectedRelation::open(tx, oid)?.table;
    let database = if table.class.relisshared { 0 } else { tx.session_info.database };
    let (mode, mut acquired) = (LockMode::AccessShare, Vec::new());
    for tag in [table.oid, oid].map(|relation| LockTag::Relation { database, relation }) {
        if tx.txn().lock(tag, mode, LockWait::Block)? == LockOutcome::Acquired {
            acquired.push(tag);
        }
    }
    let result = redoubt_buffer::run_blocking(|| work(&InspectedRelation::open(tx, oid)?))?;
    acquired.into_iter().for_each(|tag| {
        tx.session_info.shared.engine.locks().release_before_txn_end(&tx.session_info.backend, tag, mode)
    });
    Ok(result)
}

impl<'a> InspectedRelation<'a> {
    fn open(tx: Transaction<'a>, oid: Oid) -> PgResult<Self> {
        let scope = StatementScope::with_latest_snapshot(tx)?;
        let relation = scope.relation(oid)?;
        let table = match scope.catalog().owner_of_toast(&relation)? {
            Some(owner) => Some(owner.oid),
            None => scope.catalog().index_by_oid(oid)?.map(|index| index.table),
        };
        let table = scope.relation(table.unwrap_or(oid))?;
        tx.check_not_other_session_temp(&scope, &table)?;
        Ok(InspectedRelation { scope, relation, table })
    }

    /// Returns the relation's heap, or `None` if it has no storage, such as a TOAST table that has never held a value.
    fn heap(&self) -> PgResult<Option<Arc<Heap>>> {
        if !self.table.has_storage() {
            return Ok(None);
        }
        let heap = self.scope.open(self.table.oid)?.heap;
        if self.relation.kind == RelKind::ToastTable { heap.overflow_fork() } else { Ok(Some(heap)) }
    }

    /// Returns the index, or `None` if the relation is a partitioned index or not an index.
    fn index(&self) -> PgResult<Option<Arc<Index>>> {
        Ok(self
            .scope
            .catalog()
            .index_by_oid(self.relation.oid)?
            .filter(|_| self.relation.kind == RelKind::Index))
    }

    fn check_kind(
        &self,
        allowed: &[RelKind],
        code: SqlState,
        message: impl FnOnce(&str) -> String,
    ) -> PgResult<()> {
        if allowed.contains(&self.relation.kind) {
            return Ok(());
        }
        let detail = self.relation.kind.unsupported_detail();
        Err(PgError::new(code, message(&self.relation.name)).detail(detail))
    }
}

fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

fn check_not_null(args: &[Datum], names: &[&str]) -> PgResult<()> {
    let missing = args.iter().zip(names).find(|(value, _)| value.is_null());
    missing.map_or(Ok(()), |(_, name)| Err(invalid_parameter_error(format!("{name} cannot be null"))))
}

/// Returns the range of blocks from `first` to `last`. NULL means the relation's first or last block.
fn block_range(first: &Datum, last: &Datum, blocks: u32) -> PgResult<Range<u32>> {
    let checked = |value: &Datum, which: &str| {
        let block = u32::try_from(value.as_int8()?).ok().filter(|block| *block < blocks);
        block.ok_or_else(|| {
            invalid_parameter_error(format!(
                "{which} block number must be between 0 and {}",
                i64::from(blocks) - 1
            ))
        })
    };
    let start = if first.is_null() { 0 } else { checked(first, "starting")? };
    Ok(start..if last.is_null() { blocks } else { checked(last, "ending")? + 1 })
}
