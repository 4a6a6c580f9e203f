//! The page store, which holds a node's pages as images and deltas. This crate's README describes the format and rules.

pub mod blob;
mod cleaner;
mod commit;
pub mod damage;
mod dropped_nodes;
pub mod entry;
pub mod error;
mod extents;
mod file;
mod index;
pub mod injected_bugs;
mod migration;
pub mod ranges;
mod sample;
pub(crate) mod saved_transfer;
pub mod staging;
pub mod store;
mod superblock;
pub mod transfer;
mod usage_commit;
mod usage_load;
mod usage_table;
