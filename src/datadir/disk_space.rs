//! Checks for enough free disk space before an operation begins. The amounts are estimates, and other processes may use
//! the space in the meantime, so the operation must still handle a full disk.

use crate::datadir::copies;
use crate::datadir::directory::ProcessMode;
use crate::datadir::topology::DataDirectory;
use crate::error::Result;
use redoubt_node::ShardOptions;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The number of files that a storage node's log cycles through when its disk is nearly full.
const MIN_LOG_FILES: u64 = 3;
/// The environment variable that, if set to `off`, turns a lack of disk space from an error into a log message. This is
/// for file systems that compress data or grow on demand.
const SPACE_CHECK_ENV_VAR: &str = "REDOUBT_ROOM_CHECK";

/// Fails unless each directory's disk has the given number of bytes free beyond its reserve. Amounts on the same disk
/// are added up.
pub(crate) fn check_free_space(needs: &[(&Path, u64)]) -> Result<()> {
    for (dir, _) in needs.iter().filter(|(_, bytes)| *bytes > 0) {
        let on_its_disk = needs.iter().filter(|(other, _)| is_same_disk(dir, other));
        let needed_bytes: u64 = on_its_disk.map(|(_, bytes)| bytes).sum();
        // If the file system does not report its free space, proceed.
        let Ok(missing_bytes @ 1..) = redoubt_archive::free_space_shortfall_bytes(dir, needed_bytes) else {
            continue;
        };
        let (dir, missing_mb) = (dir.display(), missing_bytes.div_ceil(1 << 20));
        let lack = format!("not enough space on the disk of \"{dir}\": free at least {missing_mb} MB more");
        if std::env::var_os(SPACE_CHECK_ENV_VAR).is_none_or(|value| value != "off") {
            return Err(format!("{lack}, or set {SPACE_CHECK_ENV_VAR}=off to try anyway").into());
        }
        tracing::warn!("{lack}");
    }
    Ok(())
}

fn is_same_disk(one: &Path, other: &Path) -> bool {
    one.metadata().is_ok_and(|one| other.metadata().is_ok_and(|other| one.dev() == other.dev()))
}

/// Whether a file in one directory can have a hard link in the other. That takes the same mount, and two volumes of a
/// container are two mounts even on one disk.
pub(crate) fn can_link_between(one: &Path, other: &Path) -> bool {
    let mount_id =
        |path| statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).ok().map(|file| file.stx_mnt_id);
    is_same_disk(one, other) && mount_id(one) == mount_id(other)
}

/// Estimates the disk space that the storage nodes in a directory need for a new volume whose pages compress to
/// `packed_bytes`.
pub(crate) fn new_volume_bytes(dir: &DataDirectory, packed_bytes: u64) -> Result<u64> {
    local_node_disk_bytes(dir, packed_bytes, u64::MAX)
}

/// Estimates the disk space that the storage nodes need in order to write pages to their existing volume.
/// `packed_bytes` is the pages' compressed size.
pub(crate) fn disk_bytes_for_page_writes(dir: &DataDirectory, packed_bytes: u64) -> Result<u64> {
    local_node_disk_bytes(dir, packed_bytes, packed_bytes)
}

/// Fails unless the running cluster in a directory has room for new pages that compress to `packed_bytes`.
pub(crate) fn check_space_for_page_writes(path: &Path, packed_bytes: u64) -> Result<()> {
    check_free_space(&[(path, disk_bytes_for_page_writes(&DataDirectory::read(path)?, packed_bytes)?)])
}

/// Fails unless there is enough free disk space for a new volume whose pages compress to `packed_bytes`.
pub(crate) fn check_space_for_new_volume(dir: &DataDirectory, packed_bytes: u64) -> Result<()> {
    check_free_space(&[(dir.path(), new_volume_bytes(dir, packed_bytes)?)])
}

/// Estimates the space that the local storage nodes need. It is zero in a multi-machine cluster, whose nodes are
/// elsewhere.
fn local_node_disk_bytes(dir: &DataDirectory, packed_bytes: u64, logged_bytes: u64) -> Result<u64> {
    if dir.machine().is_some() {
        return Ok(0);
    }
    let copies = copies::configured_copies(dir.path(), None)?;
    let logs = if dir.mode() == ProcessMode::Processes { copies.count() as u64 } else { 1 };
    let most_bytes = logs * MIN_LOG_FILES * ShardOptions::default().chunk_bytes as u64;
    Ok(packed_bytes * copies.zone_count() as u64
        + logged_bytes.saturating_mul(copies.count() as u64).min(most_bytes))
}
