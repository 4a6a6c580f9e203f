//! Conditions on window functions that only rise or only fall within a partition: once one fails, it fails for the rest
//! of the partition, which need not be computed (PostgreSQL's `find_window_run_conditions`).

use crate::builder::Builder;
use crate::facts::operator_call;
use crate::planner::prep::pushdown::target_of;
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use redoubt_functions::Oid;

/// `row_number`, `rank`, `dense_rank`.
const RANKS: [Oid; 3] = [3100, 3101, 3102];
/// `count(*)`, `count("any")`.
const COUNTS: [Oid; 2] = [2803, 2147];
const INTEGER_OPS: Oid = 1976;
const AT_MOST: u8 = 2;
const EQUAL: u8 = 3;
const AT_LEAST: u8 = 4;

impl Builder<'_> {
    /// Gives a condition on a subquery's column to the window that computes it. Tells whether that settles it.
    pub(crate) fn stop_window_by(&self, query: &mut Query, range: usize, condition: &Expr) -> PgResult<bool> {
        let is_cut = query.limit_count.is_some() || query.limit_offset.is_some() || query.distinct.is_some();
        let Expr::Call(call) = condition else { return Ok(false) };
        let CallForm::Operator { oid, .. } = call.form else { return Ok(false) };
        let (var, is_left) = match &call.args[..] {
            [Expr::Var(var), Expr::Const { .. } | Expr::Param { .. }] => (var, true),
            [Expr::Const { .. } | Expr::Param { .. }, Expr::Var(var)] => (var, false),
            _ => return Ok(false),
        };
        let Some(target) = target_of(query, var.attno).filter(|_| var.rt == range && !is_cut) else {
            return Ok(false);
        };
        let Expr::WindowFunc(function) = &query.target_list[target].expr else { return Ok(false) };
        let (window, catalog) = (&mut query.windows[function.window], self.ctx.catalog);
        let members = catalog.btree_members(oid)?;
        let Some(member) = members.iter().find(|member| member.family == INTEGER_OPS) else {
            return Ok(false);
        };
        let (rises, falls) = trend(function, window);
        let (left_gains, left_loses) = if is_left { (rises, falls) } else { (falls, rises) };
        if (member.strategy > EQUAL || left_gains) && (member.strategy < EQUAL || left_loses) {
            window.run_conditions.push((target, condition.clone()));
            return Ok(true);
        }
        if member.strategy == EQUAL && (rises || falls) {
            let strategy = if left_gains { AT_MOST } else { AT_LEAST };
            let operator =
                catalog.btree_operator(INTEGER_OPS, strategy, member.left_type, member.right_type)?;
            let bound = operator_call(catalog, operator, call.args[0].clone(), call.args[1].clone(), 0)?;
            window.run_conditions.extend(bound.map(|bound| (target, bound)));
        }
        Ok(false)
    }
}

/// Whether a function's value never falls, and whether it never rises, within a partition.
fn trend(function: &WindowFunc, window: &WindowClause) -> (bool, bool) {
    let frame = &window.frame;
    let counts_frame = COUNTS.contains(&function.proc_oid)
        && function.filter.is_none()
        && frame.exclude == FrameExclude::NoOthers
        && function.args.iter().all(|arg| matches!(arg, Expr::Const { .. }));
    match counts_frame {
        false => (RANKS.contains(&function.proc_oid), false),
        true if window.order_by.is_empty() && frame.mode == FrameMode::Range => (true, true),
        true => (frame.start == FrameBound::UnboundedPreceding, frame.end == FrameBound::UnboundedFollowing),
    }
}
