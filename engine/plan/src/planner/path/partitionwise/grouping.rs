//! Partitionwise grouping. The input is divided into parts, each of which covers some partitions. When GROUP BY
//! includes a partition key, each group lies within one part.

use super::*;
use crate::planner::estimate::cost::clamp_rows;
use crate::planner::path::partitionwise::matches_key_equality;
use crate::planner::path::{AggregateSpec, PathKey};
use redoubt_analyze::properties;
use redoubt_analyze::query::SortGroup;
use redoubt_analyze::visit;

impl LevelPlanner<'_, '_> {
    /// Returns the paths of each part (group of partitions) of the joined rows, or an empty list if the parts cannot be
    /// grouped separately.
    pub(crate) fn partitionwise_grouping_inputs(
        &self,
        group_by: &[SortGroup],
        exprs: &[Expr],
    ) -> PgResult<Vec<Vec<Rc<Path>>>> {
        let Some(joined) = self.partitioned_rels.get(&self.from_rels) else { return Ok(Vec::new()) };
        let has_one_place = |expr: &Expr| {
            properties::is_volatile(expr)
                || visit::any_node(expr, &mut |node, _| matches!(node, Expr::SubLink(_)))
        };
        if !self.builder.ctx.settings.enable_partitionwise_aggregate
            || self.query.grouping_sets.is_some()
            || self.query.has_target_srfs
            || exprs.iter().any(has_one_place)
        {
            return Ok(Vec::new());
        }
        // An outer join puts NULL keys into every part.
        for key in joined.keys.iter().filter(|key| !self.nullable_rels.contains(key.rt_index)) {
            let mut grouped = vec![false; key.key_exprs.len()];
            for (group, expr) in group_by.iter().zip(exprs) {
                for (column, own) in key.key_exprs.iter().enumerate() {
                    grouped[column] |= own == strip_relabel(expr)
                        && matches_key_equality(
                            self.builder,
                            key,
                            column,
                            group.eq_operator,
                            expr.ty().collation,
                        )?;
                }
            }
            if !grouped.contains(&false) {
                return Ok(joined.parts.iter().map(|part| part.rel.paths.clone()).collect());
            }
        }
        Ok(Vec::new())
    }

    /// Adds to `paths` the partitionwise groupings, which group each part of the input (a set of partitions)
    /// separately.
    pub(crate) fn add_partitionwise_grouping(
        &mut self,
        parts: Vec<Vec<Rc<Path>>>,
        spec: &AggregateSpec,
        order: Option<&[PathKey]>,
        paths: &mut Vec<Rc<Path>>,
    ) -> PgResult<()> {
        if parts.is_empty() {
            return Ok(());
        }
        let rows_of = |paths: &[Rc<Path>]| path::cheapest_total(paths).map_or(1.0, |path| path.rows);
        let all_rows: f64 = parts.iter().map(|part| rows_of(part)).sum();
        let mut grouped = Vec::with_capacity(parts.len());
        for part in parts {
            let estimated_groups = clamp_rows(spec.estimated_groups * rows_of(&part) / all_rows);
            grouped.push(self.group_paths(
                part,
                &Rc::new(AggregateSpec { estimated_groups, ..spec.clone() }),
                order,
            )?);
        }
        let grouped = Vec::from_iter(grouped.iter().map(Vec::as_slice));
        for path in self.append_paths_over_parts(&grouped, rows_of(paths)) {
            self.add_path(paths, path);
        }
        Ok(())
    }
}
