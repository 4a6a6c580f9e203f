//! Arrays: formats, subscripts and functions.

pub(crate) mod fixed;
pub(crate) mod io;
pub(crate) mod ops;
pub(crate) mod reorder;
pub(crate) mod search;
