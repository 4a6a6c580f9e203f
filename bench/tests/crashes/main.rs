//! Tests the whole server on a simulated device that may lose, keep or tear unflushed writes when the machine is
//! killed. `kill -9` of a process cannot test this, because the kernel keeps what was written.
//!
//! These tests are not with the black-box tests because they assemble a server in their own process.

mod cases;
mod client;
mod durability;
#[path = "../in_process/mod.rs"]
mod in_process;

use in_process::InProcessServer;
use redoubt_conformance::acked_writes::{CREATE_ACKED_TABLE_SQL, WriteClients, assert_acked_writes_exist};
use redoubt_conformance::scratch_dir;
use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::{EmbeddedCluster, EmbeddedOptions, FailureAction};
use redoubt_node::ShardOptions;

const CLIENT_COUNT: u64 = 6;
const ROUNDS: u64 = 20;
/// The number of transactions acknowledged to all clients together before the machine is killed. Each round adds a few,
/// so that the kill interrupts different operations.
const COMMITS_BEFORE_KILL: u64 = 60;

/// Returns options with a small log, so that it wraps around and page images are written while the clients write.
fn options() -> EmbeddedOptions {
    let shard_options = ShardOptions {
        log_bytes: 64 << 20,
        chunk_bytes: 1 << 20,
        coalesce_threshold_chunks: 2,
        ..ShardOptions::default()
    };
    // A simulated failure must not terminate the test's own process.
    EmbeddedOptions { shard_options, on_failure: FailureAction::FailVolume, ..EmbeddedOptions::default() }
}

#[test]
fn acknowledged_rows_survive_the_loss_of_unflushed_writes() {
    let (home, storage) = (scratch_dir("crashes"), CrashSimStorage::new());
    let made = EmbeddedCluster::create_on_storage(storage.clone(), options()).expect("a new volume");
    let mut running = InProcessServer::serve(&home, made, true, &[]);
    running.server.psql(CREATE_ACKED_TABLE_SQL);
    let mut noted = Vec::new();
    for round in 0..ROUNDS {
        let clients = WriteClients::start(&running.server, CLIENT_COUNT, round * 1_000_000);
        clients.wait_for_acks(COMMITS_BEFORE_KILL + round * 7, &running.server);
        storage.kill(round);
        noted.extend(clients.finish());
        drop(running);
        let opened = EmbeddedCluster::open_on_storage(storage.clone(), options()).expect("opened again");
        running = InProcessServer::serve(&home, opened, false, &[]);
        assert_acked_writes_exist(&running.server, &noted, &format!("after round {round}"));
    }
    drop(running);
    std::fs::remove_dir_all(&home).expect("the directory can be removed");
}
