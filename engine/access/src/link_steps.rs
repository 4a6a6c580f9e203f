//! The bound on every walk along an index's links, which damage may lead in a circle.

use redoubt_buffer::{BlockNo, Relation};
use redoubt_error::{PgError, PgResult};
use redoubt_page::Page;

/// A walk may visit so many more nodes than the index has: replay can use a block again under it.
const SPARE_STEPS: BlockNo = 64;

/// How many nodes a walk has come to. In a sound index it comes to none twice.
#[derive(Default)]
pub(crate) struct LinkSteps(BlockNo);

impl LinkSteps {
    /// Counts the step to `page`.
    #[inline]
    pub(crate) fn count(&mut self, index: &Relation, page: &Page) -> PgResult<()> {
        self.0 += 1;
        if self.0 > SPARE_STEPS && self.0 - SPARE_STEPS > index.nblocks() {
            let message = format!("index page {} is damaged: links form a cycle", page.page_id());
            return Err(PgError::damaged_index(message));
        }
        Ok(())
    }
}
