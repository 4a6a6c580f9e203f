//! Executes PL/pgSQL statements (PostgreSQL's src/pl/plpgsql/src/pl_exec.c).

use super::expression::{Expression, ResultColumns, TypedValue};
use super::machine::Machine;
use super::program::*;
use redoubt_analyze::query::ColumnType;
use redoubt_error::corruption::report_if_corruption;
use redoubt_error::{ErrorClass, PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, types};
use redoubt_sql::plpgsql::tree::DiagnosticsItem;
use redoubt_version::Behavior;

/// Where execution continues after a statement.
#[derive(Clone, Debug)]
pub(super) enum Flow {
    /// Continue with the next statement.
    Next,
    /// Continue after the block or loop with this ID.
    Exit(usize),
    /// Continue with the next iteration of the loop with this ID.
    Continue(usize),
    Return,
}

impl Machine<'_> {
    /// Runs statements in sequence, and then restores the position (line and activity) that errors report.
    #[inline(never)]
    pub fn run_statements(&mut self, statements: &[Statement]) -> PgResult<Flow> {
        let before = (self.line, self.error_context_activity);
        let flow = self.run_without_restoring_position(statements)?;
        self.set_line_and_activity(before);
        Ok(flow)
    }

    /// Runs statements in sequence. Afterwards, error messages still report the position of the last statement
    /// executed.
    #[inline(always)]
    fn run_without_restoring_position(&mut self, statements: &[Statement]) -> PgResult<Flow> {
        let backend = &self.caller.tx.session_info.backend;
        // Check for interrupts here too, because a loop's body may be empty.
        if statements.is_empty() {
            backend.check_for_interrupts()?;
        }
        for statement in statements {
            self.set_line_and_activity((statement.line, statement.name));
            backend.check_for_interrupts().map_err(|error| self.with_function_context(error))?;
            if let StatementOp::Assign { target, value, directly_assignable_type } = &statement.kind {
                self.run_assignment(target, value, *directly_assignable_type)
                    .map_err(|error| self.with_function_context(error))?;
                continue;
            }
            match self.run_statement(&statement.kind).map_err(|error| self.with_function_context(error))? {
                Flow::Next => {}
                other => return Ok(other),
            }
        }
        Ok(Flow::Next)
    }

    #[inline(always)]
    fn run_assignment(&mut self, target: &Target, value: &Expression, plain_type: Oid) -> PgResult<()> {
        if matches!(self.values[target.slot], Datum::Array(_)) && self.append_in_place(target, value)? {
            return Ok(());
        }
        if !self.is_program_verified(value.program_index)? {
            let computed = self.evaluate_slow_path(value)?;
            return self.assign_with_error_context(target, computed, value);
        }
        let (output, ty) = self
            .run_verified_program(value.program_index)
            .map_err(|error| value.annotate_program_error(error))?;
        if plain_type == ty.type_oid && move_unless_null(&mut self.values, output, target.slot) {
            return Ok(());
        }
        let computed = self.take_output((output, ty));
        self.assign_with_error_context(target, computed, value)
    }

    #[inline(never)]
    fn assign_with_error_context(
        &mut self,
        target: &Target,
        value: TypedValue,
        of: &Expression,
    ) -> PgResult<()> {
        self.assign_with_field_fast_path(target, value).map_err(|error| {
            // Such an error is about the field or subscript on the left-hand side, so quote the assignment's text.
            let is_about_part = !target.path.is_empty() && error.class() == ErrorClass::SyntaxOrAccessRule;
            if is_about_part { of.annotate_error(error) } else { error }
        })
    }

    /// Adds this function's current position to an error's context, unless an inner statement has already done so.
    #[cold]
    pub fn with_function_context(&mut self, error: PgError) -> PgError {
        if std::mem::replace(&mut self.error_has_context, true) {
            return error;
        }
        error.context(self.context_line())
    }

    /// Returns the context line that describes the function's current position.
    pub fn context_line(&self) -> String {
        Self::format_context_line(&self.function.signature, self.line, self.error_context_activity)
    }

    /// Extends an error context whose last line describes this function, by appending the context lines of all calling
    /// functions.
    fn append_caller_context(&self, context: String) -> String {
        let mut lines = vec![context];
        let sql_stack = self.caller.routines.sql_stack.borrow();
        let in_sql = |depth: usize| {
            sql_stack
                .iter()
                .rev()
                .filter(move |frame| frame.plpgsql_depth == depth)
                .map(|frame| frame.context_line())
        };
        for (at, frame) in self.caller.routines.plpgsql_stack.borrow().iter().enumerate().rev().skip(1) {
            lines.extend(in_sql(at + 1));
            lines.extend(frame.statement.as_ref().map(|statement| statement.context_line()));
            lines.push(Self::format_context_line(
                &frame.function.signature,
                frame.line,
                frame.error_context_activity,
            ));
        }
        lines.extend(in_sql(0));
        lines.join("\n")
    }

    fn format_context_line(signature: &str, line: u32, doing: &str) -> String {
        match (line, doing) {
            (0, "") => format!("PL/pgSQL function {signature}"),
            (0, doing) => format!("PL/pgSQL function {signature} {doing}"),
            (line, doing) if doing.starts_with("during") => {
                format!("PL/pgSQL function {signature} line {line} {doing}")
            }
            (line, doing) => format!("PL/pgSQL function {signature} line {line} at {doing}"),
        }
    }

    #[inline(never)]
    fn run_statement(&mut self, kind: &StatementOp) -> PgResult<Flow> {
        if self.pending_rows.is_some() && !kind.is_control_flow() {
            self.store_pending_rows()?;
        }
        match kind {
            StatementOp::Block(block) => return self.run_block(block),
            StatementOp::Assign { .. } => unreachable!("the caller has met assignments"),
            StatementOp::If { branches, otherwise } => {
                for (condition, body) in branches {
                    if self.eval_condition(condition)? {
                        return self.run_statements(body);
                    }
                }
                if !otherwise.is_empty() {
                    return self.run_statements(otherwise);
                }
            }
            StatementOp::Case { test_slot_and_expr: subject, branches, otherwise } => {
                return self.run_case(subject.as_ref(), branches, otherwise.as_deref());
            }
            StatementOp::Loop(body) => return self.run_while_loop(None, body),
            StatementOp::While(condition, body) => return self.run_while_loop(Some(condition), body),
            StatementOp::ForIntegers { target, reverse, from, to, by, body } => {
                return self.run_integer_loop(*target, *reverse, (from, to, by.as_deref()), body);
            }
            StatementOp::ForRows { targets, rows, body } => return self.run_query_loop(targets, rows, body),
            StatementOp::ForCursor { target, cursor, arguments, body } => {
                return self.run_cursor_loop(*target, *cursor, arguments, body);
            }
            StatementOp::Foreach { target, slice_dimensions, array, body } => {
                return self.run_foreach(target, *slice_dimensions, array, body);
            }
            StatementOp::Exit { target_id, is_continue, condition } => {
                if let Some(condition) = condition
                    && !self.eval_condition(condition)?
                {
                    return Ok(Flow::Next);
                }
                return Ok(if *is_continue { Flow::Continue(*target_id) } else { Flow::Exit(*target_id) });
            }
            StatementOp::Return(value) => {
                if let Some(value) = value {
                    self.set_return_value(value)?;
                    self.return_untyped_field_mask = value.untyped_literal_field_mask;
                }
                return Ok(Flow::Return);
            }
            StatementOp::ReturnNext(value) => self.return_next(value.as_ref())?,
            StatementOp::ReturnRows(rows) => self.return_query(rows)?,
            StatementOp::Raise(raise) => self.raise(raise)?,
            StatementOp::Assert(condition, message) => self.assert(condition, message.as_ref())?,
            StatementOp::Perform(query) => {
                let count = self.run_query(query, None, false)?;
                self.set_found(count > 0);
            }
            StatementOp::Sql { query, into } => self.run_sql(query, into.as_ref())?,
            StatementOp::Execute { query, using, into } => {
                self.run_execute_statement(query, using, into.as_ref())?
            }
            StatementOp::GetDiagnostics { is_stacked, items } => {
                self.run_get_diagnostics(*is_stacked, items)?
            }
            StatementOp::OpenBoundCursor { cursor, arguments } => {
                self.open_bound_cursor(*cursor, arguments)?
            }
            StatementOp::OpenUnboundCursor { cursor, scroll, query_source: rows } => {
                self.open_unbound_cursor(*cursor, *scroll, rows)?
            }
            StatementOp::Fetch { cursor, direction, is_move, into } => {
                self.fetch(*cursor, direction, *is_move, into)?;
            }
            StatementOp::Close(cursor) => self.close_cursor(*cursor)?,
            StatementOp::EndTransaction { is_commit, chain } => self.end_transaction(*is_commit, *chain)?,
            StatementOp::Null => {}
        }
        Ok(Flow::Next)
    }

    fn set_return_value(&mut self, value: &Expression) -> PgResult<()> {
        // RETURN NEW and RETURN OLD need no compiled expression.
        if let (Some(slot), Some((new, old))) = (value.only_variable, self.function.trigger_row_slots)
            && (slot == new || slot == old)
            && let Datum::Record(row) = &self.values[slot]
        {
            let ty = ColumnType { type_oid: row.type_oid, typmod: -1, collation: 0 };
            self.return_value = Some(TypedValue { datum: Datum::Record(row.clone()), ty });
            return Ok(());
        }
        let value = self.evaluate(value)?;
        if !matches!(value.datum, Datum::Null | Datum::Record(_))
            && matches!(self.function.result_shape, crate::routine::ResultShape::Row { .. })
        {
            return Err(super::returns::not_composite_error());
        }
        self.return_value = Some(value);
        Ok(())
    }

    pub fn set_found(&mut self, found: bool) {
        let slot = self.function.found_slot;
        self.values[slot].set(Datum::Bool(found));
    }

    /// Executes a block: initializes its variables, and runs its body under its exception handlers if it has any.
    pub fn run_block(&mut self, block: &Block) -> PgResult<Flow> {
        for (slot, line, default) in &block.initializers {
            let before = (self.line, self.error_context_activity);
            self.set_line_and_activity((*line, "during statement block local variable initialization"));
            let ty = self.variable_type(*slot);
            let value = match default {
                Some(default) => self.evaluate(default)?,
                None if self.function.variables[*slot].cursor_index.is_some()
                    && !Behavior::UnnamedCursors.is_enabled() =>
                {
                    TypedValue { datum: Datum::Text(self.function.variables[*slot].name.clone()), ty }
                }
                // Use a NULL of the base type, so that the cast lets a domain reject it.
                None => TypedValue { datum: Datum::Null, ty: self.domain_base_type(ty)? },
            };
            self.set_variable(*slot, value)?;
            self.set_line_and_activity(before);
        }
        let flow = match &block.handlers {
            None => self.run_statements(&block.body)?,
            Some(handlers) => self.run_with_handlers(&block.body, handlers)?,
        };
        Ok(match flow {
            Flow::Exit(id) if id == block.id => Flow::Next,
            other => other,
        })
    }

    /// Runs statements in a subtransaction. If they fail, rolls it back and runs the matching exception handler.
    fn run_with_handlers(&mut self, body: &[Statement], handlers: &ExceptionSection) -> PgResult<Flow> {
        let before = (self.line, self.error_context_activity);
        self.store_pending_rows()?;
        self.caller.tx.host.begin_subtransaction()?;
        self.invalidate_scope();
        let (level, writing_loops) = (self.caller.tx.subtransaction_depth(), self.active_dml_loop_count);
        let result = self.run_statements(body);
        self.active_dml_loop_count = writing_loops;
        self.invalidate_scope();
        let error = match result {
            Ok(flow) => {
                self.caller.tx.host.commit_subtransaction();
                return Ok(flow);
            }
            Err(error) => error,
        };
        while self.caller.tx.subtransaction_depth() >= level {
            self.caller.tx.host.abort_subtransaction();
        }
        let catches = |(caught, _): &&(Vec<HandlerCondition>, Vec<Statement>)| {
            caught.iter().any(|one| one.catches(&error))
        };
        let is_fatal = error.fields().severity > redoubt_error::Severity::Error;
        let Some((_, body)) = handlers.clauses.iter().find(catches).filter(|_| !is_fatal) else {
            return Err(error);
        };
        report_if_corruption(&error, Some(&self.caller.tx.session_info.database_name));
        self.error_has_context = false;
        self.set_line_and_activity(before);
        self.values[handlers.sqlstate] = Datum::text(error.code().as_str());
        self.values[handlers.sqlerrm] = Datum::text(error.message());
        self.errors_being_handled.push(error);
        let flow = self.run_statements(body);
        self.errors_being_handled.pop();
        flow
    }

    fn run_case(
        &mut self,
        subject: Option<&(Slot, Expression)>,
        branches: &[(Expression, Vec<Statement>)],
        otherwise: Option<&[Statement]>,
    ) -> PgResult<Flow> {
        if let Some((slot, subject)) = subject {
            let value = self.evaluate(subject)?;
            self.set_case_value(*slot, value);
        }
        for (condition, body) in branches {
            if self.eval_condition(condition)? {
                return self.run_statements(body);
            }
        }
        match otherwise {
            Some(body) => self.run_statements(body),
            None => Err(PgError::new(code::CASE_NOT_FOUND, "case not found")
                .hint("CASE statement is missing ELSE part.")),
        }
    }

    /// Runs one iteration of a loop's body. If that ends the loop, returns how execution continues after it.
    pub fn run_iteration(&mut self, body: &Loop) -> PgResult<Option<Flow>> {
        Ok(body.flow_after_loop(self.run_statements(&body.body)?))
    }

    fn run_while_loop(&mut self, condition: Option<&Expression>, body: &Loop) -> PgResult<Flow> {
        loop {
            if let Some(condition) = condition
                && !self.eval_condition(condition)?
            {
                return Ok(Flow::Next);
            }
            if let Some(flow) = self.run_iteration(body)? {
                return Ok(flow);
            }
        }
    }

    #[inline(never)]
    fn run_integer_loop(
        &mut self,
        target: Slot,
        reverse: bool,
        (from, to, by): (&Expression, &Expression, Option<&Expression>),
        body: &Loop,
    ) -> PgResult<Flow> {
        let null = |what: &str| {
            let message = format!("{what} of FOR loop cannot be null");
            PgError::new(code::NULL_VALUE_NOT_ALLOWED, message)
        };
        let mut at = self.eval_integer(from)?.ok_or_else(|| null("lower bound"))?;
        let to = self.eval_integer(to)?.ok_or_else(|| null("upper bound"))?;
        let by = match by {
            None => 1,
            Some(by) => self.eval_integer(by)?.ok_or_else(|| null("BY value"))?,
        };
        if by <= 0 {
            let message = "BY value of FOR loop must be greater than zero";
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        }
        let step = if reverse { -by } else { by };
        let distance = (i64::from(to) - i64::from(at)) * i64::from(step.signum());
        let (found, mut flow) = (distance >= 0, Flow::Next);
        let rounds = if found { distance / i64::from(by) + 1 } else { 0 };
        for _ in 0..rounds {
            match &mut self.values[target] {
                Datum::Int4(old) => *old = at,
                other => *other = Datum::Int4(at),
            }
            // Nothing can fail between two iterations, so the position does not need to be restored.
            if let Some(ended) = body.flow_after_loop(self.run_without_restoring_position(&body.body)?) {
                flow = ended;
                break;
            }
            // The counter can only wrap around after the last iteration.
            at = at.wrapping_add(step);
        }
        self.set_found(found);
        Ok(flow)
    }

    fn run_foreach(
        &mut self,
        target: &[Target],
        slice: i32,
        array: &Expression,
        body: &Loop,
    ) -> PgResult<Flow> {
        let value = self.evaluate(array)?;
        let mismatch = |message: String| PgError::new(code::DATATYPE_MISMATCH, message);
        if value.datum.is_null() {
            let message = "FOREACH expression must not be null";
            return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, message));
        }
        let Datum::Array(array) = &value.datum else {
            let scope = self.cached_scope()?;
            let shown = scope.catalog().format_type(value.ty.type_oid, None, &scope.search_path)?;
            return Err(mismatch(format!("FOREACH expression must yield an array, not type {shown}")));
        };
        let dimensions = array.dims.len() as i32;
        if slice < 0 || slice > dimensions {
            let message = format!("slice dimension ({slice}) is out of the valid range 0..{dimensions}");
            return Err(PgError::new(code::ARRAY_SUBSCRIPT_ERROR, message));
        }
        if let [only] = target
            && only.path.is_empty()
        {
            let into = self.variable_type(only.slot).type_oid;
            let is_array = into != types::RECORD
                && self.catalog_lookup(|catalog| catalog.require_type_info(into))?.is_array();
            if slice > 0 && !is_array {
                return Err(mismatch("FOREACH ... SLICE loop variable must be of an array type".into()));
            }
            if slice == 0 && is_array {
                return Err(mismatch("FOREACH loop variable must not be of an array type".into()));
            }
        }
        let element = ColumnType { type_oid: array.elem_type, typmod: value.ty.typmod, collation: 0 };
        let inner = &array.dims[(dimensions - slice) as usize..];
        let size: usize = inner.iter().map(|dimension| dimension.len as usize).product();
        let columns: ResultColumns = std::sync::Arc::new([("value".into(), element)]);
        let (mut found, mut flow) = (false, Flow::Next);
        for part in array.elems.chunks(size.max(1)) {
            found = true;
            if let (0, [_, _, ..], [Datum::Record(row)]) = (slice, target, part) {
                let live = row.desc.attrs.iter().zip(&row.fields).filter(|(column, _)| !column.dropped);
                let (columns, fields): (Vec<_>, Vec<_>) = live
                    .map(|(column, value)| {
                        (
                            (
                                column.name.clone(),
                                ColumnType { type_oid: column.type_oid, typmod: column.typmod, collation: 0 },
                            ),
                            value.clone(),
                        )
                    })
                    .unzip();
                self.assign_row(target, Some(&fields), &columns.into())?;
            } else if let (0, [only], [row @ (Datum::Record(_) | Datum::Null)]) = (slice, target, part) {
                self.assign(only, TypedValue { datum: row.clone(), ty: columns[0].1 })?;
            } else if slice == 0 {
                self.assign_row(target, Some(part), &columns)?;
            } else {
                let part = redoubt_functions::ArrayValue::with_dims(array.elem_type, inner, part.to_vec())?;
                let datum = Datum::Array(std::sync::Arc::new(part));
                self.assign(&target[0], TypedValue { datum, ty: value.ty })?;
            }
            if let Some(ended) = self.run_iteration(body)? {
                flow = ended;
                break;
            }
        }
        self.set_found(found);
        Ok(flow)
    }

    fn run_get_diagnostics(&mut self, stacked: bool, items: &[(Target, DiagnosticsItem)]) -> PgResult<()> {
        if stacked && self.errors_being_handled.is_empty() {
            let message = "GET STACKED DIAGNOSTICS cannot be used outside an exception handler";
            return Err(PgError::new(code::STACKED_DIAGNOSTICS_ACCESSED_WITHOUT_ACTIVE_HANDLER, message));
        }
        for (target, item) in items {
            let value = self.diagnostics_item_value(*item);
            self.assign(target, value)?;
        }
        Ok(())
    }

    fn diagnostics_item_value(&self, item: DiagnosticsItem) -> TypedValue {
        use DiagnosticsItem as I;
        let value =
            |datum, type_oid| TypedValue { datum, ty: ColumnType { type_oid, typmod: -1, collation: 0 } };
        let text = |text: &str| value(Datum::text(text), types::TEXT);
        match item {
            I::RowCount => return value(Datum::Int8(self.row_count as i64), types::INT8),
            I::RoutineOid => {
                return value(
                    Datum::Oid(self.function.proc_row.as_ref().map_or(0, |row| row.oid)),
                    types::OID,
                );
            }
            I::Context => return text(&self.append_caller_context(self.context_line())),
            _ => {}
        }
        let fields = self.errors_being_handled.last().expect("the caller has looked").fields();
        let field = |field: &Option<String>| text(field.as_deref().unwrap_or_default());
        match item {
            I::ErrorContext => text(&self.append_caller_context(fields.context.clone().unwrap_or_default())),
            I::ErrorDetail => field(&fields.detail),
            I::ErrorHint => field(&fields.hint),
            I::ReturnedSqlstate => text(fields.code.as_str()),
            I::ColumnName => field(&fields.column),
            I::ConstraintName => field(&fields.constraint),
            I::DatatypeName => field(&fields.data_type),
            I::TableName => field(&fields.table),
            I::SchemaName => field(&fields.schema),
            _ => text(&fields.message),
        }
    }

    fn end_transaction(&mut self, commit: bool, chain: bool) -> PgResult<()> {
        if self.atomic {
            return Err(PgError::new(
                code::INVALID_TRANSACTION_TERMINATION,
                "invalid transaction termination",
            ));
        }
        if self.caller.tx.subtransaction_depth() > 0 {
            let verb = if commit { "commit" } else { "roll back" };
            let message = format!("cannot {verb} while a subtransaction is active");
            return Err(PgError::new(code::INVALID_TRANSACTION_TERMINATION, message));
        }
        if self.active_dml_loop_count > 0 {
            return Err(crate::routine::commit_in_modifying_loop_error());
        }
        self.invalidate_scope();
        self.caller.materialize_loop_queries()?;
        let cursors = self.caller.routines.loop_cursor_names.borrow().clone();
        cursors.iter().try_for_each(|name| self.caller.host.hold_cursor(name))?;
        self.caller.tx.host.end_transaction_in_procedure(commit, chain)
    }
}

/// Moves a value from one index of `values` to another, and returns false if it is NULL. An integer is copied instead,
/// so that both entries keep their `Datum` variant.
#[inline(always)]
fn move_unless_null(values: &mut [Datum], from: Slot, to: Slot) -> bool {
    match values.get_disjoint_mut([from, to]) {
        Ok([Datum::Int4(from), Datum::Int4(to)]) => *to = *from,
        Ok([Datum::Int8(from), Datum::Int8(to)]) => *to = *from,
        Ok([from, to]) if !from.is_null() => to.set(std::mem::replace(from, Datum::Null)),
        _ => return false,
    }
    true
}

impl Loop {
    /// If the outcome `flow` of the loop's body ends this loop, returns how execution continues after the loop.
    #[inline(always)]
    fn flow_after_loop(&self, flow: Flow) -> Option<Flow> {
        match flow {
            Flow::Next => None,
            Flow::Continue(id) if id == self.id => None,
            Flow::Exit(id) if id == self.id => Some(Flow::Next),
            other => Some(other),
        }
    }
}

impl HandlerCondition {
    /// Whether this condition matches an error. OTHERS matches neither query cancellation nor assertion failures.
    fn catches(self, error: &PgError) -> bool {
        let found = error.code();
        match self {
            HandlerCondition::Others => {
                found != code::ASSERT_FAILURE && !redoubt_txn::Interrupt::is_cancellation(error)
            }
            HandlerCondition::Code(wanted) if wanted.as_str().ends_with("000") => {
                found.as_str()[..2] == wanted.as_str()[..2]
            }
            HandlerCondition::Code(wanted) => found == wanted,
        }
    }
}
