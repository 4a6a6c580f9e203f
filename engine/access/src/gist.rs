//! Generalized search trees (Hellerstein, Naughton and Pfeffer, 1995) that can be searched concurrently with splits
//! (Kornacker, Mohan and Hellerstein, "Concurrency and Recovery in Generalized Search Trees", 1997; PostgreSQL's gist).
//!
//! An inner entry has a child and a key that covers the child's whole subtree. The meaning of keys is defined by
//! operator classes ([`redoubt_functions::GistClass`]), one per column. See `README.md` for splits and the locking
//! rules.

mod build;
mod check;
mod insert;
mod keys;
mod node;
mod search;
mod split;
mod vacuum;

pub use build::GistBuilder;
pub use keys::{
    GistColumns, GistCondition, GistTest, build_gist_key, is_coarser_gist_key, write_gist_curve_position,
};
pub use search::{GistEntry, GistSearch, gist_distance_rank};

use std::sync::Arc;

use parking_lot::Mutex;
use redoubt_buffer::{BlockNo, BufferPool, PinnedPage, RelKey, RelNode, Relation, Space, kinds};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::GistClass;
use redoubt_page::Page;
use redoubt_txn::TxnManager;

use crate::free_blocks::FreeBlocks;
use crate::gist::node::{FLAG_FREE, Node, NodeHeader};

/// The maximum size of an entry, including its TID. It is small enough that both halves of a split node always fit on
/// their pages, as do the keys that the split changes.
pub const MAX_GIST_ENTRY_BYTES: usize = 2000;

/// The root's block, which never changes. When the root is split, its entries move to two new child nodes.
const ROOT_BLOCK: BlockNo = 0;

/// The storage of a GiST index. All users share one handle per index, obtained from [`crate::Engine::gist`].
pub struct Gist {
    space: Arc<Space>,
    txns: TxnManager,
    main_fork: Arc<Relation>,
    free_blocks: FreeBlocks,
    /// Held while inner nodes are being modified.
    structure_lock: Mutex<()>,
}

impl Gist {
    /// Creates an empty root in a new relation.
    pub(crate) fn create(space: Arc<Space>, txns: TxnManager, node: RelNode) -> PgResult<Self> {
        let main = space.existing_relation(RelKey::main(node))?;
        let (root, _) = space.extend(&main, kinds::GIST_NODE, &NodeHeader::for_level(0).encode())?;
        assert_eq!(root, ROOT_BLOCK, "the relation was empty");
        Self::open(space, txns, node)
    }

    pub(crate) fn open(space: Arc<Space>, txns: TxnManager, node: RelNode) -> PgResult<Self> {
        let main_fork = space.existing_relation(RelKey::main(node))?;
        let tree = Self {
            space,
            txns,
            main_fork,
            free_blocks: FreeBlocks::default(),
            structure_lock: Mutex::default(),
        };
        Node::new(&tree.pin(ROOT_BLOCK)?.read())?;
        Ok(tree)
    }

    /// Returns the relation file number of the index.
    pub fn rel_node(&self) -> RelNode {
        self.main_fork.key().node
    }

    /// Returns the number of blocks in the index.
    pub fn nblocks(&self) -> BlockNo {
        self.main_fork.nblocks()
    }

    /// Returns the number of levels above the leaves.
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume.
    pub fn height(&self) -> PgResult<u16> {
        let pin = self.pin(ROOT_BLOCK)?;
        let page = pin.read();
        Ok(Node::new(&page)?.header().level)
    }

    /// Returns a key that covers all values of a column, including those of dead rows, or `None` if the column has only
    /// NULLs.
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume.
    pub fn root_key(&self, column: usize, class: &dyn GistClass) -> PgResult<Option<Vec<u8>>> {
        let pin = self.pin(ROOT_BLOCK)?;
        let page = pin.read();
        let root = Node::new(&page)?;
        let mut keys =
            (0..root.len()).filter_map(|slot| keys::key_columns(root.key(slot)).nth(column).flatten());
        let Some(mut all) = keys.next().map(<[u8]>::to_vec) else { return Ok(None) };
        keys.for_each(|key| class.union_with(&mut all, key));
        Ok(Some(all))
    }

    fn pool(&self) -> &BufferPool {
        self.main_fork.pool()
    }

    fn pin(&self, block: BlockNo) -> PgResult<PinnedPage> {
        self.space.pin(&self.main_fork, block)
    }

    /// Allocates and pins a block for a new node, reusing a free block if there is one.
    fn allocate_block(&self) -> PgResult<(BlockNo, PinnedPage)> {
        if let Some(block) = self.free_blocks.allocate() {
            return Ok((block, self.pin(block)?));
        }
        // Vacuum may see the block before it is used. Make it look as if it had just been deleted.
        let special =
            NodeHeader { flags: FLAG_FREE, deletion_xid: self.txns.next_xid(), ..NodeHeader::for_level(0) };
        let (block, pin) = self.space.extend(&self.main_fork, kinds::GIST_NODE, &special.encode())?;
        self.free_blocks.mark_allocated(block);
        Ok((block, pin))
    }
}

impl std::fmt::Debug for Gist {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Gist({:?}, {} blocks)", self.rel_node(), self.nblocks())
    }
}

/// Returns the `XX002` error for a corrupt index page.
#[cold]
fn corruption_error(page: &Page, what: &str) -> PgError {
    PgError::index_corrupted(format!("index page {} is damaged: {what}", page.page_id()))
}
