//! Tests of nodes with several shards, whose number changes between starts, of stale addresses, and of traffic that
//! exceeds a flow control window.

use redoubt_client::Volume;
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::NodeId;
use redoubt_quic::{AddressDirectory, NodeAddress};

use crate::model::Model;
use crate::nodes::{SEGMENT_PAGES, TestNodes, all_node_ids, eventually};

/// Repeatedly changes one page in each of `groups` groups.
fn write_to_groups(model: &mut Model, volume: &Volume, groups: u64) -> Lsn {
    let pages: Vec<PageId> = (0..groups).map(|group| PageId::new(group * SEGMENT_PAGES)).collect();
    let last = (0..20_u8).map(|round| model.append_text(volume, &pages, &[round; 40])).last().expect("some");
    volume.wait_durable_blocking(last).expect("durable");
    last
}

fn wait_until_segments_are_complete(volume: &Volume) {
    eventually("all segments are complete", || {
        let groups = volume.status().groups;
        groups.iter().all(|group| {
            group.segments.iter().all(|s| s.view.is_connected_and_current && s.view.scl >= group.tail_lsn)
        })
    });
}

#[test]
fn segments_stay_in_their_shards_when_the_shard_count_changes() {
    let (mut nodes, mut model) = (TestNodes::start(), Model::default());
    let volume = nodes.create_volume();
    let mut check = |shards: usize, groups_before: u64, expect: &[&[u32]]| {
        // Restart one node at a time. Each then gets its missed records from peers with a different number of shards.
        nodes.shard_count = shards;
        for node in all_node_ids() {
            nodes.kill(node);
            write_to_groups(&mut model, &volume, groups_before);
            nodes.restart(node);
            wait_until_segments_are_complete(&volume);
        }
        let last = write_to_groups(&mut model, &volume, expect.concat().len() as u64);
        model.check_all(&volume, last);
        wait_until_segments_are_complete(&volume);
        eventually("the groups are where they belong", || {
            let held = nodes.node_shards(NodeId::new(1)).iter().map(|shard| shard.statuses());
            held.map(|held| held.iter().map(|status| status.from.pg.get()).collect::<Vec<_>>())
                .eq(expect.iter().copied())
        });
    };
    check(2, 1, &[&[0, 2], &[1, 3]]);
    check(3, 4, &[&[0, 2], &[1, 3, 4], &[5]]);
    check(1, 6, &[&[0, 2, 6, 7], &[1, 3, 4], &[5]]);
    let second = nodes.open_volume();
    model.check_all(&second, second.vdl());
}

#[test]
fn node_rejects_connections_meant_for_an_earlier_incarnation() {
    let (nodes, mut model) = (TestNodes::start(), Model::default());
    let node = NodeId::new(1);
    let real = nodes.addresses.address(node).expect("it listens");
    drop(nodes.create_volume());
    nodes.addresses.set(node, NodeAddress { incarnation: !real.incarnation, ..real.clone() });
    let volume = nodes.open_volume();
    (0..200).for_each(|_| _ = write_to_groups(&mut model, &volume, 1));
    assert_eq!(nodes.shard(node).counters().writer_record_bytes, 0);
    nodes.addresses.set(node, real);
    wait_until_segments_are_complete(&volume);
}

#[test]
fn writes_and_reads_larger_than_flow_control_windows_and_queues_succeed() {
    let (nodes, mut model) = (TestNodes::start(), Model::default());
    let volume = nodes.create_volume();
    let pages: Vec<PageId> = (0..8000).map(|round| PageId::new(round % 3)).collect();
    let last =
        pages.iter().map(|page| model.append_text(&volume, &[*page], &[7; 2000])).last().expect("some");
    volume.wait_durable_blocking(last).expect("durable");
    model.check_all(&volume, last);
    for (page, read) in pages.iter().zip(volume.read_pages(&pages, last)) {
        assert!(read.expect("readable") == model.page_at(*page, last), "page {page}");
    }
}
