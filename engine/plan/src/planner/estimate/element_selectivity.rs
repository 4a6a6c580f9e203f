//! Selectivities of `@>` and `&&` on arrays and of `@@` on `tsvector`, from a column's most common elements.

use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::level::LevelPlanner;
use redoubt_analyze::query::Call;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, compare};

/// The greatest share of rows that an element is taken to have which is not among the most common.
const MAX_UNLISTED: f64 = 0.005;

impl LevelPlanner<'_, '_> {
    /// Nothing unless the operator compares a constant with a column that has such statistics.
    pub(crate) fn element_selectivity(&self, call: &Call) -> PgResult<Option<f64>> {
        let (side, Some(ref value)) = self.compared_value(call)? else { return Ok(None) };
        let (column, contains) = (strip_relabel(&call.args[side]), ["arraycontains", "arraycontained"][side]);
        let facts = self.column_facts(column)?.filter(|facts| facts.type_oid == column.ty().type_oid);
        let Some(stats) = facts.and_then(|facts| facts.stats).filter(|stats| !stats.elements.is_empty())
        else {
            return Ok(None);
        };
        let Some(proc) = self.builder.ctx.catalog.proc(call.proc_oid)? else { return Ok(None) };
        let listed = &stats.elements;
        let unlisted = listed.iter().map(|(_, share)| share / 2.0).fold(MAX_UNLISTED, f64::min);
        let share = match value {
            Datum::TsQuery(query) => query.selectivity(&|word, is_prefix| {
                let fits = |text: &str| if is_prefix { text.starts_with(word) } else { text == word };
                let fitting = listed.iter().filter(|(lexeme, _)| lexeme.as_str().is_ok_and(fits));
                any_of(fitting.map(|(_, share)| *share)).max(unlisted)
            }),
            Datum::Array(array) if [contains, "arrayoverlap"].contains(&proc.code_name()) => {
                let shares = array.elems.iter().map(|wanted| match wanted {
                    Datum::Null => 0.0,
                    _ => listed
                        .binary_search_by(|(element, _)| compare::cmp(array.elem_type, element, wanted))
                        .map_or(unlisted, |at| listed[at].1),
                });
                if proc.code_name() == contains { shares.product() } else { any_of(shares) }
            }
            _ => return Ok(None),
        };
        Ok(Some(share * (1.0 - stats.null_fraction)))
    }
}

fn any_of(shares: impl Iterator<Item = f64>) -> f64 {
    1.0 - shares.map(|share| 1.0 - share).product::<f64>()
}
