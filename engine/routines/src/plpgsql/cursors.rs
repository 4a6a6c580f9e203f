//! Cursors in PL/pgSQL. They belong to the session and may outlive the call. A variable of type `refcursor` contains a
//! cursor's name.

use super::expression::{BoundQuery, Expression, ResultColumns, TypedValue};
use super::machine::Machine;
use super::program::*;
use super::query::TEXT_TYPE;
use super::run::Flow;
use crate::caller::CursorQuery;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_sql::tree::FetchDirection;
use redoubt_statement::pipeline::PlanOptions;
use redoubt_statement::running::changes_rows;

impl Machine<'_> {
    /// Returns the cursor name that a variable contains, or an error if it is NULL.
    fn cursor_name(&self, slot: Slot) -> PgResult<String> {
        match &self.values[slot] {
            Datum::Null => {
                let name = &self.function.variables[slot].name;
                let message = format!("cursor variable \"{name}\" is null");
                Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, message))
            }
            value => Ok(value.as_str()?.to_string()),
        }
    }

    /// Returns the name for a cursor that is about to be opened: the variable's value or, if that is NULL, a generated
    /// unique name.
    fn new_cursor_name(&mut self, slot: Slot) -> PgResult<String> {
        if !self.values[slot].is_null() {
            return self.cursor_name(slot);
        }
        self.function.variables[slot].check_assignable()?;
        let counter = &self.caller.routines.unnamed_portal_count;
        counter.set(counter.get() + 1);
        let name = format!("<unnamed portal {}>", counter.get());
        self.set_variable(slot, TypedValue { datum: Datum::text(name.as_str()), ty: TEXT_TYPE })?;
        Ok(name)
    }

    /// Executes OPEN for a bound cursor, which was declared with its query.
    pub fn open_bound_cursor(&mut self, slot: Slot, arguments: &[Expression]) -> PgResult<()> {
        let function = self.function;
        let declared = function.variables[slot].cursor_index.map(|at| &function.cursors[at]);
        let declared = declared.ok_or_else(|| PgError::internal("an unbound cursor has no query"))?;
        for (parameter, argument) in declared.parameters.iter().zip(arguments) {
            let value = self.evaluate(argument)?;
            self.set_variable(*parameter, value)?;
        }
        self.open_cursor_for_query(slot, declared.scroll, &declared.query)
    }

    fn open_cursor_for_query(
        &mut self,
        slot: Slot,
        scroll: Option<bool>,
        query: &Expression,
    ) -> PgResult<()> {
        let name = self.new_cursor_name(slot)?;
        self.begin_statement()?;
        let (planned, values) = match query.utility() {
            Some(utility) => {
                (self.utility_cursor_query(utility, query.params(self))?, query.parameter_values(self))
            }
            None => match query.plan(self).map_err(|error| query.annotate_error(error))? {
                BoundQuery { planned, .. } if planned.plan.has_derived_joins && planned.plan.read_only => {
                    let planned = self.plan_for_current_of(&query.dml_statement()?, &query.params(self))?;
                    (CursorQuery::Planned(planned), query.parameter_values(self))
                }
                BoundQuery { planned, values, .. } if changes_rows(&planned.plan) => (
                    CursorQuery::Modifying(planned, Box::new(query.dml_statement()?), query.params(self)),
                    values,
                ),
                BoundQuery { planned, values, .. } => (CursorQuery::Planned(planned), values),
            },
        };
        self.invalidate_scope();
        self.caller.host.open_cursor(&name, planned, values, scroll, &query.origin.text)
    }

    /// Executes OPEN ... FOR.
    pub fn open_unbound_cursor(
        &mut self,
        slot: Slot,
        scroll: Option<bool>,
        rows: &QuerySource,
    ) -> PgResult<()> {
        match rows {
            QuerySource::Query(query) => self.open_cursor_for_query(slot, scroll, query),
            QuerySource::Execute(query, using) => {
                let (planned, values, text) = self.plan_dynamic(query, using)?;
                let name = self.new_cursor_name(slot)?;
                self.caller.host.open_cursor(&name, planned, values, scroll, &text)
            }
        }
    }

    /// Plans a query as DECLARE does, without the rewrites that hide a table's row from WHERE CURRENT OF.
    pub(super) fn plan_for_current_of(
        &self,
        query: &redoubt_sql::tree::DmlStatement,
        params: &redoubt_analyze::Params,
    ) -> PgResult<redoubt_statement::run::PlannedStatement> {
        self.caller.tx.plan_with(query, params, &PlanOptions::for_cursor())
    }

    pub fn close_cursor(&mut self, slot: Slot) -> PgResult<()> {
        let name = self.cursor_name(slot)?;
        self.caller.host.close_cursor(&name)
    }

    /// Executes FETCH or MOVE.
    pub fn fetch(
        &mut self,
        slot: Slot,
        direction: &Direction,
        is_move: bool,
        into: &[Target],
    ) -> PgResult<()> {
        let count = |machine: &mut Self, by: &Expression| {
            machine.eval_integer(by)?.map(i64::from).ok_or_else(|| {
                let message = "relative or absolute cursor position is null";
                PgError::new(code::NULL_VALUE_NOT_ALLOWED, message)
            })
        };
        let direction = match direction {
            Direction::Forward(rows) => FetchDirection::Forward(*rows),
            Direction::ForwardByExpression(by, sign) => FetchDirection::Forward(count(self, by)? * sign),
            Direction::Absolute(row) => FetchDirection::Absolute(*row),
            Direction::AbsoluteByExpression(row) => FetchDirection::Absolute(count(self, row)?),
            Direction::RelativeByExpression(by) => FetchDirection::Relative(count(self, by)?),
        };
        // A negative row count moves backward.
        let direction = match direction {
            FetchDirection::Forward(rows) if rows < 0 => FetchDirection::Backward(-rows),
            other => other,
        };
        let name = self.cursor_name(slot)?;
        let (columns, row, passed) = self.move_cursor(&name, direction)?;
        if !is_move {
            self.assign_row(into, row.as_deref(), &columns)?;
        }
        self.row_count = passed;
        self.set_found(passed > 0);
        Ok(())
    }

    /// Moves a cursor. Returns its columns, the last row that it moved over, and the number of rows.
    fn move_cursor(
        &mut self,
        name: &str,
        direction: FetchDirection,
    ) -> PgResult<(ResultColumns, Option<Vec<Datum>>, u64)> {
        self.invalidate_scope();
        let mut row = None;
        let (columns, passed) = self.caller.host.advance_cursor(name, direction, &mut |values, _| {
            row = Some(values.to_vec());
            Ok(())
        })?;
        Ok((columns, row, passed))
    }

    /// Executes a FOR loop over a bound cursor, which is open for the duration of the loop.
    pub fn run_cursor_loop(
        &mut self,
        target: Slot,
        cursor: Slot,
        arguments: &[Expression],
        body: &Loop,
    ) -> PgResult<Flow> {
        let had_name = !self.values[cursor].is_null();
        self.open_bound_cursor(cursor, arguments)?;
        let name = self.cursor_name(cursor)?;
        self.caller.routines.loop_cursor_names.borrow_mut().push(name.clone());
        let ended = self.iterate_cursor(&name, target, body);
        self.caller.routines.loop_cursor_names.borrow_mut().pop();
        // Close the cursor even after an error, because a transaction abort would not close it if it has become
        // holdable.
        let closed = self.caller.host.close_cursor(&name);
        let (found, flow) = ended?;
        closed?;
        if !had_name {
            self.values[cursor] = Datum::Null;
        }
        self.set_found(found);
        Ok(flow)
    }

    /// Runs the loop's body for each row of a cursor. Returns whether there was any row, and how execution continues.
    fn iterate_cursor(&mut self, name: &str, target: Slot, body: &Loop) -> PgResult<(bool, Flow)> {
        let (targets, mut found) = ([Target { slot: target, path: Vec::new() }], false);
        loop {
            let (columns, row, passed) = self.move_cursor(name, FetchDirection::Forward(1))?;
            if passed == 0 {
                return Ok((found, Flow::Next));
            }
            found = true;
            self.assign_row(&targets, row.as_deref(), &columns)?;
            if let Some(ended) = self.run_iteration(body)? {
                return Ok((true, ended));
            }
        }
    }
}
