//! The transaction of a major upgrade: one session that visits every database.

use super::{Durability, Instance};
use crate::login;
use crate::session::Session;
use redoubt_access::Engine;
use redoubt_catalog::rows::PgDatabase;
use redoubt_catalog::{Catalog, MajorUpgrade};
use redoubt_error::{PgError, PgResult};
use redoubt_page::Lsn;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Settings;
use redoubt_statement::temporary::SCHEMA_OWNER;
use redoubt_statement::transaction::StatementState;
use redoubt_version::PostgresVersion;
use std::pin::Pin;
use std::sync::Arc;

impl Instance {
    /// An instance that serves no clients.
    pub fn offline(engine: &Arc<Engine>) -> Arc<Self> {
        Self::new(engine.clone(), Catalog::new(), Settings::default(), Box::new(Blocking(engine.clone())))
    }

    /// Reads what every login needs: the roles and the databases.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn check_logins(&self) -> PgResult<()> {
        login::databases(self, SCHEMA_OWNER).map(drop)
    }

    /// Moves the catalogs to a later version, unless something is in the way, which is returned. The process must run no
    /// other session, and the instance is of no use afterwards.
    ///
    /// # Errors
    /// Those of reading and writing pages.
    pub fn upgrade_catalogs(self: Arc<Self>, to: PostgresVersion) -> PgResult<Vec<String>> {
        let (engine, (user, _)) = (&self.shared.engine, login::databases(&self, SCHEMA_OWNER)?);
        let databases = login::read_shared(&self, |catalog| catalog.scan::<PgDatabase>())?;
        let first = databases.first().ok_or_else(|| PgError::internal("there is no database"))?;
        let mut session = self.migration_session(&user, &first.datname)?;
        session.tx().ensure_transaction()?;
        let scope = StatementScope::current(session.tx())?;
        let upgrade = MajorUpgrade::begin(engine, session.tx().txn(), to)?;
        let mut blockers = upgrade.upgrade_shared(scope.store())?;
        drop(scope);
        for database in &databases {
            session.move_to(database);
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
    /// Goes on with its transaction in another database, and forgets all that it has looked up.
    fn move_to(&mut self, database: &PgDatabase) {
        (self.facts.database, self.facts.database_name) = (database.oid, database.datname.clone());
        self.catalog = Catalog::new().session(database.oid);
        self.state = StatementState::new(&self.instance.settings(), self.registration.process_id);
    }
}

/// Waits on the caller's thread.
struct Blocking(Arc<Engine>);

impl Durability for Blocking {
    fn vdl(&self) -> Lsn {
        self.0.pool().volume().vdl()
    }

    fn wait(&self, lsn: Lsn) -> Pin<Box<dyn Future<Output = PgResult<()>> + Send + '_>> {
        Box::pin(std::future::ready(self.0.pool().wait_durable(lsn)))
    }
}
