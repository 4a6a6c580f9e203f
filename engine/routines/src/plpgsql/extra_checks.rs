//! The settings `plpgsql.extra_errors` and `plpgsql.extra_warnings`.

use super::machine::Machine;
use super::program::{Target, VariableType};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;

/// Returns the severity with which violations of `check` are reported, or `None` if the check is disabled.
pub(super) fn extra_check_severity(tx: Transaction<'_>, check: &str) -> Option<Severity> {
    let lists = |setting| {
        let checks = tx.settings.text(setting);
        &*checks != "none" && checks.split(',').any(|word| [check, "all"].contains(&word))
    };
    if lists(Parameter::PlpgsqlExtraErrors) {
        Some(Severity::Error)
    } else {
        lists(Parameter::PlpgsqlExtraWarnings).then_some(Severity::Warning)
    }
}

pub(super) fn report_violation(tx: Transaction<'_>, finding: PgError) -> PgResult<()> {
    if finding.fields().severity == Severity::Error {
        return Err(finding);
    }
    tx.notice(finding);
    Ok(())
}

impl Machine<'_> {
    /// Applies the check `strict_multi_assignment` to an assignment of `given` columns.
    pub fn check_column_count(&self, targets: &[Target], given: usize) -> PgResult<()> {
        let wanted = match targets {
            [only] if only.path.is_empty() => match &self.function.variables[only.slot].ty {
                VariableType::Row(_, desc) => desc.attrs.iter().filter(|column| !column.dropped).count(),
                VariableType::Record => given,
                _ => 1,
            },
            _ => targets.len(),
        };
        if wanted == given {
            return Ok(());
        }
        let Some(severity) = extra_check_severity(self.caller.tx, "strict_multi_assignment") else {
            return Ok(());
        };
        let setting = if severity == Severity::Error { "errors" } else { "warnings" };
        let finding = PgError::report(
            severity,
            code::DATATYPE_MISMATCH,
            "number of source and target fields in assignment does not match",
        )
        .detail(format!("strict_multi_assignment check of extra_{setting} is active."));
        report_violation(
            self.caller.tx,
            finding.hint("Make sure the query returns the exact list of columns."),
        )
    }
}
