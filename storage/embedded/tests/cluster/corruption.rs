//! Tests that corruption of durable data is detected, is never returned as valid or mistaken for missing data, and is
//! repaired from the other nodes.

use std::time::Instant;

use redoubt_client::Volume;
use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::{ClusterHandle, EmbeddedCluster};
use redoubt_io::Storage;
use redoubt_io::block_on;
use redoubt_node::image_offsets;
use redoubt_node::log::block::{BlockHeader, SECTOR_BYTES, block_bytes};
use redoubt_page::{Lsn, PageId};

use crate::kills::SeededRng;
use crate::model::{Model, small_options};

fn files_with_prefix(storage: &CrashSimStorage, beginning: &str) -> Vec<String> {
    let names = block_on(storage.list_names()).expect("names are known");
    names.into_iter().filter(|name| name.starts_with(beginning)).collect()
}

/// Whether a copy of a block is the one that this node reads. The two nodes of a zone share a block that all six hold.
fn is_copy_of(header: &BlockHeader, node: u16) -> bool {
    header.node.get() == if header.owning_nodes.len() == 6 { node % 3 } else { node }
}

/// Overwrites every block of the log that belongs to one of these nodes.
fn damage_log(storage: &CrashSimStorage, nodes: &[u16]) -> usize {
    let mut damaged = 0;
    for file in files_with_prefix(storage, "log/") {
        let bytes = storage.durable_contents(&file).expect("there");
        let mut at = 0;
        while at < bytes.len() {
            let Ok((header, payload)) = BlockHeader::decode(&bytes[at..]) else {
                at += SECTOR_BYTES;
                continue;
            };
            let len = block_bytes(payload.len());
            if nodes.iter().any(|node| is_copy_of(&header, *node)) {
                storage.damage(&file, at as u64, &vec![0x77; len]);
                damaged += 1;
            }
            at += len;
        }
    }
    damaged
}

/// Overwrites a node's page file with garbage, except for the superblocks at its start. `first` is the number of
/// superblocks to keep.
fn damage_pages(storage: &CrashSimStorage, node: u16, first: usize) {
    let stores = files_with_prefix(storage, &format!("pages/node-{node}-"));
    assert!(!stores.is_empty(), "node {node} keeps no store");
    for file in stores {
        let bytes = storage.durable_contents(&file).expect("there");
        storage.damage(&file, first as u64 * 8192, &vec![0x77; bytes.len() - first * 8192]);
    }
}

fn start_and_write(
    random: &mut SeededRng,
    model: &mut Model,
    steps: u64,
) -> (CrashSimStorage, Volume, ClusterHandle) {
    let storage = CrashSimStorage::new();
    let (volume, cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), small_options()).expect("a new cluster");
    append_random_mtrs(random, model, &volume, steps);
    (storage, volume, cluster)
}

fn append_random_mtrs(random: &mut SeededRng, model: &mut Model, volume: &Volume, steps: u64) -> Lsn {
    let mut last = volume.vdl();
    for step in 0..steps {
        let text = vec![b'a' + (step % 26) as u8; 1 + random.random_below(300) as usize];
        last = model.append_text(
            volume,
            &[PageId::new(random.random_below(16)), PageId::new(16 + random.random_below(16))],
            &text,
        );
        if step % 8 == 0 {
            volume.wait_durable_blocking(last).expect("durable");
            volume.set_read_floor(last);
            model.prune_old_versions(last);
        }
    }
    volume.wait_durable_blocking(last).expect("durable");
    last
}

/// Waits until the nodes have found damage and repaired all of it.
fn wait_until_repaired(cluster: &ClusterHandle, volume: &Volume, model: &Model) {
    for _ in 0..100_000 {
        let counters = cluster.counters();
        if counters.damage_found_count > 0 && counters.damage_repaired >= counters.damage_found_count {
            return;
        }
        // Reads are what detects the damage, and they also let background work run.
        model.check_all(volume, volume.vdl());
    }
    panic!("not repaired: {:?}", cluster.counters());
}

#[test]
fn corrupt_logs_of_two_nodes_are_detected_by_reads_and_repaired() {
    let (mut random, mut model) = (SeededRng::new(1), Model::default());
    let (storage, volume, cluster) = start_and_write(&mut random, &mut model, 150);
    assert!(damage_log(&storage, &[0, 1]) > 40);
    wait_until_repaired(&cluster, &volume, &model);
    // A read finds only the first damaged block of a page, so repeat until the reads find none.
    let mut found_before = 0;
    while found_before < cluster.counters().damage_found_count {
        found_before = cluster.counters().damage_found_count;
        model.check_all(&volume, volume.vdl());
        wait_until_repaired(&cluster, &volume, &model);
    }
    append_random_mtrs(&mut random, &mut model, &volume, 1);
    // The repaired copies now cover for the third zone.
    assert!(damage_log(&storage, &[2, 5]) > 20);
    model.check_all(&volume, volume.vdl());
    assert!(volume.status().damaged_reads > 0);
    append_random_mtrs(&mut random, &mut model, &volume, 100);
    model.check_all(&volume, volume.vdl());
    cluster.shutdown().expect("a clean end");
}

#[test]
fn offline_corruption_of_any_two_nodes_logs_loses_nothing() {
    for first in 0..6 {
        for second in first + 1..6 {
            let (mut random, mut model) = (SeededRng::new(u64::from(first * 6 + second)), Model::default());
            let (storage, volume, cluster) = start_and_write(&mut random, &mut model, 120);
            let acknowledged = volume.vdl();
            storage.kill(u64::from(first * 6 + second));
            drop((volume, cluster));
            damage_log(&storage, &[first, second]);
            let (volume, cluster) = EmbeddedCluster::open_on_storage(storage.clone(), small_options())
                .unwrap_or_else(|error| panic!("nodes {first} and {second} rotted: {error}"));
            assert_eq!(volume.vdl(), acknowledged, "nodes {first} and {second} rotted");
            model.check_all(&volume, acknowledged);
            append_random_mtrs(&mut random, &mut model, &volume, 50);
            model.check_all(&volume, volume.vdl());
            cluster.shutdown().expect("a clean end");
        }
    }
}

#[test]
fn offline_corruption_of_single_blocks_is_repaired() {
    for seed in 0..30 {
        let (mut random, mut model) = (SeededRng::new(seed), Model::default());
        let (storage, volume, cluster) = start_and_write(&mut random, &mut model, 200);
        let acknowledged = volume.vdl();
        storage.kill(seed);
        drop((volume, cluster));
        // Damage one in thirty sectors of nodes 2 and 4.
        for file in files_with_prefix(&storage, "log/") {
            let bytes = storage.durable_contents(&file).expect("there");
            for at in (0..bytes.len()).step_by(SECTOR_BYTES) {
                let is_theirs = |(header, _)| is_copy_of(&header, 2) || is_copy_of(&header, 4);
                if BlockHeader::decode(&bytes[at..]).is_ok_and(is_theirs) && random.random_below(30) == 0 {
                    storage.damage(
                        &file,
                        at as u64 + random.random_below(512),
                        &[random.random_below(256) as u8],
                    );
                }
            }
        }
        let (volume, cluster) = EmbeddedCluster::open_on_storage(storage.clone(), small_options())
            .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert_eq!(volume.vdl(), acknowledged, "seed {seed}");
        model.check_all(&volume, acknowledged);
        // Write enough for the log to wrap around, which it can do only once the damaged nodes are fully repaired.
        append_random_mtrs(&mut random, &mut model, &volume, 6000);
        assert!(cluster.counters().chunks_recycled > 5, "seed {seed}: {:?}", cluster.counters());
        model.check_all(&volume, volume.vdl());
        let ready = volume
            .status()
            .groups
            .iter()
            .all(|group| group.segments.iter().all(|s| s.view.is_connected_and_current));
        assert!(ready, "seed {seed}: {:?}", volume.status());
        cluster.shutdown().expect("a clean end");
    }
}

#[test]
fn corrupt_page_images_are_repaired_from_the_other_nodes() {
    let (mut random, mut model) = (SeededRng::new(7), Model::default());
    let (storage, volume, cluster) = start_and_write(&mut random, &mut model, 6000);
    assert!(cluster.counters().images_written > 0, "{:?}", cluster.counters());
    // Damage both images and index nodes in two of the three stores, but leave their superblocks intact.
    damage_pages(&storage, 0, 2);
    damage_pages(&storage, 1, 2);
    model.check_all(&volume, volume.vdl());
    assert!(cluster.counters().damage_found_count > 0);
    append_random_mtrs(&mut random, &mut model, &volume, 6000);
    model.check_all(&volume, volume.vdl());
    let last = volume.vdl();
    // Once these two stores are repaired, two others may be lost.
    let is_whole = |_| {
        model.check_all(&volume, last);
        cluster.counters().unreadable_stores == 0
    };
    assert!((0..100_000).any(is_whole), "{:?}", cluster.counters());
    cluster.shutdown().expect("a clean end");
    damage_pages(&storage, 1, 0);
    damage_pages(&storage, 2, 0);
    let (volume, cluster) =
        EmbeddedCluster::open_on_storage(storage.clone(), small_options()).expect("opened again");
    assert_eq!(volume.vdl(), last);
    model.check_all(&volume, last);
    append_random_mtrs(&mut random, &mut model, &volume, 6000);
    model.check_all(&volume, volume.vdl());
    cluster.shutdown().expect("a clean end");
}

#[test]
fn page_store_reverted_to_an_old_state_is_not_trusted() {
    let (mut random, mut model) = (SeededRng::new(8), Model::default());
    let (storage, volume, cluster) = start_and_write(&mut random, &mut model, 3000);
    model.append_text(&volume, &(32..48).map(PageId::new).collect::<Vec<_>>(), b"before");
    append_random_mtrs(&mut random, &mut model, &volume, 6000);
    let old: Vec<(String, Vec<u8>)> = files_with_prefix(&storage, "pages/node-1-")
        .into_iter()
        .map(|name| (name.clone(), storage.durable_contents(&name).expect("there")))
        .collect();
    assert_eq!((old.len(), files_with_prefix(&storage, "pages/").len()), (1, 3));
    // These pages are changed once and then exist only as images, so nothing in the log contradicts an older image.
    let quiet: Vec<PageId> = (32..48).map(PageId::new).collect();
    model.append_text(&volume, &quiet, b"since then");
    append_random_mtrs(&mut random, &mut model, &volume, 8000);
    let last = volume.vdl();
    cluster.shutdown().expect("a clean end");
    // Simulate a device that reverts to its earlier content, in which every checksum is valid.
    for (name, bytes) in &old {
        storage.damage(name, 0, bytes);
    }
    let (volume, cluster) =
        EmbeddedCluster::open_on_storage(storage.clone(), small_options()).expect("opened again");
    model.check_all(&volume, last);
    append_random_mtrs(&mut random, &mut model, &volume, 3000);
    model.check_all(&volume, volume.vdl());
    cluster.shutdown().expect("a clean end");
}

/// Returns the offsets of the page images in a file.
fn page_image_offsets(storage: &CrashSimStorage, file: &str) -> Vec<u64> {
    block_on(image_offsets(storage, file)).expect("a whole index").into_iter().map(|(_, at)| at).collect()
}

#[test]
fn unreadable_sectors_are_treated_as_corruption() {
    let (mut random, mut model) = (SeededRng::new(9), Model::default());
    let (storage, volume, cluster) = start_and_write(&mut random, &mut model, 3000);
    let last = volume.vdl();
    cluster.shutdown().expect("a clean end");
    // Start a new generation, so that no chunk's last block is adjacent to its last write.
    let (volume, cluster) =
        EmbeddedCluster::open_on_storage(storage.clone(), small_options()).expect("opened again");
    model.check_all(&volume, last);
    cluster.shutdown().expect("a clean end");
    let stores = files_with_prefix(&storage, "pages/node-");
    page_image_offsets(&storage, &stores[0])
        .into_iter()
        .for_each(|at| storage.inject_bad_sector(&stores[0], at + 20));
    [0, 8192].into_iter().for_each(|superblock| storage.inject_bad_sector(&stores[1], superblock));
    files_with_prefix(&storage, "log/")
        .iter()
        .for_each(|chunk| storage.inject_bad_sector(chunk, (1 << 20) - 1));
    let (volume, cluster) =
        EmbeddedCluster::open_on_storage(storage.clone(), small_options()).expect("opened again");
    assert_eq!(volume.vdl(), last);
    model.check_all(&volume, last);
    append_random_mtrs(&mut random, &mut model, &volume, 6000);
    model.check_all(&volume, volume.vdl());
    assert!(cluster.counters().damage_found_count > 0);
    cluster.shutdown().expect("a clean end");
}

#[test]
fn unreadable_last_write_is_not_mistaken_for_a_torn_tail() {
    let (mut random, mut model) = (SeededRng::new(10), Model::default());
    let (storage, _volume, cluster) = start_and_write(&mut random, &mut model, 20);
    cluster.shutdown().expect("a clean end");
    let chunk = &files_with_prefix(&storage, "log/")[0];
    let end =
        storage.durable_contents(chunk).expect("there").iter().rposition(|byte| *byte != 0).expect("written");
    // Damage both ends of the last write, because either could substitute for the other.
    [end - 4096, end].into_iter().for_each(|at| storage.inject_bad_sector(chunk, at as u64));
    let error =
        EmbeddedCluster::open_on_storage(storage, small_options()).err().expect("a refusal").to_string();
    assert!(error.contains(&format!("{chunk} has a bad sector")), "{error}");
}

#[test]
fn scrubbing_repairs_pages_that_are_never_read() {
    let (mut random, mut model) = (SeededRng::new(11), Model::default());
    let (storage, volume, cluster) = start_and_write(&mut random, &mut model, 10);
    model.append_text(&volume, &(32..48).map(PageId::new).collect::<Vec<_>>(), b"never again");
    append_random_mtrs(&mut random, &mut model, &volume, 8000);
    cluster.shutdown().expect("a clean end");
    let mut options = small_options();
    options.shard_options.scrub_period_ticks = 40;
    // Damage each copy in turn.
    for store in files_with_prefix(&storage, "pages/node-") {
        page_image_offsets(&storage, &store)
            .into_iter()
            .for_each(|at| storage.damage(&store, at + 20, b"rot"));
        let (_volume, cluster) =
            EmbeddedCluster::open_on_storage(storage.clone(), options).expect("opened again");
        let begun = Instant::now();
        while cluster.counters().images_scrubbed < 4 * 3 * 48 {
            assert!(begun.elapsed().as_secs() < 60, "{:?}", cluster.counters());
            cluster.shards()[0].periodic_tick(begun.elapsed());
            std::thread::yield_now();
        }
        cluster.shutdown().expect("a clean end");
    }
    let (volume, _cluster) =
        EmbeddedCluster::open_on_storage(storage, small_options()).expect("opened again");
    model.check_all(&volume, volume.vdl());
}
