//! WHERE CURRENT OF: finds the table row on which a cursor is positioned.

use super::{Cursor, ScrollMethod};
use crate::functions::{FunctionTable, session_functions};
use crate::session::Session;
use redoubt_access::Tid;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{CursorRowMapping, SessionInterface};
use redoubt_functions::{CallContext, Datum, Oid, TidValue};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::running::RunningStatement;

pub(crate) const BUILTINS: FunctionTable = session_functions! {
    "cursor_row"(&Session): cursor_row;
};

/// Returns the TID of the version of the cursor's row that is visible to the statement. Returns NULL if the row was
/// deleted, or belongs to another table of the same inheritance tree.
fn cursor_row(
    session: &Session,
    env: &StatementEnv<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let Datum::Text(name) = &args[0] else {
        return Err(PgError::new(code::UNDEFINED_OBJECT, "the cursor variable of WHERE CURRENT OF is null"));
    };
    let relid = args[1].as_oid()?;
    let table = env.scope.open(relid)?;
    let place = session.with_cursor(name, |cursor| cursor.current_tid(session, relid, &table.name))?;
    let place =
        place.map_err(|why| PgError::new(code::INVALID_CURSOR_STATE, format!("cursor \"{name}\" {why}")))?;
    let seen =
        place.map(|tid| table.heap.find_visible_version(tid, &env.scope.snapshot)).transpose()?.flatten();
    Ok(seen.map_or(Datum::Null, |tid| Datum::Tid(TidValue { block: tid.block, slot: tid.slot })))
}

impl Cursor {
    /// Returns the TID from which the cursor's current row was read. If no TID is available, the inner `Err` explains
    /// why, and the cursor stays usable.
    fn current_tid(
        &mut self,
        session: &Session,
        relid: Oid,
        table: &str,
    ) -> PgResult<Result<Option<Tid>, String>> {
        if !matches!(self.query, redoubt_routines::caller::CursorQuery::Planned(_)) {
            return Ok(Err("is not a SELECT query".into()));
        }
        let is_on_row = self.position > 0 && self.total_row_count.is_none_or(|count| self.position <= count);
        if is_on_row
            && self.scroll == ScrollMethod::Rescan
            && (self.returned_row_count != self.position || self.total_row_count == Some(self.position))
        {
            self.emit_rows(session, self.position, self.position, &mut |_, _| Ok(()))?;
        }
        let Some(execution) = self.statement.as_ref().map(RunningStatement::execution) else {
            return Ok(Err("is held from a previous transaction".into()));
        };
        let refuse = |why| Ok(Err(format!("{why} table \"{table}\"")));
        let place = match CursorRowMapping::for_plan(execution.plan(), relid) {
            CursorRowMapping::NotUpdatable => return refuse("is not a simply updatable scan of"),
            CursorRowMapping::FromRowLocks(locks) if locks.is_empty() => {
                return refuse("does not have a FOR UPDATE/SHARE reference to");
            }
            CursorRowMapping::FromRowLocks(locks) if locks.len() > 1 => {
                return refuse("has multiple FOR UPDATE/SHARE references to");
            }
            _ if !is_on_row => return Ok(Err("is not positioned on a row".into())),
            CursorRowMapping::FromRowLocks(_) if self.returned_row_count != self.position => {
                return refuse("is not a simply updatable scan of");
            }
            CursorRowMapping::FromRowLocks(locks) => execution.locked_row(locks[0]),
            CursorRowMapping::FromSingleScan if self.scroll == ScrollMethod::Materialize => {
                self.rows.row_table_and_tid(self.position)?
            }
            CursorRowMapping::FromSingleScan => execution.scanned_row(),
        };
        Ok(Ok(place.filter(|(of, _)| *of == relid).map(|(_, tid)| tid)))
    }
}
