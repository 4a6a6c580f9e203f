//! TRUNCATE: new, empty storage in the place of the old, which stays if the transaction fails
//! (PostgreSQL's `ExecuteTruncate`).

use crate::ddl::objects::lookup::{check_not_system, lock_existing};
use crate::ddl::objects::move_object::lock_owned_sequences;
use crate::ddl::roles::owner::check_object_owner;
use crate::ddl::sequences::sequence::restart_sequence;
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::rows::PgTrigger;
use redoubt_catalog::{Relation, TriggerEvent, TriggerTiming};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::Fired;
use redoubt_functions::Oid;
use redoubt_sql::tree::{DropBehavior, RelationName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, Write};
use redoubt_version::Leniency;
use std::sync::Arc;

/// Empties tables.
pub fn truncate(
    tx: Transaction<'_>,
    relations: &[RelationName],
    restart_identity: bool,
    behavior: DropBehavior,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let mut tables: Vec<Arc<Relation>> = Vec::with_capacity(relations.len());
    for relation in relations {
        // Whoever may not empty a table does not wait for it either.
        let scope = StatementScope::current(tx)?;
        check_may_truncate(&scope, &*scope.relation_named(&relation.name)?)?;
        let table = lock_existing(tx, &relation.name, LockMode::AccessExclusive)?;
        if tables.iter().any(|known| known.oid == table.oid) {
            continue;
        }
        check_truncatable(tx, &table)?;
        let only = !relation.inherit;
        if only && table.kind == 'p' {
            let message = "cannot truncate only a partitioned table";
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message)
                .hint("Do not specify the ONLY keyword, or use TRUNCATE ONLY on the partitions directly."));
        }
        tables.push(table.clone());
        add_inheriting(tx, &table, only, &mut tables)?;
    }
    match behavior {
        DropBehavior::Cascade => add_referencing(tx, &mut tables)?,
        DropBehavior::Restrict => refuse_referencing(tx, &tables)?,
    }
    fire_truncate(tx, &tables, TriggerTiming::Before)?;
    let cascades = matches!(behavior, DropBehavior::Cascade);
    crate::postgres_fdw::truncate(&StatementScope::current(tx)?, &tables, cascades, restart_identity)?;
    for table in tables.iter().filter(|table| table.kind != 'f') {
        empty(tx, table.oid)?;
        tx.txn().note_write(table.table_id(), Write::Table)?;
        if restart_identity {
            restart_sequences_of(tx, table)?;
        }
    }
    tx.log_truncation(&tables, cascades, restart_identity)?;
    fire_truncate(tx, &tables, TriggerTiming::After)
}

/// Fires the triggers of tables that are emptied.
fn fire_truncate(tx: Transaction<'_>, tables: &[Arc<Relation>], timing: TriggerTiming) -> PgResult<()> {
    let event = TriggerEvent::Truncate;
    for table in tables {
        let fires = |trigger: &&Arc<PgTrigger>| {
            trigger.fires() && trigger.is_for(event) && trigger.timing() == timing
        };
        for trigger in table.triggers.iter().filter(fires) {
            tx.txn().advance_command()?;
            let fired = Fired::new(trigger, event);
            if fired.applies(&StatementScope::current(tx)?)? {
                tx.fire_trigger(&fired)?;
            }
        }
    }
    Ok(())
}

/// RESTART IDENTITY: the sequences of a table's columns begin again, unless the transaction fails.
fn restart_sequences_of(tx: Transaction<'_>, table: &Relation) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.path);
    for sequence in lock_owned_sequences(&scope, &ddl, table)? {
        let address = redoubt_catalog::ddl::ObjectAddress::relation(sequence);
        check_object_owner(&scope, address, false)?;
        restart_sequence(&scope, &*scope.relation(sequence)?)?;
    }
    Ok(())
}

fn check_may_truncate(scope: &StatementScope<'_>, table: &Relation) -> PgResult<()> {
    match table.kind {
        'r' | 'p' => {}
        'f' => scope.catalog().check_foreign_changes(table, "truncate")?,
        _ => {
            let message = format!("\"{}\" is not a table", table.name);
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
        }
    }
    check_not_system(table)?;
    let catalog = scope.catalog();
    let held = catalog.privileges_on_relation(scope.facts().user_oid(), table)?;
    if !scope.facts().superuser() && held.intersection(Privileges::TRUNCATE).is_empty() {
        let message = format!("permission denied for table {}", table.name);
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
    }
    Ok(())
}

fn check_truncatable(tx: Transaction<'_>, table: &Relation) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    check_may_truncate(&scope, table)?;
    if table.persistence == 't' && scope.own_temporary_schema() != Some(table.namespace) {
        let message = "cannot truncate temporary tables of other sessions";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    check_storage_not_in_use(tx, table, "TRUNCATE")
}

/// A table is emptied with those that inherit from it; the privilege for the one is enough.
fn add_inheriting(
    tx: Transaction<'_>,
    table: &Relation,
    only: bool,
    tables: &mut Vec<Arc<Relation>>,
) -> PgResult<()> {
    if only || !table.class.relhassubclass {
        return Ok(());
    }
    let tree = super::inheritance::lock_tree(tx, LockMode::AccessExclusive, |scope| {
        let mut reached = Vec::new();
        for member in scope.catalog().tree_of(table.oid)? {
            let child = scope.relation(member.0)?;
            // Nobody else can reach what is in another session's temporary tables.
            if child.persistence != 't' || scope.own_temporary_schema() == Some(child.namespace) {
                reached.push(member);
            }
        }
        Ok(reached)
    })?;
    let scope = StatementScope::current(tx)?;
    for (oid, _) in tree {
        if tables.iter().any(|known| known.oid == oid) {
            continue;
        }
        let child = scope.relation(oid)?;
        if child.kind == 'f' {
            check_truncatable(tx, &child)?;
        }
        check_storage_not_in_use(tx, &child, "TRUNCATE")?;
        tables.push(child);
    }
    Ok(())
}

/// CASCADE: whatever refers to a table is emptied too.
fn add_referencing(tx: Transaction<'_>, tables: &mut Vec<Arc<Relation>>) -> PgResult<()> {
    let mut done = 0;
    while done < tables.len() {
        let scope = StatementScope::current(tx)?;
        let mut referencing = self::referencing(&scope, &tables[done])?;
        done += 1;
        referencing.retain(|oid| tables.iter().all(|table| table.oid != *oid));
        for oid in referencing {
            tx.lock_relation(&scope, oid, LockMode::AccessExclusive)?;
            let table = StatementScope::current(tx)?.relation(oid)?;
            let message = format!("truncate cascades to table \"{}\"", table.name);
            tx.note(code::SUCCESSFUL_COMPLETION, message);
            check_truncatable(tx, &table)?;
            tables.push(table);
        }
    }
    Ok(())
}

/// RESTRICT: what refers to a table must be emptied by the same statement.
fn refuse_referencing(tx: Transaction<'_>, tables: &[Arc<Relation>]) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    // Keys that were never enforced are not in the way.
    for table in tables.iter().filter(|table| table.class.relhastriggers || table.kind == 'p') {
        for oid in referencing(&scope, table)? {
            if tables.iter().any(|known| known.oid == oid) {
                continue;
            }
            let other = scope.relation(oid)?;
            let message = "cannot truncate a table referenced in a foreign key constraint";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message)
                .detail(format!("Table \"{}\" references \"{}\".", other.name, table.name))
                .hint(format!(
                    "Truncate table \"{}\" at the same time, or use TRUNCATE ... CASCADE.",
                    other.name
                )));
        }
    }
    Ok(())
}

/// The tables with foreign keys to a table, in order of OID.
pub(crate) fn referencing(scope: &StatementScope<'_>, table: &Relation) -> PgResult<Vec<Oid>> {
    let mut found = Vec::new();
    for row in Ddl::new(scope.store(), &scope.path).foreign_keys_to(table.oid)? {
        match scope.relation(row.conrelid)?.kind {
            'p' => found.extend(scope.catalog().tree_of(row.conrelid)?.iter().map(|(oid, _)| *oid)),
            _ => found.push(row.conrelid),
        }
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// Gives a table and its indexes new, empty storage.
pub(crate) fn empty(tx: Transaction<'_>, table: Oid) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    if !relation.has_storage() {
        return Ok(());
    }
    let ddl = Ddl::new(scope.store(), &scope.path);
    ddl.replace_storage(table)?;
    tx.count_truncate(table);
    for index in &relation.indexes {
        tx.lock_relation(&scope, *index, LockMode::AccessExclusive)?;
        ddl.replace_storage(*index)?;
        // Nothing is in it, so nothing is missing for older snapshots; they see the table empty as well.
        ddl.change_index(*index, |row| row.indcheckxmin = false)?;
    }
    Ok(())
}

/// No portal of the session may be reading a table that is about to change under it, and no statement that has
/// called the function which is about to change it.
pub(crate) fn check_not_in_use(tx: Transaction<'_>, table: &Relation, statement: &str) -> PgResult<()> {
    if tx.is_in_use(table.oid) {
        return Err(in_use(statement, &table.name));
    }
    if tx.refuses(Leniency::DdlUnderInnerQuery) {
        check_not_scanned(tx, table, statement)?;
    }
    tx.check_no_pending_events(table, statement)
}

/// The same before a relation's storage is replaced or dropped: then the queries of routines and commands count too.
pub(crate) fn check_storage_not_in_use(
    tx: Transaction<'_>,
    relation: &Relation,
    statement: &str,
) -> PgResult<()> {
    check_not_scanned(tx, relation, statement)?;
    check_not_in_use(tx, relation, statement)
}

/// No unfinished query of the session may be using the storage of a table or an index.
pub(crate) fn check_not_scanned(tx: Transaction<'_>, relation: &Relation, statement: &str) -> PgResult<()> {
    if tx.storage_in_use().contains(&relation.oid) { Err(in_use(statement, &relation.name)) } else { Ok(()) }
}

/// `55006`.
pub(crate) fn in_use(statement: &str, relation: &str) -> PgError {
    let message = format!(
        "cannot {statement} \"{relation}\" because it is being used by active queries in this session"
    );
    PgError::new(code::OBJECT_IN_USE, message)
}
