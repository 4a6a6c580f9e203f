//! The names of exception conditions.

use redoubt_error::{SqlState, code};

/// Condition names that PostgreSQL does not have, but that functions written for Redoubt's first release may use.
const LEGACY_CONDITION_NAMES: &[(SqlState, &str)] = &[
    (code::L_E_INVALID_SPECIFICATION, "l_e_invalid_specification"),
    (code::INVALID_ARGUMENT_FOR_LOG, "invalid_argument_for_log"),
    (code::INVALID_ARGUMENT_FOR_NTILE, "invalid_argument_for_ntile"),
    (code::INVALID_ARGUMENT_FOR_NTH_VALUE, "invalid_argument_for_nth_value"),
    (code::S_R_E_FUNCTION_EXECUTED_NO_RETURN_STATEMENT, "s_r_e_function_executed_no_return_statement"),
    (code::S_R_E_MODIFYING_SQL_DATA_NOT_PERMITTED, "s_r_e_modifying_sql_data_not_permitted"),
    (code::S_R_E_PROHIBITED_SQL_STATEMENT_ATTEMPTED, "s_r_e_prohibited_sql_statement_attempted"),
    (code::S_R_E_READING_SQL_DATA_NOT_PERMITTED, "s_r_e_reading_sql_data_not_permitted"),
    (code::E_R_E_CONTAINING_SQL_NOT_PERMITTED, "e_r_e_containing_sql_not_permitted"),
    (code::E_R_E_MODIFYING_SQL_DATA_NOT_PERMITTED, "e_r_e_modifying_sql_data_not_permitted"),
    (code::E_R_E_PROHIBITED_SQL_STATEMENT_ATTEMPTED, "e_r_e_prohibited_sql_statement_attempted"),
    (code::E_R_E_READING_SQL_DATA_NOT_PERMITTED, "e_r_e_reading_sql_data_not_permitted"),
    (code::E_R_I_E_INVALID_SQLSTATE_RETURNED, "e_r_i_e_invalid_sqlstate_returned"),
    (code::E_R_I_E_NULL_VALUE_NOT_ALLOWED, "e_r_i_e_null_value_not_allowed"),
    (code::E_R_I_E_TRIGGER_PROTOCOL_VIOLATED, "e_r_i_e_trigger_protocol_violated"),
    (code::E_R_I_E_SRF_PROTOCOL_VIOLATED, "e_r_i_e_srf_protocol_violated"),
    (code::E_R_I_E_EVENT_TRIGGER_PROTOCOL_VIOLATED, "e_r_i_e_event_trigger_protocol_violated"),
    (code::S_E_INVALID_SPECIFICATION, "s_e_invalid_specification"),
    (code::T_R_INTEGRITY_CONSTRAINT_VIOLATION, "t_r_integrity_constraint_violation"),
    (code::T_R_SERIALIZATION_FAILURE, "t_r_serialization_failure"),
    (code::T_R_STATEMENT_COMPLETION_UNKNOWN, "t_r_statement_completion_unknown"),
    (code::T_R_DEADLOCK_DETECTED, "t_r_deadlock_detected"),
    (code::DUPLICATE_PSTATEMENT, "duplicate_pstatement"),
    (code::INVALID_PSTATEMENT_DEFINITION, "invalid_pstatement_definition"),
];

/// Returns the SQLSTATE codes that have the given condition name.
pub(super) fn codes_for_name(name: &str) -> impl Iterator<Item = SqlState> {
    code::ALL_CONDITIONS
        .iter()
        .chain(LEGACY_CONDITION_NAMES)
        .filter(move |(_, known)| *known == name)
        .map(|(state, _)| *state)
}
