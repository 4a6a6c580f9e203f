//! Functions and procedures: their bodies, variables and results.

pub(crate) mod routine;
pub(crate) mod routine_body;
pub(crate) mod variables;
