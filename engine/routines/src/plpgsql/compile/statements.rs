//! Compiles PL/pgSQL statements.

use super::Compiler;
use super::declarations::conditions_named;
use super::scope::Scope;
use crate::plpgsql::expression::Form;
use crate::plpgsql::program::*;
use redoubt_analyze::query::ColumnType;
use redoubt_catalog::names::quote_identifier;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types;
use redoubt_sql::plpgsql::tree::{self as ast, Fragment, Over, StatementKind as K, VariableRef};
use redoubt_sql::tree::Ident;
use std::sync::Arc;

impl Compiler<'_> {
    pub(super) fn statements(&mut self, statements: &[ast::Statement]) -> PgResult<Vec<Statement>> {
        statements.iter().map(|statement| self.statement(statement)).collect()
    }

    fn statement(&mut self, statement: &ast::Statement) -> PgResult<Statement> {
        self.line.set(statement.line);
        let kind = match &statement.kind {
            K::Block(block) => Kind::Block(self.block(block)?),
            K::Assign { target, whole, value } => {
                let mut path = Vec::with_capacity(target.path.len());
                let mut parts = target.variable.parts.clone();
                let mut steps = target.path.iter().peekable();
                // The leading fields of the path may be a block label and a variable name, so resolve them as part of
                // the name.
                while let Some(ast::Step::Field(field)) = steps.peek() {
                    parts.push(field.clone());
                    steps.next();
                }
                for step in steps {
                    path.push(self.step(step)?);
                }
                let target = self.target_with(&VariableRef { parts }, path)?;
                let value = self.expression(whole, Form::Assignment(*value))?;
                Kind::Assign { plain_type: target.plain_type(&self.variables), target, value }
            }
            K::If { branches, otherwise } => {
                Kind::If { branches: self.branches(branches)?, otherwise: self.statements(otherwise)? }
            }
            K::Case { subject, branches, otherwise } => {
                self.case(subject.as_ref(), branches, otherwise.as_deref())?
            }
            K::Loop { label, body } => Kind::Loop(self.looped(label.as_ref(), body, Vec::new())?),
            K::While { label, condition, body } => {
                Kind::While(self.value(condition)?, self.looped(label.as_ref(), body, Vec::new())?)
            }
            K::For { label, targets, over, body } => self.for_loop(label.as_ref(), targets, over, body)?,
            K::Foreach { label, targets, slice, array, body } => Kind::Foreach {
                target: self.targets(targets)?,
                slice: *slice,
                array: self.value(array)?,
                body: self.looped(label.as_ref(), body, Vec::new())?,
            },
            K::Exit { is_continue, label, condition } => Kind::Exit {
                to: self.exit_target(label.as_ref(), *is_continue, statement.pos)?,
                is_continue: *is_continue,
                condition: condition.as_ref().map(|condition| self.value(condition)).transpose()?,
            },
            K::Return(value) => self.returned(value.as_ref(), statement)?,
            K::ReturnNext(value) => self.returned_next(value.as_ref(), statement)?,
            K::ReturnQuery(query) => {
                self.check_returns_set("RETURN QUERY", statement.pos)?;
                Kind::ReturnRows(Rows::Query(self.expression(query, Form::Statement)?))
            }
            K::ReturnQueryExecute { query, using } => {
                self.check_returns_set("RETURN QUERY", statement.pos)?;
                Kind::ReturnRows(Rows::Execute(self.value(query)?, self.values(using)?))
            }
            K::Raise(raise) => Kind::Raise(self.raise(raise)?),
            K::Assert { condition, message } => {
                let message = message.as_ref().map(|message| self.value(message)).transpose()?;
                Kind::Assert(self.value(condition)?, message)
            }
            K::Perform(value) => Kind::Perform(self.expression(value, Form::Perform)?),
            K::Sql { query, into } => Kind::Sql {
                query: self.expression(query, Form::Statement)?,
                into: into.as_ref().map(|into| self.destination(into)).transpose()?,
            },
            K::Execute { query, into, using } => Kind::Execute {
                query: self.value(query)?,
                using: self.values(using)?,
                into: into.as_ref().map(|into| self.destination(into)).transpose()?,
            },
            K::GetDiagnostics { stacked, items } => {
                let items: PgResult<_> =
                    items.iter().map(|(target, item)| Ok((self.scalar_target(target)?, *item))).collect();
                Kind::GetDiagnostics { stacked: *stacked, items: items? }
            }
            K::Open { cursor, what } => self.open(cursor, what)?,
            K::Fetch { cursor, direction, is_move, into } => Kind::Fetch {
                cursor: self.cursor(cursor)?,
                direction: self.direction(direction)?,
                is_move: *is_move,
                into: self.targets(into)?,
            },
            K::Close(cursor) => Kind::Close(self.cursor(cursor)?),
            K::Commit { chain } => Kind::EndTransaction { commit: true, chain: *chain },
            K::Rollback { chain } => Kind::EndTransaction { commit: false, chain: *chain },
            K::Null => Kind::Null,
        };
        Ok(Statement { line: statement.line, name: kind.name(), kind })
    }

    fn step(&self, step: &ast::Step) -> PgResult<Step> {
        let bound = |bound: &Option<Fragment>| {
            let bound = bound.as_ref().map(|bound| self.value(bound)).transpose();
            bound.map(|bound| bound.map(Box::new))
        };
        Ok(match step {
            ast::Step::Field(name) => Step::Field(name.name.clone()),
            ast::Step::Subscript { slice, lower, upper } => {
                Step::Subscript { slice: *slice, lower: bound(lower)?, upper: bound(upper)? }
            }
        })
    }

    fn destination(&self, into: &ast::IntoClause) -> PgResult<Destination> {
        Ok(Destination { strict: into.strict, targets: self.targets(&into.targets)? })
    }

    fn branches(&mut self, branches: &[ast::Branch]) -> PgResult<Vec<(super::Expression, Vec<Statement>)>> {
        let branch =
            |branch: &ast::Branch| Ok((self.value(&branch.condition)?, self.statements(&branch.body)?));
        branches.iter().map(branch).collect()
    }

    /// Compiles a CASE statement. `CASE x WHEN a, b` becomes a test of `x IN (a, b)`, with the value of `x` stored in a
    /// hidden variable.
    fn case(
        &mut self,
        subject: Option<&Fragment>,
        branches: &[ast::Branch],
        otherwise: Option<&[ast::Statement]>,
    ) -> PgResult<Kind> {
        let Some(subject) = subject else {
            let otherwise = otherwise.map(|statements| self.statements(statements)).transpose()?;
            return Ok(Kind::Case { subject: None, branches: self.branches(branches)?, otherwise });
        };
        let value = self.value(subject)?;
        let name: Arc<str> = format!("__Case__Variable_{}__", self.variables.len() + 1).into();
        // The variable has the type of the tested value, which is only known at run time.
        let slot = self.add(name.clone(), VariableType::Tested, true);
        let mut compared = Vec::with_capacity(branches.len());
        for branch in branches {
            let text = format!("\"{name}\" IN ({})", branch.condition.text);
            // First compile the condition as written, so that errors have positions in the original text.
            self.value(&branch.condition)?;
            let condition = self.value(&Fragment { text, pos: branch.condition.pos })?;
            compared.push((condition, self.statements(&branch.body)?));
        }
        let otherwise = otherwise.map(|statements| self.statements(statements)).transpose()?;
        Ok(Kind::Case { subject: Some((slot, value)), branches: compared, otherwise })
    }

    /// Compiles a loop's body, in a scope that contains the loop's own variables.
    fn looped(
        &mut self,
        label: Option<&Ident>,
        body: &[ast::Statement],
        names: Vec<(Arc<str>, Slot)>,
    ) -> PgResult<Loop> {
        let id = self.new_id();
        let label = label.map(|label| label.name.clone());
        self.scopes.push(Scope { id, label, is_loop: true, names });
        let statements = self.statements(body);
        self.scopes.pop();
        Ok(Loop { id, body: statements?, commits: ends_transactions(body) })
    }

    fn for_loop(
        &mut self,
        label: Option<&Ident>,
        targets: &[VariableRef],
        over: &Over,
        body: &[ast::Statement],
    ) -> PgResult<Kind> {
        match over {
            Over::Integers { reverse, from, to, by } => {
                let (from, to) = (self.value(from)?, self.value(to)?);
                let by = by.as_ref().map(|by| self.value(by)).transpose()?.map(Box::new);
                let name = targets[0].parts[0].name.clone();
                let (target, names) = self.loop_variable(name, VariableType::Value(INT4));
                let body = self.looped(label, body, names)?;
                Ok(Kind::ForIntegers { target, reverse: *reverse, from, to, by, body })
            }
            Over::Cursor { cursor, arguments } => {
                let slot = self.cursor(cursor)?;
                let fail =
                    |message: &str| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(cursor.pos())));
                if targets.len() > 1 {
                    return fail("cursor FOR loop must have only one target variable");
                }
                if self.variables[slot].cursor.is_none() {
                    return fail("cursor FOR loop must use a bound cursor variable");
                }
                let arguments = self.arguments(slot, arguments.as_deref(), cursor)?;
                let name = targets[0].parts[0].name.clone();
                let (target, names) = self.loop_variable(name, VariableType::Record);
                let body = self.looped(label, body, names)?;
                Ok(Kind::ForCursor { target, cursor: slot, arguments, body })
            }
            Over::Query(_) | Over::Execute { .. } => {
                let rows = match over {
                    Over::Execute { query, using } => Rows::Execute(self.value(query)?, self.values(using)?),
                    Over::Query(query) => Rows::Query(self.expression(query, Form::Statement)?),
                    _ => unreachable!("the others were met before"),
                };
                if let [only] = targets
                    && self.find_variable(only).is_none()
                {
                    let message = "loop variable of loop over rows must be a record variable or list of scalar variables";
                    return Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(only.pos())));
                }
                let targets = self.targets(targets)?;
                Ok(Kind::ForRows { targets, rows, body: self.looped(label, body, Vec::new())? })
            }
        }
    }

    /// Declares a variable that is only visible in a loop's body.
    fn loop_variable(&mut self, name: Arc<str>, ty: VariableType) -> (Slot, Vec<(Arc<str>, Slot)>) {
        let slot = self.add(name.clone(), ty, false);
        (slot, vec![(name, slot)])
    }

    /// Resolves a variable that must be of type `refcursor`.
    fn cursor(&self, reference: &VariableRef) -> PgResult<Slot> {
        let Some((slot, _)) = self.find_variable(reference) else {
            let message = format!("\"{}\" is not a known variable", reference.dotted());
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(reference.pos())));
        };
        if self.variables[slot].ty.oid() != types::REFCURSOR {
            let message = format!("variable \"{}\" must be of type cursor or refcursor", reference.dotted());
            return Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(reference.pos())));
        }
        Ok(slot)
    }

    /// Compiles the arguments of a cursor, in the declared order of its parameters.
    fn arguments(
        &self,
        slot: Slot,
        arguments: Option<&[ast::Argument]>,
        reference: &VariableRef,
    ) -> PgResult<Vec<super::Expression>> {
        let name = &self.variables[slot].name;
        let fail = |message: String| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(reference.pos())));
        let declared = self.variables[slot].cursor.map(|at| &self.cursors[at].parameters);
        let Some(declared) = declared else { return Ok(Vec::new()) };
        let arguments = match (arguments, declared.is_empty()) {
            (None, true) => return Ok(Vec::new()),
            (None, false) => return fail(format!("cursor \"{name}\" has arguments")),
            (Some(_), true) => return fail(format!("cursor \"{name}\" has no arguments")),
            (Some(arguments), false) => arguments,
        };
        let ordered = self.in_declared_order(name, declared, arguments)?;
        let mut values = ordered.iter().map(|value| self.value(value)).collect::<PgResult<Vec<_>>>()?;
        let mut list = String::new();
        for (value, parameter) in values.iter_mut().zip(declared) {
            list += if list.is_empty() { "" } else { ", " };
            value.origin.form = Form::Argument(list.len());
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
    fn in_declared_order<'t>(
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
                    return fail(format!("not enough arguments for cursor \"{name}\""), argument.end);
                }
                (false, true) => {
                    return fail(format!("too many arguments for cursor \"{name}\""), argument.end);
                }
                _ => {}
            }
        }
        Ok(values.into_iter().flatten().collect())
    }

    fn open(&self, reference: &VariableRef, what: &ast::Opened) -> PgResult<Kind> {
        let cursor = self.cursor(reference)?;
        let bound = self.variables[cursor].cursor.is_some();
        let fail = |message: String| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(reference.pos())));
        match what {
            ast::Opened::Declared { arguments } if bound => Ok(Kind::OpenDeclared {
                cursor,
                arguments: self.arguments(cursor, arguments.as_deref(), reference)?,
            }),
            ast::Opened::Declared { .. } => fail("syntax error, expected \"FOR\"".into()),
            _ if bound => {
                fail(format!("cursor \"{}\" is bound to a query already", self.variables[cursor].name))
            }
            ast::Opened::Query { scroll, query } => {
                let rows = Rows::Query(self.expression(query, Form::Statement)?);
                Ok(Kind::OpenRows { cursor, scroll: *scroll, rows })
            }
            ast::Opened::Execute { scroll, query, using } => {
                let rows = Rows::Execute(self.value(query)?, self.values(using)?);
                Ok(Kind::OpenRows { cursor, scroll: *scroll, rows })
            }
        }
    }

    fn direction(&self, direction: &ast::Direction) -> PgResult<Direction> {
        use ast::Direction as D;
        Ok(match direction {
            D::Forward(count) => Direction::Forward(*count),
            D::All => Direction::Forward(i64::MAX),
            D::BackwardAll => Direction::Forward(-i64::MAX),
            D::ForwardBy(count) => Direction::ForwardBy(self.value(count)?, 1),
            D::BackwardBy(count) => Direction::ForwardBy(self.value(count)?, -1),
            D::Absolute(row) => Direction::AbsoluteTo(self.value(row)?),
            D::Relative(by) => Direction::RelativeBy(self.value(by)?),
            D::First => Direction::Absolute(1),
            D::Last => Direction::Absolute(-1),
        })
    }

    fn returns_set(&self) -> bool {
        self.source.row.is_some_and(|row| row.proretset)
    }

    fn check_returns_set(&self, statement: &str, pos: usize) -> PgResult<()> {
        if self.returns_set() {
            return Ok(());
        }
        let message = format!("cannot use {statement} in a non-SETOF function");
        Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(pos)))
    }

    fn returned(&self, value: Option<&Fragment>, statement: &ast::Statement) -> PgResult<Kind> {
        let is_procedure = self.source.row.is_some_and(|row| row.prokind == 'p');
        let refused = if self.returns_set() {
            Some("RETURN cannot have a parameter in function returning set")
        } else if is_procedure && self.outputs.is_empty() {
            Some("RETURN cannot have a parameter in a procedure")
        } else if self.returns_void() {
            Some("RETURN cannot have a parameter in function returning void")
        } else if !self.outputs.is_empty() {
            Some("RETURN cannot have a parameter in function with OUT parameters")
        } else {
            None
        };
        match (value, refused) {
            (Some(value), Some(message)) => {
                let error = PgError::new(code::DATATYPE_MISMATCH, message).at(Some(value.pos));
                Err(if self.returns_set() { error.hint("Use RETURN NEXT or RETURN QUERY.") } else { error })
            }
            (Some(value), None) => Ok(Kind::Return(Some(self.value(value)?))),
            (None, Some(_)) => Ok(Kind::Return(None)),
            (None, None) => {
                let end = statement.pos + "return".len();
                let at = self.source.text[end..].find(';').map_or(end, |offset| end + offset);
                let message = "missing expression at or near \";\"";
                Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(at)))
            }
        }
    }

    fn returns_void(&self) -> bool {
        self.source.row.is_none() || matches!(self.source.result, types::VOID | types::EVENT_TRIGGER)
    }

    fn returned_next(&self, value: Option<&Fragment>, statement: &ast::Statement) -> PgResult<Kind> {
        self.check_returns_set("RETURN NEXT", statement.pos)?;
        match value {
            Some(value) if !self.outputs.is_empty() => {
                let message = "RETURN NEXT cannot have a parameter in function with OUT parameters";
                Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(value.pos)))
            }
            Some(value) => Ok(Kind::ReturnNext(Some(self.value(value)?))),
            None if self.outputs.is_empty() => {
                let message = "RETURN NEXT must have a parameter";
                Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(statement.pos)))
            }
            None => Ok(Kind::ReturnNext(None)),
        }
    }

    fn raise(&self, raise: &ast::Raise) -> PgResult<Raise> {
        let condition = match &raise.condition {
            None => None,
            Some(condition) => {
                let shown = match condition {
                    ast::Condition::Name(name) => name.as_str().to_string(),
                    ast::Condition::Code(state) => state.clone(),
                };
                match conditions_named(condition)?[..] {
                    [Caught::Code(state), ..] => Some((state, shown)),
                    _ => {
                        let message = format!("unrecognized exception condition \"{shown}\"");
                        return Err(PgError::new(code::UNDEFINED_OBJECT, message));
                    }
                }
            }
        };
        let options: PgResult<Vec<_>> =
            raise.options.iter().map(|(option, value)| Ok((*option, self.value(value)?))).collect();
        Ok(Raise {
            level: raise.level.unwrap_or(ast::Level::Exception),
            again: raise.is_again() && raise.level.is_none(),
            condition,
            message: raise.message.clone(),
            arguments: self.values(&raise.arguments)?,
            options: options?,
        })
    }
}

const INT4: ColumnType = ColumnType { type_oid: types::INT4, typmod: -1, collation: 0 };

/// Whether any of the statements may end the transaction, either directly or through a CALL or DO.
fn ends_transactions(statements: &[ast::Statement]) -> bool {
    let in_branches =
        |branches: &[ast::Branch]| branches.iter().any(|branch| ends_transactions(&branch.body));
    statements.iter().any(|statement| match &statement.kind {
        K::Commit { .. } | K::Rollback { .. } => true,
        K::Sql { query, .. } => {
            let word =
                query.text.trim_start().split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
            word.eq_ignore_ascii_case("call") || word.eq_ignore_ascii_case("do")
        }
        K::Block(block) => {
            ends_transactions(&block.body)
                || block.handlers.iter().flatten().any(|handler| ends_transactions(&handler.body))
        }
        K::If { branches, otherwise } => in_branches(branches) || ends_transactions(otherwise),
        K::Case { branches, otherwise, .. } => {
            in_branches(branches) || otherwise.as_deref().is_some_and(ends_transactions)
        }
        K::Loop { body, .. } | K::While { body, .. } | K::For { body, .. } | K::Foreach { body, .. } => {
            ends_transactions(body)
        }
        _ => false,
    })
}
