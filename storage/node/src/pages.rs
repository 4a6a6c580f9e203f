//! The page store, which holds a node's pages as images and deltas. This crate's README describes the format and rules.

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
