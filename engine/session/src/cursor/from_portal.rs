//! The protocol's named portals as cursors. A query that changes nothing becomes a cursor at Bind, and any other
//! statement with rows when FETCH or MOVE names its portal.

use super::row_store::CursorRowStore;
use super::{Cursor, ScrollMethod};
use crate::portals::{Portal, PortalState};
use crate::session::Session;
use redoubt_analyze::Params;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_routines::caller::CursorQuery;
use redoubt_sql::tree::{FetchDirection, StatementKind, UtilityStatement};
use redoubt_statement::client::{Client, OutputColumn};
use redoubt_statement::run::{PlannedStatement, command_tag};
use std::sync::Arc;

impl Session {
    /// Handles Bind of a query to a named portal, which becomes a cursor. `columns` have the formats in which Execute
    /// sends rows.
    pub(crate) fn bind_cursor(
        &self,
        name: &str,
        planned: PlannedStatement,
        params: Vec<Datum>,
        columns: Arc<[OutputColumn]>,
        text: &str,
    ) -> PgResult<()> {
        let cursor = Cursor {
            columns,
            ..self.new_cursor(CursorQuery::Planned(planned), params, ScrollMethod::Never, text)?
        };
        self.cursors.borrow_mut().insert(name.to_string(), cursor);
        Ok(())
    }

    /// Handles Execute on a cursor: sends up to `limit` rows and returns how many were sent.
    pub(crate) fn execute_cursor(&self, name: &str, limit: u64, client: &mut dyn Client) -> PgResult<u64> {
        let direction = FetchDirection::Forward(limit.try_into().unwrap_or(i64::MAX));
        self.with_cursor(name, |cursor| {
            if let Some(plan) = cursor.plan() {
                self.count_planning_time(plan);
            }
            self.send_cursor_rows(cursor, direction, &cursor.columns.clone(), client)
        })
    }

    /// Replaces the portal of this name by a cursor at the same position, if the portal returns rows.
    pub(super) fn convert_portal_to_cursor(&self, name: &str) -> PgResult<()> {
        let found = self.portals.get(name).filter(|_| !name.is_empty());
        let found = found.map(|portal| (portal.prepared.clone(), portal.planned_statement.clone()));
        let Some((prepared, planned)) = found else { return Ok(()) };
        let params = Params::with_fixed_types(prepared.param_types.to_vec());
        let query = match (planned, prepared.utility.as_ref().map(|statement| &statement.kind)) {
            (Some(planned), _) if prepared.returns_rows() => {
                CursorQuery::Modifying(planned, Box::new(prepared.syntax_tree()?.clone()), params)
            }
            (_, Some(StatementKind::Utility(utility))) => match self.describe_utility(utility, &params)? {
                Some(columns) => CursorQuery::Utility(utility.clone(), params, columns),
                None => return Ok(()),
            },
            _ => return Ok(()),
        };
        let mut cursor = self.new_cursor(query, Vec::new(), ScrollMethod::Never, &prepared.text)?;
        if let Some(portal) = self.portals.take_named(name) {
            cursor.take_over(*portal)?;
            self.cursors.borrow_mut().insert(name.to_string(), cursor);
        }
        Ok(())
    }
}

impl Cursor {
    fn take_over(&mut self, portal: Portal) -> PgResult<()> {
        self.columns = match portal.planned_statement {
            Some(_) => portal.columns,
            None => crate::portal::with_formats(&self.text_columns, &portal.formats)?,
        };
        self.params = portal.params;
        self.declared_at_us = portal.bound_at_us;
        self.savepoint_level = portal.savepoint_level;
        self.has_failed = portal.state == PortalState::Failed;
        if portal.state == PortalState::Bound {
            self.table_definitions_at_open =
                portal.table_definitions_at_bind.or(self.table_definitions_at_open.take());
            return Ok(());
        }
        self.table_definitions_at_open = None;
        self.position = portal.sent_row_count;
        self.returned_row_count = portal.sent_row_count;
        self.statement = portal.statement;
        if let Some(held) = portal.held_rows {
            self.position = held.sent_row_count as u64;
            self.rows = CursorRowStore::from_store(held.rows);
            self.total_row_count = Some(self.rows.last_row_number());
        } else if self.statement.is_none() {
            self.total_row_count = Some(self.position);
        }
        Ok(())
    }

    /// Returns the command tag of an Execute that has sent the cursor's last `rows` rows.
    pub(crate) fn execute_tag(&self, rows: u64) -> String {
        match &self.query {
            CursorQuery::Planned(planned) | CursorQuery::Modifying(planned, ..) => {
                command_tag(&planned.plan, rows)
            }
            CursorQuery::Utility(utility, ..) => utility_tag(utility, rows),
        }
    }
}

/// Returns the command tag of a utility statement that returns rows.
pub(crate) fn utility_tag(utility: &UtilityStatement, rows: u64) -> String {
    match utility {
        UtilityStatement::Show { .. } => "SHOW".into(),
        UtilityStatement::Explain(_) => "EXPLAIN".into(),
        UtilityStatement::Call(_) => "CALL".into(),
        UtilityStatement::Fetch(_) => format!("FETCH {rows}"),
        _ => format!("SELECT {rows}"),
    }
}
