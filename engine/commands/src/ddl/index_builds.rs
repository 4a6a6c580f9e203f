//! Builds indexes from the rows of their tables.

pub(crate) mod build_entry;
pub(crate) mod catch_up;
pub(crate) mod index_build;
pub(crate) mod index_gaps;
pub(crate) mod index_nearest;
pub(crate) mod index_postings;
mod index_summaries;
pub(crate) mod key_builder;
pub(crate) mod progress;
pub mod summarize;
