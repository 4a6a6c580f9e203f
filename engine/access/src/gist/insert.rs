//! Insertion, which descends to the leaf with the lowest penalty for the new key.
//!
//! If every key on the path already covers the new key and the leaf has enough free space, only the leaf is modified.
//! Such insertions run concurrently. All other insertions run one at a time. Each uses a single mini-transaction for
//! the leaf and all ancestors that change (`split.rs`).

use redoubt_buffer::{BlockNo, PinnedPage, run_blocking};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::Op;

use crate::gist::keys::{GistColumns, index_of_lowest_penalty, union_of_two_keys};
use crate::gist::node::{Node, leaf_item};
use crate::gist::{Gist, MAX_GIST_ENTRY_BYTES, ROOT_BLOCK, corruption_error};
use crate::tuple::Tid;

/// A node on the path from the root to a leaf.
pub(super) struct PathStep {
    pub(super) block: BlockNo,
    pub(super) pin: PinnedPage,
    /// The LSN that the parent's page had when the descent moved from it to this node.
    pub(super) parent_lsn: u64,
    /// The slot of the downlink that the path follows. Unused on the leaf.
    pub(super) slot: u16,
    /// Whether the key of the downlink in `slot` already covers the key being inserted.
    pub(super) covers_new_key: bool,
}

impl Gist {
    /// Inserts an entry with the given key ([`crate::build_gist_key`]) and TID. A leaf is split if it would have less
    /// than `spare_bytes` free, so that an index build can leave space for later insertions.
    ///
    /// # Errors
    /// `54000` if the entry is too long, `XX002` if the index is corrupt, or an error from the volume.
    pub fn insert(&self, columns: &GistColumns, key: &[u8], tid: Tid, spare_bytes: usize) -> PgResult<()> {
        let item = try_encode_leaf_item(tid, key)?;
        self.pool().throttle()?;
        let mut path = self.descend(columns, key)?;
        if let Some(path) = &path
            && self.insert_into_leaf(path, &item, spare_bytes)?
        {
            return Ok(());
        }
        let _structure = self.structure_lock.try_lock().unwrap_or_else(|| {
            path = None;
            run_blocking(|| self.structure_lock.lock())
        });
        // From here on, inner nodes do not change.
        let path = match path.filter(|path| has_unchanged_inner_nodes(path)) {
            Some(path) => path,
            None => self
                .descend(columns, key)?
                .ok_or_else(|| PgError::index_corrupted("an index leads to a node that is not in it"))?,
        };
        self.insert_with_structure_lock(columns, &path, (key, &item, spare_bytes))
    }

    /// Tries to insert an item by modifying only its leaf. Returns false if ancestors must change too, or the leaf must
    /// be split.
    fn insert_into_leaf(&self, path: &[PathStep], item: &[u8], spare_bytes: usize) -> PgResult<bool> {
        let (leaf, inner) = path.split_last().expect("the way ends on a leaf");
        if !inner.iter().all(|step| step.covers_new_key) {
            return Ok(false);
        }
        let mut mtr = self.pool().begin_mtr(1, item.len() + 16)?;
        let page = mtr.latch(&leaf.pin);
        let node = Node::new(mtr.page(page))?;
        // A leaf that was split in the meantime may have a narrower key now. The root may have become an inner node.
        let is_same = !node.is_deleted()
            && node.is_leaf()
            && node.right_sibling_if_split_since(leaf.parent_lsn).is_none();
        if !is_same || !mtr.page(page).fits(item.len() + spare_bytes) {
            return Ok(false);
        }
        let slot = node.len();
        mtr.change(page, &Op::InsertItem { slot, bytes: item, shifts_slots: true });
        mtr.commit();
        Ok(true)
    }

    /// Returns the path from the root to the best leaf for `key`, or `None` if a node on it was concurrently split or
    /// deleted.
    fn descend(&self, columns: &GistColumns, key: &[u8]) -> PgResult<Option<Vec<PathStep>>> {
        let (mut block, mut parent_lsn, mut level) = (ROOT_BLOCK, u64::MAX, None);
        let mut path = Vec::new();
        loop {
            let pin = self.pin(block)?;
            let page = pin.read();
            let node = Node::new(&page)?;
            if node.is_deleted() || node.right_sibling_if_split_since(parent_lsn).is_some() {
                return Ok(None);
            }
            let links = node.header();
            if level.is_some_and(|above: u16| links.level + 1 != above) {
                return Err(corruption_error(&page, "it is not on the level below its parent's"));
            }
            let lsn = page.lsn().get();
            if links.level == 0 {
                drop(page);
                path.push(PathStep { block, pin, parent_lsn, slot: 0, covers_new_key: true });
                return Ok(Some(path));
            }
            let slot = index_of_lowest_penalty(columns, (0..node.len()).map(|slot| node.key(slot)), key)
                .ok_or_else(|| corruption_error(&page, "it has no children"))? as u16;
            let covers_new_key = union_of_two_keys(columns, node.key(slot), key) == node.key(slot);
            let child = node.child(slot);
            drop(page);
            path.push(PathStep { block, pin, parent_lsn, slot, covers_new_key });
            (block, parent_lsn, level) = (child, lsn, Some(links.level));
        }
    }
}

/// Encodes a leaf item, or fails if it is too long.
pub(super) fn try_encode_leaf_item(tid: Tid, key: &[u8]) -> PgResult<Vec<u8>> {
    let item = leaf_item(tid, key);
    if item.len() > MAX_GIST_ENTRY_BYTES {
        let bytes = item.len();
        let message =
            format!("index row size {bytes} exceeds maximum {MAX_GIST_ENTRY_BYTES} of GiST indexes");
        return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(item)
}

/// Whether a descent would still find this path. A leaf that is split or deleted changes its parent, if it has one.
fn has_unchanged_inner_nodes(path: &[PathStep]) -> bool {
    path.len() > 1 && path.windows(2).all(|pair| pair[0].pin.read().lsn().get() == pair[1].parent_lsn)
}
