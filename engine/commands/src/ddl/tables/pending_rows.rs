//! The work on existing rows that the subcommands of an ALTER TABLE leave for later. Each table is then rewritten once
//! for its new columns, and scanned once for its new constraints (PostgreSQL's `ATRewriteTables`).

use super::alter_table::load_relation;
use super::rewrite::{VersionsToCopy, rebuild_indexes, rewrite_table};
use super::row_check::verify_rows;
use super::toast::drop_unneeded_toast_table;
use crate::ddl::constraints::key_constraint::{KeySpec, add_key};
use crate::ddl::event_trigger::{RewriteReason, fire_table_rewrite_triggers};
use redoubt_analyze::analyze_column_default;
use redoubt_analyze::query::Expr;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_statement::modes::{DeferredRowChecks, RowCheck};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{read_generation_expression, with_analyze_context};
use redoubt_statement::transaction::Transaction;
use std::collections::BTreeSet;

/// The columns whose values are still to be computed, and the constraints that must wait for those values.
#[derive(Default)]
pub(crate) struct PendingColumns {
    /// The attribute numbers of each table, in the order in which the tables were first added.
    columns: Vec<(Oid, BTreeSet<i16>)>,
    /// The keys of new columns. A rewrite would build their indexes again.
    pub keys: Vec<(Oid, KeySpec)>,
    /// The foreign keys that must be validated again, after all other constraints.
    pub foreign_keys: BTreeSet<Oid>,
}

/// The expressions that compute a table's pending columns.
#[derive(Default)]
pub(crate) struct ColumnValues {
    pub defaults: Vec<(i16, Expr)>,
    /// These may read the columns of `defaults`.
    pub generated: Vec<(i16, Expr)>,
}

impl ColumnValues {
    pub(crate) fn is_empty(&self) -> bool {
        self.defaults.is_empty() && self.generated.is_empty()
    }
}

impl PendingColumns {
    /// Notes that a column's default or generation expression must be computed for each existing row.
    pub(crate) fn add(&mut self, table: Oid, attnum: i16) {
        match self.columns.iter_mut().find(|(known, _)| *known == table) {
            Some((_, attnums)) => attnums.extend([attnum]),
            None => self.columns.push((table, BTreeSet::from([attnum]))),
        }
    }

    /// Hands a table's pending columns to a caller that is about to rewrite it.
    pub(crate) fn take_values(&mut self, tx: Transaction<'_>, table: Oid) -> PgResult<ColumnValues> {
        let mut values = ColumnValues::default();
        let Some(at) = self.columns.iter().position(|(known, _)| *known == table) else { return Ok(values) };
        let scope = StatementScope::current(tx)?;
        let relation = scope.relation(table)?;
        let missing = || PgError::internal("a column that is computed has no expression");
        for attnum in self.columns.remove(at).1 {
            let attribute = &relation.desc.attrs[attnum as usize - 1];
            if attribute.generated == 0 {
                let value = with_analyze_context(&scope, |context| {
                    analyze_column_default(&relation, attnum, context)
                })?;
                values.defaults.push((attnum, value.ok_or_else(missing)?));
            } else {
                let stored = &relation.column_default(attnum).ok_or_else(missing)?.expression;
                values
                    .generated
                    .push((attnum, read_generation_expression(&scope, stored, attribute, &relation)?));
            }
        }
        Ok(values)
    }

    /// Rewrites the tables that have pending columns, then adds the keys that waited for that.
    pub(crate) fn finish(&mut self, tx: Transaction<'_>) -> PgResult<()> {
        while let Some(&(table, _)) = self.columns.first() {
            let ColumnValues { defaults, generated } = self.take_values(tx, table)?;
            let relation = load_relation(tx, table)?;
            fire_table_rewrite_triggers(tx, &relation, RewriteReason::NewColumn)?;
            rewrite_table(
                tx,
                table,
                &[defaults, generated],
                [&relation.desc; 2],
                VersionsToCopy::LatestOnly,
            )?;
            rebuild_indexes(tx, table)?;
            drop_unneeded_toast_table(tx, table)?;
        }
        self.keys.drain(..).try_for_each(|(table, key)| add_key(tx, table, &key, true))
    }
}

/// Runs the subcommands of an ALTER TABLE, and then the checks that they have passed to [`defer_row_check`].
pub(crate) fn with_deferred_row_checks(
    tx: Transaction<'_>,
    run: impl FnOnce() -> PgResult<()>,
) -> PgResult<()> {
    let modes = &tx.state.modes;
    let own = DeferredRowChecks { call_depth: modes.call_depth.get(), checks: Vec::new() };
    let outer = modes.deferred_row_checks.replace(Some(own));
    let result = run();
    let mut checks = modes.deferred_row_checks.replace(outer).map(|own| own.checks).unwrap_or_default();
    result?;
    while let Some(&(table, _)) = checks.first() {
        let mut of_table =
            Vec::from_iter(checks.extract_if(.., |(of, _)| *of == table).map(|(_, check)| check));
        // PostgreSQL tests a row for NULLs first.
        of_table.sort_by_key(|check| matches!(check, RowCheck::Constraint(_)));
        verify_rows(tx, &*load_relation(tx, table)?, &of_table)?;
    }
    Ok(())
}

/// Leaves a check for the end of the running ALTER TABLE. Returns false if the caller is not part of one.
pub(crate) fn defer_row_check(tx: Transaction<'_>, table: Oid, check: &RowCheck) -> bool {
    let modes = &tx.state.modes;
    let mut deferred = modes.deferred_row_checks.borrow_mut();
    let Some(own) = deferred.as_mut().filter(|own| own.call_depth == modes.call_depth.get()) else {
        return false;
    };
    let entry = (table, check.clone());
    if !own.checks.contains(&entry) {
        own.checks.push(entry);
    }
    true
}

/// Whether a CHECK constraint of a table is marked as valid but has not been verified yet. It then proves nothing.
pub(crate) fn is_unverified(tx: Transaction<'_>, table: Oid, constraint: &str) -> bool {
    let entry = (table, RowCheck::Constraint(constraint.into()));
    tx.state
        .modes
        .deferred_row_checks
        .borrow()
        .as_ref()
        .is_some_and(|deferred| deferred.checks.contains(&entry))
}
