//! A cluster of processes in one directory: who its members are, where each keeps its things, how they find one
//! another.
//!
//! ```text
//! DIR/cluster.json      the storage nodes and their zones
//! DIR/tls/              the cluster's authority, a certificate and a key per member
//! DIR/meta/             the metadata store: the volume, its groups' members, where nodes listen
//! DIR/meta-copy/        a copy of those of its records that the nodes cannot tell
//! DIR/node-N/           a node: pid, control (a socket), data/ (its log and page images)
//! DIR/writer/           the writer: pid, control
//! DIR/instance-N/       with readers, an instance: pid, its temporary files, prewarm
//! DIR/router            with readers: the socket at which instances join
//! ```

use crate::datadir::admission;
use crate::datadir::copies;
use crate::datadir::directory;
use crate::datadir::endpoints::Endpoints;
use crate::datadir::joining::Machine;
use crate::datadir::metadata::{self, COPY_FOLDER, STORE_FOLDER};
use crate::datadir::registry::Registry;
use crate::error::{Context, Error, Result};
use redoubt_client::MetadataStore;
use redoubt_io::{DirectoryLock, LockError};
use redoubt_protocol::{Copies, NodeId, Zone};
use redoubt_quic::{Identity, MemberName, tls};
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const CLUSTER_FILE: &str = "cluster.json";

/// A storage node, as the cluster's description names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEntry {
    /// Its number, from one.
    pub id: u16,
    /// Its availability zone: a letter.
    pub zone: char,
}

impl NodeEntry {
    /// Its number in the protocol.
    pub fn node(&self) -> NodeId {
        NodeId::new(self.id)
    }

    /// Its zone in the protocol.
    pub fn protocol_zone(&self) -> Zone {
        Zone::new((self.zone as u8).saturating_sub(b'a'))
    }
}

/// A node for each copy.
fn nodes_for(copies: Copies) -> Vec<NodeEntry> {
    (0..copies.count())
        .map(|at| NodeEntry { id: at as u16 + 1, zone: char::from(b'a' + (at / copies.per_zone()) as u8) })
        .collect()
}

/// A cluster of processes.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub(crate) directory: PathBuf,
    /// Its storage nodes.
    pub nodes: Vec<NodeEntry>,
    /// Which member the directory is, if the others are on other machines.
    pub(crate) machine: Option<Machine>,
}

impl Cluster {
    /// Makes the description, the certificates and the metadata store in a directory that is being initialised.
    /// What an earlier attempt left is removed.
    pub fn make(directory: &Path) -> Result<Self> {
        let cluster = Self {
            directory: directory.to_path_buf(),
            nodes: nodes_for(copies::chosen(directory, None)?),
            machine: None,
        };
        Self::remove_members(directory)?;
        let mut members = vec![MemberName::Writer];
        members.extend(cluster.nodes.iter().map(|node| MemberName::Node(node.node())));
        tls::issue(&cluster.tls_dir(), &members)?;
        let text = serde_json::to_string_pretty(&cluster.nodes).expect("a list of nodes is JSON");
        directory::write_durably(&directory.join(CLUSTER_FILE), &(text + "\n"))
            .context(format!("could not write \"{}\"", directory.join(CLUSTER_FILE).display()))?;
        Ok(cluster)
    }

    /// Removes what [`Cluster::make`] and the members have put into a directory.
    pub(crate) fn remove_members(directory: &Path) -> Result<()> {
        let left = ["tls".into(), STORE_FOLDER.into(), COPY_FOLDER.into(), "writer".into()];
        for name in
            left.into_iter().chain(nodes_for(Copies::Six).iter().map(|node| format!("node-{}", node.id)))
        {
            let path = directory.join(name);
            if path.exists() {
                fs::remove_dir_all(&path).context(format!("\"{}\"", path.display()))?;
            }
        }
        Ok(())
    }

    /// Reads the description.
    pub fn read(directory: &Path) -> Result<Self> {
        Self::of(directory, Machine::read(directory)?)
    }

    /// The same for a caller that knows whether the directory has joined a cluster on several machines.
    pub(super) fn of(directory: &Path, machine: Option<Machine>) -> Result<Self> {
        if let Some(machine) = machine {
            let nodes = Registry::read(&machine.store()?)?.nodes;
            return Ok(Self { directory: directory.to_path_buf(), nodes, machine: Some(machine) });
        }
        let path = directory.join(CLUSTER_FILE);
        let text = fs::read_to_string(&path).context(format!("could not read \"{}\"", path.display()))?;
        let nodes = serde_json::from_str(&text).context(format!("\"{}\"", path.display()))?;
        Ok(Self { directory: directory.to_path_buf(), nodes, machine: None })
    }

    /// A node of the cluster.
    pub fn node(&self, id: u16) -> Result<&NodeEntry> {
        let found = self.nodes.iter().find(|node| node.id == id);
        found.ok_or_else(|| format!("the cluster has no node {id}").into())
    }

    /// The numbers of all nodes.
    pub fn node_ids(&self) -> Vec<NodeId> {
        self.nodes.iter().map(NodeEntry::node).collect()
    }

    /// Where a member keeps its things.
    pub fn member_dir(&self, member: MemberName) -> PathBuf {
        self.directory.join(member.to_string())
    }

    fn tls_dir(&self) -> PathBuf {
        self.directory.join("tls")
    }

    /// What a member proves itself with.
    pub fn identity(&self, member: MemberName) -> Result<Identity> {
        Identity::load(&self.tls_dir(), member).map_err(Error::from)
    }

    /// The same for a member that accepts connections. On several machines it then follows the registry.
    pub fn serving_identity(&self, member: MemberName) -> Result<Identity> {
        self.machine.as_ref().map_or_else(|| self.identity(member), admission::watch)
    }

    /// The same for one that only dials. It follows the registry for as long as `store` is in use.
    pub fn dialling_identity(&self, member: MemberName, store: &Arc<dyn MetadataStore>) -> Result<Identity> {
        let identity = self.identity(member)?;
        Ok(if self.machine.is_some() { identity.admitting(admission::follow(store)?) } else { identity })
    }

    /// Where the nodes listen.
    pub fn endpoints(&self) -> Result<Arc<Endpoints>> {
        Endpoints::of(self).map(Arc::new)
    }

    /// The metadata store.
    pub fn metadata(&self) -> Result<Arc<dyn MetadataStore>> {
        Ok(Arc::new(metadata::open(&self.directory)?))
    }
}

/// Keeps a member's directory its own; the process id is beside it while it runs.
pub struct MemberLock {
    _lock: Option<DirectoryLock>,
    pid_file: PathBuf,
    /// A shared lock on that file, which shows a supervisor that the member runs.
    _running: fs::File,
}

impl MemberLock {
    /// Takes a member's directory, which is made when it is missing.
    fn acquire(directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory).context(format!("\"{}\"", directory.display()))?;
        Self::note(directory, Some(DirectoryLock::acquire(directory)?))
    }

    fn note(directory: &Path, lock: Option<DirectoryLock>) -> Result<Self> {
        let pid_file = directory.join("pid");
        match fs::write(&pid_file, format!("{}\n", std::process::id())) {
            // A member must start on a full disk, and an empty file can be locked too.
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull && pid_file.exists() => {
                tracing::warn!(%error, "\"{}\" stays empty", pid_file.display());
            }
            written => written.context(format!("could not write \"{}\"", pid_file.display()))?,
        }
        let _running = fs::File::open(&pid_file)?;
        _running.lock_shared()?;
        Ok(Self { _lock: lock, pid_file, _running })
    }

    /// Takes a member's directory. Refuses while the member is alive.
    pub fn exclusive(directory: &Path, member: impl std::fmt::Display) -> Result<Self> {
        Self::acquire(directory).map_err(|held| match held {
            Error::Lock(LockError::Held { holder, .. }) => {
                Error::Running { member: member.to_string(), pid: holder }
            }
            error => error,
        })
    }

    /// Takes a writer's directory, also when another writer is alive: it is about to be fenced.
    pub fn shared(directory: &Path) -> Result<Self> {
        match Self::acquire(directory) {
            Err(Error::Lock(LockError::Held { holder, .. })) => {
                tracing::warn!("another writer is alive{}; it will be fenced", with_pid(holder));
                Self::note(directory, None)
            }
            other => other,
        }
    }
}

impl Drop for MemberLock {
    fn drop(&mut self) {
        // Another member may have taken its place; what it wrote stays.
        let own = format!("{}\n", std::process::id());
        if fs::read_to_string(&self.pid_file).is_ok_and(|text| text == own) {
            let _ = fs::remove_file(&self.pid_file);
        }
    }
}

fn with_pid(holder: Option<u32>) -> String {
    holder.map(|pid| format!(" (PID {pid})")).unwrap_or_default()
}
