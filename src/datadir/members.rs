//! A multi-process cluster in one directory: its members, the files of each, and how they find one another.
//!
//! ```text
//! DIR/cluster.json      the storage nodes and their zones
//! DIR/tls/              the cluster's CA, and a certificate and a key per member
//! DIR/meta/             the metadata store: the volume, its groups' members, node addresses
//! DIR/meta-copy/        a copy of the metadata records that cannot be recovered from the nodes
//! DIR/node-N/           a node: pid, control (a socket), data/ (its log and page images)
//! DIR/writer/           the writer: pid, control
//! DIR/instance-N/       with readers, an instance: pid, its temporary files, prewarm
//! DIR/router            with readers: the socket at which instances join
//! ```

use crate::datadir::admission;
use crate::datadir::copies;
use crate::datadir::directory;
use crate::datadir::endpoints::NodeAddressRegistry;
use crate::datadir::joining::Machine;
use crate::datadir::metadata::{self, LOCAL_COPY_FOLDER, STORE_FOLDER};
use crate::datadir::registry::Registry;
use crate::error::{Context, Error, Result};
use redoubt_client::MetadataStore;
use redoubt_io::{DirectoryLock, LockError};
use redoubt_protocol::{CopyCount, NodeId, Zone};
use redoubt_quic::{Identity, MemberName, tls};
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const CLUSTER_FILE: &str = "cluster.json";

/// A storage node's entry in the cluster description.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEntry {
    /// The node's ID, starting at 1.
    pub id: u16,
    /// The node's availability zone, as a letter.
    pub zone: char,
}

impl NodeEntry {
    /// Returns the node's ID as used in the storage protocol.
    pub fn node_id(&self) -> NodeId {
        NodeId::new(self.id)
    }

    /// Returns the node's zone as used in the storage protocol.
    pub fn protocol_zone(&self) -> Zone {
        Zone::new((self.zone as u8).saturating_sub(b'a'))
    }
}

/// Returns the entries of a new cluster's storage nodes, one for each copy.
fn node_entries_for_copies(copies: CopyCount) -> Vec<NodeEntry> {
    (0..copies.count())
        .map(|at| NodeEntry {
            id: at as u16 + 1,
            zone: char::from(b'a' + (at / copies.copies_per_zone()) as u8),
        })
        .collect()
}

/// The description of a multi-process cluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub(crate) directory: PathBuf,
    /// The cluster's storage nodes.
    pub nodes: Vec<NodeEntry>,
    /// This directory's membership details in a multi-machine cluster. `None` if all members run in this directory.
    pub(crate) machine: Option<Machine>,
}

impl Cluster {
    /// Creates the cluster description, the certificates and the metadata store in a directory that is being
    /// initialised. Removes the remains of an earlier attempt.
    pub fn create(directory: &Path) -> Result<Self> {
        let cluster = Self {
            directory: directory.to_path_buf(),
            nodes: node_entries_for_copies(copies::configured_copies(directory, None)?),
            machine: None,
        };
        Self::remove_members(directory)?;
        let mut members = vec![MemberName::Writer];
        members.extend(cluster.nodes.iter().map(|node| MemberName::Node(node.node_id())));
        tls::issue_certificates(&cluster.tls_dir(), &members)?;
        let text = serde_json::to_string_pretty(&cluster.nodes).expect("a list of nodes is JSON");
        directory::write_durably(&directory.join(CLUSTER_FILE), &(text + "\n"))
            .context(format!("could not write \"{}\"", directory.join(CLUSTER_FILE).display()))?;
        Ok(cluster)
    }

    /// Removes the files that [`Cluster::create`] and the members have put into a directory.
    pub(crate) fn remove_members(directory: &Path) -> Result<()> {
        let left = ["tls".into(), STORE_FOLDER.into(), LOCAL_COPY_FOLDER.into(), "writer".into()];
        for name in left
            .into_iter()
            .chain(node_entries_for_copies(CopyCount::Six).iter().map(|node| format!("node-{}", node.id)))
        {
            let path = directory.join(name);
            if path.exists() {
                fs::remove_dir_all(&path).context(format!("\"{}\"", path.display()))?;
            }
        }
        Ok(())
    }

    /// Reads the cluster description.
    pub fn read(directory: &Path) -> Result<Self> {
        Self::read_with_machine(directory, Machine::read(directory)?)
    }

    /// Like [`Cluster::read`], for a caller that already knows whether the directory has joined a multi-machine
    /// cluster.
    pub(super) fn read_with_machine(directory: &Path, machine: Option<Machine>) -> Result<Self> {
        if let Some(machine) = machine {
            let nodes = Registry::read(&machine.open_store()?)?.nodes;
            return Ok(Self { directory: directory.to_path_buf(), nodes, machine: Some(machine) });
        }
        let path = directory.join(CLUSTER_FILE);
        let text = fs::read_to_string(&path).context(format!("could not read \"{}\"", path.display()))?;
        let nodes = serde_json::from_str(&text).context(format!("\"{}\"", path.display()))?;
        Ok(Self { directory: directory.to_path_buf(), nodes, machine: None })
    }

    /// Returns the entry of the node with this ID.
    pub fn node(&self, id: u16) -> Result<&NodeEntry> {
        let found = self.nodes.iter().find(|node| node.id == id);
        found.ok_or_else(|| format!("the cluster has no node {id}").into())
    }

    /// Returns the IDs of all nodes.
    pub fn node_ids(&self) -> Vec<NodeId> {
        self.nodes.iter().map(NodeEntry::node_id).collect()
    }

    /// Returns the subdirectory with a member's files.
    pub fn member_dir(&self, member: MemberName) -> PathBuf {
        self.directory.join(member.to_string())
    }

    fn tls_dir(&self) -> PathBuf {
        self.directory.join("tls")
    }

    /// Loads the TLS identity with which a member authenticates.
    pub fn identity(&self, member: MemberName) -> Result<Identity> {
        Identity::load(&self.tls_dir(), member).map_err(Error::from)
    }

    /// Loads the TLS identity of a member that accepts connections. In a multi-machine cluster, its list of accepted
    /// peers is kept in sync with the registry of members.
    pub fn server_identity(&self, member: MemberName) -> Result<Identity> {
        self.machine.as_ref().map_or_else(|| self.identity(member), admission::start_membership_watch)
    }

    /// Loads the TLS identity of a member that only makes outgoing connections. Its list of accepted peers is kept in
    /// sync with the registry of members while `store` is in use.
    pub fn client_identity(&self, member: MemberName, store: &Arc<dyn MetadataStore>) -> Result<Identity> {
        let identity = self.identity(member)?;
        Ok(if self.machine.is_some() {
            identity.with_allowlist(admission::track_members(store)?)
        } else {
            identity
        })
    }

    /// Returns the lookup service for the storage nodes' addresses.
    pub fn endpoints(&self) -> Result<Arc<NodeAddressRegistry>> {
        NodeAddressRegistry::open(self).map(Arc::new)
    }

    /// Opens the metadata store.
    pub fn metadata(&self) -> Result<Arc<dyn MetadataStore>> {
        Ok(Arc::new(metadata::open(&self.directory)?))
    }
}

/// The lock on a member's directory. The directory also has a PID file while the member runs.
pub struct MemberLock {
    _lock: Option<DirectoryLock>,
    pid_file: PathBuf,
    /// A shared lock on the PID file, which shows a supervisor that the member is running.
    _pid_file_lock: fs::File,
}

impl MemberLock {
    /// Locks a member's directory, creating it if it is missing.
    fn acquire(directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory).context(format!("\"{}\"", directory.display()))?;
        Self::write_pid_file(directory, Some(DirectoryLock::acquire(directory)?))
    }

    fn write_pid_file(directory: &Path, lock: Option<DirectoryLock>) -> Result<Self> {
        let pid_file = directory.join("pid");
        match fs::write(&pid_file, format!("{}\n", std::process::id())) {
            // A member must be able to start on a full disk, and an empty file can still be locked.
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull && pid_file.exists() => {
                tracing::warn!(%error, "\"{}\" stays empty", pid_file.display());
            }
            written => written.context(format!("could not write \"{}\"", pid_file.display()))?,
        }
        let _pid_file_lock = fs::File::open(&pid_file)?;
        _pid_file_lock.lock_shared()?;
        Ok(Self { _lock: lock, pid_file, _pid_file_lock })
    }

    /// Locks a member's directory. Fails if that member is already running.
    pub fn acquire_exclusive(directory: &Path, member: impl std::fmt::Display) -> Result<Self> {
        Self::acquire(directory).map_err(|held| match held {
            Error::Lock(LockError::Held { holder_pid, .. }) => {
                Error::AlreadyRunning { member: member.to_string(), pid: holder_pid }
            }
            error => error,
        })
    }

    /// Locks the writer's directory. If another writer holds the lock, continues without it, because that writer is
    /// about to be fenced.
    pub fn acquire_or_share(directory: &Path) -> Result<Self> {
        match Self::acquire(directory) {
            Err(Error::Lock(LockError::Held { holder_pid, .. })) => {
                tracing::warn!("another writer is alive{}; it will be fenced", format_pid_suffix(holder_pid));
                Self::write_pid_file(directory, None)
            }
            other => other,
        }
    }
}

impl Drop for MemberLock {
    fn drop(&mut self) {
        // Another member may have replaced this one. Its PID file must stay.
        let own = format!("{}\n", std::process::id());
        if fs::read_to_string(&self.pid_file).is_ok_and(|text| text == own) {
            let _ = fs::remove_file(&self.pid_file);
        }
    }
}

fn format_pid_suffix(holder: Option<u32>) -> String {
    holder.map(|pid| format!(" (PID {pid})")).unwrap_or_default()
}
