//! What a routine is given by the session that calls it.

use crate::routine::Routines;
use redoubt_analyze::Params;
use redoubt_analyze::query::ColumnType;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Env};
use redoubt_sql::tree::{DmlStatement, FetchDirection, UtilityStatement};
use redoubt_statement::client::Client;
use redoubt_statement::run::{Bound, Planned};
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

/// What a routine runs with.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    /// The transaction of its statements.
    pub tx: Transaction<'a>,
    /// The bodies that the session has compiled.
    pub routines: &'a Routines,
    /// Runs what is not planned.
    pub host: &'a dyn RoutineHost,
}

/// The names and types of a statement's columns.
pub type Columns = Arc<[(Arc<str>, ColumnType)]>;

/// What a cursor reads.
#[derive(Clone)]
pub enum CursorQuery {
    /// A query that changes no rows.
    Planned(Planned),
    /// A statement that changes rows. It runs at the first fetch, and is planned again if DDL has changed its tables by then.
    Change(Planned, Box<DmlStatement>, Params),
    /// EXECUTE, SHOW, EXPLAIN, FETCH or CALL. It runs at the first fetch.
    Utility(Box<UtilityStatement>, Params, Columns),
}

/// Takes the rows that a FETCH delivers.
pub type Sink<'a> = &'a mut dyn FnMut(&[Datum], &dyn Env) -> PgResult<()>;

/// Utility statements and cursors, which are the session's (PostgreSQL's SPI).
pub trait RoutineHost {
    /// Runs a utility statement and gives its command tag.
    fn run_utility(
        &self,
        utility: &UtilityStatement,
        text: &str,
        bound: Bound<'_>,
        client: &mut dyn Client,
    ) -> PgResult<String>;
    /// The columns of a utility statement, if it returns rows. It is not run.
    fn describe_utility(&self, utility: &UtilityStatement, params: &Params) -> PgResult<Option<Columns>>;
    /// Opens a cursor, which may outlive the call.
    fn open_cursor(
        &self,
        name: &str,
        query: CursorQuery,
        params: Vec<Datum>,
        scroll: Option<bool>,
        text: &str,
    ) -> PgResult<()>;
    /// Moves a cursor; gives its columns and how many rows were passed.
    fn advance_cursor(
        &self,
        name: &str,
        direction: FetchDirection,
        sink: Sink<'_>,
    ) -> PgResult<(Columns, u64)>;
    /// Lets a cursor outlive its transaction, however that ends.
    fn hold_cursor(&self, name: &str) -> PgResult<()>;
    /// Closes a cursor.
    fn close_cursor(&self, name: &str) -> PgResult<()>;
}
