//! The settings `plpgsql.extra_errors` and `plpgsql.extra_warnings`.

use redoubt_error::{PgError, PgResult, Severity};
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
