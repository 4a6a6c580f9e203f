//! Selects the role that applies changes to a subscribed table.

use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// Runs `change` as the table's owner, so that the table's triggers and defaults do not get the privileges of the
/// subscription's owner. `run_as_owner` disables this switch.
pub(super) fn with_apply_role<T>(
    tx: Transaction<'_>,
    table: &Relation,
    run_as_owner: bool,
    change: impl FnOnce() -> PgResult<T>,
) -> PgResult<T> {
    let user = tx.session_info.user_oid();
    let role = if run_as_owner { user } else { table.owner };
    if role == user && tx.session_info.is_superuser() {
        return change();
    }
    let scope = StatementScope::current(tx)?;
    if !scope.catalog().may_set_role(user, role)? {
        let message = format!(
            "role \"{}\" cannot SET ROLE to \"{}\"",
            tx.session_info.current_user(),
            tx.role_name(&scope, role)?
        );
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
    }
    if redoubt_analyze::policies_apply_to(&scope.catalog(), role, table)? {
        let message = format!(
            "user \"{}\" cannot replicate into relation with row-level security enabled: \"{}\"",
            tx.role_name(&scope, role)?,
            table.name
        );
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    drop(scope);
    if role == user { change() } else { tx.run_as_table_owner(table.oid, change) }
}

/// Rejects truncating tables as the subscription's owner if that would fire a trigger on one of them or on one of their
/// partitions.
pub(super) fn check_no_truncate_triggers(tx: Transaction<'_>, tables: &[Arc<Relation>]) -> PgResult<()> {
    /// The TRUNCATE bit of `pg_trigger.tgtype`.
    const TRIGGER_TYPE_TRUNCATE: i16 = 32;
    let mut open = Vec::from_iter(tables.iter().map(|table| table.oid));
    while let Some(oid) = open.pop() {
        tx.lock_relation(&StatementScope::current(tx)?, oid, LockMode::AccessExclusive)?;
        let scope = StatementScope::current(tx)?;
        let table = scope.relation(oid)?;
        if table
            .triggers
            .iter()
            .any(|row| row.tgtype & TRIGGER_TYPE_TRUNCATE != 0 && matches!(row.tgenabled, 'A' | 'R'))
        {
            return Err(PgError::unsupported(
                "replicating a TRUNCATE that fires triggers and has tables of several owners",
            )
            .hint("Set run_as_owner on the subscription."));
        }
        if table.kind == RelKind::PartitionedTable {
            open.extend(scope.catalog().direct_children(oid)?.iter().map(|row| row.inhrelid));
        }
    }
    Ok(())
}
