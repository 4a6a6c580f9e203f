//! Paths that a remote server computes for `postgres_fdw`, or a clone for FOR SYSTEM_TIME AS OF.
//!
//! A remote path holds its query as SQL clauses. A scan starts the query, and a join, a grouping, a sort and a limit
//! each extend it.

pub(crate) mod deparse;
mod estimate;
mod grouping;
mod join;
mod order;
mod past;
pub(crate) mod sql;

use crate::builder::Builder;
use crate::foreign::{ForeignSource, RemoteTable};
use crate::planner::conditions::clause::Clause;
use crate::planner::estimate::cost::clamp_rows;
use crate::planner::inspect::references_any_range;
use crate::planner::level::LevelPlanner;
use crate::planner::path::remote::estimate::remote_estimate;
use crate::planner::path::{Path, PathKind};
use crate::planner::relset::RelSet;
use crate::range::RangeKind;
use deparse::{Deparser, none_if_not_shippable};
use estimate::RemoteEstimate;
use redoubt_analyze::properties::node_can_fail;
use redoubt_analyze::query::{CommandType, Expr, Perms};
use redoubt_analyze::visit;
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use sql::ParameterizedSql;
use std::rc::Rc;

/// A query for a remote server, and the conditions that remain to be tested on its rows.
#[derive(Clone, Debug)]
pub(crate) struct RemotePath {
    pub source: ForeignSource,
    pub table_relids: RelSet,
    /// The first table, whose options apply to the whole query.
    pub first_table: Rc<RemoteTable>,
    /// The role whose user mapping is used; 0 is the current user.
    pub user_mapping_role: Oid,
    /// Whether the query may be sent again for each outer row. False if the statement modifies a foreign table, because
    /// the repeated query would see the changes.
    pub may_rerun_per_outer_row: bool,
    /// The select list of a grouping. Other queries get their select list once the whole plan is known.
    pub targets: Vec<ParameterizedSql>,
    pub from_clause: ParameterizedSql,
    pub conditions: Vec<ParameterizedSql>,
    /// The number of leading `targets` that are grouping keys.
    pub group_key_count: usize,
    pub having: Vec<ParameterizedSql>,
    pub order: Vec<ParameterizedSql>,
    /// The LIMIT and OFFSET clauses, including their keywords.
    pub limit_clauses: Vec<ParameterizedSql>,
    /// The clauses of a table's scan that the remote server tests.
    pub pushed_clauses: Vec<Rc<Clause>>,
    pub filter: Vec<Rc<Clause>>,
    pub local_having: Vec<Expr>,
    remote_estimate: RemoteEstimate,
}

impl RemotePath {
    /// Returns the SQL of the remote query without the leading SELECT keyword.
    pub(crate) fn sql(&self) -> ParameterizedSql {
        let keys = Vec::from_iter(
            (1..=self.group_key_count).map(|position| ParameterizedSql::new(position.to_string())),
        );
        ParameterizedSql::new("")
            .append_list("", &self.targets, ", ")
            .append_text(" FROM ")
            .append(&self.from_clause)
            .append_list(" WHERE ", &self.conditions, " AND ")
            .append_list(" GROUP BY ", &keys, ", ")
            .append_list(" HAVING ", &self.having, " AND ")
            .append_list(" ORDER BY ", &self.order, ", ")
            .append_list(" ", &self.limit_clauses, " ")
    }

    /// Whether a join, grouping, sort or limit may be added to the remote query. That requires the query to have no
    /// locally tested conditions and no row security conditions. The remote server has no security barrier, and might
    /// reorder conditions.
    pub(crate) fn allows_further_pushdown(&self) -> bool {
        self.filter.is_empty()
            && self.local_having.is_empty()
            && self.pushed_clauses.iter().all(|clause| clause.security_level.is_none())
    }

    pub(crate) fn deparser<'d>(&'d self, builder: &'d Builder<'d>, local_ranges: &'d RelSet) -> Deparser<'d> {
        let sends_outer_columns = self.may_rerun_per_outer_row;
        Deparser {
            builder,
            tables: &self.table_relids,
            local_ranges,
            may_send_outer_columns_as_values: sends_outer_columns,
            is_conditionally_evaluated: false,
            may_return_text_form: matches!(self.source, ForeignSource::Aggregate(..)),
            is_join_condition: false,
            depth: 0,
        }
    }
}

impl LevelPlanner<'_, '_> {
    /// Makes the paths of a table of `postgres_fdw` or of the past. Returns `None` for any other relation.
    pub(crate) fn remote_scan_paths(
        &mut self,
        range: usize,
        clauses: &[Rc<Clause>],
    ) -> PgResult<Option<Vec<Rc<Path>>>> {
        let table = match &self.builder.ranges[range].kind {
            RangeKind::Relation { relid, relkind: RelKind::ForeignTable, .. } => {
                self.builder.ctx.catalog.remote_table(*relid)?
            }
            RangeKind::Past(table) => Some(RemoteTable::from_past(table)),
            _ => None,
        };
        let Some(table) = table else { return Ok(None) };
        let is_parameterized = table.uses_remote_estimate && self.from_rels.contains(range);
        self.builder.remote_tables.insert(range, Rc::new(table));
        let whole = Rc::new(self.remote_scan_path(range, clauses, &RelSet::new())?);
        let base = self.base_rels.get_mut(&range).expect("registered");
        (base.rows, base.tuples) = (whole.rows, base.tuples.max(whole.rows));
        let mut paths = Vec::new();
        self.add_remote_path(&mut paths, whole)?;
        for outer in if is_parameterized { self.joinable_rel_sets(range) } else { Vec::new() } {
            let all = [clauses, &self.parameterized_clauses(range, &outer)?[..]].concat();
            self.add_path(&mut paths, self.remote_scan_path(range, &all, &outer)?);
        }
        Ok(Some(paths))
    }

    /// Makes the path of a foreign table's scan that tests `clauses`, and runs once for each row of the `outer`
    /// relations.
    pub(crate) fn remote_scan_path(
        &self,
        range: usize,
        clauses: &[Rc<Clause>],
        outer: &RelSet,
    ) -> PgResult<Path> {
        let mut remote = self.builder.unfiltered_remote_scan(range)?;
        // Only a remote estimate can show that the remote server has an index that makes a query per outer row cheap.
        let locals = match remote.first_table.uses_remote_estimate {
            true => self.local_rt_indexes.difference(outer),
            false => self.local_rt_indexes.clone(),
        };
        let may_go_first = self.may_precede_security_quals(range);
        let with_cost =
            clauses.iter().map(|clause| Ok((self.builder.expr_cost(&clause.expr)?.total, clause)));
        let mut by_cost = with_cost.collect::<PgResult<Vec<_>>>()?;
        by_cost.sort_by(|a, b| a.0.total_cmp(&b.0));
        for (_, clause) in by_cost {
            // A filter tests cheap conditions first, and a query may rely on one of them to keep another from failing.
            let is_guarded = !remote.filter.is_empty()
                && visit::any_node(&clause.expr, &mut |node, _| {
                    node_can_fail(node) && references_any_range(node, &remote.table_relids)
                });
            let deparser = remote.deparser(self.builder, &locals);
            let sql = none_if_not_shippable(deparser.deparse_expr(&clause.expr))?;
            match sql.or_else(|| deparser.deparse_past_equality(&clause.expr)) {
                Some(sql) if may_go_first(clause) && !is_guarded => {
                    remote.conditions.push(sql);
                    remote.pushed_clauses.push(clause.clone());
                }
                _ => remote.filter.push(clause.clone()),
            }
        }
        let base = &self.base_rels[&range];
        let settings = self.builder.ctx.settings;
        remote.remote_estimate = remote_estimate(self.builder, &remote)?.unwrap_or(RemoteEstimate {
            rows: clamp_rows(base.tuples * self.clauses_selectivity(&remote.pushed_clauses)?),
            startup_cost: 0.0,
            total_cost: base.pages * settings.seq_page_cost + base.tuples * settings.cpu_tuple_cost,
        });
        Ok(Path {
            required_outer: outer.union(&base.lateral_relids),
            ..self.remote_path(remote, base.width)?
        })
    }

    /// Adds a remote scan or join to the paths of its relation, and records it in `remote_rels` so that later joins,
    /// groupings and sorts can be added to its query.
    fn add_remote_path(&mut self, paths: &mut Vec<Rc<Path>>, path: Rc<Path>) -> PgResult<()> {
        self.remote_rels.insert(path.relids.clone(), path.clone());
        super::add_path(paths, path.clone(), self.tuple_fraction > 0.0);
        if let Some(sorted) = self.remote_sort_path(&path, &self.query_order)? {
            super::add_path(paths, sorted, self.tuple_fraction > 0.0);
        }
        Ok(())
    }

    /// Returns the remote query that has exactly the rows of a relation, if there is one.
    fn remote_query_for_rel(&self, relids: &RelSet) -> Option<(&Rc<Path>, &RemotePath)> {
        let path = self.remote_rels.get(relids)?;
        let PathKind::Remote(remote) = &path.kind else { return None };
        (remote.allows_further_pushdown() && path.required_outer.is_empty()).then_some((path, &**remote))
    }
}

impl Builder<'_> {
    /// The name of a table's column in a remote query.
    pub(crate) fn remote_column_name(&self, range: usize, index: usize) -> String {
        format!("r{}.{}", range + 1, self.remote_tables[&range].columns[index])
    }

    /// Returns the command that modifies the rows of a scanned table, if any.
    pub(crate) fn modifying_command(&self, range: usize) -> Option<CommandType> {
        let item = self.ranges[range].parent.unwrap_or(range);
        self.target_rt_indexes_and_commands
            .iter()
            .find(|(target, _)| *target == item)
            .map(|(_, command)| *command)
    }

    fn unfiltered_remote_scan(&self, range: usize) -> PgResult<RemotePath> {
        let first_table = self.remote_tables[&range].clone();
        let item = self.ranges[range].parent.unwrap_or(range);
        let permission = self.permissions.iter().find(|permission| permission.rt_index == item);
        Ok(RemotePath {
            source: ForeignSource::Table(range),
            table_relids: RelSet::single(range),
            from_clause: ParameterizedSql::new(format!("{} r{}", first_table.name, range + 1)),
            first_table,
            user_mapping_role: permission.map_or(0, |permission| permission.check_as_user),
            may_rerun_per_outer_row: !self.may_change_foreign_table()?,
            targets: Vec::new(),
            conditions: Vec::new(),
            group_key_count: 0,
            having: Vec::new(),
            order: Vec::new(),
            limit_clauses: Vec::new(),
            pushed_clauses: Vec::new(),
            filter: Vec::new(),
            local_having: Vec::new(),
            remote_estimate: RemoteEstimate::default(),
        })
    }

    fn may_change_foreign_table(&self) -> PgResult<bool> {
        for table in &self.permissions {
            if ![Perms::INSERT, Perms::UPDATE, Perms::DELETE].iter().any(|write| table.perms.contains(*write))
            {
                continue;
            }
            if table.relkind != RelKind::Table || self.ctx.catalog.inheritance_tree(table.relid)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
