//! Reports on a node's own copies of pages, so that the writer can compare the copies of different nodes (decision 95).
//!
//! This code neither uses cached pages nor causes new page images to be written. The nodes of a shard share cached
//! pages and new images, so either would hide a difference between the nodes.

use std::rc::Rc;

use futures_util::stream::{self, StreamExt};
use redoubt_io::Storage;
use redoubt_page::{Lsn, PageId, PgId};
use redoubt_protocol::{
    CopyReport, Message, PageCopy, PageReplay, RangeReply, ReadPage, ReadRange, SenderId,
};

use super::Shard;
use super::materialise::MaterialiseError;
use crate::error::ShardError;
use crate::page_work::PageJobPool;
use crate::signal::yield_now;
use crate::time_slice::yield_if_time_slice_used;

/// The maximum number of pages of one request that are read concurrently.
const MAX_CONCURRENT_PAGE_READS: usize = 4;

impl<S: Storage> Shard<S> {
    pub(super) async fn report_page_copies(
        &self,
        slot: usize,
        to: SenderId,
        range: ReadRange,
    ) -> Result<(), ShardError> {
        let ReadRange { first_page_request: first_read, page_mask, reply_format, .. } = range;
        let (pg, mut report, mut last) = (first_read.to.pg, CopyReport::default(), first_read.page);
        let replay = async |page: PageId| {
            (page, self.replay_local_page_copy(slot, pg, page, first_read.read_point).await)
        };
        let mut pages = stream::iter(ReadRange::pages(first_read.page, page_mask))
            .map(replay)
            .buffered(MAX_CONCURRENT_PAGE_READS);
        while let Some((page, replayed)) = pages.next().await {
            match replayed {
                Ok(replay) => report.copies.push(Some(PageCopy::new(replay, reply_format))),
                Err(rot @ (MaterialiseError::DamagedImage | MaterialiseError::DamagedBlock(_))) => {
                    self.record_damage(slot, pg, page, rot);
                    report.copies.push(None);
                }
                Err(error) => {
                    return self.reject_failed_read(slot, to, ReadPage { page, ..first_read }, error);
                }
            }
            last = page;
            // Yield to commits and readers.
            yield_now().await;
        }
        match self.next_stored_page(slot, pg, last).await {
            Ok(next) => report.next_stored_page = next,
            Err(error) => return self.reject_failed_read(slot, to, first_read, error),
        }
        let reply = RangeReply {
            from: first_read.to,
            request: first_read.request,
            encoded_pages: report.encode().into(),
        };
        self.outgoing.borrow_mut().push(to, Message::RangeReply(reply));
        Ok(())
    }

    /// Applies the node's log records up to `upto` to the node's stored image of a page. A record that cannot be
    /// applied is not an error.
    async fn replay_local_page_copy(
        &self,
        slot: usize,
        pg: PgId,
        page: PageId,
        upto: Lsn,
    ) -> Result<PageReplay, MaterialiseError> {
        let attempt = async || {
            let image = self.stored_image(PageJobPool::RUN_INLINE, slot, page).await?;
            if image.lsn() > upto {
                return Err(MaterialiseError::ImageTooNew(image.lsn()));
            }
            let found = self.find_records(pg, page, image.lsn(), upto).await?;
            Ok(self.replay_records_at(PageJobPool::RUN_INLINE, slot, pg, image, &found).await?.0)
        };
        loop {
            yield_if_time_slice_used().await;
            let contained = self.applied_lsn(slot, pg);
            let replayed = attempt().await;
            // Check that no records were recycled during the read (README, rule 21).
            if self.nodes[slot].needs_rebuild.get() {
                return Err(MaterialiseError::LostStore);
            }
            if self.is_log_only(pg) {
                return Err(MaterialiseError::RecordsTrimmed);
            }
            if self.applied_lsn(slot, pg) == contained {
                return replayed;
            }
        }
    }

    async fn next_stored_page(
        &self,
        slot: usize,
        pg: PgId,
        after: PageId,
    ) -> Result<Option<PageId>, MaterialiseError> {
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        let next = store.page_ids_in_range(after.get() + 1..u64::MAX, 1).await;
        let next = next.map_err(|error| self.handle_store_error(slot, error))?;
        Ok(next.first().copied().filter(|page| self.pg_of_page(*page) == Some(pg)))
    }
}
