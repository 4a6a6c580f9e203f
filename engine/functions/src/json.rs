//! JSON text, and the functions that `json` and `jsonb` share.

pub(crate) mod aggregates;
pub(crate) mod build;
pub(crate) mod get;
pub(crate) mod io;
pub(crate) mod parse;
pub(crate) mod populate;
pub(crate) mod text;
