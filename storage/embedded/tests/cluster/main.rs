//! Black-box tests of the guarantees that an embedded cluster gives the engine.

mod backlog;
mod bad_blocks;
mod basics;
mod concurrency;
mod corruption;
mod counting;
mod failures;
mod followers;
mod idle;
mod images;
mod inspection;
mod kills;
mod model;
mod recycling;
mod sessions;
mod startup;

use redoubt_crash_sim::CrashSimStorage;
use redoubt_io::{Storage, block_on};

/// Bytes of all logs and page files.
pub fn storage_size(storage: &CrashSimStorage) -> usize {
    let names = block_on(storage.list_names()).expect("names are known");
    names.iter().filter_map(|name| storage.durable_contents(name)).map(|bytes| bytes.len()).sum()
}
