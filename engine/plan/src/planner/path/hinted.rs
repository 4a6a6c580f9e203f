//! Applies scan and join hints.
//!
//! A hint works like the `enable_*` settings for one table or one join: the other paths get a cost penalty. Every plan
//! is therefore one that the planner could have chosen itself, and a hint that cannot be followed still leaves a valid
//! plan.

pub(crate) mod joins;
pub(crate) mod scans;
