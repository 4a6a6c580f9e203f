//! What a subscription asks its publisher.

use crate::ddl::recreate::name_of;
use crate::remote::{ConnectionInfo, Remote};
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::rows::{PgSubscription, PgSubscriptionRel};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::quote_literal;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A replication connection to the publisher.
pub fn connect(tx: Transaction<'_>, row: &PgSubscription) -> PgResult<Remote> {
    // The owner may have stopped being one.
    super::check_superuser(tx, "connect to a publisher")?;
    if row.subtwophasestate != 'd' {
        return Err(PgError::unsupported("a subscription with two_phase"));
    }
    let parameters = [("replication", "database"), ("application_name", &*row.subname)];
    Remote::connect(tx, &ConnectionInfo::parse(&row.subconninfo)?, &parameters).map_err(|error| {
        match error.code() {
            code::CONNECTION_FAILURE => {
                PgError::new(error.code(), format!("could not connect to the publisher: {}", error.message()))
            }
            _ => error,
        }
    })
}

/// The names of its publications, for IN.
pub fn name_list(row: &PgSubscription) -> String {
    row.subpublications.iter().map(|name| quote_literal(name)).collect::<Vec<_>>().join(", ")
}

/// The table that takes the rows of the publisher's table of this name, locked.
pub fn local_table(tx: Transaction<'_>, schema: &str, name: &str, mode: LockMode) -> PgResult<Arc<Relation>> {
    let table = crate::ddl::lookup::lock_existing(tx, &name_of(schema, name), mode)?;
    if matches!(table.kind, 'r' | 'p') {
        return crate::ddl::lookup::check_not_system(&table).map(|()| table);
    }
    Err(PgError::new(
        code::WRONG_OBJECT_TYPE,
        format!("cannot use relation \"{schema}.{name}\" as logical replication target"),
    ))
}

/// Makes the subscription's tables those that are published now.
pub(super) fn take_tables(
    scope: &StatementScope<'_>,
    remote: &mut Remote,
    row: &PgSubscription,
    copies: bool,
) -> PgResult<()> {
    let existing = remote.query("SELECT pubname FROM pg_publication")?.texts::<1>()?;
    for name in row.subpublications.iter().filter(|name| existing.iter().all(|[other]| **other != ***name)) {
        scope
            .tx
            .warn(code::UNDEFINED_OBJECT, format!("publication \"{name}\" does not exist on the publisher"));
    }
    let sql = format!(
        "SELECT DISTINCT schemaname, tablename FROM pg_publication_tables WHERE pubname IN ({})",
        name_list(row)
    );
    let (ddl, mut new) = (Ddl::new(scope.store(), &scope.path), BTreeSet::new());
    for [schema, name] in remote.query(&sql)?.texts()? {
        new.insert(local_table(scope.tx, &schema, &name, LockMode::AccessShare)?.oid);
    }
    for gone in super::tables_of(scope, row.oid)?.iter().filter(|known| !new.remove(&known.srrelid)) {
        super::remove_table(&ddl, gone)?;
    }
    let srsubstate = if copies { 'i' } else { 'r' };
    new.into_iter().try_for_each(|srrelid| {
        ddl.insert(&PgSubscriptionRel { srsubid: row.oid, srrelid, srsubstate, srsublsn: None }).map(drop)
    })
}
