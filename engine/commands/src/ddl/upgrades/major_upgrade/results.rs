//! Finds uses of immutable functions whose results differ between major versions. After an upgrade, a lookup would miss
//! the rows that were indexed or partitioned by the old results.

use super::{DefinitionRow, scan_definition_rows};
use redoubt_analyze::query::Expr;
use redoubt_analyze::{stored, visit};
use redoubt_catalog::ddl::class;
use redoubt_catalog::{MajorUpgrade, split_expressions};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{expression_table_info, read_standalone_expression};
use redoubt_version::Behavior;

/// The OIDs of `date_part` and `extract` for intervals. Only their result for `quarter` differs between versions.
const INTERVAL_EXTRACT_FUNCTIONS: &[Oid] = &[1172, 6204];

const CHANGED_FUNCTIONS: &[(Behavior, &[Oid])] = &[
    // `width_bucket` with bounds, and powers of `numeric`.
    (Behavior::RevisedArithmetic, &[320, 2170, 1738, 1739, 2169]),
    // `normalize` and `is_normalized`.
    (Behavior::NewerUnicode, &[4350, 4351]),
    // `ts_headline`.
    (Behavior::MinimalCovers, &[3743, 3744, 4201, 4202, 4205, 4206]),
    (Behavior::IntervalWeeksAndQuarters, INTERVAL_EXTRACT_FUNCTIONS),
];

/// Reports the indexes and partition keys that call a function whose results the upgrade changes.
pub(super) fn blockers_from_changed_functions(
    scope: &StatementScope<'_>,
    upgrade: &MajorUpgrade,
) -> PgResult<Vec<String>> {
    let is_revised = |oid: Oid| {
        CHANGED_FUNCTIONS
            .iter()
            .any(|(behavior, oids)| oids.contains(&oid) && upgrade.introduces_behavior(*behavior))
    };
    let is_suspect = |holder: &DefinitionRow| {
        holder.object.class == class::RELATION
            && holder
                .definition_texts()
                .any(|(_, text)| stored::referenced_objects(text).any(|used| is_revised(used.object)))
    };
    let mut blockers = Vec::new();
    for holder in scan_definition_rows(scope, is_suspect)? {
        let table = scope.relation(holder.table_oid)?;
        let (shape, mut function) = (expression_table_info(&table), None);
        for text in holder.definition_texts().flat_map(|(_, text)| split_expressions(text)) {
            visit::visit(&read_standalone_expression(scope, &text, Some(&shape))?, 0, &mut |node, _| {
                if let Expr::Call(call) = node
                    && is_revised(call.proc_oid)
                    && (!INTERVAL_EXTRACT_FUNCTIONS.contains(&call.proc_oid)
                        || unit_may_be_quarter(&call.args[0]))
                {
                    function = Some(call.name.clone());
                }
                true
            });
        }
        if let Some(name) = function {
            blockers
                .push(holder.describe_blocker(scope, &format!("some results of function {name} change"))?);
        }
    }
    Ok(blockers)
}

fn unit_may_be_quarter(unit: &Expr) -> bool {
    match unit {
        Expr::Const { value: Datum::Text(name), .. } => name.starts_with(['q', 'Q']),
        _ => true,
    }
}
