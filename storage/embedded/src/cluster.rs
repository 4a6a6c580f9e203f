//! Starting and stopping an embedded cluster.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use redoubt_client::{
    MetadataStore, MirroredMetadata, NodeMessageReceiver, OpenError, Volume, VolumeParameters,
};
use redoubt_io::portable::PortableOptions;
use redoubt_io::{DirectoryLock, DiskStorage, LockError, PrefixedStorage, Storage, block_on};
use redoubt_node::{OutboundTransport, ShardCounters, ShardError, ShardHandle, ShardIdentity};
use redoubt_protocol::{CopyCount, NodeId, VolumeId, Zone};

use crate::metadata::ControlFileMetadata;
use crate::options::{EmbeddedOptions, FailureAction};
use crate::shards::{RunningShards, ShardsConfig, random_bytes};
use crate::transport::{VolumeOutbound, connect};

/// An error from creating or opening a cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The directory is in use, or cannot be locked.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The directory cannot be used.
    #[error("data directory: {0}")]
    Storage(#[from] io::Error),
    /// The storage nodes could not be started.
    #[error("storage nodes: {0}")]
    NodeStartup(#[from] ShardError),
    /// The volume could not be created or opened.
    #[error(transparent)]
    Volume(#[from] OpenError),
    /// The options are invalid or inconsistent.
    #[error("{0}")]
    InvalidOptions(&'static str),
}

/// A cluster in one process.
pub struct EmbeddedCluster;

/// Keeps a cluster running. When it is dropped, the nodes finish their pending requests and stop.
pub struct ClusterHandle {
    shards: RunningShards,
    /// The lock on the data directory. It is released last, because another process may open the directory as soon as
    /// it is released.
    _lock: Option<DirectoryLock>,
}

impl EmbeddedCluster {
    /// The nodes of an embedded cluster, and their zones.
    pub fn nodes_with_zones(copies: CopyCount) -> impl Iterator<Item = (NodeId, Zone)> {
        (0..copies.count())
            .map(move |node| (NodeId::new(node as u16), Zone::new((node % copies.zone_count()) as u8)))
    }

    /// Creates a cluster with an empty volume in a directory, which is created if it is missing.
    ///
    /// # Errors
    /// Fails if the directory is in use, already holds a cluster, or cannot be written.
    pub fn create(
        directory: &Path,
        options: EmbeddedOptions,
    ) -> Result<(Volume, ClusterHandle), ClusterError> {
        options.check()?;
        std::fs::create_dir_all(directory)?;
        let lock = DirectoryLock::acquire(directory)?;
        let storage = open_storage(directory, &options)?;
        let (volume, mut handle) = Self::create_on_storage(storage, options)?;
        handle._lock = Some(lock);
        Ok((volume, handle))
    }

    /// Opens the cluster in a directory: locks the directory, acquires the next volume epoch, and runs recovery.
    ///
    /// # Errors
    /// Fails if the directory is in use, holds no cluster, or holds one that cannot be recovered.
    pub fn open(directory: &Path, options: EmbeddedOptions) -> Result<(Volume, ClusterHandle), ClusterError> {
        options.check()?;
        let lock = DirectoryLock::acquire(directory)?;
        let storage = open_storage(directory, &options)?;
        let (volume, mut handle) = Self::open_on_storage(storage, options)?;
        handle._lock = Some(lock);
        Ok((volume, handle))
    }

    /// Like `create`, but on any storage. It does not lock the storage against other users.
    ///
    /// # Errors
    /// See `create`.
    pub fn create_on_storage<S>(
        storage: S,
        options: EmbeddedOptions,
    ) -> Result<(Volume, ClusterHandle), ClusterError>
    where
        S: Storage + Clone + Send + 'static,
    {
        let shape = VolumeParameters {
            has_tail_segments: false,
            volume: VolumeId::new(random_bytes()?),
            segment_pages: options.segment_pages,
            lsn_allocation_limit: options.lsn_allocation_limit,
            base_lsn: options.base_lsn,
            nodes: Self::nodes_with_zones(options.copies).collect(),
            copies: options.copies,
        };
        let receiver = NodeMessageReceiver::new();
        let handle = ClusterHandle::start(&storage, options, &receiver)?;
        let metadata = open_metadata_store(storage);
        let transport = connect(&handle.shards, &receiver);
        let volume = Volume::create(&shape, options.writer_options, metadata, transport, &receiver)?;
        Ok((volume, handle))
    }

    /// Like `open`, but on any storage. It does not lock the storage against other users.
    ///
    /// # Errors
    /// See `open`.
    pub fn open_on_storage<S>(
        storage: S,
        options: EmbeddedOptions,
    ) -> Result<(Volume, ClusterHandle), ClusterError>
    where
        S: Storage + Clone + Send + 'static,
    {
        let receiver = NodeMessageReceiver::new();
        let identity = block_on(ShardIdentity::read(&storage))?.ok_or(ShardError::NotFound)?;
        let copies = CopyCount::new(identity.nodes.len())
            .ok_or(ClusterError::InvalidOptions("the number of nodes is not 1, 3 or 6"))?;
        let options = EmbeddedOptions { copies, ..options };
        let handle = ClusterHandle::start(&storage, options, &receiver)?;
        let metadata = open_metadata_store(storage);
        let transport = connect(&handle.shards, &receiver);
        Volume::verify_layout(
            &Vec::from_iter(Self::nodes_with_zones(copies)),
            &*metadata,
            &*transport,
            &receiver,
        )?;
        let volume = Volume::open(options.writer_options, metadata, transport, &receiver)?;
        Ok((volume, handle))
    }
}

impl ClusterHandle {
    /// Starts the nodes on threads of their own.
    fn start<S>(
        storage: &S,
        options: EmbeddedOptions,
        receiver: &NodeMessageReceiver,
    ) -> Result<Self, ClusterError>
    where
        S: Storage + Clone + Send + 'static,
    {
        let nodes = EmbeddedCluster::nodes_with_zones(options.copies).map(|(node, _)| node).collect();
        let plan = ShardsConfig {
            nodes,
            executor_count: options.shard_count,
            pins_threads_to_cores: false,
            options: options.shard_options,
        };
        let outbound = |_| {
            let receiver = receiver.clone();
            Ok(move || Ok(Box::new(VolumeOutbound { receiver }) as Box<dyn OutboundTransport>))
        };
        let ended = receiver.clone();
        let on_end = move |result: &Result<(), ShardError>| match result {
            Ok(()) => ended.fail("the storage nodes were shut down".into()),
            Err(error) => handle_shard_failure(error, options.on_failure, &ended),
        };
        Ok(Self { shards: RunningShards::start(storage, &plan, outbound, on_end)?, _lock: None })
    }

    /// Returns the nodes' cumulative counters.
    pub fn counters(&self) -> ShardCounters {
        self.shards.counters()
    }

    /// Returns handles to the nodes' shards.
    pub fn shards(&self) -> Vec<ShardHandle> {
        self.shards.handles().to_vec()
    }

    /// Stops the nodes after they have finished their pending requests.
    ///
    /// # Errors
    /// If the nodes had already stopped, returns the error that stopped them.
    pub fn shutdown(self) -> Result<(), ShardError> {
        self.shards.stop()
    }
}

fn open_metadata_store<S: Storage + Clone + Send + 'static>(storage: S) -> Arc<dyn MetadataStore> {
    let copy = ControlFileMetadata::new(PrefixedStorage::new(storage.clone(), "meta-copy/".into()));
    Arc::new(MirroredMetadata::new(Box::new(ControlFileMetadata::new(storage)), Box::new(copy)))
}

fn open_storage(directory: &Path, options: &EmbeddedOptions) -> io::Result<DiskStorage> {
    DiskStorage::open(directory, options.io_backend, PortableOptions::for_shards(options.shard_count))
}

/// Handles a fatal shard error, by stopping the process or failing the volume. The shard cannot continue, because only
/// rereading the disk could show what is durable.
fn handle_shard_failure(error: &ShardError, on_failure: FailureAction, receiver: &NodeMessageReceiver) {
    match on_failure {
        FailureAction::FailVolume => receiver.fail(error.to_string()),
        FailureAction::StopProcess => {
            // `eprintln!` would panic before the exit if the log is on the disk that has failed.
            let _may_fail = writeln!(io::stderr(), "redoubt: storage failed, stopping: {error}");
            std::process::exit(1);
        }
    }
}
