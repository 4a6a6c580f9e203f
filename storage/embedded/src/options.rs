//! Options for creating and running an embedded cluster.

use redoubt_client::WriterOptions;
use redoubt_io::{IO_ALIGNMENT, IoBackend};
use redoubt_node::log::ring::MIN_CHUNK_BYTES;
use redoubt_node::{MAX_SHARDS, ShardOptions};
use redoubt_page::Lsn;
use redoubt_protocol::{CopyCount, LSN_ALLOCATION_LIMIT, MIN_UNACKED_LIMIT_BYTES, VolumeGeometry};

use crate::cluster::ClusterError;

/// The action taken on a fatal shard error, such as a failed flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureAction {
    /// Print a one-line error and exit the process, because after a storage failure only rereading the disk can tell
    /// what is durable.
    StopProcess,
    /// Return an error to everything that waits on the volume, and let the caller decide how to proceed.
    FailVolume,
}

/// Options for creating and running an embedded cluster.
#[derive(Clone, Copy, Debug)]
pub struct EmbeddedOptions {
    /// The number of pages per segment. Fixed when the cluster is created.
    pub segment_pages: u64,
    /// The number of nodes. Fixed when the cluster is created.
    pub copies: CopyCount,
    /// The maximum number of LSNs that a writer may allocate beyond the durable end of the log. Fixed when the cluster
    /// is created.
    pub lsn_allocation_limit: u64,
    /// A new volume's LSNs start above this value.
    pub base_lsn: Lsn,
    /// Options for the nodes' log and caches.
    pub shard_options: ShardOptions,
    /// The number of node threads, each of which runs one shard.
    pub shard_count: usize,
    /// The writer's back-pressure limits. The nodes' credit may lower them.
    pub writer_options: WriterOptions,
    /// The I/O backend. `redoubt_io::IoMethod` detects which ones are available.
    pub io_backend: IoBackend,
    /// The action taken on a fatal shard error.
    pub on_failure: FailureAction,
}

/// The smallest allowed limit on the log's size. The log must hold several maximum-size record batches per protection
/// group, in six copies, for several groups at once. One batch per group is not enough, because its space is freed only
/// after a later batch's VDL shows it to be durable.
pub const MIN_LOG_BYTES: u64 = 64 << 20;

impl EmbeddedOptions {
    /// Checks that a cluster can work with these options.
    ///
    /// # Errors
    /// Describes the first invalid option.
    pub fn check(&self) -> Result<(), ClusterError> {
        let chunk_bytes = self.shard_options.chunk_bytes;
        let checks = [
            ((1..=MAX_SHARDS).contains(&self.shard_count), "there are no shards, or too many"),
            (VolumeGeometry::new(self.segment_pages).is_some(), "segments have too few pages"),
            (self.lsn_allocation_limit >= 1_000_000, "the allocation limit is below a million"),
            (self.shard_options.log_bytes >= MIN_LOG_BYTES, "the log may not be limited to less than 64 MiB"),
            (
                self.shard_options.log_bytes / 8 >= chunk_bytes as u64,
                "the log has room for fewer than eight chunks",
            ),
            (chunk_bytes.is_multiple_of(IO_ALIGNMENT), "the chunk size is not a multiple of 4096"),
            ((MIN_CHUNK_BYTES..1 << 32).contains(&chunk_bytes), "chunks are below 1 MiB or above 4 GiB"),
            (
                self.writer_options.max_unacked_bytes >= MIN_UNACKED_LIMIT_BYTES,
                "too few unacknowledged bytes are allowed",
            ),
        ];
        match checks.into_iter().find(|(is_good, _)| !is_good) {
            Some((_, problem)) => Err(ClusterError::InvalidOptions(problem)),
            None => Ok(()),
        }
    }
}

impl Default for EmbeddedOptions {
    fn default() -> Self {
        Self {
            segment_pages: VolumeGeometry::DEFAULT_SEGMENT_PAGES,
            lsn_allocation_limit: LSN_ALLOCATION_LIMIT,
            copies: CopyCount::Six,
            base_lsn: Lsn::ZERO,
            shard_options: ShardOptions::default(),
            shard_count: 1,
            writer_options: WriterOptions::default(),
            io_backend: IoBackend::Portable,
            on_failure: FailureAction::StopProcess,
        }
    }
}
