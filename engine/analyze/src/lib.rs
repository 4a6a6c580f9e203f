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
mod body;
mod candidate;
mod coerce;
mod collate;
mod common_type;
mod conflict;
mod cte;
mod current_of;
mod default_expr;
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
mod generic;
mod group;
mod group_by;
mod insert;
mod join;
mod json;
mod locking;
mod merge;
mod oper;
mod params;
mod parent_row;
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
mod row_security;
mod rule;
mod sample;
mod scope;
mod search_cycle;
mod select;
mod setop;
mod statement;
mod store;
pub mod stored;
mod stored_place;
mod suggest;
mod target;
mod text;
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

pub use analyzer::{Analyzer, Place};
pub use coerce::{Coercion, is_polymorphic};
pub use default_expr::{
    TableShape, analyze_check, analyze_column_default, analyze_condition, analyze_default,
    analyze_default_as, analyze_expression, analyze_generated, analyze_index_expression,
    analyze_index_predicate, analyze_partition_value, analyze_transform, analyze_type_default,
    ends_in_mutable_cast, retyped_field_in,
};
pub use deparse::{DeparseContext, deparse_expr, deparse_key, deparse_over_rows, deparse_query};
pub use domain::domain_shape;
pub use expr_row::not_a_row_comparison;

pub use body::RoutineBody;
pub use params::Params;
pub use parent_row::converted_row;
pub use references::{References, references_of, references_of_policy, references_of_query};
pub use returning::if_present;
pub use routine::{
    analyze_call, call_parameter_types, coerce_results, fits_parameter, label_results, output_types,
};
pub use row_security::{RowSecurity, is_under_policies};
pub use rule::{NO_CONDITION, Rule};
pub use scope::SYSTEM_COLUMNS;
pub use statement::{
    AnalyzeContext, CalledFunction, analyze_copied_row, analyze_for_names, analyze_refreshed_row,
    analyze_statement, resolve_collation, resolve_function, resolve_operator, resolve_type_name,
};
pub use target::index_column_name;
pub use text::analyze_parameter_defaults;
pub use truth_table::TruthTable;
pub use updatable_view::{not_updatable, possible_changes};
pub use variables::{NameConflict, RecordFields, VariableName, VariableNames, unassigned};
pub use view::without_position;
pub use virtual_columns::VirtualColumns;
