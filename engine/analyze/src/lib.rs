//! Parse analysis: resolves names and types by PostgreSQL's rules, turning a statement into a typed query tree.
//!
//! [`analyze_statement`] takes a raw tree from `redoubt_sql` and returns a [`query::Query`] in which all names are
//! resolved. [`analyze_default`] and related functions do the same for expressions in DDL. PostgreSQL's
//! src/backend/parser is the reference for rules, messages and positions.

mod analyzer;
mod calls;
mod clauses;
mod deparse;
pub mod equal;
mod expressions;
mod names;
pub mod properties;
pub mod query;
mod query_expr;
mod query_window;
mod references;
mod relations;
mod rewrite;
mod routines;
mod statements;
pub mod stored;
mod truth_table;
mod types;
pub mod visit;

pub use analyzer::{Analyzer, ParseExprKind};
pub use calls::parameter_defaults::analyze_parameter_defaults;
pub use clauses::returning::null_unless_row_present;
pub use clauses::target::index_column_name;
pub use deparse::{DeparseContext, deparse_expr, deparse_key, deparse_query, deparse_with_row_params};
pub use expressions::ddl_expr::{
    ExpressionTableInfo, analyze_check, analyze_column_conversion, analyze_column_default, analyze_condition,
    analyze_default, analyze_default_as_type, analyze_expression, analyze_generated,
    analyze_index_expression, analyze_index_predicate, analyze_partition_value, analyze_type_default,
    find_field_type_change,
};
pub use expressions::domain::domain_value_pseudo_table;
pub use expressions::expr_row::row_comparison_error;
pub use expressions::params::Params;
pub use names::scope::SYSTEM_COLUMNS;
pub use references::{References, expr_references, policy_references, query_references};
pub use relations::past::{
    is_moment_unknown_error, parameter_types_up_to_unknown_moment, past_in_definition_error,
    past_of_wrong_kind_error,
};
pub use relations::row_security::{RowSecurity, policies_apply_to};
pub use relations::rule::{EMPTY_EV_QUAL, Rule};
pub use relations::updatable_view::{not_updatable_reason, supported_dml_commands};
pub use relations::view::without_position;
pub use relations::virtual_columns::VirtualColumns;
pub use routines::routine::{
    analyze_call, call_parameter_types, can_coerce_argument, coerce_results, output_parameter_types,
    relabel_results,
};
pub use routines::routine_body::RoutineBody;
pub use routines::variables::{
    NameConflict, RecordFields, VariableName, VariableNames, unassigned_record_error,
};
pub use statements::statement::{
    AnalyzeContext, ResolvedFunction, analyze_copy_insert, analyze_refresh_insert, analyze_statement,
    analyze_to_resolve_names, analyze_unexecuted_statement, analyze_without_past, resolve_collation,
    resolve_function, resolve_operator, resolve_type_name,
};
pub use truth_table::TruthTable;
pub use types::coerce::{CoercionContext, is_polymorphic};
pub use types::parent_row::child_row_of_parent_cast;
