//! The pages of a node, as images and deltas. Format and rules are in this crate's README.

pub mod blob;
mod cleaner;
pub mod entry;
pub mod error;
mod extents;
mod file;
mod index;
mod migration;
pub mod planted;
pub mod staging;
pub mod store;
mod superblock;
mod switch;
pub mod transfer;
