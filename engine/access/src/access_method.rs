//! Operations that all indexes support, regardless of their page format.

use redoubt_buffer::BlockNo;
use redoubt_error::PgResult;
use redoubt_txn::Horizon;

use crate::btree::{BTree, IndexVacuumStats};
use crate::gist::Gist;
use crate::tuple::Tid;

/// The on-page structure of an index. Several of PostgreSQL's access methods may share one kind: for example, hash
/// indexes are B-trees of hash codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexKind {
    /// A B-tree, whose entries are sorted by the bytes of their keys.
    BTree,
    /// A generalized search tree, in which each inner key covers all entries of its subtree.
    Gist,
}

/// An open index of any kind, for callers that maintain it but do not search it.
pub trait AccessMethod: Send + Sync {
    /// Returns the number of blocks in the index.
    fn nblocks(&self) -> BlockNo;

    /// Returns the number of levels above the leaves.
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume.
    fn height(&self) -> PgResult<u16>;

    /// Removes the entries for whose TIDs `is_dead` returns true. Only one vacuum may run on an index at a time.
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume.
    fn vacuum(&self, horizon: &Horizon, is_dead: &mut dyn FnMut(Tid) -> bool) -> PgResult<IndexVacuumStats>;
}

impl AccessMethod for BTree {
    fn nblocks(&self) -> BlockNo {
        BTree::nblocks(self)
    }

    fn height(&self) -> PgResult<u16> {
        Ok(BTree::height(self))
    }

    fn vacuum(&self, horizon: &Horizon, is_dead: &mut dyn FnMut(Tid) -> bool) -> PgResult<IndexVacuumStats> {
        BTree::vacuum(self, horizon, is_dead)
    }
}

impl AccessMethod for Gist {
    fn nblocks(&self) -> BlockNo {
        Gist::nblocks(self)
    }

    fn height(&self) -> PgResult<u16> {
        Gist::height(self)
    }

    fn vacuum(&self, horizon: &Horizon, is_dead: &mut dyn FnMut(Tid) -> bool) -> PgResult<IndexVacuumStats> {
        Gist::vacuum(self, horizon, is_dead)
    }
}
