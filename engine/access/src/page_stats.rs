//! Passes over all pages of a relation, to collect statistics for `pgstattuple` and to load the pages for `pg_prewarm`.

use std::ops::Range;

use redoubt_buffer::{AccessHint, BlockNo, Relation, Space};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use redoubt_page::{Page, PageId};

/// Statistics on a relation's space usage. For an index, the items and free bytes are those of the leaves.
#[derive(Clone, Copy, Debug, Default)]
pub struct RelationPageStats {
    /// The total number of blocks.
    pub block_count: BlockNo,
    /// The count and size of a table's live row versions, or of an index's items.
    pub live_items: ItemTotals,
    /// The count and size of the row versions that were deleted or never committed.
    pub dead_items: ItemTotals,
    /// The free space, in bytes.
    pub free_bytes: u64,
    /// The number of B-tree entries. Several entries may share one item.
    pub entry_count: u64,
    /// The block number and level of a B-tree's root.
    pub root_block_and_level: (BlockNo, u16),
    /// The number of inner nodes.
    pub inner_pages: u64,
    /// The number of leaves.
    pub leaf_pages: u64,
    /// The number of B-tree leaves whose right sibling has a lower block number.
    pub leaves_out_of_order: u64,
    /// The number of blocks that are not part of the tree.
    pub deleted_pages: u64,
}

/// The number and total size of a set of page items.
#[derive(Clone, Copy, Debug, Default)]
pub struct ItemTotals {
    /// The number of items.
    pub count: u64,
    /// The total size of the items.
    pub total_bytes: u64,
}

impl ItemTotals {
    pub(crate) fn add(&mut self, item: &[u8]) {
        self.count += 1;
        self.total_bytes += item.len() as u64;
    }
}

impl RelationPageStats {
    pub(crate) fn add_leaf<'a>(&mut self, page: &Page, items: impl Iterator<Item = &'a [u8]>) {
        self.leaf_pages += 1;
        self.free_bytes += page.reclaimable_free_bytes() as u64;
        items.for_each(|item| self.live_items.add(item));
    }
}

/// Calls `visit` with a copy of each block, reading ahead.
///
/// # Errors
/// An error from the volume or from `visit`, or an interrupt.
pub fn visit_blocks(
    space: &Space,
    relation: &Relation,
    blocks: Range<BlockNo>,
    access: AccessHint,
    mut visit: impl FnMut(BlockNo, &Page) -> PgResult<()>,
) -> PgResult<()> {
    let (ahead, mut page) =
        (redoubt_buffer::ReadAhead::max_window(relation.pool()), Page::never_written(PageId::new(0)));
    for (done, block) in blocks.clone().enumerate() {
        if done.is_multiple_of(ahead) {
            interrupts::check()?;
            space.read_ahead(relation, (block..blocks.end).take(ahead), access);
        }
        page.copy_from(&space.pin_with_hint(relation, block, access)?.read());
        visit(block, &page)?;
    }
    Ok(())
}
