//! Rechecks of rows that a deferrable unique or exclusion constraint accepted provisionally, and the errors for
//! violations.

use super::AfterEventProcessor;
use crate::context::ExecContext;
use crate::exclusion::{find_conflicting_row, value_type};
use crate::index_key::encode_key;
use redoubt_access::{Heap, Liveness, Tid, TupleRef, deform};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, TupleDesc, io};
use redoubt_plan::metadata::{IndexInfo, TableWriteInfo};

impl AfterEventProcessor<'_> {
    /// Checks that the row at `tid`, with these index column values, no longer conflicts with another row, or is itself
    /// dead. Waits for in-progress transactions that affect the outcome.
    pub(super) fn recheck_index_constraint(
        &self,
        rules: &TableWriteInfo,
        index: Oid,
        tid: Tid,
        values: &[Datum],
    ) -> PgResult<()> {
        let Some(index) = rules.indexes.iter().find(|facts| facts.oid == index) else { return Ok(()) };
        if !rules.relation.constraints.iter().any(|row| row.conindid == index.oid) {
            // REINDEX CONCURRENTLY is building this index. The constraint's own index has an event too, which can be
            // deferred.
            return Ok(());
        }
        let storage = self.ctx.storage;
        let heap = storage.session_interface.open(rules.relid)?.heap;
        if heap.row_liveness(storage.txn, tid)? == Liveness::Dead {
            return Ok(());
        }
        if !index.exclusion_operators.is_empty() {
            return self.check_exclusion(rules, index, &heap, tid, values);
        }
        let mut key = Vec::new();
        encode_key(index, self.ctx.env, values.iter(), &mut key)?;
        match storage.open_btree(index.file_number)?.find_conflict(storage.txn, &heap, &key, tid)? {
            Some(_) => Err(unique_violation(self.ctx, rules, index, values)?),
            None => Ok(()),
        }
    }

    fn check_exclusion(
        &self,
        rules: &TableWriteInfo,
        index: &IndexInfo,
        heap: &Heap,
        tid: Tid,
        values: &[Datum],
    ) -> PgResult<()> {
        let (ctx, desc) = (self.ctx, &rules.desc);
        let read = &mut |tuple: TupleRef<'_>| {
            let mut row = Vec::with_capacity(desc.len());
            deform(tuple, desc, desc.len(), &mut row)?;
            let values = index.columns.iter().map(|column| match &column.expr {
                None => Ok(row[column.attno as usize - 1].clone()),
                Some(expr) => {
                    let mut evaluator = ctx.storage.session_interface.compile(expr, desc)?;
                    evaluator.evaluate(ctx, &row)?;
                    Ok(evaluator.output_value(0).clone())
                }
            });
            values.collect()
        };
        while let Some(conflicting) = find_conflicting_row(ctx, index, heap, values, tid, read)? {
            match conflicting.in_progress_xid {
                Some(xid) => {
                    let row = heap.row_wait_info(conflicting.tid, redoubt_txn::RowAction::CheckExclusion);
                    ctx.storage.txn.with_awaited_row(row, || ctx.storage.txn.wait_for_xid(xid))?;
                }
                None => return Err(exclusion_violation(ctx, rules, index, values, &conflicting.values)?),
            }
        }
        Ok(())
    }
}

/// Builds the `23505` error for a unique violation.
pub(crate) fn unique_violation(
    ctx: &ExecContext<'_>,
    rules: &TableWriteInfo,
    index: &IndexInfo,
    values: &[Datum],
) -> PgResult<PgError> {
    let table = ctx.storage.session_interface.open(rules.relid)?;
    let message = format!("duplicate key value violates unique constraint \"{}\"", index.name);
    let error = PgError::new(code::UNIQUE_VIOLATION, message)
        .table(&*table.schema, &*table.name)
        .constraint(&*index.name);
    Ok(match key_text(ctx, rules, index, values)? {
        Some(key) => error.detail(format!("Key {key} already exists.")),
        None => error,
    })
}

/// Builds the `23P01` error for an exclusion violation.
pub(crate) fn exclusion_violation(
    ctx: &ExecContext<'_>,
    rules: &TableWriteInfo,
    index: &IndexInfo,
    new: &[Datum],
    old: &[Datum],
) -> PgResult<PgError> {
    let table = ctx.storage.session_interface.open(rules.relid)?;
    let message = format!("conflicting key value violates exclusion constraint \"{}\"", index.name);
    let detail = match key_text(ctx, rules, index, new)?.zip(key_text(ctx, rules, index, old)?) {
        Some((new, old)) => format!("Key {new} conflicts with existing key {old}."),
        None => "Key conflicts with existing key.".into(),
    };
    Ok(PgError::new(code::EXCLUSION_VIOLATION, message)
        .detail(detail)
        .table(&*table.schema, &*table.name)
        .constraint(&*index.name))
}

/// Formats a key as `(a, b)=(1, 2)`. Returns `None` if the user may not read these columns.
fn key_text(
    ctx: &ExecContext<'_>,
    rules: &TableWriteInfo,
    index: &IndexInfo,
    values: &[Datum],
) -> PgResult<Option<String>> {
    let keys = &index.columns[..index.key_column_count];
    let columns: Vec<i16> = keys.iter().map(|column| column.attno).collect();
    if !ctx.storage.session_interface.may_read(rules.relid, &columns)? {
        return Ok(None);
    }
    let texts = keys.iter().zip(values).map(|(column, value)| match value {
        Datum::Null => "null".to_owned(),
        value => io::output_string(value, value_type(column, &rules.desc), ctx.env)
            .unwrap_or_else(|_| "?".to_owned()),
    });
    Ok(Some(format!("({})=({})", column_names(index, &rules.desc), texts.collect::<Vec<_>>().join(", "))))
}

/// Returns an index's key columns and expressions, as messages list them.
fn column_names(index: &IndexInfo, desc: &TupleDesc) -> String {
    let keys = index.columns[..index.key_column_count].iter();
    let names = keys.map(|column| match &column.expr_text {
        Some(text) => &**text,
        None => &*desc.attrs[column.attno as usize - 1].name,
    });
    names.collect::<Vec<_>>().join(", ")
}
