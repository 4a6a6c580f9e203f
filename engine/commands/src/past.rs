//! Reads tables as of a moment of the past, through a connection to a read-only clone of that moment. See
//! engine/commands/src/past/README.md.

mod column_types;
mod connection;
mod table;

pub(crate) use connection::PastConnections;
pub use table::describe_table;

use crate::postgres_fdw::statement_text;
use connection::PastConnection;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{ForeignScanProgress, PastScan, RemoteCursor};
use redoubt_functions::{Datum, io};
use redoubt_plan::foreign::RemoteStatement;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::canonical_output_env;

const FETCH_SIZE: usize = 1000;

/// Passes the next rows of a scan to `emit`, as values of the scan's column types. `statement` starts the scan. Without
/// it, the scan continues with its `cursor`.
pub fn fetch_rows(
    scope: &StatementScope<'_>,
    scan: &PastScan<'_>,
    statement: Option<&RemoteStatement<'_>>,
    cursor: &mut Option<RemoteCursor>,
    emit: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
) -> PgResult<ForeignScanProgress> {
    let connection = PastConnection::of_table(scan.table)?;
    let mut sql =
        statement.map(|statement| statement_text(scope, statement)).transpose()?.unwrap_or_default();
    if statement.is_some_and(|statement| statement.uses_cursor) {
        *cursor = None;
        sql = connection.declare_cursor(&sql, cursor)?;
    }
    if let Some(number) = cursor {
        sql += &format!("FETCH {FETCH_SIZE} FROM c{number}");
    }
    // The clone prints values with the default settings, so the session's own must not take part in reading them.
    let (env, mut count) = (canonical_output_env(scope), 0);
    let mut each = |texts: Vec<Option<String>>| {
        count += 1;
        let value = |(index, text): (usize, &Option<String>)| match (text, scan.column_types.get(index)) {
            (None, _) => Ok(Datum::Null),
            (Some(text), Some(ty)) => io::input(ty.type_oid, ty.typmod, text, &env),
            (Some(_), None) => Err(PgError::internal("a row of the past has too many columns")),
        };
        emit(&texts.iter().enumerate().map(value).collect::<PgResult<Vec<_>>>()?)
    };
    let mut fetch = || connection.query(&sql, Some(&mut each));
    if &*redoubt_functions::Env::text_parameter(&env, "xmloption")? == "document" {
        scope.tx.with_set_clauses(&["xmloption=content".into()], fetch)?;
    } else {
        fetch()?;
    }
    if cursor.is_some() && count == FETCH_SIZE {
        return Ok(ForeignScanProgress::MayHaveMoreRows);
    }
    *cursor = None;
    Ok(ForeignScanProgress::Done)
}
