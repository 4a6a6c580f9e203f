//! How a reader keeps what the space allocator has in memory: it reads again the pages that records have changed.

use redoubt_error::PgResult;
use redoubt_page::PageId;

use super::control::CONTROL_PAGE;
use super::directory::Directory;
use super::extents::Allocator;
use super::{Relation, Space};

impl Space {
    /// Reads a relation's bounds again. A reader's pages are ahead of them until [`Space::after_replay`].
    ///
    /// # Errors
    /// What the volume says.
    pub fn reload(&self, relation: &Relation) -> PgResult<()> {
        relation.reload(&self.pool)
    }

    /// Records have been applied to these pages (sorted). Called before a snapshot can see them. Returns whether relations
    /// may have come or gone.
    ///
    /// # Errors
    /// What the volume says.
    pub fn after_replay(&self, changed: &[PageId]) -> PgResult<bool> {
        if changed.first() == Some(&CONTROL_PAGE) {
            self.control.reload();
            *self.allocator.lock() = Allocator::open(&self.control);
        }
        let has_new_directory = self.directory.read().lies_on_any(changed);
        if has_new_directory {
            let directory = Directory::open(&self.pool)?;
            self.directory.write().replace(directory);
        }
        let resized = self.directory.read().open_with_roots(changed);
        resized.iter().try_for_each(|relation| relation.reload(&self.pool))?;
        Ok(has_new_directory)
    }
}
