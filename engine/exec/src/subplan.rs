//! Evaluation of subqueries in expressions.

use crate::exec::Exec;
use crate::interpret::is_true;
use crate::keys::{equal_values, hash_collated};
use crate::node::PlanState;
use crate::rows::RowStore;
use crate::spill::row_set::RowSet;
use crate::spill::{Reservation, row_bytes};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{ArrayValue, Datum};
use redoubt_plan::program::CompiledValue;
use redoubt_plan::subplan::{DependentCaches, HashedKey, SubPlan, SubPlanId, SubPlanKind};
use redoubt_plan::{Plan, Slot};
use std::sync::Arc;

/// The run-time state of a subquery.
pub(crate) struct SubPlanState {
    root: PlanState,
    has_run: bool,
    /// The subquery's value, if it is cached.
    cached_value: Option<Datum>,
    hashed_rows: Option<HashedSubPlan>,
    /// The outer values of the last evaluation and the result for them, if the subquery always gives the same result
    /// for the same values.
    last_params_and_result: Option<(Vec<Datum>, Datum)>,
}

impl SubPlanState {
    /// Resets the state for another run.
    pub(crate) fn reset(&mut self, plan: &Plan) {
        let SubPlanState { root, has_run, cached_value, hashed_rows, last_params_and_result } = self;
        root.reset(plan);
        (*has_run, *cached_value, *hashed_rows, *last_params_and_result) = (false, None, None, None);
    }
}

/// The hashed rows of an ANY subquery.
struct HashedSubPlan {
    /// The rows without NULLs.
    rows: RowSet,
    /// The subquery's rows that contain a NULL. They never make the ANY test true, but may make it NULL instead of
    /// false.
    rows_with_nulls: RowStore,
    /// The memory reserved for the rows with NULLs, which do not spill.
    reservation: Reservation,
}

impl<'a> Exec<'a> {
    /// Returns the value of a subquery for the current outer row.
    pub(crate) fn subplan_value(&mut self, id: SubPlanId) -> PgResult<Datum> {
        let plan = self.plan;
        let subplan = &plan.subplans[id.index()];
        self.reset_dependent_caches(&subplan.caches_to_reset)?;
        let mut state = self.subplans[id.index()].take().unwrap_or_else(|| {
            Box::new(SubPlanState {
                root: PlanState::new(plan, subplan.root),
                has_run: false,
                cached_value: None,
                hashed_rows: None,
                last_params_and_result: None,
            })
        });
        let result = match &state.cached_value {
            Some(value) => Ok(value.clone()),
            None if subplan.is_result_cacheable && plan.read_only => {
                self.evaluate_or_reuse_subplan(subplan, &mut state)
            }
            None => self.evaluate_subplan(subplan, &mut state),
        };
        if let (true, Ok(value)) = (subplan.caches_result, &result) {
            state.cached_value = Some(value.clone());
        }
        // A row that was computed ahead may fail without ending the execution, so discard the state after an error.
        self.subplans[id.index()] = result.is_ok().then_some(state);
        result
    }

    /// Discards cached results, because slots that they depend on have new values.
    #[inline]
    pub(crate) fn reset_dependent_caches(&mut self, dependents: &DependentCaches) -> PgResult<()> {
        for id in &dependents.subplans {
            if let Some(state) = &mut self.subplans[id.index()] {
                (state.cached_value, state.hashed_rows) = (None, None);
            }
        }
        dependents.ctes.iter().try_for_each(|cte| self.restart_cte(*cte))
    }

    /// Evaluates a subquery, reusing the last result if the outer values are unchanged. Join rows often come in runs
    /// with the same key.
    fn evaluate_or_reuse_subplan(
        &mut self,
        subplan: &'a SubPlan,
        state: &mut SubPlanState,
    ) -> PgResult<Datum> {
        let is_same = |(slot, last): (Slot, &Datum)| match (self.get(slot), last) {
            (Datum::Int4(now), Datum::Int4(last)) | (Datum::Date(now), Datum::Date(last)) => now == last,
            (Datum::Int8(now), Datum::Int8(last)) => now == last,
            (Datum::Uuid(now), Datum::Uuid(last)) => now == last,
            (Datum::Text(now), Datum::Text(last)) => now == last,
            _ => false,
        };
        if let Some((outer, answer)) = &state.last_params_and_result
            && subplan.external_slots.iter().zip(outer).all(is_same)
        {
            return Ok(answer.clone());
        }
        let outer = subplan.external_slots.iter().map(|slot| self.get(slot).clone()).collect();
        let answer = self.evaluate_subplan(subplan, state)?;
        state.last_params_and_result = Some((outer, answer.clone()));
        Ok(answer)
    }

    fn evaluate_subplan(&mut self, subplan: &'a SubPlan, state: &mut SubPlanState) -> PgResult<Datum> {
        if let SubPlanKind::HashedAny { left_program, keys, test, .. } = &subplan.kind {
            self.run(left_program)?;
            return self.probe_subplan(state, keys, test);
        }
        if let SubPlanKind::Quantified { left_program: left, .. }
        | SubPlanKind::RowCompare { left_program: left, .. } = &subplan.kind
        {
            self.run(left)?;
        }
        self.restart_subplan(state)?;
        match &subplan.kind {
            SubPlanKind::Exists => Ok(Datum::Bool(state.root.next(self)?)),
            SubPlanKind::Scalar => {
                if !state.root.next(self)? {
                    return Ok(Datum::Null);
                }
                let value = self.get(subplan.columns[0]).clone();
                self.check_no_more_rows(state)?;
                Ok(value)
            }
            SubPlanKind::RowCompare { test, .. } => {
                if !state.root.next(self)? {
                    return Ok(Datum::Null);
                }
                let value = self.eval_value(test)?.clone();
                self.check_no_more_rows(state)?;
                Ok(value)
            }
            SubPlanKind::Array { element_type, multidim } => {
                self.collect_subplan_array(subplan, state, *element_type, *multidim)
            }
            SubPlanKind::Quantified { is_any, test, .. } => self.evaluate_any_or_all(state, *is_any, test),
            SubPlanKind::HashedAny { .. } => unreachable!("handled above"),
        }
    }

    /// Restarts the subquery for the current outer row.
    fn restart_subplan(&mut self, state: &mut SubPlanState) -> PgResult<()> {
        if state.has_run {
            let changed = &self.plan.nodes[state.root.id().index()].slots_read_from_outside;
            state.root.rescan(self, changed)?;
        }
        state.has_run = true;
        Ok(())
    }

    fn check_no_more_rows(&mut self, state: &mut SubPlanState) -> PgResult<()> {
        if state.root.next(self)? {
            return Err(PgError::new(
                code::CARDINALITY_VIOLATION,
                "more than one row returned by a subquery used as an expression",
            ));
        }
        Ok(())
    }

    fn collect_subplan_array(
        &mut self,
        subplan: &'a SubPlan,
        state: &mut SubPlanState,
        element_type: u32,
        multidim: bool,
    ) -> PgResult<Datum> {
        let mut elements = Vec::new();
        let mut held = self.ctx.storage.work_limits.new_reservation();
        while state.root.next(self)? {
            let value = self.get(subplan.columns[0]);
            held.add(size_of::<Datum>() + value.payload_bytes())?;
            redoubt_functions::limits::reserve_elements(&mut elements, 1)?;
            elements.push(value.clone());
        }
        if multidim {
            return crate::interpret::make_array(&elements, element_type, true);
        }
        Ok(Datum::Array(Arc::new(ArrayValue::from_elems(element_type, elements))))
    }

    fn evaluate_any_or_all(
        &mut self,
        state: &mut SubPlanState,
        is_any: bool,
        test: &'a CompiledValue,
    ) -> PgResult<Datum> {
        let mut unknown = false;
        while state.root.next(self)? {
            match self.eval_value(test)? {
                Datum::Bool(answer) if *answer == is_any => return Ok(Datum::Bool(is_any)),
                Datum::Bool(_) => {}
                _ => unknown = true,
            }
        }
        Ok(if unknown { Datum::Null } else { Datum::Bool(!is_any) })
    }

    fn probe_subplan(
        &mut self,
        state: &mut SubPlanState,
        keys: &'a [HashedKey],
        test: &'a CompiledValue,
    ) -> PgResult<Datum> {
        if state.hashed_rows.is_none() {
            self.restart_subplan(state)?;
            state.hashed_rows = Some(self.hash_subplan(state, keys)?);
        }
        let hashed = state.hashed_rows.as_mut().expect("just made");
        if hashed.rows.len() == 0 && hashed.rows_with_nulls.len() == 0 {
            return Ok(Datum::Bool(false));
        }
        let slots: Vec<Slot> = keys.iter().map(|key| key.right).collect();
        if keys.iter().any(|key| self.get(key.left).is_null()) {
            // The result is false if every row differs in another column, and NULL otherwise.
            return self.eval_any_with_nulls(hashed, &slots, test, true);
        }
        let hash =
            hash_collated(self, keys.iter().map(|key| (key.equality.built_in_order(), self.get(key.left))))?;
        let is_found = hashed.rows.contains(hash, |row| {
            for (key, value) in keys.iter().zip(row) {
                if !equal_values(self, &key.equality, self.get(key.left), value)? {
                    return Ok(false);
                }
            }
            Ok(true)
        })?;
        if is_found { Ok(Datum::Bool(true)) } else { self.eval_any_with_nulls(hashed, &slots, test, false) }
    }

    /// Evaluates a hashed ANY subquery by comparing with its rows one by one, which is needed when either side contains
    /// a NULL. Returns NULL if no comparison is true and some comparison is NULL.
    fn eval_any_with_nulls(
        &mut self,
        hashed: &mut HashedSubPlan,
        slots: &[Slot],
        test: &'a CompiledValue,
        compare_all_rows: bool,
    ) -> PgResult<Datum> {
        let mut unknown = false;
        let whole = if compare_all_rows { hashed.rows.len() } else { 0 };
        for at in 0..whole + hashed.rows_with_nulls.len() {
            self.ctx.check_for_interrupts()?;
            if at < whole {
                slots
                    .iter()
                    .zip(hashed.rows.row(at)?)
                    .for_each(|(slot, value)| self.set(*slot, value.clone()));
            } else {
                hashed.rows_with_nulls.load(self, slots, at - whole);
            }
            match self.eval_value(test)? {
                value if is_true(value) => return Ok(Datum::Bool(true)),
                Datum::Null => unknown = true,
                _ => {}
            }
            if unknown && slots.len() == 1 {
                break;
            }
        }
        Ok(if unknown { Datum::Null } else { Datum::Bool(false) })
    }

    fn hash_subplan(&mut self, state: &mut SubPlanState, keys: &'a [HashedKey]) -> PgResult<HashedSubPlan> {
        let slots: Vec<Slot> = keys.iter().map(|key| key.right).collect();
        let mut hashed = HashedSubPlan {
            rows: RowSet::new(&self.ctx.storage.work_limits, slots.len()),
            rows_with_nulls: RowStore::new(slots.len()),
            reservation: self.ctx.storage.work_limits.new_reservation(),
        };
        while state.root.next(self)? {
            if slots.iter().any(|slot| self.get(*slot).is_null()) {
                if slots.len() == 1 && hashed.rows_with_nulls.len() > 0 {
                    continue;
                }
                hashed.rows_with_nulls.push(self, &slots);
                hashed
                    .reservation
                    .add(row_bytes(hashed.rows_with_nulls.row(hashed.rows_with_nulls.len() - 1)))?;
                continue;
            }
            let hash = hash_collated(
                self,
                keys.iter().map(|key| (key.equality.built_in_order(), self.get(key.right))),
            )?;
            let values = || slots.iter().map(|slot| self.get(*slot));
            // Skip duplicates, since each one would have to be probed past to insert the next.
            if !hashed
                .rows
                .contains(hash, |known| Ok(known.iter().zip(values()).all(have_same_stored_form)))?
            {
                hashed.rows.insert(&self.ctx.storage.work_limits, hash, values().cloned())?;
            }
        }
        Ok(hashed)
    }
}

/// Whether two values have the same stored form, and so are equal under any operator.
fn have_same_stored_form((a, b): (&Datum, &Datum)) -> bool {
    let encoded = |value| {
        let mut bytes = Vec::new();
        redoubt_access::value::encode(value, &mut bytes).ok().map(|_| bytes)
    };
    match (a, b) {
        (Datum::Int4(a), Datum::Int4(b)) => a == b,
        (Datum::Int8(a), Datum::Int8(b)) => a == b,
        (Datum::Text(a), Datum::Text(b)) => a == b,
        _ => encoded(a).is_some_and(|a| Some(a) == encoded(b)),
    }
}
