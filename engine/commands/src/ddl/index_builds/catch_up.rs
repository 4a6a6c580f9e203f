//! Adds to a table's new indexes the row versions that an online rewrite copies after it has built them.

use super::index_build::{check_row_exclusion, unique_violation_error};
use super::key_builder::IndexKeyBuilder;
use redoubt_access::{FetchBuf, IndexInsertResult, LeafHint, NewEntry, Tid, TupleRef, UniqueCheckMode};
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{ExecContext, OpenTable, SessionInterface};
use redoubt_functions::Oid;
use redoubt_plan::metadata::PlannerSettings;
use redoubt_statement::privileges::index_expressions;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// The indexes of a table that get entries. Their functions run as the table's owner.
pub(crate) struct TableIndexes {
    table: Oid,
    builders: Vec<IndexKeyBuilder>,
}

impl TableIndexes {
    pub(crate) fn none(table: Oid) -> Self {
        Self { table, builders: Vec::new() }
    }

    pub(crate) fn open(tx: Transaction<'_>, table: Oid) -> PgResult<Self> {
        tx.run_as_table_owner(table, || {
            let scope = StatementScope::current(tx)?;
            let relation = scope.relation(table)?;
            tx.with_planner(&scope, &PlannerSettings::default(), |planner| {
                let mut builders = Vec::new();
                for index in planner.catalog.indexes(table)?.into_iter().filter(|index| index.ready) {
                    scope.check_may_evaluate(&index.predicate)?;
                    scope.check_may_evaluate(index_expressions(&index))?;
                    builders.push(IndexKeyBuilder::new(index, &relation, planner)?);
                }
                Ok(Self { table, builders })
            })
        })
    }

    /// Evaluates the indexes' expressions and predicates for a row, to find out whether they fail.
    pub(crate) fn compute_keys(&mut self, tx: Transaction<'_>, row: TupleRef<'_>) -> PgResult<()> {
        let computes = |builder: &IndexKeyBuilder| {
            builder.index.predicate.is_some()
                || builder.index.columns.iter().any(|column| column.expr.is_some())
        };
        if !self.builders.iter().any(computes) {
            return Ok(());
        }
        tx.run_as_table_owner(self.table, || {
            StatementScope::current(tx)?.with_executor(|context| {
                self.builders.iter_mut().try_for_each(|builder| builder.values(context, row).map(drop))
            })
        })
    }

    /// Inserts the entries for these row versions, each of which is the root of its chain. Calls `tick` for each entry.
    ///
    /// # Errors
    /// `23505` or `23P01` if a live version conflicts with another.
    pub(crate) fn insert_entries(
        &mut self,
        tx: Transaction<'_>,
        tids: &[Tid],
        tick: &mut dyn FnMut() -> PgResult<()>,
    ) -> PgResult<()> {
        if tids.is_empty() || self.builders.is_empty() {
            return Ok(());
        }
        tx.run_as_table_owner(self.table, || {
            let scope = StatementScope::current(tx)?;
            let table = scope.open(self.table)?;
            scope.with_executor(|context| {
                self.builders
                    .iter_mut()
                    .try_for_each(|builder| insert_into(context, &table, builder, tids, tick))
            })
        })
    }
}

fn insert_into(
    context: &ExecContext<'_>,
    table: &OpenTable,
    builder: &mut IndexKeyBuilder,
    tids: &[Tid],
    tick: &mut dyn FnMut() -> PgResult<()>,
) -> PgResult<()> {
    let facts = builder.index.clone();
    let (mut index, mut hint) = (context.storage.open_for_insert(&facts)?, LeafHint::default());
    let (mut row, mut key, mut payload) = (FetchBuf::default(), Vec::new(), Vec::new());
    for &tid in tids {
        tick()?;
        if !table.heap.fetch_ignoring_visibility(tid, &mut row)? {
            return Err(PgError::internal(format!("the copy of a row version at {tid} has gone")));
        }
        let Some(has_null) = builder.encode_key(context, row.tuple(), &mut key)? else { continue };
        builder.encode_payload(&key, &mut payload)?;
        let is_live = !row.tuple().xmax().is_valid();
        let must_be_unique = is_live && facts.unique && (!has_null || facts.nulls_not_distinct);
        let (entry, unique) =
            (NewEntry::new(&key, tid, &payload), must_be_unique.then_some(UniqueCheckMode::Immediate));
        if index.insert(context, &table.heap, entry, unique, &mut hint, |_| Ok(()))?
            != IndexInsertResult::Done
        {
            let error = unique_violation_error(&facts.name, Some(builder.format_key(context, row.tuple())?));
            return Err(error.table(&*table.schema, &*table.name));
        }
        if is_live && !facts.exclusion_operators.is_empty() {
            check_row_exclusion(context, table, builder, tid, row.tuple())?;
        }
    }
    Ok(())
}
