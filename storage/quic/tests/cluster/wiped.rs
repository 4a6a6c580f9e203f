//! Tests that a node that has lost its disk rejoins with new segment IDs, and that a node that was down for longer than
//! the logs cover is sent page images.

use redoubt_client::{GroupStatus, SegmentStatus, Volume};
use redoubt_node::ShardOptions;
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::{NodeId, SegmentId};

use crate::model::Model;
use crate::nodes::{SEGMENT_PAGES, TestNodes, eventually};

/// Options with logs small enough to wrap around within a test.
pub fn small_log_options() -> ShardOptions {
    ShardOptions {
        log_bytes: 12 << 20,
        chunk_bytes: 1 << 20,
        coalesce_threshold_chunks: 1,
        cached_pages: 16,
        ..ShardOptions::default()
    }
}

/// Changes pages of several groups.
pub fn write_rounds(model: &mut Model, volume: &Volume, rounds: std::ops::Range<u64>) -> Lsn {
    let put = |round: u64| {
        let page = |group: u64| PageId::new(group * SEGMENT_PAGES + round % 11);
        model.append_text(volume, &[page(0), page(1), page(2)], format!("round {round}").as_bytes())
    };
    rounds.map(put).last().expect("some")
}

/// Writes long items until the `watched` node has wrapped around its log once more, that is, until it has recycled as
/// many further chunks as the log holds.
pub fn write_until_logs_wrap(model: &mut Model, volume: &Volume, nodes: &TestNodes, watched: NodeId) {
    let recycled = || nodes.shard(watched).counters().chunks_recycled;
    let before = recycled();
    let text = vec![b'x'; 2500];
    for round in 0_u64.. {
        let last = model.append_text(volume, &[PageId::new(round % 40)], &text);
        if round.is_multiple_of(100) {
            volume.wait_durable_blocking(last).expect("durable");
            volume.set_read_floor(last);
            if recycled() >= before + 14 {
                break;
            }
        }
    }
}

fn segment_on_node(group: &GroupStatus, node: NodeId) -> SegmentStatus {
    let mut segments = group.segments.iter();
    segments.rfind(|segment| segment.node == node).expect("a segment on every node").clone()
}

pub fn segment_ids_on_node(volume: &Volume, node: NodeId) -> Vec<SegmentId> {
    volume.status().groups.iter().map(|group| segment_on_node(group, node).view.segment).collect()
}

/// Whether no membership change is in progress, and this node's segments have all records up to `upto`.
pub fn is_caught_up(volume: &Volume, node: NodeId, upto: Lsn) -> bool {
    let has_all = |group: &GroupStatus| {
        let view = segment_on_node(group, node).view;
        group.membership_change.is_none()
            && view.is_connected_and_current
            && view.scl >= upto.min(group.tail_lsn)
    };
    volume.status().groups.iter().all(has_all)
}

/// Two nodes lag, and one of the up-to-date nodes loses its disk, so it is a quorum member without any data.
fn wipe_one_node_while_two_lag(options: ShardOptions, wraps_logs: bool) {
    let mut nodes = TestNodes::start_with_options(options);
    let [first, second, fourth, fifth, sixth] = [1, 2, 4, 5, 6].map(NodeId::new);
    let mut model = Model::default();
    let volume = nodes.create_volume();
    let last = write_rounds(&mut model, &volume, 0..40);
    volume.wait_durable_blocking(last).expect("durable");
    let before = segment_ids_on_node(&volume, sixth);
    nodes.kill(fourth);
    nodes.kill(fifth);
    if wraps_logs {
        write_until_logs_wrap(&mut model, &volume, &nodes, first);
    }
    let last = write_rounds(&mut model, &volume, 40..140);
    volume.wait_durable_blocking(last).expect("four of six are enough");
    nodes.kill(sixth);
    nodes.start_with_empty_disk(sixth);
    // Three nodes have the acknowledged records. The new segments become the fourth copy once they have caught up.
    let waiting = write_rounds(&mut model, &volume, 140..150);
    volume.wait_durable_blocking(waiting).expect("the groups are repaired");
    assert!(
        volume.status().groups.iter().all(|group| segment_on_node(group, sixth).view.scl >= group.tail_lsn)
    );
    nodes.restart(fourth);
    nodes.restart(fifth);
    eventually("the new segments are complete", || is_caught_up(&volume, sixth, waiting));
    let status = volume.status();
    assert!(status.groups.iter().all(|group| group.membership_epoch > 1 && group.segments.len() == 6));
    let after = segment_ids_on_node(&volume, sixth);
    assert!(before.iter().zip(&after).all(|(before, after)| before < after), "{before:?} {after:?}");
    eventually("the new segments vote", || {
        let statuses = nodes.shard(sixth).statuses();
        after.iter().all(|name| statuses.iter().any(|s| s.from.segment == *name && s.has_caught_up_once))
    });
    let images = nodes.shard(sixth).counters().peer_images_received;
    assert_eq!(images > 0, wraps_logs, "{images} pages came in the place of records");
    // Now every four-of-six quorum must include the new segments, for writing, recovery and reading.
    eventually("the fifth has everything", || is_caught_up(&volume, fifth, waiting));
    nodes.kill(first);
    nodes.kill(second);
    let last = write_rounds(&mut model, &volume, 150..170);
    volume.wait_durable_blocking(last).expect("the new segments count");
    drop(volume);
    let volume = nodes.open_volume();
    assert_eq!(volume.vdl(), last);
    model.check_all(&volume, last);
}

#[test]
fn wiping_one_node_while_two_others_lag_loses_no_data() {
    wipe_one_node_while_two_lag(small_log_options(), false);
}

#[test]
fn wiped_node_gets_page_images_after_log_wraparound() {
    wipe_one_node_while_two_lag(small_log_options(), true);
}

#[test]
fn node_down_for_longer_than_the_logs_cover_gets_page_images() {
    let mut nodes = TestNodes::start_with_options(small_log_options());
    let [first, second, sixth] = [1, 2, 6].map(NodeId::new);
    let mut model = Model::default();
    let volume = nodes.create_volume();
    let last = write_rounds(&mut model, &volume, 0..40);
    volume.wait_durable_blocking(last).expect("durable");
    let before = segment_ids_on_node(&volume, sixth);
    nodes.kill(sixth);
    write_until_logs_wrap(&mut model, &volume, &nodes, first);
    let last = write_rounds(&mut model, &volume, 40..50);
    volume.wait_durable_blocking(last).expect("durable");
    nodes.restart(sixth);
    eventually("it has everything", || is_caught_up(&volume, sixth, last));
    assert!(nodes.shard(sixth).counters().peer_images_received > 0, "{:?}", nodes.shard(sixth).counters());
    assert_eq!(segment_ids_on_node(&volume, sixth), before, "what is behind is not lost");
    nodes.kill(first);
    nodes.kill(second);
    let last = write_rounds(&mut model, &volume, 50..60);
    volume.wait_durable_blocking(last).expect("durable");
    // The data received as page images survives a restart.
    nodes.kill(sixth);
    nodes.restart(sixth);
    drop(volume);
    let volume = nodes.open_volume();
    model.check_all(&volume, last);
}

/// A node that catches up from its peers' page images must keep the changes that exist only in its own log. The peers
/// do not send pages that have not changed since the node went down.
#[test]
fn node_receiving_page_images_keeps_changes_held_only_in_its_log() {
    let mut nodes = TestNodes::start_with_options(small_log_options());
    nodes.segment_pages = 64;
    let [first, sixth] = [1, 6].map(NodeId::new);
    let (volume, mut model) = (nodes.create_volume(), Model::default());
    let last = model.append_text(&volume, &[PageId::new(45)], b"written once");
    volume.wait_durable_blocking(last).expect("durable");
    eventually("it has the record", || is_caught_up(&volume, sixth, last));
    nodes.kill(sixth);
    write_until_logs_wrap(&mut model, &volume, &nodes, first);
    nodes.restart(sixth);
    eventually("it has caught up", || is_caught_up(&volume, sixth, Lsn::MAX));
    assert!(nodes.shard(sixth).counters().peer_images_received > 0);
    write_until_logs_wrap(&mut model, &volume, &nodes, sixth);
    eventually("it has everything", || is_caught_up(&volume, sixth, Lsn::MAX));
    (1..=5).map(NodeId::new).for_each(|node| nodes.kill(node));
    model.check_all(&volume, volume.vdl());
}
