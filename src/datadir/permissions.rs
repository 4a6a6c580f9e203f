//! Restricts a data directory to its owner. As in PostgreSQL, mode 0750 also lets its group read.

use rustix::fs::Mode;
use rustix::process::umask;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::{fs, io};

/// Creates a data directory if it is missing, and restricts its permissions.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    umask(Mode::from_raw_mode(0o077));
    fs::create_dir_all(dir)?;
    restrict_permissions(dir);
    Ok(())
}

/// Denies other users access to a data directory, and sets the umask for all files that this process and its children
/// create. Earlier releases left the directory accessible to others, so loose permissions are corrected rather than
/// rejected.
pub(crate) fn restrict_permissions(dir: &Path) {
    let mode = fs::metadata(dir).map_or(0o700, |found| found.permissions().mode() & 0o777);
    umask(Mode::from_raw_mode(if mode == 0o750 { 0o027 } else { 0o077 }));
    if mode & 0o027 != 0
        && let Err(error) = fs::set_permissions(dir, PermissionsExt::from_mode(0o700))
    {
        tracing::warn!(%error, "directory \"{}\" has the mode {mode:04o}, and could not be given 0700", dir.display());
    }
}
