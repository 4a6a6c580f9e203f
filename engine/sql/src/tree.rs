//! The raw parse tree: what the text says, before any name is looked up.
//!
//! It has PostgreSQL's distinctions (parsenodes.h) rather than a dialect-neutral parser's, and
//! every node that an error message may point at carries the byte offset PostgreSQL would point
//! at. Fields bear the grammar's own names.

pub mod catalog_object;
pub mod expr;
pub mod json;
pub mod object;
pub mod ordering;
pub mod policy;
pub mod query;
pub mod routine;
pub mod session;
pub mod statement;
pub mod table;
pub mod text_search;
pub mod utility;

pub use catalog_object::*;
pub use expr::*;
pub use json::*;
pub use object::*;
pub use ordering::*;
pub use policy::*;
pub use query::*;
pub use routine::*;
pub use session::*;
pub use statement::*;
pub use table::*;
pub use text_search::*;
pub use utility::*;
