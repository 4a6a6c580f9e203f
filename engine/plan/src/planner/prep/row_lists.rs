//! A long `(a, b) IN ((1, 2), ...)` in WHERE is an OR with an arm for each row. It is planned as `(a, b) IN (VALUES
//! ...)`, which becomes a join: by hashing, or by an index.
//!
//! The equalities and the casts of the values must be immutable.

use super::range_table::synthetic_entry;
use crate::builder::column_var;
use crate::planner::conditions::clause::as_binary_operator;
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::path::base::empty_query;
use crate::planner::plan::sublink::operator_symbol;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use std::sync::Arc;

/// The minimum number of arms for which an OR of row equalities is converted to `IN (VALUES ...)`. A shorter OR is
/// cheap to evaluate, and gets better row estimates unconverted.
const MIN_OR_ARMS_TO_CONVERT: usize = 64;

/// Converts each long `(a, b) IN ((1, 2), ...)` of a statement to a subquery over VALUES. This runs before the
/// range-table entries get their statement-wide numbers.
pub(crate) fn convert_row_lists_to_subqueries(statement: &mut Query) {
    visit::for_each_query(statement, 0, &mut |query, _| {
        if let Some(condition) = &mut query.jointree.quals {
            convert_row_lists_in_condition(condition, &query.rtable);
        }
    });
}

fn convert_row_lists_in_condition(condition: &mut Expr, rtable: &[RangeTblEntry]) {
    match condition {
        Expr::And(parts) => parts.iter_mut().for_each(|part| convert_row_lists_in_condition(part, rtable)),
        Expr::Or(arms) if arms.len() >= MIN_OR_ARMS_TO_CONVERT => {
            if let Some(link) = or_arms_to_values_sublink(arms, rtable) {
                *condition = Expr::SubLink(Box::new(link));
            }
        }
        _ => {}
    }
}

fn or_arms_to_values_sublink(arms: &[Expr], rtable: &[RangeTblEntry]) -> Option<SubLink> {
    let Expr::And(first) = &arms[0] else { return None };
    // Only plain tables qualify. Constants can prune partitions and be sent to foreign servers, but a join cannot.
    let is_of_table = |expr: &Expr| {
        matches!(strip_relabel(expr), Expr::Var(var)
            if var.levels_up == 0 && matches!(rtable[var.rt].kind, RteKind::Relation { relkind: 'r' | 'm', .. }))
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
        ..empty_query()
    }
}
