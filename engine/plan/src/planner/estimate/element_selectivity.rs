//! Selectivities of `@>`, `&&` and `= ANY` on arrays and of `@@` on `tsvector`, from a column's most common elements.

use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::level::LevelPlanner;
use redoubt_analyze::query::Call;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, compare};

/// The maximum frequency that is assumed for an element that is not among the most common ones.
const MAX_RARE_ELEMENT_FREQUENCY: f64 = 0.005;

impl LevelPlanner<'_, '_> {
    /// Estimates an operator's selectivity from the most common elements. Returns `None` unless it compares a constant
    /// with a column that has such statistics.
    pub(crate) fn element_selectivity(&self, call: &Call) -> PgResult<Option<f64>> {
        let (side, Some(ref value)) = self.column_arg_index_and_other_value(call)? else { return Ok(None) };
        let (column, contains) = (strip_relabel(&call.args[side]), ["arraycontains", "arraycontained"][side]);
        let facts = self.column_stat_data(column)?.filter(|facts| facts.type_oid == column.ty().type_oid);
        let Some(stats) =
            facts.and_then(|facts| facts.stats).filter(|stats| !stats.most_common_elements.is_empty())
        else {
            return Ok(None);
        };
        let Some(proc) = self.builder.ctx.catalog.proc(call.proc_oid)? else { return Ok(None) };
        let listed = &stats.most_common_elements;
        let unlisted = rare_element_frequency(listed);
        let share = match value {
            Datum::TsQuery(query) => query.selectivity(&|word, is_prefix| {
                let fits = |text: &str| if is_prefix { text.starts_with(word) } else { text == word };
                let fitting = listed.iter().filter(|(lexeme, _)| lexeme.as_str().is_ok_and(fits));
                probability_of_any(fitting.map(|(_, share)| *share)).max(unlisted)
            }),
            Datum::Array(array) if [contains, "arrayoverlap"].contains(&proc.native_function_name()) => {
                let shares = array.elems.iter().map(|wanted| {
                    common_element_frequency(listed, array.elem_type, wanted).unwrap_or(unlisted)
                });
                if proc.native_function_name() == contains {
                    shares.product()
                } else {
                    probability_of_any(shares)
                }
            }
            _ => return Ok(None),
        };
        Ok(Some(share * (1.0 - stats.null_fraction)))
    }

    /// Estimates `constant = ANY (column)` or, if `any` is false, `constant <> ALL (column)`, from the column's most
    /// common elements.
    pub(crate) fn membership_selectivity(&self, call: &Call, any: bool) -> PgResult<Option<f64>> {
        let column = strip_relabel(&call.args[1]);
        if self.local_relids(column).is_empty() {
            return Ok(None);
        }
        let (1, Some(ref value)) = self.column_arg_index_and_other_value(call)? else { return Ok(None) };
        let Some(facts) = self.column_stat_data(column)? else { return Ok(None) };
        let Some(stats) = facts.stats.filter(|stats| !stats.most_common_elements.is_empty()) else {
            return Ok(None);
        };
        let element_type = self.builder.ctx.env.type_info(facts.type_oid)?.map_or(0, |info| info.elem);
        if value.is_null() || element_type != call.args[0].ty().type_oid {
            return Ok(None);
        }
        let share = common_element_frequency(&stats.most_common_elements, element_type, value)
            .unwrap_or_else(|| rare_element_frequency(&stats.most_common_elements));
        Ok(Some((1.0 - stats.null_fraction) * if any { share } else { 1.0 - share }))
    }
}

fn common_element_frequency(listed: &[(Datum, f64)], element_type: Oid, wanted: &Datum) -> Option<f64> {
    if wanted.is_null() {
        return Some(0.0);
    }
    listed
        .binary_search_by(|(element, _)| compare::cmp(element_type, element, wanted))
        .ok()
        .map(|at| listed[at].1)
}

fn rare_element_frequency(listed: &[(Datum, f64)]) -> f64 {
    listed.iter().map(|(_, share)| share / 2.0).fold(MAX_RARE_ELEMENT_FREQUENCY, f64::min)
}

fn probability_of_any(shares: impl Iterator<Item = f64>) -> f64 {
    1.0 - shares.map(|share| 1.0 - share).product::<f64>()
}
