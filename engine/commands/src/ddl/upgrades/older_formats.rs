//! Applies each storage format [`Migration`] to one database. All steps are idempotent.

use redoubt_analyze::stored;
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, class};
use redoubt_catalog::rows::{PgAuthid, PgClass, PgPartitionedTable, PgRewrite};
use redoubt_catalog::{HASH, RelKind, index_oids};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, types};
use redoubt_plan::CatalogReader;
use redoubt_plan::partition::{FORMAT_4_HASH_FUNCTION, FORMAT_7_HASH_FUNCTION, JSONB_HASH_FUNCTIONS};
use redoubt_sql::tree::{StatementKind, UtilityStatement};
use redoubt_statement::older_formats::{Migration, nests_domain_with_old_hash, type_contains};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::stored_text::read_view_query;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::{FIRST_NORMAL_OID, is_built_in};

/// A hash function of an older storage format, which the tables that were partitioned by it keep.
struct OldHash {
    /// The schema for its operator classes.
    schema: &'static str,
    function: &'static str,
    /// Whether it hashes values of a type differently from today's function.
    differs_for: fn(&StatementScope<'_>, Oid) -> PgResult<bool>,
}

const FORMAT_4_HASH: OldHash = OldHash {
    schema: "redoubt_format_4",
    function: FORMAT_4_HASH_FUNCTION,
    differs_for: |scope, whole| type_contains(scope, whole, types::JSONB),
};
const FORMAT_7_HASH: OldHash = OldHash {
    schema: "redoubt_format_7",
    function: FORMAT_7_HASH_FUNCTION,
    differs_for: nests_domain_with_old_hash,
};

/// Applies a migration's catalog changes and returns whether they are complete.
///
/// # Errors
/// Fails if the catalogs cannot be read or written.
pub fn migrate_catalogs(tx: Transaction<'_>, migration: Migration) -> PgResult<bool> {
    match migration {
        Migration::AnalyzeStoredDefinitions => crate::ddl::bind_sql_definitions(tx, FIRST_NORMAL_OID),
        Migration::RejectedDefinitions => super::format_7::migrate_definitions(tx).map(|()| true),
        Migration::JsonbPartitions => preserve_partition_hashes(tx, &FORMAT_4_HASH).map(|()| true),
        Migration::NestedDomainPartitions => preserve_partition_hashes(tx, &FORMAT_7_HASH).map(|()| true),
        Migration::ViewColumnOrigins => record_view_column_origins(tx).map(|()| true),
        Migration::ToastIndexes => {
            let scope = StatementScope::current(tx)?;
            Ddl::new(scope.store(), &scope.search_path).upgrade_old_toast_tables().map(|()| true)
        }
        Migration::DumpableCatalogs => make_catalogs_dumpable(tx).map(|()| true),
        Migration::TextSearchVersions => {
            redoubt_catalog::upgrade_text_search_version(StatementScope::current(tx)?.store(), false)
                .map(|()| true)
        }
        Migration::SimilarSubstringDefinitions => {
            super::format_7::keep_collations_of_substrings(tx).map(|()| true)
        }
        Migration::JsonbHashes
        | Migration::OidvectorKeys
        | Migration::NestedDomainKeys
        | Migration::SimilarSubstringKeys => Ok(true),
    }
}

/// Returns the indexes whose key encoding is changed by a storage format migration, as pairs of table OID and index
/// OID.
///
/// # Errors
/// Fails if the catalogs cannot be read.
pub fn outdated_indexes(tx: Transaction<'_>, migration: Migration) -> PgResult<Vec<(Oid, Oid)>> {
    let (scope, mut found) = (StatementScope::current(tx)?, Vec::new());
    for class in scope.catalog().scan::<PgClass>()? {
        if !is_built_in(class.oid)
            && class.relkind == RelKind::Index
            && !class.relpersistence.is_temporary()
            && let Some(index) = scope.catalog().index_by_oid(class.oid)?
            && index.row.indisready
            && migration.changes_index_keys(&scope, &index)?
        {
            found.push((index.table, index.oid));
        }
    }
    Ok(found)
}

/// Rebuilds an index whose key encoding is changed by a storage format migration. See [`outdated_indexes`].
///
/// # Errors
/// `23505` if the old keys allowed duplicates to be inserted.
pub fn rebuild_outdated_index(tx: Transaction<'_>, table: Oid, index: Oid) -> PgResult<()> {
    tx.lock_relation(&StatementScope::current(tx)?, table, LockMode::AccessExclusive)?;
    crate::ddl::tables::rewrite::rebuild_index(tx, table, index)
}

fn make_catalogs_dumpable(tx: Transaction<'_>) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let catalog = scope.catalog();
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.record_collation_versions(catalog.built_in_collation_version()?)?;
    if let Some(old) = catalog.database_by_oid(catalog.database())? {
        let new = old.with_version_in_locale()?;
        if new.datcollate != old.datcollate || new.datctype != old.datctype {
            ddl.change_database(old.oid, |row| *row = new)?;
        }
    }
    for role in catalog.scan::<PgAuthid>()? {
        ddl.label_stored_options(role.oid)?;
    }
    // These parameters had no effect.
    for table in catalog.scan::<PgClass>()? {
        if table.relkind == RelKind::PartitionedTable && table.reloptions.is_some() {
            ddl.update_by_oid::<PgClass>(index_oids::CLASS_OID, table.oid, |row| row.reloptions = None)?;
        }
    }
    Ok(())
}

fn record_view_column_origins(tx: Transaction<'_>) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    for rule in scope
        .catalog()
        .scan::<PgRewrite>()?
        .iter()
        .filter(|rule| redoubt_sql::is_stored_tree(&rule.ev_action))
    {
        let targets = match rule.ev_type {
            '1' => read_view_query(&scope, &*scope.relation(rule.ev_class)?)?.target_list,
            _ => Vec::new(),
        };
        let text = stored::wrap_in_envelope(&rule.ev_action, &targets);
        if text != rule.ev_action {
            Ddl::new(scope.store(), &scope.search_path).update_by_oid::<PgRewrite>(
                index_oids::REWRITE_OID,
                rule.oid,
                |row| row.ev_action = text,
            )?;
        }
    }
    Ok(())
}

/// Gives hash partition keys whose hash has changed an operator class with the old function; dumps preserve that class.
/// Rows are not rehashed and moved, because their new partition might not exist or might reject them.
fn preserve_partition_hashes(tx: Transaction<'_>, old: &OldHash) -> PgResult<()> {
    let tables = StatementScope::current(tx)?.catalog().scan::<PgPartitionedTable>()?;
    tables
        .iter()
        .filter(|table| table.partstrat == 'h')
        .try_for_each(|table| preserve_partition_hash(tx, table.partrelid, old))
}

/// Gives a new hash-partitioned table the `jsonb` hash function of storage format 4, if it is being restored from an
/// older dump. A dump loads each partition by name, so rows must be routed as in the original table.
pub(crate) fn apply_legacy_jsonb_hash_if_restoring(tx: Transaction<'_>, table: Oid) -> PgResult<()> {
    if tx.settings.bool(Parameter::Format4Partitions) {
        preserve_partition_hash(tx, table, &FORMAT_4_HASH)
    } else {
        Ok(())
    }
}

fn preserve_partition_hash(tx: Transaction<'_>, table: Oid, old: &OldHash) -> PgResult<()> {
    for (at, class_type) in columns_with_changed_hash(tx, table, old)? {
        let kept = old_hash_opclass(tx, class_type, old)?;
        let scope = StatementScope::current(tx)?;
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        ddl.update_by_oid::<PgPartitionedTable>(index_oids::PARTITIONED_PARTRELID, table, |row| {
            row.partclass[at] = kept
        })?;
        ddl.record_dependency(
            ObjectAddress::relation(table),
            ObjectAddress::new(class::OPCLASS, kept),
            DependencyKind::Normal,
        )?;
    }
    Ok(())
}

/// Returns the partition key columns whose hash has changed: each one's position in the key and its operator class's input
/// type.
fn columns_with_changed_hash(tx: Transaction<'_>, table: Oid, old: &OldHash) -> PgResult<Vec<(usize, Oid)>> {
    let scope = StatementScope::current(tx)?;
    let (catalog, env, mut found) = (scope.catalog(), scope.env(), Vec::new());
    let facts = CatalogReader { view: catalog, env: &env, search_path: &scope.search_path, host: &scope };
    for (at, column) in facts.partition_key(&*scope.relation(table)?)?.columns.iter().enumerate() {
        if let Some((_, function)) = redoubt_plan::PlanCatalog::extended_hash_function(
            &facts,
            column.family,
            column.opclass_input_type,
        )? && catalog
            .proc_by_oid(function)?
            .is_some_and(|row| JSONB_HASH_FUNCTIONS.contains(&&*row.prosrc))
            && (old.differs_for)(&scope, column.type_oid)?
        {
            found.push((at, column.opclass_input_type));
        }
    }
    Ok(found)
}

/// Returns a hash operator class with an old hash function. There is one such class each for `jsonb`, arrays,
/// records and ranges. Each is created on first use.
fn old_hash_opclass(tx: Transaction<'_>, class_type: Oid, old: &OldHash) -> PgResult<Oid> {
    let OldHash { schema: schema_name, function: symbol, .. } = *old;
    let scope = StatementScope::current(tx)?;
    let schema = match scope.catalog().namespace_by_name(schema_name)? {
        Some(found) if scope.catalog().is_superuser(found.nspowner)? => found.oid,
        _ => Ddl::new(scope.store(), &scope.search_path).create_schema(
            schema_name,
            tx.session_info.user_oid(),
            false,
        )?,
    };
    let unknown = || PgError::internal(format!("type {class_type} has no hash of an older format"));
    let name = &redoubt_functions::builtin_type(class_type).ok_or_else(unknown)?.name;
    let class_name = format!("{name}_ops");
    let find = || -> PgResult<Option<Oid>> {
        let classes = StatementScope::current(tx)?.catalog().opclasses_of_method(HASH)?;
        Ok(classes
            .iter()
            .find(|row| row.opcnamespace == schema && *row.opcname == *class_name)
            .map(|row| row.oid))
    };
    if let Some(found) = find()? {
        return Ok(found);
    }
    let function = format!("{schema_name}.hash(pg_catalog.{name}, bigint)");
    let script = format!(
        "CREATE FUNCTION {function} RETURNS bigint LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS '{symbol}';
         CREATE OPERATOR CLASS {schema_name}.{class_name} FOR TYPE pg_catalog.{name} USING hash
             AS OPERATOR 1 pg_catalog.=, FUNCTION 2 {function}"
    );
    // Run the statements directly, because going through the session would fire event triggers.
    for statement in redoubt_sql::parse(&script)? {
        let StatementKind::Utility(utility) = statement.kind else { return Err(unknown()) };
        match &*utility {
            UtilityStatement::CreateFunction(create) => crate::ddl::create_function(tx, create)?,
            UtilityStatement::CollationOrOpclass(create) => {
                crate::ddl::execute_collation_or_opclass_ddl(tx, create)?
            }
            _ => return Err(unknown()),
        }
    }
    find()?.ok_or_else(unknown)
}
