//! CHECKPOINT.

use crate::session::Session;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;

impl Session {
    /// Executes CHECKPOINT. Redoubt has no checkpoints and nothing to flush, so this only checks the privilege.
    pub(super) fn checkpoint(&self) -> PgResult<()> {
        /// The OID of the predefined role `pg_checkpoint`.
        const ROLE_PG_CHECKPOINT: Oid = 4544;
        self.tx().ensure_transaction()?;
        if StatementScope::current(self.tx())?
            .catalog()
            .has_privileges_of(self.info.user_oid(), ROLE_PG_CHECKPOINT)?
        {
            return Ok(());
        }
        let message = "must be superuser or have privileges of pg_checkpoint to do CHECKPOINT";
        Err(redoubt_statement::privileges::versioned_permission_error(
            message,
            "execute CHECKPOINT command",
            "privileges of the \"pg_checkpoint\" role may execute this command",
        ))
    }
}
