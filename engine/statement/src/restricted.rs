//! Security-restricted operations: building an index, populating a materialized view, and rewriting or analyzing a
//! table.
//!
//! These run functions chosen by the table's owner, often in a superuser's session. So they run as the owner, and must
//! leave no session state that later statements would execute or be affected by.

use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_version::Behavior;

impl Transaction<'_> {
    /// Calls `run` as a security-restricted operation, as the owner of `table`.
    pub fn run_as_table_owner<T>(self, table: Oid, run: impl FnOnce() -> PgResult<T>) -> PgResult<T> {
        let owner = StatementScope::current(self)?.relation(table)?.owner;
        let was_restricted = self.state.triggers.deferred_events.borrow_mut().set_security_restricted(true);
        let changes = self.settings.undo_stack_len();
        self.state.modes.tables_in_maintenance.borrow_mut().push((table, self.state.modes.call_depth.get()));
        let result = self.run_as_owner(owner, || {
            if Behavior::MaintainPrivilege.is_enabled() {
                self.settings.set(
                    "search_path",
                    Some("pg_catalog, pg_temp"),
                    true,
                    self.setting_nesting_level(),
                    true,
                )?;
            }
            run()
        });
        self.state.modes.tables_in_maintenance.borrow_mut().pop();
        if self.settings.undo_changes_after(changes) {
            self.host.apply_timeouts();
        }
        self.state.triggers.deferred_events.borrow_mut().set_security_restricted(was_restricted);
        result
    }

    /// Rejects an action inside a security-restricted operation. Called for actions whose effect on the session would
    /// outlast the operation.
    ///
    /// # Errors
    /// `42501` if the action is rejected.
    pub fn check_not_restricted(self, action: &str) -> PgResult<()> {
        if self.state.modes.tables_in_maintenance.borrow().is_empty() {
            return Ok(());
        }
        Err(restricted_operation_error(action))
    }
}

/// Builds the error for an action that a security-restricted operation forbids.
pub fn restricted_operation_error(action: &str) -> PgError {
    PgError::new(
        code::INSUFFICIENT_PRIVILEGE,
        format!("cannot {action} within security-restricted operation"),
    )
}
