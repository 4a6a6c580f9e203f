//! Read-ahead in relations. These calls are only hints: they skip blocks that do not exist, and errors are reported
//! only when a block is pinned.

use redoubt_error::PgResult;
use redoubt_page::PageId;

use super::{BlockNo, Fork, RelKey, RelNode, Relation, Space};
use crate::{AccessHint, PinnedPage, ReadAhead};

impl Space {
    /// Starts prefetching blocks that will be needed soon. No latch may be held.
    pub fn read_ahead(
        &self,
        relation: &Relation,
        blocks: impl IntoIterator<Item = BlockNo>,
        access: AccessHint,
    ) {
        relation.pool().start_fetch(&Vec::from_iter(self.block_page_ids(relation, blocks)), access);
    }

    /// Whether a block is neither cached nor being fetched. Never blocks.
    pub fn must_fetch(&self, relation: &Relation, block: BlockNo) -> bool {
        relation.cached_block_page_id(block).is_none_or(|id| relation.pool().needs_read_io(id))
    }

    /// Returns the page IDs of the given blocks. It skips blocks that do not exist, or whose extent map page cannot be
    /// read.
    pub fn block_page_ids(
        &self,
        relation: &Relation,
        blocks: impl IntoIterator<Item = BlockNo>,
    ) -> impl Iterator<Item = PageId> {
        let existing = relation.first_block()..relation.nblocks();
        blocks
            .into_iter()
            .filter(move |block| existing.contains(block))
            .map_while(|block| self.block_page_id(relation, block).ok())
    }

    /// Pins a block. If it must be fetched from storage, a window of the `following` blocks is fetched with it.
    ///
    /// # Errors
    /// Fails only if the requested block cannot be read.
    #[inline]
    pub fn pin_and_read_ahead(
        &self,
        relation: &Relation,
        block: BlockNo,
        ahead: &mut ReadAhead,
        following: impl Iterator<Item = BlockNo>,
    ) -> PgResult<PinnedPage> {
        let id = self.block_page_id(relation, block)?;
        if let Ok(pin) = relation
            .read_stats
            .count_block_hit_or_read(|| relation.pool().pin_cached(id, AccessHint::Normal).ok_or(()))
        {
            return Ok(pin);
        }
        if self.must_fetch(relation, block)
            && let window @ 1.. = ahead.grow_window(relation.pool())
        {
            let blocks = following.take(window).chain([block]);
            relation
                .pool()
                .fetch_ahead(&Vec::from_iter(self.block_page_ids(relation, blocks)), AccessHint::Normal);
        }
        self.pin(relation, block)
    }

    /// Opens those of the given tables and indexes that are not open yet, in one round trip. Then starts prefetching
    /// the first `first_blocks` blocks of each, up to a sixteenth of the pool.
    pub fn prefetch_relations(&self, nodes: impl IntoIterator<Item = RelNode>, first_blocks: BlockNo) {
        let max_pages = self.pool.capacity_pages() / 16;
        let keys = nodes
            .into_iter()
            .flat_map(|node| [Fork::Main, Fork::Visibility].map(|fork| RelKey { node, fork }));
        let root = |key| {
            self.directory.read().find(key).filter(|entry| entry.relation.is_none()).map(|entry| entry.root)
        };
        let (keys, roots): (Vec<_>, Vec<_>) =
            keys.filter_map(|key| Some((key, root(key)?))).take(max_pages).unzip();
        self.pool.fetch_ahead(&roots, AccessHint::Normal);
        let mut pages = Vec::new();
        for relation in keys.into_iter().map_while(|key| self.relation(key).ok()).flatten() {
            pages.extend(
                self.block_page_ids(&relation, 0..first_blocks.min(relation.nblocks()))
                    .take(max_pages - pages.len()),
            );
        }
        self.pool.start_fetch(&pages, AccessHint::Normal);
    }
}
