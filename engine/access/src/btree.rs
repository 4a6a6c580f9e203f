//! B-link trees over memory-comparable keys (Lehman and Yao, 1981; PostgreSQL's nbtree).
//!
//! An entry consists of a key, a row's TID, and an optional payload (the columns for an index-only scan). Entries are
//! ordered by the bytes of the key followed by the TID, so no two are equal, and the tree does not depend on data
//! types. See `README.md` for the node format, splits, and the locking rules.

mod batch_insert;
mod build;
pub(crate) mod check;
mod cleanup;
mod descend;
mod insert;
mod interpolation;
mod item;
mod leaf_hint;
mod long_keys;
mod lookup_hints;
mod node;
mod read_ahead;
mod scan;
mod split;
mod unique;
mod vacuum;

pub use build::BulkBuilder;
pub use insert::{IndexInsertResult, NewEntry};
pub use leaf_hint::LeafHint;
pub use long_keys::LongKey;
pub(crate) use lookup_hints::EntryPositionHints;
pub use read_ahead::IndexPrefetcher;
pub use scan::{BTreeScan, ColumnFilter, ColumnLengthSource, IndexEntry, KeyRange, ScanMark, SkipAction};
pub use unique::UniqueCheckMode;
pub use vacuum::IndexVacuumStats;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use redoubt_buffer::fields::{u16_at, u32_at};
use redoubt_buffer::{BlockNo, BufferPool, PinnedPage, RelKey, RelNode, Relation, Space, kinds};
use redoubt_error::{PgError, PgResult};
use redoubt_page::{Op, Page, PatchTarget};
use redoubt_txn::TxnManager;

use crate::free_blocks::FreeBlocks;
use crate::tuple::Tid;

/// The maximum size of an entry, including TID and payload. This is PostgreSQL's limit, a third of a page.
pub const MAX_ENTRY_BYTES: usize = 2704;

/// The size of the TID that follows an entry's key.
pub(crate) const TID_BYTES: usize = 6;

const META_BLOCK: BlockNo = 0;
const META_MAGIC: u32 = 0x5265_4274;
const META_BYTES: usize = 16;
const META_ROOT_OFFSET: usize = 4;
const META_LEVEL_OFFSET: usize = 8;

/// The storage of a B-tree index. All users share one handle per index, obtained from [`crate::Engine::btree`].
pub struct BTree {
    space: Arc<Space>,
    txns: TxnManager,
    main_fork: Arc<Relation>,
    /// The cached block number and level of the root. A stale root is still a valid starting point for a search, just
    /// at a lower level.
    cached_root_block_and_level: AtomicU64,
    free_blocks: FreeBlocks,
    is_deduplication_on: AtomicBool,
    /// The number of completed vacuum passes; see [`cleanup::VacuumCycle`].
    completed_vacuum_cycles: AtomicU64,
    /// Held while a leaf is being unlinked from the tree.
    leaf_deletion_lock: parking_lot::Mutex<()>,
    /// The locks of the HNSW graph, if this tree stores one.
    pub(crate) hnsw_graph_locks: crate::nearest::GraphLocks,
    lookup_hints: parking_lot::Mutex<EntryPositionHints>,
}

impl BTree {
    /// Creates the meta page and an empty root in a new relation.
    pub(crate) fn create(space: Arc<Space>, txns: TxnManager, node: RelNode) -> PgResult<Self> {
        let main = space.existing_relation(RelKey::main(node))?;
        let mut special = [0; META_BYTES];
        special[..4].copy_from_slice(&META_MAGIC.to_le_bytes());
        let (meta_block, meta) = space.extend(&main, kinds::BTREE_META, &special)?;
        assert_eq!(meta_block, META_BLOCK, "the relation was empty");
        let special = node::encode_special(node::NO_SIBLING, 0, 0);
        let (root, pin) = space.extend(&main, kinds::BTREE_NODE, &special)?;
        let mut mtr = main.pool().begin_mtr(2, 128)?;
        let (root_page, meta_page) = (mtr.latch(&pin), mtr.latch(&meta));
        mtr.change(root_page, &Op::InsertItem { slot: 0, bytes: &[], shifts_slots: false });
        mtr.change(
            meta_page,
            &Op::PatchBytes {
                target: PatchTarget::Special,
                offset: META_ROOT_OFFSET as u16,
                bytes: &encode_root(root, 0),
            },
        );
        mtr.commit();
        drop((pin, meta));
        Self::open(space, txns, node)
    }

    pub(crate) fn open(space: Arc<Space>, txns: TxnManager, node: RelNode) -> PgResult<Self> {
        let main_fork = space.existing_relation(RelKey::main(node))?;
        let tree = Self {
            space,
            txns,
            main_fork,
            cached_root_block_and_level: AtomicU64::new(0),
            free_blocks: FreeBlocks::default(),
            is_deduplication_on: true.into(),
            completed_vacuum_cycles: 0.into(),
            leaf_deletion_lock: ().into(),
            hnsw_graph_locks: Default::default(),
            lookup_hints: Default::default(),
        };
        tree.reload_root()?;
        Ok(tree)
    }

    /// Returns the relation file number of the index.
    #[inline]
    pub fn rel_node(&self) -> RelNode {
        self.main_fork.key().node
    }

    /// Returns the number of blocks in the index.
    #[inline]
    pub fn nblocks(&self) -> BlockNo {
        self.main_fork.nblocks()
    }

    /// Returns the number of levels above the leaves.
    pub fn height(&self) -> u16 {
        self.cached_root().1
    }

    #[inline]
    pub(crate) fn pool(&self) -> &BufferPool {
        self.main_fork.pool()
    }

    fn pin(&self, block: BlockNo) -> PgResult<PinnedPage> {
        self.space.pin(&self.main_fork, block)
    }

    fn pin_meta(&self) -> PgResult<PinnedPage> {
        self.pin(META_BLOCK)
    }

    /// Returns the cached block number and level of the root.
    #[inline]
    fn cached_root(&self) -> (BlockNo, u16) {
        let word = self.cached_root_block_and_level.load(Ordering::Acquire);
        ((word >> 16) as BlockNo, word as u16)
    }

    fn set_cached_root(&self, block: BlockNo, level: u16) {
        self.cached_root_block_and_level.store(u64::from(block) << 16 | u64::from(level), Ordering::Release);
    }

    /// Reads the root's block number and level from the meta page, and caches them.
    pub(crate) fn reload_root(&self) -> PgResult<(BlockNo, u16)> {
        let meta = self.pin_meta()?;
        let meta = meta.read();
        let (block, level) = decode_root(&meta)?;
        self.set_cached_root(block, level);
        Ok((block, level))
    }

    /// Allocates and pins a block for a new node, reusing a free block if there is one. Vacuum ignores the block until
    /// the caller calls [`BTree::mark_block_used`] or [`BTree::release_unused_block`], one of which is required.
    fn allocate_block(&self) -> PgResult<(BlockNo, PinnedPage)> {
        if let Some(block) = self.free_blocks.allocate() {
            return Ok((block, self.pin(block)?));
        }
        // Vacuum may see the block before it is used. Make it look as if it had just been deleted.
        let special = node::encode_free_block_special_area(self.txns.next_xid());
        let (block, pin) = self.space.extend(&self.main_fork, kinds::BTREE_NODE, &special)?;
        self.free_blocks.mark_allocated(block);
        Ok((block, pin))
    }

    /// Records that an allocated block is now a node of the tree.
    fn mark_block_used(&self, block: BlockNo) {
        self.free_blocks.mark_linked_into_tree(block);
    }

    /// Returns an allocated block that was not needed to the free list.
    fn release_unused_block(&self, block: BlockNo) {
        self.free_blocks.release(block);
    }
}

impl std::fmt::Debug for BTree {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BTree({:?}, {} blocks)", self.rel_node(), self.nblocks())
    }
}

fn decode_root(meta: &Page) -> PgResult<(BlockNo, u16)> {
    let special = meta.special();
    if meta.kind() != kinds::BTREE_META || special.len() != META_BYTES || u32_at(special, 0) != META_MAGIC {
        return Err(corruption_error(meta, "it is not a B-tree's meta page"));
    }
    Ok((u32_at(special, META_ROOT_OFFSET), u16_at(special, META_LEVEL_OFFSET)))
}

/// Encodes the root's block number and level, as stored on the meta page at [`META_ROOT_OFFSET`].
fn encode_root(block: BlockNo, level: u16) -> [u8; 6] {
    let mut bytes = [0; 6];
    bytes[..4].copy_from_slice(&block.to_le_bytes());
    bytes[4..].copy_from_slice(&level.to_le_bytes());
    bytes
}

/// Returns the `XX002` error for a corrupt index page.
#[cold]
fn corruption_error(page: &Page, what: &str) -> PgError {
    PgError::index_corrupted(format!("index page {} is damaged: {what}", page.page_id()))
}

/// Writes an entry's full key to `out`: its key followed by its TID. Entries are sorted by these bytes.
fn write_full_key(key: &[u8], tid: Tid, out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(key);
    out.extend(tid_bytes(tid));
}

#[inline]
fn tid_bytes(tid: Tid) -> [u8; TID_BYTES] {
    let ([a, b, c, d], [high, low]) = (tid.block.to_be_bytes(), tid.slot.to_be_bytes());
    [a, b, c, d, high, low]
}

/// Decodes the TID at the end of a full key.
#[inline]
fn tid_from_full_key(full_key: &[u8]) -> Tid {
    let bytes = full_key.last_chunk::<TID_BYTES>().expect("an entry ends with a place");
    let [a, b, c, d, high, low] = *bytes;
    Tid::new(u32::from_be_bytes([a, b, c, d]), u16::from_be_bytes([high, low]))
}
