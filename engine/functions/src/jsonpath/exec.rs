//! Evaluation of a `jsonpath` over a `jsonb` (PostgreSQL's `jsonpath_exec.c`).
//!
//! In lax mode, arrays are unwrapped where a single item is expected, single items count as one-element arrays, and
//! structural errors yield no results. Predicates turn errors into *unknown*.

mod arithmetic;
mod methods;

use crate::jsonpath::datetime::DateTime;
use crate::jsonpath::item::{Item, Items};
use crate::jsonpath::{BinaryOp, JsonPath, Method, Step, StepChain, UnaryOp};
use crate::numeric::Numeric;
use crate::{CallContext, Jsonb, JsonbRef};
use redoubt_error::{PgError, SqlState, code};

/// An error during evaluation.
pub(crate) enum PathError {
    /// An error that predicates and the argument `silent` suppress.
    Suppressible(PgError),
    /// An error that cannot be suppressed.
    Hard(PgError),
}

/// The result of a step of the evaluation.
pub(crate) type PathResult<T> = Result<T, PathError>;

impl From<PgError> for PathError {
    fn from(error: PgError) -> Self {
        PathError::Hard(error)
    }
}

impl PathError {
    /// Wraps an error from a computation. It is suppressible unless it is transient, such as a cancel or out of memory.
    pub(crate) fn suppressible_unless_transient(error: PgError) -> Self {
        if error.is_transient() { PathError::Hard(error) } else { PathError::Suppressible(error) }
    }

    /// Wraps an error from converting a value. The error may be suppressed if it only says that the input is not a
    /// valid value of the type (a soft error).
    pub(crate) fn from_input_error(error: PgError) -> Self {
        if crate::io::is_soft_error(&error) { PathError::Suppressible(error) } else { PathError::Hard(error) }
    }
}

/// The source of the values of `$name` variables.
#[derive(Clone, Copy)]
pub(crate) enum Variables<'a> {
    /// No variables were passed, and every variable reference evaluates to null.
    None,
    /// Variables are the members of this object.
    Object(JsonbRef<'a>),
    /// Variables come from a PASSING clause.
    PassingClause(&'a [(&'a str, Item<'a>)]),
}

pub(super) fn suppressible_error<T>(code: SqlState, message: impl Into<String>) -> PathResult<T> {
    Err(PathError::Suppressible(PgError::new(code, message)))
}

/// The vector that collects results. `None` if the caller only tests whether a result exists, which may end the
/// evaluation early.
pub(crate) type ResultSink<'f, 'a> = Option<&'f mut Items<'a>>;

/// The state of one path evaluation.
pub(crate) struct Evaluation<'a, 'c> {
    pub(crate) ctx: &'c CallContext<'c>,
    vars: Variables<'a>,
    pub(crate) lax: bool,
    /// Whether the session's time zone may be used, which allows comparing dates and times that have a zone with those
    /// that have none.
    pub(crate) may_use_session_zone: bool,
    ignore_structural_errors: bool,
    root: Item<'a>,
    /// The item that `@` refers to.
    current_item: Item<'a>,
    /// The length of the array whose subscript is being evaluated. It gives the `jsonpath` keyword `last` its value.
    subscripted_array_len: Option<usize>,
    next_object_id: i64,
    computes_offsets: bool,
    /// The current recursion depth.
    depth: usize,
}

/// The maximum recursion depth of a path evaluation. Each step of a path is evaluated recursively from the previous
/// one.
const MAX_DEPTH: usize = 25_000;

/// Evaluates a path, appending results to `found` if it is given, and returns whether there is any result.
/// `may_use_session_zone` allows comparing dates and times that have a zone with those that have none.
///
/// # Errors
/// Returns a [`PathError`]. Results found before the error remain in `found`.
pub(crate) fn evaluate<'a, 'c>(
    ctx: &'c CallContext<'c>,
    path: &'a JsonPath,
    value: &Jsonb<'a>,
    vars: Variables<'a>,
    may_use_session_zone: bool,
    found: ResultSink<'_, 'a>,
) -> PathResult<bool> {
    if matches!(vars, Variables::Object(vars) if !vars.is_object()) {
        let error = PgError::new(code::INVALID_PARAMETER_VALUE, "\"vars\" argument is not an object");
        let detail = "Jsonpath parameters should be encoded as key-value pairs of \"vars\" object.";
        return Err(PathError::Hard(error.detail(detail)));
    }
    if let Some(member) = follow_keys(path, value) {
        let is_found = member.is_some();
        if let (Some(found), Some(member)) = (found, member) {
            found.push(Item::root(member.view(), 0));
        }
        return Ok(is_found);
    }
    let root = Item::root(value.clone(), 0).with_offsets(path.has_keyvalue);
    let mut evaluation = Evaluation {
        ctx,
        vars,
        lax: path.is_lax,
        may_use_session_zone,
        ignore_structural_errors: path.is_lax,
        current_item: root.clone(),
        root: root.clone(),
        subscripted_array_len: None,
        next_object_id: match vars {
            Variables::None => 1,
            Variables::Object(_) => 2,
            Variables::PassingClause(all) => 1 + all.len() as i64,
        },
        computes_offsets: path.has_keyvalue,
        depth: 0,
    };
    if !path.is_lax && found.is_none() {
        // Strict mode must evaluate everything, because a later item may raise an error.
        let mut all = Items::new();
        evaluation.execute(&path.expr.0, &root, Some(&mut all))?;
        return Ok(!all.is_empty());
    }
    evaluation.execute(&path.expr.0, &root, found)
}

/// Returns the result of a path such as `$.a.b`, which is one member or none. Returns `None` for any other path, and
/// if this one needs to unwrap an array or to report an error.
#[inline]
fn follow_keys<'a>(path: &JsonPath, document: &Jsonb<'a>) -> Option<Option<JsonbRef<'a>>> {
    let [Step::Root, keys @ ..] = &path.expr.0[..] else { return None };
    if !keys.iter().all(|step| matches!(step, Step::Key(_))) {
        return None;
    }
    nested_member(document.container()?, keys).filter(|member| member.is_some() || path.is_lax)
}

/// Follows keys through nested objects, to a member or to none. Returns `None` if it meets another kind of step or
/// value.
#[inline]
fn nested_member<'a>(mut value: JsonbRef<'a>, keys: &[Step]) -> Option<Option<JsonbRef<'a>>> {
    for step in keys {
        let (Step::Key(key), true) = (step, value.is_object()) else { return None };
        let Some(member) = value.member(key) else { return Some(None) };
        value = member;
    }
    Some(Some(value))
}

impl<'a> Evaluation<'a, '_> {
    /// Returns the value of an operand that is a literal, or a path such as `@.a.b` that leads to one scalar. Returns
    /// `None` if the operand must be evaluated in full.
    #[inline]
    pub(crate) fn plain_scalar<'s>(&'s self, operand: &'s StepChain) -> Option<Jsonb<'s>> {
        let (start, keys) = match &operand.0[..] {
            [Step::Number(number)] => return Some(Jsonb::Number(number.clone())),
            [Step::String(text)] => return Some(Jsonb::String(text)),
            [Step::Bool(truth)] => return Some(Jsonb::Bool(*truth)),
            [Step::CurrentItem, keys @ ..] => (&self.current_item, keys),
            [Step::Root, keys @ ..] => (&self.root, keys),
            _ => return None,
        };
        match start.container() {
            Some(container) => {
                nested_member(container, keys)?.filter(|found| found.is_scalar()).map(JsonbRef::view)
            }
            None => (keys.is_empty() && start.datetime().is_none()).then(|| start.value().into_owned()),
        }
    }

    pub(crate) fn execute(
        &mut self,
        steps: &'a [Step],
        item: &Item<'a>,
        found: ResultSink<'_, 'a>,
    ) -> PathResult<bool> {
        self.execute_with_depth_check(steps, item, found, self.lax)
    }

    /// Continues with the step after the current one, or emits the item if there is none.
    fn execute_next_step(
        &mut self,
        steps: &'a [Step],
        item: Item<'a>,
        found: ResultSink<'_, 'a>,
    ) -> PathResult<bool> {
        match (&steps[1..], found) {
            ([], Some(found)) => found.push(item),
            ([], None) => {}
            (rest, found) => return self.execute(rest, &item, found),
        }
        Ok(true)
    }

    fn execute_with_depth_check(
        &mut self,
        steps: &'a [Step],
        item: &Item<'a>,
        found: ResultSink<'_, 'a>,
        unwrap: bool,
    ) -> PathResult<bool> {
        self.depth += 1;
        let outcome = if self.depth > MAX_DEPTH {
            Err(crate::json::parse::stack_depth_error().into())
        } else {
            super::with_stack_reserve(|| self.execute_unwrapping(steps, item, found, unwrap))
        };
        self.depth -= 1;
        outcome
    }

    /// Applies the first of the path `steps` to an item. If the item is an array and `unwrap` is set, applies the step
    /// to each element instead.
    fn execute_unwrapping(
        &mut self,
        steps: &'a [Step],
        item: &Item<'a>,
        mut found: ResultSink<'_, 'a>,
        unwrap: bool,
    ) -> PathResult<bool> {
        crate::interrupts::check()?;
        let unwraps = matches!(
            steps[0],
            Step::Key(_)
                | Step::AnyKey
                | Step::Filter(_)
                | Step::Datetime(_)
                | Step::Convert(..)
                | Step::Method(Method::Abs | Method::Floor | Method::Ceiling | Method::KeyValue)
        );
        if unwrap && unwraps && item.is_array() {
            return self.execute_on_children(steps, item, found, false);
        }
        match &steps[0] {
            Step::Binary(
                operator @ (BinaryOp::Add | BinaryOp::Sub | BinaryOp::Mul | BinaryOp::Div | BinaryOp::Mod),
                left,
                right,
            ) => {
                let number = self.eval_arithmetic(*operator, left, right, item)?;
                self.execute_next_step(steps, Item::from_computed_value(Jsonb::Number(number)), found)
            }
            Step::Unary(operator @ (UnaryOp::Plus | UnaryOp::Minus), operand) => {
                self.execute_unary_sign(*operator, operand, steps, item, found)
            }
            Step::Binary(..) | Step::Unary(..) | Step::LikeRegex { .. } => {
                let truth = self.evaluate_predicate(&steps[0], item)?;
                self.execute_next_step(
                    steps,
                    Item::from_computed_value(truth.map_or(Jsonb::Null, Jsonb::Bool)),
                    found,
                )
            }
            Step::Null => self.execute_next_step(steps, Item::from_computed_value(Jsonb::Null), found),
            Step::Bool(value) => {
                self.execute_next_step(steps, Item::from_computed_value(Jsonb::Bool(*value)), found)
            }
            Step::Number(value) => {
                self.execute_next_step(steps, Item::from_computed_value(Jsonb::Number(value.clone())), found)
            }
            Step::String(value) => {
                self.execute_next_step(steps, Item::from_computed_value(Jsonb::String(value)), found)
            }
            Step::Variable(name) => {
                let value = self.lookup_variable(name)?;
                self.execute_next_step(steps, value, found)
            }
            Step::Root => self.execute_next_step(steps, self.root.clone(), found),
            Step::CurrentItem => self.execute_next_step(steps, self.current_item.clone(), found),
            Step::LastIndex => {
                let len = self.subscripted_array_len.ok_or_else(|| {
                    PgError::internal("evaluating jsonpath LAST outside of array subscript")
                })?;
                let last = Numeric::from(len as i64 - 1);
                self.execute_next_step(steps, Item::from_computed_value(Jsonb::Number(last)), found)
            }
            Step::Key(key) => match item.member(key)? {
                Some(member) => self.execute_next_step(steps, member, found),
                None if self.ignore_structural_errors => Ok(false),
                None if item.is_object() => suppressible_error(
                    code::SQL_JSON_MEMBER_NOT_FOUND,
                    format!("JSON object does not contain key \"{key}\""),
                ),
                None => suppressible_error(
                    code::SQL_JSON_MEMBER_NOT_FOUND,
                    "jsonpath member accessor can only be applied to an object",
                ),
            },
            Step::AnyKey if item.is_object() => self.execute_on_children(&steps[1..], item, found, self.lax),
            Step::AnyKey => self.structural_error(
                code::SQL_JSON_OBJECT_NOT_FOUND,
                "jsonpath wildcard member accessor can only be applied to an object",
            ),
            Step::AnyElement if item.is_array() => {
                self.execute_on_children(&steps[1..], item, found, self.lax)
            }
            Step::AnyElement if self.lax => self.execute_next_step(steps, item.clone(), found),
            Step::AnyElement => self.structural_error(
                code::SQL_JSON_ARRAY_NOT_FOUND,
                "jsonpath wildcard array accessor can only be applied to an array",
            ),
            Step::Subscripts(subscripts) if item.is_array() || self.lax => {
                let outer = self.subscripted_array_len.replace(item.array_len().unwrap_or(1));
                let result = self.execute_subscripts(subscripts, steps, item, found);
                self.subscripted_array_len = outer;
                result
            }
            Step::Subscripts(_) => self.structural_error(
                code::SQL_JSON_ARRAY_NOT_FOUND,
                "jsonpath array accessor can only be applied to an array",
            ),
            Step::AnyDescendant { first_level, last_level } => {
                let mut any = false;
                if *first_level == 0 {
                    any = self.without_structural_errors(|this| {
                        this.execute_next_step(steps, item.clone(), found.as_deref_mut())
                    })?;
                    if any && found.is_none() {
                        return Ok(true);
                    }
                }
                let deeper = DepthRange {
                    first: *first_level,
                    last: *last_level,
                    ignore_structural_errors: true,
                    unwrap_arrays: self.lax,
                };
                Ok(self.execute_on_descendants(&steps[1..], item, found, 1, &deeper)? || any)
            }
            Step::Filter(predicate) => {
                let outer = std::mem::replace(&mut self.current_item, item.clone());
                let truth = self.evaluate_predicate(&predicate.0[0], item);
                self.current_item = outer;
                if truth? == Some(true) {
                    self.execute_next_step(steps, item.clone(), found)
                } else {
                    Ok(false)
                }
            }
            Step::Method(method) => self.execute_method(*method, steps, item, found),
            Step::Convert(method, args) => {
                self.execute_next_step(steps, self.convert(*method, args, item)?, found)
            }
            Step::Datetime(template) => {
                let Jsonb::String(text) = *item.value() else {
                    return suppressible_error(
                        code::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION,
                        "jsonpath item method .datetime() can only be applied to a string",
                    );
                };
                let read = DateTime::parse(text, template.as_deref(), self.ctx.env)
                    .map_err(PathError::suppressible_unless_transient)?;
                self.execute_next_step(steps, Item::from_datetime(read)?, found)
            }
        }
    }

    /// Raises a SQL/JSON structural error (the path does not fit the document's structure), or yields no result if such
    /// errors are being ignored.
    fn structural_error(&self, code: SqlState, message: &str) -> PathResult<bool> {
        if self.ignore_structural_errors { Ok(false) } else { suppressible_error(code, message) }
    }

    fn without_structural_errors<T>(
        &mut self,
        body: impl FnOnce(&mut Self) -> PathResult<T>,
    ) -> PathResult<T> {
        let outer = std::mem::replace(&mut self.ignore_structural_errors, true);
        let result = body(self);
        self.ignore_structural_errors = outer;
        result
    }

    fn lookup_variable(&self, name: &str) -> PathResult<Item<'a>> {
        let found = match self.vars {
            Variables::None => Some(Item::from_computed_value(Jsonb::Null)),
            Variables::Object(vars) => {
                Item::root(vars.view(), 1).with_offsets(self.computes_offsets).member(name)?
            }
            Variables::PassingClause(all) => all
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, item)| item.clone().with_offsets(self.computes_offsets)),
        };
        found.ok_or_else(|| {
            let message = format!("could not find jsonpath variable \"{name}\"");
            PathError::Hard(PgError::new(code::UNDEFINED_OBJECT, message))
        })
    }

    /// Applies the steps, if any, to every element or member value of a container.
    fn execute_on_children(
        &mut self,
        steps: &'a [Step],
        item: &Item<'a>,
        found: ResultSink<'_, 'a>,
        unwrap_arrays: bool,
    ) -> PathResult<bool> {
        self.execute_on_descendants(
            steps,
            item,
            found,
            1,
            &DepthRange { first: 1, last: 1, ignore_structural_errors: false, unwrap_arrays },
        )
    }

    /// Applies the remaining path steps to each value nested in a container whose depth is within `levels`.
    fn execute_on_descendants(
        &mut self,
        steps: &'a [Step],
        item: &Item<'a>,
        mut found: ResultSink<'_, 'a>,
        level: u32,
        levels: &DepthRange,
    ) -> PathResult<bool> {
        let mut any = false;
        if level > levels.last {
            return Ok(false);
        }
        for part in item.children() {
            let part = part?;
            let leaves_only = levels.first == u32::MAX && levels.last == u32::MAX;
            if level >= levels.first || leaves_only && !part.is_container() {
                if steps.is_empty() {
                    match &mut found {
                        Some(found) => found.push(part.clone()),
                        None => return Ok(true),
                    }
                    any = true;
                } else {
                    let inner = found.as_deref_mut();
                    any = if levels.ignore_structural_errors {
                        self.without_structural_errors(|this| {
                            this.execute_with_depth_check(steps, &part, inner, levels.unwrap_arrays)
                        })?
                    } else {
                        self.execute_with_depth_check(steps, &part, inner, levels.unwrap_arrays)?
                    };
                    if any && found.is_none() {
                        break;
                    }
                }
            }
            if level < levels.last && part.is_container() {
                any = self.execute_on_descendants(steps, &part, found.as_deref_mut(), level + 1, levels)?;
                if any && found.is_none() {
                    break;
                }
            }
        }
        Ok(any)
    }

    fn execute_subscripts(
        &mut self,
        subscripts: &'a [(StepChain, Option<StepChain>)],
        steps: &'a [Step],
        item: &Item<'a>,
        mut found: ResultSink<'_, 'a>,
    ) -> PathResult<bool> {
        let len = self.subscripted_array_len.unwrap_or(1) as i64;
        let mut any = false;
        for (from, to) in subscripts {
            let from = self.eval_array_index(from, item)?;
            let to = match to {
                Some(to) => self.eval_array_index(to, item)?,
                None => from,
            };
            if !self.ignore_structural_errors && (from < 0 || from > to || to >= len) {
                return suppressible_error(
                    code::INVALID_SQL_JSON_SUBSCRIPT,
                    "jsonpath array subscript is out of bounds",
                );
            }
            for at in from.max(0)..=to.min(len - 1) {
                let part = if item.is_array() { item.child(at as usize)? } else { Some(item.clone()) };
                let Some(part) = part else { continue };
                any = self.execute_next_step(steps, part, found.as_deref_mut())?;
                if any && found.is_none() {
                    return Ok(true);
                }
            }
        }
        Ok(any)
    }

    fn eval_array_index(&mut self, chain: &'a StepChain, item: &Item<'a>) -> PathResult<i64> {
        let mut values = Items::new();
        self.execute(&chain.0, item, Some(&mut values))?;
        let [value] = &values[..] else { return invalid_subscript_error() };
        let Jsonb::Number(number) = value.value().into_owned() else { return invalid_subscript_error() };
        let index = number.truncated(0).to_i64().filter(|index| i32::try_from(*index).is_ok());
        index.map_or_else(
            || {
                suppressible_error(
                    code::INVALID_SQL_JSON_SUBSCRIPT,
                    "jsonpath array subscript is out of integer range",
                )
            },
            Ok,
        )
    }

    /// Evaluates an operand, and appends its items to the empty list `values`. With `unwrap`, in lax mode, arrays are
    /// replaced by their elements.
    pub(crate) fn eval_operand(
        &mut self,
        chain: &'a StepChain,
        item: &Item<'a>,
        unwrap: bool,
        values: &mut Items<'a>,
    ) -> PathResult<()> {
        self.execute(&chain.0, item, Some(values))?;
        if unwrap && self.lax && values.iter().any(Item::is_array) {
            for value in std::mem::take(values) {
                if value.is_array() {
                    value.children().try_for_each(|child| child.map(|child| values.push(child)))?;
                } else {
                    values.push(value);
                }
            }
        }
        Ok(())
    }
}

/// The range of depths that `.**` and the other wildcards visit.
struct DepthRange {
    first: u32,
    last: u32,
    /// Whether structural errors are ignored.
    ignore_structural_errors: bool,
    /// Whether the next step unwraps arrays.
    unwrap_arrays: bool,
}

fn invalid_subscript_error<T>() -> PathResult<T> {
    suppressible_error(
        code::INVALID_SQL_JSON_SUBSCRIPT,
        "jsonpath array subscript is not a single numeric value",
    )
}
