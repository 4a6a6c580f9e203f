//! Plans INSERT, UPDATE, DELETE and FOR UPDATE.

mod on_conflict;

use super::modify_tree::TABLEOID;
use crate::builder::Builder;
use crate::metadata::{IndexInfo, TableWriteInfo, column_type};
use crate::modify::*;
use crate::node::{Estimate, NodeId, NodeKind, OutputColumn};
use crate::planner::TopPlan;
use crate::planner::level::Level;
use crate::planner::path;
use crate::program::{CompiledValue, Program};
use crate::projection::{Projection, ProjectionKind};
use crate::range::{PlanRange, RangeKind};
use crate::slot::{RowSlots, Slot, SlotSet};
use crate::subplan::CtePlan;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, TupleDesc};
use std::sync::Arc;

/// The target of a DML statement.
pub(crate) struct ModifyTarget {
    pub range: usize,
    pub relid: Oid,
    pub desc: TupleDesc,
    pub write_info: Arc<TableWriteInfo>,
    /// The range-table entry whose columns are the new row.
    pub new_row_rt_index: usize,
    pub new_row_slot: Slot,
}

impl Builder<'_> {
    /// Plans a DML statement. `sets_command_tag` says that its row count goes into the command tag.
    pub(crate) fn plan_modify(&mut self, mut query: Query, sets_command_tag: bool) -> PgResult<TopPlan> {
        self.writes_or_locks_rows = true;
        let operation = query.command;
        let target = self.modify_target(&query)?;
        self.target_rt_indexes_and_commands
            .extend((operation != CommandType::Insert).then_some((target.range, operation)));
        self.fill_target_list_defaults(&mut query, &target)?;
        self.fold_query(&mut query)?;
        let conflict = query.on_conflict.take();
        let view_checks = std::mem::take(&mut query.view_check_options);
        let policy_checks = std::mem::take(&mut query.policy_checks);
        let returned = self.returning_rt_indexes(&query, &target);
        query.command = CommandType::Select;
        query.result_relation = None;
        let outer_ctes = std::mem::take(&mut query.ctes);
        assert!(outer_ctes.is_empty(), "WITH queries were numbered");
        let planned = self.plan_level(query, 0.0)?;
        let path = path::cheapest_total(&planned.paths)
            .cloned()
            .ok_or_else(|| PgError::internal("failed to find a path for the statement"))?;
        let direct = match view_checks.is_empty() && policy_checks.is_empty() {
            true => self.create_direct_modify(&planned.level, &path, &target, &returned)?,
            false => None,
        };
        let child = direct.map_or_else(|| self.create_plan(&planned.level, &path), Ok)?;
        let estimate = self.nodes[child.index()].estimate;
        let has_returning = !planned.level.returning.is_empty();
        let mut node =
            ModifyTable { has_returning, sets_command_tag, ..ModifyTable::new(&target, child, operation) };
        if direct.is_some() {
            return self.create_modify_table_with_returning(
                node,
                planned.level.returning.clone(),
                &returned,
                &target,
                estimate,
            );
        }
        self.project_source_into_slots(&mut node, &target, &planned.level)?;
        for ViewCheck { view, mut condition } in view_checks {
            self.redirect_range_references(&mut condition, target.range, target.new_row_rt_index);
            node.view_check_options.push((view, self.compile(&condition)?));
        }
        let is_tree =
            self.is_partitioned(target.range) || self.child_tables_of_from_item(target.range).is_some();
        if operation == CommandType::Merge {
            self.compile_merge_clauses(&mut node, &target, &planned.level)?;
        }
        if operation != CommandType::Insert && is_tree {
            node.target_tree = Some(Box::new(self.build_target_tree(&node, &target)?));
            if operation == CommandType::Merge && !self.is_partitioned(target.range) {
                // New rows go into the parent itself.
                self.compile_row_checks(&mut node, &target)?;
            }
        } else if self.is_partitioned(target.range) {
            node.copy_where_condition = self.compile_copy_condition(target.new_row_rt_index)?;
        } else if operation != CommandType::Delete {
            self.compile_row_checks(&mut node, &target)?;
        }
        if self.is_partitioned(target.range) && self.needs_routing(&node, &target)? {
            node.partition_check = self.compile_partition_check(&target)?;
            let row = if operation == CommandType::Insert { &planned.level.targets[..] } else { &[] };
            node.routing = Some(Box::new(self.build_routing(&node, &target, row)?));
        }
        if let Some(conflict) = conflict {
            self.add_on_conflict(&mut node, &target, conflict)?;
        }
        self.add_policy_checks(&mut node, &target, &policy_checks)?;
        self.create_modify_table_with_returning(
            node,
            planned.level.returning.clone(),
            &returned,
            &target,
            estimate,
        )
    }

    /// Adds ON CONFLICT to the target table or, if rows are routed, to its partitions.
    fn add_on_conflict(
        &mut self,
        node: &mut ModifyTable,
        target: &ModifyTarget,
        conflict: OnConflict,
    ) -> PgResult<()> {
        match node.routing.take() {
            Some(mut routing) => {
                self.add_on_conflict_to_partitions(&conflict, target, &mut routing)?;
                node.routing = Some(routing);
            }
            None => {
                node.on_conflict = Some(self.compile_on_conflict(conflict, target.range, target, node)?)
            }
        }
        Ok(())
    }

    /// Compiles the WHEN clauses of MERGE over the join's output. All UPDATE actions assign the same set of columns,
    /// and a column that a clause does not mention gets its old value.
    fn compile_merge_clauses(
        &mut self,
        node: &mut ModifyTable,
        target: &ModifyTarget,
        level: &Level,
    ) -> PgResult<()> {
        let steps = &level.merge_clauses;
        if steps.iter().any(|step| step.kind == MatchKind::NotMatchedBySource) {
            node.source_row_test = Some(self.compile(&level.targets[0].expr)?);
        }
        // A view's rows come from its query.
        let scanned = match level.targets.last().map(|row| &row.expr) {
            Some(Expr::Var(row)) if target.write_info.relation.kind == RelKind::View => row.rt,
            _ => target.range,
        };
        let updates = steps.iter().filter(|step| step.command == MergeCommand::Update);
        let mut written: Vec<i16> =
            updates.flat_map(|step| &step.assigned).map(|entry| entry.target_attno).collect();
        written.sort_unstable();
        written.dedup();
        node.assigned_columns = written.into_iter().map(|attno| (attno, self.new_slot())).collect();
        for step in steps {
            let condition = step.condition.as_ref().map(|condition| self.compile(condition)).transpose()?;
            let is_update = step.command == MergeCommand::Update;
            let mut assigned_columns = match is_update {
                true => node.assigned_columns.clone(),
                false => step.assigned.iter().map(|entry| (entry.target_attno, self.new_slot())).collect(),
            };
            let mut pairs = Vec::with_capacity(assigned_columns.len());
            for (attno, slot) in &assigned_columns {
                let value = step.assigned.iter().find(|entry| entry.target_attno == *attno);
                let expr = match value {
                    Some(entry) => entry.expr.clone(),
                    None => {
                        let ty = column_type(&target.desc, *attno);
                        crate::builder::column_var(scanned, *attno, ty)
                    }
                };
                pairs.push((expr, *slot));
            }
            let assignment_program = self.compile_all_into(pairs.iter().map(|(expr, slot)| (expr, *slot)))?;
            if is_update {
                assigned_columns.clear();
            }
            let (kind, command) = (step.kind, step.command);
            node.merge_clauses.push(MergeWhen {
                kind,
                condition,
                command,
                assignment_program,
                assigned_columns,
            });
        }
        Ok(())
    }

    fn modify_target(&mut self, query: &Query) -> PgResult<ModifyTarget> {
        let range = query.result_relation.ok_or_else(|| PgError::internal("DML without a target"))?;
        self.modify_target_for_range(range)
    }

    pub(crate) fn modify_target_for_range(&mut self, range: usize) -> PgResult<ModifyTarget> {
        let RangeKind::Relation { relid, relkind, desc } = self.ranges[range].kind.clone() else {
            return Err(PgError::internal("the target of DML is no table"));
        };
        match relkind {
            // The analyzer allows only REFRESH to modify a materialized view.
            RelKind::Table
            | RelKind::ToastTable
            | RelKind::PartitionedTable
            | RelKind::View
            | RelKind::ForeignTable
            | RelKind::MatView => {}
            _ => {
                let name = &self.ranges[range].alias;
                return Err(PgError::new(
                    redoubt_error::code::WRONG_OBJECT_TYPE,
                    format!("cannot change relation \"{name}\""),
                ));
            }
        }
        let write_info = self.ctx.catalog.table_write_info(relid)?;
        let new_row = self.new_slots(desc.len());
        let new_row_rt_index = self.add_rte_backed_by_slots(range, new_row, desc.len());
        Ok(ModifyTarget { range, relid, desc, write_info, new_row_rt_index, new_row_slot: new_row })
    }

    /// Adds a range-table entry whose columns are in `count` value slots starting at `first`. Used for rows such as the
    /// new row or EXCLUDED.
    pub(crate) fn add_rte_backed_by_slots(&mut self, like: usize, first: Slot, count: usize) -> usize {
        let range = self.ranges.len();
        let template = &self.ranges[like];
        self.ranges.push(PlanRange {
            sample: None,
            alias: template.alias.clone(),
            column_names: template.column_names.clone(),
            column_types: template.column_types.clone(),
            kind: RangeKind::NewRow,
            parent: None,
        });
        self.local_range_indexes.push(usize::MAX);
        for at in 0..count {
            self.column_slots.insert((range, at as i16 + 1), first.plus(at));
        }
        range
    }

    /// Makes the child node compute its values into the value slots that the ModifyTable node reads.
    fn project_source_into_slots(
        &mut self,
        node: &mut ModifyTable,
        target: &ModifyTarget,
        level: &Level,
    ) -> PgResult<()> {
        let child = node.child;
        if node.operation == CommandType::Insert {
            let mut outputs: Vec<(Expr, Slot)> = level
                .targets
                .iter()
                .filter(|entry| entry.target_attno > 0)
                .map(|entry| (entry.expr.clone(), target.new_row_slot.plus(entry.target_attno as usize - 1)))
                .collect();
            // A literal that the plan cache has made a parameter must still fail before a sequence is advanced.
            outputs.sort_by_key(|(expr, _)| properties::is_volatile(expr) || !properties::is_immutable(expr));
            return self.add_output_projection(child, outputs);
        }
        let view_row = level
            .targets
            .iter()
            .rfind(|entry| entry.junk && target.write_info.relation.kind == RelKind::View);
        node.ctid =
            Some(if view_row.is_some() { self.new_slot() } else { self.column_slot(target.range, -1) });
        // DELETE returns the row as it was.
        node.old_row = Some(RowSlots(if node.operation == CommandType::Delete {
            target.new_row_slot
        } else {
            self.new_slots(target.desc.len())
        }));
        let mut outputs = Vec::new();
        for entry in level.targets.iter().filter(|entry| entry.target_attno > 0) {
            let slot = self.new_slot();
            node.assigned_columns.push((entry.target_attno, slot));
            outputs.push((entry.expr.clone(), slot));
        }
        if let Some(row) = view_row {
            // A view's row has no ctid and is never rechecked, so the whole row is passed instead.
            outputs.extend(node.ctid.map(|slot| (row.expr.clone(), slot)));
            return self.add_output_projection(child, outputs);
        }
        self.add_output_projection(child, outputs)?;
        self.set_last_projection_metadata(
            child,
            ProjectionKind::Row,
            merge_source_columns(level, target.range),
        );
        node.recheck = self.add_row_marks(level, child);
        Ok(())
    }

    /// Compiles generated columns, CHECK constraints and index expressions over the new row.
    pub(crate) fn compile_row_checks(
        &mut self,
        node: &mut ModifyTable,
        target: &ModifyTarget,
    ) -> PgResult<()> {
        let rules = target.write_info.clone();
        node.copy_where_condition = self.compile_copy_condition(target.new_row_rt_index)?;
        node.partition_check = self.compile_partition_check(target)?;
        for (attno, expr) in &rules.generated_columns {
            let column = &target.desc.attrs[*attno as usize - 1];
            if column.is_virtual() && column.not_null {
                let value = self.map_to_new_row(expr, target)?;
                node.not_null_virtual_columns.push((*attno, self.compile(&value)?));
            }
            let inputs = redoubt_analyze::expr_references(expr).columns;
            let expr = match column.is_virtual() {
                // A virtual column is stored as NULL, even if a trigger assigned it a value.
                true => Expr::Const { value: Datum::Null, ty: expr.ty() },
                false => self.map_to_new_row(expr, target)?,
            };
            let slot = target.new_row_slot.plus(*attno as usize - 1);
            let program = self.compile_into(&expr, slot)?;
            node.generated_columns.push(GeneratedColumn { attno: *attno, inputs, program });
        }
        if let Some(types) = rules.old_and_new_field_type {
            let [old, new] = types.map(|oid| self.ctx.env.type_name(oid, -1));
            let message = format!("ROW() column has type {} instead of type {}", old?, new?);
            return Err(PgError::new(code::DATATYPE_MISMATCH, message));
        }
        for (name, expr) in &rules.check_constraints {
            let expr = self.map_to_new_row(expr, target)?;
            node.check_constraints.push((name.clone(), self.compile(&expr)?));
        }
        for index in rules.indexes.iter().filter(|index| index.is_live) {
            mark_index_columns(index, &mut node.is_column_indexed, &mut node.may_be_fk_target_by_column);
        }
        for index in rules.indexes.iter().filter(|index| index.ready) {
            let mut program = Program::default();
            let mut columns = Vec::with_capacity(index.columns.len());
            for column in &index.columns {
                columns.push(match &column.expr {
                    None => target.new_row_slot.plus(column.attno as usize - 1),
                    Some(expr) => {
                        let expr = self.rebind_to_row(expr, target.new_row_rt_index)?;
                        let value = self.compile(&expr)?;
                        program.append(value.program);
                        value.slot
                    }
                });
            }
            let predicate = match &index.predicate {
                None => None,
                Some(expr) => {
                    let expr = self.rebind_to_row(expr, target.new_row_rt_index)?;
                    Some(self.compile(&expr)?)
                }
            };
            node.indexes.push(IndexMaintenance {
                index: index.clone(),
                expression_program: program,
                column_slots: columns,
                predicate,
            });
        }
        Ok(())
    }

    /// Compiles the partition constraint over the new row.
    pub(crate) fn compile_partition_check(
        &mut self,
        target: &ModifyTarget,
    ) -> PgResult<Option<CompiledValue>> {
        let condition = match target.write_info.partition_constraint.as_slice() {
            [] => return Ok(None),
            [only] => only.clone(),
            several => Expr::And(several.to_vec()),
        };
        let condition = self.rebind_to_row(&condition, target.new_row_rt_index)?;
        self.compile(&condition).map(Some)
    }

    /// Compiles the WHERE condition of COPY FROM over the new row.
    fn compile_copy_condition(&mut self, new_range: usize) -> PgResult<Option<CompiledValue>> {
        let Some(condition) = self.copy_where_condition.take() else { return Ok(None) };
        let condition = self.rebind_to_row(&condition, new_range)?;
        self.compile(&condition).map(Some)
    }

    /// Rewrites an expression over a table's row to refer to the row that the statement writes. Unlike
    /// [`Builder::rebind_to_row`], it supports expressions that read `tableoid`.
    fn map_to_new_row(&mut self, expr: &Expr, target: &ModifyTarget) -> PgResult<Expr> {
        let mut expr = expr.clone();
        crate::planner::inspect::replace_vars(&mut expr, &mut |var| {
            let ty = ColumnType { type_oid: var.type_oid, typmod: var.typmod, collation: var.collation };
            (var.rt == 0 && var.attno == TABLEOID)
                .then(|| Expr::Const { value: Datum::Oid(target.relid), ty })
        });
        self.rebind_to_row(&expr, target.new_row_rt_index)
    }

    /// Rewrites an expression that refers to its table as range-table entry 0 so that it refers to entry `range`
    /// instead, inlines built-in SQL functions, and folds constants.
    pub(crate) fn rebind_to_row(&mut self, expr: &Expr, range: usize) -> PgResult<Expr> {
        let mut expr = expr.clone();
        crate::planner::prep::expand::expand_sql_calls_over_row(&mut expr, self.ctx)?;
        self.redirect_range_references(&mut expr, 0, range);
        self.fold(&mut expr)?;
        Ok(expr)
    }

    /// Redirects the references from one range-table entry to another. A whole-row reference becomes a row constructor.
    pub(crate) fn redirect_range_references(&mut self, expr: &mut Expr, from: usize, to: usize) {
        let columns = self.ranges[to].column_types.clone();
        crate::planner::inspect::replace_vars(expr, &mut |var| {
            if var.rt != from {
                return None;
            }
            if var.attno != 0 {
                return Some(Expr::Var(Var { rt: to, ..*var }));
            }
            let fields = columns
                .iter()
                .enumerate()
                .map(|(at, ty)| crate::builder::column_var(to, at as i16 + 1, *ty))
                .collect();
            let ty = ColumnType { type_oid: var.type_oid, typmod: var.typmod, collation: 0 };
            Some(Expr::Row { fields, ty, names: Vec::new() })
        });
    }

    /// Returns the system columns of range-table entry `range` that compiled expressions read. Each is given as its
    /// attribute number and the slot (plan variable) that holds it.
    fn system_columns(&self, range: usize) -> Vec<(i16, Slot)> {
        let mut found: Vec<(i16, Slot)> = self
            .column_slots
            .iter()
            .filter(|((of, attno), _)| {
                *of == range && AttributeKind::from_attno(*attno) == AttributeKind::System
            })
            .map(|((_, attno), slot)| (*attno, *slot))
            .collect();
        found.sort_unstable();
        found
    }

    /// Compiles RETURNING and creates the ModifyTable node.
    fn create_modify_table_with_returning(
        &mut self,
        mut node: ModifyTable,
        returning: Vec<TargetEntry>,
        returned: &[(usize, ReturningRelation)],
        target: &ModifyTarget,
        estimate: Estimate,
    ) -> PgResult<TopPlan> {
        let visible: Vec<TargetEntry> = returning.into_iter().filter(|entry| !entry.junk).collect();
        let first_column_slot = self.new_slots(visible.len());
        let mut columns = Vec::with_capacity(visible.len());
        let (mark, mut output) = (self.compiled_subplan_count(), Vec::with_capacity(visible.len()));
        let mut program = Program::default();
        for (at, entry) in visible.into_iter().enumerate() {
            let ty = entry.expr.ty();
            let mut expr = entry.expr;
            self.redirect_range_references(&mut expr, target.range, target.new_row_rt_index);
            self.expand_old_and_new_rows(&mut expr, returned);
            let step = self.compile_into(&expr, first_column_slot.plus(at))?;
            program.append(step);
            columns.push(OutputColumn { name: entry.name, ty, source_column: entry.origin });
            output.push((expr, first_column_slot.plus(at)));
        }
        self.replace_sublinks_with_subplans(output.iter_mut().map(|(expr, _)| expr), mark);
        node.returning_slots = self.returning_slots(returned, target);
        node.returning_system_columns = self.system_columns(target.new_row_rt_index);
        for table in node.target_tree.iter_mut().flat_map(|tree| &mut tree.tables) {
            table.modify_node.returning_system_columns = node.returning_system_columns.clone();
            table.modify_node.returning_slots =
                node.returning_slots.for_child_table(&target.desc, &table.modify_node.write_info.desc);
        }
        for leaf in node.routing.iter_mut().flat_map(|routing| &mut routing.leaves) {
            leaf.node.returning_system_columns = node.returning_system_columns.clone();
            leaf.node.returning_slots =
                node.returning_slots.for_child_table(&target.desc, &leaf.node.write_info.desc);
        }
        let id = self.add_node(NodeKind::ModifyTable(Box::new(node)));
        let slot = self.node_mut(id);
        slot.projection_program = program;
        slot.projections.extend((!output.is_empty()).then(|| Projection::new(ProjectionKind::Row, output)));
        slot.estimate = Estimate { rows: if columns.is_empty() { 0.0 } else { estimate.rows }, ..estimate };
        Ok(TopPlan { root: id, columns, first_column_slot })
    }

    /// Plans a data-modifying WITH query.
    pub(crate) fn plan_modifying_cte(&mut self, number: usize, name: Arc<str>, query: Query) -> PgResult<()> {
        let command = query.command;
        let top = self.plan_modify(query, false)?;
        let columns = (0..top.columns.len()).map(|at| top.first_column_slot.plus(at)).collect();
        let estimate = self.nodes[top.root.index()].estimate;
        let state = &mut self.ctes[number];
        (state.rows, state.width, state.total_cost) = (estimate.rows, estimate.width, estimate.total_cost);
        state.plan = Some(CtePlan { name, root: top.root, columns, command, external_slots: SlotSet::new() });
        Ok(())
    }

    pub(crate) fn create_lock_rows(&mut self, level: &Level, child: NodeId) -> PgResult<NodeId> {
        let mut locks = Vec::with_capacity(level.row_marks.len());
        for mark in &level.row_marks {
            let RangeKind::Relation { relid, .. } = self.ranges[mark.rt].kind else { continue };
            locks.push(RowLock {
                rt_index: mark.rt,
                relid,
                ctid: self.column_slot(mark.rt, -1),
                strength: mark.strength,
                wait: mark.wait,
                child_tables: self.child_tables_of_from_item(mark.rt),
            });
        }
        let recheck = self.add_row_marks(level, child);
        Ok(self.add_node(NodeKind::LockRows(LockRows { child, locks, recheck })))
    }
}

/// Returns the columns that MERGE's clauses read from other relations than the target, for
/// [`Projection::hidden_targets`].
fn merge_source_columns(level: &Level, target: usize) -> Vec<(usize, Expr)> {
    let mut columns = Vec::new();
    for step in &level.merge_clauses {
        for expr in step.condition.iter().chain(step.assigned.iter().map(|entry| &entry.expr)) {
            crate::planner::inspect::for_each_var(expr, &mut |var| {
                columns.extend((var.rt != target).then_some((usize::MAX, Expr::Var(*var))));
            });
        }
    }
    columns
}

/// Marks the columns that an index depends on.
fn mark_index_columns(index: &IndexInfo, indexed: &mut [bool], referable: &mut [bool]) {
    let mut note = |expr: &Expr| {
        crate::planner::inspect::for_each_var(expr, &mut |var| match var.attno {
            0 => indexed.fill(true),
            attno if attno > 0 => indexed[attno as usize - 1] = true,
            _ => {}
        });
    };
    index.columns.iter().filter_map(|column| column.expr.as_ref()).for_each(&mut note);
    index.predicate.iter().for_each(&mut note);
    let plain = index.predicate.is_none() && index.columns.iter().all(|column| column.attno > 0);
    for (at, column) in index.columns.iter().enumerate().filter(|(_, column)| column.attno > 0) {
        let attribute = column.attno as usize - 1;
        indexed[attribute] = true;
        referable[attribute] |= (index.unique || index.period_column_and_table_names.is_some())
            && plain
            && at < index.key_column_count;
    }
}
