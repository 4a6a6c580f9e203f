//! The writer's side of comparing the storage nodes' copies of pages, and of `redoubt ctl repair` (decision 95).
//!
//! Requests are stateless. A command covers the whole volume by sending each request from where the last response
//! ended.

mod repair;
mod scrub;

pub(crate) use repair::{CopyReport, CopyVerdict, PageReport, RepairOutcome, RepairSource};

use crate::datadir::damage::{Damage, DifferingPages};
use crate::error::{Error, Result};
use crate::instance::damage;
use redoubt_buffer::BufferPool;
use redoubt_client::{NotComparedReason, PageCopyComparison, Volume};
use redoubt_page::PageId;
use redoubt_protocol::NodeId;
use redoubt_session::Instance;
use redoubt_session::settings::Parameter;
use serde::{Deserialize, Serialize};
use serde_json::{Value, to_value};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak, mpsc};
use std::time::{Duration, Instant};

/// How long one [`PageCopyRequest::Compare`] runs.
const COMPARE_TIME_SLICE: Duration = Duration::from_millis(500);

#[derive(Serialize, Deserialize)]
pub(crate) enum PageCopyRequest {
    /// Compares the storage nodes' copies of the pages starting at `from`. `slow` lists the nodes that timed out
    /// earlier, which are not waited for again. The response is a [`CompareProgress`], or null from a standby.
    Compare { from: u64, slow: Vec<u16> },
    /// Requests a [`PageReport`] for each page.
    Evidence { pages: Vec<u64>, with_items: bool },
    /// Requests a description of the relation that each of the sorted pages belongs to, or null if it is unknown.
    Owners { pages: Vec<u64> },
    /// Repairs the pages. The response has a [`RepairOutcome`] for each.
    Repair { pages: Vec<u64>, choice: RepairSource },
}

/// The results of comparing the storage nodes' copies of the pages in a part of the volume.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ComparisonFindings {
    /// The number of pages that exist, and of which at least two copies were read.
    pub(crate) compared_pages: u64,
    pub(crate) differing_pages: Vec<u64>,
    pub(crate) uncompared: Vec<UncomparedNode>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct UncomparedNode {
    pub(crate) node: u16,
    pub(crate) reason: String,
    /// Whether the node timed out, so that querying it again would cost another timeout.
    pub(crate) is_slow: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CompareProgress {
    pub(crate) findings: ComparisonFindings,
    pub(crate) next_page: u64,
    pub(crate) volume_pages: u64,
}

/// Compares and repairs the storage nodes' copies of pages. It exists while the instance is the writer, and dropping it
/// stops the background comparison.
pub(crate) struct PageCopyChecker {
    volume: Volume,
    pool: BufferPool,
    instance: Weak<Instance>,
    directory: PathBuf,
    _scrub_stop_guard: mpsc::Sender<()>,
}

impl ComparisonFindings {
    /// Merges in more findings. For each node whose copies could not be compared, the first reason given is kept.
    pub(crate) fn merge(&mut self, more: Self) {
        self.compared_pages += more.compared_pages;
        self.differing_pages.extend(more.differing_pages);
        for new in more.uncompared {
            match self.uncompared.iter_mut().find(|known| known.node == new.node) {
                Some(known) => known.is_slow |= new.is_slow,
                None => self.uncompared.push(new),
            }
        }
    }

    pub(crate) fn slow_nodes(&self) -> impl Iterator<Item = u16> {
        self.uncompared.iter().filter(|node| node.is_slow).map(|node| node.node)
    }

    fn from_comparison(comparison: &PageCopyComparison) -> Self {
        let exists = |page: &&redoubt_client::ComparedPage| {
            page.copies.len() > 1 && page.copies.iter().any(|(_, copy)| copy.lsn.get() > 0)
        };
        let differing = comparison.pages.iter().filter(|page| page.difference().is_some());
        let uncompared = comparison.skipped_nodes.iter().map(|(node, reason)| UncomparedNode {
            node: node.get(),
            reason: reason.to_string(),
            is_slow: *reason == NotComparedReason::Slow,
        });
        Self {
            compared_pages: comparison.pages.iter().filter(exists).count() as u64,
            differing_pages: differing.map(|page| page.page.get()).collect(),
            uncompared: uncompared.collect(),
        }
    }
}

/// Executes a request to compare or repair the storage nodes' copies of pages. `copies` is `None` on a standby.
pub(super) fn handle_request(
    copies: Option<&Weak<PageCopyChecker>>,
    request: PageCopyRequest,
) -> Result<Value> {
    let Some(copies) = copies else {
        return match request {
            PageCopyRequest::Compare { .. } => Ok(Value::Null),
            _ => Err("a standby has no storage nodes".into()),
        };
    };
    let copies = copies.upgrade().ok_or_else(server_stopping_error)?;
    Ok(match request {
        PageCopyRequest::Compare { from, slow } => to_value(copies.compare_page_copies(from, &slow)?),
        PageCopyRequest::Evidence { pages, with_items } => {
            to_value(copies.inspect_pages(&page_ids(&pages)?, with_items)?)
        }
        PageCopyRequest::Owners { pages } => to_value(copies.page_owners(page_ids(&pages)?)?),
        PageCopyRequest::Repair { pages, choice } => to_value(copies.repair(&page_ids(&pages)?, &choice)),
    }?)
}

impl PageCopyChecker {
    /// Creates the checker, and starts the background comparison of page copies.
    pub(crate) fn start(
        volume: &Volume,
        pool: &BufferPool,
        instance: &Arc<Instance>,
        directory: &Path,
    ) -> Result<Arc<Self>> {
        let (_scrub_stop_guard, stop) = mpsc::channel();
        let copies = Arc::new(Self {
            volume: volume.clone(),
            pool: pool.clone(),
            instance: Arc::downgrade(instance),
            directory: directory.into(),
            _scrub_stop_guard,
        });
        let days = instance.settings().int(Parameter::ScrubDays) as u64;
        if days > 0 {
            let (copies, period) = (Arc::downgrade(&copies), Duration::from_secs(days * 86_400));
            let thread = std::thread::Builder::new().name("redoubt-scrub".into());
            thread.spawn(move || scrub::run(&copies, period, &stop)).map_err(Error::ThreadSpawn)?;
        }
        Ok(copies)
    }

    fn compare_page_copies(&self, from: u64, slow: &[u16]) -> Result<CompareProgress> {
        let (begun, volume_pages) = (Instant::now(), self.volume.page_count());
        let (mut findings, mut next_page, mut covered) = (ComparisonFindings::default(), from, Vec::new());
        while next_page < volume_pages && begun.elapsed() < COMPARE_TIME_SLICE {
            let slow = Vec::from_iter(slow.iter().copied().chain(findings.slow_nodes()).map(NodeId::new));
            let (found, pages) = self.compare_next_batch(next_page, &slow)?;
            next_page = pages.end;
            covered.extend(found.uncompared.is_empty().then_some(pages));
            findings.merge(found);
        }
        if let Err(error) = self.record_findings(&covered, &findings) {
            tracing::warn!(%error, "could not record the result of the comparison for redoubt status");
        }
        Ok(CompareProgress { findings, next_page, volume_pages })
    }

    /// Updates the list of damaged pages with the results of comparing the storage nodes' page copies. Saves the copies
    /// of each differing page that is then on the list.
    fn record_findings(&self, covered: &[Range<u64>], findings: &ComparisonFindings) -> Result<()> {
        let differing = &findings.differing_pages;
        let before = damage::differing_pages().pages;
        update_damage_record(covered, differing)?;
        let listed = damage::differing_pages().pages;
        if let Some(page) = before.difference(&listed).next() {
            tracing::warn!(target: "event::repair", page, "the copies of a page no longer differ; their earlier contents are in saved_pages");
        }
        let pages = Vec::from_iter(differing.iter().copied().filter(|page| listed.contains(page)));
        let slow = findings.slow_nodes().map(NodeId::new).collect();
        if let Err(error) = self.save_distinct_copies(&page_ids(&pages)?, slow) {
            tracing::warn!(%error, "the copies that differ could not be saved");
        }
        Ok(())
    }

    /// Compares the next batch of pages in one round trip. Also returns the range of pages covered.
    fn compare_next_batch(&self, first: u64, slow: &[NodeId]) -> Result<(ComparisonFindings, Range<u64>)> {
        let comparison = self.volume.compare_copies(page_id(first)?, slow)?;
        Ok((ComparisonFindings::from_comparison(&comparison), first..comparison.next_page))
    }

    fn page_owners(&self, pages: Vec<PageId>) -> Result<Vec<Option<String>>> {
        let instance = self.instance.upgrade().ok_or_else(server_stopping_error)?;
        let work = move || redoubt_session::check::page_owners(&instance, &pages).map_err(Error::from);
        let thread = std::thread::Builder::new().name("redoubt-check".into());
        let thread = thread.stack_size(redoubt_wire::STACK_BYTES).spawn(work).map_err(Error::ThreadSpawn)?;
        thread.join().unwrap_or_else(|_| Err("reading the catalogs failed; see the server's log".into()))
    }
}

/// Updates the damage record after a comparison: removes the `covered` pages, whose copies were all read, and adds the
/// `differing` pages.
fn update_damage_record(covered: &[Range<u64>], differing: &[u64]) -> Result<()> {
    let known = damage::differing_pages();
    if known.is_empty() && differing.is_empty() {
        return Ok(());
    }
    if let Some(page) = differing.iter().find(|page| !known.contains(**page)) {
        tracing::error!(target: "event::repair", page, "the storage nodes' copies of a page differ; see redoubt ctl repair");
    }
    damage::update_record(|list: &mut Vec<Damage>| {
        DifferingPages::update_damage_entry(list, |pages| {
            covered.iter().for_each(|range| pages.remove_equal_pages(range));
            differing.iter().for_each(|page| pages.insert(*page));
        });
    })
}

fn page_id(number: u64) -> Result<PageId> {
    PageId::try_new(number).ok_or_else(|| format!("there is no page {number}").into())
}

fn page_ids(numbers: &[u64]) -> Result<Vec<PageId>> {
    numbers.iter().copied().map(page_id).collect()
}

fn server_stopping_error() -> Error {
    Error::Unavailable("the server is stopping".into())
}
