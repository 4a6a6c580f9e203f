//! Rewrites `x <@ '[1,5)'` as `x >= 1 AND x < 5`, which B-trees, partition pruning and estimates can use.
//!
//! If `x` is repeated, it must not be volatile.

use super::fold::bool_const;
use crate::builder::Builder;
use crate::metadata::{Rewrite, operator_call};
use crate::planner::inspect;
use redoubt_analyze::properties;
use redoubt_analyze::query::{Call, ColumnType, Expr, SqlValueFunction};
use redoubt_error::PgResult;
use redoubt_functions::collation::is_pattern_ops_family;
use redoubt_functions::{Bound, Datum, Oid, builtin_type};

const RANGE_CONTAINS_ELEM_OID: Oid = 3858;
const ELEM_CONTAINED_BY_RANGE: Oid = 3860;
/// The B-tree strategies for an inclusive and an exclusive lower bound: `>=` and `>`.
const LOWER_BOUND_STRATEGIES: [u8; 2] = [4, 5];
const UPPER_BOUND_STRATEGIES: [u8; 2] = [2, 1];
/// The maximum cost, in operator calls, of a value that may be computed twice in order to compare it with both bounds
/// of a range.
const MAX_DUPLICATED_COST_IN_OPERATORS: f64 = 10.0;

impl Builder<'_> {
    /// Returns the comparisons that are equivalent to a call, if it tests whether a constant range contains a value.
    pub(crate) fn range_as_bounds(&self, call: &Call) -> PgResult<Option<Expr>> {
        let ((RANGE_CONTAINS_ELEM_OID, [Expr::Const { value: Datum::Range(range), .. }, value])
        | (ELEM_CONTAINED_BY_RANGE, [value, Expr::Const { value: Datum::Range(range), .. }])) =
            (call.proc_oid, &call.args[..])
        else {
            return Ok(None);
        };
        let (catalog, type_oid) = (self.ctx.catalog, range.subtype);
        let Some((family, collation)) = catalog.range_bound_order(range.type_oid)? else { return Ok(None) };
        let compares_alike = is_pattern_ops_family(family)
            || family == catalog.default_btree_family(type_oid)?
                && (collation == 0 || self.orders_by_code_point(collation));
        if !self.is_enabled(Rewrite::RangeBounds)
            || !compares_alike
            || value.ty().type_oid != type_oid
            || builtin_type(type_oid).is_none()
        {
            return Ok(None);
        }
        let mut tests = Vec::new();
        for (bound, strategies) in range
            .spans
            .iter()
            .flat_map(|span| [(&span.lower, LOWER_BOUND_STRATEGIES), (&span.upper, UPPER_BOUND_STRATEGIES)])
        {
            let Some(end) = bound.value() else { continue };
            let end = Expr::Const { value: end.clone(), ty: ColumnType { type_oid, typmod: -1, collation } };
            let strategy = strategies[usize::from(matches!(bound, Bound::Exclusive(_)))];
            let operator = catalog.btree_operator(family, strategy, type_oid, type_oid)?;
            let Some(test) = operator_call(catalog, operator, value.clone(), end, collation)? else {
                return Ok(None);
            };
            tests.push(test);
        }
        let is_cheap = self.expr_cost(value)?.total
            < MAX_DUPLICATED_COST_IN_OPERATORS * self.ctx.settings.cpu_operator_cost;
        Ok(match tests.len() {
            0 => is_never_null(value).then(|| bool_const(!range.spans.is_empty())),
            1 => tests.pop(),
            _ => (is_cheap && !properties::is_volatile(value) && !inspect::returns_set(value))
                .then_some(Expr::And(tests)),
        })
    }
}

/// Whether a value is known not to be NULL. This matters because the containment of NULL is unknown even for an empty
/// or unbounded range.
fn is_never_null(value: &Expr) -> bool {
    use SqlValueFunction::{CurrentDate, CurrentTimestamp, LocalTimestamp};
    matches!(value, Expr::SqlValue { function: CurrentDate | CurrentTimestamp | LocalTimestamp, .. })
}
