//! Black-box tests of the guarantees that an embedded cluster gives the engine.

mod backlog;
mod bad_blocks;
mod basics;
mod counting;
mod failures;
mod following;
mod idle;
mod images;
mod inspecting;
mod kills;
mod model;
mod opening;
mod recycling;
mod rot;

use redoubt_io::forgetting::ForgettingStorage;
use redoubt_io::{Storage, block_on};

/// Bytes of all logs and page files.
pub fn storage_size(storage: &ForgettingStorage) -> usize {
    let names = block_on(storage.names()).expect("names are known");
    names.iter().filter_map(|name| storage.durable(name)).map(|bytes| bytes.len()).sum()
}
