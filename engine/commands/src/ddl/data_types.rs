//! Types, domains, casts and collations.

pub(crate) mod base_type;
pub(crate) mod cast;
pub(crate) mod collation;
pub(crate) mod domain;
pub(crate) mod domain_rows;
pub(crate) mod range_type;
pub(crate) mod transform;
pub(crate) mod type_definition;
