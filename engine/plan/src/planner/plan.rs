//! Converts the cheapest path into plan nodes, whose expressions read and write numbered value slots.

pub(crate) mod create;
mod direct_modify;
pub(crate) mod generic;
pub(crate) mod hashed_exists;
pub(crate) mod liveness;
pub(crate) mod modify;
pub(crate) mod modify_tree;
pub(crate) mod returned;
pub(crate) mod routing;
pub(crate) mod row_marks;
pub(crate) mod sublink;
