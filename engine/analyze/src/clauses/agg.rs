//! Aggregates and GROUPING: where they are allowed, which query level they belong to, and the check for ungrouped
//! columns (PostgreSQL's src/backend/parser/parse_agg.c).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::sort_group::without_implicit_casts;
use crate::clauses::target::first_matching_position;
use crate::equal;
use crate::query::OrderKey;
use crate::query::{Aggregate, Expr, Query, RangeTblEntry, RteKind, Var};
use crate::visit;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree as ast;
use std::cell::RefCell;

/// A GROUPING call that cannot be resolved until the GROUP BY clause of its query level has been analyzed. Until then,
/// `Expr::Grouping::keys` holds only the index of this pending call.
#[derive(Debug)]
pub(crate) struct GroupingCall {
    /// The arguments of the GROUPING call, with their source positions. Their `levels_up` counts from the query level
    /// that the call belongs to.
    args: Vec<(Expr, usize)>,
    /// Source position of the call.
    position: usize,
}

/// The kind of call whose placement is being checked, for error messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    Aggregate,
    Grouping,
    Window,
}

impl CallKind {
    fn plural_name(self) -> &'static str {
        match self {
            CallKind::Aggregate => "aggregate functions",
            CallKind::Grouping => "grouping operations",
            CallKind::Window => "window functions",
        }
    }
}

/// The clause name for the error message if this kind of call is not allowed in `expr_kind`; `None` if it is allowed.
pub(crate) fn forbidding_clause_name(expr_kind: ParseExprKind, call_kind: CallKind) -> Option<&'static str> {
    let window = call_kind == CallKind::Window;
    Some(match expr_kind {
        ParseExprKind::SelectTarget
        | ParseExprKind::OrderBy
        | ParseExprKind::DistinctOn
        | ParseExprKind::Other => return None,
        ParseExprKind::Having if window => "HAVING",
        ParseExprKind::WindowPartition | ParseExprKind::WindowOrder | ParseExprKind::WindowFrame
            if window =>
        {
            "window definitions"
        }
        ParseExprKind::Having | ParseExprKind::WindowPartition | ParseExprKind::WindowOrder => return None,
        // The caller substitutes a name based on the frame's mode.
        ParseExprKind::WindowFrame => "",
        ParseExprKind::JoinOn | ParseExprKind::JoinUsing => "JOIN conditions",
        ParseExprKind::FromSubselect => "FROM clause of their own query level",
        ParseExprKind::FromFunction => "functions in FROM",
        ParseExprKind::Where => "WHERE",
        ParseExprKind::Filter => "FILTER",
        ParseExprKind::InsertTarget => "INSERT",
        ParseExprKind::UpdateSource => "UPDATE",
        ParseExprKind::GroupBy => "GROUP BY",
        ParseExprKind::Limit => "LIMIT",
        ParseExprKind::Offset => "OFFSET",
        ParseExprKind::Returning => "RETURNING",
        ParseExprKind::Values | ParseExprKind::ValuesSingleRow => "VALUES",
        ParseExprKind::CheckConstraint => "check constraints",
        ParseExprKind::ColumnDefault => "DEFAULT expressions",
        ParseExprKind::GeneratedColumn => "column generation expressions",
        ParseExprKind::IndexExpression => "index expressions",
        ParseExprKind::IndexPredicate => "index predicates",
        ParseExprKind::AlterTransform => "transform expressions",
        ParseExprKind::PartitionKey => "partition key expressions",
        ParseExprKind::PartitionBound => "partition bound",
        ParseExprKind::ExecuteParameter => "EXECUTE parameters",
        ParseExprKind::CallArgument => "CALL arguments",
        ParseExprKind::CopyWhere => "COPY FROM WHERE conditions",
        ParseExprKind::MergeWhen => "MERGE WHEN conditions",
        ParseExprKind::TriggerWhen => "trigger WHEN conditions",
        ParseExprKind::Policy => "policy expressions",
        ParseExprKind::PastMoment => "FOR SYSTEM_TIME AS OF",
    })
}

impl Analyzer<'_> {
    /// Fails if this kind of call is not allowed in the clause being analyzed. The clause is that of the query `up`
    /// levels above the current one.
    pub(crate) fn check_call_allowed(&self, call_kind: CallKind, up: usize, position: usize) -> PgResult<()> {
        let level = self.enclosing_level(up);
        let expr_kind = level.expr_kind.unwrap_or(ParseExprKind::Other);
        let Some(refused) = forbidding_clause_name(expr_kind, call_kind) else { return Ok(()) };
        let refused = if refused.is_empty() { level.scope.frame_clause_name } else { refused };
        let code = if call_kind == CallKind::Window { code::WINDOWING_ERROR } else { code::GROUPING_ERROR };
        let message = format!("{} are not allowed in {refused}", call_kind.plural_name());
        Err(PgError::new(code, message).at(Some(position)))
    }

    /// Finds the query level of an aggregate call and checks that it is allowed there (`transformAggregateCall`,
    /// `check_agglevels_and_constraints`).
    pub(crate) fn register_aggregate(&mut self, aggregate: &mut Aggregate, position: usize) -> PgResult<()> {
        let (direct, aggregated) = aggregate.args.split_at(aggregate.direct_args);
        let mut parts: Vec<&Expr> = aggregated.iter().collect();
        parts.extend(aggregate.order_by.iter().map(|key| &key.expr));
        parts.extend(&aggregate.filter);
        let up = self.innermost_argument_level(&parts)?;
        direct.iter().try_for_each(|arg| check_direct_argument(arg, up))?;
        if up > 0
            && !self.env.is_recreating_definition()
            && let Some(name) =
                parts.iter().copied().chain(direct).find_map(|part| find_lower_level_cte(part, up))
        {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "outer-level aggregate cannot use a nested CTE",
            )
            .detail(format!("CTE \"{name}\" is below the aggregate's semantic level."))
            .at(Some(position)));
        }
        aggregate.levels_up = up;
        self.check_call_allowed(CallKind::Aggregate, up, position)?;
        let index = self.levels.len() - 1 - up;
        self.levels[index].has_aggs = true;
        Ok(())
    }

    /// Analyzes the ORDER BY inside an aggregate call. With DISTINCT, the keys must be arguments.
    pub(crate) fn transform_aggregate_order_by(
        &mut self,
        call: &ast::FuncCall,
        args: &[Expr],
    ) -> PgResult<Vec<OrderKey>> {
        let expr_kind = self.expr_kind();
        let mut keys = Vec::with_capacity(call.order_by.len());
        for sort in &call.order_by {
            let position = sort.expr.location();
            let expr = self.transform_expr(&sort.expr, expr_kind)?;
            let expr = self.resolve_unknown_to_text(expr, Some(position))?;
            let argument = self.find_argument_for_sort_key(call, args, &expr)?;
            let is_refused = |arg: &Expr| {
                !self.env.is_recreating_definition()
                    && without_implicit_casts(arg) != without_implicit_casts(&expr)
            };
            if call.distinct && argument.is_none_or(is_refused) {
                return Err(PgError::new(
                    code::INVALID_COLUMN_REFERENCE,
                    "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list",
                )
                .at(Some(position)));
            }
            keys.push(self.make_order_key(argument.cloned().unwrap_or(expr), sort, position)?);
        }
        Ok(keys)
    }

    /// Finds the aggregate argument that an ORDER BY key inside the aggregate call refers to. The argument must equal
    /// the key. An implicit cast that was added to the argument may be ignored in that comparison.
    fn find_argument_for_sort_key<'e>(
        &mut self,
        call: &ast::FuncCall,
        args: &'e [Expr],
        key: &Expr,
    ) -> PgResult<Option<&'e Expr>> {
        for (index, arg) in args.iter().enumerate() {
            let is_key = match call.args.get(index).map(|raw| &raw.value) {
                _ if arg == key => true,
                _ if without_implicit_casts(arg) != without_implicit_casts(key) => false,
                // The implicit cast of a merged column counts as part of the written expression.
                Some(column @ ast::Expr::Column(_)) => self.transform_expr(column, self.expr_kind())? == *key,
                _ => without_implicit_casts(arg) == key,
            };
            if is_key {
                return Ok(Some(arg));
            }
        }
        Ok(None)
    }

    /// Rejects grouping sets with unsortable keys in the same cases as PostgreSQL. PostgreSQL must compute such sets by
    /// hashing, and hash aggregation cannot sort the input of an aggregate with DISTINCT or ORDER BY.
    fn check_unsortable_grouping_sets(&mut self, query: &Query) -> PgResult<()> {
        let Some(sets) = &query.grouping_sets else { return Ok(()) };
        let types = query.group_by.iter().map(|key| query.target_list[key.target].expr.ty().type_oid);
        let keys = types.map(|oid| self.catalog.sort_operators(oid)).collect::<PgResult<Vec<_>>>()?;
        let sorts = |node: &Expr, depth: usize| match node {
            Expr::Aggregate(call) => call.levels_up == depth && (call.distinct || !call.order_by.is_empty()),
            _ => false,
        };
        let mut exprs = query.target_list.iter().map(|entry| &entry.expr).chain(&query.having);
        let needs_order = exprs.any(|expr| crate::clauses::sort_group::contains_node(expr, &sorts));
        let mut unsortable = sets.iter().filter(|set| set.iter().any(|at| keys[*at].less == 0));
        if unsortable.any(|set| needs_order || set.iter().any(|at| !keys[*at].hashable)) {
            let error = PgError::new(code::FEATURE_NOT_SUPPORTED, "could not implement GROUP BY")
                .detail("Some of the datatypes only support hashing, while others only support sorting.");
            self.execution_error.get_or_insert(error);
        }
        Ok(())
    }

    /// The innermost query level that any of the expressions in `parts` refers to, as a number of levels up, or 0 if
    /// they refer to none (`check_agg_arguments`).
    fn innermost_argument_level(&self, parts: &[&Expr]) -> PgResult<usize> {
        let mut min_var: Option<usize> = None;
        let mut min_agg: Option<usize> = None;
        let mut error = None;
        let least = |min: &mut Option<usize>, level: usize| *min = Some(min.map_or(level, |m| m.min(level)));
        for part in parts {
            visit::visit(part, 0, &mut |node, depth| {
                match node {
                    Expr::Var(var) if var.levels_up >= depth => least(&mut min_var, var.levels_up - depth),
                    Expr::Aggregate(_) | Expr::Grouping { .. } => {
                        if let Some(up) = aggregation_level(node).and_then(|up| up.checked_sub(depth)) {
                            least(&mut min_agg, up);
                        }
                    }
                    Expr::WindowFunc(function) if depth == 0 && error.is_none() => {
                        let message = "aggregate function calls cannot contain window function calls";
                        error = Some(PgError::new(code::GROUPING_ERROR, message).at(function.position));
                    }
                    Expr::Call(call) if call.returns_set && depth == 0 && error.is_none() => {
                        let message = "aggregate function calls cannot contain set-returning function calls";
                        let hint =
                            "You might be able to move the set-returning function into a LATERAL FROM item.";
                        error = Some(
                            PgError::new(code::FEATURE_NOT_SUPPORTED, message).hint(hint).at(call.position),
                        );
                    }
                    _ => {}
                }
                true
            });
        }
        if let Some(error) = error {
            return Err(error);
        }
        let up = match (min_var, min_agg) {
            (Some(var), Some(agg)) => var.min(agg),
            (Some(level), None) | (None, Some(level)) => level,
            (None, None) => 0,
        };
        if min_agg == Some(up) {
            let own = |node: &Expr, depth: usize| aggregation_level(node) == Some(up + depth);
            let position = parts.iter().find_map(|part| {
                let grouping = || self.grouping_call_position(part, up);
                first_matching_position(part, &own).or_else(grouping)
            });
            let message = "aggregate function calls cannot be nested";
            return Err(PgError::new(code::GROUPING_ERROR, message).at(position));
        }
        Ok(up)
    }

    /// Returns the source position of a GROUPING call in `expr` that belongs to the query `up` levels above the current
    /// one.
    fn grouping_call_position(&self, expr: &Expr, up: usize) -> Option<usize> {
        let mut found = None;
        visit::visit(expr, 0, &mut |node, depth| {
            if let Expr::Grouping { keys, levels_up } = node
                && *levels_up == up + depth
            {
                found = self.enclosing_level(up).scope.grouping_calls.get(keys[0]).map(|call| call.position);
            }
            found.is_none()
        });
        found
    }

    /// Analyzes GROUPING(...). Its arguments are matched against GROUP BY later, once that is analyzed
    /// (`transformGroupingFunc`).
    pub(crate) fn transform_grouping_func(&mut self, args: &[ast::Expr], position: usize) -> PgResult<Expr> {
        const MAX_GROUPING_ARGS: usize = 31;
        if args.len() > MAX_GROUPING_ARGS {
            let message = "GROUPING must have fewer than 32 arguments";
            return Err(PgError::new(code::TOO_MANY_ARGUMENTS, message).at(Some(position)));
        }
        let expr_kind = self.expr_kind();
        let mut analyzed = Vec::with_capacity(args.len());
        for arg in args {
            analyzed.push((self.transform_expr(arg, expr_kind)?, arg.location()));
        }
        let parts: Vec<&Expr> = analyzed.iter().map(|(arg, _)| arg).collect();
        let up = self.innermost_argument_level(&parts)?;
        self.check_call_allowed(CallKind::Grouping, up, position)?;
        for (arg, _) in &mut analyzed {
            visit::rewrite(arg, 0, &mut |node, depth| {
                if let Expr::Var(var) = node
                    && var.levels_up >= depth + up
                {
                    var.levels_up -= up;
                }
                true
            });
        }
        let index = self.levels.len() - 1 - up;
        let level = &mut self.levels[index];
        level.has_aggs = true;
        level.scope.grouping_calls.push(GroupingCall { args: analyzed, position });
        Ok(Expr::Grouping { keys: vec![level.scope.grouping_calls.len() - 1], levels_up: up })
    }

    /// Checks that the output columns and HAVING of an aggregate query use only grouped columns, and resolves GROUPING
    /// calls (`parseCheckAggregates`).
    pub(crate) fn check_grouping(&mut self, query: &mut Query) -> PgResult<()> {
        let groups = !query.group_by.is_empty() || query.grouping_sets.is_some() || query.having.is_some();
        if !query.has_aggs && !groups {
            return Ok(());
        }
        query.has_aggs = true;
        self.resolve_grouping_calls(query)?;
        self.check_unsortable_grouping_sets(query)?;
        let keys: Vec<&Expr> = query.group_by.iter().map(|key| &query.target_list[key.target].expr).collect();
        // With grouping sets, only columns that appear in every set can functionally determine others.
        let common: Vec<Var> = keys
            .iter()
            .enumerate()
            .filter(|(index, _)| {
                query.grouping_sets.as_ref().is_none_or(|sets| sets.iter().all(|set| set.contains(index)))
            })
            .filter_map(|(_, key)| if let Expr::Var(var) = key { Some(*var) } else { None })
            .collect();
        let determining = RefCell::default();
        let check = UngroupedColumnChecker {
            analyzer: self,
            query,
            group_exprs: &keys,
            common_vars: &common,
            constraint_deps: &determining,
        };
        for entry in &query.target_list {
            check.check(&entry.expr, 0)?;
        }
        query.having.iter().try_for_each(|having| check.check(having, 0))?;
        let recursive =
            |entry: &RangeTblEntry| matches!(entry.kind, RteKind::Cte { self_reference: true, .. });
        if query.rtable.iter().any(recursive) {
            let own = |node: &Expr, depth: usize| matches!(node, Expr::Aggregate(a) if a.levels_up == depth);
            let mut exprs = query.target_list.iter().map(|entry| &entry.expr).chain(&query.having);
            if let Some(position) = exprs.find_map(|expr| first_matching_position(expr, &own)) {
                let message = "aggregate functions are not allowed in a recursive query's recursive term";
                return Err(PgError::new(code::INVALID_RECURSION, message).at(Some(position)));
            }
        }
        query.constraint_deps = determining.into_inner();
        Ok(())
    }

    /// Resolves the arguments of GROUPING calls, which must be GROUP BY items (`finalize_grouping_exprs`).
    fn resolve_grouping_calls(&mut self, query: &mut Query) -> PgResult<()> {
        let calls = std::mem::take(&mut self.current_level().scope.grouping_calls);
        if calls.is_empty() {
            return Ok(());
        }
        let mut settled = Vec::with_capacity(calls.len());
        for call in &calls {
            let mut keys = Vec::with_capacity(call.args.len());
            for (arg, position) in &call.args {
                let same = |key: &crate::query::SortGroup| {
                    equal::exprs_equal(&query.target_list[key.target].expr, arg)
                };
                let Some(key) = query.group_by.iter().position(same) else {
                    let message =
                        "arguments to GROUPING must be grouping expressions of the associated query level";
                    return Err(PgError::new(code::GROUPING_ERROR, message).at(Some(*position)));
                };
                keys.push(key);
            }
            settled.push(keys);
        }
        let mut settle = |node: &mut Expr, depth: usize| {
            if let Expr::Grouping { keys, levels_up } = node
                && *levels_up == depth
            {
                *keys = settled[keys[0]].clone();
            }
            true
        };
        for entry in &mut query.target_list {
            visit::rewrite(&mut entry.expr, 0, &mut settle);
        }
        if let Some(having) = &mut query.having {
            visit::rewrite(having, 0, &mut settle);
        }
        Ok(())
    }
}

/// Returns the name of a CTE that `arg` references, if the CTE is defined outside `arg` and fewer than `up` query
/// levels above it.
fn find_lower_level_cte(arg: &Expr, up: usize) -> Option<String> {
    let mut found = None;
    visit::rewrite(&mut arg.clone(), 0, &mut |node, depth| {
        if let (Expr::SubLink(link), 0) = (node, depth) {
            visit::for_each_query(&mut link.query, 1, &mut |query, depth| {
                for entry in &query.rtable {
                    if let RteKind::Cte { name, levels_up, .. } = &entry.kind
                        && (depth..depth + up).contains(levels_up)
                    {
                        found = Some(name.to_string());
                    }
                }
            });
        }
        depth == 0
    });
    found
}

/// Validates a direct argument of an ordered-set aggregate. Such an argument is evaluated once per group, at the
/// aggregate's query level.
fn check_direct_argument(arg: &Expr, up: usize) -> PgResult<()> {
    let refuse = |message: &str, at| Err(PgError::new(code::GROUPING_ERROR, message).at(Some(at)));
    let is_lower =
        |node: &Expr, depth| matches!(node, Expr::Var(var) if (depth..depth + up).contains(&var.levels_up));
    if let Some(at) = first_matching_position(arg, &is_lower) {
        return refuse(
            "outer-level aggregate cannot contain a lower-level variable in its direct arguments",
            at,
        );
    }
    if let Some(at) =
        first_matching_position(arg, &|node, depth| matches!(node, Expr::WindowFunc(_)) && depth == 0)
    {
        return refuse("aggregate function calls cannot contain window function calls", at);
    }
    let is_nested = |node: &Expr, depth| {
        aggregation_level(node).is_some_and(|level| (depth..=depth + up).contains(&level))
    };
    first_matching_position(arg, &is_nested)
        .map_or(Ok(()), |at| refuse("aggregate function calls cannot be nested", at))
}

/// The `levels_up` of an aggregate or GROUPING node; `None` for other nodes.
fn aggregation_level(node: &Expr) -> Option<usize> {
    match node {
        Expr::Aggregate(aggregate) => Some(aggregate.levels_up),
        Expr::Grouping { levels_up, .. } => Some(*levels_up),
        _ => None,
    }
}

/// Checks expressions for ungrouped columns.
struct UngroupedColumnChecker<'q, 'a> {
    analyzer: &'q Analyzer<'a>,
    query: &'q Query,
    /// The query's GROUP BY expressions.
    group_exprs: &'q [&'q Expr],
    /// The plain column references that appear in every grouping set.
    common_vars: &'q [Var],
    /// The primary key constraints that make ungrouped columns functionally dependent on the GROUP BY keys.
    constraint_deps: &'q RefCell<Vec<Oid>>,
}

impl UngroupedColumnChecker<'_, '_> {
    fn check(&self, expr: &Expr, depth: usize) -> PgResult<()> {
        let mut result = Ok(());
        visit::visit(expr, depth, &mut |node, depth| {
            if result.is_err() {
                return false;
            }
            match node {
                Expr::Aggregate(aggregate) if aggregate.levels_up == depth => {
                    let detail =
                        "Direct arguments of an ordered-set aggregate must use only grouped columns.";
                    let mut direct = aggregate.args[..aggregate.direct_args].iter();
                    result = direct
                        .try_for_each(|arg| self.check(arg, depth))
                        .map_err(|error| error.detail(detail));
                    false
                }
                // Columns inside an aggregate of this level or an outer level need no check.
                Expr::Aggregate(aggregate) => aggregate.levels_up < depth,
                Expr::Var(var) if var.levels_up == depth => {
                    result = self.check_var(var, depth);
                    false
                }
                // A grouped expression is fine as a whole, but only outside of subqueries.
                _ if depth == 0 && self.group_exprs.iter().any(|key| equal::exprs_equal(key, node)) => false,
                _ => true,
            }
        });
        result
    }

    fn check_var(&self, var: &Var, depth: usize) -> PgResult<()> {
        let same = |other: &Var| other.rt == var.rt && other.attno == var.attno;
        let grouped = self
            .group_exprs
            .iter()
            .any(|key| matches!(key, Expr::Var(key) if same(key) && key.levels_up == 0));
        if grouped || self.is_functionally_dependent(var)? {
            return Ok(());
        }
        let entry = &self.query.rtable[var.rt];
        let column = match var.attno {
            0 => "*",
            attno if attno > 0 => &entry.column_names[attno as usize - 1],
            attno => crate::names::scope::system_column_name(attno),
        };
        let message = if depth == 0 {
            format!(
                "column \"{}.{column}\" must appear in the GROUP BY clause or be used in an aggregate function",
                entry.alias
            )
        } else {
            format!("subquery uses ungrouped column \"{}.{column}\" from outer query", entry.alias)
        };
        Err(PgError::new(code::GROUPING_ERROR, message).at(var.position.offset()))
    }

    /// Whether the grouped columns include the primary key of the column's table (`check_functional_grouping`).
    fn is_functionally_dependent(&self, var: &Var) -> PgResult<bool> {
        let RteKind::Relation { relid, .. } = self.query.rtable[var.rt].kind else { return Ok(false) };
        if self.common_vars.is_empty() {
            return Ok(false);
        }
        let Some(relation) = self.analyzer.catalog.relation_by_oid(relid)? else { return Ok(false) };
        let grouped =
            |attno: &i16| self.common_vars.iter().any(|key| key.rt == var.rt && key.attno == *attno);
        let determines = relation
            .constraints
            .iter()
            .filter(|constraint| constraint.contype == 'p' && !constraint.condeferrable)
            .find(|constraint| constraint.conkey.as_ref().is_some_and(|columns| columns.iter().all(grouped)));
        let Some(constraint) = determines else { return Ok(false) };
        let mut determining = self.constraint_deps.borrow_mut();
        if !determining.contains(&constraint.oid) {
            determining.push(constraint.oid);
        }
        Ok(true)
    }
}
