//! Estimates the selectivity of pattern matching and containment by applying the operator to the values that ANALYZE
//! stored.

use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::level::LevelPlanner;
use redoubt_analyze::query::Call;
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::{CallContext, Datum};

/// The minimum number of bounds for a histogram to be trusted as a sample on its own, without mixing in the default
/// selectivity.
const FULLY_TRUSTED_HISTOGRAM_SIZE: f64 = 100.0;
/// The minimum selectivity, for a pattern that matches none of the histogram bounds.
const MIN_SELECTIVITY: f64 = 0.0001;

impl LevelPlanner<'_, '_> {
    /// Estimates the selectivity of a pattern operator. `default` is the selectivity to assume where statistics are
    /// missing.
    pub(crate) fn pattern_selectivity(&self, call: &Call, negated: bool, default: f64) -> PgResult<f64> {
        let (side, pattern) = self.column_arg_index_and_other_value(call)?;
        let column = strip_relabel(&call.args[side]);
        let facts = self.column_stat_data(column)?.filter(|facts| facts.type_oid == column.ty().type_oid);
        let (Some(stats), Some(function), Some(pattern)) = (
            facts.and_then(|facts| facts.stats),
            call.function.filter(|_| call.properties.is_immutable() || call.is_safe_to_evaluate_early()),
            pattern.filter(|pattern| !pattern.is_null()),
        ) else {
            return Ok(if negated { 1.0 - default } else { default });
        };
        let mut context =
            CallContext::new(self.builder.ctx.env).with_types(&call.arg_types, call.ty.type_oid);
        (context.function_oid, context.collation) = (call.proc_oid, call.input_collation);
        let mut args = [pattern.clone(), pattern];
        let mut matches = |value: &Datum| {
            args[side] = value.clone();
            let answer = propagate_transient_error(function(&context, &args))?.ok();
            PgResult::Ok(f64::from(matches!(answer, Some(Datum::Bool(answer)) if answer != negated)))
        };
        let (mut matching, mut rest) = (0.0, 1.0 - stats.null_fraction);
        for (value, share) in &stats.most_common_values {
            matching += share * matches(value)?;
            rest -= share;
        }
        let bounds = stats.histogram.len().max(1) as f64;
        let sampled = stats.histogram.iter().map(matches).sum::<PgResult<f64>>()? / bounds;
        matching += rest.max(0.0)
            * sampled.max(default * (1.0 - bounds / FULLY_TRUSTED_HISTOGRAM_SIZE)).max(MIN_SELECTIVITY);
        Ok(if negated { 1.0 - stats.null_fraction - matching } else { matching })
    }
}
