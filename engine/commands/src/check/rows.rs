//! Checks the conditions that each row must satisfy on its own. The planner is not used, because it would assume that
//! the constraints hold.

use super::{FaultyRows, Finding, MAX_EXAMPLES, REASON_DROPPED, VisibleRows, format_with_examples, repair};
use redoubt_access::{HeapCheckOptions, deform};
use redoubt_analyze::properties;
use redoubt_analyze::query::{Expr, Var};
use redoubt_analyze::visit;
use redoubt_catalog::names::quote_identifier;
use redoubt_error::PgResult;
use redoubt_exec::{RowEvaluator, SessionInterface};
use redoubt_functions::{Datum, Oid};
use redoubt_plan::CatalogReader;
use redoubt_statement::stored_text::{
    expression_table_info, read_generation_expression, read_standalone_expression, virtual_columns,
};

/// The attribute number of `tableoid`, the only system column that a constraint may read.
const TABLEOID: i16 = -6;

pub(super) fn check_pages(rows: &VisibleRows<'_>, findings: &mut Vec<Finding>) -> PgResult<()> {
    let check = HeapCheckOptions {
        snapshot: &rows.scope.snapshot,
        column_count: rows.table.desc.len(),
        check_toast: true,
    };
    let (blocks, together) = (rows.heap.nblocks(), rows.heap.max_read_ahead_blocks());
    let (mut count, mut examples) = (0, Vec::new());
    for first in (0..blocks).step_by(together) {
        (rows.report_progress)(f64::from(first) / f64::from(blocks));
        for damage in rows.heap.verify(first..blocks.min(first.saturating_add(together as u32)), &check)? {
            count += 1;
            if examples.len() < MAX_EXAMPLES {
                examples.push(format!("{} ({})", damage.block, damage.message));
            }
        }
    }
    if count > 0 {
        let problem = format_with_examples("malformed pages or rows", count, "block", &examples);
        findings.push(Finding::Damaged { problem, repair: None });
    }
    Ok(())
}

pub(super) fn check_not_null(rows: &VisibleRows<'_>, findings: &mut Vec<Finding>) -> PgResult<()> {
    let (table, mut columns) = (rows.table, Vec::new());
    for (at, column) in table.desc.attrs.iter().enumerate() {
        let attnum = at as i16 + 1;
        if table.is_never_null(attnum) && !column.dropped {
            let computed = table.column_default(attnum).filter(|_| column.is_virtual()).map(|default| {
                compile_row_expression(
                    rows,
                    read_generation_expression(rows.scope, &default.expression, column, table)?,
                )
            });
            columns.push((at, computed.transpose()?, FaultyRows::default()));
        }
    }
    let mut values = Vec::new();
    rows.scope.with_executor(|ctx| {
        rows.for_each_row(|root, tuple| {
            values.clear();
            deform(tuple, &table.desc, table.desc.len(), &mut values)?;
            for (at, computed, nulls) in &mut columns {
                let value = match computed {
                    Some(computed) => computed.evaluate(ctx, &values).map(|()| computed.output_value(0))?,
                    None => &values[*at],
                };
                if value.is_null() {
                    nulls.add_row(root);
                }
            }
            Ok(())
        })
    })?;
    for (at, _, nulls) in columns {
        let column = quote_identifier(&table.desc.attrs[at].name);
        if let Some(problem) = rows.describe_fault(&format!("rows with NULL in column {column}"), &nulls)? {
            let repair = repair::delete_nulls_sql(rows, &column, &nulls)?;
            findings.push(Finding::Damaged { problem, repair });
        }
    }
    Ok(())
}

pub(super) fn check_constraint(
    rows: &VisibleRows<'_>,
    constraint: Oid,
    findings: &mut Vec<Finding>,
) -> PgResult<()> {
    let Some(row) = rows.table.check_constraints().find(|row| row.oid == constraint) else {
        findings.push(Finding::Skipped(REASON_DROPPED));
        return Ok(());
    };
    let condition = read_standalone_expression(
        rows.scope,
        row.conbin.as_deref().unwrap_or_default(),
        Some(&expression_table_info(rows.table)),
    )?;
    let found = find_violations(rows, &condition)?;
    if let Some(problem) = rows.describe_fault("rows that violate it", &found)? {
        if !properties::is_reproducible(&condition, &rows.scope.env())? {
            findings.push(Finding::Skipped("rows violate it now, but it is not immutable"));
            return Ok(());
        }
        let repair = repair::delete_violations_sql(rows, &condition, &found)?;
        findings.push(Finding::Damaged { problem, repair });
    }
    Ok(())
}

pub(super) fn check_partition(rows: &VisibleRows<'_>, findings: &mut Vec<Finding>) -> PgResult<()> {
    let (scope, env) = (rows.scope, rows.scope.env());
    let facts =
        CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: scope };
    let bounds = facts.partition_conditions(rows.table)?.into_iter();
    let Some(condition) = bounds.reduce(|outer, inner| Expr::And(vec![outer, inner])) else { return Ok(()) };
    let found = find_violations(rows, &condition)?;
    if let Some(problem) = rows.describe_fault("rows outside its bounds", &found)? {
        if properties::has_mutable_text_cast(&condition, &env)? {
            findings.push(Finding::Skipped("rows are outside its bounds now, but its key is not immutable"));
            return Ok(());
        }
        findings.push(Finding::Damaged {
            problem,
            repair: Some(repair::move_rows_sql(rows, &condition, &found)?),
        });
    }
    Ok(())
}

fn find_violations(rows: &VisibleRows<'_>, condition: &Expr) -> PgResult<FaultyRows> {
    let mut condition =
        compile_row_expression(rows, virtual_columns(rows.scope, rows.table)?.expand(condition.clone()))?;
    let (mut values, mut found) = (Vec::new(), FaultyRows::default());
    rows.scope.with_executor(|ctx| {
        rows.for_each_row(|root, tuple| {
            values.clear();
            deform(tuple, &rows.table.desc, rows.table.desc.len(), &mut values)?;
            values.iter_mut().try_for_each(|value| value.convert_to_current_row_types(ctx.env))?;
            condition.evaluate(ctx, &values)?;
            if matches!(condition.output_value(0), Datum::Bool(false)) {
                found.add_row(root);
            }
            Ok(())
        })
    })?;
    Ok(found)
}

fn compile_row_expression(rows: &VisibleRows<'_>, mut expr: Expr) -> PgResult<RowEvaluator> {
    visit::rewrite(&mut expr, 0, &mut |node, _| {
        if matches!(node, Expr::Var(Var { attno: TABLEOID, .. })) {
            *node = Expr::Const { value: Datum::Oid(rows.table.oid), ty: node.ty() };
        }
        true
    });
    rows.scope.compile(&expr, &rows.table.desc)
}
