//! Converts the row versions of an online rewrite, and checks them against the new constraints.

use crate::ddl::tables::rewrite::{
    RowConverter, build_row_evaluator, check_not_null_values, with_constant_tableoid,
};
use crate::ddl::tables::row_check::{violation_condition, violation_error};
use redoubt_access::{TupleRef, deform, form_tuple};
use redoubt_analyze::{ParseExprKind, analyze_expression};
use redoubt_catalog::Relation;
use redoubt_error::PgResult;
use redoubt_exec::{ExecContext, RowEvaluator};
use redoubt_functions::{Datum, TupleDesc};
use redoubt_statement::modes::{OnlineTableWork, RowCheck};
use redoubt_statement::scope::{PG_CATALOG, StatementScope};
use redoubt_statement::stored_text::{expression_table_info, virtual_columns, with_analyze_context_in_path};
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// Everything that the plain statement would do to one row of a table.
pub(super) struct RowWork {
    /// The table's new definition.
    pub(super) relation: Arc<Relation>,
    /// The conversions, each with the columns that it starts from.
    conversions: Vec<(TupleDesc, RowConverter)>,
    /// The new constraints, each with the condition under which a row violates it.
    checks: Vec<(RowCheck, RowEvaluator)>,
    values: Vec<Datum>,
}

impl RowWork {
    pub(super) fn new(
        scope: &StatementScope<'_>,
        relation: Arc<Relation>,
        work: &OnlineTableWork,
    ) -> PgResult<Self> {
        let mut conversions = Vec::new();
        for conversion in &work.conversions {
            let converter = RowConverter::new(scope, relation.oid, &conversion.stages, &conversion.desc)?;
            conversions.push((conversion.desc.clone(), converter));
        }
        let (mut checks, shape) = (Vec::new(), expression_table_info(&relation));
        for check in &work.checks {
            let raw = violation_condition(&relation, check)?;
            let condition = with_analyze_context_in_path(scope, &[PG_CATALOG], |context| {
                analyze_expression(&raw, ParseExprKind::Other, Some(&shape), context)
            })?;
            let condition =
                with_constant_tableoid(virtual_columns(scope, &relation)?.expand(condition), relation.oid);
            checks.push((check.clone(), build_row_evaluator(scope, &[condition], &relation.desc)?));
        }
        Ok(Self { relation, conversions, checks, values: Vec::new() })
    }

    /// Whether the copies are formed anew, with all their columns.
    pub(super) fn converts(&self) -> bool {
        !self.conversions.is_empty()
    }

    /// Builds the copy of a version in `copy`. Constraints apply only to a live version.
    pub(super) fn apply(
        &mut self,
        tx: Transaction<'_>,
        context: &ExecContext<'_>,
        (version, is_live): (TupleRef<'_>, bool),
        copy: &mut Vec<u8>,
    ) -> PgResult<()> {
        let Self { relation, conversions, checks, values } = self;
        let desc = &relation.desc;
        if !conversions.is_empty() || is_live && !checks.is_empty() {
            let stored_as = conversions.first().map_or(desc, |(desc, _)| desc);
            values.clear();
            deform(version, stored_as, stored_as.len(), values)?;
        }
        for at in 0..conversions.len() {
            conversions[at].1.convert(context, values)?;
            read_as(conversions.get(at + 1).map_or(desc, |(desc, _)| desc), values)?;
        }
        if is_live && !conversions.is_empty() {
            check_not_null_values(tx, relation, desc, values)?;
        }
        for (check, violation) in checks.iter_mut().filter(|_| is_live) {
            violation.evaluate(context, values)?;
            if matches!(violation.output_value(0), Datum::Bool(true)) {
                return Err(violation_error(tx, relation, check)?);
            }
        }
        if conversions.is_empty() {
            version.bytes().clone_into(copy);
            return Ok(());
        }
        form_tuple(desc, values, copy)
    }
}

/// Gives a row the values that it would have if it were stored and then read with `desc`. The statement may have added
/// columns, or changed a type without a rewrite, after the row's last conversion.
fn read_as(desc: &TupleDesc, values: &mut Vec<Datum>) -> PgResult<()> {
    desc.attrs.iter().zip(values.iter_mut()).try_for_each(|(column, value)| column.convert_stored(value))?;
    let added = &desc.attrs[values.len()..];
    values.extend(added.iter().map(|column| column.missing_value.clone().unwrap_or(Datum::Null)));
    Ok(())
}
