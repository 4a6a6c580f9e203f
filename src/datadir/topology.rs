//! The topology of the cluster that a directory belongs to. Commands use this module instead of looking for the marker
//! files themselves.

use crate::datadir::directory::{self, DirectoryState, ProcessMode};
use crate::datadir::joining::Machine;
use crate::datadir::members::Cluster;
use crate::datadir::metadata;
use crate::datadir::registry::Registry;
use crate::error::{Error, Result};
use redoubt_client::MirroredMetadata;
use redoubt_quic::MemberName;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The file that marks a directory as a standby and names the archive that the standby follows. PostgreSQL's
/// `standby.signal` is deliberately not used, because people create that file by hand. A directory marked by mistake
/// would lose its data when a promotion replaced its volume.
pub(crate) const PRIMARY_ARCHIVE_FILE: &str = "primary_archive";

/// Where the members of a directory's cluster run.
#[derive(Clone, Debug)]
pub(crate) enum Topology {
    /// The engine and six storage nodes run in one process.
    Embedded,
    /// Each member runs as a separate process, all in this directory.
    Processes,
    /// The directory is one member of a multi-machine cluster.
    MultiMachine(Machine),
    /// The directory is a standby that follows an archive. `ProcessMode` is the mode of the volume that a promotion
    /// will create. `Machine` is set if the standby has joined a multi-machine cluster in which to create that volume.
    Standby(ProcessMode, Option<Machine>),
}

/// A cluster's data directory. A command reads it once and passes it on, so that all its steps see the same members.
pub(crate) struct DataDirectory {
    path: PathBuf,
    topology: Topology,
    /// The cluster description, read on first use. It is read lazily because in a multi-machine cluster it comes from
    /// the metadata store, and some commands must work while that is down.
    cluster: OnceLock<Cluster>,
}

impl DataDirectory {
    /// Reads a data directory. Fails in the same cases as [`Topology::detect`].
    pub(crate) fn read(path: &Path) -> Result<Self> {
        Ok(Self { path: path.into(), topology: Topology::detect(path)?, cluster: OnceLock::new() })
    }

    /// Reads a data directory that may still be unfinished, like [`Topology::for_start`].
    pub(crate) fn for_start(path: &Path, mode: ProcessMode) -> Result<Self> {
        Ok(Self { path: path.into(), topology: Topology::for_start(path, mode)?, cluster: OnceLock::new() })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Returns the mode that determines the directory's file layout.
    pub(crate) fn mode(&self) -> ProcessMode {
        if self.machine().is_some() { ProcessMode::Processes } else { self.topology.mode() }
    }

    /// Returns the directory's membership details from `machine.json`, if it has joined a multi-machine cluster. Unlike
    /// [`Self::as_cluster_member`], this also returns them for a standby.
    pub(crate) fn machine(&self) -> Option<&Machine> {
        self.topology.machine()
    }

    /// Opens the cluster's metadata store.
    pub(crate) fn metadata(&self) -> Result<MirroredMetadata> {
        metadata::open_with_machine(&self.path, self.machine())
    }

    pub(crate) fn is_standby(&self) -> bool {
        matches!(self.topology, Topology::Standby(..))
    }

    /// Returns the directory's description as a member of a multi-machine cluster. A standby is not a member until it
    /// is promoted.
    pub(crate) fn as_cluster_member(&self) -> Option<&Machine> {
        if let Topology::MultiMachine(machine) = &self.topology { Some(machine) } else { None }
    }

    /// Returns the directory that contains a local member's sockets. For the writer, it is the same directory whichever
    /// instance has that role.
    pub(crate) fn member_dir(&self, member: MemberName) -> PathBuf {
        match self.topology {
            Topology::Embedded => self.path.clone(),
            _ => self.path.join(member.to_string()),
        }
    }

    /// Returns the description of the storage nodes and how to reach them. Fails for an embedded cluster, whose nodes
    /// are not separate members.
    pub(crate) fn cluster(&self) -> Result<&Cluster> {
        if let Some(cluster) = self.cluster.get() {
            return Ok(cluster);
        }
        let cluster = self.reread_cluster()?;
        Ok(self.cluster.get_or_init(|| cluster))
    }

    /// Like [`Self::cluster`], but re-reads the description, so that it includes the nodes that have joined since.
    pub(crate) fn reread_cluster(&self) -> Result<Cluster> {
        Cluster::read_with_machine(&self.path, self.machine().cloned())
    }

    /// Returns the instances that have joined a multi-machine cluster, whether or not they are running. In other
    /// topologies instances do not register.
    pub(crate) fn registered_instances(&self) -> Result<Vec<u16>> {
        let Some(machine) = self.as_cluster_member() else { return Ok(Vec::new()) };
        let registry = Registry::read(&machine.open_store()?)?;
        Ok(registry.instance_ids().collect())
    }
}

impl Topology {
    /// Determines a directory's topology. Fails unless it contains a cluster in a format that this binary can read.
    pub(crate) fn detect(dir: &Path) -> Result<Self> {
        let mode = ProcessMode::detect(dir).unwrap_or_default();
        match directory::detect_state(dir, mode)? {
            DirectoryState::HasCluster => Self::for_start(dir, mode),
            DirectoryState::Empty | DirectoryState::Unfinished => Err(Error::NoCluster(dir.into())),
        }
    }

    /// Returns the topology that a start in `mode` would run. The directory need not exist yet.
    pub(crate) fn for_start(dir: &Path, mode: ProcessMode) -> Result<Self> {
        Ok(match (Machine::read(dir)?, mode) {
            (machine, _) if dir.join(PRIMARY_ARCHIVE_FILE).exists() => Self::Standby(mode, machine),
            (Some(machine), _) => Self::MultiMachine(machine),
            (None, ProcessMode::Embedded) => Self::Embedded,
            (None, ProcessMode::Processes) => Self::Processes,
        })
    }

    /// Returns the directory's membership details from `machine.json`, if it has joined a multi-machine cluster.
    pub(crate) fn machine(&self) -> Option<&Machine> {
        match self {
            Self::Embedded | Self::Processes => None,
            Self::MultiMachine(machine) => Some(machine),
            Self::Standby(_, machine) => machine.as_ref(),
        }
    }

    /// Returns the mode that determines the directory's file layout.
    pub(crate) fn mode(&self) -> ProcessMode {
        match self {
            Self::Embedded => ProcessMode::Embedded,
            Self::Processes | Self::MultiMachine(_) => ProcessMode::Processes,
            Self::Standby(mode, _) => *mode,
        }
    }
}
