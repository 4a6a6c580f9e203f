//! A node in a shard of its own gets from its peers what has rotted on its disk.

use redoubt_client::Volume;
use redoubt_io::{Storage, block_on};
use redoubt_node::ShardOptions;
use redoubt_page::{PAGE_BYTES, Page, PageId};
use redoubt_protocol::NodeId;

use crate::model::Model;
use crate::nodes::{Nodes, all, eventually};

const SICK: NodeId = NodeId::new(3);

/// Writes until the sick node has made images of so many more chunks, and holds everything.
fn go_round(model: &mut Model, volume: &Volume, nodes: &Nodes, chunks: u64) {
    let recycled = || nodes.shard(SICK).counters().chunks_recycled;
    let (wanted, mut round) = (recycled() + chunks, 0_u64);
    eventually("its log goes round", || {
        round += 1;
        let last = model.put(volume, &[round % 16, 16 + round % 13].map(PageId::new), &[round as u8; 2500]);
        volume.wait_durable_blocking(last).expect("durable");
        volume.set_read_floor(last);
        model.forget_below(last);
        // Were it left behind, it would be given all pages anyway.
        eventually("it keeps up", || {
            let groups = volume.status().groups;
            let mut segments = groups.iter().flat_map(|group| &group.segments);
            segments.all(|segment| segment.view.scl.get() + 100 > last.get() || round < 60)
        });
        recycled() >= wanted
    });
}

#[test]
fn images_and_blocks_are_replaced_by_pages_of_peers() {
    let small =
        ShardOptions { log_bytes: 24 << 20, chunk_bytes: 1 << 20, lazy_chunks: 2, ..ShardOptions::default() };
    let mut nodes =
        Nodes::start_with(ShardOptions { cached_pages: 1, cached_blocks: 1, fresh_bytes: 1024, ..small });
    let (volume, mut model) = (nodes.create(), Model::default());
    go_round(&mut model, &volume, &nodes, 2);
    let storage = nodes.storages[&SICK].clone();
    let (mut images, mut blocks) = (0, 0);
    for name in block_on(storage.names()).expect("names") {
        let Some(bytes) = storage.durable(&name) else { continue };
        for (at, slot) in (0..).step_by(PAGE_BYTES).zip(bytes.chunks(PAGE_BYTES)) {
            if name.starts_with("log/") && at == 64 << 10 {
                storage.damage(&name, at + 100, &[0x77; 8192]);
                storage.spoil(&name, 2 * at + 100);
                blocks += 1;
            } else if Page::from_slice(slot)
                .is_ok_and(|page| page.verify(page.page_id()).is_ok() && page.page_id().get() % 8 == 0)
            {
                storage.spoil(&name, at);
                images += 1;
            }
        }
    }
    assert!(images >= 4 && blocks >= 3, "{images} images, {blocks} blocks");
    go_round(&mut model, &volume, &nodes, 5);
    let counters = nodes.shard(SICK).counters();
    assert!(counters.damage_repaired >= 4 && counters.peer_images == 0, "{counters:?}");
    eventually("all have all", || {
        volume
            .status()
            .groups
            .iter()
            .all(|group| group.segments.iter().all(|segment| segment.view.scl >= group.tail))
    });
    all().into_iter().filter(|node| *node != SICK).for_each(|node| nodes.kill(node));
    model.check_all(&volume, volume.vdl());
}
