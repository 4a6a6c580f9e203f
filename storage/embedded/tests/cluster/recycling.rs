//! Tests of log wraparound: records are coalesced into page images, log chunks are recycled, and files stop growing.

use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::EmbeddedCluster;
use redoubt_page::{Lsn, PageId};

use crate::kills::SeededRng;
use crate::model::{Model, small_options};
use crate::storage_size;

/// Appends until the node's circular log has wrapped around several times.
fn fill_log(volume: &redoubt_client::Volume, model: &mut Model, random: &mut SeededRng, count: u64) -> Lsn {
    let mut last = volume.vdl();
    for step in 0..count {
        let text = vec![b'a' + (step % 26) as u8; 1 + random.random_below(900) as usize];
        let pages = [PageId::new(random.random_below(16)), PageId::new(16 + random.random_below(30))];
        last = model.append_text(volume, &pages, &text);
        if step % 16 == 0 {
            volume.wait_durable_blocking(last).expect("durable");
            volume.set_read_floor(volume.vdl());
            model.prune_old_versions(volume.vdl());
        }
    }
    volume.wait_durable_blocking(last).expect("durable");
    last
}

#[test]
fn files_stop_growing_and_pages_stay_correct() {
    let (storage, mut model, mut random) = (CrashSimStorage::new(), Model::default(), SeededRng::new(1));
    let (mut volume, mut cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), small_options()).expect("a new cluster");
    let mut sizes = Vec::new();
    for round in 0..6 {
        let last = fill_log(&volume, &mut model, &mut random, 4000);
        model.check_all(&volume, last);
        assert!(cluster.counters().chunks_recycled > 5, "{:?}", cluster.counters());
        assert_eq!(cluster.counters().damage_found_count, 0);
        sizes.push(storage_size(&storage));
        if round % 2 == 1 {
            cluster.shutdown().expect("a clean end");
            (volume, cluster) =
                EmbeddedCluster::open_on_storage(storage.clone(), small_options()).expect("opened again");
            assert_eq!(volume.vdl(), last);
            model.check_all(&volume, last);
        }
    }
    // The ring grows by a chunk or two when background work briefly falls behind. The last three rounds write more than
    // ten times the growth allowed here.
    assert!(sizes[5] <= sizes[2] + (4 << 20), "the files still grow: {sizes:?}");
    cluster.shutdown().expect("a clean end");
}

#[test]
fn coalescing_reads_a_block_once_however_many_pages_it_changes() {
    const RECORD_COUNT: u64 = 2500;
    const TEXT_BYTES: u64 = 200;
    let (storage, mut model, mut random) = (CrashSimStorage::new(), Model::default(), SeededRng::new(4));
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), small_options()).expect("a new cluster");
    // The read floor stays at the beginning, so nothing is coalesced yet. Flushes are held so that the blocks are full.
    let mut last = model.append_text(&volume, &[PageId::new(0)], b"first");
    storage.pause_flushes();
    for _ in 0..RECORD_COUNT {
        let text: Vec<u8> = (0..TEXT_BYTES).map(|_| random.random_below(256) as u8).collect();
        last = model.append_text(&volume, &[PageId::new(random.random_below(16))], &text);
    }
    storage.resume_flushes();
    volume.wait_durable_blocking(last).expect("durable");
    let (before_bytes, before) = (storage.read_bytes(), cluster.counters());
    volume.set_read_floor(last);
    while cluster.counters().images_written == before.images_written {
        last = model.append_text(&volume, &[PageId::new(0)], b"more");
        volume.wait_durable_blocking(last).expect("durable");
    }
    while cluster.counters().chunks_recycled == before.chunks_recycled {
        std::thread::yield_now();
    }
    // If coalescing went page by page, each of the sixteen pages would read every block.
    let read_bytes = storage.read_bytes() - before_bytes;
    assert!(read_bytes < 8 * RECORD_COUNT * TEXT_BYTES, "{read_bytes} bytes were read");
    model.check_all(&volume, last);
    cluster.shutdown().expect("a clean end");
}

#[test]
fn idle_group_does_not_block_chunk_recycling() {
    let (storage, mut model, mut random) = (CrashSimStorage::new(), Model::default(), SeededRng::new(2));
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), small_options()).expect("a new cluster");
    // Group 5 is written only once, so no later record reports to it that this one is durable.
    model.append_text(&volume, &[PageId::new(5 * 16)], b"once");
    let last = fill_log(&volume, &mut model, &mut random, 12_000);
    assert!(cluster.counters().chunks_recycled > 20, "{:?}", cluster.counters());
    model.check_all(&volume, last);
    cluster.shutdown().expect("a clean end");
}

#[test]
fn full_log_blocks_writers_and_loses_nothing() {
    let (storage, mut model, mut random) = (CrashSimStorage::new(), Model::default(), SeededRng::new(3));
    let mut options = small_options();
    options.lsn_allocation_limit = 10_000_000;
    // The log is large enough for two fetches of the largest batches, but smaller than the limit on unacknowledged
    // bytes.
    options.shard_options.log_bytes = 24 << 20;
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    let mut last = model.append_text(&volume, &[PageId::new(0), PageId::new(20)], b"first");
    volume.wait_durable_blocking(last).expect("durable");
    // The read floor stays here, which prevents coalescing, until the writer is blocked.
    let read_floor = last;
    let _unthrottled = redoubt_client::DeferThrottleGuard::begin();
    while let Some(_room) = volume.try_reserve(2, 8000).expect("not fenced") {
        drop(_room);
        let text = vec![b'x'; 1 + random.random_below(900) as usize];
        last = model.append_text(&volume, &[PageId::new(random.random_below(16)), PageId::new(16)], &text);
    }
    assert!(volume.vdl() < last, "the log is full");
    assert_eq!(cluster.counters().chunks_recycled, 0);
    model.check_all(&volume, read_floor);
    // Now the floor follows the end of the log, space is freed, and everything that waited is written.
    for cpl in model.pages_by_mtr.keys() {
        volume.set_read_floor(volume.vdl());
        volume.wait_durable_blocking(*cpl).expect("durable");
    }
    let next = model.append_text(&volume, &[PageId::new(1)], b"next");
    volume.wait_durable_blocking(next).expect("durable");
    model.check_all(&volume, next);
    assert!(cluster.counters().chunks_recycled > 0);
    cluster.shutdown().expect("a clean end");
}
