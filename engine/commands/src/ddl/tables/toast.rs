//! TOAST tables. A table's long values lie in a fork of its own storage. The TOAST table is that fork's name in the
//! catalogs, by which tools ask for its size and `pg_dump` finds its parameters.

use super::storage_options::toast_options;
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::{Ddl, DependencyKind, NewRelation, ObjectAddress};
use redoubt_error::PgResult;
use redoubt_functions::{Oid, types};
use redoubt_sql::tree::DefElem;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;

const PG_TOAST: Oid = 99;
/// PostgreSQL gives a TOAST table to a table whose rows can be longer.
const SHORT_ROW_BYTES: i64 = 2000;

/// Makes a table's TOAST table if it needs one, keeps it like the table, and sets or resets the `toast.` options.
pub(crate) fn settle(tx: Transaction<'_>, table: Oid, options: &[DefElem], reset: bool) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let (ddl, table) = (Ddl::new(scope.store(), &scope.path), scope.relation(table)?);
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
        return ddl.change_relation(old.oid, |row| (row.relpersistence, row.relam, row.reloptions) = new);
    }
    if !matches!(table.kind, 'r' | 'm') || !can_be_long(&table) {
        return Ok(());
    }
    let plain = NewRelation::new('t', PG_TOAST, format!("pg_toast_{}", table.oid), table.owner);
    let toast = ddl.create_relation(&NewRelation {
        persistence,
        method,
        options: toast_options(None, options, reset),
        ..plain
    })?;
    ddl.record_dependency(
        ObjectAddress::relation(toast),
        ObjectAddress::relation(table.oid),
        DependencyKind::Internal,
    )?;
    ddl.change_relation(table.oid, |row| row.reltoastrelid = toast)
}

fn can_be_long(table: &Relation) -> bool {
    let columns = table.attributes.iter().filter(|column| !column.attisdropped && column.attlen < 0);
    let most_bytes = columns.map(|column| match (column.atttypid, i64::from(column.atttypmod)) {
        (types::VARCHAR | types::BPCHAR, letters @ 0..) => letters * 4,
        (types::NUMERIC, modifier @ 0..) => (modifier >> 16) / 2,
        (types::BIT | types::VARBIT, bits @ 0..) => bits / 8,
        _ => SHORT_ROW_BYTES,
    });
    most_bytes.sum::<i64>() >= SHORT_ROW_BYTES
}
