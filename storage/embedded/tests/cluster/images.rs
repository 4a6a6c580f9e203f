//! When page images are written, and how often.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use redoubt_client::Volume;
use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::{ClusterHandle, EmbeddedCluster, EmbeddedOptions};
use redoubt_io::{Storage, block_on};
use redoubt_node::ShardOptions;
use redoubt_page::PageId;

use crate::counting::CountingStorage;
use crate::kills::SeededRng;
use crate::model::{Model, small_options};

const PAGES: u64 = 45;
const PAGE_STORE_COUNT: u64 = 3;
const COALESCE_THRESHOLD_CHUNKS: u64 = 8;

fn start_cluster() -> (Volume, ClusterHandle) {
    let shard_options = ShardOptions {
        log_bytes: 32 << 20,
        coalesce_threshold_chunks: COALESCE_THRESHOLD_CHUNKS as usize,
        tail_cache_bytes: 256 << 10,
        ..small_options().shard_options
    };
    let options = EmbeddedOptions { shard_options, segment_pages: 64, ..small_options() };
    EmbeddedCluster::create_on_storage(CrashSimStorage::new(), options).expect("a new cluster")
}

fn change_all_pages(model: &mut Model, volume: &Volume) {
    for page in 0..PAGES {
        let last = model.append_text(volume, &[PageId::new(page)], &[page as u8; 900]);
        volume.wait_durable_blocking(last).expect("durable");
        volume.set_read_floor(last);
    }
    model.prune_old_versions(volume.vdl());
}

#[test]
fn a_hot_page_is_written_to_three_stores_once_per_coalescing_round() {
    let ((volume, cluster), mut model) = (start_cluster(), Model::default());
    while cluster.counters().chunks_recycled < 3 * COALESCE_THRESHOLD_CHUNKS {
        change_all_pages(&mut model, &volume);
    }
    let counters = cluster.counters();
    let rounds = counters.chunks_recycled / COALESCE_THRESHOLD_CHUNKS + 1;
    assert!(counters.images_written <= rounds * PAGES * PAGE_STORE_COUNT, "{counters:?}");
    model.check_all(&volume, volume.vdl());
}

#[test]
fn frequently_read_pages_are_materialized_as_images() {
    let ((volume, cluster), mut model) = (start_cluster(), Model::default());
    change_all_pages(&mut model, &volume);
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

#[test]
fn reads_materialize_pages_with_many_records_even_during_writes() {
    let ((volume, cluster), mut model) = (start_cluster(), Model::default());
    let pages: Vec<PageId> = (0..PAGES).map(PageId::new).collect();
    for turn in 0..40 {
        let last = model.append_text(&volume, &pages, &[turn; 40]);
        volume.wait_durable_blocking(last).expect("durable");
        volume.set_read_floor(last);
    }
    // The shards count as being written to from this tick until the next.
    cluster.shards().iter().for_each(|shard| shard.periodic_tick(Duration::ZERO));
    assert_eq!(cluster.counters().images_written, 0);
    (0..2).for_each(|_| model.check_all(&volume, volume.vdl()));
    let deadline = Instant::now() + Duration::from_secs(60);
    while cluster.counters().images_written < PAGES {
        assert!(Instant::now() < deadline, "no images are stored: {:?}", cluster.counters());
        std::thread::park_timeout(Duration::from_millis(10));
    }
    assert_eq!(cluster.counters().chunks_recycled, 0, "the log has not gone round");
    model.check_all(&volume, volume.vdl());
}

#[test]
fn an_embedded_volume_asks_for_no_compressed_images_but_stores_them() {
    let ((volume, cluster), mut model) = (start_cluster(), Model::default());
    assert!(!volume.reserve(1, 1).expect("there is room").accepts_compressed_images());
    for page in PAGES..2 * PAGES {
        model.load_page(&volume, PageId::new(page));
    }
    while cluster.counters().chunks_recycled == 0 {
        change_all_pages(&mut model, &volume);
    }
    assert_eq!(cluster.counters().images_from_log, PAGES);
    model.check_all(&volume, volume.vdl());
}

fn random_bytes(random: &mut SeededRng, len: usize) -> Vec<u8> {
    (0..len).map(|_| random.random_below(256) as u8).collect()
}

#[test]
fn reads_combine_image_delta_and_records() {
    const PAGE_COUNT: u64 = 400;
    let (mut random, mut model) = (SeededRng::new(1), Model::default());
    let options = EmbeddedOptions { segment_pages: 512, ..small_options() };
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(CrashSimStorage::new(), options).expect("a new cluster");
    let pages = Vec::from_iter((0..PAGE_COUNT).map(PageId::new));
    for round in 0..5 {
        for page in &pages {
            // The deltas of even pages are worth compressing.
            let text = match (round, page.get() % 2) {
                (0, _) => random_bytes(&mut random, 5000),
                (_, 0) => vec![round; 300],
                _ => random_bytes(&mut random, 30),
            };
            let last = model.append_text(&volume, &[*page], &text);
            volume.wait_durable_blocking(last).expect("durable");
            volume.set_read_floor(last);
        }
    }
    // A node builds a page itself if a chunk is coalesced during the read.
    let deadline = Instant::now() + Duration::from_secs(60);
    while cluster.counters().chunks_in_use > 2 {
        assert!(Instant::now() < deadline, "coalescing does not end: {:?}", cluster.counters());
        std::thread::park_timeout(Duration::from_millis(10));
    }
    let (before, at) = (cluster.counters(), volume.vdl());
    for (page, read) in pages.iter().zip(volume.read_pages(&pages, at)) {
        assert!(read.expect("readable") == model.page_at(*page, at), "page {page}");
    }
    let after = cluster.counters();
    assert!(before.deltas_written > 0 && after.records_applied > before.records_applied, "{after:?}");
    assert!(
        after.pages_served_in_stored_form - before.pages_served_in_stored_form >= PAGE_COUNT,
        "{after:?}"
    );
    model.check_all(&volume, at);
}

#[test]
fn small_changes_to_many_pages_are_stored_as_deltas() {
    const PAGE_COUNT: u64 = 1500;
    let (storage, mut random, mut model) = (CrashSimStorage::new(), SeededRng::new(1), Model::default());
    let options = EmbeddedOptions { segment_pages: 2048, ..small_options() };
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    let mut round = |len: usize| {
        for page in 0..PAGE_COUNT {
            let last = model.append_text(
                &volume,
                &[PageId::new(page * 7 % PAGE_COUNT)],
                &random_bytes(&mut random, len),
            );
            volume.wait_durable_blocking(last).expect("durable");
            volume.set_read_floor(last);
        }
        model.prune_old_versions(volume.vdl());
        cluster.counters()
    };
    let [_, before, _, after] = [5000, 60, 60, 60].map(&mut round);
    assert!(after.deltas_written - before.deltas_written > PAGE_COUNT, "{after:?}");
    assert!(after.images_written <= PAGE_COUNT * PAGE_STORE_COUNT, "{after:?}");
    storage.kill(1);
    drop((volume, cluster));
    // Two stores are rebuilt from the images and deltas of the third.
    let names = block_on(storage.list_names()).expect("names");
    names
        .iter()
        .filter(|name| name.starts_with("pages/"))
        .take(2)
        .for_each(|name| storage.damage(name, 0, &[7; 16384]));
    let (volume, _cluster) = EmbeddedCluster::open_on_storage(storage, options).expect("opened again");
    for page in (0..PAGE_COUNT).map(PageId::new) {
        let last = model.append_text(&volume, &[page], b"the stores differ in form");
        volume.wait_durable_blocking(last).expect("durable");
        volume.set_read_floor(last);
    }
    model.check_all(&volume, volume.vdl());
}

#[test]
fn idle_log_releases_its_files_and_grows_again() {
    let (storage, mut model) = (CrashSimStorage::new(), Model::default());
    let mut options = small_options();
    (options.shard_options.log_bytes, options.shard_options.coalesce_threshold_chunks) = (32 << 20, 12);
    let (mut volume, mut cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    let files = || {
        block_on(storage.list_names()).expect("names").iter().filter(|name| name.starts_with("log/")).count()
    };
    for seed in 0..2 {
        while files() < 14 {
            change_all_pages(&mut model, &volume);
        }
        let deadline = Instant::now() + Duration::from_secs(60);
        while files() > 5 {
            assert!(Instant::now() < deadline, "{} files: {:?}", files(), cluster.counters());
            cluster.shards()[0].periodic_tick(Duration::ZERO);
            std::thread::yield_now();
        }
        let last = volume.vdl();
        storage.kill(seed);
        drop((volume, cluster));
        (volume, cluster) = EmbeddedCluster::open_on_storage(storage.clone(), options).expect("opened again");
        assert_eq!(volume.vdl(), last);
        model.check_all(&volume, last);
    }
}

#[test]
fn discarded_pages_free_a_full_disk_once_the_read_floor_passes_them() {
    const PAGE_COUNT: u64 = 1500;
    let (storage, mut random, mut model) = (CrashSimStorage::new(), SeededRng::new(2), Model::default());
    let options = EmbeddedOptions { segment_pages: 2048, ..small_options() };
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    for page in (0..PAGE_COUNT).map(PageId::new) {
        let last = model.append_text(&volume, &[page], &random_bytes(&mut random, 7500));
        volume.wait_durable_blocking(last).expect("durable");
        volume.set_read_floor(last);
    }
    let before = volume.vdl();
    // Every extent keeps a page, so that the cleaner has to run. One page is used again.
    for page in (0..PAGE_COUNT).filter(|page| page % 8 != 0) {
        model.discard(&volume, PageId::new(page));
    }
    let last = model.append_text(&volume, &[PageId::new(1)], b"again");
    volume.wait_durable_blocking(last).expect("durable");
    let (full, begun) = (storage.used_bytes(), Instant::now());
    storage.set_capacity_bytes(Some(full));
    cluster.shards()[0].periodic_tick(Duration::ZERO);
    model.check_all(&volume, before);
    volume.set_read_floor(last);
    let mut busy = Duration::ZERO;
    while storage.used_bytes() > full / 2 {
        assert!(begun.elapsed().as_secs() < 60, "{} of {full} bytes", storage.used_bytes());
        busy += Duration::from_secs(1);
        cluster.shards()[0].periodic_tick(busy);
        std::thread::yield_now();
    }
    storage.kill(2);
    drop((volume, cluster));
    let (volume, _cluster) = EmbeddedCluster::open_on_storage(storage, options).expect("opened again");
    model.check_all(&volume, last);
}

#[test]
fn idle_shards_steal_page_jobs_from_one_busy_protection_group() {
    let (storage, mut random, mut model) = (CrashSimStorage::new(), SeededRng::new(2), Model::default());
    let options = EmbeddedOptions { shard_count: 3, segment_pages: 256, ..small_options() };
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    let (shards, deadline) = (cluster.shards(), Instant::now() + Duration::from_secs(60));
    while cluster.counters().chunks_recycled < 4
        || shards[1..].iter().any(|shard| shard.counters().page_jobs_stolen == 0)
    {
        assert!(Instant::now() < deadline, "a shard has taken no work");
        // Page 0 gets more records than one job applies.
        for step in 0..400 {
            model.append_text(
                &volume,
                &[0, 1 + step % 200].map(PageId::new),
                &random_bytes(&mut random, 100),
            );
        }
        let last = model.append_text(&volume, &[PageId::new(0)], b"last");
        volume.wait_durable_blocking(last).expect("durable");
        volume.set_read_floor(last);
        model.prune_old_versions(last);
        model.check_all(&volume, last);
    }
    assert!(shards[1..].iter().all(|shard| shard.counters().writer_record_bytes == 0), "the log stays");
    storage.kill(1);
    drop((volume, cluster));
    let (volume, _cluster) = EmbeddedCluster::open_on_storage(storage, options).expect("opened again");
    model.check_all(&volume, volume.vdl());
}

#[test]
fn bulk_load_is_stored_without_reading_its_log_back() {
    const LOADED_PAGES: u64 = 1500;
    const PAGES_IN_MEMORY: u64 = 128;
    let shard_options = ShardOptions {
        log_bytes: 32 << 20,
        coalesce_threshold_chunks: COALESCE_THRESHOLD_CHUNKS as usize,
        tail_cache_bytes: PAGES_IN_MEMORY as usize * redoubt_page::PAGE_BYTES,
        ..small_options().shard_options
    };
    let (options, storage) = (
        EmbeddedOptions { shard_options, segment_pages: 512, ..small_options() },
        CountingStorage::default(),
    );
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    let (mut model, before) = (Model::default(), storage.log_bytes.load(Ordering::Relaxed));
    for page in 0..LOADED_PAGES {
        let last = model.append_text(&volume, &[PageId::new(page)], &[page as u8; 7800]);
        volume.wait_durable_blocking(last).expect("durable");
        volume.set_read_floor(last);
        let deadline = Instant::now() + Duration::from_secs(60);
        while cluster.counters().images_written / PAGE_STORE_COUNT + PAGES_IN_MEMORY * 3 / 4 < page {
            assert!(Instant::now() < deadline, "at page {page}: {:?}", cluster.counters());
            std::thread::yield_now();
        }
    }
    let (counters, read_bytes) = (cluster.counters(), storage.log_bytes.load(Ordering::Relaxed) - before);
    assert!(counters.chunks_recycled > 3 * COALESCE_THRESHOLD_CHUNKS, "{counters:?}");
    assert!(counters.images_written <= LOADED_PAGES * PAGE_STORE_COUNT, "{counters:?}");
    assert!(read_bytes < LOADED_PAGES * 7800 / 8, "{read_bytes} bytes are more than the chunks' indexes");
    model.check_all(&volume, volume.vdl());
}

#[test]
fn scattered_records_are_coalesced_in_few_passes_over_the_log() {
    const RECORD_COUNT: u64 = 24_000;
    const RECORDS_PER_MTR: usize = 50;
    const RECORD_BYTES: u64 = 100;
    let shard_options = ShardOptions {
        log_bytes: 64 << 20,
        prefetch_bytes: 8 << 20,
        cached_blocks: 16,
        ..small_options().shard_options
    };
    let (options, storage) = (
        EmbeddedOptions { shard_options, segment_pages: 2048, ..small_options() },
        CountingStorage::default(),
    );
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options).expect("a new cluster");
    let (mut model, mut random) = (Model::default(), SeededRng::new(3));
    // As in an index that grows under a bulk UPDATE, each chunk is the first to change a few pages. The read floor
    // holds coalescing back meanwhile. Each mini-transaction is flushed on its own, so that the sizes of the log's
    // blocks do not depend on timing.
    for record in (0..RECORD_COUNT).step_by(RECORDS_PER_MTR) {
        let mut pages = std::collections::BTreeSet::new();
        while pages.len() < RECORDS_PER_MTR {
            pages.insert(PageId::new(random.random_below(200 + record / 60) * 7919 % 2048));
        }
        let last = model.append_texts(&volume, &Vec::from_iter(pages), || {
            random_bytes(&mut random, RECORD_BYTES as usize)
        });
        volume.wait_durable_blocking(last).expect("durable");
        model.prune_old_versions(last);
    }
    let (before, deadline) =
        (storage.log_bytes.load(Ordering::Relaxed), Instant::now() + Duration::from_secs(60));
    let used_bytes = cluster.counters().chunks_in_use * small_options().shard_options.chunk_bytes as u64;
    volume.set_read_floor(volume.vdl());
    while cluster.counters().chunks_in_use > 3 {
        assert!(Instant::now() < deadline, "{:?}", cluster.counters());
        std::thread::yield_now();
    }
    // One pass reads nearly the whole log, since it has the copies of a block side by side. A pass for each chunk
    // would read about twice the log's size.
    let read_bytes = storage.log_bytes.load(Ordering::Relaxed) - before;
    assert!(read_bytes <= used_bytes, "{read_bytes} bytes were read from a log of {used_bytes}");
    model.check_all(&volume, volume.vdl());
}
