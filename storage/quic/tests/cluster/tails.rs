//! Tests of tail segments, which store only the log and no page images. In a volume with one protection group, nodes 1,
//! 3 and 5 have the full segments, and the other nodes have the tail segments.

use redoubt_node::ShardOptions;
use redoubt_protocol::NodeId;

use crate::model::Model;
use crate::nodes::{TestNodes, eventually};
use crate::wiped::{is_caught_up, small_log_options, write_rounds, write_until_logs_wrap};

#[test]
fn tail_segments_neither_build_nor_receive_page_images() {
    let mut nodes =
        TestNodes::start_with_options(ShardOptions { coalesce_threshold_chunks: 4, ..small_log_options() });
    (nodes.has_tail_segments, nodes.segment_pages) = (true, 64);
    let (volume, mut model) = (nodes.create_volume(), Model::default());
    let [full, tail] = [1, 6].map(NodeId::new);
    // Until it has trimmed its log for the first time, a tail segment that is short of space builds images.
    write_until_logs_wrap(&mut model, &volume, &nodes, tail);
    let last = write_rounds(&mut model, &volume, 0..10);
    volume.wait_durable_blocking(last).expect("durable");
    eventually("it has shed", || {
        is_caught_up(&volume, tail, last) && nodes.shard(tail).counters().chunks_in_use <= 2
    });
    let images = |node| nodes.shard(node).counters().images_written;
    let before = [full, tail].map(images);
    write_until_logs_wrap(&mut model, &volume, &nodes, tail);
    assert!(images(full) > before[0] && images(tail) == before[1]);
    nodes.kill(tail);
    nodes.start_with_empty_disk(tail);
    let last = write_rounds(&mut model, &volume, 10..20);
    volume.wait_durable_blocking(last).expect("durable");
    eventually("it is replaced", || is_caught_up(&volume, tail, last));
    assert_eq!(nodes.shard(tail).counters().peer_images_received, 0);
    // Only one full segment is left, which may be behind.
    let last = write_rounds(&mut model, &volume, 20..30);
    volume.wait_durable_blocking(last).expect("durable");
    [1, 3].map(NodeId::new).into_iter().for_each(|node| nodes.kill(node));
    model.check_all(&volume, last);
}
