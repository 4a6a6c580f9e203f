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

use redoubt_buffer::Lsn;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

/// An instance's view of its cluster's readers (read replicas), including itself if it is one. Each reader is
/// identified by the run ID of its process.
pub trait ReadReplicaDirectory: Send + Sync {
    /// Returns the read replicas that are alive and not lagging far behind, always in the same order.
    fn available_readers(&self) -> Vec<u64>;

    /// Whether a message has recently been received from this read replica.
    fn is_alive(&self, reader: u64) -> bool;

    /// Returns a socket whose other end is passed to [`PeerConnections::serve`] on the read replica, or else closed.
    ///
    /// # Errors
    /// Fails if the socket cannot be created or passed on.
    fn connect(&self, reader: u64) -> io::Result<UnixStream>;

    /// Waits, for a few seconds at most, until this instance's snapshots include `lsn`.
    fn wait_for_lsn(&self, lsn: Lsn);
}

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
