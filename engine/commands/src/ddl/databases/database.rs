//! CREATE and DROP DATABASE (PostgreSQL's src/backend/commands/dbcommands.c).
//!
//! A connecting session holds the database's lock (`RowExclusive`) until it is in the session registry. A command that
//! copies (`Share`) or drops (`AccessExclusive`) the database checks the registry while holding the lock. So no session
//! can connect between the check and the command.

use super::database_options::{DatabaseOptions, NewDatabaseOptions};
use super::tablespace;
use crate::ddl::roles::role::{permission_denied_error, role_oid, role_oid_by_name};
use redoubt_catalog::ddl::{Ddl, NewDatabase, class};
use redoubt_catalog::rows::PgDatabase;
use redoubt_catalog::{copy_database, drop_database_storage, set_collation_version};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_functions::text_search::TextSearchVersion;
use redoubt_sql::tree::{DefElem, Ident, RoleSpec};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockTag, LockWait};
use std::sync::Arc;
use std::time::Duration;

/// How long a statement waits for other sessions to leave a database before it fails (PostgreSQL's
/// `CountOtherDBBackends`).
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The server's other sessions, which must leave a database before it is copied, renamed or dropped.
pub trait OtherSessions {
    /// Waits up to `timeout` until no other session is connected to the database. Returns the number that remain.
    fn wait_for_disconnect(&self, database: Oid, timeout: Duration) -> PgResult<usize>;
    /// Terminates all sessions connected to the database, provided that the current user may terminate each of them.
    fn terminate(&self, database: Oid) -> PgResult<()>;
}

/// Returns the lock tag for a database.
pub fn database_lock_tag(database: Oid) -> LockTag {
    LockTag::Object { database: 0, class: class::DATABASE, object: database, sub: 0 }
}

pub(crate) fn undefined_database_error(name: &str) -> PgError {
    PgError::new(code::UNDEFINED_DATABASE, format!("database \"{name}\" does not exist"))
}

/// Implements CREATE DATABASE.
pub fn create_database(
    tx: Transaction<'_>,
    others: &dyn OtherSessions,
    name: &Ident,
    options: &[DefElem],
) -> PgResult<()> {
    tx.check_outside_block("CREATE DATABASE")?;
    let options = NewDatabaseOptions::read(options)?;
    tx.ensure_transaction()?;
    let (owner, template) = {
        let scope = StatementScope::current(tx)?;
        let owner = match &options.owner {
            Some(owner) => role_oid_by_name(&scope, owner)?,
            None => tx.session_info.user_oid(),
        };
        if !may_create_databases(&scope)? {
            return Err(permission_denied_error("permission denied to create database".into()));
        }
        crate::ddl::objects::move_object::check_can_set_role(&scope, owner)?;
        (owner, lock_template(tx, options.template.as_deref().unwrap_or("template1"))?)
    };
    if StatementScope::current(tx)?.catalog().database_by_name(name.as_str())?.is_some() {
        let message = format!("database \"{}\" already exists", name.name);
        return Err(PgError::new(code::DUPLICATE_DATABASE, message));
    }
    ensure_no_other_sessions(tx, others, template.oid, || {
        format!("source database \"{}\" is being accessed by other users", template.datname)
    })?;
    // The template's sessions have left, but their last commits may not be durable, and so not visible, yet.
    tx.session_info.backend.depend_on_commit(tx.session_info.shared.engine.txns().last_commit_lsn());
    let scope = StatementScope::current(tx)?;
    let is_empty = !redoubt_catalog::depends_on_sort_order(scope.store(), template.oid)?;
    let locale = options.resolve_locale(&scope, &template, is_empty)?;
    let version = options.built_in_collation_version(&scope, &locale, &template)?.filter(|_| is_empty);
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let oid = ddl.create_database(&NewDatabase {
        name: name.as_str().into(),
        owner,
        template: template.oid,
        connection_limit: options.common_options.connection_limit.unwrap_or(-1),
        is_template: options.common_options.is_template.unwrap_or(false),
        allow_connections: options.common_options.allow_connections.unwrap_or(true),
    })?;
    ddl.change_database(oid, |row| {
        (row.datcollate, row.datctype) = (locale.datcollate, locale.datctype);
        (row.datlocprovider, row.datlocale) = (locale.datlocprovider, locale.datlocale);
        row.datcollversion = locale.datcollversion;
    })?;
    let named = options.tablespace.as_deref().map(|name| Ident { name: name.into(), pos: 0 });
    let place = named.map_or(Ok(template.dattablespace), |name| {
        tablespace::resolve_database_tablespace(&scope, &name, &template)
    })?;
    ddl.set_database_tablespace(oid, place)?;
    redoubt_buffer::run_blocking(|| copy_database(scope.store(), template.oid, oid))?;
    let text_search = TextSearchVersion::from_name(tx.settings.borrow().text(Parameter::TextSearchVersion));
    if let Some(chosen) = text_search.filter(|_| is_empty) {
        redoubt_catalog::set_text_search_version(scope.store(), oid, chosen)?;
    }
    version.map_or(Ok(()), |version| set_collation_version(scope.store(), oid, version))
}

/// Locks the template database so that no session can connect to it or drop it, and returns its row.
fn lock_template(tx: Transaction<'_>, name: &str) -> PgResult<Arc<PgDatabase>> {
    let missing = || {
        let message = format!("template database \"{name}\" does not exist");
        PgError::new(code::UNDEFINED_DATABASE, message)
    };
    let row = lock_database(tx, name, LockMode::Share)?.ok_or_else(missing)?;
    let scope = StatementScope::current(tx)?;
    let catalog = scope.catalog();
    if !row.datistemplate
        && !tx.session_info.is_superuser()
        && !catalog.has_privileges_of(tx.session_info.user_oid(), row.datdba)?
    {
        return Err(permission_denied_error(format!("permission denied to copy database \"{name}\"")));
    }
    Ok(row)
}

/// Finds a database by name and locks it. Repeats the lookup once the lock is held.
pub(crate) fn lock_database(
    tx: Transaction<'_>,
    name: &str,
    mode: LockMode,
) -> PgResult<Option<Arc<PgDatabase>>> {
    let mut locked = 0;
    loop {
        let scope = StatementScope::current(tx)?;
        let Some(row) = scope.catalog().database_by_name(name)? else { return Ok(None) };
        if row.oid == locked {
            return Ok(Some(row));
        }
        tx.txn().lock(database_lock_tag(row.oid), mode, LockWait::Block)?;
        locked = row.oid;
    }
}

/// Waits briefly until no other session is connected to a database. Fails with `message` if any remain.
pub(crate) fn ensure_no_other_sessions(
    tx: Transaction<'_>,
    others: &dyn OtherSessions,
    database: Oid,
    message: impl FnOnce() -> String,
) -> PgResult<()> {
    let left = redoubt_buffer::run_blocking(|| others.wait_for_disconnect(database, DISCONNECT_TIMEOUT))?;
    let prepared = tx.session_info.shared.engine.txns().prepared_transactions();
    let detail = match (left, prepared.iter().filter(|info| info.database == database).count()) {
        (0, 0) => return Ok(()),
        (0, 1) => "There is 1 prepared transaction using the database.".to_string(),
        (0, many) => format!("There are {many} prepared transactions using the database."),
        (1, _) => "There is 1 other session using the database.".to_string(),
        (many, _) => format!("There are {many} other sessions using the database."),
    };
    Err(PgError::new(code::OBJECT_IN_USE, message()).detail(detail))
}

/// Implements DROP DATABASE.
pub fn drop_database(
    tx: Transaction<'_>,
    others: &dyn OtherSessions,
    name: &Ident,
    if_exists: bool,
    force: bool,
) -> PgResult<()> {
    tx.check_outside_block("DROP DATABASE")?;
    tx.ensure_transaction()?;
    let Some(row) = lock_database(tx, name.as_str(), LockMode::AccessExclusive)? else {
        if !if_exists {
            return Err(undefined_database_error(name.as_str()));
        }
        let message = format!("database \"{}\" does not exist, skipping", name.name);
        tx.send_notice(code::SUCCESSFUL_COMPLETION, message);
        return Ok(());
    };
    {
        let scope = StatementScope::current(tx)?;
        check_database_owner(&scope, &row)?;
    }
    if row.datistemplate {
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, "cannot drop a template database"));
    }
    if row.oid == tx.session_info.database {
        return Err(PgError::new(code::OBJECT_IN_USE, "cannot drop the currently open database"));
    }
    if StatementScope::current(tx)?
        .catalog()
        .scan::<redoubt_catalog::rows::PgSubscription>()?
        .iter()
        .any(|other| other.subdbid == row.oid)
    {
        let message = format!("database \"{}\" is being used by logical replication subscription", name.name);
        return Err(PgError::new(code::OBJECT_IN_USE, message));
    }
    if force {
        others.terminate(row.oid)?;
    }
    ensure_no_other_sessions(tx, others, row.oid, || {
        format!("database \"{}\" is being accessed by other users", name.name)
    })?;
    tx.session_info.backend.depend_on_commit(tx.session_info.shared.engine.txns().last_commit_lsn());
    let scope = StatementScope::current(tx)?;
    let txns = scope.engine().txns();
    for slot in txns.replication_slots().iter().filter(|slot| slot.definition.database == row.oid) {
        txns.acquire_slot(&slot.definition.name, tx.session_info.backend.pid())?.remove()?;
    }
    Ddl::new(scope.store(), &scope.search_path).drop_database(row.oid)?;
    tx.session_info.shared.catalog.release_database_cache(row.oid);
    redoubt_buffer::run_blocking(|| drop_database_storage(scope.store(), row.oid))
}

/// Implements ALTER DATABASE with a list of options.
pub fn alter_database(tx: Transaction<'_>, name: &Ident, options: &[DefElem]) -> PgResult<()> {
    let options = DatabaseOptions::read(options)?;
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let row = scope.catalog().database_by_name(name.as_str())?;
    let row = row.ok_or_else(|| undefined_database_error(name.as_str()))?;
    check_database_owner(&scope, &row)?;
    if row.oid == tx.session_info.database && options.allow_connections == Some(false) {
        let message = "cannot disallow connections for current database";
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    }
    Ddl::new(scope.store(), &scope.search_path).change_database(row.oid, |row| {
        row.datistemplate = options.is_template.unwrap_or(row.datistemplate);
        row.datallowconn = options.allow_connections.unwrap_or(row.datallowconn);
        row.datconnlimit = options.connection_limit.unwrap_or(row.datconnlimit);
    })
}

/// Implements `ALTER DATABASE ... RENAME TO`.
pub fn rename_database(
    tx: Transaction<'_>,
    others: &dyn OtherSessions,
    name: &Ident,
    new_name: &Ident,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let row = lock_database(tx, name.as_str(), LockMode::AccessExclusive)?;
    let row = row.ok_or_else(|| undefined_database_error(name.as_str()))?;
    let scope = StatementScope::current(tx)?;
    check_database_owner(&scope, &row)?;
    if !may_create_databases(&scope)? {
        return Err(permission_denied_error("permission denied to rename database".into()));
    }
    if scope.catalog().database_by_name(new_name.as_str())?.is_some() {
        let message = format!("database \"{}\" already exists", new_name.name);
        return Err(PgError::new(code::DUPLICATE_DATABASE, message));
    }
    if row.oid == tx.session_info.database {
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "current database cannot be renamed"));
    }
    ensure_no_other_sessions(tx, others, row.oid, || {
        format!("database \"{}\" is being accessed by other users", name.name)
    })?;
    Ddl::new(scope.store(), &scope.search_path).rename_database(row.oid, new_name.as_str())
}

/// Implements `ALTER DATABASE ... SET TABLESPACE`. No pages are moved, but other sessions must not create relations at
/// the same time.
pub fn move_database(
    tx: Transaction<'_>,
    others: &dyn OtherSessions,
    name: &Ident,
    to: &Ident,
) -> PgResult<()> {
    tx.check_outside_block("ALTER DATABASE SET TABLESPACE")?;
    tx.ensure_transaction()?;
    let row = lock_database(tx, name.as_str(), LockMode::AccessExclusive)?;
    let row = row.ok_or_else(|| undefined_database_error(name.as_str()))?;
    check_database_owner(&StatementScope::current(tx)?, &row)?;
    if row.oid == tx.session_info.database {
        return Err(PgError::new(
            code::OBJECT_IN_USE,
            "cannot change the tablespace of the currently open database",
        ));
    }
    ensure_no_other_sessions(tx, others, row.oid, || {
        format!("database \"{}\" is being accessed by other users", name.name)
    })?;
    let scope = StatementScope::current(tx)?;
    Ddl::new(scope.store(), &scope.search_path)
        .set_database_tablespace(row.oid, tablespace::resolve_database_tablespace(&scope, to, &row)?)
}

/// Implements `ALTER DATABASE ... OWNER TO`.
pub fn alter_database_owner(tx: Transaction<'_>, name: &Ident, owner: &RoleSpec) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let owner = role_oid(&scope, owner)?;
    let row = scope.catalog().database_by_name(name.as_str())?;
    let row = row.ok_or_else(|| undefined_database_error(name.as_str()))?;
    if row.datdba == owner {
        return Ok(());
    }
    check_database_owner(&scope, &row)?;
    crate::ddl::objects::move_object::check_can_set_role(&scope, owner)?;
    if !may_create_databases(&scope)? {
        return Err(permission_denied_error("permission denied to change owner of database".into()));
    }
    Ddl::new(scope.store(), &scope.search_path).change_database_owner(row.oid, owner)
}

pub(crate) fn check_database_owner(scope: &StatementScope<'_>, row: &PgDatabase) -> PgResult<()> {
    if scope.session_info().is_superuser()
        || scope.catalog().has_privileges_of(scope.session_info().user_oid(), row.datdba)?
    {
        return Ok(());
    }
    Err(permission_denied_error(format!("must be owner of database {}", row.datname)))
}

/// Whether the current role is an RDS administrator or has CREATEDB.
fn may_create_databases(scope: &StatementScope<'_>) -> PgResult<bool> {
    let row = scope.catalog().role_by_oid(scope.session_info().user_oid())?;
    Ok(row.is_some_and(|row| row.rolcreatedb) || scope.tx.is_rds_administrator()?)
}
