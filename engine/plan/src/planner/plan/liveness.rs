//! Slot liveness analysis, the last pass over a plan.
//!
//! The bottom-up phase finds the slots that each subtree reads and writes. Slots that it reads without writing come
//! from outside: an outer query, or the outer side of a nested loop. The top-down phase finds the slots that are still
//! needed above each node. Sorts, hash tables and materializing nodes store only those.

mod dependents;
mod late_values;
mod modify;
mod scans;
mod verify;

use crate::aggregate::{AggCall, Aggregation};
use crate::foreign::ForeignScan;
use crate::join::{HashJoin, MergeJoin};
use crate::node::*;
use crate::program::{AssignmentTarget, CompiledValue, Program, Step};
use crate::scan::{FunctionScan, IndexCondition, IndexTest, ScanCall, ScanColumns, ValuesRow, ValuesScan};
use crate::slot::{Slot, SlotSet};
use crate::subplan::{SubPlanId, SubPlanKind};
use crate::window::{CompiledFrameBound as FrameBound, WindowAgg, WindowFunction};
use redoubt_error::PgResult;

/// The slots (variables of the compiled plan) that one plan node reads and writes, excluding its children.
#[derive(Default, Clone)]
struct SlotEffects {
    reads: SlotSet,
    writes: SlotSet,
    called_subplans: Vec<SubPlanId>,
    /// For a plan node with a filter, the value slots that the node reads before it computes its projection.
    reads_before_projection: Option<SlotSet>,
}

/// Fills in the live slots (needed by nodes above) and the external slots (supplied from outside) of every node and
/// subplan. Read-only slots hold constants and parameters, so reading them creates no dependency.
pub(crate) fn annotate_liveness(plan: &mut Plan, read_only_slots: &SlotSet, verifies: bool) -> PgResult<()> {
    let mut pass = LivenessPass {
        read_only_slots,
        node_effects: vec![None; plan.nodes.len()],
        subtree_effects: vec![None; plan.nodes.len()],
        subplan_reads: vec![None; plan.subplans.len()],
        null_tested_slots: SlotSet::new(),
        ignores_is_null_tests: false,
        plan,
    };
    pass.run();
    if verifies { pass.verify() } else { Ok(()) }
}

struct LivenessPass<'p> {
    plan: &'p mut Plan,
    read_only_slots: &'p SlotSet,
    /// For each plan node, the slots (variables of the compiled plan) that it reads and writes, excluding its children.
    node_effects: Vec<Option<SlotEffects>>,
    /// For each plan node, the slots (variables of the compiled plan) that its whole subtree reads and writes.
    subtree_effects: Vec<Option<SlotEffects>>,
    /// For each subplan, the value slots that it reads from the plan that encloses it.
    subplan_reads: Vec<Option<SlotSet>>,
    /// The slots (variables of the compiled plan) that are tested with IS NULL.
    null_tested_slots: SlotSet,
    /// Whether the analysis currently ignores IS NULL tests when it collects the slots that are read.
    ignores_is_null_tests: bool,
}

impl LivenessPass<'_> {
    fn run(&mut self) {
        let ctes: Vec<(usize, NodeId)> = self
            .plan
            .ctes
            .iter()
            .enumerate()
            .filter_map(|(at, cte)| Some((at, cte.as_ref()?.root)))
            .collect();
        for &(_, root) in &ctes {
            self.collect_effects(root);
        }
        let root = self.plan.root;
        self.collect_effects(root);
        for at in 0..self.plan.subplans.len() {
            self.subplan_external_slots(at);
        }
        let visible = (0..self.plan.columns.len()).map(|at| self.plan.first_column_slot.plus(at)).collect();
        self.propagate_live_slots(root, &visible);
        for (at, root) in ctes {
            let columns = self.plan.ctes[at].as_ref().expect("listed").columns.iter().copied().collect();
            let external = self.slots_read_from_outside(root);
            self.plan.ctes[at].as_mut().expect("listed").external_slots = external;
            self.propagate_live_slots(root, &columns);
        }
        for at in 0..self.plan.subplans.len() {
            let (root, mut wanted) = (self.plan.subplans[at].root, SlotSet::new());
            wanted.extend(self.plan.subplans[at].columns.iter().copied());
            // The root's projection casts the columns to the types of the comparisons.
            if let SubPlanKind::HashedAny { keys, .. } = &self.plan.subplans[at].kind {
                wanted.extend(keys.iter().map(|key| key.right));
            }
            let external = self.subplan_reads[at].clone().unwrap_or_default();
            self.plan.subplans[at].external_slots = external;
            self.propagate_live_slots(root, &wanted);
        }
        dependents::annotate_dependents(self.plan, &self.node_effects);
        self.defer_toasted_values();
        self.minimize_scan_reads();
        self.find_output_only_columns();
    }

    /// Returns the value slots that a subplan reads from the outer query. They include the left operands of the
    /// subplan's comparisons, as in IN or ANY.
    fn subplan_external_slots(&mut self, at: usize) -> SlotSet {
        if let Some(known) = &self.subplan_reads[at] {
            return known.clone();
        }
        let root = self.plan.subplans[at].root;
        self.collect_effects(root);
        let mut inside = self.subtree_effects[root.index()].clone().expect("just computed");
        let mut own = SlotEffects::default();
        let subplan = std::mem::replace(&mut self.plan.subplans[at].kind, SubPlanKind::Exists);
        match &subplan {
            SubPlanKind::Quantified { left_program, test, .. }
            | SubPlanKind::RowCompare { left_program, test, .. } => {
                self.add_program_effects(left_program, &mut own);
                self.add_value_effects(test, &mut own);
            }
            SubPlanKind::HashedAny { left_program: left, keys, test, .. } => {
                self.add_program_effects(left, &mut own);
                self.add_value_effects(test, &mut own);
                own.reads.extend(keys.iter().flat_map(|key| [key.left, key.right]));
            }
            SubPlanKind::Exists | SubPlanKind::Scalar | SubPlanKind::Array { .. } => {}
        }
        self.plan.subplans[at].kind = subplan;
        own.reads.subtract(&inside.writes);
        own.reads.subtract(&own.writes.clone());
        inside.reads.subtract(&inside.writes.clone());
        inside.reads.union_with(&own.reads);
        inside.reads.subtract(self.read_only_slots);
        self.subplan_reads[at] = Some(inside.reads.clone());
        inside.reads
    }

    fn slots_read_from_outside(&self, node: NodeId) -> SlotSet {
        let effect = self.subtree_effects[node.index()].as_ref().expect("computed");
        let mut reads = effect.reads.clone();
        reads.subtract(&effect.writes);
        reads.subtract(self.read_only_slots);
        reads
    }

    /// Computes the slots that a subtree reads and writes.
    fn collect_effects(&mut self, node: NodeId) {
        if self.subtree_effects[node.index()].is_some() {
            return;
        }
        let own = self.compute_node_effects(node);
        let mut all = own.clone();
        for child in children(&self.plan.nodes[node.index()].kind) {
            self.collect_effects(child);
            let inner = self.subtree_effects[child.index()].as_ref().expect("just computed");
            all.reads.union_with(&inner.reads);
            all.writes.union_with(&inner.writes);
        }
        self.node_effects[node.index()] = Some(own);
        self.subtree_effects[node.index()] = Some(all);
        let external = self.slots_read_from_outside(node);
        self.plan.nodes[node.index()].slots_read_from_outside = external;
    }

    /// Records, for each plan node of a subtree, which slots (plan variables) the nodes above it need.
    fn propagate_live_slots(&mut self, node: NodeId, wanted: &SlotSet) {
        let effect = self.subtree_effects[node.index()].as_ref().expect("computed");
        let mut live = wanted.clone();
        live.intersect_with(&effect.writes);
        let own = self.node_effects[node.index()].as_ref().expect("computed");
        let mut below = wanted.clone();
        below.union_with(&own.reads);
        self.plan.nodes[node.index()].live_slots = live.iter().collect();
        let children = children(&self.plan.nodes[node.index()].kind);
        let params = match &self.plan.nodes[node.index()].kind {
            NodeKind::NestedLoop(join) => {
                let inner = self.slots_read_from_outside(join.inner);
                let mut params =
                    self.subtree_effects[join.outer.index()].as_ref().expect("computed").writes.clone();
                params.intersect_with(&inner);
                Some(params)
            }
            _ => None,
        };
        if let (Some(params), NodeKind::NestedLoop(join)) = (params, &mut self.plan.nodes[node.index()].kind)
        {
            below.union_with(&params);
            join.params = params;
        }
        let written = |child: NodeId| &self.subtree_effects[child.index()].as_ref().expect("computed").writes;
        match &mut self.plan.nodes[node.index()].kind {
            NodeKind::Aggregate(node) => node.preserve_needed_slots(&below, written(node.child)),
            NodeKind::LockRows(node) => node.recheck.written_slots = written(node.child).clone(),
            NodeKind::ModifyTable(node) => node.recheck.written_slots = written(node.child).clone(),
            _ => {}
        }
        for child in children {
            self.propagate_live_slots(child, &below);
        }
    }

    fn add_program_effects(&mut self, program: &Program, effect: &mut SlotEffects) {
        for step in &program.steps {
            if let Step::IsNull { arg, .. } = step {
                self.null_tested_slots.insert(*arg);
                if self.ignores_is_null_tests {
                    continue;
                }
            }
            self.add_step_effects(step, effect);
        }
    }

    fn add_value_effects(&mut self, value: &CompiledValue, effect: &mut SlotEffects) {
        self.add_program_effects(&value.program, effect);
        effect.reads.insert(value.slot);
    }

    fn add_filter_effects(&mut self, filter: &Option<Filter>, effect: &mut SlotEffects) {
        if let Some(filter) = filter {
            self.add_program_effects(&filter.program, effect);
        }
    }

    fn add_step_effects(&mut self, step: &Step, effect: &mut SlotEffects) {
        let mut read = |slot: Slot| {
            effect.reads.insert(slot);
        };
        let out = match step {
            Step::Copy { from, to } => {
                read(*from);
                Some(*to)
            }
            Step::Call { args, count, out, .. } | Step::MinMax { args, count, out, .. } => {
                (0..*count).for_each(|at| read(args.plus(at as usize)));
                Some(*out)
            }
            Step::Fast { left, right, out, .. } => {
                read(*left);
                read(*right);
                Some(*out)
            }
            Step::Unsupported(_) | Step::Jump(_) => None,
            Step::JumpUnless { condition: slot, .. }
            | Step::JumpIfNotNull { value: slot, .. }
            | Step::Require(slot) => {
                read(*slot);
                None
            }
            Step::And { arg, out, .. }
            | Step::Or { arg, out, .. }
            | Step::Not { arg, out }
            | Step::IsNull { arg, out, .. }
            | Step::RowIsNull { arg, out, .. }
            | Step::BooleanTest { arg, out, .. }
            | Step::Field { arg, out, .. }
            | Step::ViaText { arg, out, .. }
            | Step::CheckDomain { arg, out, .. } => {
                read(*arg);
                Some(*out)
            }
            Step::Distinct { args, out, .. } | Step::NullIf { args, out, .. } => {
                read(*args);
                read(args.plus(1));
                Some(*out)
            }
            Step::ArrayOp(op) => {
                read(op.args);
                read(op.array);
                Some(op.out)
            }
            Step::MakeArray { args, count, out, .. } => {
                (0..*count).for_each(|at| read(args.plus(at as usize)));
                Some(*out)
            }
            Step::MakeRow(row) => {
                (0..row.field_count).for_each(|at| read(row.first_field_slot.plus(at as usize)));
                Some(row.out)
            }
            Step::Subscript(op) => {
                read(op.container);
                op.indexes.iter().flat_map(|(lower, upper)| [*lower, *upper]).flatten().for_each(read);
                Some(op.out)
            }
            Step::Store(op) => {
                read(op.old_value);
                read(op.new_part);
                if let AssignmentTarget::Subscript { indexes, .. } = &op.part {
                    indexes.iter().flat_map(|(lower, upper)| [*lower, *upper]).flatten().for_each(read);
                }
                Some(op.out)
            }
            Step::ArrayCast(cast) => {
                read(cast.arg);
                effect.writes.insert(cast.element_slot);
                self.add_value_effects(&cast.cast, effect);
                Some(cast.out)
            }
            Step::SubPlan { id, out } => {
                effect.called_subplans.push(*id);
                let reads = self.subplan_external_slots(id.index());
                effect.reads.union_with(&reads);
                Some(*out)
            }
        };
        if let Some(out) = out {
            effect.writes.insert(out);
        }
    }

    fn compute_node_effects(&mut self, node: NodeId) -> SlotEffects {
        let mut effect = SlotEffects::default();
        let placeholder = NodeKind::BitmapAnd(Vec::new());
        let mut kind = std::mem::replace(&mut self.plan.nodes[node.index()].kind, placeholder);
        let filter = self.plan.nodes[node.index()].filter.take();
        let project = std::mem::take(&mut self.plan.nodes[node.index()].projection_program);
        if let NodeKind::HashJoin(join) = &mut kind {
            join.keys.iter().for_each(|key| self.add_value_effects(&key.inner, &mut effect));
            join.inner_key_input_slots = effect.reads.clone();
        }
        if let NodeKind::ForeignScan(scan) = &mut kind
            && let Some(query) = &mut scan.remote_query
        {
            query.parameter_values.iter().for_each(|value| self.add_value_effects(value, &mut effect));
            query.value_input_slots = effect.reads.clone();
        }
        if let NodeKind::ModifyTable(node) = &mut kind {
            self.find_unread_columns(node, &project);
        }
        self.add_node_kind_effects(&kind, &mut effect);
        self.add_filter_effects(&filter, &mut effect);
        effect.reads_before_projection = filter.as_ref().map(|_| effect.reads.clone());
        self.add_program_effects(&project, &mut effect);
        let slot = &mut self.plan.nodes[node.index()];
        (slot.kind, slot.filter, slot.projection_program) = (kind, filter, project);
        effect
    }

    fn add_node_kind_effects(&mut self, kind: &NodeKind, effect: &mut SlotEffects) {
        match kind {
            NodeKind::Result { one_time_filter, .. } => self.add_filter_effects(one_time_filter, effect),
            NodeKind::ProjectSet(node) => {
                node.calls.iter().for_each(|call| self.add_srf_call_effects(call, effect))
            }
            NodeKind::SeqScan(node) => {
                add_scan_writes(&node.scan, effect);
                for value in
                    node.sample.iter().flat_map(|sample| std::iter::once(&sample.size).chain(&sample.seed))
                {
                    self.add_value_effects(value, effect);
                }
            }
            NodeKind::IndexScan(node) => {
                add_scan_writes(&node.scan, effect);
                self.add_program_effects(&node.recheck.program, effect);
                self.add_index_condition_effects(&node.conditions, effect);
                node.distance
                    .iter()
                    .for_each(|distance| self.add_value_effects(&distance.exact_distance, effect));
            }
            NodeKind::BitmapHeapScan(node) => {
                add_scan_writes(&node.scan, effect);
                self.add_program_effects(&node.recheck.program, effect);
            }
            NodeKind::BitmapIndexScan(node) => self.add_index_condition_effects(&node.conditions, effect),
            NodeKind::TidScan(node) => {
                add_scan_writes(&node.scan, effect);
                node.tids.iter().for_each(|(value, _)| self.add_value_effects(value, effect));
            }
            NodeKind::ForeignScan(node) => self.add_foreign_scan_effects(node, effect),
            NodeKind::FunctionScan(node) => self.add_function_scan_effects(node, effect),
            NodeKind::TuplestoreScan(node) => {
                self.add_value_effects(&node.transition_table_param, effect);
                effect.writes.extend(node.columns.iter().map(|(_, slot)| *slot));
            }
            NodeKind::ValuesScan(node) => self.add_values_scan_effects(node, effect),
            NodeKind::CteScan(node) => {
                effect.writes.extend(node.columns.iter().map(|(_, slot)| *slot));
                // A WITH query is materialized once. The slots that it reads from outside count as reads of each of its
                // scans.
                if let Some(Some(cte)) = self.plan.ctes.get(node.cte_index) {
                    let root = cte.root;
                    self.collect_effects(root);
                    let external = self.slots_read_from_outside(root);
                    effect.reads.union_with(&external);
                }
            }
            NodeKind::WorkTableScan(node) => {
                effect.writes.extend(node.columns.iter().map(|(_, slot)| *slot));
                effect.reads.extend(node.work_table_slot);
            }
            NodeKind::NestedLoop(node) => self.add_filter_effects(&node.condition, effect),
            NodeKind::MergeJoin(node) => self.add_merge_join_effects(node, effect),
            NodeKind::HashJoin(node) => self.add_hash_join_effects(node, effect),
            NodeKind::Sort { keys, bound, .. } => {
                effect.reads.extend(keys.iter().map(|key| key.slot));
                if let Some(bound) = bound {
                    self.add_value_effects(&bound.count, effect);
                    bound.offset.iter().for_each(|offset| self.add_value_effects(offset, effect));
                }
            }
            NodeKind::Limit(node) => {
                node.count.iter().chain(&node.offset).for_each(|value| self.add_value_effects(value, effect));
                effect.reads.extend(node.with_ties_keys.iter().flatten().map(|key| key.slot));
            }
            NodeKind::Unique { keys, .. } | NodeKind::Memoize { keys, .. } | NodeKind::Group { keys, .. } => {
                effect.reads.extend(keys.iter().map(|key| key.slot));
            }
            NodeKind::Append { pruning, .. } => self.add_pruning_effects(pruning.as_deref(), effect),
            NodeKind::MergeAppend(node) => self.add_merge_append_effects(node, effect),
            NodeKind::SetOp(node) => {
                effect.reads.extend(node.keys.iter().map(|key| key.slot));
                effect.reads.insert(node.input_side_slot);
            }
            NodeKind::RecursiveUnion(node) => {
                effect.reads.extend(node.columns.iter().copied());
                effect.writes.insert(node.work_table_slot);
            }
            NodeKind::Aggregate(node) => self.add_aggregation_effects(node, effect),
            NodeKind::Window(node) => self.add_window_effects(node, effect),
            NodeKind::LockRows(node) => {
                effect.reads.extend(node.locks.iter().map(|lock| lock.ctid));
                effect
                    .reads
                    .extend(node.locks.iter().filter_map(|lock| Some(lock.child_tables.as_ref()?.tableoid)));
                effect.reads.extend(node.recheck.row_mark_slots());
            }
            NodeKind::ModifyTable(node) => self.add_modify_effects(node, effect),
            NodeKind::SubqueryScan { .. }
            | NodeKind::Hash(_)
            | NodeKind::Material(_)
            | NodeKind::BitmapAnd(_)
            | NodeKind::BitmapOr(_)
            | NodeKind::Offload { .. } => {}
        }
    }

    fn add_foreign_scan_effects(&mut self, node: &ForeignScan, effect: &mut SlotEffects) {
        node.table_columns.iter().for_each(|table| add_scan_writes(table, effect));
        let Some(query) = &node.remote_query else { return };
        query.parameter_values.iter().for_each(|value| self.add_value_effects(value, effect));
        self.add_filter_effects(&query.recheck, effect);
        effect.writes.extend(query.columns.iter().filter_map(|column| column.slot));
    }

    fn add_values_scan_effects(&mut self, node: &ValuesScan, effect: &mut SlotEffects) {
        effect.writes.extend(node.columns.iter().map(|(_, slot)| *slot));
        for row in &node.rows {
            if let ValuesRow::Computed(program) = row {
                self.add_program_effects(program, effect);
            }
        }
    }

    fn add_function_scan_effects(&mut self, node: &FunctionScan, effect: &mut SlotEffects) {
        for function in &node.functions {
            match &function.call {
                ScanCall::SetReturning(call) => self.add_srf_call_effects(call, effect),
                ScanCall::Scalar(value) => self.add_value_effects(value, effect),
            }
            effect.writes.extend(function.columns.iter().flatten().copied());
        }
        effect.writes.extend(node.ordinality_slot);
    }

    fn add_merge_append_effects(&mut self, node: &MergeAppend, effect: &mut SlotEffects) {
        effect.reads.extend(node.key_slots.iter().flatten().copied());
        self.add_pruning_effects(node.pruning.as_deref(), effect);
    }

    fn add_pruning_effects(&mut self, pruning: Option<&crate::prune::Pruning>, effect: &mut SlotEffects) {
        pruning
            .iter()
            .flat_map(|pruning| &pruning.operands)
            .for_each(|value| self.add_value_effects(value, effect));
    }

    fn add_srf_call_effects(&mut self, call: &SrfCall, effect: &mut SlotEffects) {
        self.add_program_effects(&call.program, effect);
        effect.reads.extend((0..call.arg_count).map(|at| call.first_arg.plus(at as usize)));
        effect.writes.insert(call.out);
    }

    fn add_index_condition_effects(&mut self, conditions: &[IndexCondition], effect: &mut SlotEffects) {
        for condition in conditions {
            condition.later_column_values.iter().for_each(|value| self.add_value_effects(value, effect));
            match &condition.test {
                IndexTest::Compare { value, .. } => self.add_value_effects(value, effect),
                IndexTest::AnyOf { array, .. } => self.add_value_effects(array, effect),
                IndexTest::IsNull | IndexTest::NotNull => {}
            }
        }
    }

    fn add_merge_join_effects(&mut self, node: &MergeJoin, effect: &mut SlotEffects) {
        for key in &node.keys {
            self.add_value_effects(&key.outer, effect);
            self.add_value_effects(&key.inner, effect);
        }
        self.add_filter_effects(&node.condition, effect);
    }

    fn add_hash_join_effects(&mut self, node: &HashJoin, effect: &mut SlotEffects) {
        node.keys.iter().for_each(|key| self.add_value_effects(&key.outer, effect));
        self.add_filter_effects(&node.condition, effect);
    }

    fn add_agg_call_effects(&mut self, call: &AggCall, effect: &mut SlotEffects) {
        call.filter.iter().for_each(|filter| self.add_value_effects(filter, effect));
        self.add_program_effects(&call.program, effect);
        effect.reads.extend(call.input_slots.iter().copied());
        if let Some(finalizer) = &call.finalizer {
            self.add_program_effects(&finalizer.direct_args_program, effect);
        }
        effect.writes.insert(call.out);
    }

    fn add_aggregation_effects(&mut self, node: &Aggregation, effect: &mut SlotEffects) {
        effect.reads.extend(node.keys.iter().map(|key| key.slot));
        effect.reads.extend(node.dependent_columns.iter().map(|(from, _)| *from));
        // A value that stays in its own slot may be a column of an outer query, so it must not count as written here.
        let keys = node.keys.iter().zip(&node.key_output_slots).map(|(key, out)| (key.slot, *out));
        let moved = keys.chain(node.dependent_columns.iter().copied()).filter(|(from, to)| from != to);
        effect.writes.extend(moved.map(|(_, to)| to));
        node.calls.iter().for_each(|call| self.add_agg_call_effects(call, effect));
        if let Some(sets) = &node.grouping_sets {
            effect.writes.extend(sets.grouping_calls.iter().map(|(_, slot)| *slot));
        }
    }

    fn add_window_effects(&mut self, node: &WindowAgg, effect: &mut SlotEffects) {
        self.add_filter_effects(&node.run_condition, effect);
        effect.reads.extend(node.partition_keys.iter().chain(&node.peer_keys).map(|key| key.slot));
        effect.reads.extend(node.order_keys.iter().map(|key| key.slot));
        for bound in [&node.frame.start, &node.frame.end] {
            if let FrameBound::Preceding(value) | FrameBound::Following(value) = bound {
                self.add_value_effects(value, effect);
            }
        }
        for call in &node.calls {
            match &call.function {
                WindowFunction::Aggregate(aggregate) => self.add_agg_call_effects(aggregate, effect),
                WindowFunction::Builtin { program, first_arg, arg_count, .. }
                | WindowFunction::Extension { program, first_arg, arg_count, .. } => {
                    self.add_program_effects(program, effect);
                    effect.reads.extend((0..*arg_count).map(|at| first_arg.plus(at as usize)));
                }
            }
            effect.writes.insert(call.out);
        }
    }
}

fn add_scan_writes(scan: &ScanColumns, effect: &mut SlotEffects) {
    effect.writes.extend(scan.columns.iter().chain(&scan.system_columns).map(|(_, slot)| *slot));
    effect.writes.extend(scan.whole_row_slot);
}
