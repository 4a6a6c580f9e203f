//! When page images are written, and how often.

use std::time::{Duration, Instant};

use redoubt_client::Volume;
use redoubt_embedded::{ClusterHandle, EmbeddedCluster, EmbeddedOptions};
use redoubt_io::forgetting::ForgettingStorage;
use redoubt_node::ShardOptions;
use redoubt_page::PageId;

use crate::model::{Model, small_options};

const PAGES: u64 = 45;
const STORES: u64 = 3;
const LAZY_CHUNKS: u64 = 8;

fn start() -> (Volume, ClusterHandle) {
    let shard = ShardOptions {
        log_bytes: 32 << 20,
        lazy_chunks: LAZY_CHUNKS as usize,
        fresh_bytes: 256 << 10,
        ..small_options().shard
    };
    let options = EmbeddedOptions { shard, segment_pages: 64, ..small_options() };
    EmbeddedCluster::create_on(ForgettingStorage::new(), options).expect("a new cluster")
}

fn change_all(model: &mut Model, volume: &Volume) {
    for page in 0..PAGES {
        let last = model.put(volume, &[PageId::new(page)], &[page as u8; 900]);
        volume.wait_durable_blocking(last).expect("durable");
        volume.set_read_floor(last);
    }
    model.forget_below(volume.vdl());
}

#[test]
fn a_page_with_records_in_every_chunk_is_written_once_a_round_to_three_stores() {
    let ((volume, cluster), mut model) = (start(), Model::default());
    while cluster.counters().chunks_recycled < 3 * LAZY_CHUNKS {
        change_all(&mut model, &volume);
    }
    let counters = cluster.counters();
    let rounds = counters.chunks_recycled / LAZY_CHUNKS + 1;
    assert!(counters.images_written <= rounds * PAGES * STORES, "{counters:?}");
    model.check_all(&volume, volume.vdl());
}

#[test]
fn pages_that_are_read_again_and_again_get_images() {
    let ((volume, cluster), mut model) = (start(), Model::default());
    change_all(&mut model, &volume);
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let before = cluster.counters().records_applied;
        model.check_all(&volume, volume.vdl());
        if cluster.counters().records_applied == before {
            break;
        }
        assert!(Instant::now() < deadline, "reads go on applying records: {:?}", cluster.counters());
    }
    assert_eq!(cluster.counters().chunks_recycled, 0, "the log has not gone round");
}
