//! Calls of functions, aggregates and operators, and overload resolution.

pub(crate) mod agg_call;
pub(crate) mod candidate;
pub(crate) mod func;
pub(crate) mod func_match;
pub(crate) mod oper;
pub(crate) mod parameter_defaults;
