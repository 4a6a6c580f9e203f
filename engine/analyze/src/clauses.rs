//! The clauses that statements are made of.

pub(crate) mod agg;
pub(crate) mod conflict;
pub(crate) mod cte;
pub(crate) mod current_of;
pub(crate) mod from;
pub(crate) mod from_function;
pub(crate) mod group_by;
pub(crate) mod join;
pub(crate) mod locking;
pub(crate) mod returning;
pub(crate) mod sample;
pub(crate) mod search_cycle;
pub(crate) mod sort_group;
pub(crate) mod target;
pub(crate) mod window;
