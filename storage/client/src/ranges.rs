//! Several pages at once. Neighbours share a request, and all are asked for before the first is waited for.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use redoubt_page::filter::{Group, RowFilter};
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId};

use crate::error::VolumeError;
use crate::reads::{Asking, STRIPE_PAGES, Source, checked_page};

/// A request has a bit for each.
const RANGE_PAGES: u64 = 64;

/// A row filter, and what was read through it.
#[derive(Debug)]
pub struct Filtering {
    filter: Arc<RowFilter>,
    pages: AtomicU64,
    bytes: AtomicU64,
    folded_pages: AtomicU64,
}

impl Filtering {
    /// Nothing has been read yet.
    pub fn new(filter: RowFilter) -> Self {
        Self { filter: Arc::new(filter), pages: 0.into(), bytes: 0.into(), folded_pages: 0.into() }
    }

    /// The program.
    pub fn filter(&self) -> &RowFilter {
        &self.filter
    }

    /// How many pages nodes have filtered.
    pub fn pages(&self) -> u64 {
        self.pages.load(Ordering::Relaxed)
    }

    /// How many of those they have aggregated.
    pub fn folded_pages(&self) -> u64 {
        self.folded_pages.load(Ordering::Relaxed)
    }

    /// How many bytes they have sent of those.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// Pages that were asked for. The call blocks until they have come, and returns them in order.
pub trait StartedRead: FnOnce() -> Vec<Result<Page, VolumeError>> + Send {}

impl<F: FnOnce() -> Vec<Result<Page, VolumeError>> + Send> StartedRead for F {}

/// The pages as of `at`, in order. Blocks.
pub(crate) fn read(
    source: &impl Source,
    pages: &[PageId],
    at: Lsn,
    filtering: Option<&Filtering>,
) -> Vec<Result<Page, VolumeError>> {
    Ranges::start(source, pages, at, filtering).finish(source, filtering)
}

pub(crate) fn start_shared<S: Source + Send + Sync>(
    source: Arc<S>,
    pages: &[PageId],
    at: Lsn,
) -> impl StartedRead + use<S> {
    let ranges = Ranges::start(&*source, pages, at, None);
    move || ranges.finish(&*source, None)
}

/// Requests under way.
struct Ranges {
    at: Lsn,
    begun: Instant,
    askings: Vec<(Vec<PageId>, Result<Asking, VolumeError>)>,
}

impl Ranges {
    fn start(source: &impl Source, pages: &[PageId], at: Lsn, filtering: Option<&Filtering>) -> Self {
        let (segment_pages, begun, mut requests) = (source.segment_pages(), Instant::now(), Vec::new());
        let place = |page: &PageId| (page.get() / segment_pages, page.get() / RANGE_PAGES);
        // Filtering is work that the nodes should share.
        let stripe_pages = if filtering.is_some() { RANGE_PAGES } else { STRIPE_PAGES };
        let mut begin = |range: &[PageId]| {
            let mut asking = source.begin_read(range[0], at, stripe_pages)?;
            let wanted = range.iter().map(|page| 1 << (page.get() - range[0].get())).sum();
            asking.range = Some((wanted, filtering.map(|filtering| Arc::clone(&filtering.filter))));
            requests.extend(source.next_request(&mut asking));
            Ok(asking)
        };
        let ranges = pages.chunk_by(|a, b| a < b && place(a) == place(b));
        let askings = ranges.map(|range| (range.to_vec(), begin(range))).collect();
        source.transport().send_reads(requests);
        Self { at, begun, askings }
    }

    fn finish(self, source: &impl Source, filtering: Option<&Filtering>) -> Vec<Result<Page, VolumeError>> {
        let (reads, mut read, mut unavailable) = (source.reads(), Vec::new(), None);
        // A node works on several at once: the first answer may come when all others are made.
        let patience = self.askings.iter().flat_map(|(_, asking)| asking).map(|asking| asking.patience).max();
        // The last one first: by the time it has come the others are there, and nobody is woken for them.
        for (range, asking) in self.askings.into_iter().rev() {
            let pages = asking.and_then(|mut asking| {
                if let Some(error) = unavailable.clone() {
                    // Each would wait as long again.
                    reads.forget(&asking);
                    return Err(error);
                }
                asking.patience = patience.unwrap_or_default();
                source.finish_read(asking, self.begun, &|parts| pages_of(&range, parts, filtering))
            });
            match pages {
                Ok(pages) => {
                    read.extend(pages.into_iter().rev().map(|page| reads.inheritance.complete(page)))
                }
                // Each segment may have lost another of the pages.
                Err(VolumeError::Corrupt { .. }) => {
                    read.extend(range.iter().rev().map(|page| source.read_page(*page, self.at)))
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

fn pages_of(range: &[PageId], mut parts: &[u8], filtering: Option<&Filtering>) -> Option<Vec<Page>> {
    let take = |id: &PageId| {
        let length = usize::from(u16::from_le_bytes(parts.split_off(..2)?.try_into().ok()?));
        let part = parts.split_off(..length)?;
        let Some(filtering) = filtering.filter(|_| length < PAGE_BYTES) else {
            return checked_page(*id, part);
        };
        filtering.pages.fetch_add(1, Ordering::Relaxed);
        filtering.bytes.fetch_add(2 + length as u64, Ordering::Relaxed);
        let page = filtering.filter.page_of(*id, part)?;
        filtering.folded_pages.fetch_add(Group::are_on(&page).into(), Ordering::Relaxed);
        Some(page)
    };
    range.iter().map(take).collect::<Option<_>>().filter(|_| parts.is_empty())
}
