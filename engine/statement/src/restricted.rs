//! Security-restricted operations: building an index, filling a materialized view, rewriting or analysing a table.
//!
//! They run functions that the table's owner has chosen, often in a superuser's session. So they run as the owner, and leave
//! nothing in the session that its later statements would run or heed.

use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_version::{Behavior, Leniency};

impl Transaction<'_> {
    /// Runs such an operation on a table.
    pub fn as_owner_of<T>(self, table: Oid, run: impl FnOnce() -> PgResult<T>) -> PgResult<T> {
        let owner = StatementScope::current(self)?.relation(table)?.owner;
        let for_another = &self.state.acts_for_another;
        let was_for_another = for_another.replace(for_another.get() || owner != self.facts.user_oid());
        let was_restricted = self.state.triggers.deferred.borrow_mut().restrict(true);
        let changes = self.settings.changes();
        self.state.maintained.borrow_mut().push((table, self.state.call_depth.get()));
        let result = self.as_owner(owner, || {
            if Behavior::MaintainPrivilege.is_on() {
                self.settings.set(
                    "search_path",
                    Some("pg_catalog, pg_temp"),
                    true,
                    self.setting_level(),
                    true,
                )?;
            }
            run()
        });
        self.state.maintained.borrow_mut().pop();
        if self.settings.undo_since(changes) {
            self.host.apply_timeouts();
        }
        self.state.triggers.deferred.borrow_mut().restrict(was_restricted);
        for_another.set(was_for_another);
        result
    }

    /// Refuses an action that would outlast the operation. In the owner's own session it gains nobody anything.
    ///
    /// # Errors
    /// `42501`.
    pub fn check_not_restricted(self, action: &str) -> PgResult<()> {
        let binds_owner =
            !self.state.maintained.borrow().is_empty() && self.refuses(Leniency::UnrestrictedOwner);
        if !self.state.acts_for_another.get() && !binds_owner {
            return Ok(());
        }
        let message = format!("cannot {action} within security-restricted operation");
        Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
    }
}
