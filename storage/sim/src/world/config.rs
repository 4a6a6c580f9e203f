//! Chooses the cluster and workload parameters of a seed.

use super::{NODE_COUNT, ZONE_COUNT};
use crate::faults::{Fault, FaultPlan};
use crate::rng::Rng;
use redoubt_protocol::NodeId;

/// The number of chunks in a log that is so large that no simulated run has to recycle a chunk.
const LARGE_LOG_CHUNKS: u64 = 100;
const SMALLEST_LOG_CHUNKS: u64 = 5;

/// The cluster and workload parameters that a seed chooses, apart from its faults.
#[derive(Clone, Debug)]
pub struct WorldConfig {
    /// The nodes of each host.
    pub nodes_by_host: Vec<Vec<NodeId>>,
    /// The number of protection groups.
    pub group_count: u32,
    /// The number of pages in each segment.
    pub segment_pages: u64,
    /// The LSN allocation limit: how far a writer's LSNs may run ahead of the durable ones.
    pub lsn_allocation_limit: u64,
    /// The number of chunks in each log.
    pub log_chunk_count: u64,
    /// The number of full chunks above which a node coalesces.
    pub coalesce_threshold_chunks: usize,
    /// The maximum number of padding bytes added to a page item.
    pub max_padding_bytes: usize,
    /// The mean interval between two MTRs.
    pub mtr_interval_us: u64,
    /// The duration of a flush on a host that is not slowed down.
    pub flush_us: u64,
    /// How many recent read points remain readable.
    pub retained_read_points: usize,
    /// The number of bytes that a writer retains for slow segments.
    pub slow_segment_buffer_bytes: u64,
}

impl WorldConfig {
    pub(super) fn from_seed(seed: u64, plan: &FaultPlan) -> WorldConfig {
        let mut rng = Rng::new(seed, 3);
        let node = NodeId::new;
        let is_apart = plan.is_scripted || plan.has_tail_segments || plan.strength(Fault::Wipe) > 0;
        let layout = if is_apart { 0 } else { rng.next_below(10) };
        // Nodes that share a log have no spares, as in the real server.
        let copies = plan.copy_count.count() as u16;
        let nodes_by_host = match layout {
            _ if plan.nodes_share_one_log => vec![(0..copies).map(node).collect()],
            _ if plan.has_spare_hosts => (0..2 * NODE_COUNT).map(|n| vec![node(n)]).collect(),
            0..=6 => (0..NODE_COUNT).map(|n| vec![node(n)]).collect(),
            7..=8 if copies == NODE_COUNT => {
                (0..ZONE_COUNT).map(|z| vec![node(z), node(z + ZONE_COUNT)]).collect()
            }
            _ => vec![(0..copies).map(node).collect()],
        };
        let is_tight = plan.has_small_logs;
        let is_busy = is_tight && plan.strength(Fault::DiskFull) == 0;
        let drawn = WorldConfig {
            nodes_by_host,
            group_count: rng.next_between(1 + u64::from(plan.is_scripted), 4) as u32,
            segment_pages: if plan.has_cold_pages { 64 } else { [3, 8, 16][rng.next_below(3)] },
            lsn_allocation_limit: if plan.nodes_share_one_log { [60, 150, 600] } else { [150, 600, 5000] }
                [rng.next_below(3)],
            log_chunk_count: if is_tight {
                [SMALLEST_LOG_CHUNKS, 8, 12][rng.next_below(3)]
            } else {
                LARGE_LOG_CHUNKS
            },
            coalesce_threshold_chunks: if is_tight { 1 } else { LARGE_LOG_CHUNKS as usize },
            max_padding_bytes: if is_busy { 3500 } else { [20, 400][rng.next_below(2)] },
            mtr_interval_us: if is_busy { 400 } else { [500, 1000, 3000][rng.next_below(3)] },
            flush_us: [100, 300, 1000][rng.next_below(3)] * plan.slowdown_factor,
            retained_read_points: [2, 6, 20][rng.next_below(3)],
            slow_segment_buffer_bytes: [2_000, 200_000, 64 << 20][rng.next_below(3)],
        };
        if plan.has_large_volume {
            let log_pages = SMALLEST_LOG_CHUNKS * (1 << 20) / redoubt_page::PAGE_BYTES as u64;
            let segment_pages = (20 * log_pages).div_ceil(drawn.group_count.into());
            return WorldConfig { segment_pages, log_chunk_count: SMALLEST_LOG_CHUNKS, ..drawn };
        }
        // These scripts compare durations with the time that a log lasts.
        if plan.is_scripted && plan.has_long_outages {
            return WorldConfig {
                group_count: 2,
                segment_pages: 256,
                log_chunk_count: 7,
                coalesce_threshold_chunks: 3,
                ..drawn
            };
        }
        drawn
    }
}
