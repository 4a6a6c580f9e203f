//! Makes btrfs overwrite logs and page files in place. It would otherwise need new space for every write, so a disk
//! that something else has filled would fail writes to files that are fully allocated.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{IFlags, fstatfs, ioctl_getflags, ioctl_setflags};

use super::create_atomically;
use crate::reserve::{FileKind, can_grow};

const BTRFS_SUPER_MAGIC: u32 = 0x9123_683E;
const COPY_STEP_BYTES: u64 = 1 << 20;

/// Turns off copy-on-write for an empty file, if its file system has it. Compression must be turned off first.
pub(super) fn overwrite_in_place(file: &File) -> io::Result<()> {
    let Some(flags) = copy_on_write_flags(file) else { return Ok(()) };
    let plain = flags & IFlags::NOATIME.union(IFlags::NODUMP).union(IFlags::SYNC);
    ioctl_setflags(file, plain)?;
    Ok(ioctl_setflags(file, plain | IFlags::NOCOW)?)
}

/// Replaces a copy-on-write log file, from an earlier release or from a copied directory, with a copy that is
/// overwritten in place. The file stays as it is if it cannot be read, or the disk has no room.
pub(super) fn convert_log(path: &Path) -> io::Result<()> {
    let old = File::open(path)?;
    let len_bytes = old.metadata()?.len();
    if copy_on_write_flags(&old).is_none() || !can_grow(&old, FileKind::Log, len_bytes) {
        return Ok(());
    }
    let mut is_copied = false;
    let replaced = create_atomically(path, |new, _| {
        overwrite_in_place(new)?;
        let mut buffer = Vec::new();
        for offset in (0..len_bytes).step_by(COPY_STEP_BYTES as usize) {
            buffer.resize(COPY_STEP_BYTES.min(len_bytes - offset) as usize, 0);
            old.read_exact_at(&mut buffer, offset)?;
            new.write_all_at(&buffer, offset)?;
        }
        new.sync_all()?;
        is_copied = true;
        Ok(())
    });
    // Once the copy may have the file's name, writes to it are durable only if the directory was flushed.
    if is_copied { replaced } else { Ok(()) }
}

/// Returns the attributes of a file on btrfs that is copied on write, and `None` for any other file.
fn copy_on_write_flags(file: &File) -> Option<IFlags> {
    fstatfs(file).ok().filter(|system| system.f_type as u32 == BTRFS_SUPER_MAGIC)?;
    ioctl_getflags(file).ok().filter(|flags| !flags.contains(IFlags::NOCOW))
}
