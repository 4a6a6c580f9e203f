//! Reads of several pages at once. Nearby pages share a request, and all requests are sent before waiting for the
//! first.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use redoubt_page::filter::{Group, RowFilter};
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId};

use crate::error::VolumeError;
use crate::reads::{ActiveRead, PageSource, STRIPE_PAGES, verified_page};

/// The maximum number of pages in one range request, whose page mask has one bit per page.
const MAX_RANGE_PAGES: u64 = 64;

/// A row filter, with statistics on the pages read through it.
#[derive(Debug)]
pub struct FilteredScanState {
    filter: Arc<RowFilter>,
    filtered_pages: AtomicU64,
    received_bytes: AtomicU64,
    aggregated_pages: AtomicU64,
}

impl FilteredScanState {
    /// Creates a scan whose counters are zero.
    pub fn new(filter: RowFilter) -> Self {
        Self {
            filter: Arc::new(filter),
            filtered_pages: 0.into(),
            received_bytes: 0.into(),
            aggregated_pages: 0.into(),
        }
    }

    /// The filter program that the nodes evaluate.
    pub fn filter(&self) -> &RowFilter {
        &self.filter
    }

    /// The number of pages that the nodes have filtered.
    pub fn filtered_pages(&self) -> u64 {
        self.filtered_pages.load(Ordering::Relaxed)
    }

    /// The number of pages, among those read through a row filter, for which the nodes returned aggregates instead of
    /// rows.
    pub fn aggregated_pages(&self) -> u64 {
        self.aggregated_pages.load(Ordering::Relaxed)
    }

    /// The number of bytes that the nodes have sent for the filtered pages.
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Ordering::Relaxed)
    }
}

/// A read whose requests have been sent. Calling it blocks until the pages arrive, and returns them in order.
pub trait InFlightRead: FnOnce() -> Vec<Result<Page, VolumeError>> + Send {}

impl<F: FnOnce() -> Vec<Result<Page, VolumeError>> + Send> InFlightRead for F {}

/// Reads the pages as of `at` and returns them in order. Blocks.
pub(crate) fn read_pages(
    source: &impl PageSource,
    pages: &[PageId],
    at: Lsn,
    filtering: Option<&FilteredScanState>,
) -> Vec<Result<Page, VolumeError>> {
    RangeReads::start(source, pages, at, filtering).finish(source, filtering)
}

pub(crate) fn start_shared_read<S: PageSource + Send + Sync>(
    source: Arc<S>,
    pages: &[PageId],
    at: Lsn,
) -> impl InFlightRead + use<S> {
    let ranges = RangeReads::start(&*source, pages, at, None);
    move || ranges.finish(&*source, None)
}

/// The outstanding range requests of one multi-page read.
struct RangeReads {
    read_point: Lsn,
    started_at: Instant,
    reads: Vec<(Vec<PageId>, Result<ActiveRead, VolumeError>)>,
}

impl RangeReads {
    fn start(
        source: &impl PageSource,
        pages: &[PageId],
        read_point: Lsn,
        filtering: Option<&FilteredScanState>,
    ) -> Self {
        let (segment_pages, started_at, mut requests) = (source.segment_pages(), Instant::now(), Vec::new());
        let place = |page: &PageId| (page.get() / segment_pages, page.get() / MAX_RANGE_PAGES);
        // Use short stripes for filtered reads, so that the nodes share the filtering work.
        let stripe_pages = if filtering.is_some() { MAX_RANGE_PAGES } else { STRIPE_PAGES };
        let mut begin = |range: &[PageId]| {
            let mut asking = source.begin_read(range[0], read_point, stripe_pages)?;
            let wanted = range.iter().map(|page| 1 << (page.get() - range[0].get())).sum();
            asking.range_mask_and_filter =
                Some((wanted, filtering.map(|filtering| Arc::clone(&filtering.filter))));
            requests.extend(source.next_request(&mut asking));
            Ok(asking)
        };
        let ranges = pages.chunk_by(|a, b| a < b && place(a) == place(b));
        let reads = ranges.map(|range| (range.to_vec(), begin(range))).collect();
        source.transport().send_reads(requests);
        Self { read_point, started_at, reads }
    }

    fn finish(
        self,
        source: &impl PageSource,
        filtering: Option<&FilteredScanState>,
    ) -> Vec<Result<Page, VolumeError>> {
        let (reads, mut read, mut unavailable) = (source.read_tracker(), Vec::new(), None);
        // Use the longest timeout: a node works on several requests at once, so the first response may arrive only when
        // all are done.
        let patience = self.reads.iter().flat_map(|(_, asking)| asking).map(|asking| asking.timeout).max();
        // Wait for the last request first. The others have usually arrived by then, which saves wake-ups.
        for (range, asking) in self.reads.into_iter().rev() {
            let pages = asking.and_then(|mut asking| {
                if let Some(error) = unavailable.clone() {
                    // Fail at once, because each remaining request would wait for the same timeout again.
                    reads.unregister(&asking);
                    return Err(error);
                }
                asking.timeout = patience.unwrap_or_default();
                source.finish_read(asking, self.started_at, &|parts| decode_pages(&range, parts, filtering))
            });
            match pages {
                Ok(pages) => read.extend(
                    pages.into_iter().rev().map(|page| reads.base_image_slot.fall_back_to_base_image(page)),
                ),
                // Retry page by page, because a different page may be damaged on each segment.
                Err(VolumeError::Corrupt { .. } | VolumeError::DamagedOrUnavailable { .. }) => {
                    read.extend(range.iter().rev().map(|page| source.read_page(*page, self.read_point)))
                }
                Err(error) => {
                    read.extend(range.iter().map(|_| Err(error.clone())));
                    unavailable = matches!(error, VolumeError::Unavailable(_)).then_some(error);
                }
            }
        }
        read.reverse();
        read
    }
}

fn decode_pages(
    range: &[PageId],
    mut parts: &[u8],
    filtering: Option<&FilteredScanState>,
) -> Option<Vec<Page>> {
    let take = |id: &PageId| {
        let length = usize::from(u16::from_le_bytes(parts.split_off(..2)?.try_into().ok()?));
        let part = parts.split_off(..length)?;
        let Some(filtering) = filtering.filter(|_| length < PAGE_BYTES) else {
            return verified_page(*id, part);
        };
        filtering.filtered_pages.fetch_add(1, Ordering::Relaxed);
        filtering.received_bytes.fetch_add(2 + length as u64, Ordering::Relaxed);
        let page = filtering.filter.page_from_filtered_rows(*id, part)?;
        filtering.aggregated_pages.fetch_add(Group::is_aggregated_page(&page).into(), Ordering::Relaxed);
        Some(page)
    };
    range.iter().map(take).collect::<Option<_>>().filter(|_| parts.is_empty())
}
