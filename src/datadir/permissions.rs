//! Only its owner can enter a data directory. As in PostgreSQL, the mode 0750 lets its group read.

use rustix::fs::Mode;
use rustix::process::umask;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::{fs, io};

/// Makes a data directory unless it is there, and protects it.
pub(crate) fn create(dir: &Path) -> io::Result<()> {
    umask(Mode::from_raw_mode(0o077));
    fs::create_dir_all(dir)?;
    protect(dir);
    Ok(())
}

/// Closes a data directory to other users, and all that this process and its children make from now on. Earlier releases left
/// it open, so that is mended and not refused.
pub(crate) fn protect(dir: &Path) {
    let mode = fs::metadata(dir).map_or(0o700, |found| found.permissions().mode() & 0o777);
    umask(Mode::from_raw_mode(if mode == 0o750 { 0o027 } else { 0o077 }));
    if mode & 0o027 != 0
        && let Err(error) = fs::set_permissions(dir, PermissionsExt::from_mode(0o700))
    {
        tracing::warn!(%error, "directory \"{}\" has the mode {mode:04o}, and could not be given 0700", dir.display());
    }
}
