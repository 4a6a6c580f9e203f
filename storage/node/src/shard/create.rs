//! Creates a shard: its identity, an empty log, and empty page stores.

use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_protocol::{NodeId, SegmentCore};

use super::read_loop::ReadState;
use super::{Node, RESERVED_CHUNKS, Shard, ShardOptions};
use crate::error::ShardError;
use crate::inbox::{OutboundTransport, ShardHandle};
use crate::log::block::MAX_NODES_PER_LOG;
use crate::log::bytes::{u16_at, u32_at, u64_at};
use crate::log::error::LogError;
use crate::log::position::LogId;
use crate::log::ring::{Log, LogConfig, MIN_CHUNK_BYTES};
use crate::pages::store::PageStore;
use crate::slots::Slots;

const IDENTITY_FILE_NAME: &str = "shard";
const MAGIC: u32 = u32::from_le_bytes(*b"RdSh");
/// The format version of a shard's identity file. Version 1 does not record the number of page stores, because each
/// node has its own. Shards of versions 1 and 2 have no slots.
const IDENTITY_FILE_VERSION: u32 = 3;

/// A shard's persistent identity and layout, written when it is created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardIdentity {
    /// The log's random ID.
    pub log_id: u64,
    /// The size of a log chunk.
    pub log_chunk_bytes: usize,
    /// The nodes, each with the random ID of its page store. A damaged store is replaced under a new ID, so that an old
    /// file is never mistaken for the new one.
    pub nodes: Vec<(NodeId, u64)>,
    /// The number of page stores in the shard. Its first `store_count` storage nodes have one store each, and the
    /// remaining nodes share those stores, assigned round-robin.
    pub store_count: usize,
}

impl ShardIdentity {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend_from_slice(&MAGIC.to_le_bytes());
        out.extend_from_slice(&IDENTITY_FILE_VERSION.to_le_bytes());
        out.extend_from_slice(&self.log_id.to_le_bytes());
        out.extend_from_slice(&(self.log_chunk_bytes as u64).to_le_bytes());
        for (node, store_id) in &self.nodes {
            out.extend_from_slice(&node.get().to_le_bytes());
            out.extend_from_slice(&store_id.to_le_bytes());
        }
        out.push(self.store_count as u8);
        out
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (head, nodes) = bytes.split_at_checked(24)?;
        let (nodes, rest) = nodes.as_chunks::<10>();
        let store_count = match (u32_at(head, 4), rest) {
            (1, []) => nodes.len(),
            (2 | IDENTITY_FILE_VERSION, [stores]) => usize::from(*stores),
            _ => return None,
        };
        let chunk_bytes = usize::try_from(u64_at(head, 16)).ok()?;
        let sound = u32_at(head, 0) == MAGIC
            && (1..=nodes.len()).contains(&store_count)
            && (1..=MAX_NODES_PER_LOG).contains(&nodes.len())
            && (MIN_CHUNK_BYTES..1 << 32).contains(&chunk_bytes)
            && chunk_bytes.is_multiple_of(redoubt_io::IO_ALIGNMENT);
        sound.then(|| Self {
            log_id: u64_at(head, 8),
            log_chunk_bytes: chunk_bytes,
            store_count,
            nodes: nodes.iter().map(|node| (NodeId::new(u16_at(node, 0)), u64_at(node, 2))).collect(),
        })
    }

    /// Reads the identity of the shard in a storage, if there is one.
    ///
    /// # Errors
    /// When the storage fails, or the identity is damaged.
    pub async fn read<S: Storage>(storage: &S) -> Result<Option<Self>, ShardError> {
        Ok(Self::read_with_slots_flag(storage).await?.map(|(identity, _)| identity))
    }

    /// Like [`Self::read`], but also returns whether the shard has slots.
    pub(crate) async fn read_with_slots_flag<S: Storage>(
        storage: &S,
    ) -> Result<Option<(Self, bool)>, ShardError> {
        let Some(bytes) = storage.read_control(IDENTITY_FILE_NAME).await? else { return Ok(None) };
        let identity =
            Self::decode(&bytes).ok_or_else(|| ShardError::Unusable("its identity cannot be read".into()))?;
        Ok(Some((identity, u32_at(&bytes, 4) == IDENTITY_FILE_VERSION)))
    }

    pub(super) async fn write<S: Storage>(&self, storage: &S) -> Result<(), ShardError> {
        Ok(storage.write_control(IDENTITY_FILE_NAME, &self.encode()).await?)
    }

    pub(crate) fn log_config(&self, options: &ShardOptions) -> LogConfig {
        let chunks = options.log_bytes / self.log_chunk_bytes as u64;
        LogConfig {
            log_id: LogId::new(self.log_id),
            chunk_bytes: self.log_chunk_bytes,
            max_chunks: u32::try_from(chunks).unwrap_or(u32::MAX).max(RESERVED_CHUNKS as u32 + 2),
            nodes: self.nodes.iter().map(|(node, _)| *node).collect(),
            max_cached_blocks: options.cached_blocks,
            tail_cache_bytes: options.tail_cache_bytes,
            cipher: options.cipher,
        }
    }

    /// Returns the file name and ID of a storage node's page store. `slot` is the node's index in the shard.
    pub(crate) fn store_file_and_id(&self, slot: usize) -> (String, u64) {
        let (keeper, store_id) = self.nodes[slot % self.store_count];
        (store_file_name(keeper, store_id), store_id)
    }
}

/// The name of a page store's file.
pub(super) fn store_file_name(node: NodeId, store_id: u64) -> String {
    format!("pages/node-{}-{store_id:016x}", node.get())
}

impl<S: Storage> Shard<S> {
    /// Creates a shard without segments. Its identity is written last, so an interrupted creation starts again from
    /// scratch.
    ///
    /// # Errors
    /// `AlreadyExists`, or when the storage fails.
    ///
    /// # Panics
    /// When the identity has no nodes or too many, or its chunk size is too small or unaligned.
    pub async fn create(
        storage: Rc<S>,
        identity: ShardIdentity,
        options: ShardOptions,
        handle: ShardHandle,
        outbound: Box<dyn OutboundTransport>,
    ) -> Result<Self, ShardError> {
        assert!(
            (1..=MAX_NODES_PER_LOG).contains(&identity.nodes.len()),
            "a shard has one to {MAX_NODES_PER_LOG} nodes"
        );
        if ShardIdentity::read(&*storage).await?.is_some() {
            return Err(ShardError::AlreadyExists);
        }
        let log = Log::create(Rc::clone(&storage), identity.log_config(&options)).await?;
        let mut nodes = Vec::new();
        for (id, store_id) in &identity.nodes[..identity.store_count] {
            let device = storage.open_pages(&store_file_name(*id, *store_id)).await?;
            let store = PageStore::create(device, *store_id, options.store_options()).await?;
            let node = Node::new(*id, nodes.len(), store);
            node.is_free_space_known.set(true);
            nodes.push(node);
        }
        Node::add_nodes_sharing_stores(&mut nodes, &identity);
        let shard = Self::assemble(storage, log, nodes, options, identity, handle, outbound);
        shard.slots.ensure_file(&*shard.storage).await?;
        shard.start_new_log_chunk().await?;
        if !shard.log.ensure_free_chunks(RESERVED_CHUNKS).await? {
            return Err(LogError::Full.into());
        }
        let identity = shard.identity.borrow().clone();
        identity.write(&*shard.storage).await?;
        Ok(shard)
    }

    pub(super) fn assemble(
        storage: Rc<S>,
        log: Log<S>,
        nodes: Vec<Node<S>>,
        options: ShardOptions,
        identity: ShardIdentity,
        handle: ShardHandle,
        outbound: Box<dyn OutboundTransport>,
    ) -> Self {
        Self {
            catch_up: redoubt_protocol::CatchUp::new(nodes.len(), outbound.has_remote_peers()).into(),
            transfer_buffers: Default::default(),
            slots: Slots::new(log.config()),
            storage,
            log,
            nodes,
            options,
            identity: identity.into(),
            handle,
            outbound_transport: outbound,
            outgoing: Default::default(),
            writes: Default::default(),
            reads: ReadState::new(options.cached_pages),
            coalesce_state: Default::default(),
            credit_reported_at: Default::default(),
            disk_space: Default::default(),
            held_groups: Default::default(),
            held_log_reported_at: Default::default(),
            reclaim_state: Default::default(),
            set_aside: Default::default(),
            repairs: Default::default(),
            background_loop_wakeup: Default::default(),
            checkpoint: Default::default(),
            node_index_hints_by_segment: std::array::from_fn(|_| Default::default()),
            is_closed: Default::default(),
            #[cfg(feature = "injected-bugs")]
            injected_bug: Default::default(),
        }
    }
}

impl<S: Storage> Node<S> {
    pub(super) fn new(id: NodeId, slot: usize, store: PageStore<S::Pages>) -> Self {
        Self {
            id,
            store_owner_slot: slot,
            store: Rc::new(Rc::new(store).into()),
            segments: Default::default(),
            segment_by_group: Default::default(),
            needs_rebuild: Default::default(),
            lost_store_sequence: Default::default(),
            is_free_space_known: Default::default(),
        }
    }

    /// Appends to `nodes` the shard's storage nodes that have no page store of their own. Each shares the store of a
    /// node that is already in `nodes`.
    pub(super) fn add_nodes_sharing_stores(nodes: &mut Vec<Self>, identity: &ShardIdentity) {
        for (slot, (id, _)) in identity.nodes.iter().enumerate().skip(identity.store_count) {
            let keeper = &nodes[slot % identity.store_count];
            nodes.push(Self {
                id: *id,
                store_owner_slot: keeper.store_owner_slot,
                store: Rc::clone(&keeper.store),
                segments: Default::default(),
                segment_by_group: Default::default(),
                needs_rebuild: Rc::clone(&keeper.needs_rebuild),
                lost_store_sequence: Rc::clone(&keeper.lost_store_sequence),
                is_free_space_known: Rc::clone(&keeper.is_free_space_known),
            });
        }
    }

    /// Adds a segment to the node. If the node has an earlier segment of the same protection group, that segment has
    /// already left the group, and is replaced.
    pub(super) fn insert_segment(&self, core: SegmentCore) {
        let address = core.control_state().address;
        let before = self.segment_by_group.borrow_mut().insert(address.pg, address.segment);
        let mut segments = self.segments.borrow_mut();
        segments.insert(address.segment, core);
        if let Some(before) = before.filter(|before| *before != address.segment) {
            segments.remove(&before);
        }
    }
}
