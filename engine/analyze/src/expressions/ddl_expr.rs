//! The expressions of DDL: defaults, generated columns, CHECK constraints, indexes
//! (PostgreSQL's cookDefault, cookConstraint and transformIndexStmt).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::properties::is_valid_in_new_definition;
use crate::query::{CallForm, ColumnType, Expr, Position, RteKind, Var};
use crate::statements::statement::AnalyzeContext;
use crate::types::coerce::CoercionContext;
use crate::visit;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Oid, TupleDesc, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// The table that an expression refers to. It need not be in the catalogs yet.
#[derive(Clone, Debug)]
pub struct ExpressionTableInfo {
    /// The table's name.
    pub name: Arc<str>,
    /// `pg_class.oid`, or 0 if none is assigned yet.
    pub relid: Oid,
    /// The table's columns.
    pub desc: TupleDesc,
    /// The table's composite row type, or 0.
    pub row_type: Oid,
}

/// Analyzes an expression over at most one table, whose columns become `Var`s with `rt` 0. The result is not coerced,
/// except that literals of unknown type become text.
///
/// # Errors
/// Returns PostgreSQL's analysis errors, with positions in the expression's text.
pub fn analyze_expression(
    raw: &ast::Expr,
    expr_kind: ParseExprKind,
    table: Option<&ExpressionTableInfo>,
    context: AnalyzeContext<'_>,
) -> PgResult<Expr> {
    let mut analyzer = context.into_analyzer();
    analyzer.with_table_in_scope(table, |analyzer| {
        let expr = analyzer.transform_expr(raw, expr_kind)?;
        analyzer.resolve_unknown_to_text(expr, Some(raw.location()))
    })
}

/// Analyzes a column's DEFAULT, cast to the column's type.
///
/// # Errors
/// As [`analyze_expression`]; `42804` when it does not fit the column.
pub fn analyze_default(raw: &ast::Expr, column: &Attribute, context: AnalyzeContext<'_>) -> PgResult<Expr> {
    context.into_analyzer().transform_default_expr(raw, column)
}

/// Builds the expression for a column that is given no value: its default, or the next value of its identity sequence.
/// Returns `None` for NULL and for a generated column.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn analyze_column_default(
    table: &Relation,
    attno: i16,
    context: AnalyzeContext<'_>,
) -> PgResult<Option<Expr>> {
    context.into_analyzer().column_default(table, attno)
}

/// Builds the default of a column that has no DEFAULT clause, from the column's type. This is a domain's default, or
/// else a NULL that is checked against the domain's constraints. `None` means NULL.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn analyze_type_default(column: &Attribute, context: AnalyzeContext<'_>) -> PgResult<Option<Expr>> {
    context.into_analyzer().type_default(column)
}

/// Analyzes the conversion for ALTER COLUMN ... TYPE: the USING expression, or else the column itself, with an
/// assignment cast to the new type. Returns `None` if there is no such cast.
///
/// # Errors
/// As [`analyze_expression`].
pub fn analyze_column_conversion(
    using: Option<&ast::Expr>,
    attno: i16,
    target: (Oid, i32),
    table: &ExpressionTableInfo,
    context: AnalyzeContext<'_>,
) -> PgResult<Option<Expr>> {
    let mut analyzer = context.into_analyzer();
    analyzer.with_table_in_scope(Some(table), |analyzer| {
        let value = match using {
            Some(raw) => analyzer.transform_expr(raw, ParseExprKind::AlterTransform)?,
            None => {
                let ty = crate::statements::assign::column_type(&table.desc.attrs[attno as usize - 1]);
                Expr::Var(Var {
                    rt: 0,
                    attno,
                    type_oid: ty.type_oid,
                    typmod: ty.typmod,
                    collation: ty.collation,
                    levels_up: 0,
                    position: Position::default(),
                })
            }
        };
        analyzer.coerce_to_target(value, target.0, target.1, CoercionContext::Assignment, false, None)
    })
}

/// Converts a column's stored default to another type with an assignment cast. Returns `None` if there is no such cast.
///
/// # Errors
/// As [`analyze_expression`].
pub fn analyze_default_as_type(
    raw: &ast::Expr,
    target: (Oid, i32),
    context: AnalyzeContext<'_>,
) -> PgResult<Option<Expr>> {
    let mut analyzer = context.into_analyzer();
    analyzer.in_new_level(|analyzer| {
        let value = strip_implicit_casts(analyzer.transform_expr(raw, ParseExprKind::ColumnDefault)?);
        analyzer.coerce_to_target(value, target.0, target.1, CoercionContext::Assignment, false, None)
    })
}

/// Analyzes a partition bound value and casts it to the key column's type. Returns `None` if there is no such cast.
///
/// # Errors
/// As [`analyze_expression`].
pub fn analyze_partition_value(
    raw: &ast::Expr,
    target: (Oid, i32),
    context: AnalyzeContext<'_>,
) -> PgResult<Option<Expr>> {
    let mut analyzer = context.into_analyzer();
    analyzer.in_new_level(|analyzer| {
        let value = analyzer.transform_expr(raw, ParseExprKind::PartitionBound)?;
        let position = Some(raw.location());
        analyzer.coerce_to_target(value, target.0, target.1, CoercionContext::Assignment, false, position)
    })
}

/// Removes top-level implicit casts (`strip_implicit_coercions`).
pub(crate) fn strip_implicit_casts(expr: Expr) -> Expr {
    match expr {
        Expr::Relabel { arg, explicit: false, .. } | Expr::CoerceViaIo { arg, explicit: false, .. } => {
            strip_implicit_casts(*arg)
        }
        Expr::Call(mut call) if call.form == CallForm::ImplicitCast => {
            strip_implicit_casts(call.args.swap_remove(0))
        }
        Expr::ArrayCoerce { arg, element, .. } if is_implicit_element_cast(&element) => {
            strip_implicit_casts(*arg)
        }
        expr => expr,
    }
}

/// Whether the per-element cast of an array coercion is implicit.
pub(crate) fn is_implicit_element_cast(cast: &Expr) -> bool {
    match cast {
        Expr::Relabel { explicit, .. } | Expr::CoerceViaIo { explicit, .. } => !explicit,
        Expr::Call(call) => call.form == CallForm::ImplicitCast,
        _ => false,
    }
}

/// Analyzes the expression of a generated column, cast to the column's type.
///
/// # Errors
/// As [`analyze_default`]; `42P17` if the expression is not immutable or contains a forbidden reference.
pub fn analyze_generated(
    raw: &ast::Expr,
    column: &Attribute,
    table: &ExpressionTableInfo,
    context: AnalyzeContext<'_>,
) -> PgResult<Expr> {
    let mut analyzer = context.into_analyzer();
    let mut is_accepted = was_validated_at_creation(raw);
    let expr = analyzer.with_table_in_scope(Some(table), |analyzer| {
        let mut expr = analyzer.transform_expr(raw, ParseExprKind::GeneratedColumn)?;
        // As in PostgreSQL, the cast to the column's type need not be immutable.
        is_accepted = is_accepted || is_valid_in_new_definition(&expr, analyzer.env)?;
        // A stored expression is cast to the column's former type, so remove that cast.
        if (expr.ty().type_oid, expr.ty().typmod) != (column.type_oid, column.typmod) {
            expr = strip_implicit_casts(expr);
        }
        analyzer.cast_default(expr, column, raw.location())
    })?;
    let mut error = None;
    visit::visit(&expr, 0, &mut |node, _| {
        if let Expr::Var(var) = node {
            let refuse = |message: String| PgError::new(code::INVALID_OBJECT_DEFINITION, message);
            let at = var.position.offset();
            if var.attno == 0 {
                let message = "cannot use whole-row variable in column generation expression";
                error.get_or_insert(
                    refuse(message.into())
                        .detail("This would cause the generated column to depend on its own value.")
                        .at(at),
                );
            } else if let Some(attribute) =
                var.attno.checked_sub(1).and_then(|i| table.desc.attrs.get(i as usize))
                && attribute.generated != 0
            {
                let message = format!(
                    "cannot use generated column \"{}\" in column generation expression",
                    attribute.name
                );
                error.get_or_insert(
                    refuse(message)
                        .detail("A generated column cannot reference another generated column.")
                        .at(at),
                );
            }
        }
        error.is_none()
    });
    if let Some(error) = error {
        return Err(error);
    }
    if !is_accepted {
        let message = "generation expression is not immutable";
        return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
    }
    if column.is_virtual() {
        crate::relations::virtual_columns::check_uses_only_built_ins(
            column,
            &expr,
            raw.location(),
            analyzer.catalog,
        )?;
    }
    Ok(expr)
}

/// Analyzes a CHECK constraint of a table.
///
/// # Errors
/// As [`analyze_expression`]; `42804` when it is not boolean.
pub fn analyze_check(
    raw: &ast::Expr,
    table: &ExpressionTableInfo,
    context: AnalyzeContext<'_>,
) -> PgResult<Expr> {
    analyze_condition(raw, ParseExprKind::CheckConstraint, "CHECK", table, context)
}

/// Detects whether a stored CHECK constraint constructs a row with a field whose type has changed since the constraint
/// was created. Returns the field's old and new type.
///
/// # Errors
/// As [`analyze_check`].
pub fn find_field_type_change(
    check: &ast::Expr,
    table: &ExpressionTableInfo,
    context: AnalyzeContext<'_>,
) -> PgResult<Option<[Oid; 2]>> {
    let mut analyzer = context.into_analyzer();
    analyzer.with_table_in_scope(Some(table), |analyzer| {
        analyzer.transform_expr(check, ParseExprKind::CheckConstraint)
    })?;
    Ok(analyzer.old_and_new_field_types)
}

/// Analyzes a condition on a table's rows. `clause` names it in error messages.
///
/// # Errors
/// As [`analyze_check`].
pub fn analyze_condition(
    raw: &ast::Expr,
    expr_kind: ParseExprKind,
    clause: &str,
    table: &ExpressionTableInfo,
    context: AnalyzeContext<'_>,
) -> PgResult<Expr> {
    let mut analyzer = context.into_analyzer();
    analyzer.with_table_in_scope(Some(table), |analyzer| {
        let expr = analyzer.transform_expr(raw, expr_kind)?;
        analyzer.coerce_to_boolean(expr, clause, raw.location())
    })
}

/// Analyzes an index expression, which must be immutable.
///
/// # Errors
/// As [`analyze_expression`]; `42P17` when it is not immutable.
pub fn analyze_index_expression(
    raw: &ast::Expr,
    table: &ExpressionTableInfo,
    context: AnalyzeContext<'_>,
) -> PgResult<Expr> {
    let env = context.env;
    let expr = analyze_expression(raw, ParseExprKind::IndexExpression, Some(table), context)?;
    if was_validated_at_creation(raw) || is_valid_in_new_definition(&expr, env)? {
        return Ok(expr);
    }
    let message = "functions in index expression must be marked IMMUTABLE";
    Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message))
}

/// Analyzes the condition of a partial index; it must be immutable.
///
/// # Errors
/// As [`analyze_check`]; `42P17` when it is not immutable.
pub fn analyze_index_predicate(
    raw: &ast::Expr,
    table: &ExpressionTableInfo,
    context: AnalyzeContext<'_>,
) -> PgResult<Expr> {
    let env = context.env;
    let expr = analyze_condition(raw, ParseExprKind::IndexPredicate, "WHERE", table, context)?;
    if was_validated_at_creation(raw) || is_valid_in_new_definition(&expr, env)? {
        return Ok(expr);
    }
    let message = "functions in index predicate must be marked IMMUTABLE";
    Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message))
}

/// Whether the expression was read from the catalogs, and so was validated when it was created. Such an expression is
/// not checked again, so that a table stays usable if a function that it uses is later declared mutable.
fn was_validated_at_creation(raw: &ast::Expr) -> bool {
    matches!(raw, ast::Expr::Stored(_))
}

impl Analyzer<'_> {
    /// Runs `f` in a new query level in which only `table`, if any, is visible.
    fn with_table_in_scope<T>(
        &mut self,
        table: Option<&ExpressionTableInfo>,
        f: impl FnOnce(&mut Self) -> PgResult<T>,
    ) -> PgResult<T> {
        self.in_new_level(|analyzer| {
            if let Some(table) = table {
                analyzer.add_table_to_scope(table)?;
            }
            f(analyzer)
        })
    }

    fn add_table_to_scope(&mut self, table: &ExpressionTableInfo) -> PgResult<()> {
        let attrs = &table.desc.attrs;
        let names = attrs.iter().map(|a| if a.dropped { "".into() } else { a.name.clone() }).collect();
        let columns: Vec<ColumnType> = attrs.iter().map(crate::statements::assign::column_type).collect();
        let kind =
            RteKind::Relation { relid: table.relid, relkind: RelKind::Table, desc: table.desc.clone() };
        let mut item = self.add_range_table_entry(kind, &table.name, names, columns, None)?;
        item.row_type = if table.row_type == 0 { types::RECORD } else { table.row_type };
        self.current_level().scope.items.push(item);
        Ok(())
    }
}
