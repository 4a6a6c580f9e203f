//! How a reader keeps what the space allocator has in memory: it reads again the pages that records have changed.

use redoubt_error::PgResult;
use redoubt_page::PageId;

use super::control::CONTROL_PAGE;
use super::directory;
use super::extents::Allocator;
use super::{RelKey, Relation, Space};

impl Space {
    /// Reads a relation's bounds again. A reader's pages are ahead of them until [`Space::after_replay`].
    ///
    /// # Errors
    /// What the volume says.
    pub fn reload(&self, relation: &Relation) -> PgResult<()> {
        relation.reload(&self.pool)
    }

    /// Records have been applied to these pages (sorted). Called before a snapshot can see them. Returns the relation forks that
    /// are new; [`Space::take_removed`] tells what has gone.
    ///
    /// # Errors
    /// What the volume says.
    pub fn after_replay(&self, changed: &[PageId]) -> PgResult<Vec<RelKey>> {
        if changed.first() == Some(&CONTROL_PAGE) {
            self.control.reload();
            *self.allocator.lock() = Allocator::open(&self.control);
        }
        let pages = directory::read_changed(self, changed)?;
        let added = if pages.is_empty() { Vec::new() } else { self.directory.write().update(pages)? };
        let resized = self.directory.read().open_with_roots(changed);
        resized.iter().try_for_each(|relation| relation.reload(&self.pool))?;
        Ok(added)
    }
}
