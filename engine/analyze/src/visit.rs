//! Walking and rewriting whole query trees, subqueries included.
//!
//! Walkers track the query depth: 0 for the starting expression, plus one inside each subquery, so that references with
//! `levels_up` can be resolved. The callback is called on a node before its children, and returns whether to descend
//! into them.

use crate::query::*;

/// Generates the read-only and the mutable tree walker from one description of the tree, so that the two cannot
/// disagree about what the children of a node are.
macro_rules! walkers {
    ($expr:ident, $query:ident, $from_item:ident, $calls:ident, $bound:ident, $iter:ident, $as_option:ident, [$($r:tt)+]) => {
        /// Calls `f` on the expression, and recursively on the children of each node for which `f` returns true.
        pub fn $expr(expr: $($r)+ Expr, depth: usize, f: &mut dyn FnMut($($r)+ Expr, usize) -> bool) {
            if !f(expr, depth) {
                return;
            }
            match expr {
                Expr::Const { .. }
                | Expr::Var(_)
                | Expr::Param { .. }
                | Expr::CaseTest(_)
                | Expr::Grouping { .. }
                | Expr::SqlValue { .. }
                | Expr::SetToDefault(_) => {}
                Expr::Call(call) => $calls($($r)+ **call, depth, f),
                Expr::Relabel { arg, .. }
                | Expr::CoerceViaIo { arg, .. }
                | Expr::Not(arg)
                | Expr::IsNull { arg, .. }
                | Expr::BooleanTest { arg, .. }
                | Expr::FieldSelect { arg, .. }
                | Expr::Collate { arg, .. } => $expr(arg, depth, f),
                Expr::ArrayCoerce { arg, element, .. } => {
                    $expr(arg, depth, f);
                    $expr(element, depth, f);
                }
                Expr::Placeholder { presence, value } => {
                    $expr(presence, depth, f);
                    $expr(value, depth, f);
                }
                Expr::And(args) | Expr::Or(args) => args.$iter().for_each(|arg| $expr(arg, depth, f)),
                Expr::Distinct { equality, .. } | Expr::NullIf { equality, .. } => {
                    $calls($($r)+ **equality, depth, f)
                }
                Expr::Case { arg, whens, otherwise, .. } => {
                    if let Some(arg) = arg {
                        $expr(arg, depth, f);
                    }
                    for (condition, result) in whens {
                        $expr(condition, depth, f);
                        $expr(result, depth, f);
                    }
                    $expr(otherwise, depth, f);
                }
                Expr::Coalesce { args, .. } | Expr::MinMax { args, .. } => {
                    args.$iter().for_each(|arg| $expr(arg, depth, f))
                }
                Expr::ScalarArrayOp { call, .. } => $calls($($r)+ **call, depth, f),
                Expr::Array { elements, .. } => elements.$iter().for_each(|arg| $expr(arg, depth, f)),
                Expr::Row { fields, .. } => fields.$iter().for_each(|arg| $expr(arg, depth, f)),
                Expr::RowCompare { calls, equalities, .. } => {
                    calls.$iter().for_each(|call| $calls(call, depth, f));
                    equalities.$iter().for_each(|call| $calls(call, depth, f));
                }
                Expr::Subscript { arg, indexes, .. } => {
                    $expr(arg, depth, f);
                    for (lower, upper) in indexes {
                        if let Some(lower) = lower {
                            $expr(lower, depth, f);
                        }
                        if let Some(upper) = upper {
                            $expr(upper, depth, f);
                        }
                    }
                }
                Expr::Store(store) => {
                    let FieldOrElementAssignment { old, part, new, .. } = $($r)+ **store;
                    $expr(old, depth, f);
                    if let AssignedPart::Subscript { indexes, .. } = part {
                        for (lower, upper) in indexes {
                            if let Some(lower) = lower {
                                $expr(lower, depth, f);
                            }
                            if let Some(upper) = upper {
                                $expr(upper, depth, f);
                            }
                        }
                    }
                    $expr(new, depth, f);
                }
                Expr::Aggregate(aggregate) => {
                    let Aggregate { args, order_by, filter, .. } = $($r)+ **aggregate;
                    args.$iter().for_each(|arg| $expr(arg, depth, f));
                    order_by.$iter().for_each(|key| $expr($($r)+ key.expr, depth, f));
                    if let Some(filter) = filter {
                        $expr(filter, depth, f);
                    }
                }
                Expr::WindowFunc(function) => {
                    let WindowFunc { args, filter, .. } = $($r)+ **function;
                    args.$iter().for_each(|arg| $expr(arg, depth, f));
                    if let Some(filter) = filter {
                        $expr(filter, depth, f);
                    }
                }
                Expr::SubLink(link) => {
                    let SubLink { query, tests, .. } = $($r)+ **link;
                    for test in tests.$iter() {
                        // The call's first argument repeats `left`; a rewriter must see both.
                        $expr($($r)+ test.left, depth, f);
                        $calls($($r)+ test.call, depth, f);
                    }
                    $query(query, depth + 1, f);
                }
            }
        }

        fn $calls(call: $($r)+ Call, depth: usize, f: &mut dyn FnMut($($r)+ Expr, usize) -> bool) {
            call.args.$iter().for_each(|arg| $expr(arg, depth, f));
        }

        /// Walks every expression of a query, including those in its range table. `depth` is the nesting depth of the
        /// query.
        pub fn $query(query: $($r)+ Query, depth: usize, f: &mut dyn FnMut($($r)+ Expr, usize) -> bool) {
            for entry in query.rtable.$iter() {
                match $($r)+ entry.kind {
                    RteKind::Subquery(inner) => $query(inner, depth + 1, f),
                    RteKind::Function { functions, .. } => {
                        functions.$iter().for_each(|function| $expr($($r)+ function.call, depth, f))
                    }
                    RteKind::Values(rows) => {
                        rows.$iter().for_each(|row| row.$iter().for_each(|value| $expr(value, depth, f)))
                    }
                    RteKind::Cte { outer_references: outer, .. } => outer.$iter().for_each(|column| $expr(column, depth, f)),
                    RteKind::Relation { .. } | RteKind::Past(_) | RteKind::Join | RteKind::Excluded | RteKind::Returned(_) => {}
                }
                entry.security_quals.$iter().for_each(|qual| $expr(qual, depth, f));
                if let Some(sample) = entry.sample.$as_option() {
                    sample.args.$iter().for_each(|arg| $expr(arg, depth, f));
                }
            }
            if let Some(rewritten) = query.rule_queries.$as_option() {
                rewritten.additional_queries.$iter().for_each(|other| $query(other, depth, f));
            }
            for cte in query.ctes.$iter() {
                $query($($r)+ cte.query, depth + 1, f);
            }
            query.target_list.$iter().for_each(|entry| $expr($($r)+ entry.expr, depth, f));
            query.returning.$iter().for_each(|entry| $expr($($r)+ entry.expr, depth, f));
            for step in query.merge.$iter() {
                step.condition.$iter().for_each(|condition| $expr(condition, depth, f));
                step.assigned.$iter().for_each(|entry| $expr($($r)+ entry.expr, depth, f));
            }
            query.view_check_options.$iter().for_each(|check| $expr($($r)+ check.condition, depth, f));
            query.policy_checks.$iter().for_each(|check| $expr($($r)+ check.condition, depth, f));
            query.jointree.items.$iter().for_each(|item| $from_item(item, depth, f));
            for expr in [
                query.jointree.quals.$as_option(),
                query.having.$as_option(),
                query.limit_offset.$as_option(),
                query.limit_count.$as_option(),
            ] {
                if let Some(expr) = expr {
                    $expr(expr, depth, f);
                }
            }
            for window in query.windows.$iter() {
                $bound($($r)+ window.frame.start, depth, f);
                $bound($($r)+ window.frame.end, depth, f);
            }
            if let Some(conflict) = query.on_conflict.$as_option() {
                conflict.set.$iter().for_each(|entry| $expr($($r)+ entry.expr, depth, f));
                if let Some(condition) = conflict.where_clause.$as_option() {
                    $expr(condition, depth, f);
                }
            }
        }

        fn $bound(bound: $($r)+ FrameBound, depth: usize, f: &mut dyn FnMut($($r)+ Expr, usize) -> bool) {
            if let FrameBound::Preceding(offset) | FrameBound::Following(offset) = bound {
                $expr(offset, depth, f);
            }
        }

        /// Walks the join conditions of a FROM item.
        pub fn $from_item(item: $($r)+ FromItem, depth: usize, f: &mut dyn FnMut($($r)+ Expr, usize) -> bool) {
            if let FromItem::Join { left, right, quals, .. } = item {
                $from_item(left, depth, f);
                $from_item(right, depth, f);
                if let Some(quals) = quals {
                    $expr(quals, depth, f);
                }
            }
        }
    };
}

walkers!(visit, visit_query, visit_from_item, visit_call, visit_bound, iter, as_ref, [&]);
walkers!(rewrite, rewrite_query, rewrite_from_item, rewrite_call, rewrite_bound, iter_mut, as_mut, [&mut]);

/// Whether any node of the expression satisfies the test; subqueries are searched too.
pub fn any_node(expr: &Expr, test: &mut dyn FnMut(&Expr, usize) -> bool) -> bool {
    let mut found = false;
    visit(expr, 0, &mut |node, depth| {
        found = found || test(node, depth);
        !found
    });
    found
}

/// Whether any expression of the query satisfies the test.
pub fn any_node_in_query(query: &Query, test: &mut dyn FnMut(&Expr, usize) -> bool) -> bool {
    let mut found = false;
    visit_query(query, 0, &mut |node, depth| {
        found = found || test(node, depth);
        !found
    });
    found
}

/// Calls `f` on the direct children of an expression, excluding subqueries.
pub fn for_each_child_mut(expr: &mut Expr, f: &mut dyn FnMut(&mut Expr)) {
    let mut at_root = true;
    rewrite(expr, 0, &mut |node, depth| {
        if std::mem::take(&mut at_root) {
            return true;
        }
        if depth == 0 {
            f(node);
        }
        false
    });
}

/// Returns the function calls that this node itself makes, such as its comparison operators. Most of these calls are
/// not `Expr` nodes, so a tree walk would visit only their arguments.
pub fn calls_made_by_node(node: &Expr) -> impl Iterator<Item = &Call> {
    let (calls, equalities, tests): (&[Call], &[Call], &[SubLinkTest]) = match node {
        Expr::Call(call)
        | Expr::Distinct { equality: call, .. }
        | Expr::NullIf { equality: call, .. }
        | Expr::ScalarArrayOp { call, .. } => (std::slice::from_ref(call), &[], &[]),
        Expr::RowCompare { calls, equalities, .. } => (calls, equalities, &[]),
        Expr::SubLink(link) => (&[], &[], &link.tests),
        _ => (&[], &[], &[]),
    };
    calls.iter().chain(equalities).chain(tests.iter().map(|test| &test.call))
}

/// Adjusts a query that moves `by` levels deeper: its references to outer levels are increased by `by`. References
/// within the query are unchanged.
pub fn shift_outer_levels(query: &mut Query, by: usize) {
    rewrite_query(query, 0, &mut |node, depth| {
        match node {
            // A reference at `depth` with `levels_up > depth` leaves the query.
            Expr::Var(Var { levels_up, .. }) | Expr::Grouping { levels_up, .. } if *levels_up > depth => {
                *levels_up += by;
            }
            Expr::Aggregate(aggregate) if aggregate.levels_up > depth => aggregate.levels_up += by,
            _ => {}
        }
        true
    });
    for_each_query(query, 0, &mut |query, depth| {
        for entry in &mut query.rtable {
            if let RteKind::Cte { levels_up, .. } = &mut entry.kind
                && *levels_up > depth
            {
                *levels_up += by;
            }
        }
    });
}

/// Calls `f` on a query and every query inside it, with its depth.
pub fn for_each_query(query: &mut Query, depth: usize, f: &mut dyn FnMut(&mut Query, usize)) {
    for_each_rtable_and_cte_query(query, depth, f);
    // Handle subqueries inside expressions at any depth; the walk itself descends into them.
    rewrite_query(query, depth, &mut |node, depth| {
        if let Expr::SubLink(link) = node {
            for_each_rtable_and_cte_query(&mut link.query, depth + 1, f);
        }
        true
    });
}

/// Calls `f` on the query and on the queries reachable from it through range tables and WITH clauses. Subqueries in
/// expressions are not visited.
fn for_each_rtable_and_cte_query(query: &mut Query, depth: usize, f: &mut dyn FnMut(&mut Query, usize)) {
    f(query, depth);
    for entry in &mut query.rtable {
        if let RteKind::Subquery(inner) = &mut entry.kind {
            for_each_rtable_and_cte_query(inner, depth + 1, f);
        }
    }
    for other in query.rule_queries.iter_mut().flat_map(|rewritten| &mut rewritten.additional_queries) {
        for_each_rtable_and_cte_query(other, depth, f);
    }
    for cte in &mut query.ctes {
        for_each_rtable_and_cte_query(&mut cte.query, depth + 1, f);
    }
}

/// Replaces each parameter with a reference to a column of range-table entry 0, so that `$n` becomes column n.
pub fn params_to_columns(expr: &mut Expr) {
    rewrite(expr, 0, &mut |node, _| {
        if let Expr::Param { number, ty } = node {
            *node = Expr::Var(Var {
                rt: 0,
                attno: *number as i16,
                type_oid: ty.type_oid,
                typmod: ty.typmod,
                collation: ty.collation,
                levels_up: 0,
                position: Position::default(),
            });
        }
        true
    });
}

/// Replaces parameters with their values. A transition table stays a parameter, and is annotated with its row count.
pub fn params_to_constants(query: &mut Query, values: &[redoubt_functions::Datum]) {
    rewrite_query(query, 0, &mut |node, _| {
        node.add_transition_row_count(values);
        if let Expr::Param { number, ty } = node
            && let Some(value) = values.get(*number - 1)
            && !matches!(value, redoubt_functions::Datum::Table(_))
        {
            *node = Expr::Const { value: value.clone(), ty: *ty };
        }
        true
    });
}

/// A rewrite callback for inlining a function body. If `node` is a parameter, it is replaced with the caller's
/// argument. `depth` is the subquery nesting depth of `node` within the body.
pub fn replace_param_with_argument(node: &mut Expr, depth: usize, args: &[Expr]) -> bool {
    let Expr::Param { number, ty } = node else { return true };
    let mut arg = args[*number - 1].clone();
    rewrite(&mut arg, 0, &mut |inner, at| {
        if let Expr::Var(var) = inner
            && var.levels_up >= at
        {
            var.levels_up += depth;
        }
        true
    });
    *node = if arg.ty().collation == ty.collation { arg } else { arg.relabel_if_needed(*ty) };
    // Do not descend: parameters in the substituted argument belong to the caller.
    false
}
