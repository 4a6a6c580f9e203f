//! The field `routine` of an error. Many applications compare it with the name of the function that raises the error in
//! PostgreSQL, instead of testing the SQLSTATE.

use redoubt_error::{Report, SqlState, code};
use redoubt_version::PostgresVersion;

/// The errors that applications test, with their routines in PostgreSQL 15. An error is identified by its SQLSTATE and
/// the beginning of its message, in which `*` stands for any text. Where PostgreSQL raises an error in several places,
/// the routine is the one that ordinary statements reach.
#[rustfmt::skip]
const ROUTINES: &[(SqlState, &str, &str)] = &[
    (code::UNIQUE_VIOLATION, "duplicate key value violates", "_bt_check_unique"),
    (code::UNIQUE_VIOLATION, "could not create unique index", "comparetup_index_btree"),
    (code::FOREIGN_KEY_VIOLATION, "* violates foreign key", "ri_ReportViolation"),
    (code::RESTRICT_VIOLATION, "* violates RESTRICT", "ri_ReportViolation"),
    (code::NOT_NULL_VIOLATION, "null value in column", "ExecConstraints"),
    (code::CHECK_VIOLATION, "new row for * violates check constraint", "ExecConstraints"),
    (code::CHECK_VIOLATION, "new row for * violates partition constraint", "ExecPartitionCheckEmitError"),
    (code::CHECK_VIOLATION, "no partition of relation", "ExecFindPartition"),
    (code::NOT_NULL_VIOLATION, "column * of relation * contains null values", "ATRewriteTable"),
    (code::CHECK_VIOLATION, "check constraint * is violated by some row", "ATRewriteTable"),
    (code::EXCLUSION_VIOLATION, "", "check_exclusion_or_unique_constraint"),
    (code::WITH_CHECK_OPTION_VIOLATION, "", "ExecWithCheckOptions"),
    (code::INSUFFICIENT_PRIVILEGE, "* violates row-level security policy", "ExecWithCheckOptions"),
    (code::INSUFFICIENT_PRIVILEGE, "permission denied for", "aclcheck_error"),
    (code::INSUFFICIENT_PRIVILEGE, "must be owner of", "aclcheck_error"),
    (code::CHECK_VIOLATION, "value for domain", "ExecEvalConstraintCheck"),
    (code::NOT_NULL_VIOLATION, "domain", "ExecEvalConstraintNotNull"),
    (code::STRING_DATA_RIGHT_TRUNCATION, "value too long for type character varying", "varchar"),
    (code::STRING_DATA_RIGHT_TRUNCATION, "value too long for type character(", "bpchar"),
    (code::NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow", "apply_typmod"),
    (code::GENERATED_ALWAYS, "", "rewriteTargetListIU"),
    (code::CARDINALITY_VIOLATION, "ON CONFLICT DO UPDATE", "ExecOnConflictUpdate"),
    (code::INVALID_COLUMN_REFERENCE, "there is no unique or exclusion constraint", "infer_arbiter_indexes"),
    (code::SYNTAX_ERROR, "INSERT has more", "transformInsertRow"),
    (code::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type uuid", "string_to_uuid"),
    (code::INVALID_TEXT_REPRESENTATION, "invalid input value for enum", "enum_in"),
    (code::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type smallint", "pg_strtoint16"),
    (code::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type integer", "pg_strtoint32"),
    (code::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type bigint", "pg_strtoint64"),
    (code::NUMERIC_VALUE_OUT_OF_RANGE, "value * is out of range for type smallint", "pg_strtoint16"),
    (code::NUMERIC_VALUE_OUT_OF_RANGE, "value * is out of range for type integer", "pg_strtoint32"),
    (code::NUMERIC_VALUE_OUT_OF_RANGE, "value * is out of range for type bigint", "pg_strtoint64"),
    (code::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type numeric", "set_var_from_str"),
    (code::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type real", "float4in"),
    (code::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type double precision", "float8in_internal_opt_error"),
    (code::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type boolean", "boolin"),
    (code::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type json", "json_ereport_error"),
    (code::INVALID_TEXT_REPRESENTATION, "malformed array literal", "array_in"),
    (code::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type inet", "network_in"),
    (code::INVALID_DATETIME_FORMAT, "invalid input syntax for type", "DateTimeParseError"),
    (code::DATETIME_VALUE_OUT_OF_RANGE, "date/time field value out of range", "DateTimeParseError"),
    (code::CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence", "report_invalid_encoding_int"),
    (code::SYNTAX_ERROR, "syntax error in tsquery", "makepol"),
    (code::INVALID_REGULAR_EXPRESSION, "invalid regular expression", "RE_compile_and_cache"),
    (code::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, "", "recompute_limits"),
    (code::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE, "", "recompute_limits"),
    (code::SEQUENCE_GENERATOR_LIMIT_EXCEEDED, "nextval:", "nextval_internal"),
    (code::SYNTAX_ERROR, "* at or near", "scanner_yyerror"),
    (code::SYNTAX_ERROR, "* at end of input", "scanner_yyerror"),
    (code::UNDEFINED_TABLE, "relation * does not exist", "parserOpenTable"),
    (code::UNDEFINED_TABLE, "* FROM-clause entry for table", "errorMissingRTE"),
    (code::UNDEFINED_COLUMN, "column * does not exist", "errorMissingColumn"),
    (code::AMBIGUOUS_COLUMN, "column reference", "colNameToVar"),
    (code::UNDEFINED_FUNCTION, "function * does not exist", "ParseFuncOrColumn"),
    (code::UNDEFINED_FUNCTION, "operator does not exist", "op_error"),
    (code::UNDEFINED_OBJECT, "type * does not exist", "typenameType"),
    (code::CANNOT_COERCE, "cannot cast type", "transformTypeCast"),
    (code::GROUPING_ERROR, "column * must appear in the GROUP BY", "check_ungrouped_columns_walker"),
    (code::DATATYPE_MISMATCH, "argument of * must be type boolean", "coerce_to_boolean"),
    (code::UNDEFINED_SCHEMA, "schema * does not exist", "get_namespace_oid"),
    (code::UNDEFINED_TABLE, "table * does not exist", "DropErrorMsgNonExistent"),
    (code::UNDEFINED_OBJECT, "index * does not exist", "DropErrorMsgNonExistent"),
    (code::UNDEFINED_OBJECT, "constraint * of relation * does not exist", "ATExecDropConstraint"),
    (code::DEPENDENT_OBJECTS_STILL_EXIST, "* because other objects depend on", "reportDependentObjects"),
    (code::DUPLICATE_TABLE, "relation * already exists", "heap_create_with_catalog"),
    (code::DUPLICATE_SCHEMA, "", "NamespaceCreate"),
    (code::DUPLICATE_DATABASE, "", "createdb"),
    (code::DUPLICATE_OBJECT, "role * already exists", "CreateRole"),
    (code::DUPLICATE_OBJECT, "extension * already exists", "CreateExtension"),
    (code::DUPLICATE_OBJECT, "enum label * already exists", "AddEnumLabel"),
    (code::DUPLICATE_FUNCTION, "function * already exists with same argument types", "ProcedureCreate"),
    (code::DUPLICATE_COLUMN, "column * of relation * already exists", "check_for_column_name_collision"),
    (code::DUPLICATE_PSTATEMENT, "", "StorePreparedStatement"),
    (code::READ_ONLY_SQL_TRANSACTION, "cannot execute * in a read-only transaction", "PreventCommandIfReadOnly"),
    (code::ACTIVE_SQL_TRANSACTION, "* cannot run inside a transaction block", "PreventInTransactionBlock"),
    (code::T_R_DEADLOCK_DETECTED, "deadlock detected", "DeadLockReport"),
    (code::QUERY_CANCELED, "canceling statement", "ProcessInterrupts"),
    (code::ADMIN_SHUTDOWN, "terminating connection due to administrator command", "ProcessInterrupts"),
    (code::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout", "ProcessInterrupts"),
    (code::ASSERT_FAILURE, "", "exec_stmt_assert"),
    (code::NO_DATA_FOUND, "query returned no rows", "exec_stmt_execsql"),
    (code::TOO_MANY_ROWS, "query returned more than one row", "exec_stmt_execsql"),
    (code::INVALID_AUTHORIZATION_SPECIFICATION, "role", "InitializeSessionUserId"),
    (code::INVALID_AUTHORIZATION_SPECIFICATION, "no pg_hba.conf entry", "ClientAuthentication"),
    (code::INVALID_AUTHORIZATION_SPECIFICATION, "pg_hba.conf rejects", "ClientAuthentication"),
    (code::INVALID_AUTHORIZATION_SPECIFICATION, "* authentication failed for user", "auth_failed"),
    (code::INVALID_PASSWORD, "* authentication failed for user", "auth_failed"),
];

/// Returns the routine of a report: the one that its source has set, or else PostgreSQL's, or else its module's name.
pub fn routine_of(report: &Report) -> &'static str {
    let listed = || {
        let found = ROUTINES
            .iter()
            .find(|(state, pattern, _)| *state == report.code && begins_like(&report.message, pattern));
        found.map(|(state, _, routine)| name_in_current_version(*state, routine))
    };
    report.source.routine().or_else(listed).unwrap_or(report.source.module())
}

fn name_in_current_version(state: SqlState, routine: &'static str) -> &'static str {
    match (PostgresVersion::current(), routine) {
        (PostgresVersion::V15, _) => routine,
        (PostgresVersion::V18, "ExecConstraints") if state == code::NOT_NULL_VIOLATION => {
            "ReportNotNullViolationError"
        }
        (PostgresVersion::V18, "comparetup_index_btree") => "comparetup_index_btree_tiebreak",
        (PostgresVersion::V18, "pg_strtoint16") => "pg_strtoint16_safe",
        (PostgresVersion::V18, "pg_strtoint32") => "pg_strtoint32_safe",
        (PostgresVersion::V18, "pg_strtoint64") => "pg_strtoint64_safe",
        (PostgresVersion::V18, "set_var_from_str") => "numeric_in",
        (PostgresVersion::V18, "float4in") => "float4in_internal",
        (PostgresVersion::V18, "float8in_internal_opt_error") => "float8in_internal",
        (PostgresVersion::V18, "json_ereport_error") => "json_errsave_error",
        (PostgresVersion::V18, "check_ungrouped_columns_walker") => "substitute_grouped_columns_mutator",
        (PostgresVersion::V18, _) => routine,
    }
}

fn begins_like(message: &str, pattern: &str) -> bool {
    let mut parts = pattern.split('*');
    let rest = parts.next().and_then(|first| message.strip_prefix(first));
    rest.and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}
