//! Evaluates the row executor's compiled expressions over a batch of rows at once.
//!
//! A [`Program`] is a list of steps with forward jumps. Each step is executed for all rows that have reached it. A jump
//! suspends rows until its target step, so AND, OR, CASE and COALESCE evaluate their operands for exactly the same rows
//! as the row executor, and raise errors for no others. The steps themselves are computed in `steps`.

use crate::flow::{BatchControlFlow, RowSelection};
use crate::packed::{PackedColumn, PackedEncoding};
use crate::repr::{ArrowRepr, repeat_value};
use crate::session_values::SessionValues;
use crate::steps;
use crate::subquery::SubqueryResult;
use crate::user_types::strip_domains;
use arrow::array::{Array, ArrayRef, AsArray};
use arrow::buffer::BooleanBuffer;
use arrow::compute::interleave;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::ElementSet;
use redoubt_functions::{Datum, PlainEnv};
use redoubt_plan::program::{CallSite, Program, Step};
use redoubt_plan::subplan::SubPlanKind;
use redoubt_plan::{Plan, Slot};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};

/// The context for evaluating expressions, shared by all tasks of one statement.
pub(crate) struct EvalContext {
    /// The statement's plan, or `None` on a reader that runs part of another instance's statement.
    pub plan: Option<Arc<Plan>>,
    pub program_metadata: ProgramPlanInfo,
    /// A copy of the row executor's frame (its array of current values), taken when the offloaded subtree started. It
    /// includes the subtree's constants, parameters and outer values.
    pub frame: Vec<Datum>,
    /// The session's settings and timestamps.
    pub env: PlainEnv,
    /// A cache for each `= ANY (array)` expression: the first array that was constant for a whole batch, and the hash
    /// set of its elements.
    pub any_array_element_sets: Vec<OnceLock<(Datum, Option<ElementSet>)>>,
    /// The results of the subqueries. They are set before DataFusion starts to run its part of the plan.
    pub subquery_results: Vec<OnceLock<PgResult<SubqueryResult>>>,
    /// The values obtained from the session before the offloaded part of the plan starts running in DataFusion.
    pub session_values: OnceLock<SessionValues>,
}

/// The parts of a query plan that the steps of its compiled expressions refer to, such as function call sites and
/// subquery comparisons.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ProgramPlanInfo {
    pub call_sites: Vec<CallSite>,
    /// For each subquery, the program that computes the left-hand side of its comparison, and the slots that program
    /// writes. Empty for subqueries without a comparison.
    pub look_ups: Vec<(Program, Vec<Slot>)>,
    array_caches: u32,
    has_policies: bool,
}

impl EvalContext {
    pub(crate) fn new(plan: &Arc<Plan>, frame: &[Datum], env: PlainEnv) -> Self {
        let look_ups = plan.subplans.iter().map(|subplan| match &subplan.kind {
            SubPlanKind::HashedAny { left_program, keys, .. } => {
                (left_program.clone(), keys.iter().map(|key| key.left).collect())
            }
            SubPlanKind::Quantified { left_program: left, left_slots, .. }
            | SubPlanKind::RowCompare { left_program: left, left_slots, .. } => {
                (left.clone(), left_slots.clone())
            }
            _ => Default::default(),
        });
        let (mut call_sites, array_caches) = (plan.call_sites.to_vec(), plan.array_cache_count);
        for type_oid in call_sites.iter_mut().flat_map(|site| &mut site.arg_types) {
            *type_oid = strip_domains(&plan.base_types, *type_oid);
        }
        let code = ProgramPlanInfo {
            call_sites,
            look_ups: look_ups.collect(),
            array_caches,
            has_policies: plan.has_policies,
        };
        EvalContext { plan: Some(plan.clone()), ..Self::without_plan(code, frame.to_vec(), env) }
    }

    pub(crate) fn without_plan(program_metadata: ProgramPlanInfo, frame: Vec<Datum>, env: PlainEnv) -> Self {
        let element_sets = (0..program_metadata.array_caches).map(|_| OnceLock::new()).collect();
        let subquery_results = program_metadata.look_ups.iter().map(|_| OnceLock::new()).collect();
        EvalContext {
            plan: None,
            program_metadata,
            frame,
            env,
            any_array_element_sets: element_sets,
            subquery_results,
            session_values: OnceLock::new(),
        }
    }
}

/// The values that a slot (a variable of the compiled program) has for some rows of a batch.
#[derive(Clone, Debug)]
pub(crate) enum Column {
    /// The same value for all rows.
    Constant(Datum),
    /// One value per row.
    PerRow(ArrowRepr, ArrayRef),
}

impl Column {
    /// Returns the layout, or `None` for a constant NULL.
    pub(crate) fn repr(&self) -> Option<ArrowRepr> {
        match self {
            Column::Constant(datum) => ArrowRepr::for_datum(datum),
            Column::PerRow(repr, _) => Some(*repr),
        }
    }

    pub(crate) fn into_array(self, repr: ArrowRepr, rows: usize) -> PgResult<ArrayRef> {
        match self {
            Column::Constant(datum) => repeat_value(repr, &datum, rows),
            Column::PerRow(held, array) if held == repr => Ok(array),
            Column::PerRow(_, array) if array.null_count() == rows => repeat_value(repr, &Datum::Null, rows),
            Column::PerRow(held, _) => {
                Err(PgError::internal(format!("a column of layout {held:?} where {repr:?} is planned")))
            }
        }
    }
}

/// The values that one step of a compiled expression computed for a batch of rows.
#[derive(Clone)]
enum StepResultValues {
    /// Values for only the rows that executed the step.
    Dense(Column),
    /// A value for every row of the batch. Only the values of rows that executed this step of the expression are
    /// meaningful.
    FullBatch(PackedColumn),
}

/// The values of compiled programs' variables (slots) for a batch of rows, while the programs are evaluated over it.
pub(crate) struct BatchSlots<'s> {
    eval_context: &'s EvalContext,
    /// For each variable (slot) of the compiled program, the writes to it in order. Each write has the rows written and
    /// their values. Writes are merged into one column only when a read needs rows from more than one.
    slots: Vec<Vec<(RowSelection, StepResultValues)>>,
    row_count: usize,
}

impl<'s> BatchSlots<'s> {
    pub(crate) fn new(eval_context: &'s EvalContext, rows: usize) -> Self {
        BatchSlots { eval_context, slots: vec![Vec::new(); eval_context.frame.len()], row_count: rows }
    }

    pub(crate) fn rows(&self) -> usize {
        self.row_count
    }

    /// Sets the values of a slot (a variable of the compiled expression) for all rows of the batch.
    pub(crate) fn set(&mut self, slot: Slot, column: PackedColumn) {
        self.write_slot(slot, &RowSelection::All, StepResultValues::FullBatch(column));
    }

    pub(crate) fn set_constant(&mut self, slot: Slot, value: Datum) {
        self.write_slot(slot, &RowSelection::All, StepResultValues::Dense(Column::Constant(value)));
    }

    /// Returns the values that a slot (a variable of the compiled program) has for the given rows. Rows for which it
    /// was never set get NULL.
    pub(crate) fn get_column(&self, slot: Slot, rows: &RowSelection) -> PgResult<Column> {
        self.read_slot(slot, rows).map(|written| written.into_column(rows))
    }

    /// Returns the values that a slot (a variable of the compiled expression) has in the given rows, as an Arrow array
    /// with the representation `repr`.
    pub(crate) fn get_array(&self, slot: Slot, repr: ArrowRepr, rows: &RowSelection) -> PgResult<ArrayRef> {
        self.get_column(slot, rows)?.into_array(repr, rows.len(self.row_count))
    }

    /// Returns a mask of the rows in which the boolean variable `slot` of the compiled program equals `value`.
    pub(crate) fn equals_mask(
        &self,
        slot: Slot,
        rows: &RowSelection,
        value: bool,
    ) -> PgResult<BooleanBuffer> {
        match self.get_column(slot, rows)? {
            Column::Constant(datum) => {
                Ok(self.constant_mask(rows, matches!(datum, Datum::Bool(held) if held == value)))
            }
            column => {
                let array = column.into_array(ArrowRepr::Bool, rows.len(self.row_count))?;
                let truths = array.as_boolean().values();
                let bits = if value { truths.clone() } else { !truths };
                Ok(array.nulls().map(|nulls| &bits & nulls.inner()).unwrap_or(bits))
            }
        }
    }

    fn not_null_mask(&self, slot: Slot, rows: &RowSelection) -> PgResult<BooleanBuffer> {
        Ok(match self.get_column(slot, rows)? {
            Column::Constant(datum) => self.constant_mask(rows, !datum.is_null()),
            Column::PerRow(_, array) => {
                array.nulls().map_or_else(|| self.constant_mask(rows, true), |nulls| nulls.inner().clone())
            }
        })
    }

    fn constant_mask(&self, rows: &RowSelection, value: bool) -> BooleanBuffer {
        (if value { BooleanBuffer::new_set } else { BooleanBuffer::new_unset })(rows.len(self.row_count))
    }

    /// Runs a program for the given rows of the batch, and returns those that pass all of its filter conditions.
    pub(crate) fn run(&mut self, program: &Program, rows: RowSelection) -> PgResult<RowSelection> {
        let mut flow = BatchControlFlow::new(rows, self.row_count);
        for (at, step) in program.steps.iter().enumerate() {
            flow.resume_at_step(at as u32);
            if !flow.active_rows.is_empty(self.row_count) {
                self.execute_step(step, &mut flow)?;
            }
        }
        flow.resume_at_step(program.steps.len() as u32);
        Ok(flow.finish())
    }

    fn execute_step(&mut self, step: &Step, flow: &mut BatchControlFlow) -> PgResult<()> {
        let rows = &flow.active_rows.clone();
        match *step {
            Step::Copy { from, to } => self.write_slot(to, rows, self.read_slot(from, rows)?),
            Step::Require(condition) => {
                flow.active_rows = rows.filter(&self.equals_mask(condition, rows, true)?)
            }
            Step::Jump(to) => flow.jump_rows_to_step(to, &self.constant_mask(rows, true)),
            Step::JumpUnless { condition, to } => {
                flow.jump_rows_to_step(to, &!&self.equals_mask(condition, rows, true)?)
            }
            Step::JumpIfNotNull { value, to } => {
                flow.jump_rows_to_step(to, &self.not_null_mask(value, rows)?)
            }
            Step::And { arg, out, first, end } | Step::Or { arg, out, first, end } => {
                // FALSE short-circuits an AND, and TRUE an OR.
                let deciding = matches!(step, Step::Or { .. });
                let decided = self.equals_mask(arg, rows, deciding)?;
                if first {
                    self.write_slot(out, rows, self.read_slot(arg, rows)?);
                } else {
                    let unknown = rows.filter(&!&self.not_null_mask(arg, rows)?);
                    self.write_slot(out, &unknown, StepResultValues::Dense(Column::Constant(Datum::Null)));
                    self.write_slot(
                        out,
                        &rows.filter(&decided),
                        StepResultValues::Dense(Column::Constant(Datum::Bool(deciding))),
                    );
                }
                flow.jump_rows_to_step(end, &decided);
            }
            _ => self.compute_step(step, rows)?,
        }
        Ok(())
    }

    fn compute_step(&mut self, step: &Step, rows: &RowSelection) -> PgResult<()> {
        let eval_context = self.eval_context;
        if let Step::SubPlan { id, .. } = step {
            self.run(&eval_context.program_metadata.look_ups[id.index()].0, rows.clone())?;
        }
        let (slots, out) = steps::input_output_slots(&eval_context.program_metadata, step);
        let operands = slots.iter().map(|slot| self.read_slot(*slot, rows)).collect::<PgResult<Vec<_>>>()?;
        let result = match self.try_compute_step_without_unpacking(step, &operands, rows) {
            Some(result) => result,
            None => {
                let operands: Vec<_> =
                    operands.into_iter().map(|operand| operand.into_column(rows)).collect();
                StepResultValues::Dense(steps::compute_step(
                    eval_context,
                    step,
                    &operands,
                    rows.len(self.row_count),
                )?)
            }
        };
        self.write_slot(out.expect("what was computed has a slot"), rows, result);
        Ok(())
    }

    /// Tries to compute one step of an expression without unpacking its column operand. All other operands must be
    /// constants. The step is evaluated only on the column's dictionary or, for a comparison, on its minimum and
    /// maximum.
    ///
    /// Those values may come from rows that are not selected. So an error is not reported, and only makes this return
    /// `None`.
    fn try_compute_step_without_unpacking(
        &self,
        step: &Step,
        operands: &[StepResultValues],
        rows: &RowSelection,
    ) -> Option<StepResultValues> {
        // A function's run time could leak information about rows hidden by row-level security.
        if self.eval_context.program_metadata.has_policies
            && !steps::is_simple_operator(&self.eval_context.program_metadata, step)
        {
            return None;
        }
        let mut varying = operands
            .iter()
            .filter(|operand| !matches!(operand, StepResultValues::Dense(Column::Constant(_))));
        let (Some(StepResultValues::FullBatch(packed)), None) = (varying.next(), varying.next()) else {
            return None;
        };
        let over = |values: &ArrayRef| {
            let operand = |operand: &StepResultValues| match operand {
                StepResultValues::Dense(constant) => constant.clone(),
                StepResultValues::FullBatch(_) => Column::PerRow(packed.repr, values.clone()),
            };
            match steps::compute_step(
                self.eval_context,
                step,
                &operands.iter().map(operand).collect::<Vec<_>>(),
                values.len(),
            ) {
                Ok(Column::PerRow(repr, results)) => Some((repr, results)),
                _ => None,
            }
        };
        match &packed.encoding {
            PackedEncoding::Dictionary { values, keys } if values.len() * 2 <= rows.len(self.row_count) => {
                let (repr, values) = over(values)?;
                Some(StepResultValues::FullBatch(PackedColumn {
                    repr,
                    encoding: PackedEncoding::Dictionary { values, keys: keys.clone() },
                }))
            }
            _ if steps::is_ordering_comparison(&self.eval_context.program_metadata, step) => {
                let (_, ends) = over(&packed.min_and_max()?)?;
                let mut ends = ends.as_boolean().iter();
                let (least, greatest) = (ends.next()??, ends.next()??);
                (least == greatest).then_some(StepResultValues::Dense(Column::Constant(Datum::Bool(least))))
            }
            _ => None,
        }
    }

    fn write_slot(&mut self, slot: Slot, rows: &RowSelection, written: StepResultValues) {
        let writes = &mut self.slots[slot.index()];
        match (rows, written) {
            (RowSelection::All, StepResultValues::Dense(Column::PerRow(repr, array))) => {
                *writes =
                    vec![(RowSelection::All, StepResultValues::FullBatch(PackedColumn::plain(repr, array)))]
            }
            (RowSelection::All, written) => *writes = vec![(RowSelection::All, written)],
            (_, written) => writes.extend((!rows.is_empty(self.row_count)).then(|| (rows.clone(), written))),
        }
    }

    fn read_slot(&self, slot: Slot, rows: &RowSelection) -> PgResult<StepResultValues> {
        match self.slots[slot.index()].as_slice() {
            [] => {
                Ok(StepResultValues::Dense(Column::Constant(self.eval_context.frame[slot.index()].clone())))
            }
            [.., (written_for, written)]
                if matches!(written_for, RowSelection::All) || written_for.ptr_eq(rows) =>
            {
                Ok(written.clone())
            }
            writes => self.merge_slot_writes(writes, rows).map(StepResultValues::Dense),
        }
    }

    /// Merges several writes to one variable of the compiled program into a column. Each of `rows` gets the last value
    /// written for it.
    fn merge_slot_writes(
        &self,
        writes: &[(RowSelection, StepResultValues)],
        rows: &RowSelection,
    ) -> PgResult<Column> {
        let columns: Vec<Column> =
            writes.iter().map(|(rows, written)| written.clone().into_column(rows)).collect();
        let has_values = |column: &&Column| !matches!(column, Column::PerRow(_, array) if array.null_count() == array.len());
        let Some(repr) = columns.iter().rev().filter(has_values).find_map(Column::repr) else {
            return Ok(Column::Constant(Datum::Null));
        };
        let (mut arrays, mut picks) =
            (vec![repeat_value(repr, &Datum::Null, 1)?], vec![(0, 0); self.row_count]);
        for ((rows, _), column) in writes.iter().zip(columns) {
            let (source, is_each) = (arrays.len(), matches!(column, Column::PerRow(..)));
            rows.iter(self.row_count)
                .enumerate()
                .for_each(|(at, row)| picks[row] = (source, if is_each { at } else { 0 }));
            arrays.push(column.into_array(repr, if is_each { rows.len(self.row_count) } else { 1 })?);
        }
        if let RowSelection::Some(rows) = rows {
            picks = rows.iter().map(|row| picks[*row as usize]).collect();
        }
        let arrays: Vec<&dyn Array> = arrays.iter().map(|array| &**array).collect();
        Ok(Column::PerRow(
            repr,
            interleave(&arrays, &picks).map_err(|error| PgError::internal(error.to_string()))?,
        ))
    }
}

impl StepResultValues {
    /// Converts the result of an expression step to a column for `rows`. This must be the same selection of rows for
    /// which the values were computed or read.
    fn into_column(self, rows: &RowSelection) -> Column {
        match self {
            StepResultValues::Dense(column) => column,
            StepResultValues::FullBatch(packed) => Column::PerRow(packed.repr, packed.unpack(rows)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::StringViewArray;
    use redoubt_functions::{CallContext, types};
    use redoubt_plan::program::CallSiteId;

    fn emit_argument_as_notice(context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
        let [Datum::Text(text)] = args else { panic!("one text") };
        context.env.send_notice(PgError::internal(text.to_string()));
        Ok(Datum::Null)
    }

    /// Test helper that calls a function on the first four rows of a five-row cached column, and checks which argument
    /// values the function receives.
    fn check_function_arguments(has_policies: bool, expect: &[&str]) {
        let site = CallSite {
            arg_types: [types::TEXT].into(),
            result_type: types::TEXT,
            result_desc: None,
            collation: 0,
            variadic: false,
            proc_oid: 0,
            name: "tell".into(),
        };
        let code =
            ProgramPlanInfo { call_sites: vec![site], look_ups: Vec::new(), array_caches: 0, has_policies };
        let eval_context = EvalContext::without_plan(code, vec![Datum::Null; 2], PlainEnv::default());
        let (mut batch, texts) =
            (BatchSlots::new(&eval_context, 5), StringViewArray::from(vec!["a", "a", "a", "a", "hidden"]));
        batch.set(Slot(0), PackedColumn::new(ArrowRepr::Text, Arc::new(texts)));
        let call = Step::Call {
            function: emit_argument_as_notice,
            args: Slot(0),
            count: 1,
            strict: true,
            out: Slot(1),
            site: CallSiteId(0),
        };
        batch.compute_step(&call, &RowSelection::from_indices(vec![0, 1, 2, 3], 5)).expect("nothing fails");
        assert_eq!(eval_context.env.take_notices().iter().map(PgError::message).collect::<Vec<_>>(), expect);
    }

    #[test]
    fn functions_are_not_called_on_rows_hidden_by_a_policy() {
        check_function_arguments(false, &["a", "hidden"]);
        check_function_arguments(true, &["a"; 4]);
    }
}
