//! Turns an analyzed query into a plan.
//!
//! Query levels are planned one at a time, bottom up, in PostgreSQL's order (src/backend/optimizer/README). The query
//! is renumbered and simplified, conditions are distributed, and scan and join paths are costed. Grouping, windows,
//! DISTINCT, ORDER BY and LIMIT are added on top. The cheapest path is then converted to nodes, and a final pass
//! computes the live slots of each node.

pub(crate) mod collation;
pub(crate) mod conditions;
pub(crate) mod estimate;
#[cfg(test)]
mod fixture;
pub(crate) mod inspect;
pub(crate) mod level;
pub(crate) mod path;
pub(crate) mod plan;
pub(crate) mod prep;
pub(crate) mod relset;

use crate::builder::Builder;
use crate::metadata::{PlannerContext, Rewrite, RowUse};
use crate::node::{NodeKind, OutputColumn, Plan};
use crate::projection::{ProjectionKind, junk_targets};
use level::{LevelPlanner, PlannedLevel};
use redoubt_analyze::properties::may_see_statement_changes;
use redoubt_analyze::query::*;
use redoubt_error::{PgError, PgResult};

/// Plans one SELECT, INSERT, UPDATE or DELETE.
///
/// # Errors
/// Fails if evaluating a constant expression or reading the catalog fails, and with `0A000` for an unsupported feature.
pub fn plan(mut query: Query, ctx: &PlannerContext<'_>) -> PgResult<Plan> {
    if let Some(rewritten) = query.rule_queries.take() {
        let RuleQueries {
            command,
            additional_queries: other_queries,
            main_query_index,
            command_tag_index,
            rule_kind,
        } = *rewritten;
        let others =
            other_queries.into_iter().map(|other| Ok(plan(other, ctx)?.into())).collect::<PgResult<_>>()?;
        let rule_products = Some(Box::new(RuleQueries {
            command,
            additional_queries: others,
            main_query_index,
            command_tag_index,
            rule_kind,
        }));
        return Ok(Plan {
            command,
            read_only: false,
            rule_generated_plans: rule_products,
            ..plan(query, ctx)?
        });
    }
    prep::expand::expand_sql_calls(&mut query, ctx)?;
    prep::virtual_columns::expand_virtual_columns(&mut query, ctx)?;
    let row_use = prep::row_use::statement_row_use(&mut query, ctx);
    prep::row_lists::convert_row_lists_to_subqueries(&mut query, ctx, row_use)?;
    if !prep::constant_relations::has_single_row_values_list(&mut query)
        && !prep::fold::rows::has_constant_row(&query)
    {
        return plan_statement(query, ctx, row_use);
    }
    // Once VALUES or row fields are substituted, constant folding may fail on an expression that no row reaches.
    // Existing SQL relies on such an expression not being evaluated, so retry without these rewrites.
    redoubt_error::propagate_transient_error(plan_statement(query.clone(), ctx, row_use))?.or_else(|_| {
        let mut settings = ctx.settings.clone();
        settings.rewrites = settings.rewrites.without(Rewrite::ValuesPullup).without(Rewrite::RowFolding);
        plan_statement(query, &PlannerContext { settings: &settings, ..*ctx }, row_use)
    })
}

fn plan_statement(mut query: Query, ctx: &PlannerContext<'_>, row_use: RowUse) -> PgResult<Plan> {
    let mut builder = Builder::new(ctx);
    builder.row_use = row_use;
    builder.flatten_statement(&mut query)?;
    let command = query.command;
    let planned = match command {
        CommandType::Select => builder.plan_top_select(query)?,
        _ => builder.plan_modify(query, true)?,
    };
    builder.plan_unread_modifying_ctes()?;
    builder.finish_plan(command, planned)
}

/// Plans COPY FROM as an INSERT of one row of parameters, which is executed for many rows. `condition` is its WHERE
/// clause, which refers to the table as range-table entry 0.
///
/// # Errors
/// The same as [`plan()`].
pub fn plan_copy_from(mut query: Query, condition: Option<Expr>, ctx: &PlannerContext<'_>) -> PgResult<Plan> {
    let mut builder = Builder::new(ctx);
    let condition_reads = condition.as_ref().is_some_and(may_see_statement_changes);
    builder.copy_where_condition = condition;
    builder.flatten_statement(&mut query)?;
    let planned = builder.plan_modify(query, true)?;
    let input = children(&builder.nodes[planned.root.index()].kind)[0];
    let defaults_read = builder.nodes[input.index()].last_projection_exprs().any(may_see_statement_changes);
    if let NodeKind::ModifyTable(node) = &mut builder.node_mut(planned.root).kind {
        node.may_read_copied_rows = condition_reads || defaults_read;
    }
    builder.finish_plan(CommandType::Insert, planned)
}

/// A planned statement: its top node, its visible columns and their first slot.
pub(crate) struct TopPlan {
    pub root: crate::node::NodeId,
    pub columns: Vec<OutputColumn>,
    pub first_column_slot: crate::slot::Slot,
}

impl<'a> Builder<'a> {
    /// Builds the candidate paths of a query level. The caller picks one of them and converts it to a plan.
    pub(crate) fn plan_level(&mut self, query: Query, tuple_fraction: f64) -> PgResult<PlannedLevel> {
        self.plan_level_with_request(
            query,
            &path::demand::RequestedRowsAndOrder { tuple_fraction, ..Default::default() },
        )
    }

    fn plan_level_with_request(
        &mut self,
        query: Query,
        demand: &path::demand::RequestedRowsAndOrder,
    ) -> PgResult<PlannedLevel> {
        self.ctx.env.check_interrupts()?;
        let mut planner = LevelPlanner::new(self, query, demand.tuple_fraction);
        planner.requested_output = demand.restricted_for_query(&mut planner.query);
        if planner.query.set_operation.is_some() {
            planner.plan_set_operation()
        } else {
            planner.plan_select()
        }
    }

    /// Plans a SELECT whose visible columns go to consecutive slots.
    fn plan_top_select(&mut self, query: Query) -> PgResult<TopPlan> {
        let visible: Vec<usize> =
            query.target_list.iter().enumerate().filter(|(_, entry)| !entry.junk).map(|(at, _)| at).collect();
        let columns: Vec<OutputColumn> = visible
            .iter()
            .map(|&at| {
                let entry = &query.target_list[at];
                OutputColumn { name: entry.name.clone(), ty: entry.expr.ty(), source_column: entry.origin }
            })
            .collect();
        let first_column_slot = self.new_slots(columns.len());
        // The scan of a plain column writes directly into the result row. This does not apply to a grouping, which has
        // its own output slots.
        for (index, &at) in visible.iter().enumerate().filter(|_| query.group_by.is_empty()) {
            if let Expr::Var(var) = &query.target_list[at].expr {
                self.column_slots.entry((var.rt, var.attno)).or_insert(first_column_slot.plus(index));
            }
        }
        let fraction = self.ctx.tuple_fraction;
        let planned = self.plan_level(query, fraction)?;
        let path = path::cheapest_fractional(&planned.paths, fraction)
            .cloned()
            .ok_or_else(|| PgError::internal("failed to find a path for the query"))?;
        let root = self.create_plan(&planned.level, &path)?;
        let outputs: Vec<(Expr, crate::slot::Slot)> = visible
            .iter()
            .enumerate()
            .map(|(index, &at)| (planned.level.targets[at].expr.clone(), first_column_slot.plus(index)))
            .collect();
        self.add_output_projection(root, outputs)?;
        self.set_last_projection_metadata(root, ProjectionKind::Row, junk_targets(&planned.level.targets));
        Ok(TopPlan { root, columns, first_column_slot })
    }

    fn finish_plan(mut self, command: CommandType, top: TopPlan) -> PgResult<Plan> {
        self.fill_scan_columns();
        self.order_remote_reads_before_changes();
        if self.subplans.iter().any(|subplan| subplan.is_result_cacheable) {
            // A volatile call between two runs may change a setting that the subquery reads.
            for site in &self.call_sites {
                if self.ctx.catalog.proc(site.proc_oid)?.is_some_and(|proc| proc.properties.is_volatile()) {
                    self.subplans.iter_mut().for_each(|subplan| subplan.is_result_cacheable = false);
                    break;
                }
            }
        }
        let ctes = std::mem::take(&mut self.ctes).into_iter().map(|state| state.plan).collect::<Vec<_>>();
        let fixed = self.read_only_slots;
        let mut plan = Plan {
            command,
            nodes: self.nodes,
            root: top.root,
            initial_frame_values: self.initial_frame,
            param_slots: self.param_slots,
            call_sites: self.call_sites,
            subplans: self.subplans,
            ctes,
            ranges: self.ranges,
            column_slots: self.column_slots,
            columns: top.columns,
            first_column_slot: top.first_column_slot,
            array_cache_count: self.array_cache_count,
            has_derived_joins: self.has_derived_joins,
            permissions: self.permissions,
            read_only: !self.writes_or_locks_rows,
            planning_period: None.into(),
            prunable_partition_count: self.prunable_partition_count.get(),
            is_parameter_sensitive: self.is_parameter_sensitive,
            has_nonempty_table: self.has_nonempty_table.get(),
            may_check_domain_constraints: self.checks_domains,
            has_policies: false,
            tables_read_by_functions: Vec::new(),
            row_type_source_relations: Vec::new(),
            settings: self.ctx.settings.clone(),
            base_types: Default::default(),
            rule_generated_plans: None,
        };
        plan::liveness::annotate_liveness(&mut plan, &fixed, self.ctx.settings.verifies_plans)?;
        Ok(plan)
    }
}

pub use crate::node::children;
pub use conditions::constraint_proof::is_predicate_implied;
pub use inspect::is_null_on_null_input;
pub(crate) use inspect::replace_case_test;
pub(crate) use path::inheritance::map_columns_by_name;
pub use path::order::DISABLE_COST;
pub use path::skip_scan::prefers_skip_scan_for_array;
