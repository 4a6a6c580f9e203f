//! Runs utility statements, firing event triggers before and after them.

use crate::branch_access::RolesBeforeStatement;
use crate::session::Session;
use crate::utility::is_non_ddl;
use redoubt_commands::ddl::event_trigger::{EventTriggerScope, fire_login_triggers};
use redoubt_error::{PgError, PgResult};
use redoubt_sql::tree::UtilityStatement;
use redoubt_statement::client::Client;
use redoubt_statement::run::BoundParams;

impl Session {
    /// Fires the database's login triggers for a new client, in a separate transaction.
    ///
    /// # Errors
    /// Fails if a trigger fails. The connection must then be rejected.
    pub fn fire_login_triggers(&mut self) -> PgResult<()> {
        if !self.may_have_login_triggers {
            return Ok(());
        }
        self.begin_message();
        let result =
            self.handle().run_in_session(|| fire_login_triggers(self.tx()).and_then(|()| self.commit()));
        if result.is_err() {
            self.abort();
        }
        self.report_idle();
        result.map(drop)
    }

    /// Runs a utility statement inside the current transaction.
    pub(crate) fn run_bound_utility(
        &self,
        utility: &UtilityStatement,
        text: &str,
        bound: BoundParams<'_>,
        client: &mut dyn Client,
    ) -> PgResult<String> {
        self.check_utility_read_only(utility)?;
        if let Some(action) = describe_session_state_change(utility) {
            self.tx().check_not_restricted(action)?;
        }
        if self.info.backend.is_rewriting_online() && may_need_strong_locks(utility) {
            // Its locks would be deferred too.
            return Err(PgError::unsupported(format!(
                "{} within a concurrent rewrite",
                utility.command_tag()
            )));
        }
        let roles = RolesBeforeStatement::read(self.tx(), utility)?;
        redoubt_commands::ddl::create_missing_rds_roles(self.tx(), utility)?;
        let freeing = frees_space(utility).then(redoubt_buffer::SpaceReclaimGuard::begin);
        let is_watched = !is_non_ddl(utility) || matches!(utility, UtilityStatement::Reindex { .. });
        let watch = if is_watched { EventTriggerScope::begin(self.tx(), utility)? } else { None };
        let mut result = self.dispatch_utility(utility, text, bound, client);
        if let Some(roles) = roles {
            result = result.and_then(|tag| roles.check_changes_last(self.tx()).map(|()| tag));
        }
        if freeing.is_some() && result.is_ok() {
            self.space_freeing_xid.set(self.info.backend.top_xid());
        }
        EventTriggerScope::end(watch, self.tx(), utility, result)
    }

    /// Runs a utility statement that commits internally, with its event triggers.
    pub(crate) fn run_multi_transaction_utility(
        &mut self,
        utility: &UtilityStatement,
        run: impl FnOnce(&mut Session) -> PgResult<()>,
    ) -> PgResult<String> {
        let watch = EventTriggerScope::begin(self.tx(), utility)?;
        let result = run(self);
        EventTriggerScope::end(watch, self.tx(), utility, result).map(|()| utility.command_tag())
    }
}

/// If the statement changes session state that later statements can see, returns a description of it. The description
/// is used in the error that forbids it in a security-restricted operation.
fn describe_session_state_change(utility: &UtilityStatement) -> Option<&'static str> {
    Some(match utility {
        UtilityStatement::Prepare { .. } => "execute PREPARE",
        UtilityStatement::Deallocate { .. } => "execute DEALLOCATE",
        UtilityStatement::ClosePortal { .. } => "execute CLOSE",
        UtilityStatement::Discard(_) => "execute DISCARD",
        UtilityStatement::Listen { .. } => "execute LISTEN",
        UtilityStatement::Unlisten { .. } => "execute UNLISTEN",
        _ => return None,
    })
}

fn may_need_strong_locks(utility: &UtilityStatement) -> bool {
    use UtilityStatement::{Cluster, Explain, Lock, Reindex, Repack};
    !is_non_ddl(utility)
        || matches!(utility, Cluster { .. } | Explain(_) | Lock { .. } | Reindex { .. } | Repack(_))
}

/// Whether the statement frees space, and so must work on a full disk.
fn frees_space(utility: &UtilityStatement) -> bool {
    use UtilityStatement::{Drop, DropDatabase, DropOwned, Truncate};
    matches!(utility, Drop(_) | DropDatabase { .. } | DropOwned { .. } | Truncate { .. })
}
