//! Migrates databases from older formats to the current one.

use super::Instance;
use crate::login;
use crate::session::{Session, SessionStart};
use redoubt_catalog::rows::PgDatabase;
use redoubt_commands::ddl::upgrades::older_formats::{
    migrate_catalogs, outdated_indexes, rebuild_outdated_index,
};
use redoubt_error::PgResult;
use redoubt_statement::older_formats::Migration;
use redoubt_statement::temporary::SCHEMA_OWNER;
use std::sync::Arc;

/// Settings of the migration sessions. They override those of the server, the database and the role.
const MIGRATION_SESSION_SETTINGS: [(&str, &str); 9] = [
    ("default_transaction_read_only", "off"),
    ("default_transaction_isolation", "read committed"),
    ("array_nulls", "on"),
    ("xmloption", "content"),
    ("IntervalStyle", "postgres"),
    ("lc_monetary", "C"),
    ("statement_timeout", "0"),
    ("transaction_timeout", "0"),
    // Only a prepared transaction can hold a conflicting lock, and it cannot be finished before the server has started.
    ("lock_timeout", "1s"),
];

impl Instance {
    /// Runs the pending migrations. Must be called before any session writes. A migration that fails is logged and
    /// retried at the next start.
    ///
    /// # Errors
    /// Fails if a page cannot be read or written.
    pub fn migrate(self: &Arc<Self>) -> PgResult<()> {
        let mut pending =
            Migration::ALL.into_iter().filter(|migration| migration.is_pending(&self.shared.engine));
        pending.try_for_each(|migration| self.migrate_databases(migration))
    }

    /// Migrates the definitions in a copy of the catalogs, which lacks the tables' rows and the record of completed
    /// migrations.
    ///
    /// # Errors
    /// Fails if a page cannot be read or written.
    pub fn migrate_catalog_copy(self: &Arc<Self>) -> PgResult<()> {
        self.migrate_databases(Migration::RejectedDefinitions)
    }

    fn migrate_databases(self: &Arc<Self>, migration: Migration) -> PgResult<()> {
        let engine = &self.shared.engine;
        let (user, _) = login::role_and_database_names(self, SCHEMA_OWNER)?;
        let databases = login::read_shared_catalogs(self, |catalog| catalog.scan::<PgDatabase>())?;
        // A prepared transaction may have created objects that are not visible yet.
        let mut is_complete =
            !migration.waits_for_prepared_transactions() || engine.txns().prepared_transactions().is_empty();
        for database in databases.iter().map(|row| &*row.datname) {
            is_complete &= self.migrate_database(&user, database, migration).unwrap_or_else(|error| {
                tracing::warn!(
                    database,
                    error = error.message(),
                    ?migration,
                    "a migration is postponed to the next start"
                );
                false
            });
        }
        // The migration's changes must be visible to anything that finds it marked complete, and to the next migration.
        engine.pool().wait_durable(engine.txns().last_commit_lsn())?;
        if is_complete { migration.mark_complete(engine) } else { Ok(()) }
    }

    pub(super) fn migration_session(self: &Arc<Self>, user: &str, database: &str) -> PgResult<Session> {
        let parameters =
            [("user", user), ("database", database)].into_iter().chain(MIGRATION_SESSION_SETTINGS);
        let parameters = parameters.map(|(name, value)| (name.into(), value.into())).collect();
        let mut session = Session::start(
            self,
            SessionStart {
                parameters,
                bypasses_login_checks: true,
                ignores_role_setting: true,
                ..SessionStart::default()
            },
        )?;
        session.info.backend.set_lock_timeout(std::time::Duration::from_secs(1));
        session.state.modes.is_recreating_definition.set_outermost(true);
        Ok(session)
    }

    fn migrate_database(
        self: &Arc<Self>,
        user: &str,
        database: &str,
        migration: Migration,
    ) -> PgResult<bool> {
        let mut session = self.migration_session(user, database)?;
        session.tx().ensure_transaction()?;
        let mut is_complete = migrate_catalogs(session.tx(), migration)?;
        session.commit()?;
        session.tx().ensure_transaction()?;
        let indexes = outdated_indexes(session.tx(), migration)?;
        session.commit()?;
        // Use one transaction per index, so that duplicates in one index do not leave the others with old keys that
        // searches cannot find.
        for (table, index) in indexes {
            session.tx().ensure_transaction()?;
            if let Err(error) = rebuild_outdated_index(session.tx(), table, index) {
                let detail = error.fields().detail.as_deref();
                tracing::warn!(
                    database,
                    error = error.message(),
                    detail,
                    "an index keeps its old keys until REINDEX or the next start"
                );
                session.abort();
                is_complete = false;
            } else {
                session.commit()?;
            }
        }
        Ok(is_complete)
    }
}
