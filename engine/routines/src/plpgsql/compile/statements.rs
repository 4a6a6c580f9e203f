//! Compiles PL/pgSQL statements.

use super::Compiler;
use super::declarations::resolve_condition;
use super::scope::Scope;
use crate::plpgsql::expression::FragmentKind;
use crate::plpgsql::program::*;
use redoubt_analyze::query::ColumnType;
use redoubt_catalog::names::quote_identifier;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types;
use redoubt_sql::plpgsql::tree::{self as ast, Fragment, LoopSource, StatementKind as K, VariableRef};
use redoubt_sql::tree::Ident;
use std::sync::Arc;

impl Compiler<'_> {
    pub(super) fn compile_statements(&mut self, statements: &[ast::Statement]) -> PgResult<Vec<Statement>> {
        statements.iter().map(|statement| self.compile_statement(statement)).collect()
    }

    fn compile_statement(&mut self, statement: &ast::Statement) -> PgResult<Statement> {
        self.current_line.set(statement.line);
        let kind = match &statement.kind {
            K::Block(block) => StatementOp::Block(self.compile_block(block)?),
            K::Assign { target, statement: whole, value_offset } => {
                let mut path = Vec::with_capacity(target.path.len());
                let mut parts = target.variable.parts.clone();
                let mut steps = target.path.iter().peekable();
                // The leading fields of the path may be a block label and a variable name, so resolve them as part of
                // the name.
                while let Some(ast::TargetStep::Field(field)) = steps.peek() {
                    parts.push(field.clone());
                    steps.next();
                }
                for step in steps {
                    path.push(self.compile_target_step(step)?);
                }
                let target = self.resolve_target_with_path(&VariableRef { parts }, path)?;
                let value = self.compile_expression(whole, FragmentKind::Assignment(*value_offset))?;
                StatementOp::Assign {
                    directly_assignable_type: target.directly_assignable_type(&self.variables),
                    target,
                    value,
                }
            }
            K::If { branches, otherwise } => StatementOp::If {
                branches: self.compile_branches(branches)?,
                otherwise: self.compile_statements(otherwise)?,
            },
            K::Case { subject, branches, otherwise } => {
                self.compile_case(subject.as_ref(), branches, otherwise.as_deref())?
            }
            K::Loop { label, body } => {
                StatementOp::Loop(self.compile_loop_body(label.as_ref(), body, Vec::new())?)
            }
            K::While { label, condition, body } => StatementOp::While(
                self.compile_value(condition)?,
                self.compile_loop_body(label.as_ref(), body, Vec::new())?,
            ),
            K::For { label, targets, source, body } => {
                self.compile_for_loop(label.as_ref(), targets, source, body)?
            }
            K::Foreach { label, targets, slice_dimensions, array, body } => StatementOp::Foreach {
                target: self.resolve_targets(targets)?,
                slice_dimensions: *slice_dimensions,
                array: self.compile_value(array)?,
                body: self.compile_loop_body(label.as_ref(), body, Vec::new())?,
            },
            K::Exit { is_continue, label, condition } => StatementOp::Exit {
                target_id: self.resolve_exit_target(label.as_ref(), *is_continue, statement.pos)?,
                is_continue: *is_continue,
                condition: condition.as_ref().map(|condition| self.compile_value(condition)).transpose()?,
            },
            K::Return(value) => self.compile_return(value.as_ref(), statement)?,
            K::ReturnNext(value) => self.compile_return_next(value.as_ref(), statement)?,
            K::ReturnQuery(query) => {
                self.check_returns_set("RETURN QUERY", statement.pos)?;
                StatementOp::ReturnRows(QuerySource::Query(
                    self.compile_expression(query, FragmentKind::Statement)?,
                ))
            }
            K::ReturnQueryExecute { query, using } => {
                self.check_returns_set("RETURN QUERY", statement.pos)?;
                StatementOp::ReturnRows(QuerySource::Execute(
                    self.compile_value(query)?,
                    self.compile_values(using)?,
                ))
            }
            K::Raise(raise) => StatementOp::Raise(self.compile_raise(raise)?),
            K::Assert { condition, message } => {
                let message = message.as_ref().map(|message| self.compile_value(message)).transpose()?;
                StatementOp::Assert(self.compile_value(condition)?, message)
            }
            K::Perform(value) => StatementOp::Perform(self.compile_expression(value, FragmentKind::Perform)?),
            K::Sql { query, into } => StatementOp::Sql {
                query: self.compile_expression(query, FragmentKind::Statement)?,
                into: into.as_ref().map(|into| self.compile_into_clause(into)).transpose()?,
            },
            K::Execute { query, into, using } => StatementOp::Execute {
                query: self.compile_value(query)?,
                using: self.compile_values(using)?,
                into: into.as_ref().map(|into| self.compile_into_clause(into)).transpose()?,
            },
            K::GetDiagnostics { stacked, items } => {
                let items: PgResult<_> = items
                    .iter()
                    .map(|(target, item)| Ok((self.resolve_scalar_target(target)?, *item)))
                    .collect();
                StatementOp::GetDiagnostics { is_stacked: *stacked, items: items? }
            }
            K::Open { cursor, source: what } => self.compile_open(cursor, what)?,
            K::Fetch { cursor, direction, is_move, into } => StatementOp::Fetch {
                cursor: self.resolve_cursor_variable(cursor)?,
                direction: self.compile_direction(direction)?,
                is_move: *is_move,
                into: self.resolve_targets(into)?,
            },
            K::Close(cursor) => StatementOp::Close(self.resolve_cursor_variable(cursor)?),
            K::Commit { chain } => StatementOp::EndTransaction { is_commit: true, chain: *chain },
            K::Rollback { chain } => StatementOp::EndTransaction { is_commit: false, chain: *chain },
            K::Null => StatementOp::Null,
        };
        Ok(Statement { line: statement.line, name: kind.name(), kind })
    }

    fn compile_target_step(&self, step: &ast::TargetStep) -> PgResult<AssignmentPathStep> {
        let bound = |bound: &Option<Fragment>| {
            let bound = bound.as_ref().map(|bound| self.compile_value(bound)).transpose();
            bound.map(|bound| bound.map(Box::new))
        };
        Ok(match step {
            ast::TargetStep::Field(name) => AssignmentPathStep::Field(name.name.clone()),
            ast::TargetStep::Subscript { slice, lower, upper } => {
                AssignmentPathStep::Subscript { slice: *slice, lower: bound(lower)?, upper: bound(upper)? }
            }
        })
    }

    fn compile_into_clause(&self, into: &ast::IntoClause) -> PgResult<IntoClause> {
        Ok(IntoClause { strict: into.strict, targets: self.resolve_targets(&into.targets)? })
    }

    fn compile_branches(
        &mut self,
        branches: &[ast::Branch],
    ) -> PgResult<Vec<(super::Expression, Vec<Statement>)>> {
        let branch = |branch: &ast::Branch| {
            Ok((self.compile_value(&branch.condition)?, self.compile_statements(&branch.body)?))
        };
        branches.iter().map(branch).collect()
    }

    /// Compiles a CASE statement. `CASE x WHEN a, b` becomes a test of `x IN (a, b)`, with the value of `x` stored in a
    /// hidden variable.
    fn compile_case(
        &mut self,
        subject: Option<&Fragment>,
        branches: &[ast::Branch],
        otherwise: Option<&[ast::Statement]>,
    ) -> PgResult<StatementOp> {
        let Some(subject) = subject else {
            let otherwise = otherwise.map(|statements| self.compile_statements(statements)).transpose()?;
            return Ok(StatementOp::Case {
                test_slot_and_expr: None,
                branches: self.compile_branches(branches)?,
                otherwise,
            });
        };
        let value = self.compile_value(subject)?;
        let name: Arc<str> = format!("__Case__Variable_{}__", self.variables.len() + 1).into();
        // The variable has the type of the tested value, which is only known at run time.
        let slot = self.add_variable(name.clone(), VariableType::CaseValue, true);
        let mut compared = Vec::with_capacity(branches.len());
        for branch in branches {
            let text = format!("\"{name}\" IN ({})", branch.condition.text);
            // First compile the condition as written, so that errors have positions in the original text.
            self.compile_value(&branch.condition)?;
            let condition = self.compile_value(&Fragment { text, pos: branch.condition.pos })?;
            compared.push((condition, self.compile_statements(&branch.body)?));
        }
        let otherwise = otherwise.map(|statements| self.compile_statements(statements)).transpose()?;
        Ok(StatementOp::Case { test_slot_and_expr: Some((slot, value)), branches: compared, otherwise })
    }

    /// Compiles a loop's body, in a scope that contains the loop's own variables.
    fn compile_loop_body(
        &mut self,
        label: Option<&Ident>,
        body: &[ast::Statement],
        variables: Vec<(Arc<str>, Slot)>,
    ) -> PgResult<Loop> {
        let id = self.new_block_id();
        let label = label.map(|label| label.name.clone());
        self.scopes.push(Scope { id, label, is_loop: true, variables });
        let statements = self.compile_statements(body);
        self.scopes.pop();
        Ok(Loop { id, body: statements?, may_end_transaction: may_end_transaction(body) })
    }

    fn compile_for_loop(
        &mut self,
        label: Option<&Ident>,
        targets: &[VariableRef],
        over: &LoopSource,
        body: &[ast::Statement],
    ) -> PgResult<StatementOp> {
        match over {
            LoopSource::Integers { reverse, from, to, by } => {
                let (from, to) = (self.compile_value(from)?, self.compile_value(to)?);
                let by = by.as_ref().map(|by| self.compile_value(by)).transpose()?.map(Box::new);
                let name = targets[0].parts[0].name.clone();
                let (target, names) = self.declare_loop_variable(name, VariableType::Scalar(INT4_TYPE));
                let body = self.compile_loop_body(label, body, names)?;
                Ok(StatementOp::ForIntegers { target, reverse: *reverse, from, to, by, body })
            }
            LoopSource::Cursor { cursor, arguments } => {
                let slot = self.resolve_cursor_variable(cursor)?;
                let fail =
                    |message: &str| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(cursor.pos())));
                if targets.len() > 1 {
                    return fail("cursor FOR loop must have only one target variable");
                }
                if self.variables[slot].cursor_index.is_none() {
                    return fail("cursor FOR loop must use a bound cursor variable");
                }
                let arguments = self.compile_cursor_arguments(slot, arguments.as_deref(), cursor)?;
                let name = targets[0].parts[0].name.clone();
                let (target, names) = self.declare_loop_variable(name, VariableType::Record);
                let body = self.compile_loop_body(label, body, names)?;
                Ok(StatementOp::ForCursor { target, cursor: slot, arguments, body })
            }
            LoopSource::Query(_) | LoopSource::Execute { .. } => {
                let rows = match over {
                    LoopSource::Execute { query, using } => {
                        QuerySource::Execute(self.compile_value(query)?, self.compile_values(using)?)
                    }
                    LoopSource::Query(query) => {
                        QuerySource::Query(self.compile_expression(query, FragmentKind::Statement)?)
                    }
                    _ => unreachable!("the others were met before"),
                };
                if let [only] = targets
                    && self.find_variable(only).is_none()
                {
                    let message = "loop variable of loop over rows must be a record variable or list of scalar variables";
                    return Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(only.pos())));
                }
                let targets = self.resolve_targets(targets)?;
                Ok(StatementOp::ForRows {
                    targets,
                    rows,
                    body: self.compile_loop_body(label, body, Vec::new())?,
                })
            }
        }
    }

    /// Declares a variable that is only visible in a loop's body.
    fn declare_loop_variable(&mut self, name: Arc<str>, ty: VariableType) -> (Slot, Vec<(Arc<str>, Slot)>) {
        let slot = self.add_variable(name.clone(), ty, false);
        (slot, vec![(name, slot)])
    }

    /// Resolves a variable that must be of type `refcursor`.
    fn resolve_cursor_variable(&self, reference: &VariableRef) -> PgResult<Slot> {
        let Some((slot, _)) = self.find_variable(reference) else {
            let message = format!("\"{}\" is not a known variable", reference.to_dotted_string());
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(reference.pos())));
        };
        if self.variables[slot].ty.oid() != types::REFCURSOR {
            let message =
                format!("variable \"{}\" must be of type cursor or refcursor", reference.to_dotted_string());
            return Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(reference.pos())));
        }
        Ok(slot)
    }

    /// Compiles the arguments of a cursor, in the declared order of its parameters.
    fn compile_cursor_arguments(
        &self,
        slot: Slot,
        arguments: Option<&[ast::Argument]>,
        reference: &VariableRef,
    ) -> PgResult<Vec<super::Expression>> {
        let name = &self.variables[slot].name;
        let fail = |message: String| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(reference.pos())));
        let declared = self.variables[slot].cursor_index.map(|at| &self.cursors[at].parameters);
        let Some(declared) = declared else { return Ok(Vec::new()) };
        let arguments = match (arguments, declared.is_empty()) {
            (None, true) => return Ok(Vec::new()),
            (None, false) => return fail(format!("cursor \"{name}\" has arguments")),
            (Some(_), true) => return fail(format!("cursor \"{name}\" has no arguments")),
            (Some(arguments), false) => arguments,
        };
        let ordered = self.order_cursor_arguments(name, declared, arguments)?;
        let mut values =
            ordered.iter().map(|value| self.compile_value(value)).collect::<PgResult<Vec<_>>>()?;
        let mut list = String::new();
        for (value, parameter) in values.iter_mut().zip(declared) {
            list += if list.is_empty() { "" } else { ", " };
            value.origin.kind = FragmentKind::Argument(list.len());
            list += &value.origin.text;
            if arguments.iter().any(|argument| argument.name.is_some()) {
                list += &format!(" AS {}", quote_identifier(&self.variables[*parameter].name));
            }
        }
        let list: Arc<str> = list.into();
        values.iter_mut().for_each(|value| value.origin.text = list.clone());
        Ok(values)
    }

    /// Matches positional and named arguments to the parameters of the cursor `name`, and returns them in declared
    /// order.
    fn order_cursor_arguments<'t>(
        &self,
        name: &str,
        declared: &[Slot],
        arguments: &'t [ast::Argument],
    ) -> PgResult<Vec<&'t Fragment>> {
        let fail = |message: String, at| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(at)));
        let mut values: Vec<Option<&Fragment>> = vec![None; declared.len()];
        for (at, argument) in arguments.iter().enumerate() {
            let (mut place, mut begins) = (at, argument.value.pos);
            if let Some(given) = &argument.name {
                let Some(found) = declared.iter().position(|slot| self.variables[*slot].name == given.name)
                else {
                    return fail(
                        format!("cursor \"{name}\" has no argument named \"{}\"", given.name),
                        given.pos,
                    );
                };
                (place, begins) = (found, given.pos);
            }
            if values[place].replace(&argument.value).is_some() {
                let parameter = &self.variables[declared[place]].name;
                let message = format!(
                    "value for parameter \"{parameter}\" of cursor \"{name}\" specified more than once"
                );
                return fail(message, begins);
            }
            match (at + 1 == arguments.len(), at + 1 == declared.len()) {
                (true, false) => {
                    return fail(format!("not enough arguments for cursor \"{name}\""), argument.end_pos);
                }
                (false, true) => {
                    return fail(format!("too many arguments for cursor \"{name}\""), argument.end_pos);
                }
                _ => {}
            }
        }
        Ok(values.into_iter().flatten().collect())
    }

    fn compile_open(&self, reference: &VariableRef, what: &ast::OpenSource) -> PgResult<StatementOp> {
        let cursor = self.resolve_cursor_variable(reference)?;
        let bound = self.variables[cursor].cursor_index.is_some();
        let fail = |message: String| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(reference.pos())));
        match what {
            ast::OpenSource::Declared { arguments } if bound => Ok(StatementOp::OpenBoundCursor {
                cursor,
                arguments: self.compile_cursor_arguments(cursor, arguments.as_deref(), reference)?,
            }),
            ast::OpenSource::Declared { .. } => fail("syntax error, expected \"FOR\"".into()),
            _ if bound => {
                fail(format!("cursor \"{}\" is bound to a query already", self.variables[cursor].name))
            }
            ast::OpenSource::Query { scroll, query } => {
                let rows = QuerySource::Query(self.compile_expression(query, FragmentKind::Statement)?);
                Ok(StatementOp::OpenUnboundCursor { cursor, scroll: *scroll, query_source: rows })
            }
            ast::OpenSource::DynamicQuery { scroll, query, using } => {
                let rows = QuerySource::Execute(self.compile_value(query)?, self.compile_values(using)?);
                Ok(StatementOp::OpenUnboundCursor { cursor, scroll: *scroll, query_source: rows })
            }
        }
    }

    fn compile_direction(&self, direction: &ast::Direction) -> PgResult<Direction> {
        use ast::Direction as D;
        Ok(match direction {
            D::Forward(count) => Direction::Forward(*count),
            D::All => Direction::Forward(i64::MAX),
            D::BackwardAll => Direction::Forward(-i64::MAX),
            D::ForwardBy(count) => Direction::ForwardByExpression(self.compile_value(count)?, 1),
            D::BackwardBy(count) => Direction::ForwardByExpression(self.compile_value(count)?, -1),
            D::Absolute(row) => Direction::AbsoluteByExpression(self.compile_value(row)?),
            D::Relative(by) => Direction::RelativeByExpression(self.compile_value(by)?),
            D::First => Direction::Absolute(1),
            D::Last => Direction::Absolute(-1),
        })
    }

    fn returns_set(&self) -> bool {
        self.source.proc_row.is_some_and(|row| row.proretset)
    }

    fn check_returns_set(&self, statement: &str, pos: usize) -> PgResult<()> {
        if self.returns_set() {
            return Ok(());
        }
        let message = format!("cannot use {statement} in a non-SETOF function");
        Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(pos)))
    }

    fn compile_return(&self, value: Option<&Fragment>, statement: &ast::Statement) -> PgResult<StatementOp> {
        let is_procedure = self.source.proc_row.is_some_and(|row| row.prokind == 'p');
        let refused = if self.returns_set() {
            Some("RETURN cannot have a parameter in function returning set")
        } else if is_procedure && self.output_slots.is_empty() {
            Some("RETURN cannot have a parameter in a procedure")
        } else if self.returns_void() {
            Some("RETURN cannot have a parameter in function returning void")
        } else if !self.output_slots.is_empty() {
            Some("RETURN cannot have a parameter in function with OUT parameters")
        } else {
            None
        };
        match (value, refused) {
            (Some(value), Some(message)) => {
                let error = PgError::new(code::DATATYPE_MISMATCH, message).at(Some(value.pos));
                Err(if self.returns_set() { error.hint("Use RETURN NEXT or RETURN QUERY.") } else { error })
            }
            (Some(value), None) => Ok(StatementOp::Return(Some(self.compile_value(value)?))),
            (None, Some(_)) => Ok(StatementOp::Return(None)),
            (None, None) => {
                let end = statement.pos + "return".len();
                let at = self.source.text[end..].find(';').map_or(end, |offset| end + offset);
                let message = "missing expression at or near \";\"";
                Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(at)))
            }
        }
    }

    fn returns_void(&self) -> bool {
        self.source.proc_row.is_none()
            || matches!(self.source.result_type, types::VOID | types::EVENT_TRIGGER)
    }

    fn compile_return_next(
        &self,
        value: Option<&Fragment>,
        statement: &ast::Statement,
    ) -> PgResult<StatementOp> {
        self.check_returns_set("RETURN NEXT", statement.pos)?;
        match value {
            Some(value) if !self.output_slots.is_empty() => {
                let message = "RETURN NEXT cannot have a parameter in function with OUT parameters";
                Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(value.pos)))
            }
            Some(value) => Ok(StatementOp::ReturnNext(Some(self.compile_value(value)?))),
            None if self.output_slots.is_empty() => {
                let message = "RETURN NEXT must have a parameter";
                Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(statement.pos)))
            }
            None => Ok(StatementOp::ReturnNext(None)),
        }
    }

    fn compile_raise(&self, raise: &ast::Raise) -> PgResult<Raise> {
        let condition = match &raise.condition {
            None => None,
            Some(condition) => {
                let shown = match condition {
                    ast::Condition::Name(name) => name.as_str().to_string(),
                    ast::Condition::Code(state) => state.clone(),
                };
                match resolve_condition(condition)?[..] {
                    [HandlerCondition::Code(state), ..] => Some((state, shown)),
                    _ => {
                        let message = format!("unrecognized exception condition \"{shown}\"");
                        return Err(PgError::new(code::UNDEFINED_OBJECT, message));
                    }
                }
            }
        };
        let options: PgResult<Vec<_>> =
            raise.options.iter().map(|(option, value)| Ok((*option, self.compile_value(value)?))).collect();
        Ok(Raise {
            level: raise.level.unwrap_or(ast::RaiseLevel::Exception),
            is_reraise: raise.is_reraise() && raise.level.is_none(),
            condition,
            message: raise.message.clone(),
            arguments: self.compile_values(&raise.arguments)?,
            options: options?,
        })
    }
}

const INT4_TYPE: ColumnType = ColumnType { type_oid: types::INT4, typmod: -1, collation: 0 };

/// Whether any of the statements may end the transaction, either directly or through a CALL or DO.
fn may_end_transaction(statements: &[ast::Statement]) -> bool {
    let in_branches =
        |branches: &[ast::Branch]| branches.iter().any(|branch| may_end_transaction(&branch.body));
    statements.iter().any(|statement| match &statement.kind {
        K::Commit { .. } | K::Rollback { .. } => true,
        K::Sql { query, .. } => {
            let word =
                query.text.trim_start().split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
            word.eq_ignore_ascii_case("call") || word.eq_ignore_ascii_case("do")
        }
        K::Block(block) => {
            may_end_transaction(&block.body)
                || block.handlers.iter().flatten().any(|handler| may_end_transaction(&handler.body))
        }
        K::If { branches, otherwise } => in_branches(branches) || may_end_transaction(otherwise),
        K::Case { branches, otherwise, .. } => {
            in_branches(branches) || otherwise.as_deref().is_some_and(may_end_transaction)
        }
        K::Loop { body, .. } | K::While { body, .. } | K::For { body, .. } | K::Foreach { body, .. } => {
            may_end_transaction(body)
        }
        _ => false,
    })
}
