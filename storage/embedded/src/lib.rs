//! A whole cluster in one process: six storage nodes that share each shard's thread and log, and the volume on them.
//!
//! This is where client and node, which know nothing of each other, are put together. Six copies on one
//! device protect against rot, not against the loss of the device.

mod clock;
mod cluster;
mod metadata;
mod options;
mod scheduler;
mod shards;
mod shared_metadata;
mod wiring;

pub use cluster::{ClusterError, ClusterHandle, EmbeddedCluster};
pub use metadata::ControlFileMetadata;
pub use options::{EmbeddedOptions, MIN_LOG_BYTES, OnFailure};
pub use shards::{Connect, ShardPlan, Shards, random, shard_storages};
pub use shared_metadata::SharedFileMetadata;
