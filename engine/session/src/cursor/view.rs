//! The function behind the `pg_cursors` view.

use super::{Cursor, ScrollMethod};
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
    let running = session.running_cursor_rows.borrow();
    let rows = cursors.iter().map(|(name, cursor)| cursor.view_row(name)).chain(running.iter().cloned());
    let portals = session.portals.describe_named(|name, portal| {
        let text = Datum::Text(portal.prepared.text.clone());
        let no = || Datum::Bool(false);
        [Datum::text(name), text, no(), no(), no(), Datum::TimestampTz(portal.bound_at_us)]
    });
    Ok(rows_from_vec(rows.chain(portals).map(|fields| make_row(&desc, fields.to_vec())).collect()))
}

impl Cursor {
    /// Returns the cursor's row of `pg_cursors`.
    pub(super) fn view_row(&self, name: &str) -> [Datum; 6] {
        [
            Datum::text(name),
            Datum::Text(self.text.clone()),
            Datum::Bool(self.is_holdable),
            Datum::Bool(self.is_binary),
            Datum::Bool(self.scroll != ScrollMethod::Never),
            Datum::TimestampTz(self.declared_at_us),
        ]
    }
}
