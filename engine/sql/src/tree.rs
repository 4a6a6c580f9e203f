//! The raw parse tree, before any name resolution.
//!
//! The nodes follow PostgreSQL's (parsenodes.h), not a dialect-neutral parser's. Every node that an error may point at
//! carries the byte offset that PostgreSQL would report. Fields are named after the grammar.

pub mod catalog_object;
pub mod collation_opclass;
pub mod expr;
pub mod json;
pub mod object;
pub mod policy;
pub mod query;
pub mod routine;
pub mod session;
pub mod statement;
pub mod table;
pub mod text_search;
pub mod utility;

pub use catalog_object::*;
pub use collation_opclass::*;
pub use expr::*;
pub use json::*;
pub use object::*;
pub use policy::*;
pub use query::*;
pub use routine::*;
pub use session::*;
pub use statement::*;
pub use table::*;
pub use text_search::*;
pub use utility::*;
