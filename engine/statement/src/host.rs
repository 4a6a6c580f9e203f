//! What a statement asks of the layers above this crate. The session implements it.

use crate::env::StatementEnv;
use crate::scope::StatementScope;
use crate::triggers::Occasion;
use redoubt_analyze::query::{Call, ColumnType, Query};
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{ForeignChange, ForeignProgress, ForeignRead};
use redoubt_functions::{CallContext, Datum, Oid, ScalarFn, SrfFn};
use std::any::Any;

/// All upward calls. `Any` lets the implementer's own functions find it again; crates below it cannot name its type.
pub trait Host: Any + Connection + Functions + TransactionControl {}

/// The connection that a statement runs for.
pub trait Connection {
    /// Logs a notice or a warning and tells the client.
    fn notice(&self, report: PgError);
    /// Logs a report that the client must not see.
    fn log(&self, report: &PgError);
    /// The text that the client has sent.
    fn sent_text(&self) -> String;
    /// A statement's query identifier, and its text with parameters in the places of its constants.
    fn normalized_statement(&self, text: &str) -> Option<(i64, String)>;
    /// Settings have changed: puts the timeouts among them into effect.
    fn apply_timeouts(&self);
    /// A transaction has begun: `transaction_timeout` runs.
    fn update_transaction_timer(&self) -> PgResult<()>;
    /// A transaction begins on a reader: waits for the writer's commits, if the session wants that.
    fn catch_up(&self) -> PgResult<()>;
    /// The connections of `postgres_fdw` and `dblink`.
    fn foreign_connections(&self) -> &dyn Any;
    /// A subscription is about to be made, changed or dropped.
    fn subscription_changes(&self, subscription: Oid, stops_worker: bool);
    /// Whether any cursor is open.
    fn has_cursors(&self) -> bool;
    /// Whether `pg_stat_statements` counts the statements of routines.
    fn counts_nested(&self) -> bool;
    /// Counts one that has returned or changed so many rows.
    fn count_nested(&self, text: &str, rows: u64, spent: &crate::nested::Spent);
}

/// Functions of every crate.
pub trait Functions {
    /// The analyzed body of a function, if it is one SELECT that needs no privileges or settings of its own.
    /// `columns` are those of a call in FROM. The caller checks EXECUTE on a function that returns a set.
    fn body_to_inline(
        &self,
        env: &StatementEnv<'_>,
        call: &Call,
        columns: &[ColumnType],
    ) -> PgResult<Option<Query>>;
    /// A built-in function or a language's handler, by C symbol.
    fn function(&self, symbol: &str) -> Option<ScalarFn>;
    /// The same for one that returns a set.
    fn set_function(&self, symbol: &str) -> Option<SrfFn>;
    /// Runs a query that a function was given as text: the types of its columns, and its rows.
    fn select(
        &self,
        env: &StatementEnv<'_>,
        context: &CallContext<'_>,
        text: &str,
    ) -> PgResult<(Vec<Oid>, Vec<Vec<Datum>>)>;
    /// Runs a trigger's function.
    fn call_trigger(&self, occasion: &Occasion<'_>) -> PgResult<Datum>;

    /// Reads a foreign table through its wrapper.
    fn read_foreign(
        &self,
        scope: &StatementScope<'_>,
        read: &ForeignRead<'_>,
        cursor: &mut Option<u64>,
        take: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
    ) -> PgResult<ForeignProgress>;

    /// Changes a row of a foreign table through its wrapper.
    fn change_foreign(
        &self,
        scope: &StatementScope<'_>,
        change: &ForeignChange<'_>,
    ) -> PgResult<Option<Vec<Datum>>>;

    /// Runs an event trigger's function.
    fn call_event_trigger(&self, function: Oid, event: &str, tag: &str) -> PgResult<()>;
}

/// Transaction control from inside a statement. Cursors and notifications follow it, so it is the session's to do.
pub trait TransactionControl {
    /// Begins a subtransaction.
    fn begin_subtransaction(&self) -> PgResult<()>;
    /// Commits the innermost one into its parent.
    fn commit_subtransaction(&self);
    /// Undoes the innermost one.
    fn abort_subtransaction(&self);
    /// COMMIT or ROLLBACK of a procedure: the next transaction begins at once, with AND CHAIN one of the same kind.
    fn end_in_procedure(&self, commit: bool, chain: bool) -> PgResult<()>;
}
