//! What share of rows a LIKE pattern selects: it is tried on the values that ANALYZE has kept.

use super::equivalence::strip_relabel;
use super::level::LevelPlanner;
use redoubt_analyze::query::{Call, Expr};
use redoubt_error::PgResult;
use redoubt_functions::{CallContext, Datum};

impl LevelPlanner<'_, '_> {
    /// `unseen` is the share of matches to assume where there are no statistics, or no bound of the histogram matches.
    pub(super) fn pattern_selectivity(&self, call: &Call, negated: bool, unseen: f64) -> PgResult<f64> {
        let stats = self.column_facts(&call.args[0])?.and_then(|facts| facts.stats);
        let (Some(stats), Some(function), Expr::Const { value: pattern @ Datum::Text(_), .. }) =
            (stats, call.function.filter(|_| call.volatility == 'i'), strip_relabel(&call.args[1]))
        else {
            return Ok(if negated { 1.0 - unseen } else { unseen });
        };
        let mut context =
            CallContext::new(self.builder.ctx.env).with_types(&call.arg_types, call.ty.type_oid);
        context.collation = call.input_collation;
        let matches = |value: &Datum| match function(&context, &[value.clone(), pattern.clone()]) {
            Err(error) if error.code().as_str().starts_with("57") => Err(error),
            // A bad pattern is reported when a row meets it.
            answer => Ok(f64::from(matches!(answer, Ok(Datum::Bool(answer)) if answer != negated))),
        };
        let (mut matching, mut rest) = (0.0, 1.0 - stats.null_fraction);
        for (value, share) in &stats.common {
            matching += share * matches(value)?;
            rest -= share;
        }
        let bounds = stats.histogram.iter().map(matches).sum::<PgResult<f64>>()?;
        matching += rest.max(0.0) * (bounds / stats.histogram.len().max(1) as f64).max(unseen);
        Ok(if negated { 1.0 - stats.null_fraction - matching } else { matching })
    }
}
