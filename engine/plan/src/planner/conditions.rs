//! Decides where each condition is tested, and derives the conditions that it implies.

pub(crate) mod clause;
pub(crate) mod constraint_proof;
pub(crate) mod deconstruct;
pub(crate) mod equivalence;
pub(crate) mod exclusion;
pub(crate) mod implication;
pub(crate) mod or_restrictions;
pub(crate) mod outer_join_constants;
pub(crate) mod pruning;
pub(crate) mod row_security;
