//! Compares the storage nodes' copies of pages, and repairs the copies that differ. The writer does the actual work.

use crate::cluster::RequestRecipient;
use crate::datadir::topology::Topology;
use crate::error::Result;
use crate::instance::checks;
use crate::instance::copies::{
    CompareProgress, ComparisonFindings, PageCopyRequest, PageReport, RepairOutcome, RepairSource,
};
use crate::progress;
use serde::de::DeserializeOwned;
use std::path::Path;

/// The number of pages in one request that reads or writes page images.
const IMAGE_BATCH_SIZE: usize = 64;
/// The number of pages in one request that looks up which relation each page belongs to. Each such request reads the
/// catalogs of all databases.
const RELATION_LOOKUP_BATCH_SIZE: usize = 16_384;

/// Compares the copies of every page of the volume. `dir` may be any member's data directory. Returns `None` for a
/// standby, which has no storage nodes.
pub(crate) fn compare_page_copies(dir: &Path) -> Result<Option<ComparisonFindings>> {
    Topology::detect(dir)?;
    progress::with_progress("comparing copies", |show| {
        let (mut all, mut from) = (ComparisonFindings::default(), 0);
        loop {
            let request = PageCopyRequest::Compare { from, slow: all.slow_nodes().collect() };
            let Some(progress) = send_request::<Option<CompareProgress>>(dir, request)? else {
                return Ok(None);
            };
            all.merge(progress.findings);
            from = progress.next_page;
            if from >= progress.volume_pages {
                return Ok(Some(all));
            }
            show(from, progress.volume_pages);
        }
    })
}

/// Returns the details of each node's copy of `pages`, which must be sorted.
pub(crate) fn inspect_pages(dir: &Path, pages: &[u64], with_items: bool) -> Result<Vec<PageReport>> {
    let mut all: Vec<PageReport> = request_in_batches(dir, "reading copies", pages, |pages| {
        PageCopyRequest::Evidence { pages, with_items }
    })?;
    for batch in all.chunks_mut(RELATION_LOOKUP_BATCH_SIZE) {
        let request = PageCopyRequest::Owners { pages: batch.iter().map(|evidence| evidence.page).collect() };
        // The catalogs may be among the damaged pages. The details of the copies are still useful in that case.
        let owners = send_request::<Vec<Option<String>>>(dir, request).unwrap_or_else(|error| {
            tracing::warn!(%error, "the tables that the pages belong to are unknown");
            Vec::new()
        });
        batch.iter_mut().zip(owners).for_each(|(evidence, owner)| evidence.owner = owner);
    }
    Ok(all)
}

/// Repairs `pages`. A failure on one page does not stop the repair of the others.
pub(crate) fn repair(dir: &Path, pages: &[u64], choice: &RepairSource) -> Result<Vec<RepairOutcome>> {
    request_in_batches(dir, "repairing", pages, |pages| PageCopyRequest::Repair {
        pages,
        choice: choice.clone(),
    })
}

fn request_in_batches<A: DeserializeOwned>(
    dir: &Path,
    label: &str,
    pages: &[u64],
    request: impl Fn(Vec<u64>) -> PageCopyRequest,
) -> Result<Vec<A>> {
    Topology::detect(dir)?;
    progress::with_progress(label, |show| {
        let mut answers = Vec::new();
        for batch in pages.chunks(IMAGE_BATCH_SIZE) {
            answers.extend(send_request::<Vec<A>>(dir, request(batch.to_vec()))?);
            show(answers.len() as u64, pages.len() as u64);
        }
        Ok(answers)
    })
}

fn send_request<A: DeserializeOwned>(dir: &Path, request: PageCopyRequest) -> Result<A> {
    RequestRecipient::Checker.request(dir, &checks::Request::Copies(request), None)
}
