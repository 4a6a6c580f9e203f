//! Parse analysis: resolves names and types by PostgreSQL's rules, turning a statement into a typed query tree.
//!
//! [`analyze_statement`] takes a raw tree from `redoubt_sql` and returns a [`query::Query`] in which all names are
//! resolved. [`analyze_default`] and related functions do the same for expressions in DDL. PostgreSQL's
//! src/backend/parser is the reference for rules, messages and positions.

mod agg;
mod agg_call;
mod analyzer;
mod assign;
mod attribute_kind;
mod candidate;
mod coerce;
mod collate;
mod column_compression;
mod common_type;
mod conflict;
mod cte;
mod current_of;
mod ddl_expr;
mod delete;
mod deparse;
mod domain;
pub mod equal;
mod expr;
mod expr_array;
mod expr_row;
mod expr_sublink;
mod from;
mod from_function;
mod func;
mod func_match;
mod group_by;
mod insert;
mod join;
mod json;
mod locking;
mod merge;
mod oper;
mod parameter_defaults;
mod params;
mod parent_row;
mod partial_assignment;
mod polymorphic;
pub mod properties;
pub mod query;
mod query_expr;
mod query_window;
mod record;
mod references;
mod relation;
mod replica_status;
mod returning;
mod rewrite;
mod routine;
mod routine_body;
mod row_security;
mod rule;
mod sample;
mod scope;
mod search_cycle;
mod select;
mod setop;
mod sort_group;
mod statement;
pub mod stored;
mod suggest;
mod target;
mod truth_table;
mod typename;
mod updatable_view;
mod update;
mod variables;
mod view;
mod virtual_columns;
pub mod visit;
mod window;
mod xml;

pub use analyzer::{Analyzer, ParseExprKind};
pub use coerce::{CoercionContext, is_polymorphic};
pub use ddl_expr::{
    TableShape, analyze_check, analyze_column_conversion, analyze_column_default, analyze_condition,
    analyze_default, analyze_default_as_type, analyze_expression, analyze_generated,
    analyze_index_expression, analyze_index_predicate, analyze_partition_value, analyze_type_default,
    ends_in_mutable_cast, find_field_type_change,
};
pub use deparse::{DeparseContext, deparse_expr, deparse_key, deparse_query, deparse_with_row_params};
pub use domain::domain_value_table;
pub use expr_row::row_comparison_error;

pub use parameter_defaults::analyze_parameter_defaults;
pub use params::Params;
pub use parent_row::parent_conversion_input;
pub use references::{References, expr_references, policy_references, query_references};
pub use returning::null_unless_row_present;
pub use routine::{
    analyze_call, call_parameter_types, can_coerce_argument, coerce_results, output_parameter_types,
    relabel_results,
};
pub use routine_body::RoutineBody;
pub use row_security::{RowSecurity, policies_apply_to};
pub use rule::{EMPTY_EV_QUAL, Rule};
pub use scope::SYSTEM_COLUMNS;
pub use statement::{
    AnalyzeContext, ResolvedFunction, analyze_copy_insert, analyze_refresh_insert, analyze_statement,
    analyze_to_resolve_names, resolve_collation, resolve_function, resolve_operator, resolve_type_name,
};
pub use target::index_column_name;
pub use truth_table::TruthTable;
pub use updatable_view::{not_updatable_reason, supported_commands};
pub use variables::{NameConflict, RecordFields, VariableName, VariableNames, unassigned_record_error};
pub use view::without_position;
pub use virtual_columns::VirtualColumns;
