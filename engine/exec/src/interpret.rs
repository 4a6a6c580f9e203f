//! The interpreter for compiled expressions.
//!
//! It is a single loop over a program's steps, whose operands and results are slots of the frame. It does not allocate
//! for integers, and recurses only for subqueries.

/// Stores a scalar in a slot, overwriting only the payload if the slot's datum already has the same variant, as it
/// usually does. Moving a newly built datum would stall the CPU, which cannot forward several narrow stores to one wide
/// load.
macro_rules! put {
    ($slot:expr, $variant:ident, $value:expr) => {{
        let value = $value;
        match &mut $slot {
            Datum::$variant(old) => *old = value,
            other => $crate::interpret::replace_datum_of_other_variant(other, Datum::$variant(value)),
        }
    }};
}

mod array;
mod elements;
mod fast;
pub(crate) mod row;
pub(crate) mod store;

pub use array::{eval_subscript, make_array};
pub(crate) use elements::ArrayCache;
pub use elements::{ElementSet, compare_with_elements};
pub use fast::apply_fast_op as apply_fast;

use crate::exec::Exec;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{CallContext, Datum, Env, ScalarFn, io};
use redoubt_plan::program::{CallSiteId, CompiledValue, Program, Step};
use redoubt_plan::subplan::SubPlanId;
use redoubt_plan::{Plan, Slot};

impl<'a> Exec<'a> {
    /// Runs a program. Returns false if it is a filter and a conjunct was not true.
    ///
    /// # Errors
    /// Returns any error from the functions that it calls.
    #[inline]
    pub(crate) fn run(&mut self, program: &'a Program) -> PgResult<bool> {
        if program.steps.is_empty() { Ok(true) } else { self.run_steps(&program.steps, 0) }
    }

    /// Computes a value and returns a reference to it.
    #[inline]
    pub(crate) fn eval_value(&mut self, value: &'a CompiledValue) -> PgResult<&Datum> {
        self.run(&value.program)?;
        Ok(&self.frame[value.slot.index()])
    }

    /// Returns the function call context for a call site.
    #[inline]
    pub(crate) fn call_context(&self, site: CallSiteId) -> CallContext<'a> {
        call_context(self.plan, self.ctx.env, site)
    }
}

impl<'a> Interpreter<'a> for Exec<'a> {
    #[inline]
    fn plan_and_env(&self) -> (&'a Plan, &'a dyn Env) {
        (self.plan, self.ctx.env)
    }

    #[inline]
    fn frame_and_caches(&mut self) -> (&mut [Datum], &mut [Option<ArrayCache>]) {
        (&mut self.frame, &mut self.array_caches)
    }

    fn eval_subquery(&mut self, id: SubPlanId) -> PgResult<Datum> {
        self.subplan_value(id)
    }
}

/// The state that programs run against. Implemented by executions and by the standalone expression evaluator.
pub(crate) trait Interpreter<'a>: Sized {
    fn plan_and_env(&self) -> (&'a Plan, &'a dyn Env);
    fn frame_and_caches(&mut self) -> (&mut [Datum], &mut [Option<ArrayCache>]);
    fn eval_subquery(&mut self, id: SubPlanId) -> PgResult<Datum>;

    /// Runs steps, starting at index `at`. Returns false if a conjunct of a filter was not true.
    #[inline(never)]
    fn run_steps(&mut self, steps: &[Step], mut at: usize) -> PgResult<bool> {
        loop {
            at = run_infallible_steps(steps, at, self.frame_and_caches().0);
            match steps.get(at) {
                None => return Ok(true),
                Some(Step::Require(_)) => return Ok(false),
                Some(Step::Call { function, args, count, strict, out, site }) => {
                    let ((plan, env), (frame, _)) = (self.plan_and_env(), self.frame_and_caches());
                    let args = &frame[args.index()..args.index() + usize::from(*count)];
                    if *strict && args.iter().any(Datum::is_null) {
                        frame[out.index()].set(Datum::Null);
                    } else {
                        let value = function(&call_context(plan, env, *site), args)?;
                        frame[out.index()].set(value);
                    }
                }
                Some(other) => self.run_uncommon_step(other)?,
            }
            at += 1;
        }
    }

    #[inline(never)]
    fn run_uncommon_step(&mut self, step: &Step) -> PgResult<()> {
        let ((plan, env), (frame, caches)) = (self.plan_and_env(), self.frame_and_caches());
        let (out, value) = match step {
            Step::Fast { op, left, right, out } => {
                (*out, fast::apply_fast_op(*op, &frame[left.index()], &frame[right.index()])?)
            }
            Step::ArrayOp(op) => {
                (op.out, array::eval_any_all(op, &call_context(plan, env, op.site), frame, caches)?)
            }
            Step::ArrayCast(cast) => (cast.out, array::cast_elements(self, cast)?),
            Step::SubPlan { id, out } => (*out, self.eval_subquery(*id)?),
            other => compute_uncommon_step(other, frame, plan, env)?,
        };
        self.frame_and_caches().0[out.index()].set(value);
        Ok(())
    }
}

/// Runs a compiled expression's steps from index `at` on, as long as they use only the values in `frame` and cannot
/// fail. Stops at a step of any other kind, or at a filter condition that is not true. Returns the index of that step.
#[inline(always)]
pub(crate) fn run_infallible_steps(steps: &[Step], mut at: usize, frame: &mut [Datum]) -> usize {
    while let Some(step) = steps.get(at) {
        let mut next = at + 1;
        match *step {
            Step::Copy { from, to } => copy_slot(frame, from, to),
            Step::Fast { op, left, right, out } => {
                if fast::apply_in_frame(op, frame, [left, right, out]).is_none() {
                    break;
                }
            }
            Step::Require(condition) if is_true(&frame[condition.index()]) => {}
            Step::JumpUnless { condition, .. } if is_true(&frame[condition.index()]) => {}
            Step::JumpIfNotNull { value, .. } if frame[value.index()].is_null() => {}
            Step::Jump(to) | Step::JumpUnless { to, .. } | Step::JumpIfNotNull { to, .. } => {
                next = to as usize
            }
            Step::And { arg, out, first, end } | Step::Or { arg, out, first, end } => {
                if accumulate_bool_operand(frame, arg, out, first, matches!(step, Step::And { .. })) {
                    next = end as usize;
                }
            }
            Step::Not { arg, out } => match frame[arg.index()] {
                Datum::Bool(value) => put!(frame[out.index()], Bool, !value),
                _ => frame[out.index()].set(Datum::Null),
            },
            Step::IsNull { arg, negated, out } => {
                let holds = frame[arg.index()].is_null() != negated;
                put!(frame[out.index()], Bool, holds);
            }
            Step::Field { arg, field, ty, out } if row::try_copy_field(frame, arg, field, ty, out) => {}
            Step::Subscript(ref op) if array::try_copy_element(frame, op) => {}
            _ => break,
        }
        at = next;
    }
    at
}

#[cold]
#[inline(never)]
fn replace_datum_of_other_variant(slot: &mut Datum, value: Datum) {
    slot.set(value);
}

#[inline(always)]
fn copy_slot(frame: &mut [Datum], from: Slot, to: Slot) {
    match frame.get_disjoint_mut([from.index(), to.index()]) {
        Ok([Datum::Int4(from), Datum::Int4(to)]) => *to = *from,
        Ok([Datum::Int8(from), Datum::Int8(to)]) => *to = *from,
        Ok([from, to]) => to.set_to_clone(from),
        Err(_) => assert!(from == to, "a step's slots are in the frame"),
    }
}

#[inline]
fn call_context<'a>(plan: &'a Plan, env: &'a dyn Env, site: CallSiteId) -> CallContext<'a> {
    let site = &plan.call_sites[site.0 as usize];
    CallContext {
        env,
        collation: site.collation,
        arg_types: &site.arg_types,
        result_type: site.result_type,
        result_desc: site.result_desc.as_ref(),
        is_variadic_call: site.variadic,
        function_oid: site.proc_oid,
    }
}

/// Combines one argument into the result of an AND or OR. Returns true if that decides the result.
#[inline(always)]
fn accumulate_bool_operand(frame: &mut [Datum], arg: Slot, out: Slot, first: bool, and: bool) -> bool {
    let Datum::Bool(value) = frame[arg.index()] else {
        frame[out.index()].set(Datum::Null);
        return false;
    };
    if first || value != and {
        put!(frame[out.index()], Bool, value);
    }
    value != and
}

/// Computes one of the less common kinds of step, which only read the frame. Returns the output slot and the value for
/// it.
#[inline(always)]
fn compute_uncommon_step(
    step: &Step,
    frame: &[Datum],
    plan: &Plan,
    env: &dyn Env,
) -> PgResult<(Slot, Datum)> {
    // Whether two values are not distinct: both NULL, or equal by the function.
    let are_equal = |function: ScalarFn, args: Slot, site| match &frame[args.index()..args.index() + 2] {
        [Datum::Null, other] | [other, Datum::Null] => Ok(other.is_null()),
        pair => function(&call_context(plan, env, site), pair).map(|equal| is_true(&equal)),
    };
    Ok(match step {
        Step::RowIsNull { arg, negated, out } => {
            (*out, Datum::Bool(row::eval_null_test(&frame[arg.index()], *negated)))
        }
        Step::BooleanTest { arg, value, negated, out } => {
            let holds = match &frame[arg.index()] {
                Datum::Bool(known) => *value == Some(*known),
                _ => value.is_none(),
            };
            (*out, Datum::Bool(holds != *negated))
        }
        Step::Distinct { function, args, negated, out, site } => {
            let equal = are_equal(*function, *args, *site)?;
            (*out, Datum::Bool(equal == *negated))
        }
        Step::NullIf { function, args, out, site } => {
            let (left, right) = (&frame[args.index()], &frame[args.index() + 1]);
            let equal = !left.is_null() && !right.is_null() && are_equal(*function, *args, *site)?;
            (*out, if equal { Datum::Null } else { frame[args.index()].clone() })
        }
        Step::MinMax { greatest, args, count, type_oid, out } => {
            let args = &frame[args.index()..args.index() + usize::from(*count)];
            (*out, greatest_or_least(args, *type_oid, *greatest))
        }
        Step::ViaText { arg, from, to, typmod, out } => {
            let value = match &frame[arg.index()] {
                Datum::Null => Datum::Null,
                value => {
                    let text = io::output_text(value, *from, env)?;
                    io::input(*to, *typmod, &text, env)?
                }
            };
            (*out, value)
        }
        Step::CheckDomain { arg, domain, out } => {
            let value = frame[arg.index()].clone();
            env.check_domain(*domain, &value)?;
            (*out, value)
        }
        Step::Field { arg, field, ty, out } => (*out, row::get_field(&frame[arg.index()], *field, *ty, env)?),
        Step::MakeRow(make) => (make.out, row::make_row(make, frame)),
        Step::MakeArray { args, count, element_type, multidim, out } => {
            let elements = &frame[args.index()..args.index() + *count as usize];
            (*out, array::make_array(elements, *element_type, *multidim)?)
        }
        Step::Subscript(op) => (op.out, array::eval_subscript(op, |slot| &frame[slot.index()])?),
        Step::Store(op) => (op.out, store::assign_part(op, frame, env)?),
        Step::Unsupported(what) => return Err(PgError::unsupported(what)),
        other => unreachable!("{other:?} is a common step"),
    })
}

/// Whether a condition is true. NULL counts as false.
#[inline]
pub(crate) fn is_true(value: &Datum) -> bool {
    matches!(value, Datum::Bool(true))
}

fn greatest_or_least(args: &[Datum], type_oid: u32, greatest: bool) -> Datum {
    let mut best: Option<&Datum> = None;
    for arg in args.iter().filter(|arg| !arg.is_null()) {
        let better = best.is_none_or(|best| {
            let order = redoubt_functions::compare::cmp(type_oid, arg, best);
            if greatest { order.is_gt() } else { order.is_lt() }
        });
        if better {
            best = Some(arg);
        }
    }
    best.cloned().unwrap_or(Datum::Null)
}
