//! Commands that root runs on another user's directory run as that user. What they made as root, the server could not use.

use crate::error::{Context, Result};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

/// To be called while the process has one thread. Later threads inherit its user.
pub(crate) fn become_owner_of(dir: &Path) -> Result<()> {
    let Some(found) = dir.metadata().ok().filter(|found| geteuid().is_root() && found.uid() != 0) else {
        return Ok(());
    };
    // A server that root itself runs in a user's directory has root's files.
    if dir.join(super::directory::VERSION_FILE).metadata().is_ok_and(|version| version.uid() == 0) {
        return Ok(());
    }
    // The keys may be for root's eyes only.
    let _reported_when_needed = redoubt_crypto::is_on().then(redoubt_crypto::MasterKeys::get);
    let (user, groups) = (Uid::from_raw(found.uid()), groups_of(found.uid()));
    let group = groups.first().copied().unwrap_or(Gid::from_raw(found.gid()));
    set_thread_groups(&groups)
        .and_then(|()| set_thread_res_gid(group, group, group))
        .and_then(|()| set_thread_res_uid(user, user, user))
        .map_err(std::io::Error::from)
        .context(format!("could not become the owner of \"{}\"", dir.display()))
}

/// The primary group first; none for a user that the system does not list.
fn groups_of(user: u32) -> Vec<Gid> {
    let listed = Command::new("id").args(["-G", &user.to_string()]).output().map(|output| output.stdout);
    let listed = String::from_utf8(listed.unwrap_or_default()).unwrap_or_default();
    listed.split_whitespace().filter_map(|group| group.parse().ok()).map(Gid::from_raw).collect()
}
