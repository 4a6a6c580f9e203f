//! DDL for table constraints.

pub(crate) mod add_constraint;
pub(crate) mod alter_constraint;
pub(crate) mod check_constraint;
pub(crate) mod exclusion_constraint;
pub(crate) mod foreign_key;
pub(crate) mod inherited_constraints;
pub(crate) mod key_constraint;
pub(crate) mod not_null;
pub(crate) mod temporal_key;
