//! Tests that a node with its own shard repairs corrupt data on its disk from its peers.

use redoubt_client::Volume;
use redoubt_io::{Storage, block_on};
use redoubt_node::ShardOptions;
use redoubt_node::image_offsets;
use redoubt_page::{PAGE_BYTES, PageId};
use redoubt_protocol::NodeId;

use crate::model::Model;
use crate::nodes::{TestNodes, all_node_ids, eventually};
use crate::wiped::{is_caught_up, segment_ids_on_node, write_rounds};

const DAMAGED_NODE: NodeId = NodeId::new(3);

/// Writes until the damaged node has coalesced `chunks` more log chunks into page images and has received all records.
fn write_until_recycled(model: &mut Model, volume: &Volume, nodes: &TestNodes, chunks: u64) {
    let recycled = || nodes.shard(DAMAGED_NODE).counters().chunks_recycled;
    let (wanted, mut round) = (recycled() + chunks, 0_u64);
    eventually("its log goes round", || {
        round += 1;
        let last =
            model.append_text(volume, &[round % 16, 16 + round % 13].map(PageId::new), &[round as u8; 2500]);
        volume.wait_durable_blocking(last).expect("durable");
        volume.set_read_floor(last);
        model.prune_old_versions(last);
        // Let the node keep up. If it fell too far behind, it would be sent all pages anyway.
        eventually("it keeps up", || {
            let groups = volume.status().groups;
            groups.iter().all(|g| g.segments.iter().all(|s| s.view.scl.get() + 100 > g.tail_lsn.get()))
                || round < 60
        });
        recycled() >= wanted
    });
}

/// Starts nodes with small logs and almost no caching.
fn start() -> TestNodes {
    let small = ShardOptions {
        log_bytes: 24 << 20,
        chunk_bytes: 1 << 20,
        coalesce_threshold_chunks: 2,
        ..ShardOptions::default()
    };
    TestNodes::start_with_options(ShardOptions {
        cached_pages: 1,
        cached_blocks: 1,
        tail_cache_bytes: 1024,
        ..small
    })
}

/// Makes every eighth page's image unreadable on the node that the test damages. Returns the number of images affected.
fn damage_images(nodes: &TestNodes) -> usize {
    let storage = &nodes.storages[&DAMAGED_NODE];
    // The node's page store stops changing once the log is within its window.
    eventually("it has made its images", || nodes.shard(DAMAGED_NODE).counters().chunks_in_use <= 3);
    let names = block_on(storage.list_names()).expect("names");
    let file = names.iter().find(|name| name.starts_with("pages/")).expect("a store");
    let mut images = block_on(image_offsets(storage, file)).expect("a whole index");
    images.retain(|(page, _)| page.get().is_multiple_of(8));
    images.iter().for_each(|(_, at)| storage.inject_bad_sector(file, *at));
    images.len()
}

#[test]
fn many_damaged_pages_are_repaired_in_few_passes() {
    const PAGES: u64 = 256;
    let nodes = start();
    let (volume, mut model) = (nodes.create_volume(), Model::default());
    let change_all = |model: &mut Model| {
        for page in (0..PAGES).map(PageId::new) {
            // This change is too long for a delta. With a delta, the image would not be read.
            model.append_text(&volume, &[page], &[7; 200]);
        }
    };
    change_all(&mut model);
    write_until_recycled(&mut model, &volume, &nodes, 4);
    damage_images(&nodes);
    let before = nodes.shard(DAMAGED_NODE).counters().images_written;
    change_all(&mut model);
    eventually("all are repaired", || {
        write_until_recycled(&mut model, &volume, &nodes, 1);
        nodes.shard(DAMAGED_NODE).counters().damage_repaired >= PAGES / 8
    });
    let counters = nodes.shard(DAMAGED_NODE).counters();
    assert!(counters.images_written - before < 8 * PAGES, "{before} images, and then {counters:?}");
}

#[test]
fn damaged_images_and_log_blocks_are_repaired_from_peers() {
    let mut nodes = start();
    let (volume, mut model) = (nodes.create_volume(), Model::default());
    write_until_recycled(&mut model, &volume, &nodes, 2);
    let storage = nodes.storages[&DAMAGED_NODE].clone();
    let (images, mut blocks) = (damage_images(&nodes), 0);
    for name in block_on(storage.list_names()).expect("names").iter().filter(|name| name.starts_with("log/"))
    {
        storage.damage(name, (64 << 10) + 100, &[0x77; 8192]);
        storage.inject_bad_sector(name, (128 << 10) + 100);
        blocks += 1;
    }
    assert!(images >= 4 && blocks >= 3, "{images} images, {blocks} blocks");
    write_until_recycled(&mut model, &volume, &nodes, 5);
    let counters = nodes.shard(DAMAGED_NODE).counters();
    assert!(counters.damage_repaired >= 4 && counters.peer_images_received == 0, "{counters:?}");
    eventually("all have all", || {
        volume
            .status()
            .groups
            .iter()
            .all(|group| group.segments.iter().all(|segment| segment.view.scl >= group.tail_lsn))
    });
    all_node_ids().into_iter().filter(|node| *node != DAMAGED_NODE).for_each(|node| nodes.kill(node));
    model.check_all(&volume, volume.vdl());
}

#[test]
fn a_lost_page_store_is_replaced_while_its_node_is_needed_for_quorum() {
    let mut nodes = start();
    let (volume, mut model) = (nodes.create_volume(), Model::default());
    write_until_recycled(&mut model, &volume, &nodes, 2);
    write_rounds(&mut model, &volume, 0..10);
    let (before, away) = (segment_ids_on_node(&volume, DAMAGED_NODE), [5, 6].map(NodeId::new));
    away.into_iter().chain([DAMAGED_NODE]).for_each(|node| nodes.kill(node));
    let storage = nodes.storages[&DAMAGED_NODE].clone();
    let page_files = || {
        let names = block_on(storage.list_names()).expect("names").into_iter();
        Vec::from_iter(names.filter(|name| name.starts_with("pages/")))
    };
    let lost = page_files();
    lost.iter().for_each(|name| storage.damage(name, 0, &[0x77; 2 * PAGE_BYTES]));
    nodes.restart(DAMAGED_NODE);
    let last = write_rounds(&mut model, &volume, 0..10);
    eventually("records are durable", || volume.status().vdl >= last);
    eventually("the old file is removed", || page_files().iter().all(|name| !lost.contains(name)));
    eventually("it has caught up", || {
        let mut segments = volume.status().groups.into_iter().flat_map(|group| group.segments);
        is_caught_up(&volume, DAMAGED_NODE, last)
            && segments.all(|segment| !segment.is_damaged)
            && nodes.shard(DAMAGED_NODE).statuses().iter().all(|status| status.is_undamaged)
    });
    assert_eq!(segment_ids_on_node(&volume, DAMAGED_NODE), before);
    let others = all_node_ids().into_iter().filter(|node| *node != DAMAGED_NODE && !away.contains(node));
    others.for_each(|node| nodes.kill(node));
    model.check_all(&volume, last);
}
