//! Tests of log wraparound: records are coalesced into page images, log chunks are recycled, and files stop growing.

use std::time::{Duration, Instant};

use futures_channel::oneshot;
use redoubt_client::{DeferThrottleGuard, Volume};
use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::{EmbeddedCluster, EmbeddedOptions};
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::CopyCount;

use crate::counting::{CountingStorage, ReadDelay};
use crate::kills::SeededRng;
use crate::model::{Model, small_options};
use crate::storage_size;

/// Appends until the node's circular log has wrapped around several times.
fn fill_log(volume: &Volume, model: &mut Model, random: &mut SeededRng, count: u64) -> Lsn {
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

/// Polls `condition`, and fails if the cluster stalls before it holds.
fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::yield_now();
    }
}

fn incompressible_text(random: &mut SeededRng) -> Vec<u8> {
    (0..4000).map(|_| random.random_below(256) as u8).collect()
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
    const RECORD_COUNT: u64 = 5000;
    const TEXT_BYTES: u64 = 200;
    let (storage, mut model, mut random) = (CrashSimStorage::new(), Model::default(), SeededRng::new(4));
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), small_options()).expect("a new cluster");
    // The read floor stays at the beginning, so nothing is coalesced yet. Flushes are held so that the blocks are full.
    // The first record is too long for the tail cache. A cached one would exempt its page and the next from prefetching.
    let mut last = model.append_text(&volume, &[PageId::new(0)], &[b'x'; 600]);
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
fn a_held_log_on_a_full_disk_blocks_writers_and_loses_nothing() {
    let (storage, mut model, mut random) = (CrashSimStorage::new(), Model::default(), SeededRng::new(3));
    let mut options = small_options();
    options.lsn_allocation_limit = 10_000_000;
    // The log is large enough for two fetches of the largest batches.
    options.shard_options.log_bytes = 24 << 20;
    storage.set_max_log_files(Some((24 << 20) / options.shard_options.chunk_bytes));
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    let mut last = model.append_text(&volume, &[PageId::new(0), PageId::new(20)], b"first");
    volume.wait_durable_blocking(last).expect("durable");
    // The read floor stays here, which prevents coalescing, until the writer is blocked.
    let read_floor = last;
    let _unthrottled = DeferThrottleGuard::begin();
    while let Some(room) = volume.try_reserve(2, 8000).expect("not fenced") {
        let text = vec![b'x'; 1 + random.random_below(900) as usize];
        let pages = [PageId::new(random.random_below(16)), PageId::new(16)];
        last = model.append_reserved(&volume, room, &pages, &text);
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

/// The shard takes records from the groups in turn, so the last record is written first. Its chunk can be recycled
/// only after the whole backlog of the other group is in the log.
#[test]
fn a_record_that_overtakes_the_backlog_of_another_group_does_not_fill_the_log() {
    let (storage, mut model, mut random) = (CrashSimStorage::new(), Model::default(), SeededRng::new(5));
    let mut options = small_options();
    (options.lsn_allocation_limit, options.shard_options.log_bytes) = (10_000_000, 32 << 20);
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    let first = model.append_text(&volume, &[PageId::new(0), PageId::new(16)], b"first");
    volume.wait_durable_blocking(first).expect("durable");
    storage.pause_flushes();
    let _unthrottled = DeferThrottleGuard::begin();
    let has_room = || volume.try_reserve(2, 16_000).expect("not fenced").is_some();
    for page in (0..16).cycle().take(2000).take_while(|_| has_room()) {
        model.append_text(&volume, &[PageId::new(page)], &incompressible_text(&mut random));
    }
    let last = model.append_text(&volume, &[PageId::new(16)], b"last");
    storage.resume_flushes();
    wait_until("the backlog is durable", || {
        volume.set_read_floor(volume.vdl());
        volume.vdl() >= last
    });
    model.check_all(&volume, last);
    cluster.shutdown().expect("a clean end");
}

#[test]
fn a_slow_read_in_the_oldest_chunk_does_not_stop_recycling() {
    let (counting, mut model, mut random) = (CountingStorage::default(), Model::default(), SeededRng::new(6));
    // With more copies, the client would send the slow read to another node.
    let options = EmbeddedOptions { copies: CopyCount::One, ..small_options() };
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(counting.clone(), options).expect("a new cluster");
    let cold_page = PageId::new(15);
    model.append_text(&volume, &[cold_page], b"in the oldest chunk");
    // The read floor stays at zero, so nothing is coalesced, and only the read below reads the log.
    while cluster.counters().chunks_in_use < 5 {
        let last = model.append_text(&volume, &[PageId::new(0)], &incompressible_text(&mut random));
        volume.wait_durable_blocking(last).expect("durable");
    }
    let read_floor = volume.vdl();
    // The read waits for this record in the newest chunk, and meanwhile holds the oldest chunk too.
    let text = incompressible_text(&mut random);
    let read_point = model.append_text(&volume, &[cold_page], &text);
    volume.wait_durable_blocking(read_point).expect("durable");
    let last = model.append_text(&volume, &[PageId::new(0)], &incompressible_text(&mut random));
    volume.wait_durable_blocking(last).expect("durable");
    std::thread::scope(|scope| {
        let (release, released) = oneshot::channel();
        *counting.log_read_delay.lock() = Some(ReadDelay { text, release: released });
        let read = scope.spawn(|| volume.read_page(cold_page, read_point));
        wait_until("the read reaches the log", || counting.log_read_delay.lock().is_none());
        // Coalescing must not need the delayed record itself.
        volume.set_read_floor(read_floor);
        model.append_text(&volume, &[PageId::new(0)], b"carries the read floor");
        wait_until("later chunks are recycled", || cluster.counters().chunks_recycled >= 2);
        // These records go into the recycled chunks, and must not overwrite the one that is being read.
        let append = |_| model.append_text(&volume, &[PageId::new(0)], &incompressible_text(&mut random));
        let last = (0..450).map(append).max().expect("records were appended");
        wait_until("the later records are durable", || volume.vdl() >= last);
        drop(release);
        let page = read.join().expect("no panic").expect("the page can be read");
        assert!(page == model.page_at(cold_page, read_point));
    });
    model.check_all(&volume, volume.vdl());
    assert_eq!(cluster.counters().damage_found_count, 0);
    cluster.shutdown().expect("a clean end");
}
