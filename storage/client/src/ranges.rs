//! Several pages at once. Neighbours share a request, and all are asked for before the first is waited for.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use redoubt_page::filter::{Group, RowFilter};
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId};

use crate::error::VolumeError;
use crate::reads::{STRIPE_PAGES, Source, checked_page};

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

/// The pages as of `at`, in order. Blocks.
pub(crate) fn read(
    source: &impl Source,
    pages: &[PageId],
    at: Lsn,
    filtering: Option<&Filtering>,
) -> Vec<Result<Page, VolumeError>> {
    let (reads, segment_pages, begun) = (source.reads(), source.segment_pages(), Instant::now());
    let place = |page: &PageId| (page.get() / segment_pages, page.get() / RANGE_PAGES);
    let ranges: Vec<&[PageId]> = pages.chunk_by(|a, b| a < b && place(a) == place(b)).collect();
    // Filtering is work that the nodes should share.
    let stripe_pages = if filtering.is_some() { RANGE_PAGES } else { STRIPE_PAGES };
    let begin = |range: &&[PageId]| {
        // The last answer may come when all others are made.
        let mut asking =
            source.begin_read(range[0], at, stripe_pages, reads.together.patience(pages.len()))?;
        let wanted = range.iter().map(|page| 1 << (page.get() - range[0].get())).sum();
        asking.range = Some((wanted, filtering.map(|filtering| Arc::clone(&filtering.filter))));
        Ok(asking)
    };
    let mut askings: Vec<Result<_, VolumeError>> = ranges.iter().map(begin).collect();
    source
        .transport()
        .send_reads(askings.iter_mut().flatten().filter_map(|one| source.next_request(one)).collect());
    let mut read = Vec::with_capacity(pages.len());
    // The last one first: by the time it has come the others are there, and nobody is woken for them.
    for (range, asking) in ranges.into_iter().zip(askings).rev() {
        match asking
            .and_then(|asking| source.finish_read(asking, begun, &|parts| pages_of(range, parts, filtering)))
        {
            Ok(pages) => read.extend(pages.into_iter().rev().map(|page| reads.inheritance.complete(page))),
            // Each segment may have lost another of the pages.
            Err(VolumeError::Corrupt { .. }) => {
                read.extend(range.iter().rev().map(|page| source.read_page(*page, at)))
            }
            Err(error) => read.extend(range.iter().map(|_| Err(error.clone()))),
        }
    }
    reads.together.note(begun.elapsed(), pages.len());
    read.reverse();
    read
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
