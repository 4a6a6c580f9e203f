//! Looks up the connecting user and the database, before the session exists.

use crate::instance::{Instance, SessionRegistration};
use crate::login_settings::LoginRoleSettings;
use crate::session::{ConnectionSlot, SessionStart};
use redoubt_catalog::acl::{AclObjectKind, Privileges};
use redoubt_catalog::rows::{PgAuthid, PgDatabase, PgDbRoleSetting};
use redoubt_catalog::{CatalogView, PageStore, RdsRole, index_oids as index};
use redoubt_commands::ddl::database_lock_tag;
use redoubt_commands::scram::{KEY_BYTES, Verifier};
use redoubt_error::{PgError, PgResult, Severity, SqlState, code};
use redoubt_functions::{Datum, Oid, timestamp};
use redoubt_statement::privileges::may_set_superuser_parameter;
use redoubt_statement::settings::{Context, Parameter, SettingSource, Settings};
use redoubt_txn::{Backend, Isolation, LockMode, LockWait, Txn};
use std::sync::Arc;

/// The OID of `template1`, through which the shared catalogs are read before the session's own database is known.
const TEMPLATE1_OID: Oid = 1;
pub(crate) const BOOTSTRAP_SUPERUSER: Oid = 10;

pub(crate) type BindAccessKeysFn = Box<dyn Fn(&str, Oid) -> Result<(), String> + Send + Sync>;

/// The user and database information found at login.
pub(crate) struct LoginInfo {
    pub database: Oid,
    pub user: Oid,
    pub superuser: bool,
    pub may_replicate: bool,
    pub may_have_login_triggers: bool,
    /// The database's LC_COLLATE and LC_CTYPE, and its default collation.
    locale: (String, String, redoubt_functions::collation::Collation),
    /// The settings stored by ALTER DATABASE ... SET and ALTER ROLE ... SET, lowest precedence first.
    stored_settings: Vec<(SettingSource, Vec<Arc<str>>)>,
}

impl LoginInfo {
    /// Whether the user may set a parameter that is reserved for superusers.
    pub(crate) fn may_set_superuser_parameter(
        &self,
        instance: &Instance,
        backend: &Arc<Backend>,
        name: &str,
    ) -> PgResult<bool> {
        if self.superuser {
            return Ok(true);
        }
        let txn = instance.shared.engine.txns().begin(backend, Isolation::ReadCommitted);
        with_catalog(instance, &txn, |catalog| may_set_superuser_parameter(catalog, self.user, name))
    }

    /// Applies the settings stored for the database and the role. A setting that is no longer valid is skipped with a
    /// warning.
    pub(crate) fn apply_stored_settings(
        &self,
        settings: &mut Settings,
        roles: &mut LoginRoleSettings,
    ) -> Vec<PgError> {
        settings.set_locale(&self.locale.0, &self.locale.1, self.locale.2);
        let mut warnings = Vec::new();
        for (source, assignments) in &self.stored_settings {
            for assignment in assignments {
                let Some((name, value)) = assignment.split_once('=') else { continue };
                // An earlier release may have stored a server-wide parameter as a custom one.
                let is_the_servers = Parameter::by_name(name).is_some_and(|known| {
                    matches!(known.definition().context, Context::Postmaster | Context::Sighup)
                        && !known.is_server_config_only()
                });
                if !is_the_servers
                    && !roles.store_if_role_setting(name, value, *source)
                    && let Err(error) = settings.set_base_value(name, value, *source)
                {
                    warnings.push(PgError::report(
                        Severity::Warning,
                        error.code(),
                        error.message().to_string(),
                    ));
                }
            }
        }
        warnings
    }
}

fn fatal_error(code: SqlState, message: String) -> PgError {
    PgError::report(Severity::Fatal, code, message)
}

/// Looks up the user and the database in the shared catalogs, and records them in the session's activity row.
pub(crate) fn look_up_login(
    instance: &Instance,
    backend: &Arc<Backend>,
    registration: &SessionRegistration,
    user: &str,
    database: &str,
    start: &SessionStart,
) -> PgResult<LoginInfo> {
    let (is_admitted, past_login) = (start.bypasses_login_checks, start.past_login.as_ref());
    let txn = instance.shared.engine.txns().begin(backend, Isolation::ReadCommitted);
    let role = with_catalog(instance, &txn, |catalog| match past_login {
        Some(login) => login.role_row(catalog),
        None => role_for_login(catalog, user, is_admitted),
    })?;
    let no_database = || {
        fatal_error(code::UNDEFINED_DATABASE, format!("database \"{database}\" does not exist"))
            .routine("InitPostgres")
    };
    let look = || with_catalog(instance, &txn, |catalog| catalog.database_by_name(database));
    let seen = look()?.ok_or_else(no_database)?;
    // A statement that copies or drops the database holds this lock. If the database still exists once the lock is
    // acquired, it cannot disappear.
    txn.lock(database_lock_tag(seen.oid), LockMode::RowExclusive, LockWait::Block)?;
    let row = look()?
        .filter(|row| row.oid == seen.oid)
        .ok_or_else(|| no_database().detail("It seems to have just been dropped or renamed."))?;
    {
        let mut activity = registration.activity.lock();
        (activity.database, activity.user) = (row.oid, role.oid);
    }
    if !is_admitted {
        check_allows_connections(&row)?;
    }
    if !role.rolsuper {
        if start.slot == ConnectionSlot::Ordinary {
            check_reserved_connections(instance, &txn, role.oid)?;
        }
        if past_login.is_none() {
            check_connect_privilege(instance, &txn, &row, role.oid)?;
        }
        if start.slot != ConnectionSlot::Moved {
            check_limits(instance, &row, role.oid, user, role.rolconnlimit)?;
        }
    }
    // `pg_db_role_setting` has no cache, so a change of it may have been committed asynchronously.
    let last_commit = instance.last_asynchronous_commit_lsn();
    if last_commit > instance.durable_lsn() {
        backend.depend_on_commit(last_commit);
    }
    let stored_settings = match past_login {
        Some(login) => login.stored_settings(),
        None if start.ignores_stored_settings => Vec::new(),
        None => with_catalog(instance, &txn, |catalog| read_stored_settings(catalog, row.oid, role.oid))?,
    };
    let locale = (row.datcollate.to_string(), row.datctype.to_string(), row.collation()?);
    Ok(LoginInfo {
        database: row.oid,
        user: role.oid,
        superuser: role.rolsuper,
        may_replicate: past_login.is_none()
            && with_catalog(instance, &txn, |catalog| catalog.may_replicate(role.oid))?,
        may_have_login_triggers: row.dathasloginevt,
        locale,
        stored_settings,
    })
}

/// Looks up the role that logs in. It needs the LOGIN attribute, unless `is_admitted`.
pub(crate) fn role_for_login(
    catalog: CatalogView<'_>,
    user: &str,
    is_admitted: bool,
) -> PgResult<Arc<PgAuthid>> {
    let refusal = |reason: &str| {
        fatal_error(code::INVALID_AUTHORIZATION_SPECIFICATION, format!("role \"{user}\" {reason}"))
    };
    let role = catalog.role_by_name(user)?.ok_or_else(|| refusal("does not exist"))?;
    if role.rolcanlogin || is_admitted { Ok(role) } else { Err(refusal("is not permitted to log in")) }
}

/// Rejects ordinary users when only reserved connection slots remain.
fn check_reserved_connections(instance: &Instance, txn: &Txn, role: Oid) -> PgResult<()> {
    const ROLE_PG_USE_RESERVED_CONNECTIONS: Oid = 4550;
    let Some(free) = instance.free_connection_count(txn.backend().pid()) else { return Ok(()) };
    let [for_superusers, for_members] = instance.settings().reserved_connection_counts();
    if !Parameter::ReservedConnections.exists() {
        let message = "remaining connection slots are reserved for non-replication superuser connections";
        return if free < for_superusers {
            Err(fatal_error(code::TOO_MANY_CONNECTIONS, message.into()))
        } else {
            Ok(())
        };
    }
    let needed = if free < for_superusers {
        "the SUPERUSER attribute"
    } else if free < for_superusers + for_members
        && !with_catalog(instance, txn, |catalog| {
            catalog.has_privileges_of(role, ROLE_PG_USE_RESERVED_CONNECTIONS)
        })?
    {
        "privileges of the \"pg_use_reserved_connections\" role"
    } else {
        return Ok(());
    };
    Err(fatal_error(
        code::TOO_MANY_CONNECTIONS,
        format!("remaining connection slots are reserved for roles with {needed}"),
    ))
}

pub(crate) fn check_allows_connections(row: &PgDatabase) -> PgResult<()> {
    if row.datallowconn {
        return Ok(());
    }
    let message = format!("database \"{}\" is not currently accepting connections", row.datname);
    Err(fatal_error(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
}

pub(crate) fn check_connect_privilege(
    instance: &Instance,
    txn: &Txn,
    row: &PgDatabase,
    role: Oid,
) -> PgResult<()> {
    let name = &row.datname;
    let held = with_catalog(instance, txn, |catalog| {
        catalog.privileges_on_object(role, AclObjectKind::Database, row.datdba, row.datacl.as_ref())
    })?;
    if !held.contains(Privileges::CONNECT) {
        let message = format!("permission denied for database \"{name}\"");
        return Err(fatal_error(code::INSUFFICIENT_PRIVILEGE, message)
            .detail("User does not have CONNECT privilege."));
    }
    Ok(())
}

/// Checks the connection limits of the database and the role.
fn check_limits(
    instance: &Instance,
    row: &PgDatabase,
    role: Oid,
    user: &str,
    role_limit: i32,
) -> PgResult<()> {
    let name = &row.datname;
    let (there, own) = instance.count_sessions(row.oid, role);
    let over = |limit: i32, count: usize| usize::try_from(limit).is_ok_and(|limit| count > limit);
    if over(row.datconnlimit, there) {
        let message = format!("too many connections for database \"{name}\"");
        return Err(fatal_error(code::TOO_MANY_CONNECTIONS, message));
    }
    if over(role_limit, own) {
        let message = format!("too many connections for role \"{user}\"");
        return Err(fatal_error(code::TOO_MANY_CONNECTIONS, message));
    }
    Ok(())
}

/// Returns the stored settings for all roles and databases, for the database, for the role, and for the role in the
/// database, in that order.
pub(crate) fn read_stored_settings(
    catalog: CatalogView<'_>,
    database: Oid,
    role: Oid,
) -> PgResult<Vec<(SettingSource, Vec<Arc<str>>)>> {
    let places = [
        (0, 0, SettingSource::Global),
        (database, 0, SettingSource::Database),
        (0, role, SettingSource::User),
        (database, role, SettingSource::DatabaseUser),
    ];
    let mut kept = Vec::new();
    for (database, role, source) in places {
        let key = [Datum::Oid(database), Datum::Oid(role)];
        let rows: Vec<PgDbRoleSetting> = catalog.probe(index::DB_ROLE_SETTING, &key)?;
        kept.extend(rows.into_iter().filter_map(|row| row.setconfig).map(|config| (source, config)));
    }
    Ok(kept)
}

/// Reads the shared catalogs under a new snapshot.
pub(crate) fn with_catalog<R>(
    instance: &Instance,
    txn: &Txn,
    read: impl FnOnce(CatalogView<'_>) -> PgResult<R>,
) -> PgResult<R> {
    with_database_catalog(instance, TEMPLATE1_OID, txn, read)
}

pub(crate) fn with_database_catalog<R>(
    instance: &Instance,
    database: Oid,
    txn: &Txn,
    read: impl FnOnce(CatalogView<'_>) -> PgResult<R>,
) -> PgResult<R> {
    let snapshot = txn.statement_snapshot()?;
    let session = instance.shared.catalog.new_session(database);
    let store = PageStore::new(&instance.shared.engine, &instance.shared.catalog, &session, txn, &snapshot);
    read(session.view_over_store(&store, snapshot.lsn()))
}

/// The stored credentials against which a client's login is checked.
pub struct LoginSecret {
    /// The SCRAM verifier that the client's proof is checked against.
    pub verifier: Verifier,
    /// If set, authentication must fail, for this reason. The reason is only logged, and must not be revealed to the
    /// client.
    pub failure_reason: Option<String>,
    /// The hexadecimal digits of the password's hash, if it is stored as MD5 and has not expired.
    pub md5: Option<String>,
    /// The role, if it exists.
    pub role: Option<Oid>,
    /// Whether the role's VALID UNTIL time has passed.
    pub has_expired: bool,
    /// Whether the role is the one that the cluster was created with, and has no password.
    pub is_initial_superuser_without_password: bool,
}

impl Instance {
    /// Returns a user's stored credentials. If the user does not exist or has no valid password, returns a mock
    /// verifier that no proof matches. The mock is the same on every attempt, so that a client cannot tell it from a
    /// real verifier.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    pub fn login_secret(&self, user: &str) -> PgResult<LoginSecret> {
        let role = read_shared_catalogs(self, |catalog| catalog.role_by_name(user))?;
        let until_us = role.as_ref().and_then(|role| role.rolvaliduntil);
        let has_expired = until_us.is_some_and(|until_us| until_us < timestamp::now_us());
        let stored = role.as_ref().and_then(|role| role.rolpassword.as_deref());
        let verifier = stored.and_then(Verifier::parse);
        let failure_reason = match (&role, stored, &verifier) {
            (None, ..) => Some(format!("Role \"{user}\" does not exist.")),
            (_, None, _) => Some(format!("User \"{user}\" has no password assigned.")),
            _ if has_expired => Some(format!("User \"{user}\" has an expired password.")),
            (.., None) => Some(format!("User \"{user}\" does not have a valid SCRAM secret.")),
            _ => None,
        };
        Ok(LoginSecret {
            verifier: verifier.unwrap_or_else(|| self.mock_verifier(user)),
            failure_reason,
            md5: stored
                .and_then(|stored| stored.strip_prefix("md5"))
                .filter(|_| !has_expired)
                .map(str::to_owned),
            role: role.as_ref().map(|role| role.oid),
            has_expired,
            is_initial_superuser_without_password: stored.is_none()
                && role.as_ref().is_some_and(|role| role.oid == BOOTSTRAP_SUPERUSER),
        })
    }

    /// Whether a user is the given role or a member of it, for `pg_hba.conf`. Being a superuser does not count.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    pub fn is_member_of(&self, user: &str, role: &str) -> PgResult<bool> {
        read_shared_catalogs(self, |catalog| {
            match (catalog.role_by_name(user)?, catalog.role_by_name(role)?) {
                (Some(user), Some(role)) => {
                    Ok(catalog.role_and_memberships(user.oid, false)?.contains(&role.oid))
                }
                _ => Ok(false),
            }
        })
    }

    /// Whether membership in `rds_iam` requires a user to present a token instead of a password. Superusers are exempt,
    /// because other roles can grant that membership.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    pub fn needs_token(&self, user: &str) -> PgResult<bool> {
        read_shared_catalogs(self, |catalog| {
            match (catalog.role_by_name(user)?, catalog.rds_role(RdsRole::Iam)?) {
                (Some(user), Some(iam)) if !user.rolsuper => catalog.may_act_as_role(user.oid, iam),
                _ => Ok(false),
            }
        })
    }

    /// Sets the callback that limits the access keys for a role name to one role. It is called before that role gives
    /// up the name.
    pub fn set_access_key_binder(
        &self,
        bind: impl Fn(&str, Oid) -> Result<(), String> + Send + Sync + 'static,
    ) {
        self.bind_access_keys_fn.get_or_init(|| Box::new(bind));
    }

    pub(crate) fn bind_access_keys(&self, name: &str, role: Oid) -> PgResult<()> {
        let Some(bind) = self.bind_access_keys_fn.get() else { return Ok(()) };
        bind(name, role).map_err(|reason| {
            PgError::new(
                code::IO_ERROR,
                format!("could not end the access keys of role \"{name}\": {reason}"),
            )
            .hint("To lock the role out meanwhile, use ALTER ROLE ... NOLOGIN.")
        })
    }

    fn mock_verifier(&self, user: &str) -> Verifier {
        let salt = redoubt_commands::scram::hmac(&self.mock_scram_key, &[user.as_bytes()])
            [..redoubt_commands::scram::SALT_BYTES]
            .to_vec();
        let (stored_key, server_key) = ([0; KEY_BYTES], [0; KEY_BYTES]);
        Verifier {
            iterations: self.settings().int(Parameter::ScramIterations) as u32,
            salt,
            stored_key,
            server_key,
        }
    }
}

/// Returns a database's name from the shared catalogs, or `None` if it does not exist or does not allow connections.
pub(crate) fn database_name(instance: &Instance, database: Oid) -> PgResult<Option<Arc<str>>> {
    let row = read_shared_catalogs(instance, |catalog| catalog.database_by_oid(database))?;
    Ok(row.filter(|row| row.datallowconn).map(|row| row.datname.clone()))
}

/// Reads the shared catalogs without a session.
pub(crate) fn read_shared_catalogs<T>(
    instance: &Instance,
    read: impl FnOnce(CatalogView<'_>) -> PgResult<T>,
) -> PgResult<T> {
    read_database_catalogs(instance, TEMPLATE1_OID, read)
}

/// Reads a database's catalogs without a session. The caller must prevent the database from being dropped.
pub(crate) fn read_database_catalogs<T>(
    instance: &Instance,
    database: Oid,
    read: impl FnOnce(CatalogView<'_>) -> PgResult<T>,
) -> PgResult<T> {
    with_own_transaction(instance, |txn| with_database_catalog(instance, database, txn, read))
}

/// Calls `read` in a transaction that belongs to no session.
pub(crate) fn with_own_transaction<T>(instance: &Instance, read: impl FnOnce(&Txn) -> T) -> T {
    let backend = instance.shared.engine.txns().connect(0);
    let result = read(&instance.shared.engine.txns().begin(&backend, Isolation::ReadCommitted));
    instance.shared.engine.txns().disconnect(&backend);
    result
}

/// Returns the name of a role, and the names of all databases that allow connections.
pub(crate) fn role_and_database_names(instance: &Instance, role: Oid) -> PgResult<(Arc<str>, Vec<Arc<str>>)> {
    read_shared_catalogs(instance, |catalog| {
        let role: Arc<str> = catalog.role_by_oid(role)?.map_or_else(|| "".into(), |row| row.rolname.clone());
        let rows = catalog.scan::<PgDatabase>()?;
        Ok((role, rows.into_iter().filter(|row| row.datallowconn).map(|row| row.datname).collect()))
    })
}
