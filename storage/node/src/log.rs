//! The log of a shard. Its format and its rules are in this crate's README.

pub mod active;
pub mod batch_directory;
pub mod block;
pub mod block_cache;
pub mod bytes;
pub(crate) mod changed;
pub mod compression;
pub mod entry;
pub mod error;
mod growth;
pub(crate) mod layout;
pub mod lookup;
pub mod open;
pub mod page_hash;
pub mod position;
mod reclaim;
mod resume;
pub mod ring;
pub mod scan;
pub mod sealed;
mod state_block;
pub mod tail_cache;
