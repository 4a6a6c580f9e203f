//! Tests of tail segments. In a volume of one group, nodes 1, 3 and 5 have the full segments, and the others have the
//! tails.

use redoubt_node::ShardOptions;
use redoubt_protocol::NodeId;

use crate::model::Model;
use crate::nodes::{Nodes, eventually};
use crate::wiped::{is_whole, let_logs_go_round, small_logs, write};

#[test]
fn tails_make_no_images_and_a_new_one_takes_none() {
    let mut nodes = Nodes::start_with(ShardOptions { lazy_chunks: 4, ..small_logs() });
    (nodes.has_tails, nodes.segment_pages) = (true, 64);
    let (volume, mut model) = (nodes.create(), Model::default());
    let [full, tail] = [1, 6].map(NodeId::new);
    // Until it has trimmed its log for the first time, a tail segment that is short of space builds images.
    let_logs_go_round(&mut model, &volume, &nodes, tail);
    let last = write(&mut model, &volume, 0..10);
    volume.wait_durable_blocking(last).expect("durable");
    eventually("it has shed", || {
        is_whole(&volume, tail, last) && nodes.shard(tail).counters().chunks_in_use <= 2
    });
    let images = |node| nodes.shard(node).counters().images_written;
    let before = [full, tail].map(images);
    let_logs_go_round(&mut model, &volume, &nodes, tail);
    assert!(images(full) > before[0] && images(tail) == before[1]);
    nodes.kill(tail);
    nodes.make(tail);
    let last = write(&mut model, &volume, 10..20);
    volume.wait_durable_blocking(last).expect("durable");
    eventually("it is replaced", || is_whole(&volume, tail, last));
    assert_eq!(nodes.shard(tail).counters().peer_images, 0);
    // Only one full segment is left, which may be behind.
    let last = write(&mut model, &volume, 20..30);
    volume.wait_durable_blocking(last).expect("durable");
    [1, 3].map(NodeId::new).into_iter().for_each(|node| nodes.kill(node));
    model.check_all(&volume, last);
}
