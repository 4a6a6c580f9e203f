//! Tests that the number of frames in a writer's start does not grow with the number of protection groups, and that
//! members of the previous release get no bundles.

use std::sync::Arc;
use std::time::{Duration, Instant};

use redoubt_client::{Transport, Volume, WriterOptions};
use redoubt_crash_sim::CrashSimStorage;
use redoubt_node::ShardOptions;
use redoubt_page::{Lsn, MembershipEpoch, PageId, PgId, VolumeEpoch};
use redoubt_protocol::{
    Address, CreateSegment, GroupMember, Membership, Message, NodeId, RequestId, SegmentId,
    TruncationHistory, VolumeId, WriteMembership, Zone,
};
use redoubt_quic::{FrameCounter, MemberName, QuicTransport};

use crate::model::Model;
use crate::nodes::{SEGMENT_PAGES, TestNodes, all_node_ids, eventually};

/// Where the volume's record in the metadata store has the next segment ID (`u64`) and the number of groups (`u32`).
const COUNTERS_OFFSET: usize = 41;
/// Above the ID of every segment that creating the volume allocates.
const FIRST_SEGMENT_ID: u64 = 1000;
/// The most frames that timers cause at any size: two requests and their responses for each of six nodes at the writer's
/// four ticks, and a request and its response between any two nodes in five rounds of gossip.
const TIMER_FRAMES_PER_SECOND: u64 = 4 * 6 * 4 + 5 * 30 * 2;

/// A cluster, and its volume's writer if one is running.
struct Cluster {
    nodes: TestNodes,
    model: Model,
    writer: Option<(Volume, Arc<QuicTransport>)>,
}

/// What a writer's start has cost.
#[derive(Debug)]
struct StartCost {
    /// The frames to and from the writer, until the volume was open.
    frames_until_open: u64,
    /// The frames to and from the writer, until every group was quiescent.
    frames_until_quiescent: u64,
    /// The frames between nodes in that time.
    peer_frames: u64,
    flushes_until_open: u64,
    duration: Duration,
}

fn membership_of_group(pg: u32) -> Arc<Membership> {
    let member = |node: NodeId| GroupMember {
        segment: SegmentId::new(FIRST_SEGMENT_ID + 6 * u64::from(pg) + u64::from(node.get())),
        node,
        zone: Zone::new(((node.get() - 1) / 2) as u8),
        join_lsn: Lsn::ZERO,
    };
    let members = all_node_ids().into_iter().map(member).collect();
    Arc::new(Membership::with_tail_segments(MembershipEpoch::new(1), members).expect("a group"))
}

impl Cluster {
    /// Creates a volume with one record in each of its first groups. All groups are added at once, because growing by
    /// one after another would take minutes.
    fn with_groups(group_count: u32) -> Self {
        let mut nodes =
            TestNodes::start_with_options(ShardOptions { chunk_bytes: 4 << 20, ..ShardOptions::default() });
        (nodes.has_tail_segments, nodes.writer_cores) = (true, 2);
        let (receiver, transport) = nodes.connect();
        let volume = nodes.create_volume_over(Arc::clone(&transport), &receiver);
        let volume_epoch = volume.status().volume_epoch;
        let history = Arc::new(TruncationHistory::new(VolumeEpoch::ZERO));
        let (request, mut requests) = (RequestId::new(0), Vec::new());
        for pg in 1..group_count {
            let membership = membership_of_group(pg);
            let address = |member: &GroupMember| Address { pg: PgId::new(pg), segment: member.segment };
            for member in membership.members() {
                let create = CreateSegment {
                    to: address(member),
                    request,
                    volume: VolumeId::new([7; 16]),
                    segment_pages: SEGMENT_PAGES,
                    volume_epoch,
                    history: Arc::clone(&history),
                    membership: Arc::clone(&membership),
                };
                requests.push((member.node, Message::CreateSegment(Box::new(create))));
            }
            let to = address(&membership.members()[0]);
            let stored = WriteMembership { to, request, volume_epoch: VolumeEpoch::ZERO, membership };
            let (key, value) = (format!("group-{pg:08}"), Message::WriteMembership(stored).to_bytes());
            nodes.metadata.compare_and_set(&key, None, &value).expect("a new key");
        }
        eventually("all nodes are connected", || {
            all_node_ids().into_iter().all(|node| transport.is_connected(node))
        });
        transport.send_all(requests);
        let has_all = |node| nodes.shard(node).statuses().len() == group_count as usize;
        eventually("all segments exist", || all_node_ids().into_iter().all(has_all));
        let mut record = nodes.metadata.read("volume").expect("readable").expect("a volume");
        let next_segment_id = membership_of_group(group_count).max_segment_id();
        let counters = [&next_segment_id.to_le_bytes()[..], &group_count.to_le_bytes()].concat();
        record.value[COUNTERS_OFFSET..][..counters.len()].copy_from_slice(&counters);
        nodes.metadata.compare_and_set("volume", Some(record.revision), &record.value).expect("unchanged");
        let mut cluster = Self { nodes, model: Model::default(), writer: Some((volume, transport)) };
        cluster.restart_writer();
        cluster.commit();
        cluster
    }

    fn volume(&self) -> &Volume {
        &self.writer.as_ref().expect("a writer runs").0
    }

    /// Changes a page in each of the first ten groups.
    fn commit(&mut self) {
        let (volume, _) = self.writer.as_ref().expect("a writer runs");
        let pages: Vec<_> = (0..10).map(|pg| PageId::new(pg * SEGMENT_PAGES)).collect();
        let last = self.model.append_text(volume, &pages, b"row");
        volume.wait_durable_blocking(last).expect("durable");
    }

    /// The number of frames that the nodes have sent.
    fn node_frame_count(&self) -> u64 {
        self.nodes.frame_counters.iter().map(FrameCounter::get).map(|counts| counts.sent).sum()
    }

    fn flush_count(&self) -> u64 {
        self.nodes.storages.values().map(CrashSimStorage::flush_count).sum()
    }

    /// Stops the writer without notice, and starts another in the way that the server does.
    fn restart_writer(&mut self) -> StartCost {
        self.writer.take().into_iter().for_each(|(_, transport)| transport.stop());
        let (receiver, transport) = self.nodes.connect();
        eventually("all nodes are connected", || {
            all_node_ids().into_iter().all(|node| transport.is_connected(node))
        });
        let (node_frames_before, flushes_before) = (self.node_frame_count(), self.flush_count());
        let begun = Instant::now();
        let metadata = Arc::clone(&self.nodes.metadata);
        Volume::verify_layout(&[], &*metadata, &*transport, &receiver).expect("surveyed");
        let volume =
            Volume::open(WriterOptions::default(), metadata, transport.clone(), &receiver).expect("opened");
        let (at_open, flushes_at_open) = (transport.frame_counts(), self.flush_count());
        volume.set_read_floor(volume.vdl());
        // The writer's probes keep two groups active.
        eventually("the groups are quiescent", || volume.status().active_group_count <= 2);
        let (at_end, node_frames) = (transport.frame_counts(), self.node_frame_count());
        self.writer = Some((volume, transport));
        StartCost {
            frames_until_open: at_open.sent + at_open.received,
            frames_until_quiescent: at_end.sent + at_end.received,
            peer_frames: (node_frames - node_frames_before).saturating_sub(at_end.received),
            flushes_until_open: flushes_at_open - flushes_before,
            duration: begun.elapsed(),
        }
    }
}

#[test]
fn a_start_with_a_hundred_times_the_groups_takes_at_most_twice_the_frames() {
    let small = Cluster::with_groups(100).restart_writer();
    let mut cluster = Cluster::with_groups(10_000);
    // On a busy machine the recovery repeats its requests, so the start gets several attempts.
    let large = (0..3)
        .map(|_| cluster.restart_writer())
        .inspect(|large| println!("100 groups: {small:?}\n10,000 groups: {large:?}"))
        .find(|large| {
            large.frames_until_open <= 2 * small.frames_until_open
                && large.flushes_until_open <= 2 * small.flushes_until_open
        })
        .expect("opening the volume costs at most twice as much");
    // The larger volume takes longer to become quiescent, and timers fire meanwhile.
    let extra_ms = large.duration.saturating_sub(small.duration).as_millis() as u64;
    let all_frames = |cost: &StartCost| cost.frames_until_quiescent + cost.peer_frames;
    assert!(all_frames(&large) <= 2 * all_frames(&small) + extra_ms * TIMER_FRAMES_PER_SECOND / 1000);
    cluster.commit();
    cluster.model.check_all(cluster.volume(), cluster.volume().vdl());
}

#[test]
fn members_of_the_previous_release_get_no_bundles() {
    const GROUPS: u32 = 100;
    let mut cluster = Cluster::with_groups(GROUPS);
    let old_nodes = [1, 3, 5].map(|node| MemberName::Node(NodeId::new(node)));
    for (old_members, old_connections) in [(old_nodes.to_vec(), 3), (vec![MemberName::Writer], 6)] {
        cluster.nodes.old_members = old_members;
        for node in all_node_ids() {
            cluster.nodes.kill(node);
            cluster.nodes.restart(node);
        }
        // Each segment is at least looked up, sealed, and sent the history.
        let cost = cluster.restart_writer();
        assert!(cost.frames_until_quiescent >= old_connections * 6 * u64::from(GROUPS), "{cost:?}");
        cluster.commit();
        cluster.model.check_all(cluster.volume(), cluster.volume().vdl());
    }
}
