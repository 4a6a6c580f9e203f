//! Supports statements that rely on how releases up to 0.5.0 treated the columns that JOIN ... USING merges.
//!
//! The legacy rules of those releases differed from PostgreSQL's in two ways:
//!
//! - A key of GROUP BY, ORDER BY or DISTINCT ON could name one side's column, and so match an output column that was a
//!   cast of it.
//! - An inner join chose the side of a merged column by type alone, without the type's modifier.
//!
//! Every statement is analyzed by PostgreSQL's rules first. If that fails and the legacy rules would have made a
//! different choice, the statement is analyzed again by the legacy rules.

use crate::analyzer::Analyzer;
use redoubt_error::{ErrorClass, PgError, PgResult};
use redoubt_version::Leniency;

/// The rules that the analyzer applies to columns merged by JOIN ... USING: PostgreSQL's, or those of Redoubt's
/// releases up to 0.5.0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum JoinUsingRules {
    /// No statement is being analyzed.
    #[default]
    NoStatement,
    /// PostgreSQL's rules for USING columns apply. For the part of the statement analyzed so far, the rules of
    /// Redoubt's releases up to 0.5.0 would have given the same result.
    Postgres,
    /// PostgreSQL's rules for USING columns apply, and the rules of Redoubt's releases up to 0.5.0 would have given a
    /// different result.
    PostgresDiffersFromLegacy,
    /// The legacy rules of releases up to 0.5.0 apply.
    Legacy,
}

impl Analyzer<'_> {
    /// Analyzes a statement or a subquery. If a top-level statement fails, it may be retried with the JOIN ... USING
    /// rules of releases up to 0.5.0.
    #[inline(never)] // The frames of nested subqueries must not hold two results.
    pub(crate) fn with_legacy_using_fallback<T>(
        &mut self,
        analyze: impl Fn(&mut Self) -> PgResult<T>,
    ) -> PgResult<T> {
        if self.join_using_rules != JoinUsingRules::NoStatement {
            return analyze(self);
        }
        let unsettled = self.params.can_infer_types().then(|| self.params.clone());
        self.join_using_rules = JoinUsingRules::Postgres;
        let mut result = analyze(self);
        if self.join_using_rules == JoinUsingRules::PostgresDiffersFromLegacy
            && result.as_ref().is_err_and(is_syntax_or_access_error)
            && !self.env.strict_mode_rejects(Leniency::SideForMergedColumn)
        {
            if let Some(params) = unsettled {
                self.params = params;
            }
            self.join_using_rules = JoinUsingRules::Legacy;
            let second = analyze(self);
            if !second.as_ref().is_err_and(is_syntax_or_access_error) {
                result = second;
            }
        }
        self.join_using_rules = JoinUsingRules::NoStatement;
        result
    }

    /// Returns `current` if PostgreSQL's JOIN ... USING rules are in effect, and `legacy` if those of earlier releases
    /// are. Also records whether the two values differ.
    pub(crate) fn choose_by_join_using_rules<T: PartialEq>(&mut self, current: T, legacy: T) -> T {
        match self.join_using_rules {
            JoinUsingRules::Legacy => return legacy,
            JoinUsingRules::Postgres if current != legacy => {
                self.join_using_rules = JoinUsingRules::PostgresDiffersFromLegacy
            }
            _ => {}
        }
        current
    }
}

/// Whether the error is a syntax error or access rule violation, as opposed to a cancellation or lock timeout, for
/// example.
fn is_syntax_or_access_error(error: &PgError) -> bool {
    error.class() == ErrorClass::SyntaxOrAccessRule
}
