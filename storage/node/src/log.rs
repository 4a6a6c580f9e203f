//! The log of a shard. Its format and its rules are in this crate's README.

pub mod active;
pub mod block;
pub mod boxcar;
pub mod bytes;
pub(crate) mod changed;
pub mod entry;
pub mod error;
pub mod fresh;
mod layout;
pub mod lookup;
pub mod open;
pub mod packing;
pub mod page_hash;
pub mod position;
pub mod recent;
pub mod ring;
pub mod scan;
pub mod sealed;
mod shrinking;
