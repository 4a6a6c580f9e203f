//! Tests that a node that was down gets the records that it missed from its peers.

use redoubt_page::PageId;
use redoubt_protocol::NodeId;

use crate::model::Model;
use crate::nodes::{TestNodes, eventually};

#[test]
fn a_node_gets_missed_records_from_its_peers() {
    let mut nodes = TestNodes::start();
    let mut model = Model::default();
    let volume = nodes.create_volume();
    let page = PageId::new(3);
    let first = model.append_text(&volume, &[page], b"seen by all");
    volume.wait_durable_blocking(first).expect("durable");
    let absent = NodeId::new(6);
    nodes.kill(absent);
    eventually("the writer knows", || {
        let status = volume.status();
        status.groups[0]
            .segments
            .iter()
            .any(|segment| segment.node == absent && !segment.view.is_connected_and_current)
    });
    let mut last = first;
    for round in 0..300 {
        last = model.append_text(&volume, &[page], format!("missed {round}").as_bytes());
    }
    volume.wait_durable_blocking(last).expect("durable");
    // Wait until the other nodes have all records, so that the writer no longer retains them.
    eventually("the five have everything", || {
        let status = volume.status();
        status.groups[0].segments.iter().filter(|segment| segment.view.scl >= last).count() == 5
    });
    nodes.restart(absent);
    eventually("the gap is closed", || {
        nodes.shard(absent).statuses().iter().any(|status| status.scl >= last)
    });
    let counters = nodes.shard(absent).counters();
    assert!(counters.peer_record_bytes > 0, "peers sent it: {counters:?}");
    assert_eq!(counters.writer_record_bytes, 0, "the writer did not: {counters:?}");
    // The writer is notified without having sent a request.
    eventually("the writer knows that it is complete", || {
        let status = volume.status();
        status.groups[0]
            .segments
            .iter()
            .all(|segment| segment.view.is_connected_and_current && segment.view.scl >= last)
    });
}

#[test]
fn filling_a_long_gap_scans_the_peers_log_index_once() {
    const RECORDS: u64 = 8000;
    let (mut nodes, mut model, absent) = (TestNodes::start(), Model::default(), NodeId::new(6));
    let volume = nodes.create_volume();
    let pages = Vec::from_iter((1..=8).map(PageId::new));
    volume.wait_durable_blocking(model.append_text(&volume, &pages, b"seen by all")).expect("durable");
    nodes.kill(absent);
    let segments = || volume.status().groups.remove(0).segments;
    eventually("the writer knows", || {
        segments().iter().any(|segment| segment.node == absent && !segment.view.is_connected_and_current)
    });
    // This makes fifty messages, which fit in a chunk or two when packed.
    let last =
        (0..RECORDS / 8).map(|_| model.append_text(&volume, &pages, &[b'x'; 6500])).max().expect("records");
    volume.wait_durable_blocking(last).expect("durable");
    eventually("five have everything", || {
        segments().iter().filter(|segment| segment.view.scl >= last).count() == 5
    });
    let listed = |nodes: &TestNodes| {
        (1..6).map(|node| nodes.shard(NodeId::new(node)).counters().index_entries_read).sum::<u64>()
    };
    let before = listed(&nodes);
    nodes.restart(absent);
    eventually("the gap is closed", || {
        nodes.shard(absent).statuses().iter().any(|status| status.scl >= last)
    });
    assert!(nodes.shard(absent).counters().peer_record_bytes > RECORDS * 6000);
    // A request whose response is late is also sent to another peer, and each of the five peers makes its own listing.
    let passes = (listed(&nodes) - before) / RECORDS;
    assert!(passes <= 10, "{passes} passes");
}
