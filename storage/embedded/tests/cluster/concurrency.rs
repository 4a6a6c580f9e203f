//! Tests of sessions that append at the same time.

use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::{EmbeddedCluster, EmbeddedOptions};
use redoubt_node::ShardOptions;

use crate::model::small_options;
use crate::sessions::{check_concurrent_appends, check_interrupted_appends};

/// Options with a log that keeps all records of a test.
fn options() -> EmbeddedOptions {
    let small = small_options();
    EmbeddedOptions { shard_options: ShardOptions { log_bytes: 128 << 20, ..small.shard_options }, ..small }
}

#[test]
fn concurrent_appends_give_the_same_log_as_serial_ones() {
    let (volume, _cluster) =
        EmbeddedCluster::create_on_storage(CrashSimStorage::new(), options()).expect("a new cluster");
    check_concurrent_appends(&volume, 150);
}

#[test]
fn closing_during_appends_keeps_every_acknowledged_record() {
    let (storage, mut reopened) = (CrashSimStorage::new(), None);
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options()).expect("a new cluster");
    check_interrupted_appends(&volume, || {
        cluster.shutdown().expect("a clean end");
        reopened.insert(EmbeddedCluster::open_on_storage(storage, options()).expect("opened again")).0.clone()
    });
}
