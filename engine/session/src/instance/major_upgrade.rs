//! Runs a major version upgrade as one transaction, in a session that visits every database.

use super::{Durability, Instance};
use crate::login;
use crate::session::Session;
use redoubt_access::Engine;
use redoubt_catalog::rows::PgDatabase;
use redoubt_catalog::{Catalog, MajorUpgrade};
use redoubt_error::{PgError, PgResult};
use redoubt_page::Lsn;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::session_state::SessionState;
use redoubt_statement::settings::Settings;
use redoubt_statement::temporary::SCHEMA_OWNER;
use redoubt_version::PostgresVersion;
use std::pin::Pin;
use std::sync::Arc;

impl Instance {
    /// Creates an instance that serves no clients.
    pub fn new_offline(engine: &Arc<Engine>) -> Arc<Self> {
        Self::new(
            engine.clone(),
            Catalog::new(),
            Settings::default(),
            Box::new(BlockingDurability(engine.clone())),
        )
    }

    /// Checks that the catalogs that every login needs, the roles and the databases, can be read.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn check_login_catalogs_readable(&self) -> PgResult<()> {
        login::role_and_database_names(self, SCHEMA_OWNER).map(drop)
    }

    /// Upgrades the catalogs to a later PostgreSQL version, or returns the problems that block the upgrade. The process
    /// must run no other session, and the instance cannot be used afterwards.
    ///
    /// # Errors
    /// Fails if a page cannot be read or written.
    pub fn upgrade_catalogs(self: Arc<Self>, to: PostgresVersion) -> PgResult<Vec<String>> {
        let (engine, (user, _)) = (&self.shared.engine, login::role_and_database_names(&self, SCHEMA_OWNER)?);
        let databases = login::read_shared_catalogs(&self, |catalog| catalog.scan::<PgDatabase>())?;
        let first = databases.first().ok_or_else(|| PgError::internal("there is no database"))?;
        let mut session = self.migration_session(&user, &first.datname)?;
        session.tx().ensure_transaction()?;
        let scope = StatementScope::current(session.tx())?;
        let upgrade = MajorUpgrade::begin(engine, session.tx().txn(), to)?;
        let mut blockers = upgrade.upgrade_shared_catalogs(scope.store())?;
        drop(scope);
        for database in &databases {
            session.switch_database(database);
            let found = redoubt_commands::ddl::upgrade_database(session.tx(), &upgrade)?;
            blockers.extend(found.iter().map(|blocker| format!("database {}: {blocker}", database.datname)));
        }
        if !blockers.is_empty() {
            session.abort();
        } else if let Some(end) = session.commit()? {
            engine.pool().wait_durable(end)?;
        }
        upgrade.end(engine).map(|()| blockers)
    }
}

impl Session {
    /// Switches to another database within the same transaction, and discards all cached lookups.
    fn switch_database(&mut self, database: &PgDatabase) {
        (self.info.database, self.info.database_name) = (database.oid, database.datname.clone());
        self.catalog = Catalog::new().new_session(database.oid);
        self.state = SessionState::new(&self.instance.settings(), self.registration.process_id);
    }
}

/// A [`Durability`] that waits by blocking the calling thread.
struct BlockingDurability(Arc<Engine>);

impl Durability for BlockingDurability {
    fn vdl(&self) -> Lsn {
        self.0.pool().volume().vdl()
    }

    fn wait(&self, lsn: Lsn) -> Pin<Box<dyn Future<Output = PgResult<()>> + Send + '_>> {
        Box::pin(std::future::ready(self.0.pool().wait_durable(lsn)))
    }
}
