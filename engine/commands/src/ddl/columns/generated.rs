//! Generated columns: SET EXPRESSION, their inheritance rules, and checks for contexts that do not allow them.

use super::alter_column::column_number;
use super::new_column::add_defaults;
use crate::ddl::indexes::index_columns::IndexColumns;
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::inheritance::{lock_children, lock_inheritance_tree};
use crate::ddl::tables::pending_rows::PendingColumns;
use crate::ddl::tables::row_check::{check_no_nulls, check_rows_satisfy};
use redoubt_analyze::query::Expr as Analyzed;
use redoubt_analyze::{visit, without_position};
use redoubt_catalog::ddl::{self, Ddl, DependencyKind, NewColumn, ObjectAddress, class};
use redoubt_catalog::rows::{PgAttribute, PgConstraint, PgPublicationRel};
use redoubt_catalog::{Relation, index_oids};
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{Expr, Ident};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::Behavior;

/// Implements SET EXPRESSION. Stored values are recomputed and must satisfy the table's constraints.
pub(crate) fn set_expression(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    expr: &Expr,
    only: bool,
    pending: &mut PendingColumns,
) -> PgResult<()> {
    for (oid, _) in lock_inheritance_tree(tx, table, only)? {
        let relation = load_relation(tx, oid)?;
        let attnum = column_number(&relation, name)?;
        let column = &relation.desc.attrs[attnum as usize - 1];
        if column.generated == 0 {
            return Err(not_generated_error(&relation, name));
        }
        crate::ddl::tables::truncate::check_not_in_use(tx, &relation, "ALTER TABLE")?;
        let scope = StatementScope::current(tx)?;
        if column.is_virtual() {
            check_may_set_expression(&scope, &relation, name)?;
        }
        pending.foreign_keys.extend(lock_foreign_key_tables(&scope, ObjectAddress::column(oid, attnum))?);
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        remove_expression(&ddl, &relation, attnum)?;
        ddl.remove_statistics(ObjectAddress::column(oid, attnum))?;
        add_defaults(tx, oid, &[(attnum as usize - 1, expr.clone())]).map_err(without_position)?;
        if column.is_virtual() && relation.is_never_null(attnum) {
            check_no_nulls(tx, &*load_relation(tx, oid)?, name.as_str())?;
        } else if !column.is_virtual() && relation.has_storage() {
            pending.add(oid, attnum);
            for check in relation.check_constraints().filter(|check| check.convalidated) {
                check_rows_satisfy(tx, &relation, &check.conname)?;
            }
        }
    }
    Ok(())
}

/// Locks both tables of each validated foreign key that involves the column, and returns the foreign keys' OIDs.
fn lock_foreign_key_tables(scope: &StatementScope<'_>, column: ObjectAddress) -> PgResult<Vec<Oid>> {
    let mut keys = Vec::new();
    let dependents = Ddl::new(scope.store(), &scope.search_path).find_dependents(column)?;
    for row in dependents.iter().filter(|row| row.classid == class::CONSTRAINT) {
        let is_valid_key = |key: &PgConstraint| key.contype == 'f' && key.convalidated;
        let Some(mut key) = scope.catalog().constraint_by_oid(row.objid)?.filter(|key| is_valid_key(key))
        else {
            continue;
        };
        // A derived constraint for one referenced partition does not hold on its own, so use its top-most valid parent.
        while let Some(whole) =
            scope.catalog().constraint_by_oid(key.conparentid)?.filter(|whole| is_valid_key(whole))
        {
            key = whole;
        }
        for table in [key.conrelid, key.confrelid] {
            crate::ddl::tables::inheritance::lock_inheritance_tree_in_mode(
                scope.tx,
                table,
                false,
                LockMode::ShareRowExclusive,
            )?;
        }
        keys.push(key.oid);
    }
    Ok(keys)
}

fn check_may_set_expression(scope: &StatementScope<'_>, table: &Relation, name: &Ident) -> PgResult<()> {
    let published: Vec<PgPublicationRel> =
        scope.catalog().probe(index_oids::PUBLICATION_REL_PRRELID, &[Datum::Oid(table.oid)])?;
    let place = match table.check_constraints().next() {
        Some(_) => " in tables with check constraints",
        None if published.is_empty() => return Ok(()),
        None => " in tables that are part of a publication",
    };
    Err(unsupported_for_virtual_error("SET", place, table, name))
}

/// Checks that DROP EXPRESSION applies to a whole inheritance tree, not just to part of it.
pub(crate) fn check_may_drop_expression(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    only: bool,
) -> PgResult<()> {
    if only && !lock_children(tx, table)?.is_empty() {
        let message = "ALTER TABLE / DROP EXPRESSION must be applied to child tables too";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let relation = load_relation(tx, table)?;
    if relation.attributes[column_number(&relation, name)? as usize - 1].attinhcount > 0 {
        let message = "cannot drop generation expression from inherited column";
        return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    }
    Ok(())
}

/// Drops a column's default or generation expression. A generation expression has an internal dependency on its column,
/// which must be removed first.
pub(crate) fn remove_expression(ddl: &Ddl<'_>, table: &Relation, attnum: i16) -> PgResult<()> {
    let Some(expression) = table.column_default(attnum) else { return Ok(()) };
    let expression = ObjectAddress::new(class::ATTRDEF, expression.oid);
    ddl.delete_dependencies(expression, Some(DependencyKind::Internal), None)?;
    ddl.drop_objects(&[expression], ddl::DeletionBehavior::Restrict).map(drop)
}

pub(crate) fn not_generated_error(table: &Relation, column: &Ident) -> PgError {
    let kind = Behavior::VirtualColumns.select_if_enabled("generated", "stored generated");
    let message = format!("column \"{}\" of relation \"{}\" is not a {kind} column", column.name, table.name);
    PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

pub(crate) fn unsupported_for_virtual_error(
    verb: &str,
    place: &str,
    table: &Relation,
    column: &Ident,
) -> PgError {
    let message =
        format!("ALTER TABLE / {verb} EXPRESSION is not supported for virtual generated columns{place}");
    PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail(format!(
        "Column \"{}\" of relation \"{}\" is a virtual generated column.",
        column.name, table.name
    ))
}

pub(crate) fn has_virtual_column(table: &Relation, columns: &[i16]) -> bool {
    columns.iter().any(|attnum| *attnum > 0 && table.desc.attrs[*attnum as usize - 1].is_virtual())
}

/// Fails if any of `columns` is virtual. `what` names the feature that needs stored values, for the error message.
pub(crate) fn reject_virtual_columns(table: &Relation, columns: &[i16], what: &str) -> PgResult<()> {
    if !has_virtual_column(table, columns) {
        return Ok(());
    }
    Err(PgError::new(
        code::FEATURE_NOT_SUPPORTED,
        format!("{what} on virtual generated columns are not supported"),
    ))
}

impl IndexColumns {
    pub(crate) fn reject_virtual_columns(&self, table: &Relation, what: &str) -> PgResult<()> {
        reject_virtual_columns(
            table,
            &Vec::from_iter(self.columns.iter().map(|column| column.attnum)),
            what,
        )?;
        reject_virtual_columns(table, &self.references.columns, what)
    }
}

/// Checks that a new child table's own definition of a column is compatible with whether the inherited column is
/// generated.
pub(crate) fn check_child_column_generation(
    inherited: &NewColumn,
    own: &NewColumn,
    has_default: bool,
) -> PgResult<()> {
    let name = &own.name;
    let wrong = |message: String| PgError::new(code::INVALID_COLUMN_DEFINITION, message);
    let specifies =
        |what| Err(wrong(format!("column \"{name}\" inherits from generated column but specifies {what}")));
    let hint = match (
        inherited.generated != '\0',
        own.generated != '\0',
        Behavior::VirtualColumns.is_enabled(),
    ) {
        (true, false, _) if has_default => return specifies("default"),
        (true, false, _) if own.identity != '\0' => return specifies("identity"),
        (_, false, _) | (false, true, false) => return Ok(()),
        (true, true, true) => {
            return check_same_generation_kind(
                name,
                [inherited.generated, own.generated],
                code::INVALID_COLUMN_DEFINITION,
            );
        }
        (false, true, true) => "A child table column cannot be generated unless its parent column is.",
        (true, true, false) => {
            "Omit the generation expression in the definition of the child table column to inherit the generation \
             expression from the parent table."
        }
    };
    Err(wrong(format!("child column \"{name}\" specifies generation expression")).hint(hint))
}

/// Checks that a column of an existing table is compatible with the `parent` column in whether and how it is generated.
pub(crate) fn check_existing_column_generation(parent: &PgAttribute, own: &PgAttribute) -> PgResult<()> {
    let must = match (parent.attgenerated != '\0', own.attgenerated != '\0') {
        (true, false) => "must",
        (false, true) if Behavior::VirtualColumns.is_enabled() => "must not",
        (false, _) => return Ok(()),
        (true, true) => {
            return check_same_generation_kind(
                &own.attname,
                [parent.attgenerated, own.attgenerated],
                code::DATATYPE_MISMATCH,
            );
        }
    };
    let message = format!("column \"{}\" in child table {must} be a generated column", own.attname);
    Err(PgError::new(code::DATATYPE_MISMATCH, message))
}

fn check_same_generation_kind(name: &str, kinds: [char; 2], code: SqlState) -> PgResult<()> {
    let [parent, child] = kinds.map(|kind| if kind == 's' { "STORED" } else { "VIRTUAL" });
    if parent == child {
        return Ok(());
    }
    Err(PgError::new(code, format!("column \"{name}\" inherits from generated column of different kind"))
        .detail(format!("Parent column is {parent}, child column is {child}.")))
}

/// Rejects references to NEW's generated columns in a BEFORE trigger's WHEN condition, because they have not been
/// computed at that point.
pub(crate) fn check_before_trigger_condition(condition: &Analyzed, table: &Relation) -> PgResult<()> {
    let is_new = |expr: &Analyzed| matches!(expr, Analyzed::Param { number: 2, .. });
    let mut detail = None;
    visit::visit(condition, 0, &mut |node, _| {
        match node {
            Analyzed::FieldSelect { arg, field, .. } if is_new(arg) => {
                let column = &table.desc.attrs[*field as usize - 1];
                if column.generated != 0 {
                    detail = Some(format!("Column \"{}\" is a generated column.", column.name));
                }
            }
            _ if is_new(node) && table.desc.attrs.iter().any(|column| column.generated != 0) => {
                detail =
                    Some("A whole-row reference is used and the table contains generated columns.".into());
            }
            _ => return detail.is_none(),
        }
        false
    });
    let Some(detail) = detail else { return Ok(()) };
    let message = "BEFORE trigger's WHEN condition cannot reference NEW generated columns";
    Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message).detail(detail))
}
