//! What a directory is a part of. Commands ask here, and do not look for the files that say so.

use crate::datadir::directory::{self, Found, Mode};
use crate::datadir::joining::Machine;
use crate::datadir::members::Cluster;
use crate::datadir::metadata;
use crate::datadir::registry::Registry;
use crate::error::{Error, Result};
use redoubt_client::MirroredMetadata;
use redoubt_quic::MemberName;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Makes a directory a standby's, and says which archive it follows. It is not PostgreSQL's `standby.signal`, which
/// people make by hand: a promotion replaces whatever volume it finds.
pub(crate) const PRIMARY_FILE: &str = "primary_archive";

/// Where the members of a directory's cluster run.
#[derive(Clone, Debug)]
pub(crate) enum Topology {
    /// The engine and six storage nodes in one process.
    Embedded,
    /// A process for each member, all in this directory.
    Processes,
    /// The directory is one member of a cluster on several machines.
    Machine(Machine),
    /// It follows an archive, and gets a volume of this mode when it is promoted. It may have joined a cluster for that.
    Standby(Mode, Option<Machine>),
}

/// A cluster's directory. A command reads it once and passes it on, so that all its steps see the same members.
pub(crate) struct DataDirectory {
    path: PathBuf,
    topology: Topology,
    /// Read at the first use: on several machines it takes the metadata store, and some commands must work without that.
    cluster: OnceLock<Cluster>,
}

impl DataDirectory {
    /// Fails as [`Topology::of`] does.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        Ok(Self { path: path.into(), topology: Topology::of(path)?, cluster: OnceLock::new() })
    }

    /// As [`Topology::to_start`]: the directory may be unfinished.
    pub(crate) fn to_start(path: &Path, mode: Mode) -> Result<Self> {
        Ok(Self { path: path.into(), topology: Topology::to_start(path, mode)?, cluster: OnceLock::new() })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn topology(&self) -> &Topology {
        &self.topology
    }

    /// How its files are laid out.
    pub(crate) fn mode(&self) -> Mode {
        if self.machine().is_some() { Mode::Processes } else { self.topology.mode() }
    }

    /// As [`Topology::machine`], so also for a standby.
    pub(crate) fn machine(&self) -> Option<&Machine> {
        self.topology.machine()
    }

    /// The cluster's metadata store.
    pub(crate) fn metadata(&self) -> Result<MirroredMetadata> {
        metadata::of(&self.path, self.machine())
    }

    pub(crate) fn is_standby(&self) -> bool {
        matches!(self.topology, Topology::Standby(..))
    }

    /// Which member of a cluster on several machines it is. A standby is none until it is promoted.
    pub(crate) fn member(&self) -> Option<&Machine> {
        if let Topology::Machine(machine) = &self.topology { Some(machine) } else { None }
    }

    /// Where a member that runs here has its sockets. The writer's place is the same whichever instance has that role.
    pub(crate) fn home(&self, member: MemberName) -> PathBuf {
        match self.topology {
            Topology::Embedded => self.path.clone(),
            _ => self.path.join(member.to_string()),
        }
    }

    /// The storage nodes, and how to reach them. Fails for an embedded cluster, whose nodes are no members.
    pub(crate) fn cluster(&self) -> Result<&Cluster> {
        if let Some(cluster) = self.cluster.get() {
            return Ok(cluster);
        }
        let cluster = self.current_cluster()?;
        Ok(self.cluster.get_or_init(|| cluster))
    }

    /// The same, with the nodes that have joined since.
    pub(crate) fn current_cluster(&self) -> Result<Cluster> {
        Cluster::of(&self.path, self.machine().cloned())
    }

    /// On several machines, the instances that have joined, whether they run or not. Elsewhere instances do not register.
    pub(crate) fn registered_instances(&self) -> Result<Vec<u16>> {
        let Some(machine) = self.member() else { return Ok(Vec::new()) };
        let registry = Registry::read(&machine.store()?)?;
        Ok(registry.instances().collect())
    }
}

impl Topology {
    /// Fails unless the directory holds a cluster of a format that this program reads.
    pub(crate) fn of(dir: &Path) -> Result<Self> {
        let mode = Mode::of(dir).unwrap_or_default();
        match directory::examine(dir, mode)? {
            Found::Cluster => Self::to_start(dir, mode),
            Found::Empty | Found::Unfinished => Err(Error::NoCluster(dir.into())),
        }
    }

    /// What a start in `mode` runs. The directory may still have to be made.
    pub(crate) fn to_start(dir: &Path, mode: Mode) -> Result<Self> {
        Ok(match (Machine::read(dir)?, mode) {
            (machine, _) if dir.join(PRIMARY_FILE).exists() => Self::Standby(mode, machine),
            (Some(machine), _) => Self::Machine(machine),
            (None, Mode::Embedded) => Self::Embedded,
            (None, Mode::Processes) => Self::Processes,
        })
    }

    /// Which member the directory is, if it has joined a cluster on several machines.
    pub(crate) fn machine(&self) -> Option<&Machine> {
        match self {
            Self::Embedded | Self::Processes => None,
            Self::Machine(machine) => Some(machine),
            Self::Standby(_, machine) => machine.as_ref(),
        }
    }

    /// How the directory's files are laid out.
    pub(crate) fn mode(&self) -> Mode {
        match self {
            Self::Embedded => Mode::Embedded,
            Self::Processes | Self::Machine(_) => Mode::Processes,
            Self::Standby(mode, _) => *mode,
        }
    }
}
