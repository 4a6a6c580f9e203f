//! The function behind the `pg_cursors` view.

use super::Scroll;
use crate::functions::{SetFunctionTable, all_rows, columns, row, session_sets};
use crate::session::Session;
use redoubt_error::PgResult;
use redoubt_functions::{CallContext, Datum, Oid, Rows, types};
use redoubt_statement::env::StatementEnv;

pub(crate) const SET_FUNCTIONS: SetFunctionTable = session_sets! {
    "pg_cursor": cursors;
};

const COLUMNS: [(&str, Oid); 6] = [
    ("name", types::TEXT),
    ("statement", types::TEXT),
    ("is_holdable", types::BOOL),
    ("is_binary", types::BOOL),
    ("is_scrollable", types::BOOL),
    ("creation_time", types::TIMESTAMPTZ),
];

fn cursors(env: &StatementEnv<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = columns(&COLUMNS);
    let cursors = Session::from_tx(env.tx).cursors.borrow();
    let rows = cursors.iter().map(|(name, cursor)| {
        let fields = vec![
            Datum::text(name.as_str()),
            Datum::Text(cursor.text.clone()),
            Datum::Bool(cursor.hold),
            Datum::Bool(cursor.binary),
            Datum::Bool(cursor.scroll != Scroll::Never),
            Datum::TimestampTz(cursor.declared_us),
        ];
        row(&desc, fields)
    });
    Ok(all_rows(rows.collect()))
}
