//! REINDEX: rebuilds indexes from their tables. The new storage replaces the old when the transaction commits.

use crate::ddl::index_builds::index_build::{IndexFillMode, fill_index};
use crate::ddl::index_builds::progress::{IndexBuildCommand, start_build_progress};
use crate::ddl::objects::lookup::{check_may_maintain, lock_existing_relation};
use crate::ddl::roles::owner::check_object_owner;
use crate::ddl::tables::rewrite::rebuild_index;
use crate::ddl::tables::truncate::in_use_error;
use crate::options::option_boolean;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::rows::PgClass;
use redoubt_catalog::{RelKind, Relation, is_system_relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{DefElem, ObjectName, ReindexKind};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::is_built_in;

/// Implements REINDEX INDEX, TABLE, SCHEMA, SYSTEM and DATABASE. REINDEX DATABASE skips the system catalogs.
pub fn reindex(
    tx: Transaction<'_>,
    kind: ReindexKind,
    options: &[DefElem],
    name: Option<&ObjectName>,
) -> PgResult<()> {
    let options = &ReindexOptions::read(options)?;
    if options.concurrently {
        return Err(redoubt_statement::transaction::not_top_level_error("REINDEX CONCURRENTLY"));
    }
    let name = &name_or_current_database(tx, name);
    if matches!(kind, ReindexKind::Index | ReindexKind::Table) {
        tx.ensure_transaction()?;
        if crate::ddl::tables::toast::reindex_toast(tx, kind, name, options)? {
            return Ok(());
        }
    }
    match kind {
        ReindexKind::Index => reindex_index(tx, options, name),
        ReindexKind::Table => {
            let table = lock_for_reindex(tx, name)?;
            if !matches!(table.kind, RelKind::Table | RelKind::MatView | RelKind::PartitionedTable) {
                let message = format!("\"{}\" is not a table or materialized view", table.name);
                return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
            }
            let scope = StatementScope::current(tx)?;
            check_may_maintain(&scope, &table)?;
            if table.kind == RelKind::PartitionedTable {
                tx.check_outside_block("REINDEX TABLE")?;
                return reindex_each_table(
                    tx,
                    options,
                    scope.catalog().all_inheritors(table.oid)?.into_iter().map(|(oid, _)| oid),
                );
            }
            reindex_table(tx, options, &table)
        }
        ReindexKind::Schema | ReindexKind::Database | ReindexKind::System => {
            tx.check_outside_block(match kind {
                ReindexKind::Schema => "REINDEX SCHEMA",
                ReindexKind::System => "REINDEX SYSTEM",
                _ => "REINDEX DATABASE",
            })?;
            tx.ensure_transaction()?;
            reindex_each_table(tx, options, tables_to_reindex(tx, kind, name)?)
        }
    }
}

/// Locks a table for REINDEX. It takes the strongest mode needed right away, because two sessions that upgrade their
/// locks would deadlock.
fn lock_for_reindex(tx: Transaction<'_>, name: &ObjectName) -> PgResult<std::sync::Arc<Relation>> {
    let scope = StatementScope::current(tx)?;
    let seen = scope.require_relation_by_name(name)?;
    if !matches!(seen.kind, RelKind::Table | RelKind::MatView) {
        return lock_existing_relation(tx, name, LockMode::Share);
    }
    check_may_maintain(&scope, &seen)?;
    lock_existing_relation(tx, name, reindex_lock_mode(seen.oid))
}

/// Returns the name given to REINDEX, or the current database's name if there is none.
pub(crate) fn name_or_current_database(tx: Transaction<'_>, name: Option<&ObjectName>) -> ObjectName {
    let database = redoubt_sql::tree::Ident { name: tx.session_info.database_name.clone(), pos: 0 };
    name.cloned().unwrap_or_else(|| ObjectName { parts: vec![database] })
}

fn reindex_index(tx: Transaction<'_>, options: &ReindexOptions, name: &ObjectName) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let seen = scope.require_relation_by_name(name)?;
    let Some(index) = scope.catalog().index_by_oid(seen.oid)? else {
        let message = format!("\"{}\" is not an index", seen.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    };
    check_may_maintain(&scope, &seen)?;
    if seen.kind == RelKind::PartitionedIndex {
        tx.check_outside_block("REINDEX INDEX")?;
        tx.lock_relation(&scope, index.table, LockMode::Share)?;
        for (oid, _) in scope.catalog().all_inheritors(index.oid)? {
            if let Some(part) = scope.catalog().index_by_oid(oid)?
                && scope.relation(oid)?.kind == RelKind::Index
            {
                tx.lock_relation(&scope, part.table, LockMode::AccessExclusive)?;
                options.rebuild_one_index(tx, part.table, oid)?;
            }
        }
        return Ok(());
    }
    // Lock the table too, because queries that use an index lock only its table.
    tx.lock_relation(&scope, index.table, reindex_lock_mode(index.table))?;
    if lock_existing_relation(tx, name, LockMode::AccessExclusive)?.oid != seen.oid {
        return reindex_index(tx, options, name);
    }
    options.rebuild_one_index(tx, index.table, index.oid)
}

fn reindex_table(tx: Transaction<'_>, options: &ReindexOptions, table: &Relation) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    // Lock out running queries, because the index storage that they read is about to be replaced.
    tx.lock_relation(&scope, table.oid, reindex_lock_mode(table.oid))?;
    let table = StatementScope::current(tx)?.relation(table.oid)?;
    if table.indexes.is_empty() {
        tx.send_notice(
            code::SUCCESSFUL_COMPLETION,
            format!("table \"{}\" has no indexes to reindex", table.name),
        );
        return Ok(());
    }
    table.indexes.iter().try_for_each(|index| options.rebuild_one_index(tx, table.oid, *index))
}

/// Reindexes each table in its own transaction, so that only one is locked at a time. Skips tables that have been
/// dropped.
fn reindex_each_table(
    tx: Transaction<'_>,
    options: &ReindexOptions,
    tables: impl IntoIterator<Item = Oid>,
) -> PgResult<()> {
    for oid in tables {
        tx.lock_relation(&StatementScope::current(tx)?, oid, reindex_lock_mode(oid))?;
        let table = StatementScope::current(tx)?.catalog().relation_by_oid(oid)?;
        if let Some(table) = table.filter(|table| table.has_storage() && !table.indexes.is_empty()) {
            reindex_table(tx, options, &table)?;
        }
        tx.host.end_transaction_in_procedure(true, false)?;
    }
    Ok(())
}

/// Returns the tables to reindex in a schema or in the database, after checking that the user owns that schema or
/// database.
pub(crate) fn tables_to_reindex(
    tx: Transaction<'_>,
    kind: ReindexKind,
    name: &ObjectName,
) -> PgResult<Vec<Oid>> {
    let (scope, name) = (StatementScope::current(tx)?, name.last_part().as_str());
    let mut classes = scope.catalog().scan::<PgClass>()?;
    let whole = if kind == ReindexKind::Schema {
        let schema = scope.require_schema_by_name(name)?;
        classes.retain(|class| class.relnamespace == schema);
        ObjectAddress::new(class::NAMESPACE, schema)
    } else if name == scope.database_name() {
        classes.retain(|class| (is_built_in(class.oid)) == (kind == ReindexKind::System));
        ObjectAddress::new(class::DATABASE, tx.session_info.database)
    } else {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "can only reindex the currently open database",
        ));
    };
    let may_all =
        tx.session_info.is_superuser() || scope.catalog().has_pg_maintain(tx.session_info.user_oid())?;
    if !may_all {
        check_object_owner(&scope, whole, false)?;
    }
    classes.retain(|class| {
        matches!(class.relkind, RelKind::Table | RelKind::MatView)
            && (!class.relisshared || may_all)
            && (!class.relpersistence.is_temporary()
                || scope.session_temp_schema() == Some(class.relnamespace))
    });
    classes.sort_by_key(|class| class.oid);
    Ok(classes.into_iter().map(|class| class.oid).collect())
}

/// Returns the lock mode for reindexing a table. A system catalog's indexes are rebuilt without replacing their
/// storage, so queries on a catalog need not be blocked.
fn reindex_lock_mode(table: Oid) -> LockMode {
    if is_system_relation(table) { LockMode::Share } else { LockMode::AccessExclusive }
}

/// The options of REINDEX.
#[derive(Default)]
pub struct ReindexOptions {
    /// Whether CONCURRENTLY was specified.
    pub concurrently: bool,
    verbose: bool,
    pub(crate) tablespace: Option<redoubt_sql::tree::Ident>,
}

impl ReindexOptions {
    /// Parses the option list.
    ///
    /// # Errors
    /// `42601` for an unknown option or an invalid value.
    pub fn read(list: &[DefElem]) -> PgResult<Self> {
        let mut options = Self::default();
        for option in list {
            match option.name.as_str() {
                "concurrently" => options.concurrently = option_boolean(option)?,
                "verbose" => options.verbose = option_boolean(option)?,
                "tablespace" => {
                    options.tablespace =
                        Some(crate::ddl::objects::definition::function_name(option)?.last_part().clone())
                }
                other => {
                    return Err(PgError::new(
                        code::SYNTAX_ERROR,
                        format!("unrecognized REINDEX option \"{other}\""),
                    )
                    .at(Some(option.pos)));
                }
            }
        }
        Ok(options)
    }

    fn rebuild_one_index(&self, tx: Transaction<'_>, table: Oid, index: Oid) -> PgResult<()> {
        StatementScope::current(tx)
            .and_then(|scope| scope.check_may_act_on_temp(&*scope.relation(table)?, "reindex"))?;
        if tx.is_writing_table(table) {
            return Err(in_use_error("REINDEX INDEX", &StatementScope::current(tx)?.relation(index)?.name));
        }
        let _shown = start_build_progress(tx, IndexBuildCommand::Reindex, table, index);
        if !is_system_relation(table) {
            rebuild_index(tx, table, index)?;
        } else if self.tablespace.is_some() {
            let name = &StatementScope::current(tx)?.relation(index)?.name;
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                format!("cannot move system relation \"{name}\""),
            ));
        } else {
            // A system index's storage is located by a fixed number before any catalog can be read, so it cannot be
            // replaced. Only add the missing entries.
            fill_index(tx, table, index, IndexFillMode::MissingEntriesForNewSnapshot)?;
        }
        let scope = StatementScope::current(tx)?;
        Ddl::new(scope.store(), &scope.search_path).change_index(index, |row| {
            (row.indisvalid, row.indisready, row.indislive) = (true, true, true)
        })?;
        self.finish_reindex(tx, index)
    }

    pub(crate) fn finish_reindex(&self, tx: Transaction<'_>, index: Oid) -> PgResult<()> {
        let Some(found) = StatementScope::current(tx)?.catalog().index_by_oid(index)? else { return Ok(()) };
        if let Some(journal) = &mut *tx.catalog.journal().lock() {
            journal.rebuilt_indexes.push(ObjectAddress::relation(index));
        }
        self.tablespace.iter().try_for_each(|name| {
            crate::ddl::databases::tablespace::assign_tablespace(tx, index, Some(name))
        })?;
        if self.verbose {
            crate::vacuum::report_info(tx, format!("index \"{}\" was reindexed", found.name));
        }
        Ok(())
    }
}
