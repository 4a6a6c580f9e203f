//! One query over several readers, by `datafusion-distributed`. `docs/decisions/0036-queries-over-readers.md` has the rules.
//!
//! `stages` cuts a translated plan where rows cross between instances. The library sends each stage's tasks and carries
//! their rows, over the connections of `peers`, in the form of `codec`.

mod codec;
mod coordinator;
mod meter;
mod peers;
mod stages;
mod task;

pub(crate) use codec::stored;
pub(crate) use coordinator::Team;
pub(crate) use meter::MeterExec;
pub use peers::Peers;

use redoubt_buffer::Lsn;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

/// What an instance knows of its cluster's readers, itself among them if it is one. They are named by their runs.
pub trait Readers: Send + Sync {
    /// Those that are alive and not far behind, always in the same order.
    fn current(&self) -> Vec<u64>;

    /// Whether one has been heard of lately.
    fn is_alive(&self, reader: u64) -> bool;

    /// A socket whose other end goes to the reader's [`Peers::serve`], or is closed.
    ///
    /// # Errors
    /// Those of making and passing it.
    fn connect(&self, reader: u64) -> io::Result<UnixStream>;

    /// Waits some seconds at most until snapshots of this instance see a position.
    fn catch_up(&self, lsn: Lsn);
}

/// How a session's queries may be divided.
#[derive(Clone)]
pub struct Sharing {
    /// The instance's connections.
    pub peers: Arc<Peers>,
    /// The most readers for one query.
    pub max_readers: usize,
    /// A smaller table is read whole by each reader that needs it.
    pub min_blocks: u32,
}
