//! DDL for indexes, access methods and operator classes.

pub(crate) mod access_method;
pub(crate) mod concurrent_index;
pub(crate) mod create_index;
pub mod hypopg;
pub(crate) mod index_columns;
pub(crate) mod index_states;
pub(crate) mod operator_class;
pub(crate) mod reindex;
