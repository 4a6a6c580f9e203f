//! Segments move from a drained node to a spare one.

use std::hash::{BuildHasher, RandomState};

use redoubt_client::SegmentPlacement;
use redoubt_node::ShardOptions;
use redoubt_page::PageId;
use redoubt_protocol::{NodeId, Zone};

use crate::model::Model;
use crate::nodes::{SPARE_NODE, TestNodes, eventually};
use crate::wiped::write_rounds;

#[test]
fn segments_can_move_back_to_a_drained_node() {
    let options = ShardOptions { log_bytes: 6 << 20, chunk_bytes: 1 << 20, ..ShardOptions::default() };
    let (mut nodes, mut model, home) =
        (TestNodes::start_with_options(options), Model::default(), NodeId::new(2));
    nodes.start_with_empty_disk(SPARE_NODE);
    let volume = nodes.create_volume();
    for (from, to) in [(home, SPARE_NODE), (SPARE_NODE, home)] {
        // Make the logs wrap around, so that the node has page images when it leaves and must be sent images when it
        // returns.
        let written = volume.status().redo_bytes;
        while volume.status().redo_bytes < written + options.log_bytes {
            let pages = [0, 1, 17, 18, 33, 34].map(PageId::new);
            let noise: Vec<u8> =
                (0..500).flat_map(|at| RandomState::new().hash_one(at).to_le_bytes()).collect();
            volume.wait_durable_blocking(model.append_text(&volume, &pages, &noise)).expect("durable");
            volume.set_read_floor(volume.vdl());
        }
        SegmentPlacement::add_node(&*nodes.metadata, to, Zone::new(0)).expect("added");
        SegmentPlacement::drain_node(&*nodes.metadata, from).expect("drained");
        eventually("the segments have moved", || {
            volume.reload_placement().expect("read");
            !SegmentPlacement::read(&*nodes.metadata).expect("read").segment_counts.contains_key(&from)
        });
    }
    (1..=7).for_each(|node| nodes.kill(NodeId::new(node)));
    nodes.restart(home);
    model.check_all(&volume, volume.vdl());
}

#[test]
fn a_zone_may_be_lost_as_soon_as_a_dead_node_is_drained() {
    let (mut nodes, mut model, dead) = (TestNodes::start(), Model::default(), NodeId::new(2));
    nodes.start_with_empty_disk(SPARE_NODE);
    let volume = nodes.create_volume();
    volume.wait_durable_blocking(write_rounds(&mut model, &volume, 0..40)).expect("durable");
    nodes.kill(dead);
    SegmentPlacement::add_node(&*nodes.metadata, SPARE_NODE, Zone::new(0)).expect("added");
    SegmentPlacement::drain_node(&*nodes.metadata, dead).expect("drained");
    eventually("the node is not needed", || {
        volume.reload_placement().expect("read");
        !SegmentPlacement::read(&*nodes.metadata).expect("read").segment_counts.contains_key(&dead)
    });
    [5, 6].into_iter().for_each(|node| nodes.kill(NodeId::new(node)));
    let last = write_rounds(&mut model, &volume, 40..80);
    eventually("records are durable", || volume.status().vdl >= last);
}
