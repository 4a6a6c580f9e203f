//! `redoubt ctl inspect`: prints a storage node's on-disk data in readable form. The cluster must not be running.

use crate::datadir::directory::{self, ProcessMode};
use crate::datadir::encryption;
use crate::datadir::members::MemberLock;
use crate::datadir::topology::DataDirectory;
use crate::error::{Context, Result};
use redoubt_io::portable::PortableStorage;
use redoubt_io::{DirectoryLock, LockError, block_on};
use redoubt_node::Inspector;
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::NodeId;
use redoubt_quic::MemberName;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The page or log range to print.
#[derive(Clone, Copy)]
pub(crate) enum InspectTarget {
    Page { page: PageId, at: Option<Lsn> },
    Log { from: Lsn, to: Lsn },
}

/// The lock that keeps other processes out while the node's files are read.
enum NodeFilesLock {
    Directory { _lock: DirectoryLock },
    Member { _lock: MemberLock },
}

/// Returns a readable description of the requested page or log range of node `id`.
pub(crate) fn run(directory: &Path, id: u16, subject: InspectTarget) -> Result<String> {
    let (_held, files) = lock_node_files(&DataDirectory::read(directory)?, id)?;
    let cipher = encryption::cipher_of(directory)?;
    let storage = PortableStorage::open_read_only(&files).context(format!("\"{}\"", files.display()))?;
    let node = NodeId::new(id);
    let storages = redoubt_embedded::shard_storages(&storage, 1);
    let read = async {
        let mut shards = Vec::new();
        for storage in storages? {
            shards.push(Inspector::open(Rc::new(storage), cipher).await?);
        }
        let mut text = String::new();
        let count = shards.len();
        for (number, shard) in shards.iter_mut().enumerate() {
            match subject {
                // If no shard has the page, the last one is queried anyway, so that it reports why.
                InspectTarget::Page { page, .. }
                    if number + 1 < count && !shard.has_segment_for_page(node, page).await? => {}
                InspectTarget::Page { page, at } => return shard.describe_stored_page(node, page, at).await,
                InspectTarget::Log { from, to } => {
                    text.extend((count > 1).then(|| format!("shard {number}\n")));
                    text += &shard.describe_log(node, from, to).await?;
                }
            }
        }
        Ok(text)
    };
    block_on(read).context(format!("node {id}"))
}

/// Locks a node's files for reading, because a running server would change them during the read. Returns the lock and
/// their path.
fn lock_node_files(directory: &DataDirectory, node: u16) -> Result<(NodeFilesLock, PathBuf)> {
    match directory.topology().mode() {
        ProcessMode::Embedded => {
            let files = directory::volume_dir(directory.path());
            let lock = DirectoryLock::acquire(&files).map_err(|error| match error {
                LockError::Held { .. } => {
                    format!("a server is running in \"{}\"; stop it first", directory.path().display())
                }
                other => other.to_string(),
            })?;
            Ok((NodeFilesLock::Directory { _lock: lock }, files))
        }
        ProcessMode::Processes => {
            let member = MemberName::Node(directory.cluster()?.node(node)?.node_id());
            let home = directory.member_dir(member);
            let lock = MemberLock::acquire_exclusive(&home, member)
                .map_err(|error| format!("{error}; stop it first"))?;
            Ok((NodeFilesLock::Member { _lock: lock }, home.join("data")))
        }
    }
}
