//! Keeps statements working that rely on how releases up to 0.5.0 treated the columns that USING merges.
//!
//! The legacy rules of those releases differed from PostgreSQL's in two ways:
//!
//! - A key of GROUP BY, ORDER BY or DISTINCT ON that named one side meant the output column that was a cast of that
//!   side.
//! - An inner join chose the side of a merged column by type alone, without the type's modifier.
//!
//! Every statement is analyzed by PostgreSQL's rules first. It is analyzed again by the legacy rules only if that fails
//! and the two sets of rules made different choices for it.

use crate::analyzer::Analyzer;
use redoubt_error::{ErrorClass, PgError, PgResult};
use redoubt_version::Leniency;

/// Which rules the analyzer applies to merged columns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MergeRules {
    /// No statement is being analyzed.
    #[default]
    Idle,
    /// PostgreSQL's rules apply, and the legacy rules would have made the same choices so far.
    Current,
    /// PostgreSQL's rules apply, and the legacy rules would have made a different choice.
    CurrentAndDiffering,
    /// The legacy rules of releases up to 0.5.0 apply.
    Earlier,
}

impl Analyzer<'_> {
    /// Analyzes a statement or a subquery. At the top level, a failure may be retried with the legacy rules.
    #[inline(never)] // The frames of nested subqueries must not hold two results.
    pub(crate) fn with_either_merge_rules<T>(
        &mut self,
        analyze: impl Fn(&mut Self) -> PgResult<T>,
    ) -> PgResult<T> {
        if self.merge_rules != MergeRules::Idle {
            return analyze(self);
        }
        let unsettled = self.params.is_open().then(|| self.params.clone());
        self.merge_rules = MergeRules::Current;
        let mut result = analyze(self);
        if self.merge_rules == MergeRules::CurrentAndDiffering
            && result.as_ref().is_err_and(is_refusal)
            && !self.env.refuses(Leniency::SideForMergedColumn)
        {
            if let Some(params) = unsettled {
                self.params = params;
            }
            self.merge_rules = MergeRules::Earlier;
            let second = analyze(self);
            if !second.as_ref().is_err_and(is_refusal) {
                result = second;
            }
        }
        self.merge_rules = MergeRules::Idle;
        result
    }

    /// Returns the choice of the active rules, and records whether the other rules would have chosen differently.
    pub(crate) fn by_merge_rules<T: PartialEq>(&mut self, current: T, earlier: T) -> T {
        match self.merge_rules {
            MergeRules::Earlier => return earlier,
            MergeRules::Current if current != earlier => self.merge_rules = MergeRules::CurrentAndDiffering,
            _ => {}
        }
        current
    }
}

/// Whether the error is a syntax error or access rule violation, as opposed to a cancellation or lock timeout, for
/// example.
fn is_refusal(error: &PgError) -> bool {
    error.class() == ErrorClass::SyntaxOrAccessRule
}
