//! Tests that large batches are sent compressed, and that adjacent pages arrive in one response.

use redoubt_node::ShardCounters;
use redoubt_page::PageId;

use crate::model::Model;
use crate::nodes::{SEGMENT_PAGES, TestNodes, all_node_ids};

#[test]
fn record_batches_are_compressed_and_consecutive_pages_are_read_in_one_request() {
    let mut nodes = TestNodes::start();
    let (volume, mut model) = (nodes.create_volume(), Model::default());
    let pages: Vec<PageId> = (0..2 * SEGMENT_PAGES).map(PageId::new).collect();
    let last = pages.chunks(8).map(|some| model.append_text(&volume, some, &[7; 2500])).max().expect("some");
    volume.wait_durable_blocking(last).expect("durable");
    assert!(volume.read_pages(&pages, last).iter().all(Result::is_ok));
    let counters: ShardCounters = all_node_ids().into_iter().map(|node| nodes.shard(node).counters()).sum();
    assert!(counters.compression_saved_bytes * 2 > counters.writer_record_bytes, "{counters:?}");
    assert_eq!(counters.pages_served, counters.reads_served * SEGMENT_PAGES);
    // The nodes' logs store the blocks as the writer packed them.
    drop(volume);
    for node in all_node_ids() {
        nodes.kill(node);
        nodes.restart(node);
    }
    model.check_all(&nodes.open_volume(), last);
}
