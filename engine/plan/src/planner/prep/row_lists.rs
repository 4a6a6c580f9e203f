//! A long `(a, b) IN ((1, 2), ...)` in WHERE is an OR with an arm for each row. It is planned as `(a, b) IN (VALUES
//! ...)`, which becomes a join: by hashing, or by an index.
//!
//! If rows are rechecked or addressed, the subquery must stay a filter, which is hashed. Implied conditions then serve
//! the indexes: `a = ANY (ARRAY[1, ...]) AND b = ANY (ARRAY[2, ...]) AND (a, b) IN (VALUES ...)`.
//! PostgreSQL 18 keeps a written `x IN (VALUES ...)` of one column in a filter, so it gets the same treatment.
//!
//! The equalities and the casts of the values must be immutable.

use super::pullup::is_plain_select;
use super::range_table::synthetic_entry;
use crate::builder::column_var;
use crate::metadata::{PlannerContext, Rewrite, RowUse};
use crate::planner::conditions::clause::as_binary_operator;
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::plan::sublink::operator_symbol;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;
use redoubt_version::Behavior;
use std::sync::Arc;

/// The minimum number of arms for which an OR of row equalities is converted to `IN (VALUES ...)`. A shorter OR is
/// cheap to evaluate, and gets better row estimates unconverted.
const MIN_OR_ARMS_TO_CONVERT: usize = 64;

/// Converts each long `(a, b) IN ((1, 2), ...)` of a statement to a subquery over VALUES. This runs before the
/// range-table entries get their statement-wide numbers.
pub(crate) fn convert_row_lists_to_subqueries(
    statement: &mut Query,
    ctx: &PlannerContext<'_>,
    row_use: RowUse,
) -> PgResult<()> {
    let is_allowed = |rewrite| ctx.settings.rewrites.permit(rewrite, row_use).is_some();
    if !is_allowed(Rewrite::RowListsToSubqueries) {
        return Ok(());
    }
    let may_join = is_allowed(Rewrite::DerivedSublinkJoins);
    let replacement = |link| if may_join { Ok(as_derived_condition(link)) } else { as_filter(link, ctx) };
    let mut result = Ok(());
    visit::for_each_query(statement, 0, &mut |query, _| {
        if let Some(condition) = query.jointree.quals.as_mut().filter(|_| result.is_ok()) {
            result = convert_row_lists_in_condition(condition, &query.rtable, &replacement);
        }
    });
    result
}

fn convert_row_lists_in_condition(
    condition: &mut Expr,
    rtable: &[RangeTblEntry],
    replacement: &dyn Fn(SubLink) -> PgResult<Expr>,
) -> PgResult<()> {
    match condition {
        Expr::And(parts) => {
            for part in parts {
                convert_row_lists_in_condition(part, rtable, replacement)?;
            }
        }
        Expr::Or(arms) if arms.len() >= MIN_OR_ARMS_TO_CONVERT => {
            if let Some(link) = or_arms_to_values_sublink(arms, rtable) {
                *condition = replacement(link)?;
            }
        }
        Expr::SubLink(link) if Behavior::ValuesListsAreArrays.is_enabled() && is_list_of_values(link) => {
            *condition = replacement((**link).clone())?;
        }
        _ => {}
    }
    Ok(())
}

/// Whether a subquery is `x IN (VALUES (1), (2), ...)`, with one column and no other clause.
fn is_list_of_values(link: &SubLink) -> bool {
    let ([test], [RangeTblEntry { kind: RteKind::Values(rows), .. }]) =
        (&link.tests[..], &link.query.rtable[..])
    else {
        return false;
    };
    let is_value = |row: &Vec<Expr>| matches!(&row[..], [value] if is_constant_or_param(value) && value.ty().type_oid == test.call.args[1].ty().type_oid);
    link.kind == SubLinkKind::Any
        && rows.len() > 1
        && rows.iter().all(is_value)
        && !properties::is_volatile(&test.left)
        && is_plain_select(&link.query)
        && link.query.jointree.quals.is_none()
        && link.query.limit_count.is_none()
        && matches!(
            link.query.target_list[..],
            [TargetEntry { expr: Expr::Var(Var { levels_up: 0, attno: 1, .. }), .. }]
        )
}

/// Keeps the subquery below an OR until constants are folded, so that it does not count as a written conjunct.
fn as_derived_condition(link: SubLink) -> Expr {
    Expr::Or(vec![Expr::SubLink(Box::new(link))])
}

/// Returns a condition that tests a list without a join: `= ANY` for each column, and then the subquery.
fn as_filter(link: SubLink, ctx: &PlannerContext<'_>) -> PgResult<Expr> {
    let RteKind::Values(rows) = &link.query.rtable[0].kind else { unreachable!("the subquery reads VALUES") };
    let mut conditions = Vec::new();
    for (at, test) in link.tests.iter().enumerate() {
        // This is tested first. For a row with a NULL, the subquery would compare with every row of the list.
        if test.call.strict && link.tests.len() > 1 {
            conditions.push(Expr::IsNull { arg: Box::new(test.left.clone()), negated: true, row: false });
        }
        let element = test.call.args[1].ty();
        let Some(type_oid) = ctx.catalog.array_type(element.type_oid)? else { continue };
        let values = Vec::from_iter(rows.iter().map(|row| row[at].clone()));
        let array = array_of(values, element, ColumnType { type_oid, ..element });
        let call = Box::new(Call { args: vec![test.left.clone(), array], ..test.call.clone() });
        conditions.push(Expr::ScalarArrayOp { call, any: true });
    }
    conditions.push(as_derived_condition(link));
    Ok(Expr::And(conditions))
}

/// Returns an array that is built only once: by constant folding, or by a subquery if it has parameters.
fn array_of(values: Vec<Expr>, element: ColumnType, ty: ColumnType) -> Expr {
    let has_param = |value: &Expr| visit::any_node(value, &mut |node, _| matches!(node, Expr::Param { .. }));
    if !values.iter().any(has_param) {
        return Expr::Array { elements: values, element_type: element.type_oid, multidim: false, ty };
    }
    Expr::SubLink(Box::new(SubLink {
        identity: Default::default(),
        kind: SubLinkKind::Array,
        query: values_query(values.into_iter().map(|value| vec![value]).collect(), &[element]),
        tests: Vec::new(),
        ty,
        assignment: None,
    }))
}

fn or_arms_to_values_sublink(arms: &[Expr], rtable: &[RangeTblEntry]) -> Option<SubLink> {
    let Expr::And(first) = &arms[0] else { return None };
    // Only plain tables qualify. Constants can prune partitions and be sent to foreign servers, but a join cannot.
    let is_of_table = |expr: &Expr| {
        matches!(strip_relabel(expr), Expr::Var(var)
            if var.levels_up == 0 && matches!(rtable[var.rt].kind, RteKind::Relation { relkind: RelKind::Table | RelKind::MatView, .. }))
    };
    let equality = |test| {
        as_binary_operator(test)
            .filter(|(call, _)| operator_symbol(call) == "=" && call.properties.is_immutable())
    };
    let models: Vec<_> = first.iter().map(equality).collect::<Option<_>>()?;
    if !models.iter().all(|(call, _)| is_of_table(&call.args[0])) {
        return None;
    }
    let columns: Vec<ColumnType> = models.iter().map(|(call, _)| call.args[1].ty()).collect();
    let row_of = |arm: &Expr| {
        let Expr::And(tests) = arm else { return None };
        let value = |((test, (model, operator)), ty): ((&Expr, &(&Call, _)), &ColumnType)| {
            let (call, _) = as_binary_operator(test).filter(|(_, own)| own == operator)?;
            let is_like = call.args[0] == model.args[0] && call.input_collation == model.input_collation;
            (is_like && call.args[1].ty() == *ty && is_constant_or_param(&call.args[1]))
                .then(|| call.args[1].clone())
        };
        (tests.len() == models.len()).then(|| tests.iter().zip(&models).zip(&columns).map(value).collect())?
    };
    let rows: Vec<Vec<Expr>> = arms.iter().map(row_of).collect::<Option<_>>()?;
    let test = |(call, _): &(&Call, _)| {
        let (left, column) = (call.args[0].clone(), Expr::CaseTest(call.args[1].ty()));
        SubLinkTest { call: Call { args: vec![left.clone(), column], ..Call::clone(call) }, left }
    };
    let (query, tests) = (values_query(rows, &columns), models.iter().map(test).collect());
    Some(SubLink {
        identity: Default::default(),
        kind: SubLinkKind::Any,
        query,
        tests,
        ty: BOOL_TYPE,
        assignment: None,
    })
}

/// Whether an expression is a constant or a parameter, possibly under implicit casts.
fn is_constant_or_param(expr: &Expr) -> bool {
    match strip_relabel(expr) {
        Expr::Const { .. } | Expr::Param { .. } => true,
        Expr::Call(call) => {
            call.form == CallForm::ImplicitCast
                && call.properties.is_immutable()
                && call.args.iter().all(is_constant_or_param)
        }
        _ => false,
    }
}

fn values_query(rows: Vec<Vec<Expr>>, columns: &[ColumnType]) -> Query {
    let names: Vec<Arc<str>> = (1..=columns.len()).map(|number| format!("column{number}").into()).collect();
    let target = |(attno, (name, ty)): (i16, (&Arc<str>, &ColumnType))| TargetEntry {
        expr: column_var(0, attno, *ty),
        name: name.clone(),
        junk: false,
        target_attno: 0,
        origin: (0, 0),
    };
    Query {
        target_list: (1..).zip(names.iter().zip(columns)).map(target).collect(),
        rtable: vec![synthetic_entry(RteKind::Values(rows), "*VALUES*", names, columns)],
        jointree: FromExpr { items: vec![FromItem::Rte(0)], quals: None },
        ..Query::default()
    }
}
