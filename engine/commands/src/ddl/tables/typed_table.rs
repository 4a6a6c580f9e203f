//! Typed tables, whose columns are the attributes of a composite type and change only when the type does.

use crate::ddl::columns::new_column::CollectedConstraints;
use redoubt_catalog::ddl::NewColumn;
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, class};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{AlterTableCommand, ColumnDef, TypeName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::with_analyze_context;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::Behavior;
use std::sync::Arc;

/// Locks the relation that holds a composite type's attributes against changes, and returns it.
pub(crate) fn lock_composite_type(tx: Transaction<'_>, name: &TypeName) -> PgResult<Arc<Relation>> {
    let scope = StatementScope::current(tx)?;
    let found = with_analyze_context(&scope, |context| redoubt_analyze::resolve_type_name(name, context));
    let (catalog, oid) = (scope.catalog(), found.map_err(crate::ddl::strip_position_unless_enabled)?.0);
    let Some(relation) = catalog
        .relation_by_oid(catalog.require_type(oid)?.typrelid)?
        .filter(|found| found.kind == RelKind::CompositeType)
    else {
        let shown = catalog.format_type(oid, None, &scope.search_path)?;
        if catalog.require_type(oid)?.typrelid != 0 && Behavior::TypedTableRowTypeMessage.is_enabled() {
            return Err(PgError::new(
                code::WRONG_OBJECT_TYPE,
                format!("type {shown} is the row type of another table"),
            )
            .detail("A typed table must use a stand-alone composite type created with CREATE TYPE."));
        }
        let message = format!("type {shown} is not a composite type");
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    };
    scope.check_type_usage([oid])?;
    tx.lock_relation(&scope, relation.oid, LockMode::AccessShare)?;
    super::alter_table::load_relation(tx, relation.oid)
}

/// Returns a typed table's columns: the type's attributes, with the statement's column options applied.
pub(crate) fn typed_table_columns(
    scope: &StatementScope<'_>,
    of: &Arc<Relation>,
    column_options: &[&ColumnDef],
    constraints: &mut CollectedConstraints,
) -> PgResult<Vec<NewColumn>> {
    use redoubt_sql::tree::ColumnConstraintKind as Kind;
    for constraint in column_options.iter().flat_map(|column| &column.constraints) {
        let what = match constraint.kind {
            Kind::Identity { .. } => "identity",
            Kind::Generated { .. } => "generated",
            _ => continue,
        };
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            format!("{what} columns are not supported on typed tables"),
        ));
    }
    let columns =
        crate::ddl::partitions::partition::columns_of_partition(scope, of, column_options, constraints)?;
    Ok(columns.into_iter().map(|column| NewColumn { is_local: true, inherited_count: 0, ..column }).collect())
}

/// Implements `ALTER TABLE ... OF`, or `NOT OF` if `name` is `None`.
pub(crate) fn set_of_type(tx: Transaction<'_>, table: Oid, name: Option<&TypeName>) -> PgResult<()> {
    let of = name.map(|name| lock_composite_type(tx, name)).transpose()?;
    let scope = StatementScope::current(tx)?;
    let table = scope.relation(table)?;
    match &of {
        Some(_) if !table.parents.is_empty() => {
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, "typed tables cannot inherit"));
        }
        Some(of) => check_same_columns(&table, of)?,
        None if table.class.reloftype == 0 => {
            return Err(PgError::new(
                code::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not a typed table", table.name),
            ));
        }
        None => {}
    }
    let (ddl, address) = (Ddl::new(scope.store(), &scope.search_path), ObjectAddress::relation(table.oid));
    let new = of.map_or(0, |of| of.class.reltype);
    ddl.delete_dependency(address, ObjectAddress::type_(table.class.reloftype))?;
    ddl.record_dependency(address, ObjectAddress::type_(new), DependencyKind::Normal)?;
    ddl.change_relation(table.oid, |row| row.reloftype = new)
}

fn check_same_columns(table: &Relation, of: &Relation) -> PgResult<()> {
    let [mut own, mut wanted] =
        [table, of].map(|relation| relation.desc.attrs.iter().filter(|column| !column.dropped));
    let message = loop {
        break match (own.next(), wanted.next()) {
            (None, None) => return Ok(()),
            (None, Some(b)) => format!("table is missing column \"{}\"", b.name),
            (Some(a), None) => format!("table has extra column \"{}\"", a.name),
            (Some(a), Some(b)) if a.name != b.name => {
                format!("table has column \"{}\" where type requires \"{}\"", a.name, b.name)
            }
            (Some(a), Some(b))
                if (a.type_oid, a.typmod, a.collation) == (b.type_oid, b.typmod, b.collation) =>
            {
                continue;
            }
            (Some(a), Some(_)) => {
                format!("table \"{}\" has different type for column \"{}\"", table.name, a.name)
            }
        };
    };
    Err(PgError::new(code::DATATYPE_MISMATCH, message))
}

/// Locks and returns the typed tables that a change to a composite type must be applied to.
pub(crate) fn lock_typed_tables(tx: Transaction<'_>, of: &Relation, cascade: bool) -> PgResult<Vec<Oid>> {
    let (scope, mut tables) = (StatementScope::current(tx)?, Vec::new());
    for row in
        Ddl::new(scope.store(), &scope.search_path).find_dependents(ObjectAddress::type_(of.class.reltype))?
    {
        if (row.classid, row.objsubid) != (class::RELATION, 0)
            || scope.relation(row.objid)?.class.reloftype != of.class.reltype
        {
            continue;
        }
        if !cascade {
            let message =
                format!("cannot alter type \"{}\" because it is the type of a typed table", of.name);
            return Err(PgError::new(code::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .hint("Use ALTER ... CASCADE to alter the typed tables too."));
        }
        let table = scope.relation(row.objid)?;
        crate::ddl::objects::lookup::check_owner(&scope, &table)?;
        tx.lock_relation(&scope, table.oid, LockMode::AccessExclusive)?;
        super::truncate::check_not_in_use(tx, &table, "ALTER TABLE")?;
        tables.push(table.oid);
    }
    Ok(tables)
}

pub(crate) fn check_command_allowed(command: &AlterTableCommand) -> PgResult<()> {
    reject_for_typed_table(match command {
        AlterTableCommand::AddColumn { .. } => "add column to",
        AlterTableCommand::DropColumn { .. } => "drop column from",
        AlterTableCommand::AlterType { name, .. } => {
            return reject_for_typed_table("alter column type of")
                .map_err(|error| crate::ddl::strip_position_unless_enabled(error.at(Some(name.pos))));
        }
        _ => return Ok(()),
    })
}

pub(crate) fn reject_for_typed_table(what: &str) -> PgResult<()> {
    Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("cannot {what} typed table")))
}
