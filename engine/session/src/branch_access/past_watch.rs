//! The parent's record of what a session in the past may read. It keeps the catalog lookups behind the privileges, as a
//! cached plan does, so it reads the catalogs again only after one of those objects has changed.

use super::past_login::PastLogin;
use crate::instance::Instance;
use crate::login::{
    check_allows_connections, check_connect_privilege, read_database_catalogs, read_shared_catalogs,
    with_catalog, with_database_catalog, with_own_transaction,
};
use redoubt_buffer::run_blocking;
use redoubt_catalog::CatalogDependencies;
use redoubt_catalog::rows::{PgAuthid, PgDatabase};
use redoubt_commands::ddl::database_lock_tag;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_statement::branches::InterruptCheck;
use redoubt_statement::past::check_may_read_past;
use redoubt_txn::{LockMode, LockWait};

/// Today's privileges of one session in the past, as its moment has last been told.
pub(super) enum PastWatch {
    /// The role logged in as a superuser, and its session has no limits.
    Superuser(Oid),
    Limited(Box<LimitedRole>),
}

pub(super) struct LimitedRole {
    login: PastLogin,
    /// The database whose catalogs have been read.
    source: Oid,
    dependencies: Option<CatalogDependencies>,
}

impl PastWatch {
    /// Checks that a role may connect to the past of a database. Returns the database that has the name today.
    pub(super) fn check_login(instance: &Instance, role: &PgAuthid, name: &str) -> PgResult<Option<Oid>> {
        if role.rolsuper {
            return Ok(None);
        }
        with_own_transaction(instance, |txn| {
            let named = with_catalog(instance, txn, |catalog| {
                check_may_read_past(catalog, role.oid)?;
                catalog.database_by_name(name)
            })?;
            let Some(row) = named else { return Ok(None) };
            check_allows_connections(&row)?;
            check_connect_privilege(instance, txn, &row, role.oid)?;
            Ok(Some(row.oid))
        })
    }

    /// Collects the privileges for a login. The moment must be open, so that it has no object which these lack.
    pub(super) fn start(
        instance: &Instance,
        role: &PgAuthid,
        database: Option<Oid>,
        check: InterruptCheck<'_>,
    ) -> PgResult<Self> {
        Ok(match role.rolsuper {
            true => Self::Superuser(role.oid),
            false => Self::Limited(LimitedRole::read(instance, role.oid, database, check)?.into()),
        })
    }

    pub(super) fn login(&self) -> Option<&PastLogin> {
        match self {
            Self::Superuser(_) => None,
            Self::Limited(role) => Some(&role.login),
        }
    }

    /// Returns the role's privileges if they have changed. Fails if the session may not go on.
    pub(super) fn refresh(
        &mut self,
        instance: &Instance,
        check: InterruptCheck<'_>,
    ) -> PgResult<Option<&PastLogin>> {
        match self {
            Self::Superuser(role) => {
                match read_shared_catalogs(instance, |catalog| catalog.is_superuser(*role))? {
                    true => Ok(None),
                    false => Err(denial("The role is no longer a superuser.")),
                }
            }
            Self::Limited(role) if role.is_current(instance)? => Ok(None),
            Self::Limited(role) => {
                let newer =
                    LimitedRole::read(instance, role.login.privileges.role(), role.login.database, check)?;
                let is_changed = newer.login != role.login;
                **role = newer;
                Ok(is_changed.then_some(&role.login))
            }
        }
    }
}

impl LimitedRole {
    fn read(
        instance: &Instance,
        role: Oid,
        database: Option<Oid>,
        check: InterruptCheck<'_>,
    ) -> PgResult<Self> {
        run_blocking(|| {
            with_own_transaction(instance, |txn| {
                loop {
                    let rows = with_catalog(instance, txn, |catalog| catalog.scan::<PgDatabase>())?;
                    let all = Vec::from_iter(rows.iter().map(|row| row.oid));
                    let database = database.filter(|oid| all.contains(oid));
                    // For a dropped database, any other one supplies the privileges on the system catalogs.
                    let source = database
                        .or(all.first().copied())
                        .ok_or_else(|| PgError::internal("the cluster has no database"))?;
                    txn.lock(database_lock_tag(source), LockMode::RowExclusive, LockWait::Block)?;
                    let read = with_database_catalog(instance, source, txn, |catalog| {
                        let row =
                            catalog.role_by_oid(role)?.ok_or_else(|| denial("The role has been dropped."))?;
                        check_may_read_past(catalog, role)?;
                        let exists = catalog.database_by_oid(source)?.is_some();
                        exists.then(|| PastLogin::read(catalog, &row, database, all, check)).transpose()
                    })?;
                    if let Some((login, dependencies)) = read {
                        return Ok(Self { login, source, dependencies });
                    }
                    check()?;
                }
            })
        })
    }

    /// This reads no page, so it needs no lock on the database.
    fn is_current(&self, instance: &Instance) -> PgResult<bool> {
        let Some(dependencies) = &self.dependencies else { return Ok(false) };
        read_database_catalogs(instance, self.source, |catalog| {
            Ok(catalog.are_dependencies_unchanged(dependencies))
        })
    }
}

fn denial(detail: &str) -> PgError {
    PgError::new(code::INSUFFICIENT_PRIVILEGE, "permission denied to read the past").detail(detail)
}
