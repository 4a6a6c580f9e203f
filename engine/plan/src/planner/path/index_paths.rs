//! Builds index scan paths (PostgreSQL's src/backend/optimizer/path/indxpath.c).

use super::index_bounds::implied_bounds;
use super::order::DISABLE_COST;
use super::parameterization::outer_rel_sets_with_pairwise_unions;
use super::parameterized_subquery::enclosing_loop_count;
use crate::builder::Builder;
use crate::equal::exprs_equal;
use crate::hints::HintMethodSet;
use crate::metadata::{IndexColumn, IndexForm, IndexInfo, OperatorInfo, Rewrite};
use crate::planner::conditions::clause::{Clause, as_binary_operator};
use crate::planner::conditions::equivalence::key::are_directly_comparable;
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::conditions::implication::implies;
use crate::planner::estimate::cost::clamp_rows;
use crate::planner::inspect;
use crate::planner::level::LevelPlanner;
use crate::planner::path::{IndexClause, IndexClauseTest, Path, PathKey, PathKind};
use crate::planner::prep::expand::stored_expr_for_range;
use crate::planner::prep::fold::bool_const;
use crate::planner::relset::RelSet;
use redoubt_analyze::TruthTable;
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use std::rc::Rc;
use std::sync::Arc;

/// The strategy of `=` in B-tree families.
const EQUAL_STRATEGY: u8 = 3;
/// The operator `=` of `boolean`.
pub(crate) const BOOL_EQ_OPERATOR: redoubt_functions::Oid = 91;

impl LevelPlanner<'_, '_> {
    /// Adds the index scans of a table: those that use its own restrictions, those with a useful order, and
    /// parameterized ones.
    pub(crate) fn add_index_paths(
        &mut self,
        range: usize,
        clauses: &[Rc<Clause>],
        paths: &mut Vec<Rc<Path>>,
    ) -> PgResult<()> {
        let indexes: Vec<Arc<IndexInfo>> = self.base_rels[&range].indexes.clone();
        for index in indexes.iter().filter(|index| index.valid && !index.is_bitmap_only()) {
            if !self.base_rels[&range].may_scan_index(index)
                || !is_index_predicate_implied(self.builder, range, index, clauses)?
            {
                continue;
            }
            if let Some(path) = self.nearest_neighbor_path(range, index, clauses)? {
                self.add_path(paths, path);
            }
            let own = self.match_clauses(range, index, clauses)?;
            let unsettled = self.restrictions_not_implied_by_index(range, index, clauses)?;
            let clauses = unsettled.as_deref().unwrap_or(clauses);
            self.add_index_scans(range, index, &own, clauses, RelSet::new(), paths)?;
            // The members of an inheritance tree are parameterized together, through their parent.
            if self.builder.ranges[range].parent.is_some() {
                continue;
            }
            let joins = self.indexable_join_clauses(range, index)?;
            self.add_parameterized_scans(range, index, &own, &joins, clauses, paths)?;
        }
        Ok(())
    }

    /// Returns the clauses that the index can evaluate, ordered by index column.
    pub(crate) fn match_clauses(
        &self,
        range: usize,
        index: &IndexInfo,
        clauses: &[Rc<Clause>],
    ) -> PgResult<Vec<IndexClause>> {
        let mut found = Vec::new();
        let may_go_first = self.may_precede_security_quals(range);
        for column in 0..index.key_column_count {
            for clause in clauses.iter().filter(|clause| !clause.is_pseudoconstant && may_go_first(clause)) {
                if let Some(test) = self.match_clause(range, index, column, clause)? {
                    found.push(IndexClause::new(column, clause.clone(), test));
                } else if index.is_ordered()
                    && let Some(bound) = self.row_comparison_bound(range, index, column, clause)?
                {
                    found.push(bound);
                } else {
                    let mut implied = self.implied_index_clauses(range, &index.columns[column], clause)?;
                    if clause.relids.len() == 1 {
                        implied.extend(implied_bounds(self.builder, range, index, column, clause)?);
                    }
                    for clause in implied {
                        let test = self.match_clause(range, index, column, &clause)?;
                        found.extend(test.map(|test| IndexClause {
                            is_implied_by_condition: true,
                            ..IndexClause::new(column, clause, test)
                        }));
                    }
                }
            }
        }
        Ok(found)
    }

    /// Returns the test that a clause performs on an index column, if the index can evaluate it.
    fn match_clause(
        &self,
        range: usize,
        index: &IndexInfo,
        column: usize,
        clause: &Rc<Clause>,
    ) -> PgResult<Option<IndexClauseTest>> {
        let column = &index.columns[column];
        if column.opclass_input_type == redoubt_functions::types::BOOL
            && let Some(value) = TruthTable::from_condition(&clause.expr).equivalent_key_value(&indexed_expr(
                self.builder,
                range,
                column,
            ))
        {
            let Some(strategy) =
                self.builder.ctx.catalog.operator_strategy(BOOL_EQ_OPERATOR, column.family)?
            else {
                return Ok(None);
            };
            return Ok(scan_strategy_number(index, strategy)
                .map(|strategy| IndexClauseTest::Compare { strategy, value: bool_const(value) }));
        }
        let is_column = |expr: &Expr| matches_column(range, column, expr);
        if let Some((call, operator)) = as_binary_operator(&clause.expr) {
            let (left, right) = (&call.args[0], &call.args[1]);
            if is_column(left) && self.is_fixed_during_scan(range, right) {
                return self.comparison_index_test(index, column, call, operator, right);
            }
            if is_column(right) && self.is_fixed_during_scan(range, left) {
                let commutator =
                    self.builder.ctx.catalog.operator(operator)?.map_or(0, |facts| facts.commutator);
                return self.comparison_index_test(index, column, call, commutator, left);
            }
            return Ok(None);
        }
        Ok(match &clause.expr {
            Expr::ScalarArrayOp { call, any: true } => {
                let CallForm::Operator { oid, .. } = call.form else { return Ok(None) };
                if !is_column(&call.args[0]) || !self.is_fixed_during_scan(range, &call.args[1]) {
                    return Ok(None);
                }
                let strategy = self
                    .operator_strategy(index, column, call, oid)?
                    .filter(|found| index.can_search_array(*found));
                strategy.map(|strategy| IndexClauseTest::AnyOf { strategy, array: call.args[1].clone() })
            }
            Expr::IsNull { arg, negated, row: false } if is_column(arg) && index.can_search_nulls() => {
                Some(if *negated { IndexClauseTest::NotNull } else { IndexClauseTest::IsNull })
            }
            _ => None,
        })
    }

    fn comparison_index_test(
        &self,
        index: &IndexInfo,
        column: &IndexColumn,
        call: &Call,
        operator: redoubt_functions::Oid,
        value: &Expr,
    ) -> PgResult<Option<IndexClauseTest>> {
        let strategy = self.operator_strategy(index, column, call, operator)?;
        Ok(strategy.map(|strategy| IndexClauseTest::Compare { strategy, value: value.clone() }))
    }

    /// Returns the operator's strategy number in the column's operator family. The `=` of a hash family gets its B-tree
    /// number.
    pub(crate) fn operator_strategy(
        &self,
        index: &IndexInfo,
        column: &IndexColumn,
        call: &Call,
        operator: redoubt_functions::Oid,
    ) -> PgResult<Option<u8>> {
        let is_sorted = matches!(index.form, IndexForm::Btree | IndexForm::Brin(_));
        if operator == 0
            || !self.builder.index_supports_collation(column, is_sorted, operator, call.input_collation)?
        {
            return Ok(None);
        }
        // Only an ordered index needs operands of the key's type. For other indexes, the operator family defines the
        // valid combinations.
        let fits = |facts: Arc<OperatorInfo>| {
            [facts.left_type, facts.right_type].into_iter().all(|declared| {
                is_usable_key_type(column, declared)
                    || self.builder.is_enabled(Rewrite::CrossTypeIndex)
                        && redoubt_functions::has_cross_type_bounds([column.opclass_input_type, declared])
            })
        };
        if index.is_ordered() && !self.builder.ctx.catalog.operator(operator)?.is_some_and(fits) {
            return Ok(None);
        }
        let strategy = self.builder.ctx.catalog.operator_strategy(operator, column.family)?;
        Ok(strategy.and_then(|strategy| scan_strategy_number(index, strategy)))
    }

    /// Whether a value that an index column is compared with stays the same during one scan of the index.
    pub(crate) fn is_fixed_during_scan(&self, range: usize, expr: &Expr) -> bool {
        !self.local_relids(expr).contains(range) && !inspect::has_per_row_volatile_call(expr)
    }

    /// Returns the join conditions that a parameterized scan of the table may test.
    pub(crate) fn movable_join_clauses(&self, range: usize) -> impl Iterator<Item = Rc<Clause>> {
        let all = self.base_rels[&range].join_clauses.iter();
        all.filter(move |clause| {
            clause.relids.contains(range)
                && !clause.outer_relids.contains(range)
                && !clause.is_outer_join_delayed
        })
        .cloned()
    }

    /// Returns the join clauses of a table that the index can evaluate, including those that follow from equivalence
    /// classes.
    pub(crate) fn indexable_join_clauses(
        &mut self,
        range: usize,
        index: &IndexInfo,
    ) -> PgResult<Vec<IndexClause>> {
        let joins: Vec<Rc<Clause>> = self.movable_join_clauses(range).collect();
        let mut found = self.match_clauses(range, index, &joins)?;
        for column in 0..index.key_column_count {
            for clause in self.implied_equalities_for_column(range, |expr| {
                matches_column(range, &index.columns[column], expr)
            })? {
                let known = found.iter().any(|known| Rc::ptr_eq(&known.clause, &clause));
                if known
                    || !clause.relids.contains(range)
                    || clause.relids.len() < 2
                    || !self.may_precede_security_quals(range)(&clause)
                {
                    continue;
                }
                if let Some(test) = self.match_clause(range, index, column, &clause)? {
                    found.push(IndexClause::new(column, clause, test));
                }
            }
        }
        found.sort_by_key(|condition| condition.column);
        Ok(found)
    }

    /// Equalities of an index column with other relations' expressions
    /// (`generate_implied_equalities_for_column`).
    pub(crate) fn implied_equalities_for_column(
        &mut self,
        range: usize,
        is_column: impl Fn(&Expr) -> bool,
    ) -> PgResult<Vec<Rc<Clause>>> {
        let mut pairs = Vec::new();
        for (class, info) in self.equivalence_classes.iter().enumerate() {
            if info.merged_into.is_some()
                || info.has_constant
                || info.members.len() < 2
                || info.lacks_equality_operator.get()
            {
                continue;
            }
            let own = info
                .members
                .iter()
                .position(|member| member.relids.only_member() == Some(range) && is_column(&member.expr));
            let Some(own) = own else { continue };
            for (other, member) in info.members.iter().enumerate() {
                let usable = !member.relids.contains(range)
                    && !member.relids.is_empty()
                    && member.relids.is_subset_of(&self.from_rels);
                if other != own && usable {
                    pairs.push((class, own, other));
                }
            }
        }
        let mut clauses = Vec::with_capacity(pairs.len());
        for (class, own, other) in pairs {
            clauses.extend(self.equality_clause(class, own, other)?);
        }
        Ok(clauses)
    }

    /// Adds the parameterized scans of an index, one for each set of outer relations that some clauses need.
    fn add_parameterized_scans(
        &mut self,
        range: usize,
        index: &Arc<IndexInfo>,
        own: &[IndexClause],
        joins: &[IndexClause],
        restrictions: &[Rc<Clause>],
        paths: &mut Vec<Rc<Path>>,
    ) -> PgResult<()> {
        let others = |condition: &IndexClause| condition.clause.relids.difference(&RelSet::single(range));
        for outer in outer_rel_sets_with_pairwise_unions(&Vec::from_iter(joins.iter().map(others))) {
            let mut conditions = own.to_vec();
            conditions.extend(joins.iter().filter(|join| others(join).is_subset_of(&outer)).cloned());
            conditions.sort_by_key(|condition| condition.column);
            self.add_index_scans(range, index, &conditions, restrictions, outer, paths)?;
        }
        Ok(())
    }

    /// Adds the scans of one index under these conditions, forward and, where the order helps,
    /// backward.
    pub(crate) fn add_index_scans(
        &mut self,
        range: usize,
        index: &Arc<IndexInfo>,
        conditions: &[IndexClause],
        restrictions: &[Rc<Clause>],
        outer: RelSet,
        paths: &mut Vec<Rc<Path>>,
    ) -> PgResult<()> {
        if index.is_bitmap_only() {
            return Ok(());
        }
        let index_only = self.is_covering_index(range, index, restrictions, conditions);
        if let Some(order) = self.gist_distance_order(range, index)?.filter(|_| outer.is_empty()) {
            let wanted = self.query_order[..1].to_vec();
            let mut path = self.index_scan_path(
                range,
                index,
                conditions,
                restrictions,
                &outer,
                (false, index_only),
                wanted,
            )?;
            if let PathKind::IndexScan { distance_order, .. } = &mut path.kind {
                *distance_order = Some(order.into());
            }
            self.add_path(paths, path);
        }
        // Without skip scans, PostgreSQL does not use the order of a B-tree that has an array condition on a later
        // column. An unordered index leaves array conditions to a bitmap scan or to the filter.
        let listed = |condition: &IndexClause| matches!(condition.test, IndexClauseTest::AnyOf { .. });
        if !index.is_ordered() && conditions.iter().any(listed) {
            let others = Vec::from_iter(conditions.iter().filter(|condition| !listed(condition)).cloned());
            return self.add_index_scans(range, index, &others, restrictions, outer, paths);
        }
        if !index.is_ordered() && conditions.is_empty() && !index_only {
            return Ok(());
        }
        let ordered = index.is_ordered()
            && (redoubt_version::Behavior::SkipScans.is_enabled()
                || !conditions.iter().any(|condition| condition.column > 0 && listed(condition)));
        for backward in [false, true] {
            let order =
                if ordered { self.index_order(range, index, conditions, backward)? } else { Vec::new() };
            let useful = self.useful_order_prefix(&order);
            let pays = !conditions.is_empty() || index.predicate.is_some() || index_only;
            if useful.is_empty() && (backward || !pays) {
                continue;
            }
            let path = self.index_scan_path(
                range,
                index,
                conditions,
                restrictions,
                &outer,
                (backward, index_only),
                useful,
            )?;
            self.add_path(paths, path);
        }
        Ok(())
    }

    #[allow(clippy::too_many_arguments)]
    fn index_scan_path(
        &self,
        rt_index: usize,
        index: &Arc<IndexInfo>,
        conditions: &[IndexClause],
        restrictions: &[Rc<Clause>],
        outer: &RelSet,
        (backward, index_only): (bool, bool),
        order: Vec<PathKey>,
    ) -> PgResult<Path> {
        let settings = self.builder.ctx.settings;
        let base = &self.base_rels[&rt_index];
        let tested =
            |clause: &Rc<Clause>| conditions.iter().any(|condition| Rc::ptr_eq(&condition.clause, clause));
        let mut filter: Vec<Rc<Clause>> =
            restrictions.iter().filter(|clause| !tested(clause)).cloned().collect();
        let mut rows = base.rows;
        let mut loops =
            enclosing_loop_count(self.builder, conditions.iter().map(|condition| &condition.clause));
        if !outer.is_empty() {
            let allowed = outer.union(&RelSet::single(rt_index));
            let movable = base.join_clauses.iter().filter(|clause| {
                clause.required_relids.is_subset_of(&allowed)
                    && !clause.outer_relids.contains(rt_index)
                    && !clause.is_outer_join_delayed
                    && !tested(clause)
            });
            filter.extend(movable.cloned());
            let joins: Vec<Rc<Clause>> = conditions
                .iter()
                .filter(|condition| !condition.is_implied_by_condition)
                .map(|condition| &condition.clause)
                .chain(&filter)
                .filter(|clause| clause.relids.len() > 1)
                .cloned()
                .collect();
            rows = clamp_rows(base.rows * self.clauses_selectivity(&joins)?);
            loops = self.loop_count(outer);
        }
        let index_cost = self.index_cost(base, index, conditions, loops)?;
        let mut cost = self.index_scan_cost(base, index, &index_cost, &filter, (index_only, loops))?;
        let unneeded_columns =
            self.columns_only_in_implied_clauses(rt_index, index, restrictions, conditions);
        let (index, conditions) = (index.clone(), conditions.to_vec());
        let kind = PathKind::IndexScan {
            fetched_rows: clamp_rows(index_cost.selectivity * base.tuples),
            rt_index,
            index,
            conditions,
            filter,
            backward,
            index_only,
            distance_order: None,
            unneeded_columns,
        };
        if !base.allows_method(HintMethodSet::INDEX_SCAN, settings.enable_indexscan) {
            cost.startup += DISABLE_COST;
            cost.total += DISABLE_COST;
        }
        Ok(Path {
            kind,
            relids: RelSet::single(rt_index),
            required_outer: outer.union(&base.lateral_relids),
            rows,
            startup_cost: cost.startup,
            total_cost: cost.total,
            width: base.width,
            order,
        })
    }

    /// Returns how often a scan parameterized by these relations is expected to run.
    pub(crate) fn loop_count(&self, outer: &RelSet) -> f64 {
        let rows = outer.iter().filter_map(|range| self.base_rels.get(&range)).map(|other| other.rows);
        rows.reduce(f64::min).map_or(1.0, |rows| rows.max(1.0))
    }

    /// Whether an index-only scan is possible: the index contains every referenced column of the table.
    pub(crate) fn is_covering_index(
        &self,
        range: usize,
        index: &IndexInfo,
        restrictions: &[Rc<Clause>],
        conditions: &[IndexClause],
    ) -> bool {
        if !self.base_rels[&range]
            .allows_method(HintMethodSet::INDEX_ONLY_SCAN, self.builder.ctx.settings.enable_indexonlyscan)
            || !(0..index.columns.len()).any(|at| index.can_return(at))
        {
            return false;
        }
        let unread = self.columns_only_in_implied_clauses(range, index, restrictions, conditions);
        let is_held = |attno| {
            (0..index.columns.len()).any(|at| index.columns[at].attno == attno && index.can_return(at))
        };
        self.builder
            .used_columns(range)
            .iter()
            .all(|attno| *attno > 0 && (is_held(*attno) || unread.contains(attno)))
    }

    /// Returns the sort order of an index scan.
    fn index_order(
        &mut self,
        range: usize,
        index: &IndexInfo,
        conditions: &[IndexClause],
        backward: bool,
    ) -> PgResult<Vec<PathKey>> {
        let mut order = Vec::new();
        for (at, column) in index.columns[..index.key_column_count].iter().enumerate() {
            let expr = indexed_expr(self.builder, range, column);
            // Use only existing classes, since an order that nothing requests is not useful.
            let stripped = strip_relabel(&expr);
            let known = (0..self.equivalence_classes.len()).find(|&at| {
                let class = &self.equivalence_classes[at];
                class.merged_into.is_none()
                    && !class.is_volatile
                    && class.families.contains(&column.family)
                    && class.collation == column.collation
                    && class.members.iter().any(|member| exprs_equal(&member.expr, stripped))
            });
            // Policies, boolean tests and IS NULL restrict a column to one value without creating a class.
            let is_fixed = |condition: &IndexClause| {
                condition.column == at
                    && condition.clause.relids.len() == 1
                    && matches!(
                        condition.test,
                        IndexClauseTest::Compare { strategy: EQUAL_STRATEGY, .. } | IndexClauseTest::IsNull
                    )
            };
            let equivalence_class = match known {
                Some(class) => class,
                None if conditions.iter().any(is_fixed) => continue,
                None => break,
            };
            let key = PathKey {
                equivalence_class,
                family: column.family,
                descending: column.descending != backward,
                nulls_first: column.nulls_first != backward,
            };
            self.push_key_unless_redundant(&mut order, key);
        }
        Ok(order)
    }

    /// Returns the prefix of a sort order that is useful for the query's requested order or for a merge join.
    fn useful_order_prefix(&self, order: &[PathKey]) -> Vec<PathKey> {
        let wanted = order.iter().zip(&self.query_order).take_while(|(have, want)| have == want).count();
        let helps = wanted == self.query_order.len() || self.builder.ctx.settings.enable_incremental_sort;
        let merging = order
            .iter()
            .take_while(|key| {
                let class = &self.equivalence_classes[key.equivalence_class];
                !key.descending
                    && (class.is_outer_join_key || class.members.len() > 1 && class.relids.len() > 1)
            })
            .count();
        order[..merging.max(if helps { wanted } else { 0 })].to_vec()
    }
}

pub(crate) fn is_index_predicate_implied(
    builder: &Builder<'_>,
    range: usize,
    index: &IndexInfo,
    clauses: &[Rc<Clause>],
) -> PgResult<bool> {
    let Some(predicate) = &index.predicate else { return Ok(true) };
    let mut predicate = stored_expr_for_range(predicate, range, builder.ctx)?;
    builder.fold_condition(&mut predicate)?;
    let conditions: Vec<&Expr> = clauses.iter().map(|clause| &clause.expr).collect();
    implies(builder, &conditions, &predicate)
}

/// Returns the expression or table column that an index column stores.
fn indexed_expr(builder: &Builder<'_>, range: usize, column: &IndexColumn) -> Expr {
    match &column.expr {
        Some(expr) => rebind_index_expr(expr, range),
        None => {
            let ty = builder.ranges[range].column_types[column.attno as usize - 1];
            crate::builder::column_var(range, column.attno, ty)
        }
    }
}

/// Converts an operator family's strategy number to the numbering that scans of this index use.
fn scan_strategy_number(index: &IndexInfo, strategy: i16) -> Option<u8> {
    match &index.form {
        IndexForm::Btree | IndexForm::Brin(_) => u8::try_from(strategy).ok(),
        IndexForm::Vector { .. } => None,
        // A hash family has one operator.
        IndexForm::Hash(_) | IndexForm::Bloom(_) => Some(EQUAL_STRATEGY),
        // Each family has its own strategy numbers.
        IndexForm::Gist(_) | IndexForm::Gin(_) => u8::try_from(strategy).ok(),
    }
}

/// Whether an expression is the one that an index column stores.
pub(crate) fn matches_column(range: usize, column: &IndexColumn, expr: &Expr) -> bool {
    let expr = strip_relabel(expr);
    match &column.expr {
        None => matches!(expr, Expr::Var(var) if var.rt == range && var.attno == column.attno),
        Some(indexed) => exprs_equal(strip_relabel(&rebind_index_expr(indexed, range)), expr),
    }
}

/// Whether operands of a declared type can be used as search keys of an index column: they have the type of the
/// column's operator class, or a type that the scan converts.
fn is_usable_key_type(column: &IndexColumn, declared: redoubt_functions::Oid) -> bool {
    use redoubt_functions::types::{NAME, TEXT};
    let types = [column.opclass_input_type, declared];
    // A user-defined base type joins a family by using the functions of a built-in type.
    are_directly_comparable(types)
        || matches!(types, [TEXT, NAME] | [NAME, TEXT])
        || redoubt_functions::builtin_type(declared).is_none()
}

/// Rewrites an index expression, which refers to range-table entry 0, to refer to `range`.
pub(crate) fn rebind_index_expr(expr: &Expr, range: usize) -> Expr {
    let mut expr = expr.clone();
    inspect::replace_vars(&mut expr, &mut |var| (var.rt == 0).then(|| Expr::Var(Var { rt: range, ..*var })));
    expr
}
