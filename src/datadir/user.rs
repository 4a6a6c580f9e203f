//! When root runs a command on another user's directory, the command switches to that user. The server could not use
//! files that were created as root.

use crate::error::{Context, Result};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

/// If run by root, switches to the user that owns `dir`. Must be called while the process has only one thread; later
/// threads inherit the user.
pub(crate) fn switch_to_dir_owner(dir: &Path) -> Result<()> {
    let Some(found) = dir.metadata().ok().filter(|found| geteuid().is_root() && found.uid() != 0) else {
        return Ok(());
    };
    // If root itself runs the server in a user's directory, the files belong to root.
    if dir.join(super::directory::VERSION_FILE).metadata().is_ok_and(|version| version.uid() == 0) {
        return Ok(());
    }
    // Load the master keys first, because only root may be able to read them.
    let _reported_when_needed = redoubt_crypto::is_encryption_enabled().then(redoubt_crypto::MasterKeys::get);
    let (user, groups) = (Uid::from_raw(found.uid()), groups_of(found.uid()));
    let group = groups.first().copied().unwrap_or(Gid::from_raw(found.gid()));
    set_thread_groups(&groups)
        .and_then(|()| set_thread_res_gid(group, group, group))
        .and_then(|()| set_thread_res_uid(user, user, user))
        .map_err(std::io::Error::from)
        .context(format!("could not become the owner of \"{}\"", dir.display()))
}

/// Returns a user's groups, with the primary group first. Empty for a user that the system does not list.
fn groups_of(user: u32) -> Vec<Gid> {
    let listed = Command::new("id").args(["-G", &user.to_string()]).output().map(|output| output.stdout);
    let listed = String::from_utf8(listed.unwrap_or_default()).unwrap_or_default();
    listed.split_whitespace().filter_map(|group| group.parse().ok()).map(Gid::from_raw).collect()
}
