//! The arithmetic, comparisons and array elements that loops consist of, computed on the variables where they lie. Filling
//! an evaluator's frame would take several times as long.

use super::expression::Input;
use super::program::Slot;
use redoubt_analyze::query::{Call, CallForm, Expr};
use redoubt_error::{ErrorClass, PgError};
use redoubt_exec::apply_fast;
use redoubt_functions::{CallContext, Datum, Env, Oid, ScalarFn, types};
use redoubt_plan::program::FastOp;
use redoubt_version::is_built_in;
use std::borrow::Cow;

/// `pg_proc.oid` of `cardinality`.
const CARDINALITY: Oid = 3179;
const MAX_DEPTH: usize = 16;
/// Functions are called directly if they take and return only these.
const PLAIN_TYPES: [Oid; 11] = {
    use types::*;
    [BOOL, INT2, INT4, INT8, FLOAT4, FLOAT8, NUMERIC, TEXT, DATE, TIMESTAMP, INTERVAL]
};

pub(super) enum Direct {
    Constant(Datum),
    Variable(Slot),
    Operator(FastOp, Box<[Direct; 2]>),
    /// Arithmetic whose result is a `bigint` if the flag is set, else an `integer`.
    Integer(IntegerOp, bool, Box<[Direct; 2]>),
    /// A strict and immutable function of one to three arguments.
    Function(ScalarFn, Box<Call>, Vec<Direct>),
    /// OR or AND, by the value that decides it.
    Connective(bool, Vec<Direct>),
    Element(Slot, Box<Direct>),
    Field(Slot, usize, (Oid, i32)),
    Cardinality(Slot),
}

#[derive(Clone, Copy)]
pub(super) enum IntegerOp {
    Add,
    Sub,
    Mul,
    Div,
    Rem,
}

impl IntegerOp {
    /// Gives no value where SQL's operator may fail.
    fn apply(
        self,
        is_bigint: bool,
        sides: &[Direct; 2],
        variables: &[Datum],
        env: &dyn Env,
    ) -> Result<i64, NoValue> {
        let (left, right) = (sides[0].integer(variables, env)?, sides[1].integer(variables, env)?);
        let value = match self {
            IntegerOp::Add => left.checked_add(right),
            IntegerOp::Sub => left.checked_sub(right),
            IntegerOp::Mul => left.checked_mul(right),
            IntegerOp::Div => left.checked_div(right),
            IntegerOp::Rem => left.checked_rem(right),
        };
        value.filter(|value| is_bigint || i32::try_from(*value).is_ok()).ok_or(NoValue::LeftToEvaluator)
    }
}

#[inline]
fn word_of(value: &Datum) -> Result<i64, NoValue> {
    match *value {
        Datum::Int4(value) => Ok(value.into()),
        Datum::Int8(value) => Ok(value),
        _ => Err(NoValue::LeftToEvaluator),
    }
}

/// By `pg_proc.oid`, of the operators on `integer` and `bigint`.
fn integer_op(function: Oid) -> Option<IntegerOp> {
    Some(match (FastOp::of_function(function), function) {
        (Some(FastOp::Int4Add | FastOp::Int8Add), _) => IntegerOp::Add,
        (Some(FastOp::Int4Sub | FastOp::Int8Sub), _) => IntegerOp::Sub,
        (Some(FastOp::Int4Mul | FastOp::Int8Mul), _) => IntegerOp::Mul,
        (_, 154 | 466 | 1277 | 1281) => IntegerOp::Div,
        (_, 156 | 945) => IntegerOp::Rem,
        _ => return None,
    })
}

/// Why there is no value.
pub(super) enum NoValue {
    /// A data exception, which the planner's simplifications may avoid, or anything unusual.
    LeftToEvaluator,
    /// An error that may not come again, such as a cancellation.
    Failed(PgError),
}

impl From<PgError> for NoValue {
    #[cold]
    fn from(error: PgError) -> NoValue {
        if error.class() == ErrorClass::DataException {
            NoValue::LeftToEvaluator
        } else {
            NoValue::Failed(error)
        }
    }
}

impl Direct {
    /// Of an expression at this depth whose columns are `inputs`, if it has only such parts.
    pub fn of(expr: &Expr, inputs: &[Input], env: &dyn Env, depth: usize) -> Option<Direct> {
        let part = |expr: &Expr| Direct::of(expr, inputs, env, depth + 1);
        let parts = |exprs: &[Expr]| exprs.iter().map(part).collect::<Option<Vec<_>>>();
        let variable = |expr: &Expr| match expr {
            Expr::Var(var) => inputs.get(var.attno as usize - 1).map(|input| input.slot),
            _ => None,
        };
        Some(match expr {
            _ if depth > MAX_DEPTH => return None,
            Expr::Const { value, .. } => Direct::Constant(value.clone()),
            Expr::Subscript { arg, indexes, slice: false, .. } if indexes.len() == 1 => {
                Direct::Element(variable(arg)?, Box::new(part(indexes[0].1.as_ref()?)?))
            }
            Expr::FieldSelect { arg, field, ty, .. } => {
                Direct::Field(variable(arg)?, usize::try_from(field - 1).ok()?, (ty.type_oid, ty.typmod))
            }
            Expr::And(args) => Direct::Connective(false, parts(args)?),
            Expr::Or(args) => Direct::Connective(true, parts(args)?),
            Expr::Call(call) if call.proc_oid == CARDINALITY => {
                Direct::Cardinality(variable(call.args.first()?)?)
            }
            Expr::Call(call) => Direct::of_call(call, parts(&call.args)?, env)?,
            _ => Direct::Variable(variable(expr)?),
        })
    }

    fn of_call(call: &Call, args: Vec<Direct>, env: &dyn Env) -> Option<Direct> {
        let is_constant = args.iter().all(|arg| matches!(arg, Direct::Constant(_)));
        let is_cast = matches!(call.form, CallForm::ExplicitCast | CallForm::ImplicitCast);
        let direct = match (integer_op(call.proc_oid), FastOp::of_function(call.proc_oid)) {
            (Some(op), _) => Direct::Integer(op, call.ty.type_oid == types::INT8, args.try_into().ok()?),
            // Those of text depend on a collation.
            (_, Some(FastOp::Text(_)) | None) => {
                let is_plain = is_built_in(call.proc_oid)
                    && call.strict
                    && call.properties.is_immutable()
                    && !call.variadic
                    && (1..=3).contains(&args.len())
                    && call.arg_types.iter().chain([&call.ty.type_oid]).all(|oid| PLAIN_TYPES.contains(oid));
                // Other constants may take long: the planner computes them.
                let function = call.function.filter(|_| is_plain && (is_cast || !is_constant))?;
                Direct::Function(function, Box::new(call.clone()), args)
            }
            (_, Some(op)) => Direct::Operator(op, args.try_into().ok()?),
        };
        Some(if is_constant { Direct::Constant(direct.value(&[], env).ok()?.into_owned()) } else { direct })
    }

    #[inline]
    pub fn value<'v>(&'v self, variables: &'v [Datum], env: &dyn Env) -> Result<Cow<'v, Datum>, NoValue> {
        match self {
            Direct::Constant(value) => Ok(Cow::Borrowed(value)),
            Direct::Variable(slot) => Ok(Cow::Borrowed(&variables[*slot])),
            Direct::Integer(_, true, _) => Ok(Cow::Owned(Datum::Int8(self.integer(variables, env)?))),
            Direct::Integer(_, false, _) => Ok(Cow::Owned(Datum::Int4(self.integer(variables, env)? as i32))),
            _ => self.compute(variables, env),
        }
    }

    /// Intermediate results stay machine words.
    #[inline(always)]
    pub fn integer(&self, variables: &[Datum], env: &dyn Env) -> Result<i64, NoValue> {
        match self {
            Direct::Constant(value) => word_of(value),
            Direct::Variable(slot) => word_of(&variables[*slot]),
            Direct::Integer(op, is_bigint, sides) => op.apply(*is_bigint, sides, variables, env),
            _ => self.compute_integer(variables, env),
        }
    }

    #[inline(never)]
    fn compute_integer(&self, variables: &[Datum], env: &dyn Env) -> Result<i64, NoValue> {
        word_of(&*self.compute(variables, env)?)
    }

    fn compute<'v>(&'v self, variables: &'v [Datum], env: &dyn Env) -> Result<Cow<'v, Datum>, NoValue> {
        let found = |value: Option<&'v Datum>| value.map(Cow::Borrowed).ok_or(NoValue::LeftToEvaluator);
        match self {
            Direct::Constant(_) | Direct::Variable(_) | Direct::Integer(..) => self.value(variables, env),
            Direct::Operator(op, sides) => {
                let (left, right) = (sides[0].value(variables, env)?, sides[1].value(variables, env)?);
                apply_fast(*op, &left, &right).map(Cow::Owned).map_err(|_| NoValue::LeftToEvaluator)
            }
            Direct::Function(function, call, args) => {
                let mut values = [const { Datum::Null }; 3];
                for (value, arg) in values.iter_mut().zip(args) {
                    *value = arg.value(variables, env)?.into_owned();
                }
                let values = &values[..args.len()];
                if values.iter().any(Datum::is_null) {
                    return Ok(Cow::Owned(Datum::Null));
                }
                let mut context = CallContext::new(env).with_types(&call.arg_types, call.ty.type_oid);
                (context.function, context.collation) = (call.proc_oid, call.input_collation);
                Ok(Cow::Owned(function(&context, values)?))
            }
            Direct::Connective(deciding, args) => {
                let mut result = Datum::Bool(!deciding);
                for arg in args {
                    match *arg.value(variables, env)? {
                        Datum::Bool(value) if value == *deciding => {
                            return Ok(Cow::Owned(Datum::Bool(value)));
                        }
                        Datum::Bool(_) => {}
                        _ => result = Datum::Null,
                    }
                }
                Ok(Cow::Owned(result))
            }
            Direct::Element(slot, index) => match (&variables[*slot], &*index.value(variables, env)?) {
                (Datum::Array(array), Datum::Int4(index)) => found(array.get(&[*index])),
                _ => found(None),
            },
            Direct::Field(slot, at, ty) => match &variables[*slot] {
                Datum::Record(record) => found(record.field_of_type(*at, *ty)),
                _ => found(None),
            },
            Direct::Cardinality(slot) => match &variables[*slot] {
                Datum::Array(array) => Ok(Cow::Owned(Datum::Int4(array.elems.len() as i32))),
                _ => found(None),
            },
        }
    }
}
