//! UNION, INTERSECT and EXCEPT (PostgreSQL's transformSetOperationStmt).
//!
//! Every leaf query of a set operation is made to return the result's column types, so that the executor never has to
//! cast. A necessary cast is put inside the leaf, in a query around the leaf, or in a query around a whole nested set
//! operation.

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::target::TargetList;
use crate::names::scope::{NamespaceColumns, NamespaceItem, make_var};
use crate::query::{
    ColumnType, CommandType, Expr, FromItem, Position, Query, RangeTblEntry, RteKind, SetOp, SetOperation,
    SortGroup, TargetEntry,
};
use crate::types::coerce::CoercionContext;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::collation::{INDETERMINATE_COLLATION_OID, may_be_nondeterministic};
use redoubt_functions::types;
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// One analyzed input of a set operation.
struct SetOpInput {
    tree: SetOperation,
    /// The output columns' types and source positions.
    columns: Vec<(ColumnType, usize)>,
}

impl Analyzer<'_> {
    pub(crate) fn transform_set_operation_query(
        &mut self,
        query: &ast::Query,
        operation: &ast::SetOperation,
        lenient: bool,
    ) -> PgResult<Query> {
        let locking = query.locking.first();
        if let Some(locking) = locking.filter(|_| !lenient) {
            return Err(locking_not_allowed_error(locking));
        }
        let SetOpInput { tree, columns } = self.transform_set_operation(operation, true)?;
        if let Some(locking) = locking {
            return Err(locking_not_allowed_error(locking));
        }
        let first = leftmost_leaf(&tree);
        let RteKind::Subquery(leaf) = &self.current_level().rtable[first].kind else {
            unreachable!("leaves of set operations are subqueries")
        };
        let names: Vec<Arc<str>> =
            leaf.target_list.iter().filter(|entry| !entry.junk).map(|entry| entry.name.clone()).collect();
        let mut targets = TargetList::default();
        for (index, ((ty, position), name)) in columns.iter().zip(names).enumerate() {
            let column = make_var(first, (index + 1) as i16, *ty, 0, Position::from_offset(*position));
            targets.push(name, Expr::Var(column), false, *position);
        }
        let sort = self.transform_set_operation_sort(query, &mut targets)?;
        let (limit_offset, limit_count) = self.transform_limit_and_offset(&query.limit)?;
        let mut result = self.build_query_from_level(CommandType::Select, targets);
        result.sort = sort;
        result.limit_offset = limit_offset;
        result.limit_count = limit_count;
        result.with_ties = query.limit.with_ties;
        result.set_operation = Some(tree);
        Ok(result)
    }

    /// Analyzes the ORDER BY of a set operation, which can name result columns only.
    fn transform_set_operation_sort(
        &mut self,
        query: &ast::Query,
        targets: &mut TargetList,
    ) -> PgResult<Vec<SortGroup>> {
        let visible = targets.entries.len();
        let columns: Arc<[(Arc<str>, Expr)]> =
            targets.entries.iter().map(|entry| (entry.name.clone(), entry.expr.clone())).collect();
        let mut item = NamespaceItem::for_entry("".into(), 0, types::RECORD);
        item.columns = NamespaceColumns::Values(columns);
        item.rel_visible = false;
        self.current_level().scope.items = vec![item];
        let sort = self.transform_sort_clause(&query.order_by, targets, ParseExprKind::OrderBy)?;
        self.current_level().scope.items.clear();
        if let Some(position) = targets.positions.get(visible) {
            let message = "invalid UNION/INTERSECT/EXCEPT ORDER BY clause";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message)
                .detail("Only result column names can be used, not expressions or functions.")
                .hint("Add the expression/function to every SELECT, or move the UNION into a FROM clause.")
                .at(Some(*position)));
        }
        Ok(sort)
    }

    fn transform_set_operation(
        &mut self,
        operation: &ast::SetOperation,
        is_top: bool,
    ) -> PgResult<SetOpInput> {
        let context = operation.op.as_str();
        let before = self.current_level().scope.recursion_forbidden_by;
        self.forbid_recursion_in_operand(operation, false);
        let left = self.transform_set_op_input(&operation.left)?;
        let recursive = is_top && self.current_level().scope.is_recursive_cte_body;
        if recursive {
            self.set_recursive_columns(&operation.left, &left.tree, &left.columns)?;
        }
        self.forbid_recursion_in_operand(operation, true);
        let right = self.transform_set_op_input(&operation.right)?;
        self.current_level().scope.recursion_forbidden_by = before;
        if left.columns.len() != right.columns.len() {
            let message = format!("each {context} query must have the same number of columns");
            let position = right.columns.first().map_or(operation.right.pos, |(_, position)| *position);
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(position)));
        }
        let mut columns = Vec::with_capacity(left.columns.len());
        let mut keys = Vec::new();
        for (index, ((left_type, left_at), (right_type, right_at))) in
            left.columns.iter().zip(&right.columns).enumerate()
        {
            let (l, r) = (Expr::SetToDefault(*left_type), Expr::SetToDefault(*right_type));
            let common = self.select_common_type(&[(&l, *left_at), (&r, *right_at)], context)?;
            for (side, at) in [(&l, *left_at), (&r, *right_at)] {
                if side.ty().type_oid != types::UNKNOWN {
                    self.coerce_to_common_type(side.clone(), common, context, at)?;
                }
            }
            let sides = [
                self.leaf_column(&left.tree, index).unwrap_or(&l),
                self.leaf_column(&right.tree, index).unwrap_or(&r),
            ];
            let mut ty = self.default_column_type(common)?.with_collation(self.common_collation(sides)?);
            if ty.collation == INDETERMINATE_COLLATION_OID
                && (operation.op != ast::SetOperator::Union || !operation.all)
            {
                self.check_collation_conflict(&sides)?;
            }
            ty.typmod = Self::common_typmod(&[l, r], common);
            // Later errors point at the side that determined the common type.
            let at = if left_type.type_oid == common || right_type.type_oid != common {
                left_at
            } else {
                right_at
            };
            columns.push((ty, *at));
            if operation.op != ast::SetOperator::Union || !operation.all {
                keys.push(self.make_set_op_group_key(ty, index, *at)?);
            }
        }
        let types: Vec<ColumnType> = columns.iter().map(|(ty, _)| *ty).collect();
        let op = match operation.op {
            ast::SetOperator::Union => SetOp::Union,
            ast::SetOperator::Intersect => SetOp::Intersect,
            ast::SetOperator::Except => SetOp::Except,
        };
        let union_of_sets = op == SetOp::Union && !operation.all;
        let left_tree =
            self.coerce_set_op_input(left.tree, &operation.left, &columns, context, union_of_sets)?;
        let right_tree =
            self.coerce_set_op_input(right.tree, &operation.right, &columns, context, union_of_sets)?;
        let tree = SetOperation::Node {
            op,
            all: operation.all,
            left: Box::new(left_tree),
            right: Box::new(right_tree),
            columns: types,
            keys,
        };
        Ok(SetOpInput { tree, columns })
    }

    /// Returns the expression of one output column of a set operation's input, if that input is a leaf query.
    fn leaf_column(&self, tree: &SetOperation, index: usize) -> Option<&Expr> {
        let SetOperation::Leaf(rt) = tree else { return None };
        let RteKind::Subquery(leaf) = &self.enclosing_level(0).rtable[*rt].kind else { return None };
        leaf.target_list.iter().filter(|entry| !entry.junk).nth(index).map(|entry| &entry.expr)
    }

    pub(crate) fn make_set_op_group_key(
        &self,
        ty: ColumnType,
        index: usize,
        position: usize,
    ) -> PgResult<SortGroup> {
        let operators = self.catalog.sort_operators(ty.type_oid)?;
        if operators.equal == 0 {
            let message =
                format!("could not identify an equality operator for type {}", self.type_name(ty.type_oid)?);
            return Err(PgError::new(code::UNDEFINED_FUNCTION, message).at(Some(position)));
        }
        Ok(SortGroup {
            target: index,
            descending: false,
            nulls_first: false,
            sort_operator: operators.less,
            eq_operator: operators.equal,
        })
    }

    /// Analyzes one input of a set operation: a nested set operation or a leaf query.
    fn transform_set_op_input(&mut self, query: &ast::Query) -> PgResult<SetOpInput> {
        if let ast::QueryBody::Select(select) = &query.body
            && let Some(into) = &select.into
        {
            let message = "INTO is only allowed on first SELECT of UNION/INTERSECT/EXCEPT";
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(into.name.pos())));
        }
        if let Some(locking) = query.locking.first() {
            return Err(locking_not_allowed_error(locking));
        }
        match nested_set_operation(query) {
            Some(operation) => self.transform_set_operation(operation, false),
            None => self.transform_set_op_leaf(query),
        }
    }

    fn transform_set_op_leaf(&mut self, query: &ast::Query) -> PgResult<SetOpInput> {
        let leaf = self.analyze_subquery(query, false)?;
        let shown = leaf.target_list.iter().filter(|entry| !entry.junk).enumerate();
        let columns = shown
            .map(|(index, entry)| (entry.expr.ty(), target_position(query, &entry.expr, index)))
            .collect();
        let rt = self.add_set_op_leaf(leaf)?;
        Ok(SetOpInput { tree: SetOperation::Leaf(rt), columns })
    }

    fn add_set_op_leaf(&mut self, leaf: Query) -> PgResult<usize> {
        let name: Arc<str> = format!("*SELECT* {}", self.current_level().rtable.len() + 1).into();
        let item = self.add_subquery(leaf, &name, None, false)?;
        self.current_level().rtable[item.rt_index].in_from_clause = false;
        Ok(item.rt_index)
    }

    /// Coerces one input of a set operation to the operation's result column types.
    fn coerce_set_op_input(
        &mut self,
        tree: SetOperation,
        raw: &ast::Query,
        columns: &[(ColumnType, usize)],
        context: &str,
        union_of_sets: bool,
    ) -> PgResult<SetOperation> {
        let differs = |(own, (ty, _)): (&ColumnType, &(ColumnType, usize))| {
            // Equal values of an extension's type may differ after a cast, as those of `citext` do.
            own.type_oid != ty.type_oid && redoubt_functions::builtin_type(own.type_oid).is_none()
                || own.collation != ty.collation && may_be_nondeterministic(own.collation.max(ty.collation))
        };
        let same_equality =
            !matches!(&tree, SetOperation::Node { columns: own, .. } if own.iter().zip(columns).any(differs));
        match tree {
            SetOperation::Leaf(rt) => {
                self.coerce_leaf(rt, raw, columns, context)?;
                Ok(SetOperation::Leaf(rt))
            }
            SetOperation::Node { columns: ref own, .. }
                if same_equality
                    && own.iter().zip(columns).all(|(own, (ty, _))| own.type_oid == ty.type_oid) =>
            {
                Ok(self.with_result_columns(tree, columns))
            }
            // The cast can be pushed down into both sides of a UNION ALL. It can for a plain UNION too if the parent is
            // also a UNION, which removes any duplicates that the cast creates.
            SetOperation::Node { op: SetOp::Union, all, left, right, .. }
                if all || union_of_sets && same_equality =>
            {
                let Some(inner) = nested_set_operation(raw) else {
                    unreachable!("a node comes from an operation")
                };
                let left = self.coerce_set_op_input(*left, &inner.left, columns, context, !all)?;
                let right = self.coerce_set_op_input(*right, &inner.right, columns, context, !all)?;
                let mut keys = Vec::new();
                if !all {
                    for (index, (ty, at)) in columns.iter().enumerate() {
                        keys.push(self.make_set_op_group_key(*ty, index, *at)?);
                    }
                }
                let types = columns.iter().map(|(ty, _)| *ty).collect();
                Ok(SetOperation::Node {
                    op: SetOp::Union,
                    all,
                    left: Box::new(left),
                    right: Box::new(right),
                    columns: types,
                    keys,
                })
            }
            // Otherwise the operation becomes a subquery, so that its result can be cast.
            SetOperation::Node { .. } => {
                let query = self.analyze_subquery(raw, false)?;
                let rt = self.add_set_op_leaf(query)?;
                self.coerce_leaf(rt, raw, columns, context)?;
                Ok(SetOperation::Leaf(rt))
            }
        }
    }

    /// Returns the set operation with its column types replaced by `columns`, which include the type modifiers of the
    /// overall result.
    fn with_result_columns(&self, tree: SetOperation, columns: &[(ColumnType, usize)]) -> SetOperation {
        match tree {
            SetOperation::Node { op, all, left, right, keys, .. } => {
                let columns = columns.iter().map(|(ty, _)| *ty).collect();
                SetOperation::Node { op, all, left, right, columns, keys }
            }
            leaf => leaf,
        }
    }

    /// Casts the output columns of a leaf query of a set operation. A leaf that sorts, groups or deduplicates the
    /// values before the cast is first wrapped in a subquery.
    fn coerce_leaf(
        &mut self,
        rt: usize,
        raw: &ast::Query,
        columns: &[(ColumnType, usize)],
        context: &str,
    ) -> PgResult<()> {
        let RteKind::Subquery(leaf) = &mut self.current_level().rtable[rt].kind else {
            unreachable!("leaves of set operations are subqueries")
        };
        let own: Vec<ColumnType> =
            leaf.target_list.iter().filter(|entry| !entry.junk).map(|entry| entry.expr.ty()).collect();
        if own.iter().zip(columns).all(|(own, (ty, _))| own.type_oid == ty.type_oid) {
            return Ok(());
        }
        let mut leaf = std::mem::take(&mut **leaf);
        let plain = leaf.set_operation.is_none()
            && leaf.sort.is_empty()
            && leaf.group_by.is_empty()
            && leaf.distinct.is_none()
            && leaf.windows.is_empty()
            && !leaf.has_target_srfs;
        let literals =
            leaf.target_list.iter().filter(|entry| !entry.junk).zip(columns).all(|(entry, (ty, _))| {
                let own = entry.expr.ty().type_oid;
                own == ty.type_oid || own == types::UNKNOWN
            });
        if !plain && !literals {
            leaf = wrap_in_subquery(leaf);
        }
        let shown = leaf.target_list.iter_mut().filter(|entry| !entry.junk);
        let mut types = Vec::with_capacity(columns.len());
        for (index, (entry, (ty, _))) in shown.zip(columns).enumerate() {
            let value = entry.expr.clone();
            let at = target_position(raw, &value, index);
            entry.expr = if value.ty().type_oid == types::UNKNOWN {
                self.coerce(value, ty.type_oid, -1, CoercionContext::Implicit, false, Some(at))?
            } else {
                self.coerce_to_common_type(value, ty.type_oid, context, at)?
            };
            types.push(entry.expr.ty());
        }
        let entry = &mut self.current_level().rtable[rt];
        entry.columns = types;
        entry.kind = RteKind::Subquery(Box::new(leaf));
        Ok(())
    }
}

fn locking_not_allowed_error(locking: &ast::Locking) -> PgError {
    let message = format!("{} is not allowed with UNION/INTERSECT/EXCEPT", locking.strength.as_str());
    PgError::new(code::FEATURE_NOT_SUPPORTED, message)
}

/// Returns the query's set operation if the query has no other clauses, so that it can be merged into the enclosing set
/// operation tree.
pub(crate) fn nested_set_operation(query: &ast::Query) -> Option<&ast::SetOperation> {
    match &query.body {
        ast::QueryBody::SetOp(operation)
            if query.with.is_none() && query.order_by.is_empty() && query.limit.is_empty() =>
        {
            Some(operation)
        }
        _ => None,
    }
}

fn leftmost_leaf(tree: &SetOperation) -> usize {
    match tree {
        SetOperation::Leaf(rt) => *rt,
        SetOperation::Node { left, .. } => leftmost_leaf(left),
    }
}

/// Source position of an output column. For columns from `*`, this is the start of the query.
pub(crate) fn target_position(query: &ast::Query, value: &Expr, index: usize) -> usize {
    if let Expr::Var(var) = value
        && let Some(offset) = var.position.offset()
    {
        return offset;
    }
    match &query.body {
        ast::QueryBody::Select(select) => {
            let has_star = select
                .targets
                .iter()
                .any(|target| matches!(&target.expr, ast::Expr::Column(column) if column.star));
            let target = if has_star { None } else { select.targets.get(index) };
            target.map_or(select.pos, |target| target.expr.location())
        }
        ast::QueryBody::Values { rows, pos } => {
            rows.first().and_then(|row| row.get(index)).map_or(*pos, ast::Expr::location)
        }
        ast::QueryBody::SetOp(operation) => target_position(&operation.left, value, index),
    }
}

/// Wraps a query as `SELECT * FROM (query)`.
pub(crate) fn wrap_in_subquery(query: Query) -> Query {
    let shown: Vec<(Arc<str>, ColumnType)> = query
        .target_list
        .iter()
        .filter(|entry| !entry.junk)
        .map(|entry| (entry.name.clone(), entry.expr.ty()))
        .collect();
    let mut outer = Query::default();
    let target = |(index, (name, ty)): (usize, &(Arc<str>, ColumnType))| TargetEntry {
        expr: Expr::Var(make_var(0, (index + 1) as i16, *ty, 0, Position::default())),
        name: name.clone(),
        junk: false,
        target_attno: 0,
        origin: (0, 0),
    };
    outer.target_list = shown.iter().enumerate().map(target).collect();
    outer.jointree.items.push(FromItem::Rte(0));
    let (names, columns) = shown.into_iter().unzip();
    let kind = RteKind::Subquery(Box::new(increment_outer_levels(query)));
    let entry = RangeTblEntry::new(kind, "*SELECT*".into(), names, columns);
    outer.rtable.push(RangeTblEntry { in_from_clause: true, ..entry });
    outer
}

/// Adjusts a query that is being nested one level deeper, by incrementing `levels_up` in its references to outer
/// queries.
fn increment_outer_levels(mut query: Query) -> Query {
    crate::visit::shift_outer_levels(&mut query, 1);
    query
}
