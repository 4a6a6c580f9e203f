//! Joins of tables on one remote server.

use super::deparse::{Deparser, NotShippable, ShippingResult, none_if_not_shippable, shippable_if};
use super::estimate::remote_estimate;
use super::sql::ParameterizedSql;
use super::{RemoteEstimate, RemotePath};
use crate::foreign::ForeignSource;
use crate::join::JoinType;
use crate::planner::conditions::clause::Clause;
use crate::planner::estimate::cost::clamp_rows;
use crate::planner::level::LevelPlanner;
use crate::planner::relset::RelSet;
use redoubt_analyze::properties::node_can_fail;
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use std::rc::Rc;

/// The maximum number of columns that a remote query can return.
pub(super) const MAX_REMOTE_COLUMNS: usize = 1600;

impl LevelPlanner<'_, '_> {
    /// Adds the path that joins two relations remotely. One such path is enough, since the remote server chooses the
    /// join order.
    pub(crate) fn add_remote_join(
        &mut self,
        sides: [&RelSet; 2],
        join: JoinType,
        clauses: &[Rc<Clause>],
    ) -> PgResult<()> {
        if self.remote_rels.is_empty() {
            return Ok(());
        }
        let joined = sides[0].union(sides[1]);
        if self.remote_rels.contains_key(&joined) || !self.needs_only_ordinary_columns(&joined) {
            return Ok(());
        }
        let Some(remote) = none_if_not_shippable(self.remote_join(sides, join, clauses))? else {
            return Ok(());
        };
        let path = Rc::new(self.remote_path(remote, self.join_rels[&joined].width)?);
        let mut paths = self.join_rels[&joined].paths.clone();
        self.add_remote_path(&mut paths, path)?;
        self.join_rels.get_mut(&joined).expect("made before its paths").paths = paths;
        Ok(())
    }

    /// Whether the query needs only ordinary columns of these tables. Row marks, placeholders, system columns and whole
    /// rows each need a separate scan of their table.
    fn needs_only_ordinary_columns(&self, tables: &RelSet) -> bool {
        let columns = Vec::from_iter(tables.iter().flat_map(|range| self.builder.used_columns(range)));
        self.query.row_marks.is_empty()
            && self.from_rels.iter().all(|range| self.builder.modifying_command(range).is_none())
            && !tables.iter().any(|range| self.base_rels[&range].has_null_extension_marker)
            && columns.len() <= MAX_REMOTE_COLUMNS
            && columns.iter().all(|attno| *attno > 0)
    }

    fn remote_join(
        &self,
        sides: [&RelSet; 2],
        join: JoinType,
        clauses: &[Rc<Clause>],
    ) -> ShippingResult<RemotePath> {
        let [Some((_, left)), Some((_, right))] = sides.map(|side| self.remote_query_for_rel(side)) else {
            return Err(NotShippable::MustEvaluateLocally);
        };
        shippable_if(
            left.first_table.has_same_server(&right.first_table)
                && left.user_mapping_role == right.user_mapping_role,
        )?;
        // A side's own conditions may go into ON unless the join preserves that side's rows.
        let both = [&left.conditions[..], &right.conditions[..]].concat();
        let (words, mut on, conditions) = match join {
            JoinType::Inner => (" INNER JOIN ", both, Vec::new()),
            JoinType::Left => (" LEFT JOIN ", right.conditions.clone(), left.conditions.clone()),
            JoinType::Full if both.is_empty() => (" FULL JOIN ", Vec::new(), Vec::new()),
            _ => return Err(NotShippable::MustEvaluateLocally),
        };
        let mut remote = RemotePath {
            source: ForeignSource::Join(join, Box::new([left.source.clone(), right.source.clone()])),
            table_relids: left.table_relids.union(&right.table_relids),
            first_table: if right.first_table.uses_remote_estimate {
                &right.first_table
            } else {
                &left.first_table
            }
            .clone(),
            conditions,
            pushed_clauses: Vec::new(),
            ..left.clone()
        };
        let (mut has_key, mut may_fail) = (false, false);
        for clause in clauses {
            let is_inner = join == JoinType::Inner;
            let deparser =
                Deparser { is_join_condition: true, ..remote.deparser(self.builder, &self.local_rt_indexes) };
            let sent = none_if_not_shippable(deparser.deparse_expr(&clause.expr))?;
            may_fail |= sent.is_some() && visit::any_node(&clause.expr, &mut |node, _| node_can_fail(node));
            match sent {
                Some(sql) if is_inner || !clause.is_pushed_down => {
                    has_key |=
                        clause.equality.is_some() && clause.left_is_outer(sides[0], sides[1]).is_some();
                    on.push(sql);
                }
                Some(sql) => remote.conditions.push(sql),
                None if is_inner || clause.is_pushed_down => remote.filter.push(clause.clone()),
                None => return Err(NotShippable::MustEvaluateLocally),
            }
        }
        // A local condition may be needed to prevent a remote one from failing.
        shippable_if(!may_fail || remote.filter.is_empty())?;
        shippable_if(has_key || join != JoinType::Full)?;
        if on.is_empty() {
            on.push(ParameterizedSql::new("true"));
        }
        remote.from_clause = ParameterizedSql::new("(")
            .append(&left.from_clause)
            .append_text(words)
            .append(&right.from_clause)
            .append_list(" ON ", &on, " AND ")
            .append_text(")");
        // Foreign tables have no statistics, so an equality is assumed to follow a foreign key.
        let (left, right) = (left.remote_estimate, right.remote_estimate);
        let rows = if has_key { left.rows.max(right.rows) } else { clamp_rows(left.rows * right.rows) };
        remote.remote_estimate = remote_estimate(self.builder, &remote)?.unwrap_or(RemoteEstimate {
            rows,
            startup_cost: left.startup_cost + right.startup_cost,
            total_cost: left.total_cost
                + right.total_cost
                + rows * self.builder.ctx.settings.cpu_operator_cost,
        });
        Ok(remote)
    }
}
