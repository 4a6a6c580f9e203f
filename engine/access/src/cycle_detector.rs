//! Bounds every traversal of an index's links, which may form a cycle if the index is corrupt.

use redoubt_buffer::{BlockNo, Relation};
use redoubt_error::{PgError, PgResult};
use redoubt_page::Page;

/// How many more steps a traversal may take than the index has blocks. On a read replica, replay can reuse a block
/// during a traversal, so the same block may be visited again.
const MAX_STEPS_BEYOND_BLOCK_COUNT: BlockNo = 64;

/// Counts the nodes that a traversal has visited, to detect link cycles. In a valid index, no node is visited twice.
#[derive(Default)]
pub(crate) struct CycleDetector(BlockNo);

impl CycleDetector {
    /// Counts a step to `page`, and fails if the traversal has taken too many steps, which indicates a cycle.
    #[inline]
    pub(crate) fn count_step(&mut self, index: &Relation, page: &Page) -> PgResult<()> {
        self.0 += 1;
        if self.0 > MAX_STEPS_BEYOND_BLOCK_COUNT && self.0 - MAX_STEPS_BEYOND_BLOCK_COUNT > index.nblocks() {
            let message = format!("index page {} is damaged: links form a cycle", page.page_id());
            return Err(PgError::index_corrupted(message));
        }
        Ok(())
    }
}
