//! The test harness: six nodes on loopback within the test process, and helpers to open a volume on them.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use redoubt_client::{
    MemoryMetadata, MetadataStore, NodeMessageReceiver, Volume, VolumeParameters, WriterOptions,
};
use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::{RunningShards, ShardsConfig};
use redoubt_node::{ShardHandle, ShardOptions};
use redoubt_protocol::{NodeId, VolumeId, Zone};
use redoubt_quic::{
    AddressDirectory, FrameCounter, Identity, MemberAllowlist, MemberName, NodeAddress, NodeServer,
    QuicTransport, tls,
};

/// The nodes' addresses, which a real cluster keeps in its metadata store.
#[derive(Clone, Default)]
pub struct NodeAddresses(Arc<Mutex<HashMap<NodeId, NodeAddress>>>);

impl NodeAddresses {
    pub fn set(&self, node: NodeId, address: NodeAddress) {
        self.0.lock().expect("no panic").insert(node, address);
    }
}

impl AddressDirectory for NodeAddresses {
    fn address(&self, node: NodeId) -> Option<NodeAddress> {
        self.0.lock().expect("no panic").get(&node).cloned()
    }
}

/// The test cluster's nodes, whether running or stopped.
pub struct TestNodes {
    tls_directory: tempfile::TempDir,
    pub addresses: NodeAddresses,
    pub storages: HashMap<NodeId, CrashSimStorage>,
    running_shards: HashMap<NodeId, RunningShards>,
    pub metadata: Arc<dyn MetadataStore>,
    options: ShardOptions,
    pub allowlist: MemberAllowlist,
    /// The number of shards for the next node that starts.
    pub shard_count: usize,
    /// Whether the next volume that is created has tail (log-only) segments. In its first protection group, they are on
    /// nodes 2, 4 and 6.
    pub has_tail_segments: bool,
    pub segment_pages: u64,
    /// The members that speak the connection protocol of the previous release, from their next start on.
    pub old_members: Vec<MemberName>,
    /// The frame counters of all shards that have been started.
    pub frame_counters: Vec<FrameCounter>,
    /// The number of cores for which the next writer starts threads. The default gives it several of each kind.
    pub writer_cores: usize,
}

pub fn all_node_ids() -> Vec<NodeId> {
    (1..=6).map(NodeId::new).collect()
}

/// A seventh node, which runs only if a test starts it.
pub const SPARE_NODE: NodeId = NodeId::new(7);

fn node_ids_with_spare() -> Vec<NodeId> {
    [all_node_ids(), vec![SPARE_NODE]].concat()
}

/// Pages in each segment of the volume.
pub const SEGMENT_PAGES: u64 = 16;

fn default_shard_options() -> ShardOptions {
    ShardOptions { log_bytes: 64 << 20, chunk_bytes: 1 << 20, ..ShardOptions::default() }
}

impl TestNodes {
    /// Starts six new nodes.
    pub fn start() -> Self {
        Self::start_with_options(default_shard_options())
    }

    /// Starts six new nodes with the given options, such as another log size.
    pub fn start_with_options(options: ShardOptions) -> Self {
        let tls_directory = tempfile::tempdir().expect("a temporary directory");
        let mut members = vec![MemberName::Writer];
        members.extend(node_ids_with_spare().into_iter().map(MemberName::Node));
        tls::issue_certificates(tls_directory.path(), &members).expect("certificates");
        let mut nodes = Self {
            tls_directory,
            addresses: NodeAddresses::default(),
            storages: HashMap::new(),
            running_shards: HashMap::new(),
            metadata: Arc::new(MemoryMetadata::default()),
            options,
            allowlist: MemberAllowlist::default(),
            shard_count: 1,
            has_tail_segments: false,
            segment_pages: SEGMENT_PAGES,
            old_members: Vec::new(),
            frame_counters: Vec::new(),
            writer_cores: 32,
        };
        all_node_ids().into_iter().for_each(|node| nodes.start_with_empty_disk(node));
        nodes
    }

    pub fn identity(&self, name: MemberName) -> Identity {
        let identity = Identity::load(self.tls_directory.path(), name)
            .expect("it was issued")
            .with_allowlist(self.allowlist.clone());
        if self.old_members.contains(&name) { identity.with_oldest_protocol() } else { identity }
    }

    /// Starts a node on an empty disk.
    pub fn start_with_empty_disk(&mut self, node: NodeId) {
        self.storages.insert(node, CrashSimStorage::new());
        self.restart(node);
    }

    /// Starts a node again on its disk.
    pub fn restart(&mut self, node: NodeId) {
        let listen = SocketAddr::from(([127, 0, 0, 1], 0));
        let (identity, addresses) = (self.identity(MemberName::Node(node)), Arc::new(self.addresses.clone()));
        let mut server =
            NodeServer::new(identity, listen, &node_ids_with_spare(), addresses).expect("a thread");
        let plan = ShardsConfig {
            nodes: vec![node],
            executor_count: self.shard_count,
            pins_threads_to_cores: false,
            options: self.options,
        };
        let connect = |shard| Ok(server.add_shard(shard).expect("a socket"));
        let shards =
            RunningShards::start(&self.storages[&node], &plan, connect, |_| {}).expect("the node starts");
        self.frame_counters.extend_from_slice(server.frame_counters());
        self.addresses.set(node, server.into_address(shards.placement()));
        self.running_shards.insert(node, shards);
    }

    /// Kills a node, losing its unflushed data.
    pub fn kill(&mut self, node: NodeId) {
        let running = self.running_shards.remove(&node).expect("it runs");
        self.storages[&node].kill(u64::from(node.get()));
        // The node can no longer flush, so its shard ends with an error unless it was idle.
        let _ = running.stop();
    }

    pub fn shard(&self, node: NodeId) -> &ShardHandle {
        &self.node_shards(node)[0]
    }

    pub fn node_shards(&self, node: NodeId) -> &[ShardHandle] {
        self.running_shards[&node].handles()
    }

    pub fn connect(&self) -> (NodeMessageReceiver, Arc<QuicTransport>) {
        let receiver = NodeMessageReceiver::new();
        let identity = self.identity(MemberName::Writer);
        let addresses = Arc::new(self.addresses.clone());
        let transport = QuicTransport::start_for_cores(
            &identity,
            &node_ids_with_spare(),
            addresses,
            &receiver,
            self.writer_cores,
        )
        .expect("sockets");
        (receiver, transport)
    }

    /// Creates a new volume.
    pub fn create_volume(&self) -> Volume {
        let (receiver, transport) = self.connect();
        self.create_volume_over(transport, &receiver)
    }

    /// Creates a new volume over the connections that `connect` has returned.
    pub fn create_volume_over(
        &self,
        transport: Arc<QuicTransport>,
        receiver: &NodeMessageReceiver,
    ) -> Volume {
        let zone = |node: NodeId| Zone::new(((node.get() - 1) / 2) as u8);
        let shape = VolumeParameters {
            has_tail_segments: self.has_tail_segments,
            volume: VolumeId::new([7; 16]),
            segment_pages: self.segment_pages,
            copies: redoubt_protocol::CopyCount::Six,
            lsn_allocation_limit: 1_000_000,
            base_lsn: redoubt_page::Lsn::ZERO,
            nodes: all_node_ids().into_iter().map(|node| (node, zone(node))).collect(),
        };
        Volume::create(&shape, WriterOptions::default(), Arc::clone(&self.metadata), transport, receiver)
            .expect("a new volume")
    }

    /// Opens the existing volume as a new writer.
    pub fn open_volume(&self) -> Volume {
        let (receiver, transport) = self.connect();
        Volume::open(WriterOptions::default(), Arc::clone(&self.metadata), transport, &receiver)
            .expect("it opens")
    }
}

/// Waits until `condition` holds, for at most a minute.
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "not within a minute: {what}");
        std::thread::yield_now();
    }
}
