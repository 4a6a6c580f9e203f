//! SQLSTATE error classes, for code that catches some errors and continues.

use crate::{PgError, PgResult, Severity, code};

/// The error class given by the first two characters of a SQLSTATE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorClass {
    /// SQLSTATE class `08`: connection exception.
    ConnectionException,
    /// SQLSTATE class `0A`: feature not supported.
    FeatureNotSupported,
    /// SQLSTATE class `21`: cardinality violation.
    CardinalityViolation,
    /// SQLSTATE class `22`: data exception.
    DataException,
    /// SQLSTATE class `23`: integrity constraint violation.
    IntegrityConstraintViolation,
    /// SQLSTATE class `3F`: invalid schema name.
    InvalidSchemaName,
    /// SQLSTATE class `40`: transaction rollback.
    TransactionRollback,
    /// SQLSTATE class `42`: syntax error or access rule violation.
    SyntaxOrAccessRule,
    /// SQLSTATE class `53`: insufficient resources.
    InsufficientResources,
    /// SQLSTATE class `54`: program limit exceeded.
    ProgramLimitExceeded,
    /// SQLSTATE class `55`: object not in prerequisite state.
    ObjectNotInPrerequisiteState,
    /// SQLSTATE class `57`: operator intervention.
    OperatorIntervention,
    /// SQLSTATE class `58`: system error.
    SystemError,
    /// SQLSTATE class `72`: snapshot failure.
    SnapshotFailure,
    /// SQLSTATE class `XX`: internal error.
    InternalError,
    /// Any class that no caller needs to distinguish.
    Other,
}

impl PgError {
    /// Returns the class of the error's SQLSTATE.
    pub fn class(&self) -> ErrorClass {
        match &self.code().as_str()[..2] {
            "08" => ErrorClass::ConnectionException,
            "0A" => ErrorClass::FeatureNotSupported,
            "21" => ErrorClass::CardinalityViolation,
            "22" => ErrorClass::DataException,
            "23" => ErrorClass::IntegrityConstraintViolation,
            "3F" => ErrorClass::InvalidSchemaName,
            "40" => ErrorClass::TransactionRollback,
            "42" => ErrorClass::SyntaxOrAccessRule,
            "53" => ErrorClass::InsufficientResources,
            "54" => ErrorClass::ProgramLimitExceeded,
            "55" => ErrorClass::ObjectNotInPrerequisiteState,
            "57" => ErrorClass::OperatorIntervention,
            "58" => ErrorClass::SystemError,
            "72" => ErrorClass::SnapshotFailure,
            "XX" => ErrorClass::InternalError,
            _ => ErrorClass::Other,
        }
    }

    /// Whether the error is caused by circumstances rather than by the input: a cancel, a timeout, a conflict or a
    /// resource shortage. Repeating the work may succeed, so such an error must be neither ignored nor deferred.
    pub fn is_transient(&self) -> bool {
        use ErrorClass::*;
        self.fields().severity >= Severity::Fatal
            || [code::LOCK_NOT_AVAILABLE, code::OBJECT_IN_USE].contains(&self.code())
            || matches!(
                self.class(),
                ConnectionException
                    | TransactionRollback
                    | InsufficientResources
                    | OperatorIntervention
                    | SystemError
                    | SnapshotFailure
            )
    }
}

/// Propagates transient errors, and returns any other result as a value so that the caller can ignore or defer its
/// error.
///
/// # Errors
/// Fails if `result` is a [transient](PgError::is_transient) error.
pub fn propagate_transient_error<T>(result: PgResult<T>) -> PgResult<PgResult<T>> {
    match result {
        Err(error) if error.is_transient() => Err(error),
        other => Ok(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_input_errors_may_be_ignored() {
        let check = |code, expect| assert_eq!(PgError::new(code, "").is_transient(), expect, "{code}");
        check(code::QUERY_CANCELED, true);
        check(code::LOCK_NOT_AVAILABLE, true);
        check(code::T_R_SERIALIZATION_FAILURE, true);
        check(code::OUT_OF_MEMORY, true);
        check(code::DIVISION_BY_ZERO, false);
        check(code::OBJECT_NOT_IN_PREREQUISITE_STATE, false);
        check(code::UNDEFINED_TABLE, false);
    }
}
