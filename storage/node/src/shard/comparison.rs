//! Reports on a node's own copies of pages, for the writer to compare (decision 95).
//!
//! This code neither uses the page cache nor triggers new images. The nodes of a shard share both, so either would hide
//! a difference.

use std::rc::Rc;

use futures_util::stream::{self, StreamExt};
use redoubt_io::Storage;
use redoubt_page::{Lsn, PageId, PgId};
use redoubt_protocol::{CopyReport, Message, Origin, PageCopy, PageReplay, RangeReply, ReadPage, ReadRange};

use super::Shard;
use super::materialise::MakeError;
use crate::error::ShardError;
use crate::page_work::PageWork;
use crate::signal::step_back;
use crate::slice::yield_if_due;

/// The maximum number of pages of one request that are read concurrently.
const PAGES_AT_ONCE: usize = 4;

impl<S: Storage> Shard<S> {
    pub(super) async fn report_copies(
        &self,
        slot: usize,
        to: Origin,
        range: ReadRange,
    ) -> Result<(), ShardError> {
        let ReadRange { first, wanted, form, .. } = range;
        let (pg, mut report, mut last) = (first.to.pg, CopyReport::default(), first.page);
        let replay =
            async |page: PageId| (page, self.replay_own_copy(slot, pg, page, first.read_point).await);
        let mut pages =
            stream::iter(ReadRange::pages(first.page, wanted)).map(replay).buffered(PAGES_AT_ONCE);
        while let Some((page, replayed)) = pages.next().await {
            match replayed {
                Ok(replay) => report.copies.push(Some(PageCopy::new(replay, form))),
                Err(rot @ (MakeError::DamagedImage | MakeError::DamagedBlock(_))) => {
                    self.note_damage(slot, pg, page, rot);
                    report.copies.push(None);
                }
                Err(error) => return self.refuse_unmade(slot, to, ReadPage { page, ..first }, error),
            }
            last = page;
            // Yield to commits and readers.
            step_back().await;
        }
        match self.next_stored_page(slot, pg, last).await {
            Ok(next) => report.next_stored = next,
            Err(error) => return self.refuse_unmade(slot, to, first, error),
        }
        let reply = RangeReply { from: first.to, request: first.request, parts: report.encode().into() };
        self.outgoing.borrow_mut().push(to, Message::RangeReply(reply));
        Ok(())
    }

    /// Replays the node's records up to `upto` on its stored image, as far as they apply.
    async fn replay_own_copy(
        &self,
        slot: usize,
        pg: PgId,
        page: PageId,
        upto: Lsn,
    ) -> Result<PageReplay, MakeError> {
        let attempt = async || {
            let image = self.stored_image(PageWork::INLINE, slot, page).await?;
            if image.lsn() > upto {
                return Err(MakeError::NewerImage(image.lsn()));
            }
            let found = self.find_records(pg, page, image.lsn(), upto).await?;
            Ok(self.replay_found(PageWork::INLINE, slot, pg, image, &found).await?.0)
        };
        loop {
            yield_if_due().await;
            let contained = self.contained(slot, pg);
            let replayed = attempt().await;
            // Check that no records were recycled during the read (README, rule 21).
            if self.nodes[slot].needs_rebuild.get() {
                return Err(MakeError::LostStore);
            }
            if self.is_bare(pg) {
                return Err(MakeError::Shed);
            }
            if self.contained(slot, pg) == contained {
                return replayed;
            }
        }
    }

    async fn next_stored_page(
        &self,
        slot: usize,
        pg: PgId,
        after: PageId,
    ) -> Result<Option<PageId>, MakeError> {
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        let next = store.page_ids_in(after.get() + 1..u64::MAX, 1).await;
        let next = next.map_err(|error| self.store_failed(slot, error))?;
        Ok(next.first().copied().filter(|page| self.pg_of(*page) == Some(pg)))
    }
}
