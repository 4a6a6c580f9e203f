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
const PAGES_IN_MEMORY: usize = 32_768;

/// Pages being restored, held in a temporary file and a write-back cache.
pub(crate) struct ScratchPages {
    file: ScratchFile,
    /// One past the highest page number in the file.
    end: u64,
    changed: FxHashMap<PageId, Page>,
}

impl ScratchPages {
    /// Returns one past the highest page number stored.
    pub(crate) fn end(&self) -> u64 {
        self.changed.keys().map(|id| id.get() + 1).fold(self.end, u64::max)
    }

    pub(crate) fn read_copy(&self, id: PageId) -> Result<Page> {
        self.changed.get(&id).cloned().map_or_else(|| read(&self.file, self.end, id), Ok)
    }

    /// Returns a page for modification.
    pub(crate) fn page_mut(&mut self, id: PageId) -> Result<&mut Page> {
        if self.changed.len() >= PAGES_IN_MEMORY {
            self.write_changed()?;
        }
        Ok(match self.changed.entry(id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(read(&self.file, self.end, id)?),
        })
    }

    pub(crate) fn new(directory: &Path) -> Result<Self> {
        Ok(Self {
            file: ScratchFile::new(tempfile::tempfile_in(directory).map_err(scratch_error)?, PAGE_BYTES),
            end: 0,
            changed: FxHashMap::default(),
        })
    }

    pub(crate) fn write(&mut self, sealed: &Page) -> Result<()> {
        let number = sealed.page_id().get();
        self.file.write(number, sealed.bytes()).map_err(scratch_error)?;
        self.end = self.end.max(number + 1);
        Ok(())
    }

    /// Writes the changed pages to the file. Each stays in memory until its write succeeds; otherwise a full disk would
    /// cause its older version to be read.
    fn write_changed(&mut self) -> Result<()> {
        let mut changed: Vec<_> = self.changed.keys().copied().collect();
        changed.sort_unstable();
        for id in changed {
            let mut page = self.changed[&id].clone();
            page.set_checksum(id);
            self.write(&page)?;
            self.changed.remove(&id);
        }
        Ok(())
    }
}

fn read(file: &ScratchFile, end: u64, id: PageId) -> Result<Page> {
    let mut bytes = Box::new([0; PAGE_BYTES]);
    if id.get() < end {
        file.read(id.get(), &mut *bytes).map_err(scratch_error)?;
    }
    if *bytes == [0; PAGE_BYTES] {
        return Ok(Page::absent(id));
    }
    let mut page = Page::from_box(bytes);
    page.verify_and_clear_checksum(id).map_err(scratch_error)?;
    Ok(page)
}

fn scratch_error(error: impl Display) -> ArchiveError {
    ArchiveError::Scratch(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_page::{Op, PageKind, apply_op};

    #[test]
    fn a_write_that_fails_changes_no_page() {
        let named = tempfile::NamedTempFile::new().expect("a file");
        let file = ScratchFile::new(std::fs::File::open(named.path()).expect("read-only"), PAGE_BYTES);
        let mut pages = ScratchPages { file, end: 0, changed: FxHashMap::default() };
        let [hole, changed] = [1, 2].map(PageId::new);
        let page = pages.page_mut(changed).expect("a page");
        apply_op(page, &Op::Initialise { kind: PageKind::new(7), special: b"x" }).expect("it fits");
        let expected = [Page::absent(hole), page.clone()];
        assert!(pages.write_changed().is_err());
        assert!([hole, changed].map(|id| pages.read_copy(id).expect("read")) == expected);
    }

    #[test]
    fn pages_written_to_the_file_can_be_read_back() {
        let mut pages = ScratchPages::new(&std::env::temp_dir()).expect("a file");
        let [looked_at, hole, changed] = [1, 2, 3].map(PageId::new);
        pages.page_mut(looked_at).expect("a page");
        let page = pages.page_mut(changed).expect("a page");
        apply_op(page, &Op::Initialise { kind: PageKind::new(7), special: b"x" }).expect("it fits");
        let expected = [Page::absent(looked_at), Page::absent(hole), page.clone()];
        pages.write_changed().expect("written");
        assert!(
            pages.end() == 4
                && [looked_at, hole, changed].map(|id| pages.read_copy(id).expect("read")) == expected
        );
    }
}
