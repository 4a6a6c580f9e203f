//! `redoubt writer`: the engine in a process of its own, over storage nodes that are reached by QUIC.

use crate::directory::{self, Found, Mode};
use crate::joining::Machine;
use crate::members::{Cluster, MemberLock};
use crate::server::{self, Storage};
use crate::{Start, WriterArguments};
use redoubt_client::{
    MetadataStore, OpenError, Placement, ReadOnlyVolume, Receiver, Volume, VolumeShape, WriterOptions,
};
use redoubt_embedded::random;
use redoubt_page::Lsn;
use redoubt_protocol::{LSN_ALLOCATION_LIMIT, VolumeGeometry, VolumeId};
use redoubt_quic::{MemberName, QuicTransport};
use redoubt_session::settings::{Parameter, Settings};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a writer that stops waits for a quorum to take its last records.
const DRAIN_LIMIT: Duration = Duration::from_secs(2);

/// Runs a writer until it is told to stop or a newer one fences it. The error is the one line that the user sees.
pub(crate) fn run(arguments: &WriterArguments) -> Result<(), String> {
    let found = directory::examine(&arguments.start.directory, Mode::Processes)?;
    if found == Found::Empty {
        let dir = arguments.start.directory.display();
        return Err(format!("directory \"{dir}\" holds no cluster; make one with redoubt start --processes"));
    }
    if crate::cluster::members(&arguments.start.directory).is_some()
        || Machine::read(&arguments.start.directory)?.is_some()
    {
        return Err(
            "this cluster runs with readers and chooses its writer itself; see redoubt ctl failover".into()
        );
    }
    let cluster = Cluster::read(&arguments.start.directory)?;
    let home = cluster.member_dir(MemberName::Writer);
    let _lock = match arguments.exclusive {
        true => MemberLock::exclusive(&home, MemberName::Writer)?,
        false => MemberLock::shared(&home)?,
    };
    let start: &Start = &arguments.start;
    server::serve(start, &found, Mode::Processes, arguments.owned, &home, |found, settings| {
        Nodes::dial(&cluster)?.open(found, start.segment_pages, Lsn::ZERO, settings)
    })
}

/// An instance's connections to the storage nodes.
pub(crate) struct Nodes {
    cluster: Cluster,
    metadata: Arc<dyn MetadataStore>,
    transport: Arc<QuicTransport>,
    receiver: Receiver,
}

impl Nodes {
    /// Every instance has the writer's certificate, for any may become the writer.
    pub(crate) fn dial(cluster: &Cluster) -> Result<Self, String> {
        let (addresses, receiver) = (cluster.endpoints()?, Receiver::new());
        let metadata = addresses.0.clone();
        let identity = cluster.identity(MemberName::Writer)?;
        let transport = QuicTransport::start(&identity, &cluster.node_ids(), addresses, &receiver)
            .map_err(|error| error.to_string())?;
        Ok(Self { cluster: cluster.clone(), metadata, transport, receiver })
    }

    pub(crate) fn read_only(&self) -> Result<Arc<ReadOnlyVolume>, String> {
        ReadOnlyVolume::open(self.metadata.clone(), self.transport.clone(), &self.receiver)
            .map_err(|error| error.to_string())
    }

    /// Opens the volume, or makes it in a directory that is being initialised.
    pub(crate) fn open(
        &self,
        found: &Found,
        segment_pages: Option<u64>,
        base_lsn: Lsn,
        settings: &Settings,
    ) -> Result<Storage, String> {
        let Self { cluster, receiver, .. } = self;
        let (metadata, transport) = (self.metadata.clone(), self.transport.clone());
        let (mut found, mut nodes) = (found, cluster.nodes.clone());
        // A directory that has joined does not know whether any other has made the volume.
        if let Some(machine) = &cluster.machine
            && !Placement::exists(&*metadata).map_err(|error| error.to_string())?
        {
            (found, nodes) = (&Found::Unfinished, machine.registry(&*metadata)?.nodes);
        }
        let options = WriterOptions::default();
        let volume = match found {
            Found::Cluster => Volume::open(options, metadata, Arc::clone(&transport) as _, receiver),
            Found::Empty | Found::Unfinished => {
                let shape = VolumeShape {
                    volume: VolumeId::new(random().map_err(|error| error.to_string())?),
                    segment_pages: segment_pages.unwrap_or(VolumeGeometry::DEFAULT_SEGMENT_PAGES),
                    allocation_limit: LSN_ALLOCATION_LIMIT,
                    base_lsn,
                    has_tails: settings.bool(Parameter::TailSegments),
                    nodes: nodes.iter().map(|node| (node.node(), node.protocol_zone())).collect(),
                };
                Volume::create(&shape, options, metadata, Arc::clone(&transport) as _, receiver)
            }
        };
        let volume = volume.map_err(|error: OpenError| error.to_string())?;
        let zones = nodes.iter().map(|node| (node.node(), node.zone)).collect();
        let written = volume.clone();
        let stop = Box::new(move || {
            // Commits that were answered without waiting may still be behind a batch that is under way.
            let begun = Instant::now();
            while written.status().unacked_bytes > 0
                && written.ended().is_none()
                && begun.elapsed() < DRAIN_LIMIT
            {
                std::thread::park_timeout(DRAIN_LIMIT / 200);
            }
            transport.stop();
            Ok(())
        });
        Ok(Storage { volume, zones, nodes: None, stop })
    }
}

/// Whether a writer runs and is ready in this cluster.
pub(crate) fn is_ready(home: &Path) -> bool {
    crate::control::is_there(home)
}
