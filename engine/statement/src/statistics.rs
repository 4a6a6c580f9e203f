//! Table statistics that are not in the catalogs: row samples, and counts of changes.

pub mod calls;
mod catalog_samples;
mod column_bounds;
pub mod column_statistics;
pub mod counters;
pub mod sampling;
pub mod transaction_stats;
