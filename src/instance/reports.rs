//! The status reports of cluster members. The field names are those in the output of `redoubt ctl status --json`.
//!
//! During an upgrade a report may come from the previous release, so any new field needs a default.

use crate::instance::health::FaultTolerance;
use redoubt_client::{ChangeStep, Volume};
use redoubt_io::BackendChoice;
use redoubt_node::{ShardCounters, ShardHandle};
use redoubt_protocol::NodeId;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// A writer's status report on itself and its volume.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct WriterStatus {
    pub(crate) pid: u32,
    pub(crate) port: u16,
    /// The major version of PostgreSQL. `None` from an earlier Redoubt release, which supported only 15.
    pub(crate) postgres_version: Option<u32>,
    pub(crate) volume_epoch: u64,
    pub(crate) vdl: u64,
    pub(crate) vcl: u64,
    pub(crate) next_lsn: u64,
    pub(crate) read_floor: u64,
    pub(crate) unacked_bytes: u64,
    /// How long the oldest bulk write that is not yet durable has been waiting.
    pub(crate) backlog_ms: u64,
    /// The cause of throttling, if a session was throttled within the last second.
    pub(crate) throttled_by: Option<String>,
    /// Whether writes are failing for lack of disk space.
    pub(crate) disk_full: bool,
    /// The I/O method of the storage nodes, if they run in the writer's process. See [`NodeProcess::io_method`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) io_method: Option<String>,
    pub(crate) hedged_reads: u64,
    pub(crate) damaged_reads: u64,
    /// The damage counters of the storage nodes, if they run in the writer's process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) embedded_nodes: Option<EmbeddedNodeDamage>,
    pub(crate) origin_lsn: Option<u64>,
    /// The last error in reading or detaching from the data that a clone shares with its parent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) origin_error: Option<String>,
    pub(crate) archiver: Option<ArchiverStatus>,
    /// The replication slots whose changes were discarded.
    pub(crate) lost_slots: Vec<String>,
    /// The number of segments that each protection group should have. `None` if the status comes from an earlier
    /// release, which always had six.
    pub(crate) copies: Option<usize>,
    /// The largest number of segments that any protection group is missing.
    pub(crate) copies_missing: i32,
    /// The lowest fault tolerance of any protection group.
    pub(crate) tolerates: Option<FaultTolerance>,
    pub(crate) groups: Vec<GroupStatus>,
}

/// The damage counters of an embedded server's storage nodes, like those in [`NodeProcess`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EmbeddedNodeDamage {
    pub(crate) damage_found: u64,
    pub(crate) damage_repaired: u64,
    pub(crate) unrepaired_segments: usize,
}

impl EmbeddedNodeDamage {
    pub(crate) fn collect(shards: &[ShardHandle]) -> Self {
        let ShardCounters { damage_found_count, damage_repaired, .. } =
            shards.iter().map(ShardHandle::counters).sum::<ShardCounters>();
        let segments = shards.iter().flat_map(ShardHandle::statuses);
        let unrepaired_segments =
            segments.filter(|status| status.has_caught_up_once && !status.is_undamaged).count();
        Self { damage_found: damage_found_count, damage_repaired, unrepaired_segments }
    }
}

/// The status of the writer's archiver.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ArchiverStatus {
    pub(crate) archived_lsn: String,
    pub(crate) lag_ms: u64,
    pub(crate) failures: u64,
    pub(crate) error: Option<String>,
    /// The latest point in time that a restore test has verified.
    pub(crate) proven: Option<ArchivePoint>,
    /// Problems found by restore tests, the archive scrub and other instances.
    #[serde(default)]
    pub(crate) warnings: Vec<String>,
    /// Whether the restore window is shorter than the retention time, because the archive lacked space.
    pub(crate) retention_cut: bool,
}

/// A point in time in the archive, in the formats that users give as recovery targets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ArchivePoint {
    pub(crate) time: String,
    pub(crate) lsn: String,
}

impl From<redoubt_archive::PointInTime> for ArchivePoint {
    fn from(at: redoubt_archive::PointInTime) -> Self {
        Self { time: at.time.to_string(), lsn: redoubt_archive::PgLsn(at.lsn).to_string() }
    }
}

/// The status of a protection group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GroupStatus {
    pub(crate) pg: u32,
    pub(crate) pgcl: u64,
    pub(crate) tail: u64,
    pub(crate) membership_epoch: u64,
    pub(crate) change: Option<MembershipChangeStatus>,
    pub(crate) tolerates: Option<FaultTolerance>,
    pub(crate) segments: Vec<SegmentStatus>,
}

/// A membership change of a protection group that is in progress.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MembershipChangeStatus {
    pub(crate) leaving: u64,
    pub(crate) joining: u64,
    pub(crate) join_point: u64,
    pub(crate) step: String,
}

/// The status of a segment, as the writer sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SegmentStatus {
    pub(crate) node: u16,
    pub(crate) zone: Option<char>,
    pub(crate) segment: u64,
    pub(crate) scl: u64,
    pub(crate) ready: bool,
    /// Whether the segment is connected, but still lacks records that were durable when it connected.
    pub(crate) filling: bool,
    /// Whether the segment's node cannot read some of the segment's pages or records.
    pub(crate) damaged: bool,
    pub(crate) full: bool,
    pub(crate) failed: Option<String>,
}

/// The status of a storage node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodeStatus {
    pub(crate) node: u16,
    pub(crate) zone: char,
    /// False for a node that does not respond, and omitted otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) running: Option<bool>,
    #[serde(flatten)]
    pub(crate) process: Option<NodeProcess>,
}

/// The part of a storage node's status that only its running process can report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct NodeProcess {
    pub(crate) pid: u32,
    pub(crate) listen: String,
    pub(crate) shards: usize,
    /// The I/O method that `redoubt.io_method` resolved to, with the reason if it is a fallback.
    pub(crate) io_method: Option<String>,
    pub(crate) segments: Vec<NodeSegmentStatus>,
    pub(crate) log_writes: u64,
    pub(crate) pages_served: u64,
    pub(crate) reads_served: u64,
    pub(crate) bytes_served: u64,
    pub(crate) images_written: u64,
    pub(crate) chunks_in_use: u64,
    /// The log chunks that do not count against `redoubt.log_size`, because they could not be freed in time.
    #[serde(default)]
    pub(crate) chunks_set_aside: u64,
    pub(crate) chunks_recycled: u64,
    pub(crate) images_scrubbed: u64,
    pub(crate) damage_found: u64,
    pub(crate) damage_repaired: u64,
    #[serde(default)]
    pub(crate) unknown_pages: u64,
    pub(crate) writer_record_bytes: u64,
    pub(crate) writer_saved_bytes: u64,
    pub(crate) peer_record_bytes: u64,
    pub(crate) peer_images: u64,
    #[serde(default)]
    pub(crate) peer_images_sent: u64,
}

/// The status of a segment, as its storage node sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeSegmentStatus {
    pub(crate) pg: u32,
    pub(crate) segment: u64,
    pub(crate) shard: usize,
    pub(crate) scl: u64,
    pub(crate) highest_received: u64,
    pub(crate) persisted_vdl: u64,
    pub(crate) coalesced: u64,
    pub(crate) read_floor: u64,
    pub(crate) volume_epoch: u64,
    pub(crate) history_epoch: u64,
    pub(crate) membership_epoch: u64,
    pub(crate) joined: bool,
    pub(crate) clean: bool,
    pub(crate) images: Option<ImageTransferProgress>,
}

/// A segment's progress in receiving page images from a peer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ImageTransferProgress {
    pub(crate) source: u64,
    pub(crate) at: u64,
    pub(crate) next_page: Option<u64>,
}

impl WriterStatus {
    pub(crate) fn collect(
        volume: &Volume,
        zones: &[(NodeId, char)],
        port: u16,
        archiver: Option<ArchiverStatus>,
    ) -> Self {
        let status = volume.status();
        let groups = status.groups.iter().map(|group| {
            let segments = group.segments.iter().map(|segment| SegmentStatus {
                node: segment.node.get(),
                zone: zones.iter().find(|(node, _)| *node == segment.node).map(|(_, zone)| *zone),
                segment: segment.view.segment.get(),
                scl: segment.view.scl.get(),
                ready: segment.view.is_connected_and_current,
                filling: segment.view.is_connected_and_current && !segment.view.has_caught_up,
                damaged: segment.is_damaged,
                full: segment.is_full_segment,
                failed: segment.failure_reason.clone(),
            });
            let change = group.membership_change.map(|change| MembershipChangeStatus {
                leaving: change.leaving_segment.get(),
                joining: change.joining_segment.get(),
                join_point: change.durable_lsn_at_start.get(),
                step: change_step_name(change.step).into(),
            });
            GroupStatus {
                pg: group.pg.get(),
                pgcl: group.pgcl.get(),
                tail: group.tail_lsn.get(),
                membership_epoch: group.membership_epoch,
                change,
                tolerates: None,
                segments: segments.collect(),
            }
        });
        let throttle = volume.throttle_status();
        WriterStatus {
            pid: std::process::id(),
            port,
            postgres_version: Some(redoubt_version::PostgresVersion::current().major()),
            volume_epoch: status.volume_epoch.get(),
            vdl: status.vdl.get(),
            vcl: status.vcl.get(),
            next_lsn: status.next_lsn.get(),
            read_floor: status.read_floor.get(),
            unacked_bytes: status.unacked_bytes,
            backlog_ms: throttle.backlog_us / 1000,
            throttled_by: throttle.cause.map(|cause| cause.name().into()),
            disk_full: matches!(
                volume.reserve_unless_stalled(1, 0),
                Err(redoubt_client::VolumeError::DiskFull)
            ),
            io_method: None,
            hedged_reads: status.hedged_reads,
            damaged_reads: status.damaged_reads,
            embedded_nodes: None,
            origin_lsn: volume.base_image_lsn().map(|lsn| lsn.get()),
            origin_error: None,
            archiver,
            lost_slots: Vec::new(),
            copies: Some(status.copies.count()),
            copies_missing: 0,
            tolerates: None,
            groups: groups.collect(),
        }
        .with_fault_tolerance(&[])
    }
}

impl NodeStatus {
    pub(crate) fn unresponsive(node: u16, zone: char) -> Self {
        Self { node, zone, running: Some(false), process: None }
    }

    pub(crate) fn collect(
        node: u16,
        zone: char,
        listen: SocketAddr,
        device: &BackendChoice,
        shards: &[ShardHandle],
    ) -> Self {
        let counters: ShardCounters = shards.iter().map(ShardHandle::counters).sum();
        let taking: Vec<_> = shards.iter().flat_map(ShardHandle::incoming_transfers).collect();
        let held = |(number, shard): (usize, &ShardHandle)| {
            shard.statuses().into_iter().map(move |status| (number, status))
        };
        let mut statuses: Vec<_> = shards.iter().enumerate().flat_map(held).collect();
        statuses.sort_by_key(|(_, status)| status.from.segment);
        let segments = statuses.iter().map(|(shard, status)| {
            let taken = taking.iter().find(|(segment, _)| *segment == status.from.segment);
            let images = taken.map(|(_, progress)| ImageTransferProgress {
                source: progress.first_donor.get(),
                at: progress.read_point.get(),
                next_page: progress.next_page.map(|page| page.get()),
            });
            NodeSegmentStatus {
                pg: status.from.pg.get(),
                segment: status.from.segment.get(),
                shard: *shard,
                scl: status.scl.get(),
                highest_received: status.highest_received_lsn.get(),
                persisted_vdl: status.persisted_vdl.get(),
                coalesced: status.coalesced_lsn.get(),
                read_floor: status.read_floor.get(),
                volume_epoch: status.volume_epoch.get(),
                history_epoch: status.history_epoch.get(),
                membership_epoch: status.membership_epoch.get(),
                joined: status.has_caught_up_once,
                clean: status.is_undamaged,
                images,
            }
        });
        let process = NodeProcess {
            pid: std::process::id(),
            listen: listen.to_string(),
            shards: shards.len(),
            io_method: Some(device.to_string()),
            segments: segments.collect(),
            log_writes: counters.log_writes,
            pages_served: counters.pages_served,
            reads_served: counters.reads_served,
            bytes_served: counters.bytes_served,
            images_written: counters.images_written,
            chunks_in_use: counters.chunks_in_use,
            chunks_set_aside: counters.chunks_set_aside,
            chunks_recycled: counters.chunks_recycled,
            images_scrubbed: counters.images_scrubbed,
            damage_found: counters.damage_found_count,
            damage_repaired: counters.damage_repaired,
            unknown_pages: counters.unknown_pages,
            writer_record_bytes: counters.writer_record_bytes,
            writer_saved_bytes: counters.compression_saved_bytes,
            peer_record_bytes: counters.peer_record_bytes,
            peer_images: counters.peer_images_received,
            peer_images_sent: counters.peer_images_sent,
        };
        Self { node, zone, running: None, process: Some(process) }
    }
}

fn change_step_name(step: ChangeStep) -> &'static str {
    match step {
        ChangeStep::Creating => "creating",
        ChangeStep::Publishing => "naming",
        ChangeStep::Installing => "settling",
        ChangeStep::CatchingUp => "filling",
    }
}
