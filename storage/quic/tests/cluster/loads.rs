//! Tests of compressed page images: when the writer may log them, and what the nodes do with them.

use redoubt_client::Volume;
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::NodeId;
use redoubt_quic::MemberName;

use crate::model::Model;
use crate::nodes::{SPARE_NODE, TestNodes, all_node_ids, eventually};
use crate::wiped::{is_caught_up, small_log_options, write_until_logs_wrap};

/// These are above the pages that `write_until_logs_wrap` changes.
const LOADED_PAGES: std::ops::Range<u64> = 64..256;

fn accepts_images(volume: &Volume) -> bool {
    volume.reserve(1, 1).expect("there is room").accepts_compressed_images()
}

fn wait_for_nodes(volume: &Volume, nodes: &[NodeId]) {
    let last = Model::default().discard(volume, PageId::new(1));
    volume.wait_durable_blocking(last).expect("durable");
    eventually("the nodes are connected", || nodes.iter().all(|node| is_caught_up(volume, *node, last)));
}

#[test]
fn images_wait_until_every_node_is_known_to_be_upgraded() {
    let (mut nodes, all) = (TestNodes::start(), all_node_ids());
    let (last, others) = (all[5], &all[..5]);
    nodes.old_members = vec![MemberName::Node(last)];
    nodes.kill(last);
    nodes.restart(last);
    let volume = nodes.create_volume();
    wait_for_nodes(&volume, &all);
    assert!(!accepts_images(&volume), "one node is old");

    nodes.kill(last);
    drop(volume);
    let volume = nodes.open_volume();
    wait_for_nodes(&volume, others);
    assert!(!accepts_images(&volume), "the node that is down may be old");

    nodes.old_members = vec![MemberName::Node(SPARE_NODE)];
    nodes.restart(last);
    eventually("all are upgraded", || accepts_images(&volume));
    nodes.kill(last);
    wait_for_nodes(&volume, others);
    assert!(accepts_images(&volume), "an upgraded node stays so");

    nodes.start_with_empty_disk(SPARE_NODE);
    eventually("an old spare could get a segment", || !accepts_images(&volume));
    nodes.kill(SPARE_NODE);
    eventually("the spare is gone", || accepts_images(&volume));
}

/// Loads the pages, and changes every third one afterwards.
fn load(model: &mut Model, volume: &Volume) -> Lsn {
    for page in LOADED_PAGES.map(PageId::new) {
        model.load_page(volume, page);
        if page.get().is_multiple_of(3) {
            model.append_text(volume, &[page], b"later");
        }
    }
    let last = model.append_text(volume, &[PageId::new(0)], b"commit");
    volume.wait_durable_blocking(last).expect("durable");
    last
}

#[test]
fn loaded_pages_are_stored_as_they_were_logged_and_reach_an_empty_node() {
    let mut nodes = TestNodes::start_with_options(small_log_options());
    (nodes.has_tail_segments, nodes.segment_pages) = (true, 256);
    let (volume, mut model) = (nodes.create_volume(), Model::default());
    let [first, third, fifth] = [1, 3, 5].map(NodeId::new);
    let loaded = load(&mut model, &volume);
    model.check_all(&volume, loaded);

    let loaded = load(&mut model, &volume);
    eventually("no node is sent pages instead", || is_caught_up(&volume, first, loaded));
    write_until_logs_wrap(&mut model, &volume, &nodes, first);
    let from_log = nodes.shard(first).counters().images_from_log;
    assert!(from_log >= LOADED_PAGES.end - LOADED_PAGES.start, "{from_log}");
    model.check_all(&volume, volume.vdl());

    nodes.kill(fifth);
    nodes.start_with_empty_disk(fifth);
    let last = model.append_text(&volume, &[PageId::new(LOADED_PAGES.start)], b"last");
    volume.wait_durable_blocking(last).expect("durable");
    eventually("it is refilled", || {
        nodes.shard(fifth).counters().peer_images_received > 0
            && [first, third, fifth].iter().all(|node| is_caught_up(&volume, *node, last))
    });
    let compared = volume.compare_copies(PageId::new(LOADED_PAGES.start), &[]).expect("the volume is open");
    assert!(compared.pages.iter().all(|page| page.copies.len() > 1 && page.difference().is_none()));
    [first, third].into_iter().for_each(|node| nodes.kill(node));
    model.check_all(&volume, last);
}
