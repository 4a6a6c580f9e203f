//! CREATE INDEX.

use super::index_columns::IndexColumns;
use crate::ddl::objects::lookup::{check_owner, lock_existing_relation};
use crate::ddl::partitions::partition_index::{check_key_covers_partition_key, fill_new_index};
use crate::ddl::tables::storage_options::index_options;
use crate::ddl::tables::truncate::check_not_in_use;
use redoubt_catalog::ddl::{Ddl, NewIndex};
use redoubt_catalog::{IndexMethod, RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::CreateIndex;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::{Transaction, not_top_level_error};
use redoubt_txn::LockMode;

/// The maximum number of columns in an index (PostgreSQL's `INDEX_MAX_KEYS`).
const MAX_INDEX_COLUMNS: usize = 32;

/// Creates an index and builds it before other transactions can see it.
pub fn create_index(tx: Transaction<'_>, create: &CreateIndex) -> PgResult<()> {
    if create.concurrently {
        // A top-level CONCURRENTLY statement goes to `concurrent_index.rs`, so this one is nested.
        return Err(not_top_level_error("CREATE INDEX CONCURRENTLY"));
    }
    tx.ensure_transaction()?;
    let table = lock_existing_relation(tx, &create.relation.name, LockMode::Share)?;
    check_not_in_use(tx, &table, "CREATE INDEX")?;
    create_index_in_transaction(tx, create).map(|_| ())
}

/// Creates an index in the current transaction and returns its OID, or `None` if IF NOT EXISTS found an existing one.
/// An index created concurrently is empty and not yet maintained by writers.
pub(crate) fn create_index_in_transaction(
    tx: Transaction<'_>,
    create: &CreateIndex,
) -> PgResult<Option<Oid>> {
    // Readers are not blocked. Writers wait until the index is committed, except in a concurrent build, where they help
    // to maintain it.
    let mode = if create.concurrently { LockMode::ShareUpdateExclusive } else { LockMode::Share };
    let table = lock_existing_relation(tx, &create.relation.name, mode)?;
    let scope = StatementScope::current(tx)?;
    check_indexable(&table)?;
    check_owner(&scope, &table)?;
    define_index(tx, table, create)
}

/// Creates the replacement index for REINDEX CONCURRENTLY. Unlike [`create_index_in_transaction`], it leaves the
/// privilege checks to the caller.
pub(crate) fn create_replacement_index(tx: Transaction<'_>, create: &CreateIndex) -> PgResult<Option<Oid>> {
    define_index(
        tx,
        lock_existing_relation(tx, &create.relation.name, LockMode::ShareUpdateExclusive)?,
        create,
    )
}

fn define_index(
    tx: Transaction<'_>,
    table: std::sync::Arc<Relation>,
    create: &CreateIndex,
) -> PgResult<Option<Oid>> {
    let scope = StatementScope::current(tx)?;
    scope.check_may_act_on_temp(&table, "create indexes on")?;
    check_column_count(create.columns.len() + create.include.len())?;
    let method = &resolve_index_method(&scope, create)?;
    let columns = IndexColumns::resolve(&scope, &table, method, create)?;
    columns.reject_virtual_columns(&table, "indexes")?;
    let name = match &create.name {
        Some(name) => name.name.to_string(),
        None => {
            let addition = columns.column_names_for_index_name();
            let catalog = scope.catalog();
            catalog.choose_relation_name(&table.name, Some(&addition), "idx", table.namespace, false)?
        }
    };
    if create.if_not_exists && scope.catalog().relation_oid(table.namespace, &name)?.is_some() {
        tx.send_notice(code::DUPLICATE_TABLE, format!("relation \"{name}\" already exists, skipping"));
        return Ok(None);
    }
    let new = complete_definition(
        &scope,
        &table,
        create,
        method,
        btree_index_definition(name, table.oid, columns),
    )?;
    let oid = Ddl::new(scope.store(), &scope.search_path).create_index(&new, None)?;
    crate::ddl::databases::tablespace::assign_tablespace(tx, oid, create.tablespace.as_ref())?;
    if !create.concurrently {
        fill_new_index(tx, &table, oid, create.relation.inherit)?;
    }
    Ok(Some(oid))
}

/// Adds to the definition of a plain index what else a CREATE INDEX statement says.
pub(super) fn complete_definition(
    scope: &StatementScope<'_>,
    table: &Relation,
    create: &CreateIndex,
    method: &IndexMethod,
    plain: NewIndex,
) -> PgResult<NewIndex> {
    let new = NewIndex {
        is_unique: create.unique,
        nulls_not_distinct: create.nulls_not_distinct,
        method: method.oid,
        options: index_options(method.oid, None, &create.options)?,
        is_valid: !create.concurrently,
        is_ready: !create.concurrently,
        ..plain
    };
    if create.unique {
        check_key_covers_partition_key(scope, table, &new, None, "UNIQUE")?;
    }
    Ok(new)
}

/// Resolves a new index's access method and checks that it supports the requested features.
pub(crate) fn resolve_index_method(
    scope: &StatementScope<'_>,
    create: &CreateIndex,
) -> PgResult<IndexMethod> {
    // `rtree` is an obsolete name for GiST.
    let name = match create.method.as_ref().map_or("btree", |method| method.as_str()) {
        "rtree" => {
            let message = "substituting access method \"gist\" for obsolete method \"rtree\"";
            scope.tx.send_notice(code::SUCCESSFUL_COMPLETION, message.into());
            "gist"
        }
        name => name,
    };
    let row = scope.catalog().access_method_by_name(name)?;
    let method = row
        .as_ref()
        .filter(|row| row.amtype == 'i')
        .and_then(|row| Some(IndexMethod { oid: row.oid, ..*IndexMethod::by_oid(row.oid)? }));
    let Some(method) = method else {
        let (code, message) = match row {
            Some(row) if row.amtype != 'i' => {
                (code::WRONG_OBJECT_TYPE, format!("access method \"{name}\" is not of type INDEX"))
            }
            _ => (code::UNDEFINED_OBJECT, format!("access method \"{name}\" does not exist")),
        };
        return Err(PgError::new(code, message));
    };
    let lacks = [
        (create.unique && !method.can_be_unique, "unique indexes"),
        (!create.include.is_empty() && !method.can_include, "included columns"),
        (create.columns.len() > 1 && !method.can_be_multicolumn, "multicolumn indexes"),
    ];
    if let Some((_, what)) = lacks.iter().find(|(lacks, _)| *lacks) {
        return Err(method_unsupported_error(name, what));
    }
    match method.kind() {
        None => Err(PgError::unsupported(format!("index access method \"{name}\""))),

        Some(_) => Ok(method),
    }
}

/// Builds PostgreSQL's `0A000` error for a feature that an access method does not support.
pub(crate) fn method_unsupported_error(name: &str, what: &str) -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, format!("access method \"{name}\" does not support {what}"))
}

/// Returns the definition of a plain B-tree index on resolved columns. The caller may change the method.
pub(crate) fn btree_index_definition(name: String, table: Oid, columns: IndexColumns) -> NewIndex {
    NewIndex {
        key_column_count: columns.key_column_count,
        predicate: columns.predicate,
        expression_columns: columns.references.columns,
        referenced_objects: columns.references.objects,
        ..NewIndex::btree(name, table, columns.columns)
    }
}

/// Checks that the relation is of a kind that can have indexes.
pub(crate) fn check_indexable(table: &Relation) -> PgResult<()> {
    if matches!(table.kind, RelKind::Table | RelKind::MatView | RelKind::PartitionedTable) {
        return Ok(());
    }
    let message = format!("cannot create index on relation \"{}\"", table.name);
    Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(table.kind.unsupported_detail()))
}

/// Checks that an index has at most [`MAX_INDEX_COLUMNS`] columns.
pub(crate) fn check_column_count(all: usize) -> PgResult<()> {
    if all <= MAX_INDEX_COLUMNS {
        return Ok(());
    }
    let message = format!("cannot use more than {MAX_INDEX_COLUMNS} columns in an index");
    Err(PgError::new(code::TOO_MANY_COLUMNS, message))
}
