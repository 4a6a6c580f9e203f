//! TRUNCATE, which gives a table new, empty storage. The old storage is kept if the transaction aborts (PostgreSQL's
//! `ExecuteTruncate`).

use crate::ddl::objects::lookup::{check_not_system, lock_existing_relation};
use crate::ddl::objects::move_object::lock_owned_sequences;
use crate::ddl::roles::owner::check_object_owner;
use crate::ddl::sequences::sequence::restart_sequence;
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::rows::PgTrigger;
use redoubt_catalog::{RelKind, Relation, TriggerEvent, TriggerTiming};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::TriggerFiring;
use redoubt_functions::Oid;
use redoubt_sql::tree::{DropBehavior, RelationName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, PredicateCheckTarget};
use std::sync::Arc;

/// Implements TRUNCATE.
pub fn truncate(
    tx: Transaction<'_>,
    relations: &[RelationName],
    restart_identity: bool,
    behavior: DropBehavior,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let mut tables: Vec<Arc<Relation>> = Vec::with_capacity(relations.len());
    for relation in relations {
        // Check privileges before locking, so that an unprivileged role cannot queue for the lock.
        let scope = StatementScope::current(tx)?;
        check_may_truncate(&scope, &*scope.require_relation_by_name(&relation.name)?)?;
        let table = lock_existing_relation(tx, &relation.name, LockMode::AccessExclusive)?;
        if tables.iter().any(|known| known.oid == table.oid) {
            continue;
        }
        check_truncatable(tx, &table)?;
        let only = !relation.inherit;
        if only && table.kind == RelKind::PartitionedTable {
            let message = "cannot truncate only a partitioned table";
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message)
                .hint("Do not specify the ONLY keyword, or use TRUNCATE ONLY on the partitions directly."));
        }
        tables.push(table.clone());
        add_descendants(tx, &table, only, &mut tables)?;
    }
    match behavior {
        DropBehavior::Cascade => add_referencing_tables(tx, &mut tables)?,
        DropBehavior::Restrict => check_no_outside_references(tx, &tables)?,
    }
    fire_truncate_triggers(tx, &tables, TriggerTiming::Before)?;
    let cascades = matches!(behavior, DropBehavior::Cascade);
    crate::postgres_fdw::truncate(&StatementScope::current(tx)?, &tables, cascades, restart_identity)?;
    for table in tables.iter().filter(|table| table.kind != RelKind::ForeignTable) {
        truncate_storage(tx, table.oid)?;
        tx.txn().record_serializable_write(table.table_id(), PredicateCheckTarget::Table)?;
        if restart_identity {
            restart_owned_sequences(tx, table)?;
        }
    }
    tx.log_truncation(&tables, cascades, restart_identity)?;
    fire_truncate_triggers(tx, &tables, TriggerTiming::After)
}

/// Fires the TRUNCATE triggers of the tables.
fn fire_truncate_triggers(
    tx: Transaction<'_>,
    tables: &[Arc<Relation>],
    timing: TriggerTiming,
) -> PgResult<()> {
    let event = TriggerEvent::Truncate;
    for table in tables {
        let fires = |trigger: &&Arc<PgTrigger>| {
            trigger.is_enabled_user_trigger() && trigger.fires_on(event) && trigger.timing() == timing
        };
        for trigger in table.triggers.iter().filter(fires) {
            tx.txn().advance_command()?;
            let fired = TriggerFiring::new(trigger, event);
            if fired.should_fire(&StatementScope::current(tx)?)? {
                tx.fire_trigger(&fired)?;
            }
        }
    }
    Ok(())
}

/// Implements RESTART IDENTITY: restarts the sequences owned by a table's columns. This is undone if the transaction
/// aborts.
fn restart_owned_sequences(tx: Transaction<'_>, table: &Relation) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for sequence in lock_owned_sequences(&scope, &ddl, table)? {
        let address = redoubt_catalog::ddl::ObjectAddress::relation(sequence);
        check_object_owner(&scope, address, false)?;
        restart_sequence(&scope, &*scope.relation(sequence)?)?;
    }
    Ok(())
}

fn check_may_truncate(scope: &StatementScope<'_>, table: &Relation) -> PgResult<()> {
    match table.kind {
        RelKind::Table | RelKind::PartitionedTable => {}
        RelKind::ForeignTable => scope.catalog().check_foreign_table_writable(table, "truncate")?,
        _ => {
            let message = format!("\"{}\" is not a table", table.name);
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
        }
    }
    check_not_system(table)?;
    let catalog = scope.catalog();
    let held = catalog.privileges_on_relation(scope.session_info().user_oid(), table)?;
    if !scope.session_info().is_superuser() && held.intersection(Privileges::TRUNCATE).is_empty() {
        let message = format!("permission denied for table {}", table.name);
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
    }
    Ok(())
}

fn check_truncatable(tx: Transaction<'_>, table: &Relation) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    check_may_truncate(&scope, table)?;
    scope.check_may_act_on_temp(table, "truncate")?;
    check_not_in_use(tx, table, "TRUNCATE")
}

/// Adds a table's descendants to the list of tables to truncate. The TRUNCATE privilege on the parent is sufficient.
fn add_descendants(
    tx: Transaction<'_>,
    table: &Relation,
    only: bool,
    tables: &mut Vec<Arc<Relation>>,
) -> PgResult<()> {
    if only || !table.class.relhassubclass {
        return Ok(());
    }
    let tree = super::inheritance::lock_and_list_descendants(tx, LockMode::AccessExclusive, |scope| {
        let mut reached = Vec::new();
        for member in scope.catalog().all_inheritors(table.oid)? {
            let child = scope.relation(member.0)?;
            // Skip other sessions' temporary tables, which this session cannot access.
            if !child.persistence.is_temporary() || scope.session_temp_schema() == Some(child.namespace) {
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
        if child.kind == RelKind::ForeignTable {
            check_truncatable(tx, &child)?;
        }
        check_not_in_use(tx, &child, "TRUNCATE")?;
        tables.push(child);
    }
    Ok(())
}

/// Implements CASCADE: adds every table that references a listed table.
fn add_referencing_tables(tx: Transaction<'_>, tables: &mut Vec<Arc<Relation>>) -> PgResult<()> {
    let mut done = 0;
    while done < tables.len() {
        let scope = StatementScope::current(tx)?;
        let mut referencing = self::referencing_tables(&scope, &tables[done])?;
        done += 1;
        referencing.retain(|oid| tables.iter().all(|table| table.oid != *oid));
        for oid in referencing {
            tx.lock_relation(&scope, oid, LockMode::AccessExclusive)?;
            let table = StatementScope::current(tx)?.relation(oid)?;
            let message = format!("truncate cascades to table \"{}\"", table.name);
            tx.send_notice(code::SUCCESSFUL_COMPLETION, message);
            check_truncatable(tx, &table)?;
            tables.push(table);
        }
    }
    Ok(())
}

/// Implements RESTRICT: checks that every table that references a listed table is also listed.
fn check_no_outside_references(tx: Transaction<'_>, tables: &[Arc<Relation>]) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    // A table without triggers has no enforced foreign key referencing it, and unenforced ones do not prevent
    // truncation.
    for table in
        tables.iter().filter(|table| table.class.relhastriggers || table.kind == RelKind::PartitionedTable)
    {
        for oid in referencing_tables(&scope, table)? {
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

/// Returns the tables that have foreign keys to a table, in OID order.
pub(crate) fn referencing_tables(scope: &StatementScope<'_>, table: &Relation) -> PgResult<Vec<Oid>> {
    let mut found = Vec::new();
    for row in Ddl::new(scope.store(), &scope.search_path).referencing_foreign_keys(table.oid)? {
        match scope.relation(row.conrelid)?.kind {
            RelKind::PartitionedTable => {
                found.extend(scope.catalog().all_inheritors(row.conrelid)?.iter().map(|(oid, _)| *oid))
            }
            _ => found.push(row.conrelid),
        }
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// Gives a table and its indexes new, empty storage.
pub(crate) fn truncate_storage(tx: Transaction<'_>, table: Oid) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    if !relation.has_storage() {
        return Ok(());
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.replace_storage(table)?;
    tx.count_truncate(table);
    if relation.class.reltoastrelid != 0 {
        tx.count_truncate(relation.class.reltoastrelid);
    }
    for index in &relation.indexes {
        tx.lock_relation(&scope, *index, LockMode::AccessExclusive)?;
        ddl.replace_storage(*index)?;
        // Older snapshots also see the table as empty, so they can use the empty index.
        ddl.change_index(*index, |row| row.indcheckxmin = false)?;
    }
    Ok(())
}

/// Checks that a table about to be changed is not in use by an open portal of this session, or by a statement that
/// called the function making the change.
pub(crate) fn check_not_in_use(tx: Transaction<'_>, table: &Relation, statement: &str) -> PgResult<()> {
    if tx.is_table_in_use(table.oid) {
        return Err(in_use_error(statement, &table.name));
    }
    check_not_used_by_active_query(tx, table, statement)?;
    tx.check_no_pending_events(table, statement)
}

/// Checks that no unfinished query of this session is using a table's or index's storage.
pub(crate) fn check_not_used_by_active_query(
    tx: Transaction<'_>,
    relation: &Relation,
    statement: &str,
) -> PgResult<()> {
    if tx.relations_in_use().contains(&relation.oid) {
        Err(in_use_error(statement, &relation.name))
    } else {
        Ok(())
    }
}

/// Builds the `55006` error for a relation that active queries are using.
pub(crate) fn in_use_error(statement: &str, relation: &str) -> PgError {
    let message = format!(
        "cannot {statement} \"{relation}\" because it is being used by active queries in this session"
    );
    PgError::new(code::OBJECT_IN_USE, message)
}
