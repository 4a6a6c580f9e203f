//! Where a cluster was last archived, whichever way its writer was told. The metadata say so to every machine, and a file in
//! the directory to commands that find the metadata closed or lost.

use crate::datadir::directory;
use crate::datadir::joining::Machine;
use crate::datadir::members::Cluster;
use crate::error::{Error, Result};
use redoubt_archive::{Location, claimed_epoch, claimed_home, note_departure};
use redoubt_client::{MetadataError, MetadataStore, Volume};
use redoubt_page::VolumeEpoch;
use redoubt_protocol::ClusterHome;
use serde::{Deserialize, Serialize};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io, thread};

const FILE: &str = "archive_location";
const KEY: &str = "archive-location";
/// A former archive is tried so often, twice as late each time: for about an hour.
const ATTEMPTS: u32 = 12;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Noted {
    /// The volume's folder. A relative path is within the data directory.
    folder: Option<String>,
    /// A writer has run without it since.
    is_left: bool,
    /// Folders that do not say yet that they were left.
    former: Vec<String>,
}

/// The folder of a directory's cluster.
pub(crate) fn last_folder(dir: &Path) -> Option<String> {
    on_several_machines(dir, in_metadata).or_else(|| in_file(dir))
}

/// On several machines: the epoch of the last writer that has archived, wherever that ran.
pub(super) fn last_epoch(dir: &Path) -> Option<VolumeEpoch> {
    on_several_machines(dir, claimed_epoch)
}

fn on_several_machines<T>(dir: &Path, read: fn(&dyn MetadataStore) -> Option<T>) -> Option<T> {
    let shared = || read(&*Cluster::read(dir).ok()?.metadata().ok()?);
    // A read may write the member's copy of the metadata, which root must not do in another user's directory.
    let is_own = dir.metadata().is_ok_and(|found| found.uid() == rustix::process::geteuid().as_raw());
    (is_own && matches!(Machine::read(dir), Ok(Some(_)))).then(shared).flatten()
}

pub(crate) fn in_metadata(metadata: &dyn MetadataStore) -> Option<String> {
    update(metadata, |_| ()).ok()?.folder
}

/// Whether a writer has run without the last folder since.
pub(crate) fn is_left(volume: &Volume) -> Result<bool> {
    Ok(update_of(volume, |_| ())?.is_left)
}

/// Whether a volume's folder is known to be gone for good. One that is missing may be on a disk that is not mounted, or on
/// another machine, unless its archive was an entry of the only data directory: a mount point or a link would still be there.
pub(crate) fn is_deleted(dir: &Path, folder: &Location) -> bool {
    let is_absent = |archive: &Path| {
        archive.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    };
    let archive = folder.parent();
    matches!(Machine::read(dir), Ok(None))
        && archive.parent().absolute() == Location::from(dir.to_owned()).absolute()
        && archive.directory().is_some_and(is_absent)
}

/// The writer archives in this folder.
pub(super) fn note(volume: &Volume, dir: &Path, folder: &str) -> Result<(), MetadataError> {
    write_file(dir, folder);
    let change = |noted: &mut Noted| {
        (noted.folder, noted.is_left) = (Some(folder.into()), false);
        noted.former.retain(|former| former != folder);
    };
    update_of(volume, change).map(drop)
}

pub(crate) fn write_file(dir: &Path, folder: &str) {
    if in_file(dir).as_deref() != Some(folder)
        && let Err(error) = directory::write_durably(&dir.join(FILE), &format!("{folder}\n"))
    {
        tracing::warn!(%error, "the archive's location was not noted in \"{FILE}\"");
    }
}

/// For a writer that starts. Unless it archives where the last one did, it says so there, or that archive would go on
/// telling its standbys that the cluster has stopped.
pub(super) fn leave_former(volume: &Volume, dir: &Path, location: Option<&Location>) -> Result<()> {
    let noted = update_of(volume, |noted| {
        let is_other =
            |folder: &String| Location::parse(folder, dir).is_ok_and(|at| Some(&at.parent()) != location);
        if let Some(folder) = noted.folder.clone().or_else(|| in_file(dir)).filter(is_other)
            && !std::mem::replace(&mut noted.is_left, true)
        {
            noted.former.push(folder);
        }
    })?;
    for folder in noted.former {
        let (volume, place) = (volume.clone(), Location::parse(&folder, dir)?);
        let attempts = if is_deleted(dir, &place) { 0 } else { ATTEMPTS };
        let tell = move || {
            for attempt in 0..attempts {
                let Err(error) = note_departure(&place, volume.volume_epoch()) else { break };
                tracing::warn!(%error, "standbys of the former archive do not know that it is no longer written");
                thread::park_timeout(Duration::from_secs(1 << attempt));
            }
            let _left_to_the_next_writer =
                update_of(&volume, |noted| noted.former.retain(|former| *former != folder));
        };
        thread::Builder::new().name("redoubt-archive".into()).spawn(tell).map_err(Error::Threads)?;
    }
    Ok(())
}

/// What tells the cluster in this directory from its copies. An archive within the directory is copied with it, and then
/// the copy passes for the original.
pub(super) fn home(volume: &Volume, dir: &Path, location: &Location) -> Result<ClusterHome> {
    if let Some(machine) = Machine::read(dir)? {
        return Ok(ClusterHome { id: machine.cluster, ..ClusterHome::default() });
    }
    let (path, inode) = (dir.canonicalize()?, dir.metadata()?);
    let is_within = |archive: &Path| match archive.metadata() {
        Ok(found) => {
            found.dev() == inode.dev() && archive.canonicalize().is_ok_and(|at| at.starts_with(&path))
        }
        // It is still to be made, unless it is a link to a disk that is away.
        Err(_) => !archive.is_symlink(),
    };
    let is_child =
        |archive: &&Path| archive.parent().is_some_and(|at| at.canonicalize().is_ok_and(|at| at == path));
    if location.directory().filter(is_child).is_some_and(is_within)
        && let Some(home) = claimed_home(volume.follow(0, || ()).metadata())
    {
        return Ok(home);
    }
    // No program can set a time of birth. Some file systems have none, and some renumber their inodes.
    let born = inode
        .created()
        .ok()
        .and_then(|time| time.duration_since(UNIX_EPOCH).ok())
        .filter(|born| !born.is_zero());
    Ok(ClusterHome {
        id: born.map_or(inode.ino(), |born| born.as_nanos() as u64),
        path: crc32c::crc32c(path.as_os_str().as_encoded_bytes()).into(),
        device: inode.dev(),
    })
}

pub(super) fn in_file(dir: &Path) -> Option<String> {
    fs::read_to_string(dir.join(FILE)).ok().map(|text| text.trim_end().into())
}

/// The follower ends at once, since appends copy their records while there is one.
fn update_of(volume: &Volume, change: impl Fn(&mut Noted)) -> Result<Noted, MetadataError> {
    update(volume.follow(0, || ()).metadata(), change)
}

fn update(metadata: &dyn MetadataStore, change: impl Fn(&mut Noted)) -> Result<Noted, MetadataError> {
    super::update_json(metadata, KEY, |noted| {
        change(noted);
        Ok(())
    })
}
