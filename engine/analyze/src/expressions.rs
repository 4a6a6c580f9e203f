//! Analysis of expressions, in queries and in DDL.

pub(crate) mod column_compression;
pub(crate) mod ddl_expr;
pub(crate) mod domain;
pub(crate) mod expr;
pub(crate) mod expr_array;
pub(crate) mod expr_row;
pub(crate) mod expr_sublink;
pub(crate) mod json;
pub(crate) mod params;
pub(crate) mod record;
pub(crate) mod xml;
