//! Analysis of SELECT and VALUES (PostgreSQL's transformSelectStmt and transformValuesClause).

use crate::analyzer::{Analyzer, ParseExprKind, QueryLevel};
use crate::clauses::target::TargetList;
use crate::names::scope::make_var;
use crate::query::{CommandType, Expr, FromExpr, Position, Query, RteKind};
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree as ast;
use std::sync::Arc;

impl Analyzer<'_> {
    /// Analyzes a subquery that appears in an expression.
    pub(crate) fn transform_sublink_query(&mut self, query: &ast::Query) -> PgResult<Query> {
        self.in_new_level(|analyzer| {
            analyzer.current_level().scope.recursion_forbidden_by = Some("a subquery");
            analyzer.transform_query(query, true)
        })
    }

    /// Analyzes a query in a new level. `resolve_unknowns` turns output columns of unknown type into text; callers that
    /// cast the columns themselves pass false.
    pub(crate) fn analyze_subquery(&mut self, query: &ast::Query, resolve_unknowns: bool) -> PgResult<Query> {
        self.in_new_level(|analyzer| analyzer.transform_query(query, resolve_unknowns))
    }

    /// Runs `f` in a new innermost query level.
    pub(crate) fn in_new_level<T>(&mut self, f: impl FnOnce(&mut Self) -> PgResult<T>) -> PgResult<T> {
        self.depth.check_additional_levels(1)?;
        self.depth.current += 1;
        let from_use = std::mem::take(&mut self.next_level_use);
        self.levels.push(QueryLevel { from_use, ..QueryLevel::default() });
        let result = f(self);
        self.levels.pop();
        self.depth.current -= 1;
        result
    }

    /// Analyzes a query in the level that was just opened.
    pub(crate) fn transform_query(&mut self, query: &ast::Query, resolve_unknowns: bool) -> PgResult<Query> {
        if let Some(with) = &query.with {
            self.transform_with_clause(with)?;
        }
        self.transform_query_body(query, resolve_unknowns, false)
    }

    /// Analyzes a query whose WITH clause is already processed. If `lenient` is set, the locking clauses of a set
    /// operation are not checked yet.
    pub(crate) fn transform_query_body(
        &mut self,
        query: &ast::Query,
        resolve_unknowns: bool,
        lenient: bool,
    ) -> PgResult<Query> {
        match &query.body {
            ast::QueryBody::Select(select) => self.transform_select(query, select, resolve_unknowns),
            ast::QueryBody::Values { rows, pos } => self.transform_values(query, rows, *pos),
            ast::QueryBody::SetOp(operation) => self.transform_set_operation_query(query, operation, lenient),
        }
    }

    fn transform_select(
        &mut self,
        query: &ast::Query,
        select: &ast::Select,
        resolve_unknowns: bool,
    ) -> PgResult<Query> {
        if let Some(into) = &select.into {
            let message = "SELECT ... INTO is not allowed here";
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(into.name.pos())));
        }
        self.current_level().scope.window_specs = select.windows.clone();
        self.current_level().note_locking_clauses(&query.locking);
        let items = self.transform_from_clause(&select.from)?;
        let mut targets = self.transform_target_list(&select.targets, ParseExprKind::SelectTarget)?;
        self.mark_column_origins(&mut targets);
        let quals = self.transform_condition(select.where_clause.as_ref(), ParseExprKind::Where, "WHERE")?;
        let having = self.transform_condition(select.having.as_ref(), ParseExprKind::Having, "HAVING")?;
        // Analyze ORDER BY first, because grouping and DISTINCT reuse its operators.
        let mut sort = self.transform_sort_clause(&query.order_by, &mut targets, ParseExprKind::OrderBy)?;
        let (group_by, grouping_sets, written_groups) =
            self.transform_group_clause(select, &mut targets, &sort)?;
        let distinct = match &select.distinct {
            None => None,
            Some(ast::Distinct::All) => {
                self.match_sort_keys_to_window_calls(&mut sort, &mut targets)?;
                Some(self.transform_distinct_clause(&mut targets, &sort)?)
            }
            Some(ast::Distinct::On(exprs)) => {
                Some(self.transform_distinct_on_clause(exprs, &mut targets, &sort)?)
            }
        };
        let (limit_offset, limit_count) = self.transform_limit_and_offset(&query.limit)?;
        self.transform_window_clauses(&mut targets)?;
        if resolve_unknowns {
            self.resolve_unknown_targets(&mut targets)?;
        }
        let mut result = self.build_query_from_level(CommandType::Select, targets);
        result.jointree = FromExpr { items, quals };
        result.having = having;
        result.sort = sort;
        result.group_by = group_by;
        result.grouping_sets = grouping_sets;
        result.written_groups = written_groups;
        result.distinct = distinct;
        result.limit_offset = limit_offset;
        result.limit_count = limit_count;
        result.with_ties = query.limit.with_ties;
        self.merge_identical_windows(&mut result)?;
        for locking in &query.locking {
            self.transform_locking_clause(&mut result, locking)?;
        }
        self.check_grouping(&mut result)?;
        Ok(result)
    }

    /// Analyzes OFFSET and LIMIT.
    pub(crate) fn transform_limit_and_offset(
        &mut self,
        limit: &ast::Limit,
    ) -> PgResult<(Option<Expr>, Option<Expr>)> {
        let offset = self.transform_limit_clause(limit.offset.as_ref(), ParseExprKind::Offset, false)?;
        let count =
            self.transform_limit_clause(limit.count.as_ref(), ParseExprKind::Limit, limit.with_ties)?;
        Ok((offset, count))
    }

    /// Analyzes a standalone VALUES. Each column gets the common type of its values.
    fn transform_values(
        &mut self,
        query: &ast::Query,
        rows: &[Vec<ast::Expr>],
        position: usize,
    ) -> PgResult<Query> {
        let mut analyzed: Vec<Vec<(Expr, usize)>> = Vec::with_capacity(rows.len());
        for raw in rows {
            let row = self.transform_expression_list(raw, ParseExprKind::Values, false)?;
            if analyzed.first().is_some_and(|first| first.len() != row.len()) {
                let at = row.first().map_or(position, |(_, position)| *position);
                return Err(values_length_error(at));
            }
            analyzed.push(row);
        }
        let width = analyzed.first().map_or(0, Vec::len);
        let mut columns = Vec::with_capacity(width);
        let mut coerced: Vec<Vec<Expr>> = analyzed.iter().map(|_| Vec::with_capacity(width)).collect();
        for column in 0..width {
            let inputs: Vec<(&Expr, usize)> =
                analyzed.iter().map(|row| (&row[column].0, row[column].1)).collect();
            let common = self.select_common_type(&inputs, "VALUES")?;
            for (row, out) in analyzed.iter().zip(&mut coerced) {
                let (expr, position) = row[column].clone();
                out.push(self.coerce_to_common_type(expr, common, "VALUES", position)?);
            }
            let values: Vec<Expr> = coerced.iter().map(|row| row[column].clone()).collect();
            let mut ty = self.default_column_type(common)?.with_collation(self.common_collation(&values)?);
            ty.typmod = Self::common_typmod(&values, common);
            columns.push(ty);
        }
        let names = (1..=width).map(|n| format!("column{n}").into()).collect();
        let lateral = coerced.iter().flatten().any(references_current_level);
        let item = self.add_range_table_entry(
            RteKind::Values(coerced),
            &Arc::from("*VALUES*"),
            names,
            columns,
            None,
        )?;
        self.current_level().rtable[item.rt_index].lateral = lateral;
        let from = crate::clauses::from::AnalyzedFromItem::from_namespace_item(item);
        self.current_level().scope.items.extend(from.namespace);
        let mut targets = TargetList::default();
        for (name, value) in self.expand_item(0, 0, position) {
            targets.push(name, value, false, position);
        }
        let sort = self.transform_sort_clause(&query.order_by, &mut targets, ParseExprKind::OrderBy)?;
        let (limit_offset, limit_count) = self.transform_limit_and_offset(&query.limit)?;
        if let Some(locking) = query.locking.first() {
            let message = format!("{} cannot be applied to VALUES", locking.strength.as_str());
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        let mut result = self.build_query_from_level(CommandType::Select, targets);
        result.jointree = FromExpr { items: vec![from.item], quals: None };
        result.sort = sort;
        result.limit_offset = limit_offset;
        result.limit_count = limit_count;
        result.with_ties = query.limit.with_ties;
        self.check_grouping(&mut result)?;
        Ok(result)
    }

    /// Builds a query from the level's accumulated state: range table, CTEs, windows and flags.
    pub(crate) fn build_query_from_level(&mut self, command: CommandType, targets: TargetList) -> Query {
        let level = self.current_level();
        Query {
            command,
            rtable: std::mem::take(&mut level.rtable),
            jointree: FromExpr::default(),
            target_list: targets.entries,
            result_relation: None,
            on_conflict: None,
            returning: Vec::new(),
            merge: Vec::new(),
            group_by: Vec::new(),
            grouping_sets: None,
            written_groups: None,
            having: None,
            has_aggs: level.has_aggs,
            windows: std::mem::take(&mut level.windows),
            has_target_srfs: level.has_target_srfs,
            distinct: None,
            sort: Vec::new(),
            limit_offset: None,
            limit_count: None,
            with_ties: false,
            row_marks: Vec::new(),
            ctes: std::mem::take(&mut level.ctes),
            set_operation: None,
            constraint_deps: Vec::new(),
            overriding_system: None,
            rule_queries: None,
            hints: None,
            view_check_options: Vec::new(),
            policy_checks: Vec::new(),
        }
    }

    /// Builds a `Var` for each column of a range-table entry, in order.
    pub(crate) fn entry_vars(&mut self, rt: usize) -> Vec<Expr> {
        let entry = &self.current_level().rtable[rt];
        let columns = entry.columns.iter().enumerate();
        columns.map(|(i, ty)| Expr::Var(make_var(rt, (i + 1) as i16, *ty, 0, Position::default()))).collect()
    }
}

/// The error for VALUES rows of different lengths.
pub(crate) fn values_length_error(position: usize) -> PgError {
    PgError::new(code::SYNTAX_ERROR, "VALUES lists must all be the same length").at(Some(position))
}

/// Whether an expression of a VALUES list refers to columns of the query it is in.
fn references_current_level(expr: &Expr) -> bool {
    crate::clauses::sort_group::contains_node(
        expr,
        &|node, depth| matches!(node, Expr::Var(var) if var.levels_up == depth),
    )
}
