//! DETACH PARTITION CONCURRENTLY, which runs as two transactions. The first marks the partition as pending detach, so
//! later snapshots no longer see it in its parent. The second waits for transactions that may still use the table as a
//! partition, and then detaches it. FINALIZE runs only the second transaction.

use super::attach_partition::{check_is_partition, detach_locked_partition};
use super::partition::default_partition;
use super::referenced_partition::check_not_referenced;
use crate::ddl::constraints::check_constraint::{CheckSpec, add_check_constraints};
use crate::ddl::constraints::inherited_constraints::propagate_check_constraint;
use crate::ddl::indexes::index_states::wait_for_lockers;
use crate::ddl::objects::lookup::lock_existing_relation;
use crate::ddl::objects::rename::lock_relation_for_alter;
use crate::ddl::tables::row_check::{constraints_imply, schema_name};
use crate::steps::TransactionSteps;
use redoubt_analyze::query::Expr;
use redoubt_analyze::{DeparseContext, deparse_expr};
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::rows::PgInherits;
use redoubt_error::{PgError, PgResult, code};
use redoubt_plan::CatalogReader;
use redoubt_sql::tree::{AlterTable, AlterTableCommand, ObjectName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{canonical_output_env, expression_table_info};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockTag};

pub(crate) const STATEMENT_NAME: &str = "ALTER TABLE ... DETACH CONCURRENTLY";
const FINALIZE_HINT: &str =
    "Use ALTER TABLE ... DETACH PARTITION ... FINALIZE to complete the pending detach operation.";

/// Executes an ALTER TABLE if it is a DETACH PARTITION CONCURRENTLY, and returns whether it was.
pub fn detach_concurrently(steps: &mut dyn TransactionSteps, alter: &AlterTable) -> PgResult<bool> {
    let [command @ AlterTableCommand::DetachPartition { partition, concurrently: true, .. }] =
        &alter.commands[..]
    else {
        return Ok(false);
    };
    let (tx, mode) = (steps.tx(), LockMode::ShareUpdateExclusive);
    tx.check_outside_block(STATEMENT_NAME)?;
    tx.ensure_transaction()?;
    let Some(parent) =
        lock_relation_for_alter(tx, &alter.relation.name, alter.object, mode, alter.if_exists)?
    else {
        return Ok(true);
    };
    crate::ddl::tables::alter_actions::check_relkind(command, &parent)?;
    let table = lock_existing_relation(tx, partition, mode)?;
    mark_detach_pending(tx, &parent, &table)?;
    keep_bound_as_check(tx, &table)?;
    steps.commit()?;
    let tx = steps.tx();
    tx.ensure_transaction()?;
    wait_for_lockers(tx, parent.oid, LockMode::AccessExclusive)?;
    complete_detach(tx, &parent, &table).map(|()| true)
}

/// Completes a pending detach. The transactions that may use the table as a partition must have ended.
fn complete_detach(tx: Transaction<'_>, parent: &Relation, table: &Relation) -> PgResult<()> {
    let lock_again = |known: &Relation, mode, kind: &str| {
        tx.lock_relation(&StatementScope::current(tx)?, known.oid, mode)?;
        let found = StatementScope::current(tx)?.catalog().relation_by_oid(known.oid)?;
        found.ok_or_else(|| prerequisite_error(format!("{kind} \"{}\" was removed concurrently", known.name)))
    };
    let parent = lock_again(parent, LockMode::ShareUpdateExclusive, "partitioned table")?;
    // Lock the referenced tables first, in the same order as cascading actions, which reach the partition until it is
    // fully detached.
    for key in parent.foreign_keys() {
        tx.lock_relation(&StatementScope::current(tx)?, key.confrelid, LockMode::ShareRowExclusive)?;
    }
    let table = lock_again(table, LockMode::AccessExclusive, "partition")?;
    // Another session may have finalized the detach in the meantime, and even attached the table again.
    check_detach_is_pending(tx, &parent, &table)?;
    detach_locked_partition(tx, &parent, &table)
}

/// Implements `DETACH PARTITION ... FINALIZE`.
pub(crate) fn finalize_detach(tx: Transaction<'_>, parent: &Relation, name: &ObjectName) -> PgResult<()> {
    let table = lock_existing_relation(tx, name, LockMode::AccessShare)?;
    check_detach_is_pending(tx, parent, &table)?;
    // Wait only for lock holders that have a snapshot. The others will see the pending-detach mark.
    let held = (
        LockTag::Relation { database: tx.session_info.database, relation: parent.oid },
        LockMode::AccessExclusive,
    );
    tx.session_info.shared.engine.locks().wait_for_matching_holders(
        &tx.session_info.backend,
        held,
        &|other| other.xmin().is_some(),
    )?;
    complete_detach(tx, parent, &table)
}

fn check_detach_is_pending(tx: Transaction<'_>, parent: &Relation, table: &Relation) -> PgResult<()> {
    check_is_partition(parent, table)?;
    if StatementScope::current(tx)?.catalog().is_detach_pending(table)? {
        return Ok(());
    }
    Err(prerequisite_error(format!("cannot complete detaching partition \"{}\"", table.name))
        .detail("There's no pending concurrent detach."))
}

/// Rejects changes to a partition whose detach is pending.
pub(crate) fn check_no_pending_detach(tx: Transaction<'_>, table: &Relation) -> PgResult<()> {
    if !StatementScope::current(tx)?.catalog().is_detach_pending(table)? {
        return Ok(());
    }
    Err(prerequisite_error(format!("cannot alter partition \"{}\" with an incomplete detach", table.name))
        .hint(FINALIZE_HINT))
}

/// Marks an attached partition as pending detach.
fn mark_detach_pending(tx: Transaction<'_>, parent: &Relation, table: &Relation) -> PgResult<()> {
    if default_partition(&StatementScope::current(tx)?, parent.oid)?.is_some() {
        return Err(prerequisite_error(
            "cannot detach partitions concurrently when a default partition exists".into(),
        ));
    }
    check_is_partition(parent, table)?;
    let scope = StatementScope::current(tx)?;
    if let Some(other) =
        scope.catalog().children_including_detaching(parent.oid)?.iter().find(|row| row.inhdetachpending)
    {
        let (other, schema) = (scope.relation(other.inhrelid)?, schema_name(tx, parent)?);
        let message = format!(
            "partition \"{}\" already pending detach in partitioned table \"{schema}.{}\"",
            other.name, parent.name
        );
        return Err(prerequisite_error(message).hint(FINALIZE_HINT));
    }
    Ddl::new(scope.store(), &scope.search_path).update_by_oid(
        redoubt_catalog::index_oids::INHERITS_RELID,
        table.oid,
        |row: &mut PgInherits| {
            row.inhdetachpending = true;
        },
    )?;
    check_not_referenced(tx, table, LockMode::Share)
}

/// Adds a CHECK constraint equivalent to the partition's bound, because older snapshots still read the table as a
/// partition. None is added for a hash bound, since its condition would refer to the parent table.
fn keep_bound_as_check(tx: Transaction<'_>, table: &Relation) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let env = canonical_output_env(&scope);
    let facts =
        CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: &scope };
    let mut parts = Vec::new();
    for condition in facts.partition_conditions(table)? {
        match condition {
            Expr::And(conditions) => parts.extend(conditions),
            Expr::Call(call) if &*call.name == "satisfies_hash_partition" => parts.clear(),
            condition => parts.push(condition),
        }
    }
    if constraints_imply(&scope, table, &parts)? {
        return Ok(());
    }
    let context = DeparseContext {
        catalog: scope.catalog(),
        env: &env,
        search_path: &scope.search_path,
        pretty: false,
    };
    let expr = redoubt_sql::parse_expression(&deparse_expr(
        &Expr::And(parts),
        Some(&expression_table_info(table)),
        context,
    )?)?;
    let spec = CheckSpec {
        name: None,
        expr,
        no_inherit: false,
        attributes: Default::default(),
        pos: 0,
        inherited_count: 0,
    };
    add_check_constraints(tx, table.oid, &[spec], false)?;
    let after = StatementScope::current(tx)?.relation(table.oid)?;
    after
        .check_constraints()
        .filter(|row| table.check_constraints().all(|old| old.oid != row.oid))
        .try_for_each(|row| propagate_check_constraint(tx, row, false))
}

fn prerequisite_error(message: String) -> PgError {
    PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
