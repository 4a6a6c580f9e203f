//! The whole server over a device that forgets: whatever was not flushed when the machine is killed may be lost, kept or
//! torn. `kill -9` of a process cannot show that, because the kernel keeps what was written.
//!
//! It is here and not among the tests that come from outside because it puts a server together itself.

mod cases;
mod durability;
#[path = "../in_process/mod.rs"]
mod in_process;
mod peer;

use in_process::InProcess;
use redoubt_conformance::noting::{NOTED_TABLE, NotingClients, check_noted};
use redoubt_conformance::scratch_dir;
use redoubt_embedded::{EmbeddedCluster, EmbeddedOptions, OnFailure};
use redoubt_io::forgetting::ForgettingStorage;
use redoubt_node::ShardOptions;

const CLIENTS: u64 = 6;
const ROUNDS: u64 = 20;
/// Acknowledged transactions of all clients together before the machine is killed: a few more each time, so that it
/// is killed in the middle of different things.
const BEFORE_KILL: u64 = 60;

/// Small, so that the log goes round and images are made while the clients write.
fn options() -> EmbeddedOptions {
    let shard =
        ShardOptions { log_bytes: 64 << 20, chunk_bytes: 1 << 20, lazy_chunks: 2, ..ShardOptions::default() };
    // The test's process is not the machine that fails.
    EmbeddedOptions { shard, on_failure: OnFailure::FailVolume, ..EmbeddedOptions::default() }
}

#[test]
fn acknowledged_rows_survive_a_device_that_forgets() {
    let (home, storage) = (scratch_dir("forgetting"), ForgettingStorage::new());
    let made = EmbeddedCluster::create_on(storage.clone(), options()).expect("a new volume");
    let mut running = InProcess::serve(&home, made, true, &[]);
    running.server.psql(NOTED_TABLE);
    let mut noted = Vec::new();
    for round in 0..ROUNDS {
        let clients = NotingClients::start(&running.server, CLIENTS, round * 1_000_000);
        clients.wait_for(BEFORE_KILL + round * 7, &running.server);
        storage.kill(round);
        noted.extend(clients.finish());
        drop(running);
        let opened = EmbeddedCluster::open_on(storage.clone(), options()).expect("opened again");
        running = InProcess::serve(&home, opened, false, &[]);
        check_noted(&running.server, &noted, &format!("after round {round}"));
    }
    drop(running);
    std::fs::remove_dir_all(&home).expect("the directory can be removed");
}
