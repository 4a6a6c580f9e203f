//! Scratch storage for a volume's pages while they are being restored: an anonymous temporary file, with the most
//! recently changed pages in memory.

use std::collections::hash_map::Entry;
use std::fmt::Display;
use std::path::Path;

use redoubt_crypto::ScratchFile;
use redoubt_page::{PAGE_BYTES, Page, PageId};
use rustc_hash::FxHashMap;

use crate::error::{ArchiveError, Result};

/// The maximum number of changed pages kept in memory (256 MiB).
const MAX_PAGES_IN_MEMORY: usize = 32_768;

/// Pages being restored, held in a temporary file and a write-back cache.
pub(crate) struct ScratchPages {
    file: ScratchFile,
    /// One past the highest page number in the file.
    file_page_count: u64,
    dirty_pages: FxHashMap<PageId, Page>,
}

impl ScratchPages {
    /// Returns one past the highest page number stored.
    pub(crate) fn page_count(&self) -> u64 {
        self.dirty_pages.keys().map(|id| id.get() + 1).fold(self.file_page_count, u64::max)
    }

    pub(crate) fn page_copy(&self, id: PageId) -> Result<Page> {
        self.dirty_pages
            .get(&id)
            .cloned()
            .map_or_else(|| read_scratch_page(&self.file, self.file_page_count, id), Ok)
    }

    /// Returns a page for modification.
    pub(crate) fn page_mut(&mut self, id: PageId) -> Result<&mut Page> {
        if self.dirty_pages.len() >= MAX_PAGES_IN_MEMORY {
            self.write_dirty_pages()?;
        }
        Ok(match self.dirty_pages.entry(id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(read_scratch_page(&self.file, self.file_page_count, id)?),
        })
    }

    pub(crate) fn new(directory: &Path) -> Result<Self> {
        Ok(Self {
            file: ScratchFile::new(tempfile::tempfile_in(directory).map_err(scratch_file_error)?, PAGE_BYTES),
            file_page_count: 0,
            dirty_pages: FxHashMap::default(),
        })
    }

    pub(crate) fn write(&mut self, sealed: &Page) -> Result<()> {
        let number = sealed.page_id().get();
        self.file.write(number, sealed.bytes()).map_err(scratch_file_error)?;
        self.file_page_count = self.file_page_count.max(number + 1);
        Ok(())
    }

    /// Writes the changed pages to the file. Each page stays in memory until its write succeeds. Otherwise, after a
    /// write failed on a full disk, a read would return the page's older version.
    fn write_dirty_pages(&mut self) -> Result<()> {
        let mut changed: Vec<_> = self.dirty_pages.keys().copied().collect();
        changed.sort_unstable();
        for id in changed {
            let mut page = self.dirty_pages[&id].clone();
            page.set_checksum(id);
            self.write(&page)?;
            self.dirty_pages.remove(&id);
        }
        Ok(())
    }
}

fn read_scratch_page(file: &ScratchFile, end: u64, id: PageId) -> Result<Page> {
    let mut bytes = Box::new([0; PAGE_BYTES]);
    if id.get() < end {
        file.read(id.get(), &mut *bytes).map_err(scratch_file_error)?;
    }
    if *bytes == [0; PAGE_BYTES] {
        return Ok(Page::never_written(id));
    }
    let mut page = Page::from_box(bytes);
    page.verify_and_clear_checksum(id).map_err(scratch_file_error)?;
    Ok(page)
}

fn scratch_file_error(error: impl Display) -> ArchiveError {
    ArchiveError::ScratchFile(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_page::{Op, PageKind, apply_op};

    #[test]
    fn a_write_that_fails_changes_no_page() {
        let named = tempfile::NamedTempFile::new().expect("a file");
        let file = ScratchFile::new(std::fs::File::open(named.path()).expect("read-only"), PAGE_BYTES);
        let mut pages = ScratchPages { file, file_page_count: 0, dirty_pages: FxHashMap::default() };
        let [hole, changed] = [1, 2].map(PageId::new);
        let page = pages.page_mut(changed).expect("a page");
        apply_op(page, &Op::Initialise { kind: PageKind::new(7), special: b"x" }).expect("it fits");
        let expected = [Page::never_written(hole), page.clone()];
        assert!(pages.write_dirty_pages().is_err());
        assert!([hole, changed].map(|id| pages.page_copy(id).expect("read")) == expected);
    }

    #[test]
    fn pages_written_to_the_file_can_be_read_back() {
        let mut pages = ScratchPages::new(&std::env::temp_dir()).expect("a file");
        let [looked_at, hole, changed] = [1, 2, 3].map(PageId::new);
        pages.page_mut(looked_at).expect("a page");
        let page = pages.page_mut(changed).expect("a page");
        apply_op(page, &Op::Initialise { kind: PageKind::new(7), special: b"x" }).expect("it fits");
        let expected = [Page::never_written(looked_at), Page::never_written(hole), page.clone()];
        pages.write_dirty_pages().expect("written");
        assert!(
            pages.page_count() == 4
                && [looked_at, hole, changed].map(|id| pages.page_copy(id).expect("read")) == expected
        );
    }
}
