//! Type names, coercion and collations.

pub(crate) mod coerce;
pub(crate) mod collate;
pub(crate) mod common_type;
pub(crate) mod parent_row;
pub(crate) mod polymorphic;
pub(crate) mod typename;
