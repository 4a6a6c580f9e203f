//! Aggregate nodes.

use crate::aggregate::*;
use crate::builder::Builder;
use crate::metadata::AggregateInfo;
use crate::node::{KeyEquality, NodeId, NodeKind, SortKey};
use crate::planner::level::Level;
use crate::planner::path::{AggregateSpec, Path, PathKind, SortItem};
use crate::program::{CallSite, CallSiteId, Program, Step};
use crate::slot::Slot;
use redoubt_analyze::query::{Aggregate, Expr, WindowFunc};
use redoubt_analyze::{properties, visit};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid, aggregate as library, io, types};

impl Builder<'_> {
    pub(super) fn create_aggregate(&mut self, level: &Level, path: &Path) -> PgResult<NodeId> {
        match &path.kind {
            PathKind::Distinct { input, keys } => {
                let child = self.create_plan(level, input)?;
                let keys = self.group_keys(child, keys)?;
                // The input is exhausted before the first group is returned, so its slots can be reused.
                let key_output_slots = keys.iter().map(|key| key.slot).collect();
                Ok(self.add_node(NodeKind::Aggregate(Aggregation {
                    child,
                    strategy: AggStrategy::Hashed,
                    keys,
                    key_output_slots,
                    // Filled in by `Aggregation::preserve_needed_slots`.
                    dependent_columns: Vec::new(),
                    calls: Vec::new(),
                    grouping_sets: None,
                    estimated_groups: path.rows,
                })))
            }
            PathKind::Aggregate { input: sub, spec, strategy } => {
                self.create_grouping(level, sub, spec, *strategy)
            }
            PathKind::Group { input: sub, spec } => {
                self.create_grouping(level, sub, spec, AggStrategy::Sorted)
            }
            other => Err(PgError::internal(format!("not an aggregation: {other:?}"))),
        }
    }

    fn create_grouping(
        &mut self,
        level: &Level,
        sub: &Path,
        spec: &AggregateSpec,
        strategy: AggStrategy,
    ) -> PgResult<NodeId> {
        let child = self.create_plan(level, sub)?;
        let keys = self.group_keys(child, &spec.keys)?;
        let mut column = 0;
        let mut next = |builder: &mut Self| {
            column += 1;
            builder.column_slot(spec.output_rt_index, column)
        };
        let key_output_slots: Vec<Slot> = keys.iter().map(|_| next(self)).collect();
        let mut dependent_columns = Vec::with_capacity(spec.dependent_columns.len());
        for expr in &spec.dependent_columns {
            let from = self.input_slot(child, expr)?;
            dependent_columns.push((from, next(self)));
        }
        let mut calls = Vec::with_capacity(spec.calls.len());
        for call in &spec.calls {
            let out = next(self);
            let mut call = self.compile_aggregate(call, out)?;
            if spec.grouping_set_keys.is_some() && is_evaluation_count_observable(&call.expr) {
                // Compute the inputs once, in the child. Each grouping set consumes the row separately, possibly later
                // and from a spill file.
                self.node_mut(child).projection_program.append(take_input_program(&mut call));
            }
            calls.push(call);
        }
        let sets = match &spec.grouping_set_keys {
            None => None,
            Some(sets) => {
                let groupings = spec
                    .grouping_calls
                    .iter()
                    .map(|keys| (keys.clone().into_boxed_slice(), next(self)))
                    .collect();
                Some(self.compile_grouping_sets(child, spec, sets, groupings)?)
            }
        };
        if spec.grouping_set_keys.is_none() {
            // Without grouping sets every key is grouped by, so GROUPING() is always 0.
            for _ in &spec.grouping_calls {
                let slot = next(self);
                self.initial_frame[slot.index()] = Datum::Int4(0);
            }
        }
        let having = self.compile_filter(&spec.having)?;
        let aggregation = Aggregation {
            child,
            strategy,
            keys,
            key_output_slots,
            dependent_columns,
            calls,
            grouping_sets: sets,
            estimated_groups: spec.estimated_groups,
        };
        let id = self.add_node(NodeKind::Aggregate(aggregation));
        self.node_mut(id).filter = having;
        Ok(id)
    }

    fn compile_grouping_sets(
        &mut self,
        child: NodeId,
        spec: &AggregateSpec,
        sets: &[Vec<usize>],
        grouping_calls: Vec<(Box<[usize]>, Slot)>,
    ) -> PgResult<GroupingSets> {
        let members =
            sets.iter().map(|set| (0..spec.keys.len()).map(|key| set.contains(&key)).collect()).collect();
        let item =
            |key: &usize| SortItem { operator: spec.passes.sort_operators[*key], ..spec.keys[*key].clone() };
        let mut sorted_passes = Vec::new();
        for chain in &spec.passes.sorted_chains {
            let sort = self.sort_keys(child, &Vec::from_iter(chain.keys.iter().map(item)))?;
            sorted_passes.push(SortedPass {
                sort_keys: sort,
                key_indexes: chain.keys.clone(),
                grouping_sets_and_key_counts: chain.set_numbers_and_key_counts.clone(),
            });
        }
        Ok(GroupingSets {
            key_flags_by_set: members,
            sorted_passes,
            hashed_sets: spec.passes.hashed_sets.clone(),
            grouping_calls,
        })
    }

    /// Compiles an aggregate call.
    pub(super) fn compile_aggregate(&mut self, call: &Aggregate, out: Slot) -> PgResult<AggCall> {
        let facts = self.aggregate_info(call.proc_oid, &call.name)?;
        self.compile_aggregate_call(&facts, call, out)
    }

    fn compile_aggregate_call(
        &mut self,
        facts: &AggregateInfo,
        call: &Aggregate,
        out: Slot,
    ) -> PgResult<AggCall> {
        let aggregated = &call.args[call.direct_args..];
        let args = self.new_slots(aggregated.len() + 1);
        let filter = call.filter.as_ref().map(|filter| self.compile(filter)).transpose()?;
        let pairs: Vec<(&Expr, Slot)> =
            aggregated.iter().enumerate().map(|(index, arg)| (arg, args.plus(index + 1))).collect();
        let mut program = self.compile_all_into(pairs)?;
        let mut order = Vec::new();
        for key in &call.order_by {
            let slot = match aggregated.iter().position(|arg| crate::equal::exprs_equal(arg, &key.expr)) {
                Some(index) => args.plus(index + 1),
                None => {
                    let value = self.compile(&key.expr)?;
                    program.append(value.program);
                    value.slot
                }
            };
            order.push(SortKey {
                presorted: false,
                slot,
                type_oid: self.base_type(key.expr.ty().type_oid)?,
                descending: key.descending,
                nulls_first: key.nulls_first,
                collator: self.sort_collator(&key.expr, key.sort_operator)?,
                less_function: self.non_default_less_function(&crate::planner::path::SortItem {
                    expr: key.expr.clone(),
                    descending: key.descending,
                    nulls_first: key.nulls_first,
                    operator: key.sort_operator,
                })?,
                expr: key.expr.clone(),
                operator: key.sort_operator,
            });
        }
        let distinct = call
            .distinct
            .then(|| self.extend_order_for_distinct(aggregated, args, &mut order))
            .transpose()?;
        let mut inputs: Vec<Slot> = (0..aggregated.len()).map(|index| args.plus(index + 1)).collect();
        for key in &order {
            if !inputs.contains(&key.slot) {
                inputs.push(key.slot);
            }
        }
        let arg_types = &call.arg_types[call.direct_args.min(call.arg_types.len())..];
        let mut compiled = self.build_call_with_transition(facts, call, arg_types, args, program, out)?;
        compiled.filter = filter;
        compiled.distinct_equalities = distinct;
        compiled.order = order;
        compiled.input_slots = inputs.into();
        compiled.finalizer = self.compile_finalizer(facts, call, &compiled)?;
        Ok(compiled)
    }

    fn aggregate_info(&self, proc: Oid, name: &str) -> PgResult<std::sync::Arc<AggregateInfo>> {
        self.ctx
            .catalog
            .aggregate_info(proc)?
            .ok_or_else(|| PgError::internal(format!("cache lookup failed for aggregate {name}")))
    }

    /// Extends the sort order of a DISTINCT aggregate to all its arguments, after its ORDER BY keys. Returns the
    /// equality of each argument.
    fn extend_order_for_distinct(
        &self,
        args: &[Expr],
        first: Slot,
        order: &mut Vec<SortKey>,
    ) -> PgResult<Vec<KeyEquality>> {
        for (index, arg) in args.iter().enumerate() {
            let slot = first.plus(index + 1);
            if !order.iter().any(|key| key.slot == slot) {
                order.push(SortKey {
                    presorted: false,
                    slot,
                    type_oid: self.base_type(arg.ty().type_oid)?,
                    descending: false,
                    nulls_first: false,
                    collator: self.sort_collator(arg, 0)?,
                    less_function: None,
                    expr: arg.clone(),
                    operator: 0,
                });
            }
        }
        args.iter().map(|arg| self.equality_for_expr(arg)).collect()
    }

    fn build_call_with_transition(
        &mut self,
        facts: &AggregateInfo,
        call: &Aggregate,
        arg_types: &[Oid],
        state_slot: Slot,
        program: Program,
        out: Slot,
    ) -> PgResult<AggCall> {
        let state_type = self.state_type(facts, call.ty.type_oid, arg_types)?;
        let (transition, transition_site) = self.transition_function(
            (&facts.transition_symbol, facts.transition_proc),
            &call.name,
            state_type,
            arg_types,
            call.input_collation,
        )?;
        let initial_state = match &facts.initial_value {
            Some(text) => io::input(state_type, -1, text, self.ctx.env)?,
            None => Datum::Null,
        };
        Ok(AggCall {
            filter: None,
            program,
            state_slot,
            arg_count: (call.args.len() - call.direct_args) as u16,
            transition,
            strict: facts.transition_strict,
            initial_state,
            state_type,
            transition_site,
            finalizer: None,
            inverse: None,
            distinct_equalities: None,
            order: Vec::new(),
            uses_collation: !self.orders_by_code_point(call.input_collation),
            is_hypothetical: facts.kind == 'h',
            input_slots: Box::default(),
            out,
            result_type: call.ty.type_oid,
            expr: Expr::Aggregate(Box::new(call.clone())),
        })
    }

    /// Resolves a polymorphic state type to the actual type.
    fn state_type(&self, facts: &AggregateInfo, result: Oid, arg_types: &[Oid]) -> PgResult<Oid> {
        let first = arg_types.first().copied().unwrap_or(result);
        Ok(match facts.transition_type {
            declared if !redoubt_analyze::is_polymorphic(declared) => declared,
            _ if facts.final_symbol.is_none() => result,
            types::ANYARRAY | types::ANYCOMPATIBLEARRAY => {
                self.ctx.catalog.array_type(first)?.unwrap_or(first)
            }
            _ => first,
        })
    }

    fn transition_function(
        &mut self,
        (source, proc_oid): (&str, Oid),
        name: &str,
        state_type: Oid,
        arg_types: &[Oid],
        collation: Oid,
    ) -> PgResult<(TransitionFunction, CallSiteId)> {
        let mut site_types = arg_types.to_vec();
        let transition = match library::transition_function(source) {
            Some(function) => TransitionFunction::State(function),
            None => {
                let function = self
                    .ctx
                    .catalog
                    .internal_function(source)
                    .ok_or_else(|| PgError::unsupported(format!("aggregate function {name}")))?;
                site_types.insert(0, state_type);
                TransitionFunction::Scalar(function)
            }
        };
        let site = self.add_call_site(CallSite {
            arg_types: site_types.into(),
            result_type: state_type,
            result_desc: None,
            collation,
            variadic: false,
            proc_oid,
            name: name.into(),
        });
        Ok((transition, site))
    }

    fn compile_finalizer(
        &mut self,
        facts: &AggregateInfo,
        call: &Aggregate,
        compiled: &AggCall,
    ) -> PgResult<Option<Finalizer>> {
        let Some(source) = &facts.final_symbol else { return Ok(None) };
        let direct = &call.args[..call.direct_args];
        let extra = if facts.final_extra { call.args.len() - call.direct_args } else { 0 };
        let state_slot = self.new_slots(1 + direct.len() + extra);
        let pairs: Vec<(&Expr, Slot)> =
            direct.iter().enumerate().map(|(index, arg)| (arg, state_slot.plus(index + 1))).collect();
        let direct_program = self.compile_all_into(pairs)?;
        let function = match library::final_function(source) {
            Some(function) => FinalFunction::FromInternalState(function),
            None => FinalFunction::Scalar(
                self.ctx
                    .catalog
                    .internal_function(source)
                    .ok_or_else(|| PgError::unsupported(format!("aggregate function {}", call.name)))?,
            ),
        };
        let mut arg_types = call.arg_types.clone();
        let mut proc_oid = call.proc_oid;
        if matches!(function, FinalFunction::Scalar(_)) {
            arg_types.truncate(direct.len() + extra);
            arg_types.insert(0, compiled.state_type);
            proc_oid = facts.final_proc;
        }
        let site = self.add_call_site(CallSite {
            arg_types: arg_types.into(),
            result_type: call.ty.type_oid,
            result_desc: None,
            collation: call.input_collation,
            variadic: false,
            proc_oid,
            name: call.name.clone(),
        });
        Ok(Some(Finalizer {
            function,
            strict: facts.final_strict,
            direct_args_program: direct_program,
            state_slot,
            extra_arg_count: (direct.len() + extra) as u16,
            site,
        }))
    }

    /// Compiles an aggregate that is used as a window function. `moves` is true if the start of the frame moves, so
    /// that rows leave the frame.
    pub(super) fn compile_window_aggregate(
        &mut self,
        call: &WindowFunc,
        out: Slot,
        moves: bool,
    ) -> PgResult<AggCall> {
        let aggregate = Aggregate {
            identity: call.identity,
            proc_oid: call.proc_oid,
            name: call.name.clone(),
            args: call.args.clone(),
            direct_args: 0,
            arg_types: call.arg_types.clone(),
            star: call.star,
            distinct: false,
            order_by: Vec::new(),
            filter: call.filter.clone(),
            ty: call.ty,
            input_collation: call.input_collation,
            levels_up: 0,
            position: call.position,
        };
        let facts = self.aggregate_info(call.proc_oid, &call.name)?;
        // The arguments are computed again when a row leaves the frame.
        let repeatable = !call.args.iter().chain(&call.filter).any(properties::is_volatile);
        let Some(moving) = facts.moving_aggregate.as_ref().filter(|_| moves && repeatable) else {
            return self.compile_aggregate_call(&facts, &aggregate, out);
        };
        let mut compiled = self.compile_aggregate_call(&moving.forward, &aggregate, out)?;
        compiled.inverse = Some(self.transition_function(
            (&moving.inverse_symbol, moving.inverse_proc),
            &call.name,
            compiled.state_type,
            &call.arg_types,
            call.input_collation,
        )?);
        Ok(compiled)
    }
}

/// Whether it makes a visible difference how often an aggregate call's inputs are evaluated. If so, the call is never
/// run by DataFusion, because DataFusion reads the rows again for each grouping set.
fn is_evaluation_count_observable(call: &Expr) -> bool {
    properties::is_volatile(call)
        || visit::any_node(call, &mut |node, _| {
            visit::calls_made_by_node(node).any(|call| !call.properties.is_native)
        })
}

/// Removes an aggregate call's input steps from the call, and returns them as a program. The program evaluates the
/// FILTER condition. For rows that pass, it also computes the arguments and sort keys.
fn take_input_program(call: &mut AggCall) -> Program {
    let arguments = std::mem::take(&mut call.program);
    let Some(filter) = &mut call.filter else { return arguments };
    let mut program = std::mem::take(&mut filter.program);
    let skip = Step::JumpUnless { condition: filter.slot, to: 1 + arguments.steps.len() as u32 };
    program.append(Program { steps: [skip].into() });
    program.append(arguments);
    program
}
