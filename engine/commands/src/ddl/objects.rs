//! DDL that applies to objects of every kind.

pub(crate) mod comment;
pub(crate) mod definition;
pub(crate) mod drop;
pub(crate) mod find_object;
pub(crate) mod lookup;
pub(crate) mod move_object;
pub(crate) mod named_object;
pub(crate) mod object_address;
pub(crate) mod rename;
