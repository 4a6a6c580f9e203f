//! Opens the volume of a stopped cluster, without an engine. For a single-machine cluster, the storage nodes run in
//! this process.

use crate::backup::{archiving, cloning, location};
use crate::datadir::directory::{self, DirectoryState, ProcessMode};
use crate::datadir::members::Cluster;
use crate::datadir::topology::DataDirectory;
use crate::datadir::{copies, disk_space, encryption, settings};
use crate::error::Result;
use crate::instance::node;
use crate::instance::storage::{NewVolume, NodeConnections};
use crate::progress;
use redoubt_archive::{Location, StopReason};
use redoubt_client::Volume;
use redoubt_embedded::{EmbeddedCluster, EmbeddedOptions, FailureAction};
use redoubt_io::DirectoryLock;
use redoubt_page::Lsn;
use redoubt_session::settings::Settings;
use std::path::Path;

/// Opens or creates the volume, passes it to `work`, and then stops the storage nodes.
pub(crate) fn with_volume<T>(
    data: &DataDirectory,
    new: Option<NewVolume>,
    settings: &Settings,
    work: impl FnOnce(&Volume) -> Result<T>,
) -> Result<T> {
    let work = |volume: &Volume| {
        progress::mark_step(if new.is_some() { "volume-made" } else { "volume-opened" });
        work(volume)
    };
    let (segment_pages, base_lsn) =
        (new.map(|new| new.segment_pages), new.map_or(Lsn::ZERO, |new| new.base_lsn));
    let dir = data.path();
    if data.mode() == ProcessMode::Embedded {
        let options =
            settings::embedded_options(segment_pages, settings, &settings::choose_io_method(settings)?)?;
        let mut options = EmbeddedOptions {
            base_lsn,
            copies: copies::configured_copies(dir, None)?,
            on_failure: FailureAction::FailVolume,
            ..options
        };
        options.shard_options.cipher = encryption::cipher_of(dir)?;
        let open = if new.is_some() { EmbeddedCluster::create } else { EmbeddedCluster::open };
        let (volume, cluster) = open(&directory::volume_dir(dir), options)?;
        let done = work(&volume)?;
        cluster.shutdown()?;
        return Ok(done);
    }
    let has_joined = data.machine().is_some();
    let _locks = if has_joined {
        None
    } else {
        Some((DirectoryLock::acquire(dir)?, directory::lock_member_directories(dir)?))
    };
    let (cluster, found) = match new {
        Some(_) if !has_joined => (Cluster::create(dir)?, DirectoryState::Unfinished),
        _ => (data.reread_cluster()?, DirectoryState::HasCluster),
    };
    let nodes = cluster
        .nodes
        .iter()
        .filter(|_| !has_joined)
        .map(|entry| node::start(&cluster, entry, None, settings));
    let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    let storage = NodeConnections::connect(&cluster)?.open(&found, segment_pages, base_lsn, settings)?;
    let done = work(&storage.volume)?;
    (storage.stop_callback)()?;
    nodes.into_iter().try_for_each(|node| node.shards.stop())?;
    Ok(done)
}

/// Fails unless there is disk space to write pages that compress to `packed_bytes`, and to archive them if
/// `is_archived`.
pub(crate) fn check_disk_space(data: &DataDirectory, packed_bytes: u64, is_archived: bool) -> Result<()> {
    let dir = data.path();
    let folder = location::last_archive_folder(dir).filter(|_| is_archived);
    let archive = folder.map(|folder| Location::parse(&folder, dir)).transpose()?;
    let mut needs = vec![(dir, disk_space::disk_bytes_for_page_writes(data, packed_bytes)?)];
    // The archive stores the pages twice: in its log and in its head.
    needs.extend(archive.as_ref().and_then(Location::directory).map(|folder| (folder, 2 * packed_bytes)));
    disk_space::check_free_space(&needs)
}

/// Records a clean shutdown in the archive. Needed for a cluster that was stopped while paused, when it had no writer
/// to notify its standbys.
pub(crate) fn archive_clean_stop(dir: &Path, settings: &Settings) -> Result<()> {
    with_volume(&DataDirectory::for_start(dir, ProcessMode::Processes)?, None, settings, |volume| {
        volume.attach_base_image(&cloning::base_image_opener(dir))?;
        let is_done = archiving::resume_for_stopped_cluster(volume, dir)?.stop(StopReason::ClusterShutdown);
        if is_done { Ok(()) } else { Err("its store did not answer in time".into()) }
    })
}
