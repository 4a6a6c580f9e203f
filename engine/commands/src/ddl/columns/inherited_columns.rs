//! Propagates ADD COLUMN, DROP COLUMN, ALTER TYPE and RENAME COLUMN to the tables that inherit the column.

use super::alter_column::{add_table_column, column_number};
use super::identity::{shares_identities_with_partitions, sync_identities_with_parents};
use crate::ddl::constraints::not_null::{NotNullSpec, propagate_not_null};
use crate::ddl::objects::lookup::check_child_owner;
use crate::ddl::tables::alter_table::load_relation;
use redoubt_statement::stored_text::parse_expression_for_copy;
use redoubt_version::Behavior;

use super::recreate::synthetic_name;
use crate::ddl::constraints::inherited_constraints::propagate_check_constraint;
use crate::ddl::objects::drop::drop_and_report;
use crate::ddl::partitions::partition_foreign_key::propagate_foreign_key;
use crate::ddl::partitions::partition_key::check_not_in_partition_key;
use crate::ddl::tables::inheritance::{lock_children, lock_descendants, lock_inheritance_tree};
use crate::ddl::tables::pending_rows::PendingColumns;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, PG_CATALOG};
use redoubt_catalog::rows::PgAttribute;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{
    ColumnConstraint, ColumnConstraintKind, ColumnDef, ConstraintAttributes, DropBehavior, Ident,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// Implements ADD COLUMN for a table and its descendants. If a descendant already has such a column, that column is
/// kept and marked as inherited.
pub(crate) fn add_column_to_tree(
    tx: Transaction<'_>,
    table: Oid,
    column: &ColumnDef,
    if_not_exists: bool,
    only: bool,
    pending: &mut PendingColumns,
) -> PgResult<()> {
    let children = lock_children(tx, table)?;
    let before = load_relation(tx, table)?;
    if before.class.relispartition {
        let message = "cannot add column to a partition";
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    }
    if children.is_empty() || if_not_exists && before.desc.position(column.name.as_str()).is_some() {
        return add_table_column(tx, table, column, if_not_exists, pending);
    }
    let identity =
        |constraint: &ColumnConstraint| matches!(constraint.kind, ColumnConstraintKind::Identity { .. });
    let refuse = |message: &str| Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    if only {
        return refuse("column must be added to child tables too");
    }
    if column.constraints.iter().any(identity) && !shares_identities_with_partitions(&before) {
        return refuse("cannot recursively add identity column to table that has child tables");
    }
    add_table_column(tx, table, column, if_not_exists, pending)?;
    // The children inherit the NOT NULL of a primary key.
    if !pending.keys.is_empty() {
        pending.finish(tx)?;
    }
    let relation = load_relation(tx, table)?;
    let row = relation.attributes.last().ok_or_else(|| PgError::internal("a column was just added"))?;
    let row = &PgAttribute { attnotnull: relation.has_inheritable_not_null(row.attnum), ..row.clone() };
    let definition = definition_of_column(tx, &relation, row)?;
    for child in &children {
        inherit_column(tx, child.oid, row, &definition, pending)?;
    }
    if row.attidentity != '\0' {
        populate_identity_in_partitions(tx, table, &column.name, pending)?;
    }
    if let Some(spec) = relation
        .not_null_constraint(&row.attname)
        .and_then(|own| NotNullSpec::from_constraint(&relation, own))
    {
        propagate_not_null(tx, table, &spec)?;
    }
    for check in relation.check_constraints() {
        if !check.connoinherit && before.constraints.iter().all(|known| known.oid != check.oid) {
            propagate_check_constraint(tx, check, true)?;
        }
    }
    for key in relation.foreign_keys() {
        if before.constraints.iter().all(|known| known.oid != key.oid) {
            pending.finish(tx)?;
            propagate_foreign_key(tx, table, key.oid, true)?;
        }
    }
    Ok(())
}

/// Fills a new identity column in the existing rows of all partitions.
fn populate_identity_in_partitions(
    tx: Transaction<'_>,
    table: Oid,
    column: &Ident,
    pending: &mut PendingColumns,
) -> PgResult<()> {
    sync_identities_with_parents(tx, table)?;
    for (oid, _) in lock_inheritance_tree(tx, table, false)? {
        let partition = load_relation(tx, oid)?;
        if partition.has_storage() {
            pending.add(oid, column_number(&partition, column)?);
        }
    }
    Ok(())
}

fn inherit_column(
    tx: Transaction<'_>,
    table: Oid,
    row: &PgAttribute,
    definition: &ColumnDef,
    pending: &mut PendingColumns,
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    check_child_owner(tx, table)?;
    let known = relation.attributes.iter().find(|own| !own.attisdropped && own.attname == row.attname);
    let name = &row.attname;
    if let Some(own) = known {
        let differs = |what: &str| {
            format!("child table \"{}\" has different {what} for column \"{name}\"", relation.name)
        };
        if (own.atttypid, own.atttypmod) != (row.atttypid, row.atttypmod) {
            return Err(PgError::new(code::DATATYPE_MISMATCH, differs("type")));
        }
        if own.attcollation != row.attcollation {
            return Err(PgError::new(code::COLLATION_MISMATCH, differs("collation")));
        }
        let scope = StatementScope::current(tx)?;
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        ddl.change_column(table, own.attnum, |own| own.attinhcount += 1)?;
        let message = format!("merging definition of column \"{name}\" for child \"{}\"", relation.name);
        tx.send_notice(code::SUCCESSFUL_COMPLETION, message);
        return Ok(());
    }
    let children = lock_children(tx, table)?;
    add_table_column(tx, table, definition, false, pending)?;
    let attnum = load_relation(tx, table)?.attributes.len() as i16;
    let scope = StatementScope::current(tx)?;
    Ddl::new(scope.store(), &scope.search_path).change_column(table, attnum, |own| {
        (own.attislocal, own.attinhcount, own.attcompression) = (false, 1, row.attcompression);
        (own.attstorage, own.attndims) = (row.attstorage, row.attndims);
        // Every row reads as the non-null default, so no scan is needed to verify NOT NULL.
        own.attnotnull |= row.attnotnull && own.atthasmissing;
    })?;
    drop(scope);
    children.iter().try_for_each(|child| inherit_column(tx, child.oid, row, definition, pending))
}

/// Builds the column definition that would add this column to another table.
pub(crate) fn definition_of_column(
    tx: Transaction<'_>,
    table: &Relation,
    row: &PgAttribute,
) -> PgResult<ColumnDef> {
    let scope = StatementScope::current(tx)?;
    let catalog = scope.catalog();
    let text = catalog.format_type(row.atttypid, Some(row.atttypmod), &[PG_CATALOG])?;
    let collation = match catalog.collation_by_oid(row.attcollation)? {
        Some(collation) => {
            let schema = catalog.namespace_by_oid(collation.collnamespace)?;
            schema.map(|schema| synthetic_name(&schema.nspname, &collation.collname))
        }
        None => None,
    };
    let mut kinds = Vec::new();
    // A named NOT NULL constraint is propagated separately.
    if row.attnotnull && !Behavior::NamedNotNull.is_enabled() {
        kinds.push(ColumnConstraintKind::NotNull);
    }
    if let Some(default) = table.column_default(row.attnum) {
        let expr = parse_expression_for_copy(&default.expression, table.oid)?;
        kinds.push(match row.attgenerated {
            '\0' => ColumnConstraintKind::Default(expr),
            kind => ColumnConstraintKind::Generated { expr, stored: kind == 's' },
        });
    }
    let constraint =
        |kind| ColumnConstraint { name: None, kind, attributes: ConstraintAttributes::default(), pos: 0 };
    Ok(ColumnDef {
        name: Ident { name: row.attname.clone(), pos: 0 },
        type_name: Some(redoubt_sql::parse_type_name(&text)?),
        storage: None,
        compression: None,
        options: Vec::new(),
        collation,
        constraints: kinds.into_iter().map(constraint).collect(),
        pos: 0,
    })
}

/// Drops an existing column from a table and from every descendant that only inherits it from that table.
pub(crate) fn drop_column_in_tree(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    behavior: DropBehavior,
    only: bool,
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    if relation.attributes[column_number(&relation, name)? as usize - 1].attinhcount > 0 {
        let message = format!("cannot drop inherited column \"{}\"", name.name);
        return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    }
    if only && relation.kind == RelKind::PartitionedTable && !lock_children(tx, table)?.is_empty() {
        let message = "cannot drop column from only the partitioned table when partitions exist";
        return Err(
            PgError::new(code::INVALID_TABLE_DEFINITION, message).hint("Do not specify the ONLY keyword.")
        );
    }
    let mut columns = Vec::new();
    collect_columns_to_drop(tx, table, name, only, &mut columns)?;
    drop_and_report(&StatementScope::current(tx)?, &columns, behavior)
}

fn collect_columns_to_drop(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    only: bool,
    found: &mut Vec<ObjectAddress>,
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let attnum = column_number(&relation, name)?;
    check_not_in_partition_key(&StatementScope::current(tx)?, &relation, attnum, "drop")?;
    for child in lock_children(tx, table)? {
        let own = &child.attributes[column_number(&child, name)? as usize - 1];
        if !only && own.attinhcount == 1 && !own.attislocal {
            check_child_owner(tx, child.oid)?;
            collect_columns_to_drop(tx, child.oid, name, only, found)?;
            continue;
        }
        // The child keeps the column, because it has it from another source too or because of ONLY.
        let scope = StatementScope::current(tx)?;
        Ddl::new(scope.store(), &scope.search_path).change_column(child.oid, own.attnum, |row| {
            row.attinhcount -= 1;
            row.attislocal |= only;
        })?;
        if let Some(own) =
            child.not_null_constraint(name.as_str()).filter(|_| relation.has_inheritable_not_null(attnum))
        {
            Ddl::new(scope.store(), &scope.search_path).change_constraint(own.oid, |row| {
                row.coninhcount -= 1;
                row.conislocal |= row.coninhcount == 0;
            })?;
        }
    }
    found.push(ObjectAddress::column(table, attnum));
    Ok(())
}

/// Returns the tables in which a column's type must change along with its type in `table`.
pub(crate) fn tables_to_retype(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    only: bool,
) -> PgResult<Vec<Oid>> {
    let tree = lock_inheritance_tree(tx, table, false)?;
    let refuse = |message: String| Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    for (oid, parents) in &tree {
        let relation = load_relation(tx, *oid)?;
        let attnum = column_number(&relation, name)?;
        check_not_in_partition_key(&StatementScope::current(tx)?, &relation, attnum, "alter")?;
        if relation.attributes[attnum as usize - 1].attinhcount > *parents {
            let message = format!("cannot alter inherited column \"{}\"", name.name);
            return refuse(match *oid == table {
                true => message,
                false => format!("{message} of relation \"{}\"", relation.name),
            });
        }
    }
    if only && tree.len() > 1 {
        let name = &name.name;
        return refuse(format!("type of inherited column \"{name}\" must be changed in child tables too"));
    }
    Ok(tree.into_iter().map(|(oid, _)| oid).collect())
}

/// Implements RENAME COLUMN for a table and all tables that inherit the column.
pub(crate) fn rename_column_in_tree(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    new_name: &str,
    only: bool,
) -> PgResult<()> {
    let tree = lock_descendants(tx, table, redoubt_txn::LockMode::AccessExclusive)?;
    let refuse = |message: String| Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    if only && tree.len() > 1 {
        return refuse(format!("inherited column \"{}\" must be renamed in child tables too", name.name));
    }
    for (oid, parents) in tree.iter().rev() {
        check_child_owner(tx, *oid)?;
        let scope = StatementScope::current(tx)?;
        let relation = scope.relation(*oid)?;
        let attnum = column_number(&relation, name)?;
        if relation.attributes[attnum as usize - 1].attinhcount > *parents {
            return refuse(format!("cannot rename inherited column \"{}\"", name.name));
        }
        Ddl::new(scope.store(), &scope.search_path).rename_column(*oid, attnum, new_name)?;
    }
    Ok(())
}
