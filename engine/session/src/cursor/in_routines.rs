//! Cursors opened by routines. They can read from any statement that returns rows, and the cursor of a FOR loop
//! survives commits and rollbacks in the loop's body.

use super::declaration::choose_scroll_method;
use super::row_store::CursorRowStore;
use super::{Cursor, ScrollMethod};
use crate::session::Session;
use redoubt_analyze::Params;
use redoubt_analyze::query::ColumnType;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Datum, TupleDesc};
use redoubt_plan::{NodeKind, Plan};
use redoubt_routines::caller::{CursorQuery, ResultColumns, RowSink};
use redoubt_routines::routine::{call_result_columns, commit_in_modifying_loop_error, output_columns};
use redoubt_sql::tree::{FetchDirection, UtilityStatement};
use redoubt_statement::captured_output::CapturedOutput;
use redoubt_statement::client::OutputColumn;
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::pipeline::PlanOptions;
use redoubt_statement::run::BoundParams;
use redoubt_statement::scope::StatementScope;
use std::sync::Arc;

impl Session {
    /// Opens a cursor on behalf of a function (`SPI_cursor_open`).
    ///
    /// # Errors
    /// Fails with `42P03` if a cursor of this name already exists.
    pub(crate) fn open_cursor(
        &self,
        name: &str,
        query: CursorQuery,
        params: Vec<Datum>,
        scroll: Option<bool>,
        text: &str,
    ) -> PgResult<()> {
        if self.cursors.borrow().contains_key(name) || !name.is_empty() && self.portals.get(name).is_some() {
            return Err(PgError::new(code::DUPLICATE_CURSOR, format!("cursor \"{name}\" already in use")));
        }
        let scroll = match &query {
            CursorQuery::Planned(planned) => {
                let locks = planned.plan.nodes.iter().any(|node| matches!(node.kind, NodeKind::LockRows(_)));
                choose_scroll_method(scroll, &planned.plan, locks)
            }
            // A statement with side effects must not run twice.
            _ if scroll == Some(true) => ScrollMethod::Materialize,
            _ => ScrollMethod::Never,
        };
        let cursor = self.new_cursor(query, params, scroll, text)?;
        self.cursors.borrow_mut().insert(name.to_string(), cursor);
        Ok(())
    }

    /// Audits a new cursor's statement, and returns its columns.
    pub(super) fn audit_and_describe_cursor(
        &self,
        query: &CursorQuery,
        params: &[Datum],
        text: &str,
    ) -> PgResult<Arc<[OutputColumn]>> {
        match query {
            CursorQuery::Planned(planned) | CursorQuery::Modifying(planned, ..) => {
                let bound = BoundParams::from_numbered(&planned.param_types, params);
                self.tx().audit_plan(&planned.plan, Some(self.audited_text(text)), bound)?.finish(0);
                Ok(planned.columns.clone())
            }
            CursorQuery::Utility(_, _, columns) => {
                let attributes = columns
                    .iter()
                    .map(|(name, ty)| Attribute::new(name.clone(), ty.type_oid).with_typmod(ty.typmod));
                let desc = TupleDesc::new(Vec::from_iter(attributes));
                output_columns(&StatementScope::current(self.tx())?, &desc)
            }
        }
    }

    /// Moves a cursor on behalf of a function. Returns its columns and the number of rows fetched.
    ///
    /// # Errors
    /// Fails with `34000` if there is no cursor of this name, or if the query fails.
    pub(crate) fn advance_cursor(
        &self,
        name: &str,
        direction: FetchDirection,
        sink: RowSink<'_>,
    ) -> PgResult<(ResultColumns, u64)> {
        self.with_cursor(name, |cursor| Ok((cursor.typed_columns(), cursor.fetch(self, direction, sink)?)))
    }

    /// Returns the columns of a utility statement that returns rows. Unlike a client, a routine sees domain types
    /// rather than their base types.
    pub(crate) fn describe_utility(
        &self,
        utility: &UtilityStatement,
        params: &Params,
    ) -> PgResult<Option<ResultColumns>> {
        let typed = |columns: &[OutputColumn]| -> ResultColumns {
            let ty = |column: &OutputColumn| ColumnType {
                type_oid: column.type_oid,
                typmod: column.typmod,
                collation: 0,
            };
            columns.iter().map(|column| (column.name.clone(), ty(column))).collect()
        };
        Ok(match utility {
            UtilityStatement::Execute(execute) => {
                let prepared = self.find_prepared(execute.name.as_str())?;
                if prepared.plannable_tree.is_none() || !prepared.returns_rows() {
                    return Ok(None);
                }
                let dml = prepared.syntax_tree()?;
                let params = Params::with_fixed_types(prepared.param_types.to_vec()).for_describe_only();
                Some(self.analyzed_columns(dml, params).map_err(redoubt_analyze::without_position)?.1)
            }
            UtilityStatement::Fetch(fetch) if !fetch.is_move => {
                self.cursors.borrow().get(fetch.cursor.as_str()).map(Cursor::typed_columns)
            }
            UtilityStatement::Call(call) => {
                call_result_columns(self.tx(), call, params)?.as_deref().map(typed)
            }
            UtilityStatement::Show { name } => Some(typed(&crate::show::result_columns(name.as_deref()))),
            UtilityStatement::Explain(explain) => Some(typed(&crate::explain::result_columns(explain))),
            _ => None,
        })
    }

    /// Stores a cursor's remaining rows and converts it to a WITH HOLD cursor.
    pub(crate) fn hold_cursor(&self, name: &str) -> PgResult<()> {
        // Remove the cursor from the table while it runs, because its query may use other cursors.
        let Some(mut cursor) = self.cursors.borrow_mut().remove(name) else { return Ok(()) };
        let kept = match cursor.query {
            CursorQuery::Modifying(..) => Err(commit_in_modifying_loop_error()),
            _ if cursor.snapshot.is_some() => cursor.materialize_all(self),
            _ => Ok(()),
        };
        cursor.is_holdable |= kept.is_ok();
        self.reinsert_cursor(name.to_string(), cursor);
        kept
    }
}

impl Cursor {
    fn typed_columns(&self) -> ResultColumns {
        let of_plan =
            |plan: &Plan| plan.columns.iter().map(|column| (column.name.clone(), column.ty)).collect();
        match &self.query {
            CursorQuery::Planned(planned) | CursorQuery::Modifying(planned, ..) => of_plan(&planned.plan),
            CursorQuery::Utility(_, _, columns) => columns.clone(),
        }
    }

    /// Runs the cursor's data-modifying statement to completion, if it has one that has not run yet. The statement sees
    /// the current rows and table definitions.
    pub(super) fn run_modifying_statement(&mut self, session: &Session) -> PgResult<()> {
        let (CursorQuery::Modifying(old, dml, params), Some(definitions)) =
            (&self.query, self.table_definitions_at_open.take())
        else {
            return Ok(());
        };
        let tx = session.tx();
        tx.txn().advance_command()?;
        let new = definitions.replace_if_outdated(tx, &old.plan, || {
            tx.plan_with(dml, params, &PlanOptions::for_routine(None)).map_err(|error| {
                match error.fields().position {
                    Some(_) => redoubt_analyze::without_position(error),
                    None => error,
                }
            })
        })?;
        let plan = &new.as_ref().unwrap_or(old).plan;
        let types = |plan: &Plan| {
            Vec::from_iter(plan.columns.iter().map(|column| (column.ty.type_oid, column.ty.typmod)))
        };
        if types(plan) != types(&old.plan) {
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "cached plan must not change result type"));
        }
        tx.check_read_only(plan)?;
        let scope = StatementScope::current(tx)?;
        self.statement
            .insert(tx.start_with_new_execution(plan, &self.params, StatementCallerKind::Client))
            .run_dml_to_completion(&scope)?;
        tx.txn().advance_command()
    }

    /// Runs the cursor's utility statement, if it has one that has not run yet, and stores the rows.
    pub(super) fn run_utility(&mut self, session: &Session) -> PgResult<()> {
        let (CursorQuery::Utility(utility, params, columns), None) = (&self.query, self.total_row_count)
        else {
            return Ok(());
        };
        if session.describe_utility(utility, params)?.as_ref() != Some(columns) {
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "cached plan must not change result type"));
        }
        session.tx().txn().advance_command()?;
        let (mut captured, bound) = (
            CapturedOutput::with_row_store(session.tx().work_limits()),
            BoundParams::from_named(params, &self.params),
        );
        // Even if a client fetches from the cursor, the statement belongs to a routine and must not end the
        // transaction.
        redoubt_routines::routine::with_stack_check(session.tx(), || {
            session.run_bound_utility(utility, &self.text, bound, &mut captured)
        })?;
        self.rows = CursorRowStore::from_store(captured.take_rows());
        self.total_row_count = Some(self.rows.last_row_number());
        Ok(())
    }
}
