//! Passes over all pages of a relation: what they hold, for `pgstattuple`, and loading them, for `pg_prewarm`.

use std::ops::Range;

use redoubt_buffer::{Access, BlockNo, Relation, Space};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use redoubt_page::{Page, PageId};

/// How a relation's space is used. Of an index, items and free bytes are those of the leaves.
#[derive(Clone, Copy, Debug, Default)]
pub struct Census {
    /// All blocks.
    pub blocks: BlockNo,
    /// Live row versions, or an index's items.
    pub live: Items,
    /// Row versions that were deleted or never committed.
    pub dead: Items,
    /// Room for more.
    pub free_bytes: u64,
    /// A B-tree's entries, several of which may share an item.
    pub entries: u64,
    /// Block and level of a B-tree's root.
    pub root: (BlockNo, u16),
    /// Nodes above the leaves.
    pub inner_pages: u64,
    /// Leaves.
    pub leaf_pages: u64,
    /// A B-tree's leaves whose right sibling has a lower block number.
    pub leaves_out_of_order: u64,
    /// Blocks outside the tree.
    pub deleted_pages: u64,
}

/// Some items.
#[derive(Clone, Copy, Debug, Default)]
pub struct Items {
    /// How many.
    pub count: u64,
    /// How long together.
    pub bytes: u64,
}

impl Items {
    pub(crate) fn add(&mut self, item: &[u8]) {
        self.count += 1;
        self.bytes += item.len() as u64;
    }
}

impl Census {
    pub(crate) fn add_leaf<'a>(&mut self, page: &Page, items: impl Iterator<Item = &'a [u8]>) {
        self.leaf_pages += 1;
        self.free_bytes += page.reclaimable_free_bytes() as u64;
        items.for_each(|item| self.live.add(item));
    }
}

/// Shows `visit` a copy of each block, reading ahead.
///
/// # Errors
/// What the volume or `visit` says; interrupts.
pub fn visit_blocks(
    space: &Space,
    relation: &Relation,
    blocks: Range<BlockNo>,
    access: Access,
    mut visit: impl FnMut(BlockNo, &Page) -> PgResult<()>,
) -> PgResult<()> {
    let (ahead, mut page) =
        (redoubt_buffer::ReadAhead::max_window(space.pool()), Page::absent(PageId::new(0)));
    for (done, block) in blocks.clone().enumerate() {
        if done.is_multiple_of(ahead) {
            interrupts::check()?;
            space.read_ahead(relation, (block..blocks.end).take(ahead), access);
        }
        page.copy_from(&space.pin_for(relation, block, access)?.read());
        visit(block, &page)?;
    }
    Ok(())
}
