//! Hints for scans and joins.
//!
//! A hint acts as the `enable_*` settings do, for one table or one join: the other paths get a penalty. So every plan is one that
//! the planner could have chosen by itself, and a hint that cannot be followed leaves a plan.

pub(crate) mod joins;
pub(crate) mod scans;
