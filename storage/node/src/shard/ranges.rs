//! Serves a range of neighbouring pages in one response, either whole or through a row filter.

use futures_util::stream::{self, StreamExt};
use redoubt_io::Storage;
use redoubt_page::filter::RowFilter;
use redoubt_page::{PAGE_BYTES, Page, PageId};
use redoubt_protocol::{Message, RangeReply, RangeReplyFormat, ReadPage, ReadRange, RejectReason, SenderId};

use super::Shard;
use super::read_loop::ReadJob;
use super::serving::checksummed_page_bytes;
use crate::error::ShardError;
use crate::signal::yield_now;

/// The maximum number of pages of one range that are read concurrently.
const MAX_CONCURRENT_PAGE_READS: usize = 16;
/// The number of pages served before yielding to the network and the write loop, so that commits do not wait for a
/// scan.
const PAGES_PER_YIELD: u64 = 8;

impl<S: Storage> Shard<S> {
    pub(super) fn admit_range_read(&self, from: SenderId, range: ReadRange) {
        let ReadPage { to, request, .. } = range.first_page_request;
        let admit = |slot: usize| {
            self.nodes[slot].segments.borrow()[&to.segment].check_range_read(&range).map(|()| slot)
        };
        match self.slot_of_segment(to.segment).ok_or(RejectReason::UnknownSegment).and_then(admit) {
            Ok(slot) => self.queue_read(ReadJob::Range { slot, to: from, range }),
            Err(reason) => self.reject(from, to, request, reason),
        }
        self.deliver_outgoing();
    }

    pub(super) async fn serve_range(
        &self,
        slot: usize,
        to: SenderId,
        range: ReadRange,
    ) -> Result<(), ShardError> {
        if range.reply_format != RangeReplyFormat::Pages {
            // Boxed, so that its size does not add to every read.
            return Box::pin(self.report_page_copies(slot, to, range)).await;
        }
        let ReadRange { first_page_request: first_read, page_mask, filter, .. } = range;
        let work = &self.handle.page_job_pool;
        let part_of = async |page| match filter.clone() {
            Some(filter) => {
                let image =
                    self.materialise_page(work, slot, first_read.to.pg, page, first_read.read_point).await?;
                Ok(work.run(move || apply_row_filter(page, image, &filter)).await)
            }
            None => self.page_to_serve(work, slot, ReadPage { page, ..first_read }).await,
        };
        let pages = stream::iter(ReadRange::pages(first_read.page, page_mask));
        let mut pages =
            pages.map(async |page| (page, part_of(page).await)).buffered(MAX_CONCURRENT_PAGE_READS);
        let whole_pages = if filter.is_some() { 1 } else { page_mask.count_ones() as usize };
        let (mut parts, mut count) = (Vec::with_capacity(whole_pages * (2 + PAGE_BYTES)), 0);
        while let Some((page, made)) = pages.next().await {
            let part = match made {
                Ok(part) => part,
                Err(error) => {
                    return self.reject_failed_read(slot, to, ReadPage { page, ..first_read }, error);
                }
            };
            parts.extend((part.len() as u16).to_le_bytes());
            parts.extend_from_slice(&part);
            count += 1;
            if count % PAGES_PER_YIELD == 0 {
                yield_now().await;
            }
        }
        self.count_served_pages(
            count,
            if filter.is_some() { parts.len() } else { whole_pages * (2 + PAGE_BYTES) },
        );
        let reply =
            RangeReply { from: first_read.to, request: first_read.request, encoded_pages: parts.into() };
        self.outgoing.borrow_mut().push(to, Message::RangeReply(reply));
        Ok(())
    }

    pub(super) fn count_served_pages(&self, pages: u64, bytes: usize) {
        self.update_counters(|counters| {
            counters.reads_served += 1;
            counters.pages_served += pages;
            counters.bytes_served += bytes as u64;
        });
    }
}

/// Returns the rows that pass the filter, or the whole page if the filter cannot be applied to it.
fn apply_row_filter(page: PageId, image: Page, filter: &RowFilter) -> Vec<u8> {
    let mut rows = Vec::with_capacity(PAGE_BYTES);
    if filter.filter_page(&image, &mut rows) { rows } else { checksummed_page_bytes(page, image) }
}
