//! LOCK TABLE (PostgreSQL's src/backend/commands/lockcmds.c).

use redoubt_analyze::{AnalyzeContext, Params, analyze_to_resolve_names, visit};
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{self as ast, RelationName};
use redoubt_statement::block::BlockState;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait};
use redoubt_version::Behavior;
use std::sync::Arc;

/// The lock mode and wait policy of a LOCK TABLE.
#[derive(Clone, Copy)]
struct TableLockRequest {
    mode: LockMode,
    wait: LockWait,
}

/// Implements LOCK TABLE. Locking a view also locks all relations that it reads.
///
/// # Errors
/// `25P01` outside a transaction block, `42809` for a relation that is not a table or view, `42501` if permission is
/// denied, `55P03` if NOWAIT fails.
pub fn lock_named_tables(
    tx: Transaction<'_>,
    relations: &[RelationName],
    mode: ast::LockMode,
    nowait: bool,
) -> PgResult<()> {
    if tx.block.state() == BlockState::Idle && tx.state.modes.call_depth.get() == 0 {
        let message = "LOCK TABLE can only be used in transaction blocks";
        return Err(PgError::new(code::NO_ACTIVE_SQL_TRANSACTION, message));
    }
    tx.ensure_transaction()?;
    let wait = if nowait { LockWait::NoWait } else { LockWait::Block };
    let request = TableLockRequest { mode: convert_lock_mode(mode), wait };
    for relation in relations {
        lock_named_table(tx, relation, request)?;
    }
    Ok(())
}

fn lock_named_table(tx: Transaction<'_>, name: &RelationName, request: TableLockRequest) -> PgResult<()> {
    loop {
        let scope = StatementScope::with_latest_snapshot(tx)?;
        let (seen, found) = (scope.catalog_lsn(), scope.require_relation_by_name(&name.name)?);
        if !matches!(found.kind, RelKind::Table | RelKind::PartitionedTable | RelKind::View) {
            let message = format!("cannot lock relation \"{}\"", found.name);
            let detail = found.kind.unsupported_detail();
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(detail));
        }
        check_and_lock(&scope, &found, tx.session_info.user_oid(), request)?;
        // The name may refer to a different table after the lock wait. If the catalogs changed, start over.
        if seen != scope.catalog_lsn() {
            continue;
        }
        match found.kind {
            RelKind::View => lock_view_relations(&scope, &found, request)?,
            _ if name.inherit => lock_descendant_tables(&scope, &found, request)?,
            _ => {}
        }
        // The table's descendants or the view's base tables may have changed too.
        if seen == scope.catalog_lsn() {
            return Ok(());
        }
    }
}

/// Locks a table's descendants. The privilege on the parent is sufficient.
fn lock_descendant_tables(
    scope: &StatementScope<'_>,
    table: &Relation,
    request: TableLockRequest,
) -> PgResult<()> {
    for (oid, _) in &scope.catalog().all_inheritors(table.oid)?[1..] {
        if let Some(child) = scope.catalog().relation_by_oid(*oid)? {
            lock_table(scope.tx, &child, request)?;
        }
    }
    Ok(())
}

/// Recursively locks the relations that a view reads. For each relation, privileges are checked for the role that the
/// view uses to access it.
fn lock_view_relations(
    scope: &StatementScope<'_>,
    view: &Relation,
    request: TableLockRequest,
) -> PgResult<()> {
    let lost = || PgError::internal(format!("view \"{}\" cannot be read", view.name));
    let schema = scope.catalog().namespace_by_oid(view.namespace)?.ok_or_else(lost)?;
    let text =
        format!("SELECT 1 FROM {}.{}", quote_identifier(&schema.nspname), quote_identifier(&view.name));
    let select = redoubt_sql::parse(&text)?.pop().and_then(|statement| statement.kind.as_dml());
    let env = scope.env();
    let context = AnalyzeContext {
        catalog: scope.catalog(),
        env: &env,
        search_path: &scope.search_path,
        params: Params::with_fixed_types(Vec::new()),
    };
    let mut query = analyze_to_resolve_names(&select.ok_or_else(lost)?, context)
        .map_err(redoubt_analyze::without_position)?;
    let mut read: Vec<(Oid, Oid, bool)> = Vec::new();
    visit::for_each_query(&mut query, 0, &mut |query, _| {
        let entries = query.rtable.iter().filter(|entry| entry.perms_relid != 0);
        read.extend(entries.map(|entry| (entry.perms_relid, entry.check_as_user, entry.only)));
    });
    for (relid, reads_as, only) in read {
        if relid == view.oid {
            continue;
        }
        let Some(relation) = scope.catalog().relation_by_oid(relid)? else { continue };
        if matches!(relation.kind, RelKind::Table | RelKind::PartitionedTable | RelKind::View) {
            let role = if reads_as == 0 { scope.session_info().user_oid() } else { reads_as };
            check_and_lock(scope, &relation, role, request)?;
            if !only {
                lock_descendant_tables(scope, &relation, request)?;
            }
        }
    }
    Ok(())
}

fn check_and_lock(
    scope: &StatementScope<'_>,
    relation: &Arc<Relation>,
    role: Oid,
    request: TableLockRequest,
) -> PgResult<()> {
    let catalog = scope.catalog();
    if !catalog.is_superuser(role)? {
        let held = catalog.privileges_on_relation(role, relation)?;
        if held.intersection(privileges_for_lock_mode(request.mode)).is_empty() {
            let word = if relation.kind == RelKind::View { "view" } else { "table" };
            let message = format!("permission denied for {word} {}", relation.name);
            return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
        }
    }
    lock_table(scope.tx, relation, request)
}

fn lock_table(tx: Transaction<'_>, relation: &Relation, request: TableLockRequest) -> PgResult<()> {
    if relation.persistence.is_temporary() {
        tx.txn().mark_used_temp_objects();
    }
    let database = if relation.class.relisshared { 0 } else { tx.session_info.database };
    let tag = LockTag::Relation { database, relation: relation.oid };
    if tx.txn().lock(tag, request.mode, request.wait)? == LockOutcome::NotAvailable {
        let message = format!("could not obtain lock on relation \"{}\"", relation.name);
        return Err(PgError::new(code::LOCK_NOT_AVAILABLE, message));
    }
    Ok(())
}

/// Returns the privileges that allow locking a table in this mode. Any one of them is enough.
fn privileges_for_lock_mode(mode: LockMode) -> Privileges {
    let changes = Privileges::UPDATE.union(Privileges::DELETE).union(Privileges::TRUNCATE);
    Privileges::MAINTAIN.union(match mode {
        // A privilege that allows a lock mode also allows the weaker ones.
        LockMode::AccessShare if Behavior::LockPrivilegesCoverWeakerModes.is_enabled() => {
            privileges_for_lock_mode(LockMode::RowExclusive).union(Privileges::SELECT)
        }
        LockMode::RowShare if Behavior::LockPrivilegesCoverWeakerModes.is_enabled() => {
            privileges_for_lock_mode(LockMode::RowExclusive)
        }
        LockMode::AccessShare => Privileges::SELECT,
        LockMode::RowExclusive => changes.union(Privileges::INSERT),
        _ => changes,
    })
}

fn convert_lock_mode(mode: ast::LockMode) -> LockMode {
    use ast::LockMode as M;
    match mode {
        M::AccessShare => LockMode::AccessShare,
        M::RowShare => LockMode::RowShare,
        M::RowExclusive => LockMode::RowExclusive,
        M::ShareUpdateExclusive => LockMode::ShareUpdateExclusive,
        M::Share => LockMode::Share,
        M::ShareRowExclusive => LockMode::ShareRowExclusive,
        M::Exclusive => LockMode::Exclusive,
        M::AccessExclusive => LockMode::AccessExclusive,
    }
}
