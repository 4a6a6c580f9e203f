//! A whole cluster in one process: the storage nodes (six by default), which share each shard's thread and log, and the
//! volume on top of them.
//!
//! This crate connects the client and node crates, which do not depend on each other. Several copies on one device protect
//! against data corruption, but not against loss of the device.

mod clock;
mod cluster;
mod metadata;
mod options;
mod scheduler;
mod shards;
mod shared_metadata;
mod transport;

pub use cluster::{ClusterError, ClusterHandle, EmbeddedCluster};
pub use metadata::ControlFileMetadata;
pub use options::{EmbeddedOptions, FailureAction, MIN_LOG_BYTES};
pub use shards::{OpenOutboundFn, RunningShards, ShardsConfig, random_bytes, shard_storages};
pub use shared_metadata::SharedFileMetadata;
