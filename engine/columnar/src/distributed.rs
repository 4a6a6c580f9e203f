//! Runs one query across several readers, using `datafusion-distributed`. See
//! `docs/decisions/0036-queries-over-readers.md`.
//!
//! `stages` splits a translated plan where rows cross between instances. The library sends each stage's tasks and
//! transfers their rows, over the connections in `peers`, serialised by `codec`.

mod codec;
mod coordinator;
mod meter;
mod peers;
mod stages;
mod task;

pub(crate) use codec::stored;
pub(crate) use coordinator::ChosenReaders;
pub(crate) use meter::NodeStatsExec;
pub use peers::PeerConnections;

use std::sync::Arc;

/// A session's settings for distributing queries across read replicas.
#[derive(Clone)]
pub struct DistributionOptions {
    /// This instance's connections to the readers.
    pub peers: Arc<PeerConnections>,
    /// The maximum number of readers for one query.
    pub max_readers: usize,
    /// The minimum size, in blocks, of a table whose scan is split among read replicas. Each replica that needs a
    /// smaller table reads all of it.
    pub min_split_table_blocks: u32,
}
