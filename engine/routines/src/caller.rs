//! The context and services that the calling session provides to a routine.

use crate::routine::RoutineState;
use redoubt_analyze::Params;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Env};
use redoubt_sql::tree::{DmlStatement, FetchDirection, UtilityStatement};
use redoubt_statement::client::Client;
pub use redoubt_statement::pipeline::ResultColumns;
use redoubt_statement::run::{BoundParams, PlannedStatement};
use redoubt_statement::transaction::Transaction;

/// The context in which a routine runs.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    /// The transaction that the routine's statements run in.
    pub tx: Transaction<'a>,
    /// The session's cache of compiled routine bodies.
    pub routines: &'a RoutineState,
    /// The session's interface for running utility statements and cursors.
    pub host: &'a dyn RoutineHost,
}

/// The statement that a cursor reads its rows from.
#[derive(Clone)]
pub enum CursorQuery {
    /// A query that does not modify rows.
    Planned(PlannedStatement),
    /// A data-modifying statement. It runs at the first fetch, and is replanned if DDL has changed its tables by then.
    Modifying(PlannedStatement, Box<DmlStatement>, Params),
    /// An EXECUTE, SHOW, EXPLAIN, FETCH or CALL statement. It runs at the first fetch.
    Utility(Box<UtilityStatement>, Params, ResultColumns),
}

/// A callback that receives the rows of a FETCH.
pub type RowSink<'a> = &'a mut dyn FnMut(&[Datum], &dyn Env) -> PgResult<()>;

/// The interface through which routines run utility statements and use cursors, both of which belong to the session. It
/// corresponds to PostgreSQL's SPI.
pub trait RoutineHost {
    /// Runs a utility statement and returns its command tag.
    fn run_utility(
        &self,
        utility: &UtilityStatement,
        text: &str,
        bound: BoundParams<'_>,
        client: &mut dyn Client,
    ) -> PgResult<String>;
    /// Returns the result columns of a utility statement without running it, or `None` if it returns no rows.
    fn describe_utility(
        &self,
        utility: &UtilityStatement,
        params: &Params,
    ) -> PgResult<Option<ResultColumns>>;
    /// Opens a cursor, which may outlive the call.
    fn open_cursor(
        &self,
        name: &str,
        query: CursorQuery,
        params: Vec<Datum>,
        scroll: Option<bool>,
        text: &str,
    ) -> PgResult<()>;
    /// Moves a cursor, passing the rows to `sink`. Returns the cursor's columns and the number of rows that it moved
    /// over.
    fn advance_cursor(
        &self,
        name: &str,
        direction: FetchDirection,
        sink: RowSink<'_>,
    ) -> PgResult<(ResultColumns, u64)>;
    /// Makes a cursor holdable, so that it outlives its transaction whether that commits or rolls back.
    fn hold_cursor(&self, name: &str) -> PgResult<()>;
    /// Closes a cursor.
    fn close_cursor(&self, name: &str) -> PgResult<()>;
}
