//! Resolution of the names of relations and columns.

pub(crate) mod attribute_kind;
mod locks;
pub(crate) mod relation;
pub(crate) mod scope;
pub(crate) mod suggest;
