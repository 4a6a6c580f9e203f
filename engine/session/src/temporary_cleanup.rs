//! Drops temporary objects at the end of their session, or at server startup after a crash.

use crate::instance::Instance;
use crate::session::{Session, SessionStart};
use redoubt_commands::ddl;
use redoubt_error::PgResult;
use redoubt_statement::temporary::SCHEMA_OWNER;
use redoubt_txn::Interrupt;
use std::sync::Arc;

impl Session {
    /// Frees the temporary tables that an aborted transaction or subtransaction has created. They may have filled the
    /// disk, so this does not wait for the periodic sweep, which will retry after a failure.
    pub(crate) fn free_aborted_temporary_storage(&self) {
        if self.txn.get().is_some_and(|txn| txn.has_used_temp_objects())
            && let Err(error) = self.info.shared.engine.free_dead_temporary_storage()
        {
            tracing::warn!(error = error.message(), "the storage of temporary tables was not freed");
        }
    }

    /// Drops the session's temporary objects when it ends, and frees its temporary schema for another session.
    pub(crate) fn drop_temporary_objects(&mut self) {
        if self.state.temporary_objects.schema_name().is_none() {
            return;
        }
        // The interrupt that ended the session must not abort this cleanup.
        let interrupts = self.info.backend.interrupts();
        let all = [
            Interrupt::Cancel,
            Interrupt::OutOfThreads,
            Interrupt::OutOfMemory,
            Interrupt::SessionMemoryExceeded,
            Interrupt::StatementTimeout,
            Interrupt::Terminate,
            Interrupt::IdleInTransactionTimeout,
            Interrupt::IdleSessionTimeout,
            Interrupt::ClientGone,
            Interrupt::TransactionTimeout,
        ];
        all.into_iter().for_each(|interrupt| interrupts.clear(interrupt));
        self.state.temporary_objects.on_commit_actions.borrow_mut().clear();
        let dropped = (|| {
            self.tx().ensure_transaction()?;
            ddl::discard_temporary(self.tx())?;
            self.commit()
        })();
        match dropped {
            Ok(committed) => {
                self.tx().release_temporary_schema(committed.unwrap_or_default());
            }
            Err(error) => {
                self.abort();
                tracing::warn!(error = error.message(), "temporary objects were not dropped");
            }
        }
    }
}

impl Instance {
    /// Drops the temporary objects left by a crash. Must be called before any session exists.
    ///
    /// # Errors
    /// Fails if a page cannot be read or written.
    pub fn drop_orphaned_temporary_objects(self: &Arc<Self>) -> PgResult<()> {
        self.for_each_database(|session| ddl::clean_temporary_schemas(session.tx()))
    }

    /// Keeps the temporary schemas that a crash has left behind from being assigned to any session. Their objects
    /// remain until the next start. A server that cannot commit yet calls this instead of
    /// [`Instance::drop_orphaned_temporary_objects`].
    pub fn reserve_orphaned_temporary_schemas(self: &Arc<Self>) -> PgResult<()> {
        self.for_each_database(|session| session.tx().reserve_existing_temp_schemas())
    }

    fn for_each_database(self: &Arc<Self>, work: fn(&Session) -> PgResult<()>) -> PgResult<()> {
        // Connect as the owner of the schemas, which may have been renamed.
        let (user, databases) = crate::login::role_and_database_names(self, SCHEMA_OWNER)?;
        for database in databases {
            let parameters =
                vec![("user".into(), user.to_string()), ("database".into(), database.to_string())];
            let start = SessionStart { parameters, ignores_role_setting: true, ..SessionStart::default() };
            let mut session = Session::start(self, start)?;
            // Only a prepared transaction can hold a conflicting lock, and it cannot be finished before the server has
            // started.
            session.info.backend.set_lock_timeout(std::time::Duration::from_secs(1));
            session.tx().ensure_transaction()?;
            work(&session)?;
            session.commit()?;
        }
        Ok(())
    }
}
