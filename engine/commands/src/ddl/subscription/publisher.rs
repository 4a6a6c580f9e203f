//! Connects to a subscription's publisher and queries it.

use super::privileges::{connection_info, needs_password, password_required_error};
use crate::ddl::columns::recreate::synthetic_name;
use crate::remote::RemoteConnection;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::rows::{PgSubscription, PgSubscriptionRel};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::collation::{self, CollatorVersion};
use redoubt_functions::quote_literal;
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::Behavior;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Opens a replication connection to the publisher.
pub fn connect(
    tx: Transaction<'_>,
    row: &PgSubscription,
    owner_is_superuser: bool,
) -> PgResult<RemoteConnection> {
    if !Behavior::UnprivilegedSubscriptions.is_enabled() {
        // The owner may no longer be an administrator.
        super::check_administrator(tx, "connect to a publisher")?;
    }
    // Even with outside access, a branch must not consume or drop the slots of its parent's subscriptions.
    BranchMode::forbid("connect to a publisher")?;
    if row.subtwophasestate != 'd' {
        return Err(PgError::unsupported("a subscription with two_phase"));
    }
    let info = connection_info(row, owner_is_superuser)?;
    if needs_password(row, owner_is_superuser)
        && info.get("sslcert").or(info.get("sslkey")).is_some()
        && tx
            .ensure_transaction()
            .and_then(|()| StatementScope::with_latest_snapshot(tx))?
            .catalog()
            .has_rds_superuser_role()?
    {
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, "sslcert and sslkey are superuser-only"));
    }
    let parameters = [("replication", "database"), ("application_name", &*row.subname)];
    let remote = RemoteConnection::connect(tx, &info, &parameters).map_err(|error| {
        if error.code() != code::CONNECTION_FAILURE {
            return error;
        }
        let who = Behavior::ConnectErrorNamesSubscription
            .select_if_enabled(format!("subscription \"{}\" ", row.subname), String::new());
        PgError::new(error.code(), format!("{who}could not connect to the publisher: {}", error.message()))
    })?;
    if needs_password(row, owner_is_superuser) && !remote.used_password {
        return Err(password_required_error()
            .detail("Non-superuser cannot connect if the server does not request a password."));
    }
    Ok(remote)
}

/// Opens a replication connection to the publisher from within a statement. See [`connect`].
pub(super) fn connect_to_publisher_in_statement(
    scope: &StatementScope<'_>,
    row: &PgSubscription,
) -> PgResult<RemoteConnection> {
    connect(scope.tx, row, scope.catalog().is_superuser(row.subowner)?)
}

/// Returns the subscription's publication names as a list of literals for an IN clause.
pub fn publication_names_sql(row: &PgSubscription) -> String {
    row.subpublications.iter().map(|name| quote_literal(name)).collect::<Vec<_>>().join(", ")
}

/// Finds and locks the local table that receives the rows of the publisher's table with this name.
pub fn lock_local_table(
    tx: Transaction<'_>,
    schema: &str,
    name: &str,
    mode: LockMode,
) -> PgResult<Arc<Relation>> {
    let table = crate::ddl::objects::lookup::lock_existing_relation(tx, &synthetic_name(schema, name), mode)?;
    if matches!(table.kind, RelKind::Table | RelKind::PartitionedTable) {
        return crate::ddl::objects::lookup::check_not_system(&table).map(|()| table);
    }
    Err(PgError::new(
        code::WRONG_OBJECT_TYPE,
        format!("cannot use relation \"{schema}.{name}\" as logical replication target"),
    ))
}

/// Updates the subscription's table list to match the tables that are currently published.
pub(super) fn refresh_tables(
    scope: &StatementScope<'_>,
    remote: &mut RemoteConnection,
    row: &PgSubscription,
    copies: bool,
) -> PgResult<()> {
    let existing = remote.query("SELECT pubname FROM pg_publication")?.into_text_rows::<1>()?;
    for name in row.subpublications.iter().filter(|name| existing.iter().all(|[other]| **other != ***name)) {
        scope
            .tx
            .warn(code::UNDEFINED_OBJECT, format!("publication \"{name}\" does not exist on the publisher"));
    }
    let sql = format!(
        "SELECT DISTINCT schemaname, tablename FROM pg_publication_tables WHERE pubname IN ({})",
        publication_names_sql(row)
    );
    let (ddl, mut new) = (Ddl::new(scope.store(), &scope.search_path), BTreeSet::new());
    for [schema, name] in remote.query(&sql)?.into_text_rows()? {
        new.insert(lock_local_table(scope.tx, &schema, &name, LockMode::AccessShare)?.oid);
    }
    for gone in super::subscription_tables(scope, row.oid)?.iter().filter(|known| !new.remove(&known.srrelid))
    {
        super::remove_table(&ddl, gone)?;
    }
    if redoubt_sql::replication::requests_local_changes_only(&row.suborigin)? {
        check_origin_option(scope.tx, remote, row, copies && !new.is_empty())?;
    }
    let srsubstate = if copies { 'i' } else { 'r' };
    new.into_iter().try_for_each(|srrelid| {
        ddl.insert(&PgSubscriptionRel { srsubid: row.oid, srrelid, srsubstate, srsublsn: None }).map(drop)
    })
}

/// Warns if the publisher uses a different collation version, because its rows may then violate constraints here.
pub(super) fn check_collation_version(
    scope: &StatementScope<'_>,
    remote: &mut RemoteConnection,
) -> PgResult<()> {
    let Some(own) = scope.catalog().collation(collation::DEFAULT_OID)?.collator else { return Ok(()) };
    let query =
        "SELECT to_jsonb(d) ->> 'datcollversion' FROM pg_database d WHERE datname = current_database()";
    let theirs = remote
        .query(query)?
        .into_text_rows::<1>()?
        .pop()
        .and_then(|[name]| CollatorVersion::from_remote_version(&name));
    if let Some(theirs) = theirs.filter(|theirs| !own.sorts_as(*theirs)).map(CollatorVersion::name) {
        let own = own.version.name();
        let message = format!("the publisher sorts text as {theirs}, and this database as {own}");
        scope.tx.notice(
            PgError::report(Severity::Warning, code::WARNING, message)
                .detail("Its rows may violate check constraints and partition bounds here.")
                .hint(format!(
                    "Create the subscriber's database with redoubt.collation_version set to {theirs}."
                )),
        );
    }
    Ok(())
}

/// Checks that the publisher supports `origin = none`, and warns if the initial copy, which cannot filter by origin,
/// may include replicated rows.
fn check_origin_option(
    tx: Transaction<'_>,
    remote: &mut RemoteConnection,
    row: &PgSubscription,
    copies: bool,
) -> PgResult<()> {
    if remote.major_version < 16 {
        return Err(PgError::unsupported("origin = none with a publisher before PostgreSQL 16"));
    }
    let subscribed = format!(
        "SELECT 1 FROM pg_publication_tables, pg_subscription_rel, pg_class c, pg_namespace n
         WHERE pubname IN ({}) AND c.oid = srrelid AND n.oid = relnamespace AND relname = tablename AND nspname = schemaname LIMIT 1",
        publication_names_sql(row)
    );
    if copies && !remote.query(&subscribed)?.rows.is_empty() {
        let message = format!(
            "subscription \"{}\" requested copy_data with origin = NONE but might copy data that had a different origin",
            row.subname
        );
        tx.warn(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    }
    Ok(())
}
