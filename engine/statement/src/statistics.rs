//! What is known of tables beyond the catalogs: samples of their rows, and how much they have changed.

pub mod calls;
mod catalog_samples;
mod column_bounds;
pub mod column_statistics;
pub mod counters;
pub mod ledger;
pub mod sampling;
