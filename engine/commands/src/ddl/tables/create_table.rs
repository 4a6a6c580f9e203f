//! CREATE TABLE.

use super::like::{PendingLikeObjects, add_pending_like_objects, expand_like_clause};
use super::merge_parents::{lock_parents, merge_parents};
use super::storage_options::table_options;
use super::typed_table;
use crate::ddl::columns::identity::add_identities;
use crate::ddl::columns::new_column::{CollectedConstraints, add_defaults, new_column};
use crate::ddl::columns::serial::add_serials;
use crate::ddl::constraints::check_constraint::add_check_constraints;
use crate::ddl::constraints::exclusion_constraint::add_exclusion_constraint;
use crate::ddl::constraints::foreign_key::add_foreign_key;
use crate::ddl::constraints::key_constraint::{add_key, deduplicate_keys};
use crate::ddl::indexes::access_method;
use crate::ddl::partitions::partition::{
    NewPartition, attach_new_partition, columns_of_partition, lock_partitioned_table,
};
use crate::ddl::partitions::partition_key::set_partition_key;
use crate::ddl::relation_creation_target;
use redoubt_catalog::ddl::{Ddl, NewColumn, NewRelation};
use redoubt_catalog::{RelKind, RelPersistence};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ColumnDef, CreateTable, OnCommit, TableElement};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

/// Creates a table with its constraints and indexes.
pub fn create_table(tx: Transaction<'_>, create: &CreateTable) -> PgResult<()> {
    create_table_of_kind(
        tx,
        create,
        if create.partition_by.is_some() { RelKind::PartitionedTable } else { RelKind::Table },
        |_| Ok(()),
    )
}

/// Creates a table of the given `relkind`. `register` is called with the table's OID as soon as the table and its
/// columns exist.
pub(crate) fn create_table_of_kind(
    tx: Transaction<'_>,
    create: &CreateTable,
    kind: RelKind,
    register: impl FnOnce(Oid) -> PgResult<()>,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let place = table_creation_target(&scope, create)?;
    if create.if_not_exists && scope.catalog().relation_oid(place.namespace, &place.name)?.is_some() {
        crate::ddl::extension::check_may_skip_existing_relation(&scope, &place)?;
        let message = format!("relation \"{}\" already exists, skipping", place.name);
        tx.send_notice(code::DUPLICATE_TABLE, message);
        return Ok(());
    }
    if !create.inherits.is_empty() && create.partition_by.is_some() {
        let message = "cannot create partitioned table as inheritance child";
        return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
    }
    let partition = match &create.partition_of {
        Some((parent, bound)) => {
            Some(NewPartition { parent: lock_partitioned_table(tx, parent, place.persistence)?, bound })
        }
        None => None,
    };
    let (mut constraints, mut after) = (CollectedConstraints::default(), PendingLikeObjects::default());
    let (mut columns, column_options) =
        collect_elements(tx, &scope, create, &place.name, kind, &mut constraints, &mut after)?;
    let parents = lock_parents(tx, &create.inherits, place.persistence)?;
    if !parents.is_empty() {
        columns = merge_parents(tx, &parents, columns, &mut constraints)?;
    }
    if let Some(partition) = &partition {
        columns = columns_of_partition(&scope, &partition.parent, &column_options, &mut constraints)?;
    }

    let mut relation = NewRelation::new(kind, place.namespace, &*place.name, tx.session_info.user_oid());
    if let Some(of) =
        create.of_type.as_ref().map(|name| typed_table::lock_composite_type(tx, name)).transpose()?
    {
        columns = typed_table::typed_table_columns(&scope, &of, &column_options, &mut constraints)?;
        relation.of_type = of.class.reltype;
    }
    relation.columns = columns;
    let parent = partition.as_ref().map(|partition| &*partition.parent);
    relation.method = access_method::method_for_relkind(&scope, kind, create.access_method.as_ref(), parent)?;
    relation.options = table_options(None, &create.options)?;
    relation.persistence = place.persistence;
    check_definition(create, place.persistence)?;
    scope.check_type_usage(relation.columns.iter().map(|column| column.type_oid))?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    // Allocate the sequences' OIDs first, so that object lists, which are ordered by OID, show them before their table.
    let sequences =
        constraints.serial_columns.iter().map(|_| ddl.allocate_oid()).collect::<PgResult<Vec<_>>>()?;
    let table = ddl.create_relation(&relation)?;
    register(table)?;
    for (at, parent) in parents.iter().enumerate() {
        ddl.add_inheritance(table, parent.oid, at as i32 + 1, false)?;
    }
    tx.state.temporary_objects.register_on_commit(table, create.on_commit);
    if let Some(spec) = &create.partition_by {
        set_partition_key(tx, table, spec)?;
    }
    if let Some(partition) = &partition {
        attach_new_partition(tx, table, &place.name, partition)?;
    }
    apply_storage_settings(tx, table, create, kind)?;
    add_serials(tx, table, &constraints.serial_columns, &sequences)?;
    add_defaults_and_constraints(tx, table, &place.name, constraints, &after)?;
    add_pending_like_objects(tx, table, after)
}

/// Collects the columns, constraints and LIKE clauses that the statement lists. Returns the new columns and,
/// separately, the column entries that have no type. Such entries only give options for the columns of a partition or
/// typed table.
fn collect_elements<'c>(
    tx: Transaction<'_>,
    scope: &StatementScope<'_>,
    create: &'c CreateTable,
    table_name: &str,
    kind: RelKind,
    constraints: &mut CollectedConstraints,
    after: &mut PendingLikeObjects,
) -> PgResult<(Vec<NewColumn>, Vec<&'c ColumnDef>)> {
    let mut columns = Vec::with_capacity(create.elements.len());
    let mut column_options = Vec::new();
    for element in &create.elements {
        match element {
            TableElement::Column(column) if column.type_name.is_none() => column_options.push(column),
            TableElement::Column(column) => {
                columns.push(new_column(scope, column, columns.len(), table_name, constraints)?);
            }
            TableElement::Constraint(constraint) => constraints.add_table_constraint(constraint)?,
            TableElement::Like(like) => {
                expand_like_clause(tx, like, kind, &mut columns, constraints, after)?;
            }
        }
    }
    Ok((columns, column_options))
}

fn check_definition(create: &CreateTable, persistence: RelPersistence) -> PgResult<()> {
    if create.partition_by.is_some() {
        if persistence == RelPersistence::Unlogged && Behavior::NoUnloggedPartitionedTables.is_enabled() {
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "partitioned tables cannot be unlogged"));
        }
        super::storage_options::check_partitioned_table_options(&create.options)?;
    }
    if create.on_commit != OnCommit::None && !persistence.is_temporary() {
        let message = "ON COMMIT can only be used on temporary tables";
        return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    }
    Ok(())
}

/// Adds a new, empty table's identities, defaults and constraints.
fn add_defaults_and_constraints(
    tx: Transaction<'_>,
    table: Oid,
    name: &str,
    constraints: CollectedConstraints,
    like: &PendingLikeObjects,
) -> PgResult<()> {
    add_identities(tx, table, &constraints.identities)?;
    add_defaults(tx, table, &constraints.defaults)?;
    add_check_constraints(tx, table, &constraints.checks, false)?;
    if Behavior::NamedNotNull.is_enabled() {
        crate::ddl::constraints::not_null::define_not_nulls(tx, table, &constraints)?;
    }
    for key in deduplicate_keys(constraints.keys, name)? {
        add_key(tx, table, &key, false)?;
    }
    for exclusion in &constraints.exclusions {
        add_exclusion_constraint(tx, table, exclusion, false)?;
    }
    super::like::add_like_keys(tx, table, like)?;
    for key in &constraints.foreign_keys {
        add_foreign_key(tx, table, key, false)?;
    }
    Ok(())
}

/// Applies a new table's storage settings: a foreign table's column options, the TOAST table and the tablespace.
fn apply_storage_settings(
    tx: Transaction<'_>,
    table: Oid,
    create: &CreateTable,
    kind: RelKind,
) -> PgResult<()> {
    for element in &create.elements {
        if let TableElement::Column(column) = element {
            super::foreign_table::set_options(tx, table, Some(&column.name), &column.options)?;
        }
    }
    super::toast::sync_toast_table(tx, table, &create.options, false)?;
    if kind == RelKind::ForeignTable {
        Ok(())
    } else {
        crate::ddl::databases::tablespace::assign_table_tablespace(tx, table, create.tablespace.as_ref())
    }
}

fn table_creation_target(
    scope: &StatementScope<'_>,
    create: &CreateTable,
) -> PgResult<crate::ddl::CreationTarget> {
    relation_creation_target(scope, &create.name, create.persistence).map_err(|error| {
        // Only the error for `pg_catalog` has a detail, and PostgreSQL reports no position for it.
        if error.fields().detail.is_some() { error } else { error.at(Some(create.name.pos())) }
    })
}
