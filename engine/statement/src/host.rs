//! The services that a statement needs from the layers above this crate. The session implements them.

use crate::env::StatementEnv;
use crate::scope::StatementScope;
use crate::triggers::TriggerData;
use redoubt_analyze::query::{Call, ColumnType, PastTable, PastTableRequest, Query};
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{ForeignChange, ForeignScanProgress, ForeignScanRequest};
use redoubt_functions::{CallContext, Datum, Oid, ScalarFn, SrfFn};
use std::any::Any;

/// All callbacks from a statement into the layers above this crate. `Any` lets functions in those layers downcast to
/// the implementing type, which lower crates cannot name.
pub trait StatementHost: Any + ConnectionCallbacks + FunctionCallbacks + TransactionControl {}

/// Callbacks for the connection on which a statement runs.
pub trait ConnectionCallbacks {
    /// Logs a notice or warning and sends it to the client.
    fn notice(&self, report: PgError);
    /// Logs a report that the client must not see.
    fn log(&self, report: &PgError);
    /// Returns the query text that the client sent most recently.
    fn client_query_text(&self) -> String;
    /// Returns a statement's query identifier, and its text with constants replaced by parameters.
    fn normalized_statement(&self, text: &str) -> Option<(i64, String)>;
    /// Applies the timeout settings. Called after settings have changed.
    fn apply_timeouts(&self);
    /// Starts the `transaction_timeout` timer. Called when a transaction begins.
    fn update_transaction_timer(&self) -> PgResult<()>;
    /// Called when a transaction begins on a reader instance. Waits until the writer's commits are visible here, if the
    /// session's settings require that.
    fn wait_for_writer_commits(&self) -> PgResult<()>;
    /// Returns the session's connections to other servers, which `postgres_fdw` and `dblink` use.
    fn remote_server_connections(&self) -> &dyn Any;
    /// Called before a subscription is created, altered or dropped.
    fn before_subscription_change(&self, subscription: Oid, stops_worker: bool);
    /// Called before a role gives up its name, by DROP ROLE or by a rename.
    fn before_role_name_is_freed(&self, name: &str, role: Oid) -> PgResult<()>;
    /// Whether any cursor is open.
    fn has_cursors(&self) -> bool;
    /// Whether `pg_stat_statements` counts the statements of routines.
    fn tracks_nested_statements(&self) -> bool;
    /// Records a statement of a routine in `pg_stat_statements`. `rows` is the number of rows that it returned or
    /// changed.
    fn record_nested_statement(&self, text: &str, rows: u64, spent: &crate::nested_usage::StatementUsage);
}

/// Access to the functions implemented in all crates.
pub trait FunctionCallbacks {
    /// Returns a function's analyzed body for inlining, if it is a single SELECT that needs no privileges or settings
    /// of its own. For a call in FROM, `columns` are its result columns. For a set-returning function, the caller must
    /// check the EXECUTE privilege.
    fn body_to_inline(
        &self,
        env: &StatementEnv<'_>,
        call: &Call,
        columns: &[ColumnType],
    ) -> PgResult<Option<Query>>;
    /// Looks up a built-in function or language handler by its C symbol.
    fn find_scalar_function(&self, symbol: &str) -> Option<ScalarFn>;
    /// Looks up a built-in set-returning function by its C symbol.
    fn find_set_function(&self, symbol: &str) -> Option<SrfFn>;
    /// Runs a query that was passed to a function as text. Returns its column types and rows.
    fn run_query_text(
        &self,
        env: &StatementEnv<'_>,
        context: &CallContext<'_>,
        text: &str,
    ) -> PgResult<(Vec<Oid>, Vec<Vec<Datum>>)>;
    /// Runs a trigger's function.
    fn call_trigger(&self, trigger_data: TriggerData<'_>) -> PgResult<Datum>;

    /// Describes a table as it was at a moment of the past.
    fn describe_past_table(
        &self,
        scope: &StatementScope<'_>,
        moment_us: i64,
        request: &PastTableRequest,
    ) -> PgResult<PastTable>;

    /// Reads a foreign table through its wrapper, or a table of the past.
    fn read_foreign_table(
        &self,
        scope: &StatementScope<'_>,
        read: &ForeignScanRequest<'_>,
        cursor: &mut Option<redoubt_exec::RemoteCursor>,
        take: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
    ) -> PgResult<ForeignScanProgress>;

    /// Changes a row of a foreign table through its wrapper.
    fn modify_foreign_table(
        &self,
        scope: &StatementScope<'_>,
        change: &ForeignChange<'_>,
    ) -> PgResult<Option<Vec<Datum>>>;

    /// Runs an event trigger's function.
    fn call_event_trigger(&self, function: Oid, event: &str, tag: &str) -> PgResult<()>;
}

/// Transaction control from inside a statement. The session implements this trait, because ending a transaction also
/// affects its cursors and notifications.
pub trait TransactionControl {
    /// Begins a subtransaction.
    fn begin_subtransaction(&self) -> PgResult<()>;
    /// Commits the innermost subtransaction into its parent.
    fn commit_subtransaction(&self);
    /// Rolls back the innermost subtransaction.
    fn abort_subtransaction(&self);
    /// Implements COMMIT or ROLLBACK in a procedure. The next transaction begins immediately; with AND CHAIN it has the
    /// same characteristics.
    fn end_transaction_in_procedure(&self, commit: bool, chain: bool) -> PgResult<()>;
}
