//! The login to a moment of a role that is not a superuser. Sessions of all roles share the moment, and nobody can
//! change its catalogs. So the session carries today's privileges with it, and those of the moment count for nothing.

use crate::instance::Instance;
use crate::login::{
    check_allows_connections, check_connect_privilege, read_shared_catalogs, read_stored_settings,
    with_catalog, with_database_catalog, with_own_transaction,
};
use redoubt_catalog::rows::{PgAuthid, PgDatabase};
use redoubt_catalog::{CatalogView, PastPrivileges};
use redoubt_commands::ddl::database_lock_tag;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_statement::branches::InterruptCheck;
use redoubt_statement::past::check_may_read_past;
use redoubt_statement::settings::SettingSource;
use redoubt_txn::{LockMode, LockWait};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What the parent knows today of a role and of the database that it names.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PastLogin {
    pub(crate) privileges: PastPrivileges,
    /// The database that has the requested name today.
    database: Option<Oid>,
    all_databases: Vec<Oid>,
    /// The settings of the role and the database. Those of the moment could switch off auditing, for example.
    stored_settings: Vec<(SettingSource, Vec<String>)>,
}

impl PastLogin {
    /// On the parent, checks that a role may connect to the past of a database, and collects its privileges there.
    pub(super) fn read(
        instance: &Instance,
        role: &PgAuthid,
        database_name: &str,
        check: InterruptCheck<'_>,
    ) -> PgResult<Self> {
        with_own_transaction(instance, |txn| {
            let databases = with_catalog(instance, txn, |catalog| {
                check_may_read_past(catalog, role.oid)?;
                catalog.scan::<PgDatabase>()
            })?;
            let named = databases.iter().find(|row| *row.datname == *database_name);
            if let Some(row) = named {
                check_allows_connections(row)?;
                check_connect_privilege(instance, txn, row, role.oid)?;
            }
            // For a dropped database, any other one supplies the privileges on the system catalogs.
            let source = named.or(databases.first()).ok_or_else(|| missing_database(database_name))?.oid;
            txn.lock(database_lock_tag(source), LockMode::RowExclusive, LockWait::Block)?;
            with_database_catalog(instance, source, txn, |catalog| {
                catalog.database_by_oid(source)?.ok_or_else(|| missing_database(database_name))?;
                let database = named.map(|row| row.oid);
                let stored = read_stored_settings(catalog, database.unwrap_or(0), role.oid)?;
                let texts = |list: Vec<Arc<str>>| list.iter().map(|one| one.to_string()).collect();
                Ok(Self {
                    privileges: catalog.collect_past_privileges(role, check)?,
                    database,
                    all_databases: databases.iter().map(|row| row.oid).collect(),
                    stored_settings: stored.into_iter().map(|(source, list)| (source, texts(list))).collect(),
                })
            })
        })
    }

    /// On the moment, returns the startup parameters that name the role and the database there.
    pub(super) fn identity_parameters(
        &mut self,
        instance: &Instance,
        database_name: &str,
    ) -> PgResult<[(String, String); 2]> {
        read_shared_catalogs(instance, |catalog| {
            let database = self.find_database(catalog, database_name)?.datname.to_string();
            Ok([("user".into(), self.role_row(catalog)?.rolname.to_string()), ("database".into(), database)])
        })
    }

    /// Returns the role as its session sees it in a moment's catalogs.
    pub(crate) fn role_row(&self, moment: CatalogView<'_>) -> PgResult<Arc<PgAuthid>> {
        Ok(self.privileges.role_row(moment.role_by_oid(self.privileges.role())?.as_deref()))
    }

    pub(crate) fn stored_settings(&self) -> Vec<(SettingSource, Vec<Arc<str>>)> {
        let shared = |list: &[String]| list.iter().map(|one| one.as_str().into()).collect();
        self.stored_settings.iter().map(|(source, list)| (*source, shared(list))).collect()
    }

    /// Finds the database that had a name at the moment, or else the one that has it today.
    fn find_database(&mut self, moment: CatalogView<'_>, name: &str) -> PgResult<Arc<PgDatabase>> {
        let Some(row) = moment.database_by_name(name)? else {
            let renamed = self.database.map(|oid| moment.database_by_oid(oid)).transpose()?;
            return renamed.flatten().ok_or_else(|| missing_database(name));
        };
        if self.database == Some(row.oid) {
            return Ok(row);
        }
        let denied =
            PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("permission denied for database \"{name}\""));
        if self.all_databases.contains(&row.oid) {
            return Err(denied.detail("The database has been renamed.").hint("Connect with today's name."));
        }
        if !self.privileges.move_to_dropped_database(row.datdba) {
            return Err(
                denied.detail("The database has been dropped. Only its owner at that moment may connect.")
            );
        }
        Ok(row)
    }
}

fn missing_database(name: &str) -> PgError {
    PgError::new(code::UNDEFINED_DATABASE, format!("database \"{name}\" did not exist at that moment"))
}
