//! Instrumentation for EXPLAIN ANALYZE (PostgreSQL's src/backend/executor/instrument.c).
//!
//! An execution that is not instrumented has no [`Instrumentation`], and pays only one pointer test per row and node.

use crate::exec::Exec;
use redoubt_buffer::{Usage, UsageCounter};
use redoubt_plan::NodeId;
use redoubt_plan::explain::{NodeStats, NodeUsage};
use std::time::{Duration, Instant};

/// The measurements of all nodes of a plan.
pub(crate) struct Instrumentation {
    nodes: Vec<NodeInstrumentation>,
    is_timing_on: bool,
}

/// The measurements of one node.
#[derive(Clone, Default)]
struct NodeInstrumentation {
    stats: NodeStats,
    /// Whether the node has been called since it was last started.
    is_running: bool,
    /// The time that the node took to return from its first call in the current loop.
    first_row_time: Duration,
    /// The total time in this loop.
    loop_time: Duration,
    /// The resource usage of all loops.
    usage: Usage,
}

/// The start time, if timing is enabled, and the usage counters at the start of a call.
pub(crate) struct CallStartReadings(Option<Instant>, Usage);

impl Instrumentation {
    pub(crate) fn new(nodes: usize, is_timing_on: bool) -> Self {
        Instrumentation { nodes: vec![NodeInstrumentation::default(); nodes], is_timing_on }
    }

    /// Takes the starting measurements before a node is called.
    pub(crate) fn start(&self) -> CallStartReadings {
        CallStartReadings(self.is_timing_on.then(Instant::now), Usage::thread_totals())
    }

    /// Records the measurements after a node has returned.
    pub(crate) fn stop(
        &mut self,
        id: NodeId,
        CallStartReadings(started, usage_before): CallStartReadings,
        found: bool,
    ) {
        let node = &mut self.nodes[id.index()];
        if let Some(started) = started {
            node.loop_time += started.elapsed();
        }
        node.usage += Usage::thread_totals() - usage_before;
        if !node.is_running {
            node.is_running = true;
            node.first_row_time = node.loop_time;
        }
        node.stats.rows += u64::from(found);
    }

    /// Ends a node's current loop, because it has finished or is about to be rescanned.
    pub(crate) fn end_loop(&mut self, id: NodeId) {
        let node = &mut self.nodes[id.index()];
        if !std::mem::take(&mut node.is_running) {
            return;
        }
        node.stats.startup_ms += std::mem::take(&mut node.first_row_time).as_secs_f64() * 1000.0;
        node.stats.total_ms += std::mem::take(&mut node.loop_time).as_secs_f64() * 1000.0;
        node.stats.loops += 1;
    }

    /// Sets the statistics of a node that another executor ran.
    pub(crate) fn set_node_stats(&mut self, id: NodeId, stats: NodeStats) {
        self.nodes[id.index()].stats = stats;
    }

    /// Ends all loops and returns the statistics of each node.
    pub(crate) fn finish(&mut self) -> Vec<NodeStats> {
        for node in 0..self.nodes.len() {
            self.end_loop(NodeId(node as u32));
        }
        self.nodes
            .iter()
            .map(|node| NodeStats { usage: usage_for_explain(node.usage), ..node.stats })
            .collect()
    }
}

impl Exec<'_> {
    /// Updates a node's statistics, if instrumentation is enabled.
    #[inline]
    pub(crate) fn update_stats(&mut self, id: NodeId, change: impl FnOnce(&mut NodeStats)) {
        if let Some(instrumentation) = &mut self.instrumentation {
            change(&mut instrumentation.nodes[id.index()].stats);
        }
    }

    /// Records one loop of a node that returns a bitmap instead of rows.
    pub(crate) fn record_bitmap_loop(&mut self, id: NodeId, rows: u64, started: Option<CallStartReadings>) {
        if let Some((instrumentation, started)) = self.instrumentation.as_mut().zip(started) {
            instrumentation.stop(id, started, false);
            instrumentation.end_loop(id);
            instrumentation.nodes[id.index()].stats.rows += rows;
        }
    }
}

/// Converts usage counters to the figures that EXPLAIN shows.
pub fn usage_for_explain(used: Usage) -> NodeUsage {
    NodeUsage {
        shared_hit_blocks: used[UsageCounter::BlocksHit],
        shared_read_blocks: used[UsageCounter::BlocksRead],
        temp_read_blocks: used.bytes_as_blocks(UsageCounter::TempReadBytes),
        temp_written_blocks: used.bytes_as_blocks(UsageCounter::TempWrittenBytes),
        wal_records: used[UsageCounter::RedoRecords],
        wal_bytes: used[UsageCounter::RedoBytes],
    }
}
