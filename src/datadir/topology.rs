//! What a directory is a part of. Commands ask here, and do not look for the files that say so.

use crate::datadir::directory::{self, Found, Mode};
use crate::datadir::joining::Machine;
use crate::error::{Error, Result};
use std::path::Path;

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
