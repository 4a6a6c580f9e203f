//! ORDER BY, LIMIT and OFFSET on a remote server.

use super::RemotePath;
use super::deparse::{NotShippable, ShippingResult, none_if_not_shippable, shippable_if};
use super::sql::ParameterizedSql;
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::level::LevelPlanner;
use crate::planner::path::upper::wrap_path;
use crate::planner::path::{Path, PathKey, PathKind};
use crate::range::RangeKind;
use redoubt_analyze::properties::is_volatile;
use redoubt_analyze::query::Expr;
use redoubt_error::PgResult;
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Returns a copy of the path with ORDER BY added to its remote query, if it has a remote query and all sort keys
    /// can be sent to the server.
    pub(crate) fn remote_sort_path(&self, path: &Rc<Path>, order: &[PathKey]) -> PgResult<Option<Rc<Path>>> {
        none_if_not_shippable(self.extend_remote_query(path, &|scan, remote| {
            let mut classes = order
                .iter()
                .map(|key| &self.equivalence_classes[self.canonical_class(key.equivalence_class)]);
            shippable_if(!order.is_empty() && remote.order.is_empty())?;
            shippable_if(classes.all(|class| {
                !class.is_volatile && class.member_computable_from_rels(&path.relids).is_some()
            }))?;
            let deparser = remote.deparser(self.builder, &self.local_rt_indexes).in_conditional_context();
            let mut sorted = remote.clone();
            for key in self.sort_items(order, &path.relids)? {
                // An expression could fail for a row that a local condition or join is going to remove.
                let has_final_rows =
                    remote.allows_further_pushdown() && self.from_rels.len() == remote.table_relids.len();
                let is_column =
                    matches!(strip_relabel(&key.expr), Expr::Var(var) if scan.relids.contains(var.rt));
                shippable_if(has_final_rows || is_column)?;
                sorted.order.push(deparser.deparse_sort_key(
                    &key.expr,
                    key.operator,
                    key.descending,
                    key.nulls_first,
                )?);
            }
            // This is less than any local sort costs, because the remote server may have an index.
            let total = scan.total_cost + scan.rows * self.builder.ctx.settings.cpu_operator_cost;
            Ok(wrap_path(scan, scan.startup_cost, total, scan.rows, order.to_vec(), |_| {
                PathKind::Remote(Box::new(sorted))
            }))
        }))
    }

    /// Moves a Limit into the remote query below it. Returns the path unchanged if that is not possible.
    pub(crate) fn push_limit_to_remote(&self, limit: Rc<Path>) -> PgResult<Rc<Path>> {
        let PathKind::Limit { input, offset, count, with_ties: false, .. } = &limit.kind else {
            return Ok(limit);
        };
        let moved = self.extend_remote_query(input, &|scan, remote| {
            shippable_if(remote.allows_further_pushdown())?;
            let mut limited = remote.clone();
            for (word, expr) in [("LIMIT ", count), ("OFFSET ", offset)] {
                let Some(expr) = expr else { continue };
                limited.limit_clauses.push(
                    ParameterizedSql::new(word)
                        .append(&remote.deparser(self.builder, &self.local_rt_indexes).deparse_expr(expr)?),
                );
            }
            let kind = |_| PathKind::Remote(Box::new(limited));
            Ok(wrap_path(scan, limit.startup_cost, limit.total_cost, limit.rows, scan.order.clone(), kind))
        });
        Ok(none_if_not_shippable(moved)?.unwrap_or(limit))
    }

    /// Applies `extend` to the remote query of a path. The remote query may be below locally executed path nodes,
    /// provided that they remove no rows.
    fn extend_remote_query(
        &self,
        path: &Rc<Path>,
        extend: &impl Fn(&Rc<Path>, &RemotePath) -> ShippingResult<Rc<Path>>,
    ) -> ShippingResult<Rc<Path>> {
        match &path.kind {
            PathKind::Remote(remote) => extend(path, remote),
            PathKind::Compute { input, rt_index } => {
                let sub = self.extend_remote_query(input, extend)?;
                let kind = &self.builder.ranges[*rt_index].kind;
                shippable_if(matches!(kind, RangeKind::Computed(values) if !values.iter().any(is_volatile)))?;
                Ok(self.add_projection(vec![sub], *rt_index)?.remove(0))
            }
            // The remote query takes the locks, so this node skips no row.
            PathKind::LockRows { input: sub } => {
                let sub = self.extend_remote_query(sub, extend)?;
                Ok(wrap_path(&sub, sub.startup_cost, sub.total_cost, sub.rows, Vec::new(), |sub| {
                    PathKind::LockRows { input: sub }
                }))
            }
            _ => Err(NotShippable::MustEvaluateLocally),
        }
    }
}
