//! The pages of a volume while they are put together: in a nameless file, and those that were changed last in memory.

use std::collections::hash_map::Entry;
use std::fmt::Display;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use redoubt_client::{PendingRecord, Volume};
use redoubt_page::{Lsn, MAX_MTR_PAGES, Op, OpsBuf, PAGE_BYTES, Page, PageId};
use rustc_hash::FxHashMap;

use crate::error::{ArchiveError, Result};
use crate::restore::Progress;

/// 256 MiB.
const PAGES_IN_MEMORY: usize = 32_768;

/// See the module.
pub struct Pages {
    file: File,
    /// The file has no page from this one on.
    end: u64,
    changed: FxHashMap<PageId, Page>,
}

impl Pages {
    /// Writes them all to a volume that is empty, and from which this instance never reads. Its LSNs must begin above
    /// those of the pages, since indexes keep LSNs in their pages and compare them.
    ///
    /// # Errors
    /// When the volume or the file fails.
    pub fn fill(mut self, volume: &Volume, progress: Progress<'_>) -> Result<()> {
        self.write_changed()?;
        volume.set_read_floor(Lsn::MAX);
        let mut last = Lsn::ZERO;
        for first in (0..self.end).step_by(MAX_MTR_PAGES) {
            let end = self.end.min(first + MAX_MTR_PAGES as u64);
            let mut records = Vec::new();
            for id in (first..end).map(PageId::new) {
                let page = read(&self.file, self.end, id)?;
                if page.is_initialised() {
                    let mut ops = OpsBuf::default();
                    ops.push(&Op::FullImage { bytes: page.bytes() });
                    records.push(PendingRecord { page: id, prev_page_lsn: Lsn::ZERO, ops });
                }
            }
            if !records.is_empty() {
                volume.reserve_pages(PageId::new(end - 1))?;
                let bytes: usize = records.iter().map(|record| record.ops.len_bytes()).sum();
                last = volume
                    .append(volume.reserve(records.len() as u32, bytes as u32)?, &mut records, |_, _| {})
                    .cpl;
            }
            progress(end, self.end);
        }
        Ok(volume.wait_durable_blocking(last)?)
    }

    /// A page, to be looked at or changed.
    ///
    /// # Errors
    /// When the file fails.
    pub fn page(&mut self, id: PageId) -> Result<&mut Page> {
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
            file: tempfile::tempfile_in(directory).map_err(failed)?,
            end: 0,
            changed: FxHashMap::default(),
        })
    }

    pub(crate) fn write(&mut self, sealed: &Page) -> Result<()> {
        let number = sealed.page_id().get();
        self.end = self.end.max(number + 1);
        self.file.write_all_at(sealed.bytes(), number * PAGE_BYTES as u64).map_err(failed)
    }

    fn write_changed(&mut self) -> Result<()> {
        let mut changed: Vec<_> = self.changed.drain().collect();
        changed.sort_unstable_by_key(|(id, _)| *id);
        changed.into_iter().try_for_each(|(id, mut page)| {
            page.seal(id);
            self.write(&page)
        })
    }
}

fn read(file: &File, end: u64, id: PageId) -> Result<Page> {
    let mut bytes = Box::new([0; PAGE_BYTES]);
    if id.get() < end {
        file.read_exact_at(&mut *bytes, id.get() * PAGE_BYTES as u64).map_err(failed)?;
    }
    if *bytes == [0; PAGE_BYTES] {
        return Ok(Page::absent(id));
    }
    let mut page = Page::from_box(bytes);
    page.unseal(id).map_err(failed)?;
    Ok(page)
}

fn failed(error: impl Display) -> ArchiveError {
    ArchiveError::Scratch(error.to_string())
}
