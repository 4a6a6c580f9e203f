//! Run conditions: conditions on window functions that are monotonic within a partition. Once such a condition is
//! false, it stays false for the rest of the partition, which therefore need not be computed (PostgreSQL's
//! `find_window_run_conditions`).

use super::windows::window_calls;
use crate::builder::Builder;
use crate::metadata::operator_call;
use crate::planner::prep::pushdown::target_index;
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};

const ROW_NUMBER_OID: Oid = 3100;
const RANK_OID: Oid = 3101;
const DENSE_RANK: Oid = 3102;
const RANK_FUNCTIONS: [Oid; 3] = [ROW_NUMBER_OID, RANK_OID, DENSE_RANK];
/// The OIDs of `percent_rank`, `cume_dist` and `ntile`, which need the size of the partition.
const DISTRIBUTION_FUNCTION_OIDS: [Oid; 3] = [3103, 3104, 3105];
/// The OIDs of `count(*)` and `count("any")`.
const COUNT_FUNCTIONS: [Oid; 2] = [2803, 2147];
const INTEGER_OPS: Oid = 1976;
const LESS_EQUAL_STRATEGY: u8 = 2;
const EQUAL_STRATEGY: u8 = 3;
const GREATER_EQUAL_STRATEGY: u8 = 4;

impl Builder<'_> {
    /// Adds a condition on a subquery's column as a run condition of the window that computes it. Returns whether the
    /// original condition can be dropped.
    pub(crate) fn push_run_condition(
        &self,
        query: &mut Query,
        range: usize,
        condition: &Expr,
    ) -> PgResult<bool> {
        let is_cut = query.limit_count.is_some() || query.limit_offset.is_some() || query.distinct.is_some();
        let Expr::Call(call) = condition else { return Ok(false) };
        let CallForm::Operator { oid, .. } = call.form else { return Ok(false) };
        let (var, is_left) = match &call.args[..] {
            [Expr::Var(var), Expr::Const { .. } | Expr::Param { .. }] => (var, true),
            [Expr::Const { .. } | Expr::Param { .. }, Expr::Var(var)] => (var, false),
            _ => return Ok(false),
        };
        let Some(target) = target_index(query, var.attno).filter(|_| var.rt == range && !is_cut) else {
            return Ok(false);
        };
        let Expr::WindowFunc(function) = &query.target_list[target].expr else { return Ok(false) };
        let (window, catalog) = (&mut query.windows[function.window], self.ctx.catalog);
        let members = catalog.btree_members(oid)?;
        let Some(member) = members.iter().find(|member| member.family == INTEGER_OPS) else {
            return Ok(false);
        };
        let (rises, falls) = monotonicity(function, window);
        let (left_gains, left_loses) = if is_left { (rises, falls) } else { (falls, rises) };
        if (member.strategy > EQUAL_STRATEGY || left_gains)
            && (member.strategy < EQUAL_STRATEGY || left_loses)
        {
            window.run_conditions.push((target, condition.clone()));
            return Ok(true);
        }
        if member.strategy == EQUAL_STRATEGY && (rises || falls) {
            let strategy = if left_gains { LESS_EQUAL_STRATEGY } else { GREATER_EQUAL_STRATEGY };
            let operator =
                catalog.btree_operator(INTEGER_OPS, strategy, member.left_type, member.right_type)?;
            let bound = operator_call(catalog, operator, call.args[0].clone(), call.args[1].clone(), 0)?;
            window.run_conditions.extend(bound.map(|bound| (target, bound)));
        }
        Ok(false)
    }
}

/// An upper bound on a ranking window function, such as `row_number() <= 10`. The query stops reading at that rank, as
/// it does at a LIMIT. This struct is used only for estimates.
#[derive(Clone, Copy)]
pub(crate) struct RankLimit {
    function: Oid,
    /// The highest rank that is needed, or `None` if it is a parameter.
    pub max_rank: Option<f64>,
}

impl RankLimit {
    /// The fraction of the rows that is assumed to be needed if the bound is a parameter.
    pub(crate) const DEFAULT_ROW_FRACTION: f64 = 0.1;

    /// Returns the fraction of `rows` that is read before the rank limit is reached. `groups` is the number of peer
    /// groups among them.
    pub(crate) fn fraction_of_rows_read(self, rows: f64, groups: f64) -> f64 {
        let share = match (self.max_rank, self.function) {
            (None, _) => Self::DEFAULT_ROW_FRACTION,
            (Some(rank), DENSE_RANK) => rank / groups,
            (Some(rank), RANK_OID) => rank / rows + 1.0 / groups,
            (Some(rank), _) => rank / rows,
        };
        share.min(1.0)
    }
}

/// Returns the lowest upper bound that a condition puts on a ranking window function. The query level must have a
/// single window with a single partition. Also, no window function may need to read to the partition's end.
pub(crate) fn rank_limit(query: &Query) -> Option<RankLimit> {
    let [window] = &query.windows[..] else { return None };
    let reads_all = |call: &WindowFunc| {
        DISTRIBUTION_FUNCTION_OIDS.contains(&call.proc_oid)
            || !RANK_FUNCTIONS.contains(&call.proc_oid)
                && (window.order_by.is_empty() || window.frame.end == FrameBound::UnboundedFollowing)
    };
    if !window.partition_by.is_empty() || window_calls(query, 0).iter().any(reads_all) {
        return None;
    }
    let limits = window.run_conditions.iter().filter_map(|(target, condition)| {
        let (Expr::WindowFunc(function), Expr::Call(call)) = (&query.target_list[*target].expr, condition)
        else {
            return None;
        };
        let rank = call.args.iter().find_map(|arg| match arg {
            Expr::Const { value: Datum::Int2(rank), .. } => Some(f64::from(*rank)),
            Expr::Const { value: Datum::Int4(rank), .. } => Some(f64::from(*rank)),
            Expr::Const { value: Datum::Int8(rank), .. } => Some(*rank as f64),
            _ => None,
        });
        let limit = RankLimit { function: function.proc_oid, max_rank: rank.map(|rank| rank.max(1.0)) };
        RANK_FUNCTIONS.contains(&function.proc_oid).then_some(limit)
    });
    limits.min_by_key(|limit| limit.max_rank.map_or(u64::MAX, |rank| rank as u64))
}

/// Returns whether a function's value never decreases, and whether it never increases, within a partition.
fn monotonicity(function: &WindowFunc, window: &WindowClause) -> (bool, bool) {
    let frame = &window.frame;
    let counts_frame = COUNT_FUNCTIONS.contains(&function.proc_oid)
        && function.filter.is_none()
        && frame.exclude == FrameExclude::NoOthers
        && function.args.iter().all(|arg| matches!(arg, Expr::Const { .. }));
    match counts_frame {
        false => (RANK_FUNCTIONS.contains(&function.proc_oid), false),
        true if window.order_by.is_empty() && frame.mode == FrameMode::Range => (true, true),
        true => (frame.start == FrameBound::UnboundedPreceding, frame.end == FrameBound::UnboundedFollowing),
    }
}
