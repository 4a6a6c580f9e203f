//! A base backup: every page, each as of whenever it was read. The records of the meantime make them consistent.

use std::ops::Range;

use redoubt_client::Follower;
use redoubt_page::{PAGE_BYTES, PageId};
use serde::{Deserialize, Serialize};

use crate::error::Result;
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
    /// The name and the content of the next object.
    pub(crate) fn next_part(&mut self, follower: &Follower) -> Result<(Name, Vec<u8>)> {
        let ids: Vec<_> = self.pages.by_ref().take(PART_PAGES as usize).map(PageId::new).collect();
        let mut content = Vec::with_capacity(ids.len() * PAGE_BYTES);
        for ids in ids.chunks(READ_PAGES) {
            for mut page in follower.read_pages(ids)?.into_iter().filter(|page| page.is_initialised()) {
                page.seal(page.page_id());
                content.extend_from_slice(page.bytes());
            }
        }
        let name = self.name.images(self.name.part);
        self.name.part += 1;
        Ok((name, content))
    }
}
