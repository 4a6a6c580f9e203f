//! Keeps a reader's in-memory allocator state current, by rereading the pages that replayed records have changed.

use redoubt_error::PgResult;
use redoubt_page::PageId;

use super::control::CONTROL_PAGE;
use super::directory;
use super::extents::Allocator;
use super::{RelKey, Relation, Space};

impl Space {
    /// Reloads a relation's cached block range from its pages. On a reader, the pages can be ahead of the cached range
    /// until [`Space::refresh_after_replay`] runs.
    ///
    /// # Errors
    /// Fails if the relation's root page cannot be read.
    pub fn reload_relation_bounds(&self, relation: &Relation) -> PgResult<()> {
        relation.reload()
    }

    /// Updates the in-memory state after records were applied to the `changed` pages (sorted). It must be called before
    /// a snapshot can see the changes. Returns the new relation forks; [`Space::take_removed_relations`] returns the
    /// removed relations.
    ///
    /// # Errors
    /// Fails if the volume cannot be read.
    pub fn refresh_after_replay(&self, changed: &[PageId]) -> PgResult<Vec<RelKey>> {
        if changed.first() == Some(&CONTROL_PAGE) {
            self.control.reload_from_page();
            *self.allocator.lock() = Allocator::open(&self.control);
        }
        let pages = directory::read_changed_pages(self, changed)?;
        let added = if pages.is_empty() { Vec::new() } else { self.directory.write().update(pages)? };
        let resized = self.directory.read().open_relations_with_roots(changed);
        resized.iter().try_for_each(|relation| relation.reload())?;
        Ok(added)
    }
}
