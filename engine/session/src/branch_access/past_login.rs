//! The login to a moment of a role that is not a superuser. Sessions of all roles share the moment, and nobody can
//! change its catalogs. So the session carries today's privileges with it, and those of the moment count for nothing.

use crate::CancelSecret;
use crate::instance::Instance;
use crate::login::{read_shared_catalogs, read_stored_settings};
use crate::session::Session;
use parking_lot::Mutex;
use redoubt_catalog::rows::{PgAuthid, PgDatabase};
use redoubt_catalog::{CatalogDependencies, CatalogView, PastPrivileges, SessionPastPrivileges};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_statement::branches::InterruptCheck;
use redoubt_statement::settings::SettingSource;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Weak};

/// A session's process ID and secret.
pub(super) type CancelKey = (i32, CancelSecret);

/// This moment's sessions that have today's privileges, each with its database.
static SESSIONS: Mutex<Vec<(CancelKey, Oid, Weak<SessionPastPrivileges>)>> = Mutex::new(Vec::new());

/// What the parent knows today of a role and of the database that it names.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PastLogin {
    pub(crate) privileges: PastPrivileges,
    /// The database that has the requested name today.
    pub(super) database: Option<Oid>,
    all_databases: Vec<Oid>,
    /// The settings of the role and the database. Those of the moment could switch off auditing, for example.
    stored_settings: Vec<(SettingSource, Vec<String>)>,
}

impl PastLogin {
    /// On the parent, describes a role in the database that `catalog` belongs to. `database` is that database, or `None`
    /// if the session's has been dropped.
    pub(super) fn read(
        catalog: CatalogView<'_>,
        role: &PgAuthid,
        database: Option<Oid>,
        all_databases: Vec<Oid>,
        check: InterruptCheck<'_>,
    ) -> PgResult<(Self, Option<CatalogDependencies>)> {
        let stored = read_stored_settings(catalog, database.unwrap_or(0), role.oid)?;
        let texts = |list: Vec<Arc<str>>| list.iter().map(|one| one.to_string()).collect();
        let stored_settings = stored.into_iter().map(|(source, list)| (source, texts(list))).collect();
        let recording = catalog.start_recording_at_snapshot();
        let privileges = catalog.collect_past_privileges(role, check)?;
        Ok((Self { privileges, database, all_databases, stored_settings }, recording.finish()))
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
        self.move_to_database(&row).map(|()| row)
    }

    /// Turns the privileges into those in one of the moment's databases, which may have been dropped.
    fn move_to_database(&mut self, row: &PgDatabase) -> PgResult<()> {
        if self.database == Some(row.oid) {
            return Ok(());
        }
        let name = &row.datname;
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
        Ok(())
    }
}

impl Session {
    /// Lets [`update_past_privileges`] find this session, if it has today's privileges.
    pub(super) fn accept_privilege_updates(&self, key: CancelKey) {
        if let Some(privileges) = self.catalog.past_privileges_handle() {
            let mut sessions = SESSIONS.lock();
            sessions.retain(|(.., privileges)| privileges.strong_count() > 0);
            sessions.push((key, self.info.database, Arc::downgrade(privileges)));
        }
    }
}

/// On the moment, gives a session the privileges of [`super::ForwardedSession::check_privileges`]. A session that has
/// ended needs none.
///
/// # Errors
/// `42501` if the role may no longer be in its database.
pub fn update_past_privileges(instance: &Instance, update: &[u8]) -> PgResult<()> {
    let (key, mut login): (CancelKey, PastLogin) = serde_json::from_slice(update)
        .map_err(|_| PgError::new(code::PROTOCOL_VIOLATION, "invalid description of privileges"))?;
    let found = (SESSIONS.lock().iter().filter(|(own, ..)| *own == key))
        .find_map(|(_, database, privileges)| Some((*database, privileges.upgrade()?)));
    let Some((database, privileges)) = found else { return Ok(()) };
    let row = read_shared_catalogs(instance, |catalog| catalog.database_by_oid(database))?;
    login.move_to_database(&*row.ok_or_else(|| PgError::internal("a moment has lost a database"))?)?;
    privileges.replace(login.privileges);
    Ok(())
}

fn missing_database(name: &str) -> PgError {
    PgError::new(code::UNDEFINED_DATABASE, format!("database \"{name}\" did not exist at that moment"))
}
