//! The addresses of the storage nodes, which each node publishes in the metadata store.
//!
//! A copy of a data directory has the original's certificates, so a handshake cannot tell the two apart. On a single
//! machine the store is copied too, and its addresses are valid only in the directory in which they were published. In
//! a multi-machine cluster the copy and the original share the store, and a node's entry belongs to the process that
//! responds at that address.

use crate::datadir::members::Cluster;
use crate::datadir::metadata::STORE_FOLDER;
use crate::error::{Error, Result};
use redoubt_client::{MetadataError, MetadataStore, NodeMessageReceiver, ValueWithRevision};
use redoubt_protocol::NodeId;
use redoubt_quic::{AddressDirectory, MemberName, NodeAddress, QuicTransport};
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The metadata key whose value identifies the data directory in which the node addresses were published. A
/// single-machine cluster uses it to detect that its directory has been copied.
const PUBLISHED_FROM_DIR_KEY: &str = "endpoints-home";
/// How often a storage node checks that the metadata store still has its address.
const REPUBLISH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member waits for a response from its previously published address before it replaces that address.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Publishes and looks up the storage nodes' addresses in the metadata store.
pub struct NodeAddressRegistry {
    pub(crate) store: Arc<dyn MetadataStore>,
    cluster: Cluster,
    /// Whether the metadata store is known to be free of node addresses inherited from another data directory, of which
    /// this one is a copy.
    are_foreign_addresses_erased: AtomicBool,
}

/// A storage node's permission to overwrite its address in the metadata store, obtained by checking that no other
/// process is running as that node.
pub(crate) struct NodeAddressClaim {
    node: NodeId,
    /// The address that the metadata store had for this storage node when it started. Nothing responded there, so it
    /// may be overwritten.
    stale_address: Option<NodeAddress>,
}

impl NodeAddressRegistry {
    pub(super) fn open(cluster: &Cluster) -> Result<Self> {
        Ok(Self {
            store: cluster.metadata()?,
            cluster: cluster.clone(),
            are_foreign_addresses_erased: cluster.machine.is_some().into(),
        })
    }

    /// Checks that no other process is running as this storage node, and returns the permission to publish its address.
    /// Call it after the node has locked its directory and before it opens anything.
    pub(crate) fn claim_address(&self, node: NodeId) -> Result<NodeAddressClaim> {
        let stale_address = self.address(node);
        stale_address.iter().try_for_each(|address| self.check_address_unused(node, address))?;
        Ok(NodeAddressClaim { node, stale_address })
    }

    /// Publishes a storage node's address in the metadata store. Until `self` is dropped, a thread publishes it again
    /// whenever it is missing there.
    ///
    /// The process exits if another process with the same node ID has published its own address while this one was
    /// unresponsive.
    pub(crate) fn publish(self: &Arc<Self>, mut claim: NodeAddressClaim, address: NodeAddress) -> Result<()> {
        match self.ensure_published(&mut claim, &address) {
            Err(error @ Error::DuplicateMember { .. }) => return Err(error),
            Err(error) => tracing::warn!(%error, "the node's address is not published yet"),
            Ok(()) => {}
        }
        let watched = Arc::downgrade(self);
        let repeat = move || loop {
            std::thread::park_timeout(REPUBLISH_INTERVAL);
            let Some(endpoints) = watched.upgrade() else { return };
            if let Err(error @ Error::DuplicateMember { .. }) =
                endpoints.ensure_published(&mut claim, &address)
            {
                tracing::error!("stopping: {error}");
                std::process::exit(1);
            }
        };
        std::thread::Builder::new()
            .name("redoubt-address".into())
            .spawn(repeat)
            .map(drop)
            .map_err(Error::ThreadSpawn)
    }

    fn ensure_published(&self, claim: &mut NodeAddressClaim, own: &NodeAddress) -> Result<()> {
        let (abandoned, stored) = (claim.stale_address.take(), self.read(claim.node)?);
        match stored.as_ref().and_then(parse_address) {
            Some(found) if found == *own => return Ok(()),
            // With a fixed port, this node itself would respond at the address of its earlier starts.
            Some(found)
                if abandoned.as_ref() != Some(&found) && found.shards.first() != own.shards.first() =>
            {
                self.check_address_unused(claim.node, &found)?;
            }
            _ => {}
        }
        let revision = stored.map(|stored| stored.revision);
        self.store.compare_and_set(&node_address_key(claim.node), revision, own.to_string().as_bytes())?;
        Ok(())
    }

    /// Fails if a process with the node's certificate responds at the address.
    fn check_address_unused(&self, node: NodeId, address: &NodeAddress) -> Result<()> {
        // On a single machine, holding the node's lock proves that no such process exists. So does a port that can be
        // bound here.
        let is_suspect =
            |first: &SocketAddr| self.cluster.machine.is_some() && UdpSocket::bind(first).is_err();
        let Some(first) = address.shards.first().copied().filter(is_suspect) else { return Ok(()) };
        let (member, only) =
            (MemberName::Node(node), Arc::new(SingleAddressDirectory(address.clone(), self.local_address())));
        let transport = QuicTransport::start(
            &self.cluster.identity(member)?,
            &[node],
            only,
            &NodeMessageReceiver::new(),
        )?;
        let (begun, mut answers) = (Instant::now(), false);
        while !answers && begun.elapsed() < PROBE_TIMEOUT {
            std::thread::park_timeout(PROBE_TIMEOUT / 200);
            answers = transport.is_connected(node);
        }
        transport.stop();
        if answers {
            Err(Error::DuplicateMember { member: member.to_string(), address: first })
        } else {
            Ok(())
        }
    }

    /// Returns how many other nodes have last published an address with this IP address. Stops counting once the
    /// metadata store fails, so that a start does not wait for it once for each node.
    pub(crate) fn count_neighbours(&self, node: NodeId, ip: IpAddr) -> usize {
        let others = self.cluster.nodes.iter().map(|entry| entry.node_id()).filter(|other| *other != node);
        let ips = others.map_while(|other| read_node_ip(&*self.store, other).ok());
        ips.filter(|other| *other == Some(ip)).count()
    }

    fn read(&self, node: NodeId) -> Result<Option<ValueWithRevision>> {
        if !self.are_foreign_addresses_erased.load(Ordering::Acquire) {
            self.erase_copied_node_addresses()?;
            self.are_foreign_addresses_erased.store(true, Ordering::Release);
        }
        Ok(self.store.read(&node_address_key(node))?)
    }

    /// If this data directory is a copy of another, erases the node addresses that were published in the original from
    /// the metadata store. Any node that runs in this directory will publish its address again.
    fn erase_copied_node_addresses(&self) -> Result<()> {
        let folder = self.cluster.directory.join(STORE_FOLDER).metadata()?;
        // A copy of a whole machine has the same device and inode, so include the boot ID. A chroot may have no /proc.
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let home = format!("{} {} {}", folder.dev(), folder.ino(), boot.trim_end());
        // Members do this concurrently. Reading the revisions before the home key ensures that addresses published in
        // the meantime are not erased.
        let mut writes = Vec::new();
        for key in self.cluster.node_ids().into_iter().map(node_address_key) {
            match self.store.read(&key) {
                // No one can connect to a damaged entry, and it must not block access to the other nodes.
                Err(MetadataError::Damaged(_)) => {}
                stored => writes.extend(stored?.map(|stored| (key, Some(stored.revision), "none"))),
            }
        }
        match self.store.read(PUBLISHED_FROM_DIR_KEY) {
            Ok(Some(stored)) if stored.value == home.as_bytes() => return Ok(()),
            Err(MetadataError::Damaged(_)) => {}
            stored => {
                writes.push((PUBLISHED_FROM_DIR_KEY.into(), stored?.map(|stored| stored.revision), &home))
            }
        }
        for (key, revision, value) in writes {
            match self.store.compare_and_set(&key, revision, value.as_bytes()) {
                Ok(_) | Err(MetadataError::Conflict) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

impl AddressDirectory for NodeAddressRegistry {
    fn local_address(&self) -> IpAddr {
        self.cluster.machine.as_ref().map_or(Ipv4Addr::UNSPECIFIED.into(), |machine| machine.address)
    }

    fn address(&self, node: NodeId) -> Option<NodeAddress> {
        parse_address(&self.read(node).ok()??)
    }
}

/// An address lookup that knows only one storage node's address, and the local IP address to connect from.
struct SingleAddressDirectory(NodeAddress, IpAddr);

impl AddressDirectory for SingleAddressDirectory {
    fn local_address(&self) -> IpAddr {
        self.1
    }

    fn address(&self, _: NodeId) -> Option<NodeAddress> {
        Some(self.0.clone())
    }
}

/// Returns the address of the machine on which a storage node last started.
pub(crate) fn read_node_ip(store: &dyn MetadataStore, node: NodeId) -> Result<Option<IpAddr>> {
    let stored = store.read(&node_address_key(node))?;
    Ok(stored.and_then(|stored| Some(parse_address(&stored)?.shards.first()?.ip())))
}

fn node_address_key(node: NodeId) -> String {
    format!("endpoint-{}", node.get())
}

fn parse_address(stored: &ValueWithRevision) -> Option<NodeAddress> {
    NodeAddress::parse(std::str::from_utf8(&stored.value).ok()?)
}
