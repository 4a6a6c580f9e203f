//! Evaluates compiled expressions over rows that do not come from plan nodes.

use crate::context::ExecContext;
use crate::interpret::{ArrayCache, Interpreter, run_infallible_steps};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Env};
use redoubt_plan::program::{Program, SlotUse};
use redoubt_plan::subplan::SubPlanId;
use redoubt_plan::{Plan, RowProgram, Slot};
use std::ops::Range;
use std::sync::Arc;

/// A [`RowProgram`] with its own frame.
pub struct RowEvaluator {
    program: RowProgram,
    frame: Vec<Datum>,
    array_caches: Vec<Option<ArrayCache>>,
}

impl RowEvaluator {
    /// Creates an evaluator for a program.
    pub fn new(program: RowProgram) -> Self {
        RowEvaluator {
            frame: program.plan.initial_frame_values.clone(),
            array_caches: new_array_caches(&program.plan),
            program,
        }
    }

    /// Evaluates all expressions over a row. `values` has one value per attribute.
    ///
    /// # Errors
    /// Returns any error from the expressions.
    pub fn evaluate(&mut self, ctx: &ExecContext<'_>, values: &[Datum]) -> PgResult<()> {
        let RowEvaluator { program, frame, array_caches } = self;
        assert_eq!(values.len(), program.column_count, "a row has a value for each column");
        frame[program.first_row_slot.index()..]
            .iter_mut()
            .zip(values)
            .for_each(|(slot, value)| slot.set_to_clone(value));
        StandaloneInterpreter { plan: &program.plan, env: ctx.env, frame, array_caches }
            .run_steps(&program.program.steps, 0)
            .map(drop)
    }

    /// Releases the last row and the values computed from it.
    pub fn clear_row(&mut self) {
        self.frame.clone_from_slice(&self.program.plan.initial_frame_values);
    }

    /// Returns the value of the compiled expression with index `at`.
    pub fn output_value(&self, at: usize) -> &Datum {
        &self.frame[self.program.output_slots[at].index()]
    }
}

/// A [`RowProgram`] of one expression, relocated to run in a frame (array of values) that other programs also use. The
/// program reads its leading input columns where they already are in the frame, for example in a routine's variables.
/// All its other values live in its own region of the frame.
pub struct SharedFrameProgram {
    original_program: Arc<RowProgram>,
    program: Program,
    array_caches: Vec<Option<ArrayCache>>,
    frame_region: Range<usize>,
    /// The slots, in the program's own region of the shared frame, into which the caller copies the columns that the
    /// program does not read in place.
    copied_column_slots: Range<usize>,
    /// The frame positions of intermediate values, which are cleared after each run. Otherwise one could keep a second
    /// reference to a variable's large value, and the next change to that variable would have to copy the value.
    intermediate_value_positions: Vec<usize>,
    output_slot: usize,
}

impl SharedFrameProgram {
    /// Relocates a program into `frame`, an array of values shared with other programs. `columns` gives the positions
    /// in `frame` of the program's leading input columns. If `replaced` is given, its region of the frame is reused
    /// when large enough.
    pub fn new(
        original_program: Arc<RowProgram>,
        columns: &[usize],
        frame: &mut Vec<Datum>,
        replaced: Option<Self>,
    ) -> Self {
        let initial = &original_program.plan.initial_frame_values;
        let free = replaced.map_or(0..0, |replaced| replaced.frame_region);
        frame[free.clone()].fill(Datum::Null);
        let frame_region =
            if free.len() >= initial.len() { free } else { frame.len()..frame.len() + initial.len() };
        frame.resize(frame.len().max(frame_region.end), Datum::Null);
        frame[frame_region.start..][..initial.len()].clone_from_slice(initial);

        let (row, output_slot) = (
            original_program.first_row_slot.index(),
            frame_region.start + original_program.output_slots[0].index(),
        );
        let copied_column_slots = frame_region.start + row + columns.len()
            ..frame_region.start + row + original_program.column_count;
        let (mut program, mut temporary_positions) =
            (original_program.program.clone(), Vec::from_iter(copied_column_slots.clone()));
        // Argument lists have their own slots, so they stay consecutive.
        program.visit_slots(&mut |slot, used| {
            let column = slot.index().checked_sub(row).and_then(|at| columns.get(at));
            assert!(column.is_none() || used == SlotUse::Read, "an expression does not write its columns");
            *slot = Slot(column.copied().unwrap_or(frame_region.start + slot.index()) as u32);
            if used == SlotUse::WriteOwningMemory && slot.index() != output_slot {
                temporary_positions.push(slot.index());
            }
        });
        temporary_positions.sort_unstable();
        temporary_positions.dedup();
        let arrays = new_array_caches(&original_program.plan);
        SharedFrameProgram {
            original_program,
            program,
            array_caches: arrays,
            frame_region,
            copied_column_slots,
            intermediate_value_positions: temporary_positions,
            output_slot,
        }
    }

    /// Returns the original program, from before it was relocated into the shared frame.
    pub fn unrelocated_program(&self) -> &Arc<RowProgram> {
        &self.original_program
    }

    /// Returns the slots in which the caller must store, before each run, the columns that the program does not read in
    /// place.
    #[inline]
    pub fn copied_column_slots(&self) -> Range<usize> {
        self.copied_column_slots.clone()
    }

    /// Evaluates the expression, and returns the index of its value in the frame.
    ///
    /// # Errors
    /// Returns any error from the expression.
    #[inline(always)]
    pub fn run(&mut self, frame: &mut [Datum], env: &dyn Env) -> PgResult<usize> {
        let at = run_infallible_steps(&self.program.steps, 0, frame);
        if at < self.program.steps.len() || !self.intermediate_value_positions.is_empty() {
            self.run_remaining_steps(at, frame, env)?;
        }
        Ok(self.output_slot)
    }

    #[inline(never)]
    fn run_remaining_steps(&mut self, at: usize, frame: &mut [Datum], env: &dyn Env) -> PgResult<()> {
        let mut interpreter = StandaloneInterpreter {
            plan: &self.original_program.plan,
            env,
            frame,
            array_caches: &mut self.array_caches,
        };
        let steps = &self.program.steps;
        let result = if at < steps.len() { interpreter.run_steps(steps, at).map(drop) } else { Ok(()) };
        self.intermediate_value_positions.iter().for_each(|slot| frame[*slot].set(Datum::Null));
        result
    }
}

/// An interpreter for programs that run outside an execution.
struct StandaloneInterpreter<'a> {
    plan: &'a Plan,
    env: &'a dyn Env,
    frame: &'a mut [Datum],
    array_caches: &'a mut [Option<ArrayCache>],
}

impl<'a> Interpreter<'a> for StandaloneInterpreter<'a> {
    fn plan_and_env(&self) -> (&'a Plan, &'a dyn Env) {
        (self.plan, self.env)
    }

    fn frame_and_caches(&mut self) -> (&mut [Datum], &mut [Option<ArrayCache>]) {
        (self.frame, self.array_caches)
    }

    fn eval_subquery(&mut self, _: SubPlanId) -> PgResult<Datum> {
        Err(PgError::internal("an expression over a row has a subquery"))
    }
}

fn new_array_caches(plan: &Plan) -> Vec<Option<ArrayCache>> {
    (0..plan.array_cache_count).map(|_| None).collect()
}
