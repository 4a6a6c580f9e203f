//! A base backup: every page, each as of whenever it was read. The records of the meantime make them consistent.
//! An incremental one leaves out the pages that have not changed since its parent, a full one, began.

use std::ops::Range;

use redoubt_client::Follower;
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId};
use serde::{Deserialize, Serialize};

use crate::error::{Result, damaged};
use crate::name::Name;

/// Object `n` has those of the pages from `n` times this on that were ever written.
pub(crate) const PART_PAGES: u64 = 512;
/// Pages asked for together.
const READ_PAGES: usize = 32;

/// What a restored volume is made like.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// The format of the data directory.
    pub format_version: u32,
    /// Pages in each segment.
    pub segment_pages: u64,
}

/// A base backup under way.
pub(crate) struct Copying {
    /// Its name, but for where and when it ends.
    pub(crate) name: Name,
    /// The pages still to be read. Those that the volume gains meanwhile are in the log from their first record on.
    pub(crate) pages: Range<u64>,
}

impl Copying {
    /// The name and the content of the next object, and the highest LSN in it.
    pub(crate) fn next_part(&mut self, follower: &Follower) -> Result<(Name, Vec<u8>, Lsn)> {
        let ids: Vec<_> = self.pages.by_ref().take(PART_PAGES as usize).map(PageId::new).collect();
        let (mut content, mut highest) = (Vec::with_capacity(ids.len() * PAGE_BYTES), Lsn::ZERO);
        let parent = self.name.parent_images(self.name.part);
        let is_needed =
            |page: &Page| page.is_initialised() && parent.is_none_or(|parent| page.lsn() > parent.after);
        for ids in ids.chunks(READ_PAGES) {
            for mut page in follower.read_pages(ids)?.into_iter().filter(is_needed) {
                highest = highest.max(page.lsn());
                page.seal(page.page_id());
                content.extend_from_slice(page.bytes());
            }
        }
        let name = self.name.images(self.name.part);
        self.name.part += 1;
        Ok((name, content, highest))
    }
}

/// The pages in an object of images, checked and still sealed.
pub(crate) fn images_in(name: &Name, content: &[u8]) -> Result<Vec<Page>> {
    let check = |image| {
        let page = Page::from_slice(image).map_err(|error| damaged(name, error))?;
        page.verify(page.page_id()).map_err(|error| damaged(name, error))?;
        if page.page_id().get() / PART_PAGES != name.part {
            return Err(damaged(name, format!("page {} does not belong there", page.page_id())));
        }
        Ok(page)
    };
    content.chunks(PAGE_BYTES).map(check).collect()
}
