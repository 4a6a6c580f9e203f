//! Computes the steps of a program from their operands, either with a kernel that is tested against the row executor's
//! function, or with that function, row by row.

use crate::evaluate::{Column, EvalContext, ProgramPlanInfo};
use crate::repr::{ArrowRepr, ColumnBuilder, ColumnReader};
use crate::{array_kernels, kernels};
use redoubt_analyze::equal::datums_identical;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{ElementSet, compare_with_elements, eval_subscript, make_array};
use redoubt_functions::{CallContext, Datum, Oid, ScalarFn, compare};
use redoubt_plan::program::{ArrayOp, CallSiteId, Comparison, FastOp, Program, Step};
use redoubt_plan::{Slot, SlotSet};
use std::sync::Arc;

/// Returns the slots (variables) that one step of a compiled expression reads, and the slot that it writes. Returns
/// none for a step that the columnar executor cannot run.
pub(crate) fn input_output_slots(metadata: &ProgramPlanInfo, step: &Step) -> (Vec<Slot>, Option<Slot>) {
    let run = |first: Slot, count: u16| (0..usize::from(count)).map(|at| first.plus(at)).collect();
    match *step {
        Step::Require(slot)
        | Step::JumpUnless { condition: slot, .. }
        | Step::JumpIfNotNull { value: slot, .. } => (vec![slot], None),
        Step::Copy { from: arg, to: out }
        | Step::And { arg, out, .. }
        | Step::Or { arg, out, .. }
        | Step::Not { arg, out }
        | Step::IsNull { arg, out, .. }
        | Step::BooleanTest { arg, out, .. }
        | Step::ViaText { arg, out, .. } => (vec![arg], Some(out)),
        Step::Fast { left, right, out, .. } => (vec![left, right], Some(out)),
        Step::Call { args, count, out, .. } | Step::MinMax { args, count, out, .. } => {
            (run(args, count), Some(out))
        }
        Step::Distinct { args, out, .. } | Step::NullIf { args, out, .. } => (run(args, 2), Some(out)),
        Step::ArrayOp(ref op) => (vec![op.args, op.array], Some(op.out)),
        Step::MakeArray { args, count, out, .. } => {
            ((0..count as usize).map(|at| args.plus(at)).collect(), Some(out))
        }
        Step::Subscript(ref op) => {
            let indexes = op.indexes.iter().flat_map(|(lower, upper)| [*lower, *upper]).flatten();
            ([op.container].into_iter().chain(indexes).collect(), Some(op.out))
        }
        Step::SubPlan { id, out } => (metadata.look_ups[id.index()].1.clone(), Some(out)),
        _ => (Vec::new(), None),
    }
}

/// Adds to `reads` the slots (variables) that a compiled program reads.
pub(crate) fn collect_read_slots(metadata: &ProgramPlanInfo, program: &Program, reads: &mut SlotSet) {
    for step in &program.steps {
        reads.extend(input_output_slots(metadata, step).0);
        if let Step::SubPlan { id, .. } = step {
            collect_read_slots(metadata, &metadata.look_ups[id.index()].0, reads);
        }
    }
}

/// Whether a step is `<`, `<=`, `>` or `>=`. If such a comparison with a constant gives the same result for two values,
/// it gives that result for all values between them.
pub(crate) fn is_ordering_comparison(metadata: &ProgramPlanInfo, step: &Step) -> bool {
    let comparison = match *step {
        Step::Fast { op: FastOp::Int(how) | FastOp::Date(how) | FastOp::Timestamp(how), .. } => Some(how),
        Step::Call { site, .. } => {
            kernels::comparison_for_function(metadata.call_sites[site.0 as usize].proc_oid)
        }
        _ => None,
    };
    !matches!(comparison, None | Some(Comparison::Eq | Comparison::Ne))
}

/// Whether a step only compares values or does simple arithmetic.
pub(crate) fn is_simple_operator(metadata: &ProgramPlanInfo, step: &Step) -> bool {
    let site = match step {
        Step::Call { site, .. } => site,
        Step::ArrayOp(op) => &op.site,
        _ => return matches!(step, Step::Fast { .. } | Step::IsNull { .. } | Step::Not { .. }),
    };
    let proc_oid = metadata.call_sites[site.0 as usize].proc_oid;
    FastOp::for_function_oid(proc_oid).is_some() || kernels::comparison_for_function(proc_oid).is_some()
}

/// Computes a step's result for operands of `rows` rows each.
pub(crate) fn compute_step(
    eval_context: &EvalContext,
    step: &Step,
    operands: &[Column],
    rows: usize,
) -> PgResult<Column> {
    let truths =
        |of: &dyn Fn(&[Datum]) -> PgResult<Datum>| compute_row_by_row(ArrowRepr::Bool, operands, rows, of);
    let known = |datum: &Datum| if let Datum::Bool(value) = datum { Some(*value) } else { None };
    match *step {
        Step::Fast { op, .. } => kernels::apply_operator(op, &operands[0], &operands[1], rows),
        Step::Call { site, .. } if let Some(result) = eval_context.precomputed_call_result(site) => {
            result.map(Column::Constant)
        }
        Step::Call { function, strict, site, .. } => {
            compute_call(eval_context, function, strict, site, operands, rows)
        }
        Step::Not { .. } => kernels::apply_operator(
            FastOp::Bool(Comparison::Eq),
            &operands[0],
            &Column::Constant(Datum::Bool(false)),
            rows,
        ),
        Step::IsNull { negated, .. } => Ok(kernels::null_test(&operands[0], negated)),
        Step::BooleanTest { value, negated, .. } => {
            truths(&|values| Ok(Datum::Bool((known(&values[0]) == value) != negated)))
        }
        Step::Distinct { function, negated, site, .. } => {
            truths(&|pair| Ok(Datum::Bool(eval_context.are_not_distinct(function, pair, site)? == negated)))
        }
        Step::NullIf { function, site, .. } => {
            compute_row_by_row(operands[0].repr().unwrap_or(ArrowRepr::Encoded), operands, rows, |pair| {
                Ok(if eval_context.are_not_distinct(function, pair, site)? {
                    Datum::Null
                } else {
                    pair[0].clone()
                })
            })
        }
        Step::MinMax { greatest, type_oid, .. } => {
            compute_row_by_row(result_repr(type_oid)?, operands, rows, |values| {
                Ok(greatest_or_least(values, type_oid, greatest))
            })
        }
        Step::ViaText { from, to, typmod, .. } => {
            let repr = if eval_context.is_enum(to) { ArrowRepr::Enum } else { result_repr(to)? };
            compute_row_by_row(repr, operands, rows, |values| {
                eval_context.cast_via_text(&values[0], from, (to, typmod))
            })
        }
        Step::ArrayOp(ref op) => compute_array_op(eval_context, op, operands, rows),
        Step::MakeArray { element_type, multidim, .. } => {
            compute_row_by_row(ArrowRepr::Encoded, operands, rows, |elements| {
                make_array(elements, element_type, multidim)
            })
        }
        Step::Subscript(ref op)
            if let ([(None, Some(_))], false) = (&op.indexes[..], op.slice)
                && let Some(elements) = array_kernels::subscript(operands, result_repr(op.result_type)?) =>
        {
            Ok(elements)
        }
        Step::Subscript(ref op) => {
            let (read, _) = input_output_slots(&eval_context.program_metadata, step);
            let place = |slot| read.iter().position(|own| *own == slot).expect("it is an operand");
            compute_row_by_row(result_repr(op.result_type)?, operands, rows, |values| {
                eval_subscript(op, |slot| &values[place(slot)])
            })
        }
        Step::SubPlan { id, .. } => {
            let answer = eval_context.subquery_results[id.index()].get().expect("subqueries have run before");
            answer.as_ref().map_err(PgError::clone)?.evaluate(eval_context, operands, rows)
        }
        _ => Err(unsupported_step_error(&format!("{step:?}"))),
    }
}

/// Computes a function call, with a kernel if the function has one and otherwise row by row.
fn compute_call(
    eval_context: &EvalContext,
    function: ScalarFn,
    strict: bool,
    site: CallSiteId,
    operands: &[Column],
    rows: usize,
) -> PgResult<Column> {
    let (context, site) =
        (eval_context.call_context(site), &eval_context.program_metadata.call_sites[site.0 as usize]);
    if let Some(column) = kernels::call_function(site.proc_oid, operands, rows)? {
        return Ok(column);
    }
    compute_row_by_row(result_repr(site.result_type)?, operands, rows, |values| {
        if strict && values.iter().any(Datum::is_null) { Ok(Datum::Null) } else { function(&context, values) }
    })
}

/// Returns the greatest or the least of the values that are not NULL.
fn greatest_or_least(values: &[Datum], type_oid: redoubt_functions::Oid, greatest: bool) -> Datum {
    let best = values.iter().filter(|value| !value.is_null()).reduce(|best, value| {
        let order = compare::cmp(type_oid, value, best);
        if order.is_ne() && order.is_gt() == greatest { value } else { best }
    });
    best.cloned().unwrap_or(Datum::Null)
}

/// Computes `op ANY|ALL (array)`.
fn compute_array_op(
    eval_context: &EvalContext,
    op: &ArrayOp,
    operands: &[Column],
    rows: usize,
) -> PgResult<Column> {
    let proc_oid = eval_context.program_metadata.call_sites[op.site.0 as usize].proc_oid;
    if let Some(column) = kernels::scalar_array_op(proc_oid, op.any, operands, rows)?
        .or_else(|| op.any.then(|| array_kernels::equals_any(proc_oid, operands))?)
    {
        return Ok(column);
    }
    let set = match (op.hashed, &operands[1]) {
        (Some((type_oid, cache)), Column::Constant(value @ Datum::Array(array))) => {
            let (hashed, set) = eval_context.any_array_element_sets[cache as usize]
                .get_or_init(|| (value.clone(), ElementSet::new(type_oid, array)));
            // A CASE may choose another array for the next batch.
            let is_shared = matches!(hashed, Datum::Array(hashed) if Arc::ptr_eq(hashed, array));
            set.as_ref().filter(|_| is_shared || datums_identical(0, hashed, value))
        }
        _ => None,
    };
    let context = eval_context.call_context(op.site);
    compute_row_by_row(ArrowRepr::Bool, operands, rows, |pair| {
        compare_with_elements(op, &context, &pair[0], &pair[1], set)
    })
}

/// Evaluates `compute` for each row, or just once if all operands are constants.
pub(crate) fn compute_row_by_row(
    repr: ArrowRepr,
    operands: &[Column],
    rows: usize,
    mut compute: impl FnMut(&[Datum]) -> PgResult<Datum>,
) -> PgResult<Column> {
    let mut reader = RowReader::new(operands);
    if reader.columns.is_empty() {
        return compute(&reader.values).map(Column::Constant);
    }
    let mut builder = ColumnBuilder::new(repr, rows);
    for row in 0..rows {
        builder.push(&compute(reader.read(row)?)?)?;
    }
    Ok(Column::PerRow(repr, builder.finish()))
}

/// Reads the operands of a step, a row at a time.
pub(crate) struct RowReader<'a> {
    values: Vec<Datum>,
    /// The operands that are not constants, each with its index in `values`.
    columns: Vec<(usize, ColumnReader<'a>)>,
}

impl<'a> RowReader<'a> {
    pub(crate) fn new(operands: &'a [Column]) -> Self {
        let (mut values, mut columns) = (vec![Datum::Null; operands.len()], Vec::new());
        for (at, operand) in operands.iter().enumerate() {
            match operand {
                Column::Constant(datum) => values[at] = datum.clone(),
                Column::PerRow(repr, array) => columns.push((at, ColumnReader::new(*repr, array))),
            }
        }
        RowReader { values, columns }
    }

    #[inline]
    pub(crate) fn read(&mut self, row: usize) -> PgResult<&[Datum]> {
        for (at, column) in &self.columns {
            column.read_into(row, &mut self.values[*at])?;
        }
        Ok(&self.values)
    }
}

impl EvalContext {
    pub(crate) fn call_context(&self, site: CallSiteId) -> CallContext<'_> {
        let site = &self.program_metadata.call_sites[site.0 as usize];
        CallContext {
            collation: site.collation,
            arg_types: &site.arg_types,
            result_type: site.result_type,
            result_desc: site.result_desc.as_ref(),
            is_variadic_call: site.variadic,
            ..CallContext::new(&self.env)
        }
    }

    fn are_not_distinct(&self, function: ScalarFn, pair: &[Datum], site: CallSiteId) -> PgResult<bool> {
        match pair {
            [Datum::Null, other] | [other, Datum::Null] => Ok(other.is_null()),
            _ => Ok(matches!(function(&self.call_context(site), pair)?, Datum::Bool(true))),
        }
    }
}

fn result_repr(type_oid: Oid) -> PgResult<ArrowRepr> {
    ArrowRepr::for_type(type_oid).ok_or_else(|| unsupported_step_error("a result of this type"))
}

/// Returns the error for a program step that cannot be computed over Arrow batches, although translation accepted it.
/// Failing is better than returning a wrong result.
fn unsupported_step_error(what: &str) -> PgError {
    PgError::unsupported(format!("{what} in DataFusion"))
}
