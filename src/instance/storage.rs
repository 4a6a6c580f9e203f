//! Opens an instance's volume, on storage nodes in this process or on nodes that are reached over QUIC.

use crate::datadir::directory::{self, DirectoryState, ProcessMode};
use crate::datadir::members::Cluster;
use crate::datadir::options::ServerOptions;
use crate::datadir::registry::Registry;
use crate::datadir::{access_rules, copies, encryption, settings};
use crate::error::{Context, Error, Result};
use redoubt_client::{
    MetadataStore, NodeMessageReceiver, OpenOptions, ReadOnlyVolume, SegmentPlacement, Volume,
    VolumeParameters, WriterOptions,
};
use redoubt_embedded::{EmbeddedCluster, EmbeddedOptions, random_bytes};
use redoubt_io::BackendChoice;
use redoubt_node::ShardHandle;
use redoubt_page::Lsn;
use redoubt_protocol::{LSN_ALLOCATION_LIMIT, NodeId, VolumeGeometry, VolumeId};
use redoubt_quic::{MemberName, QuicTransport};
use redoubt_session::settings::{Parameter, Settings};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a stopping writer waits for a quorum to acknowledge its last records.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A volume, and the resources that keep it running.
pub(crate) struct RunningStorage {
    pub(crate) volume: Volume,
    /// The storage nodes and their zones, for status reports.
    pub(crate) node_zones: Vec<(NodeId, char)>,
    /// Handles to the storage nodes' shards, for their statistics, if the nodes run in this process.
    pub(crate) embedded_shards: Option<Vec<ShardHandle>>,
    /// The I/O method of the storage nodes, if they run in this process.
    pub(crate) io_method: Option<String>,
    /// Stops the storage components in this process. Call it after the engine has stopped.
    pub(crate) stop_callback: Box<dyn FnOnce() -> Result<()> + Send>,
}

/// The parameters of a volume that is to be created.
#[derive(Clone, Copy)]
pub(crate) struct NewVolume {
    pub(crate) segment_pages: u64,
    pub(crate) base_lsn: Lsn,
}

pub(crate) fn open_embedded(
    start: &ServerOptions,
    found: &DirectoryState,
    settings: &Settings,
) -> Result<RunningStorage> {
    let dir = &start.directory;
    let device = settings::choose_io_method(settings)?;
    let mut options = settings::embedded_options(start.segment_pages, settings, &device)?;
    let lock = (*found != DirectoryState::HasCluster)
        .then(|| directory::begin_server_initialization(start, ProcessMode::Embedded))
        .transpose()?;
    if *found == DirectoryState::HasCluster {
        let _stopped = directory::lock(dir, &directory::volume_dir(dir))?;
        directory::upgrade_version_file(dir)?;
    } else {
        access_rules::apply_initial_option(start)?;
        options.copies = copies::configured_copies(dir, None)?;
    }
    let storage = start_embedded(dir, found, options, &device);
    // From here on, the volume's own lock keeps other processes out.
    drop(lock);
    storage
}

/// Creates an empty volume for a clone in a directory that is being initialised.
pub(crate) fn create_embedded_clone(
    dir: &Path,
    new: NewVolume,
    settings: &Settings,
) -> Result<RunningStorage> {
    let device = settings::choose_io_method(settings)?;
    let options = EmbeddedOptions {
        base_lsn: new.base_lsn,
        copies: copies::configured_copies(dir, None)?,
        ..settings::embedded_options(Some(new.segment_pages), settings, &device)?
    };
    start_embedded(dir, &DirectoryState::Unfinished, options, &device)
}

fn start_embedded(
    dir: &Path,
    found: &DirectoryState,
    mut options: EmbeddedOptions,
    device: &BackendChoice,
) -> Result<RunningStorage> {
    options.shard_options.cipher = encryption::cipher_of(dir)?;
    let open =
        if *found == DirectoryState::HasCluster { EmbeddedCluster::open } else { EmbeddedCluster::create };
    let (volume, cluster) = match open(&directory::volume_dir(dir), options) {
        Err(redoubt_embedded::ClusterError::Lock(_)) => return Err(Error::InUse(dir.into())),
        other => other.context(format!("directory \"{}\"", dir.display()))?,
    };
    tracing::info!(shards = options.shard_count, %device, "storage nodes are open");
    let zones = EmbeddedCluster::nodes_with_zones(volume.status().copies)
        .map(|(node, zone)| (node, char::from(b'a' + zone.get())))
        .collect();
    let embedded_shards = Some(cluster.shards());
    let stop = Box::new(|| cluster.shutdown().context("storage nodes"));
    Ok(RunningStorage {
        volume,
        node_zones: zones,
        embedded_shards,
        io_method: Some(device.to_string()),
        stop_callback: stop,
    })
}

/// An instance's connections to the storage nodes.
pub(crate) struct NodeConnections {
    cluster: Cluster,
    metadata: Arc<dyn MetadataStore>,
    transport: Arc<QuicTransport>,
    receiver: NodeMessageReceiver,
    /// If set, opening the volume returns as soon as pages can be read, while recovery continues. The duration is the
    /// previous writer's read lease. See [`OpenOptions::early_read_lease`].
    early_open_read_lease: Option<Duration>,
}

impl NodeConnections {
    /// Connects to the storage nodes. Every instance uses the writer's certificate, because any of them may become the
    /// writer.
    pub(crate) fn connect(cluster: &Cluster) -> Result<Self> {
        let (addresses, receiver) = (cluster.endpoints()?, NodeMessageReceiver::new());
        let metadata = addresses.store.clone();
        let identity = cluster.client_identity(MemberName::Writer, &metadata)?;
        let transport = QuicTransport::start(&identity, &cluster.node_ids(), addresses, &receiver)?;
        Ok(Self { cluster: cluster.clone(), metadata, transport, receiver, early_open_read_lease: None })
    }

    /// Configures the connections for a server, so that it can serve queries while volume recovery is still waiting for
    /// a write quorum. If `owned`, the process is supervised, and recovery is cancelled when the supervisor stops.
    pub(crate) fn configure_for_server(self, owned: bool, read_lease: Duration) -> Result<Self> {
        if owned {
            let receiver = self.receiver.clone();
            crate::signals::on_stdin_closed(move || receiver.cancel_open()).map_err(Error::ThreadSpawn)?;
        }
        Ok(Self { early_open_read_lease: Some(read_lease), ..self })
    }

    /// Returns a function for the writer of a multi-machine cluster. Each call updates the volume with the current
    /// active and spare nodes.
    pub(crate) fn placement_updater(&self, settings: &Settings) -> impl Fn(&Volume) -> Result<()> + use<> {
        let (metadata, after_s) = (self.metadata.clone(), settings.int(Parameter::ReplaceAfter) as u64);
        move |volume| {
            volume.reload_placement()?;
            let registry = Registry::read(&*metadata)?;
            let joined = registry
                .nodes
                .iter()
                .filter(|node| !registry.never_added.contains(&node.id))
                .map(|node| (node.node_id(), node.protocol_zone()))
                .collect();
            volume.set_joined_nodes(joined, (after_s > 0).then(|| Duration::from_secs(after_s)));
            Ok(())
        }
    }

    pub(crate) fn open_read_only(&self) -> Result<Arc<ReadOnlyVolume>> {
        ReadOnlyVolume::open(self.metadata.clone(), self.transport.clone(), &self.receiver)
            .map_err(Error::from)
    }

    /// Opens the volume, or creates it if the directory is being initialised.
    pub(crate) fn open(
        &self,
        found: &DirectoryState,
        segment_pages: Option<u64>,
        base_lsn: Lsn,
        settings: &Settings,
    ) -> Result<RunningStorage> {
        let Self { cluster, receiver, .. } = self;
        let (metadata, transport) = (self.metadata.clone(), self.transport.clone());
        let (mut found, mut nodes) = (found, cluster.nodes.clone());
        let mut unused = BTreeSet::new();
        if cluster.machine.is_some() {
            let registry = Registry::read(&*metadata)?;
            nodes = registry.nodes;
            // With a single copy, any unresponsive node might hold a whole group. The layout lists the nodes that the
            // volume was created on.
            if SegmentPlacement::volume_exists(&*metadata)? {
                let placement = SegmentPlacement::read(&*metadata)?;
                unused = registry.never_added;
                unused.retain(|id| {
                    placement.segment_counts.get(&NodeId::new(*id)).is_none_or(|count| *count == 0)
                });
            }
        }
        let known: Vec<_> = nodes
            .iter()
            .filter(|node| !unused.contains(&node.id))
            .map(|node| (node.node_id(), node.protocol_zone()))
            .collect();
        if *found == DirectoryState::HasCluster || cluster.machine.is_some() {
            Volume::verify_layout(&known, &*metadata, &*transport, receiver)?;
        }
        // A joined directory does not show whether another member has already created the volume.
        if cluster.machine.is_some() && !SegmentPlacement::volume_exists(&*metadata)? {
            found = &DirectoryState::Unfinished;
        }
        let options = WriterOptions::default();
        let volume = match found {
            DirectoryState::HasCluster => {
                let options = OpenOptions {
                    writer: options,
                    nodes: known,
                    early_read_lease: self.early_open_read_lease,
                };
                Volume::open(options, metadata, Arc::clone(&transport) as _, receiver)
            }
            DirectoryState::Empty | DirectoryState::Unfinished => {
                let shape = VolumeParameters {
                    volume: VolumeId::new(random_bytes()?),
                    segment_pages: segment_pages.unwrap_or(VolumeGeometry::DEFAULT_SEGMENT_PAGES),
                    lsn_allocation_limit: LSN_ALLOCATION_LIMIT,
                    base_lsn,
                    copies: copies::configured_copies(&cluster.directory, cluster.machine.as_ref())?,
                    has_tail_segments: settings.bool(Parameter::TailSegments),
                    nodes: nodes.iter().map(|node| (node.node_id(), node.protocol_zone())).collect(),
                };
                Volume::create(&shape, options, metadata, Arc::clone(&transport) as _, receiver)
            }
        };
        let volume = volume?;
        let zones = nodes.iter().map(|node| (node.node_id(), node.zone)).collect();
        let written = volume.clone();
        let stop = Box::new(move || {
            wait_for_unacknowledged_writes(&written);
            transport.stop();
            Ok(())
        });
        Ok(RunningStorage {
            volume,
            node_zones: zones,
            embedded_shards: None,
            io_method: None,
            stop_callback: stop,
        })
    }
}

/// Waits up to [`DRAIN_TIMEOUT`] for storage to acknowledge the end of the log, and warns if it does not.
fn wait_for_unacknowledged_writes(volume: &Volume) {
    // Asynchronous commits may still be queued behind a batch that is in flight.
    let begun = Instant::now();
    while volume.status().unacked_bytes > 0
        && volume.terminal_error().is_none()
        && begun.elapsed() < DRAIN_TIMEOUT
    {
        std::thread::park_timeout(DRAIN_TIMEOUT / 200);
    }
    if volume.status().unacked_bytes > 0 {
        tracing::warn!(
            "stopping before storage has confirmed the end of the log; asynchronous commits may be lost"
        );
    }
}
