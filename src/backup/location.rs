//! Tracks where a cluster was last archived, however its writer was configured. The location is recorded in the
//! metadata store, for all machines, and in a file in the data directory, for commands that find the store unavailable
//! or lost.

use crate::datadir::directory;
use crate::datadir::joining::Machine;
use crate::datadir::members::Cluster;
use crate::error::{Error, Result};
use redoubt_archive::{Location, last_archiving_cluster, last_archiving_epoch, record_archive_abandoned};
use redoubt_client::{MetadataError, MetadataStore, Volume};
use redoubt_page::VolumeEpoch;
use redoubt_protocol::ClusterLocation;
use serde::{Deserialize, Serialize};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io, thread};

const LOCATION_FILE: &str = "archive_location";
const LOCATION_KEY: &str = "archive-location";
/// How many times to try to mark the cluster's former archive as abandoned. The delay doubles after each attempt, for
/// about an hour in total.
const MAX_ABANDON_ATTEMPTS: u32 = 12;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct ArchiveLocationRecord {
    /// The volume's archive folder. A relative path is relative to the data directory.
    folder: Option<String>,
    /// Whether `folder` is abandoned: a later writer has run without archiving to it.
    is_left: bool,
    /// Former archive folders that have not yet been marked as abandoned.
    former: Vec<String>,
}

/// Returns the folder in which the directory's cluster was last archived.
pub(crate) fn last_archive_folder(dir: &Path) -> Option<String> {
    read_cluster_metadata_if_shared(dir, folder_from_metadata).or_else(|| read_archive_location_file(dir))
}

/// For a multi-machine cluster, returns the epoch of the last writer that archived, on whichever machine it ran.
pub(super) fn last_archiver_epoch(dir: &Path) -> Option<VolumeEpoch> {
    read_cluster_metadata_if_shared(dir, last_archiving_epoch)
}

fn read_cluster_metadata_if_shared<T>(dir: &Path, read: fn(&dyn MetadataStore) -> Option<T>) -> Option<T> {
    let shared = || read(&*Cluster::read(dir).ok()?.metadata().ok()?);
    // A read may update the member's copy of the metadata, which root must not do in another user's directory.
    let is_own = dir.metadata().is_ok_and(|found| found.uid() == rustix::process::geteuid().as_raw());
    (is_own && matches!(Machine::read(dir), Ok(Some(_)))).then(shared).flatten()
}

pub(crate) fn folder_from_metadata(metadata: &dyn MetadataStore) -> Option<String> {
    update_location_record(metadata, |_| ()).ok()?.folder
}

/// Returns whether the cluster's last archive folder is abandoned: a later writer has run without archiving to it.
pub(crate) fn is_archive_abandoned(volume: &Volume) -> Result<bool> {
    Ok(update_volume_archive_location(volume, |_| ())?.is_left)
}

/// Returns whether a volume's archive folder is known to be permanently deleted.
///
/// A missing folder might only be on an unmounted disk or on another machine. So it counts as deleted only if the
/// cluster has a single data directory and the archive was directly inside that directory. If such an archive were only
/// unmounted, its mount point or symlink would still be visible.
pub(crate) fn is_archive_deleted(dir: &Path, folder: &Location) -> bool {
    let is_absent = |archive: &Path| {
        archive.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    };
    let archive = folder.parent();
    matches!(Machine::read(dir), Ok(None))
        && archive.parent().to_absolute() == Location::from(dir.to_owned()).to_absolute()
        && archive.directory().is_some_and(is_absent)
}

/// Records that the writer archives to `folder`.
pub(super) fn record_archive_folder(volume: &Volume, dir: &Path, folder: &str) -> Result<(), MetadataError> {
    write_location_file(dir, folder);
    let change = |noted: &mut ArchiveLocationRecord| {
        (noted.folder, noted.is_left) = (Some(folder.into()), false);
        noted.former.retain(|former| former != folder);
    };
    update_volume_archive_location(volume, change).map(drop)
}

pub(crate) fn write_location_file(dir: &Path, folder: &str) {
    if read_archive_location_file(dir).as_deref() != Some(folder)
        && let Err(error) = directory::write_durably(&dir.join(LOCATION_FILE), &format!("{folder}\n"))
    {
        tracing::warn!(%error, "could not record the archive's location in \"{LOCATION_FILE}\"");
    }
}

/// Marks the previous writer's archive as abandoned if the starting writer does not archive to it. Without the mark,
/// the standbys that follow the old archive would keep assuming that the cluster is stopped.
pub(super) fn abandon_former_archive(volume: &Volume, dir: &Path, location: Option<&Location>) -> Result<()> {
    let noted = update_volume_archive_location(volume, |noted| {
        let is_other =
            |folder: &String| Location::parse(folder, dir).is_ok_and(|at| Some(&at.parent()) != location);
        if let Some(folder) =
            noted.folder.clone().or_else(|| read_archive_location_file(dir)).filter(is_other)
            && !std::mem::replace(&mut noted.is_left, true)
        {
            noted.former.push(folder);
        }
    })?;
    for folder in noted.former {
        let (volume, place) = (volume.clone(), Location::parse(&folder, dir)?);
        let attempts = if is_archive_deleted(dir, &place) { 0 } else { MAX_ABANDON_ATTEMPTS };
        let tell = move || {
            for attempt in 0..attempts {
                let Err(error) = record_archive_abandoned(&place, volume.volume_epoch()) else { break };
                tracing::warn!(%error, "could not mark the former archive as no longer in use; its standbys will not notice the change");
                thread::park_timeout(Duration::from_secs(1 << attempt));
            }
            let _left_to_the_next_writer = update_volume_archive_location(&volume, |noted| {
                noted.former.retain(|former| *former != folder)
            });
        };
        thread::Builder::new().name("redoubt-archive".into()).spawn(tell).map_err(Error::ThreadSpawn)?;
    }
    Ok(())
}

/// Returns the identity that distinguishes the cluster in this directory from copies of the directory. If the archive
/// is inside the directory, a copy gets its own copy of the archive, and so keeps the original's identity.
pub(super) fn cluster_identity(volume: &Volume, dir: &Path, location: &Location) -> Result<ClusterLocation> {
    if let Some(machine) = Machine::read(dir)? {
        return Ok(ClusterLocation { id: machine.cluster, ..ClusterLocation::default() });
    }
    let (path, inode) = (dir.canonicalize()?, dir.metadata()?);
    let is_within = |archive: &Path| match archive.metadata() {
        Ok(found) => {
            found.dev() == inode.dev() && archive.canonicalize().is_ok_and(|at| at.starts_with(&path))
        }
        // The archive has yet to be created, unless it is a symlink to an unavailable disk.
        Err(_) => !archive.is_symlink(),
    };
    let is_child =
        |archive: &&Path| archive.parent().is_some_and(|at| at.canonicalize().is_ok_and(|at| at == path));
    if location.directory().filter(is_child).is_some_and(is_within)
        && let Some(home) = last_archiving_cluster(volume.follow_log(0, || ()).metadata())
    {
        return Ok(home);
    }
    Ok(directory_identity(dir)?)
}

/// Returns what distinguishes a directory from its copies.
pub(crate) fn directory_identity(dir: &Path) -> io::Result<ClusterLocation> {
    let (path, inode) = (dir.canonicalize()?, dir.metadata()?);
    // No program can set a file's creation time. Some file systems lack it, and some renumber their inodes.
    let born = inode
        .created()
        .ok()
        .and_then(|time| time.duration_since(UNIX_EPOCH).ok())
        .filter(|born| !born.is_zero());
    Ok(ClusterLocation {
        id: born.map_or(inode.ino(), |born| born.as_nanos() as u64),
        path_hash: crc32c::crc32c(path.as_os_str().as_encoded_bytes()).into(),
        device_id: inode.dev(),
    })
}

pub(super) fn read_archive_location_file(dir: &Path) -> Option<String> {
    fs::read_to_string(dir.join(LOCATION_FILE)).ok().map(|text| text.trim_end().into())
}

/// Updates the archive location that is recorded in the volume's metadata store. It reaches the store through a log
/// follower and drops that at once, because the volume copies every appended record while a follower exists.
fn update_volume_archive_location(
    volume: &Volume,
    change: impl Fn(&mut ArchiveLocationRecord),
) -> Result<ArchiveLocationRecord, MetadataError> {
    update_location_record(volume.follow_log(0, || ()).metadata(), change)
}

fn update_location_record(
    metadata: &dyn MetadataStore,
    change: impl Fn(&mut ArchiveLocationRecord),
) -> Result<ArchiveLocationRecord, MetadataError> {
    super::update_json(metadata, LOCATION_KEY, |noted| {
        change(noted);
        Ok(())
    })
}
