//! Functions, procedures, aggregates and operators.

pub(crate) mod aggregate;
pub(crate) mod alter_function;
pub(crate) mod create_function;
pub(crate) mod function_options;
pub(crate) mod function_parameters;
pub(crate) mod handler;
pub(crate) mod library;
pub(crate) mod operator;
