//! The migration from formats 2 and 3, which store definitions as SQL.

use super::Instance;
use crate::login;
use crate::session::{Session, SessionStart};
use redoubt_buffer::Register;
use redoubt_catalog::memory::FIRST_NORMAL_OID;
use redoubt_catalog::rows::PgDatabase;
use redoubt_error::PgResult;
use redoubt_statement::temporary::SCHEMA_OWNER;
use std::sync::Arc;

/// These override what has been set for the server, a database or the role.
const SETTINGS: [(&str, &str); 8] = [
    ("default_transaction_read_only", "off"),
    ("default_transaction_isolation", "read committed"),
    ("array_nulls", "on"),
    ("xmloption", "content"),
    ("IntervalStyle", "postgres"),
    ("statement_timeout", "0"),
    ("transaction_timeout", "0"),
    // Only a prepared transaction can be in the way, and nobody can end it before the server has started.
    ("lock_timeout", "1s"),
];

impl Instance {
    /// Binds the definitions of all databases. To be called before sessions write. What fails is logged, and is tried
    /// again at the next start.
    ///
    /// # Errors
    /// Those of reading and writing pages.
    pub fn bind_definitions(self: &Arc<Self>) -> PgResult<()> {
        let engine = &self.shared.engine;
        if engine.space().register(Register::DefinitionsBound) != 0 {
            return Ok(());
        }
        let (user, _) = login::databases(self, SCHEMA_OWNER)?;
        let databases = login::read_shared(self, |catalog| catalog.scan::<PgDatabase>())?;
        // A prepared transaction may have made definitions that cannot be seen yet.
        let mut is_complete = engine.txns().prepared_transactions().is_empty();
        for database in databases.iter().map(|row| &*row.datname) {
            is_complete &= self.bind_database(&user, database).unwrap_or_else(|error| {
                tracing::warn!(
                    database,
                    error = error.message(),
                    "definitions stay SQL until the next start"
                );
                false
            });
        }
        if is_complete { engine.space().set_register(Register::DefinitionsBound, 1) } else { Ok(()) }
    }

    pub(super) fn migration_session(self: &Arc<Self>, user: &str, database: &str) -> PgResult<Session> {
        let parameters = [("user", user), ("database", database)].into_iter().chain(SETTINGS);
        let parameters = parameters.map(|(name, value)| (name.into(), value.into())).collect();
        let session =
            Session::start(self, SessionStart { parameters, is_admitted: true, ..SessionStart::default() })?;
        session.facts.backend.set_lock_timeout(std::time::Duration::from_secs(1));
        Ok(session)
    }

    fn bind_database(self: &Arc<Self>, user: &str, database: &str) -> PgResult<bool> {
        let mut session = self.migration_session(user, database)?;
        session.tx().ensure_transaction()?;
        let mut is_complete = redoubt_commands::ddl::bind_texts(session.tx(), FIRST_NORMAL_OID)?;
        session.commit()?;
        session.tx().ensure_transaction()?;
        let indexes = redoubt_commands::ddl::indexes_with_padded_keys(session.tx())?;
        session.commit()?;
        // A transaction for each: duplicates in one must not leave the others with keys that no search finds.
        for (table, index) in indexes {
            session.tx().ensure_transaction()?;
            if let Err(error) = redoubt_commands::ddl::rebuild_padded_keys(session.tx(), table, index) {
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
