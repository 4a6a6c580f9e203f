//! The function behind the `pg_cursors` view.

use super::ScrollMethod;
use crate::functions::{SrfTable, make_row, make_tuple_desc, rows_from_vec, session_srfs};
use crate::session::Session;
use redoubt_error::PgResult;
use redoubt_functions::{CallContext, Datum, Oid, Rows, types};
use redoubt_statement::env::StatementEnv;

pub(crate) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_cursor"(&Session): pg_cursor;
};

const COLUMNS: [(&str, Oid); 6] = [
    ("name", types::TEXT),
    ("statement", types::TEXT),
    ("is_holdable", types::BOOL),
    ("is_binary", types::BOOL),
    ("is_scrollable", types::BOOL),
    ("creation_time", types::TIMESTAMPTZ),
];

fn pg_cursor(session: &Session, _: &StatementEnv<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&COLUMNS);
    let cursors = session.cursors.borrow();
    let rows = cursors.iter().map(|(name, cursor)| {
        let fields = vec![
            Datum::text(name.as_str()),
            Datum::Text(cursor.text.clone()),
            Datum::Bool(cursor.is_holdable),
            Datum::Bool(cursor.is_binary),
            Datum::Bool(cursor.scroll != ScrollMethod::Never),
            Datum::TimestampTz(cursor.declared_at_us),
        ];
        make_row(&desc, fields)
    });
    Ok(rows_from_vec(rows.collect()))
}
