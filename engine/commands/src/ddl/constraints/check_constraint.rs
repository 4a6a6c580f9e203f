//! CHECK constraints.

use crate::ddl::tables::row_check::check_rows_satisfy;
use redoubt_analyze::{analyze_check, expr_references};
use redoubt_catalog::ddl::{Ddl, NewConstraint};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ConstraintAttributes, Expr};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{
    expression_table_info, expression_to_stored, normalized_sql_for_comparison, with_analyze_context,
};
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// A CHECK constraint as written in the statement.
#[derive(Clone, Debug)]
pub(crate) struct CheckSpec {
    /// The name from the CONSTRAINT clause, if any.
    pub name: Option<Arc<str>>,
    /// The condition.
    pub expr: Expr,
    /// Whether NO INHERIT was specified.
    pub no_inherit: bool,
    /// Attributes such as NOT VALID.
    pub attributes: ConstraintAttributes,
    /// The constraint's position in the statement's text.
    pub pos: usize,
    /// The number of parents that the constraint is inherited from, or 0 if it is defined locally.
    pub inherited_count: i32,
}

/// Adds CHECK constraints to a table that the transaction has locked. If `check` is set, existing rows are verified,
/// except for NOT VALID constraints.
pub(crate) fn add_check_constraints(
    tx: Transaction<'_>,
    table: Oid,
    specs: &[CheckSpec],
    check: bool,
) -> PgResult<()> {
    let own = specs.iter().filter(|spec| spec.inherited_count == 0);
    let mut named: Vec<String> = own.filter_map(|spec| Some(spec.name.as_ref()?.to_string())).collect();
    for (at, name) in named.iter().enumerate() {
        if named[..at].contains(name) {
            let message = format!("check constraint \"{name}\" already exists");
            return Err(PgError::new(code::DUPLICATE_OBJECT, message));
        }
    }
    for spec in specs {
        let name = add_check_constraint(tx, table, spec, &named, check)?;
        named.push(name);
    }
    Ok(())
}

fn add_check_constraint(
    tx: Transaction<'_>,
    table: Oid,
    spec: &CheckSpec,
    taken: &[String],
    check: bool,
) -> PgResult<String> {
    if spec.attributes.deferrable == Some(true) || spec.attributes.initially_deferred == Some(true) {
        let message = "CHECK constraints cannot be marked DEFERRABLE";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(spec.pos)));
    }
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    if relation.kind == RelKind::PartitionedTable && (spec.no_inherit || spec.attributes.no_inherit) {
        let message = format!("cannot add NO INHERIT constraint to partitioned table \"{}\"", relation.name);
        return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    }
    let shape = expression_table_info(&relation);
    let expr = with_analyze_context(&scope, |context| analyze_check(&spec.expr, &shape, context))?;
    scope.check_expression_type_usage(&spec.expr, &expr)?;
    let references = expr_references(&expr);
    let name = match &spec.name {
        Some(name) => name.to_string(),
        None => {
            let reads_system_column = redoubt_analyze::visit::any_node(
                &expr,
                &mut |node, _| matches!(node, redoubt_analyze::query::Expr::Var(var) if var.attno < 0),
            );
            let column = match references.columns.as_slice() {
                [only] if *only > 0 && !reads_system_column => {
                    Some(&*relation.desc.attrs[*only as usize - 1].name)
                }
                _ => None,
            };
            let taken: Vec<&str> = taken.iter().map(String::as_str).collect();
            let catalog = scope.catalog();
            catalog.choose_constraint_name(&relation.name, column, "check", relation.namespace, &taken)?
        }
    };
    let text = expression_to_stored(&scope, &expr)?;
    if merge_check_constraint(&scope, &relation, &name, &text, spec)? {
        return Ok(name);
    }
    let enforced = spec.attributes.is_enforced();
    let validate = check && enforced && !spec.attributes.not_valid;
    Ddl::new(scope.store(), &scope.search_path).create_constraint(&NewConstraint {
        columns: referenced_columns_in_order(&expr),
        no_inherit: spec.no_inherit || spec.attributes.no_inherit,
        // A new, empty table satisfies any constraint.
        validated: enforced && (validate || !check),
        enforced,
        is_local: spec.inherited_count == 0,
        inherited_count: spec.inherited_count,
        expression: Some(text),
        referenced_objects: references.objects,
        ..NewConstraint::new('c', relation.namespace, table, name.as_str())
    })?;
    if validate {
        check_rows_satisfy(tx, &relation, &name)?;
    }
    Ok(name)
}

/// Merges a CHECK constraint with an existing one of the same name, when one of them is inherited (PostgreSQL's
/// `MergeWithExistingConstraint`). Returns false if no constraint has that name.
fn merge_check_constraint(
    scope: &StatementScope<'_>,
    table: &Relation,
    name: &str,
    text: &str,
    spec: &CheckSpec,
) -> PgResult<bool> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let Some(old) = ddl.find_constraint(table.oid, 0, name)? else { return Ok(false) };
    let from_parent = spec.inherited_count > 0;
    let same = old.contype == 'c'
        && normalized_sql_for_comparison(scope, old.conbin.as_deref().unwrap_or_default(), table)?
            == normalized_sql_for_comparison(scope, text, table)?;
    if !same || old.conislocal && !from_parent {
        let message = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
        return Err(PgError::new(code::DUPLICATE_OBJECT, message));
    }
    let no_inherit = spec.no_inherit || spec.attributes.no_inherit;
    let enforced = spec.attributes.is_enforced();
    let conflict = if old.connoinherit {
        Some("non-inherited")
    } else if old.coninhcount > 0 && no_inherit {
        Some("inherited")
    } else if enforced != old.conenforced && enforced == from_parent {
        Some("NOT ENFORCED")
    } else if enforced && old.conenforced && !spec.attributes.not_valid && !old.convalidated {
        Some("NOT VALID")
    } else {
        None
    };
    if let Some(kind) = conflict {
        let message =
            format!("constraint \"{name}\" conflicts with {kind} constraint on relation \"{}\"", table.name);
        return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
    }
    report_constraint_merge(scope.tx, name);
    let validate = enforced && !old.conenforced && !spec.attributes.not_valid;
    if validate {
        check_rows_satisfy(scope.tx, table, name)?;
    }
    // A constraint that a partition shares with its parent counts as purely inherited.
    let partition = table.class.relispartition;
    ddl.change_constraint(old.oid, |row| {
        row.conislocal = !partition && (row.conislocal || !from_parent);
        row.coninhcount = if partition { 1 } else { row.coninhcount + spec.inherited_count };
        row.connoinherit |= no_inherit;
        row.conenforced |= enforced;
        row.convalidated |= validate;
    })?;
    Ok(true)
}

/// Returns the columns that a condition references, in order of first appearance.
fn referenced_columns_in_order(expr: &redoubt_analyze::query::Expr) -> Vec<i16> {
    let mut columns = Vec::new();
    redoubt_analyze::visit::visit(expr, 0, &mut |node, _| {
        if let redoubt_analyze::query::Expr::Var(var) = node
            && var.attno > 0
            && !columns.contains(&var.attno)
        {
            columns.push(var.attno);
        }
        true
    });
    columns
}

/// Sends the notice that a table's constraint was merged with an inherited one.
pub(crate) fn report_constraint_merge(tx: Transaction<'_>, name: &str) {
    tx.send_notice(
        code::SUCCESSFUL_COMPLETION,
        format!("merging constraint \"{name}\" with inherited definition"),
    );
}
