//! Finds the objects that depend on a table's row type, such as columns of other tables that store whole rows of it
//! (PostgreSQL's `find_composite_type_dependencies` and `CheckAttributeType`).

use crate::ddl::objects::lookup::lock_object;
use redoubt_analyze::properties::types_cast_to_text;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::{Index, RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Env, Oid};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{expression_table_info, read_standalone_expression};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::collections::BTreeSet;

/// Rejects changing a table's row type if values of that type are stored in columns of other tables.
///
/// # Errors
/// `0A000` if there is such a column, including one of an array or domain of the row type.
pub(crate) fn check_row_type_not_stored(scope: &StatementScope<'_>, table: &Relation) -> PgResult<()> {
    let Some((other, attnum)) = columns_storing_row_type(scope, table)?.into_iter().next() else {
        return Ok(());
    };
    Err(row_type_in_use_error(table, &other, attnum as usize - 1))
}

/// Rejects changing a column's type if an index of another table stores the table's row type.
pub(crate) fn check_row_type_not_indexed(scope: &StatementScope<'_>, table: &Relation) -> PgResult<()> {
    let types = row_type_dependents(scope, table)?.types;
    for index in indexes_on_row_type(scope, table)?.iter().filter(|index| index.table != table.oid) {
        if let Some(at) = index.columns.iter().position(|column| types.contains(&column.type_oid)) {
            return Err(row_type_in_use_error(table, &*scope.relation(index.oid)?, at));
        }
    }
    Ok(())
}

/// Rejects a default for a new column if other tables store values of this table's row type. Those stored values would
/// not get the default.
pub(crate) fn check_no_default_in_stored_row_type(
    tx: Transaction<'_>,
    table: Oid,
    attnum: i16,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let table = scope.relation(table)?;
    let is_stored = table.has_storage() && !table.desc.attrs[attnum as usize - 1].is_virtual();
    if is_stored && table.column_default(attnum).is_some() {
        check_row_type_not_stored(&scope, &table)?;
    }
    Ok(())
}

fn row_type_in_use_error(table: &Relation, other: &Relation, at: usize) -> PgError {
    let (what, used) = (
        redoubt_statement::object_names::relkind_name(table.kind),
        if table.kind == RelKind::CompositeType { "it" } else { "its row type" },
    );
    let column = &other.attributes[at].attname;
    let message = format!(
        "cannot alter {what} \"{}\" because column \"{}.{column}\" uses {used}",
        table.name, other.name
    );
    PgError::new(code::FEATURE_NOT_SUPPORTED, message)
}

/// Checks that a new column's domain allows NULL, if other tables store values of this table's row type. In those
/// stored values, the new column is NULL.
pub(crate) fn check_new_column_domain_allows_null(
    scope: &StatementScope<'_>,
    table: &Relation,
    type_oid: Oid,
) -> PgResult<()> {
    if !table.has_storage()
        || scope.catalog().require_type_info(type_oid)?.typtype != 'd'
        || columns_storing_row_type(scope, table)?.is_empty()
    {
        return Ok(());
    }
    match scope.env().check_domain(type_oid, &Datum::Null) {
        Err(error) if [code::NOT_NULL_VIOLATION, code::CHECK_VIOLATION].contains(&error.code()) => {
            check_row_type_not_stored(scope, table)
        }
        other => other,
    }
}

/// Locks the types that contain `table`'s row type. This waits for open transactions that have used those types in a
/// new column or type, and blocks further such uses.
pub(crate) fn lock_types_containing_row_type(tx: Transaction<'_>, table: &Relation) -> PgResult<()> {
    loop {
        let mut any_new = false;
        for oid in row_type_dependents(&StatementScope::current(tx)?, table)?
            .types
            .into_iter()
            .filter(|oid| *oid != 0)
        {
            any_new |= lock_object(tx, ObjectAddress::type_(oid), LockMode::Exclusive)?;
        }
        if !any_new {
            return Ok(());
        }
    }
}

/// Returns the table columns whose type is or contains `table`'s row type.
pub(crate) fn columns_storing_row_type(
    scope: &StatementScope<'_>,
    table: &Relation,
) -> PgResult<Vec<(std::sync::Arc<Relation>, i16)>> {
    Ok(row_type_dependents(scope, table)?.columns)
}

/// Returns the indexes with an expression whose type is or contains `table`'s row type.
pub(crate) fn indexes_on_row_type(
    scope: &StatementScope<'_>,
    table: &Relation,
) -> PgResult<Vec<std::sync::Arc<Index>>> {
    let (users, mut found) = (row_type_dependents(scope, table)?, Vec::new());
    for oid in users.relations {
        found.extend(scope.catalog().index_by_oid(oid)?.filter(|index| {
            index.columns.iter().any(|column| column.attnum == 0 && users.types.contains(&column.type_oid))
        }));
    }
    Ok(found)
}

/// Returns the unique and exclusion indexes that depend on the text form of a type, or of types that contain it.
pub(crate) fn unique_indexes_using_text_form(
    scope: &StatementScope<'_>,
    type_oid: Oid,
) -> PgResult<Vec<std::sync::Arc<Index>>> {
    let (TypeDependents { columns, mut relations, types }, mut found) =
        (type_dependents(scope, type_oid)?, Vec::new());
    relations.extend(columns.iter().flat_map(|(table, _)| table.indexes.iter().copied()));
    for oid in relations {
        let index = scope.catalog().index_by_oid(oid)?;
        let Some(index) = index.filter(|index| index.row.indisunique || index.row.indisexclusion) else {
            continue;
        };
        let mut prints = false;
        for text in index.columns.iter().flat_map(|column| &column.expression).chain(&index.predicate) {
            let expr = read_standalone_expression(
                scope,
                text,
                Some(&expression_table_info(&*scope.relation(index.table)?)),
            )?;
            prints |= types_cast_to_text(&expr).any(|printed| types.contains(&printed));
        }
        found.extend(prints.then_some(index));
    }
    Ok(found)
}

/// The objects that depend on a row type, directly or through other types and functions.
struct TypeDependents {
    columns: Vec<(std::sync::Arc<Relation>, i16)>,
    relations: BTreeSet<Oid>,
    types: BTreeSet<Oid>,
}

fn row_type_dependents(scope: &StatementScope<'_>, table: &Relation) -> PgResult<TypeDependents> {
    let mut users = type_dependents(scope, table.class.reltype)?;
    users.relations.extend(table.indexes.iter().copied());
    Ok(users)
}

fn type_dependents(scope: &StatementScope<'_>, type_oid: Oid) -> PgResult<TypeDependents> {
    let mut relations = BTreeSet::new();
    let (ddl, mut open) = (Ddl::new(scope.store(), &scope.search_path), vec![ObjectAddress::type_(type_oid)]);
    let (mut seen, mut found) = (BTreeSet::from([0]), Vec::new());
    while let Some(object) = open.pop() {
        match object.class {
            class::TYPE if seen.insert(object.object) => {
                open.extend(ddl.find_dependents(object)?.iter().rev().map(|row| ObjectAddress {
                    class: row.classid,
                    object: row.objid,
                    sub_id: row.objsubid,
                }))
            }
            class::RELATION if object.sub_id > 0 => {
                let other = scope.relation(object.object)?;
                open.push(ObjectAddress::type_(other.class.reltype));
                found.extend(
                    matches!(other.kind, RelKind::Table | RelKind::MatView | RelKind::PartitionedTable)
                        .then_some((other, object.sub_id as i16)),
                );
            }
            class::RELATION => relations.extend([object.object]),
            class::PROC => relations.extend(
                ddl.find_dependents(object)?
                    .iter()
                    .filter(|row| row.classid == class::RELATION)
                    .map(|row| row.objid),
            ),
            _ => {}
        }
    }
    Ok(TypeDependents { columns: found, relations, types: seen })
}

/// Rejects a column whose type contains its own table's row type.
///
/// # Errors
/// `42P16` if it does.
pub(crate) fn check_not_self_containing(
    scope: &StatementScope<'_>,
    table: &Relation,
    type_oid: Oid,
) -> PgResult<()> {
    let catalog = scope.catalog();
    let mut types = vec![type_oid];
    let mut done = 0;
    while let Some(one) = types.get(done).copied() {
        done += 1;
        if one == table.class.reltype && one != 0 {
            let shown = catalog.format_type(one, None, &scope.search_path)?;
            let message = format!("composite type {shown} cannot be made a member of itself");
            return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
        }
        let base = catalog.base_type(one, -1)?.0;
        let mut inner = vec![base];
        inner.extend(catalog.array_element(base)?);
        inner.extend(catalog.range_type(base)?.map(|range| range.subtype));
        if let Some(found) = catalog.type_by_oid(base)?
            && found.row.typrelid != 0
            && let Some(relation) = catalog.relation_by_oid(found.row.typrelid)?
        {
            let live = relation.attributes.iter().filter(|row| !row.attisdropped);
            inner.extend(live.map(|row| row.atttypid));
        }
        for other in inner {
            if !types.contains(&other) {
                types.push(other);
            }
        }
    }
    Ok(())
}
