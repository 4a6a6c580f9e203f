//! Text search: documents, queries, matching and ranking.

pub(crate) mod matching;
pub(crate) mod ops;
pub(crate) mod rank;
pub(crate) mod text;
pub(crate) mod tsquery;
pub(crate) mod tsvector;
pub(crate) mod words;
