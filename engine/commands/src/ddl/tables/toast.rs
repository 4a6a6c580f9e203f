//! TOAST tables. A table's TOASTed values are stored in a fork of its own storage. The TOAST table only represents that
//! fork in the catalogs, so that tools can query its size and `pg_dump` can find its parameters.

use super::alter_table::load_relation;
use super::storage_options::toast_options;
use crate::ddl::ReindexOptions;
use crate::ddl::objects::lookup::check_may_maintain;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::{Oid, types};
use redoubt_sql::tree::{DefElem, ObjectName, ReindexKind};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;

/// A table gets a TOAST table if its largest possible row exceeds this many bytes, as in PostgreSQL.
const TOAST_THRESHOLD_BYTES: i64 = 2000;

/// Creates a table's TOAST table if it needs one, keeps its persistence and access method in sync with the table's, and
/// sets or resets the `toast.` options.
pub(crate) fn sync_toast_table(
    tx: Transaction<'_>,
    table: Oid,
    options: &[DefElem],
    reset: bool,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let (ddl, table) = (Ddl::new(scope.store(), &scope.search_path), scope.relation(table)?);
    let (persistence, method) = (table.persistence, table.class.relam);
    if table.class.reltoastrelid != 0 {
        if !options.is_empty() {
            tx.lock_relation(&scope, table.class.reltoastrelid, LockMode::ShareUpdateExclusive)?;
        }
        let old = scope.relation(table.class.reltoastrelid)?;
        let new = (persistence, method, toast_options(old.class.reloptions.as_deref(), options, reset));
        if new == (old.persistence, old.class.relam, old.class.reloptions.clone()) {
            return Ok(());
        }
        for index in &old.indexes {
            ddl.change_relation(*index, |row| row.relpersistence = persistence)?;
        }
        return ddl.change_relation(old.oid, |row| (row.relpersistence, row.relam, row.reloptions) = new);
    }
    if !matches!(table.kind, RelKind::Table | RelKind::MatView) || !needs_toast_table(&table) {
        return Ok(());
    }
    ddl.create_toast_table(&table, toast_options(None, options, reset))
}

/// Whether a table has a TOAST table although its current columns do not need one.
pub(crate) fn has_unneeded_toast_table(table: &Relation) -> bool {
    table.class.reltoastrelid != 0 && !table.is_built_in() && !needs_toast_table(table)
}

/// Drops an unneeded TOAST table if a rewrite has left it empty.
pub(crate) fn drop_unneeded_toast_table(tx: Transaction<'_>, table: Oid) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let table = scope.relation(table)?;
    if has_unneeded_toast_table(&table) && scope.toast_block_count(&table)? == 0 {
        // Hide the drop from event triggers, because the user did not request it.
        let journal = tx.catalog.journal().lock().take();
        let dropped = Ddl::new(scope.store(), &scope.search_path).drop_toast_table(&table);
        *tx.catalog.journal().lock() = journal;
        dropped?;
    }
    Ok(())
}

/// If the name refers to a TOAST table or its index, locks and returns the table that owns the storage.
pub(crate) fn lock_owning_table(
    tx: Transaction<'_>,
    name: &ObjectName,
    mode: LockMode,
) -> PgResult<Option<Oid>> {
    let scope = StatementScope::current(tx)?;
    let owners = scope.lock_relations_until_list_stable(mode, || {
        let named = scope.require_relation_by_name(name)?;
        let Some(owner) = scope.catalog().owner_of_toast(&named)? else { return Ok(Vec::new()) };
        check_may_maintain(&scope, &named)?;
        tx.check_not_other_session_temp(&scope, &owner)?;
        Ok(vec![owner.oid])
    })?;
    Ok(owners.first().copied())
}

/// Implements REINDEX of a TOAST table or its index. Returns false if the statement names something else. TOAST chunks
/// are linked to each other directly, so there is no index to build; the links are verified instead.
pub(crate) fn reindex_toast(
    tx: Transaction<'_>,
    kind: ReindexKind,
    name: &ObjectName,
    options: &ReindexOptions,
) -> PgResult<bool> {
    let named = StatementScope::current(tx)?.require_relation_by_name(name)?;
    if !named.class.is_toast() || (named.kind == RelKind::Index) != (kind == ReindexKind::Index) {
        return Ok(false);
    }
    let Some(owner) = lock_owning_table(tx, name, LockMode::AccessShare)? else { return Ok(true) };
    let refuse = |message: String| Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    if options.concurrently && named.is_built_in() {
        return refuse("cannot reindex system catalogs concurrently".into());
    }
    let index = load_relation(tx, named.indexes.first().copied().unwrap_or(named.oid))?;
    if options.tablespace.is_some() {
        return refuse(format!("cannot move system relation \"{}\"", index.name));
    }
    let heap = StatementScope::current(tx)?.open(owner)?.heap;
    redoubt_buffer::run_blocking(|| heap.verify_toast_chunks(tx.txn(), true))?;
    options.finish_reindex(tx, index.oid).map(|()| true)
}

fn needs_toast_table(table: &Relation) -> bool {
    let columns = table.attributes.iter().filter(|column| !column.attisdropped && column.attlen < 0);
    let may_leave = columns.clone().any(|column| column.attstorage != 'p');
    let most_bytes = columns.map(|column| match (column.atttypid, i64::from(column.atttypmod)) {
        (types::VARCHAR | types::BPCHAR, letters @ 0..) => letters * 4,
        (types::NUMERIC, modifier @ 0..) => (modifier >> 16) / 2,
        (types::BIT | types::VARBIT, bits @ 0..) => bits / 8,
        _ => TOAST_THRESHOLD_BYTES,
    });
    may_leave && most_bytes.sum::<i64>() >= TOAST_THRESHOLD_BYTES
}
