//! Reports on a page whose copies differ, and replaces all of its copies with the one that an operator has chosen.

use super::{ComparisonFindings, PageCopyChecker, UncomparedNode, update_damage_record};
use crate::datadir::saved_pages::SavedPageFiles;
use crate::error::{Error, Result};
use redoubt_client::{ComparedPage, PageCopyComparison};
use redoubt_page::{Lsn, Page, PageId};
use redoubt_protocol::{NodeId, PageCopy, PageCopyDifference};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How many times a repair is attempted when sessions keep changing the page.
const MAX_REPAIR_ATTEMPTS: usize = 5;
/// The number of bytes of each item that a report shows.
const MAX_SHOWN_ITEM_BYTES: usize = 160;

/// The report on one page's copies: an entry in the output of `redoubt ctl repair --json`.
#[derive(Serialize, Deserialize)]
pub(crate) struct PageReport {
    pub(crate) page: u64,
    /// The block, relation and database that the page belongs to. The writer leaves this empty, and the command fills
    /// it in.
    pub(crate) owner: Option<String>,
    pub(crate) verdict: CopyVerdict,
    pub(crate) copies: Vec<CopyReport>,
    pub(crate) uncompared: Vec<UncomparedNode>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum CopyVerdict {
    Equal,
    Outdated,
    Diverged,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CopyReport {
    pub(crate) node: u16,
    /// The LSN of this copy, or zero if the node lacks the page.
    pub(crate) lsn: u64,
    pub(crate) digest: u32,
    pub(crate) items: usize,
    /// The LSN of a log record that the node cannot apply to its copy of the page, if there is one.
    pub(crate) unapplied_lsn: Option<u64>,
    /// The LSN that the page must have for the record at `unapplied_lsn` to apply to it.
    pub(crate) unapplied_follows: Option<u64>,
    /// The slot number and first bytes of each item that this copy of the page has and another copy lacks. Filled in
    /// only on request.
    pub(crate) differing_items: Vec<(u16, String)>,
}

/// The image to repair a page with.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum RepairSource {
    Node(u16),
    /// Repair from the given storage node's copy of the page, but only if the nodes' copies have not diverged and none
    /// is newer.
    NodeIfNewest(u16),
    /// Use the page image in the named file in `saved_pages`.
    Saved(String),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RepairOutcome {
    pub(crate) page: u64,
    /// The names of the files in which the nodes' previous images were saved.
    pub(crate) saved: Vec<String>,
    /// Why the page was not repaired.
    pub(crate) error: Option<String>,
}

impl PageCopyChecker {
    pub(super) fn inspect_pages(&self, pages: &[PageId], with_items: bool) -> Result<Vec<PageReport>> {
        let (mut all, mut slow) = (Vec::new(), Vec::new());
        for page in pages {
            let comparison = self.read_copies(*page, &mut slow)?;
            all.extend(comparison.pages.iter().map(|page| {
                PageReport {
                    page: page.page.get(),
                    owner: None,
                    verdict: match page.difference() {
                        None => CopyVerdict::Equal,
                        Some(PageCopyDifference::Outdated) => CopyVerdict::Outdated,
                        Some(PageCopyDifference::Diverged) => CopyVerdict::Diverged,
                    },
                    copies: page
                        .copies
                        .iter()
                        .map(|(node, copy)| describe_copy(page, *node, copy, with_items))
                        .collect(),
                    uncompared: ComparisonFindings::from_comparison(&comparison).uncompared,
                }
            }));
        }
        Ok(all)
    }

    pub(super) fn repair(&self, pages: &[PageId], choice: &RepairSource) -> Vec<RepairOutcome> {
        let (mut outcomes, mut repaired, mut slow) = (Vec::new(), Vec::new(), Vec::new());
        for id in pages {
            let page = id.get();
            outcomes.push(match self.repair_page(*id, choice, &mut slow) {
                Ok(saved) => {
                    tracing::warn!(target: "event::repair", page, ?saved, "ctl repair has replaced a page");
                    repaired.push(page..page + 1);
                    RepairOutcome { page, saved, error: None }
                }
                Err(error) => RepairOutcome { page, saved: Vec::new(), error: Some(error.to_string()) },
            });
        }
        if let Err(error) = update_damage_record(&repaired, &[]) {
            tracing::warn!(%error, "could not record the repair for redoubt status");
        }
        outcomes
    }

    /// Saves each distinct copy of `pages` to a file, because coalescing or catch-up may overwrite a copy before the
    /// operator has chosen which one to keep.
    pub(super) fn save_distinct_copies(&self, pages: &[PageId], mut slow: Vec<NodeId>) -> Result<()> {
        if pages.is_empty() {
            return Ok(());
        }
        let folder = SavedPageFiles::open(&self.directory)?;
        for id in pages {
            let (comparison, mut seen) = (self.read_copies(*id, &mut slow)?, BTreeSet::new());
            for (node, copy) in comparison.pages.iter().flat_map(|page| &page.copies) {
                if copy.lsn > Lsn::ZERO && seen.insert((copy.lsn, copy.digest)) {
                    folder.save(node.get(), require_page_image(copy)?)?;
                }
            }
        }
        Ok(())
    }

    /// Saves every node's copy of the page to a file, and then writes the chosen image through the log. Returns the
    /// names of the saved files.
    fn repair_page(&self, id: PageId, choice: &RepairSource, slow: &mut Vec<NodeId>) -> Result<Vec<String>> {
        let folder = SavedPageFiles::open(&self.directory)?;
        let pin = self.pool.pin(id).ok();
        for _ in 0..MAX_REPAIR_ATTEMPTS {
            let PageCopyComparison { read_point, pages, skipped_nodes, .. } = self.read_copies(id, slow)?;
            if let Some((node, reason)) = skipped_nodes.first_key_value() {
                return Err(
                    format!("the copy of node {} cannot be saved, because {reason}", node.get()).into()
                );
            }
            let page = pages.first().ok_or("there is no such page")?;
            let image = match choice {
                RepairSource::Node(node) => page_image_from_node(page, *node, false)?,
                RepairSource::NodeIfNewest(node) => page_image_from_node(page, *node, true)?,
                RepairSource::Saved(name) => folder.load(name, id)?,
            };
            let mut saved = Vec::new();
            for (node, copy) in page.copies.iter().filter(|(_, copy)| copy.lsn > Lsn::ZERO) {
                saved.push(folder.save(node.get(), require_page_image(copy)?)?);
            }
            // A page that could not be read may have become readable, and may since have been changed and evicted.
            let _pin = pin.clone().or_else(|| self.pool.pin(id).ok());
            if self.pool.replace_page(&image, read_point)? {
                return Ok(saved);
            }
        }
        Err("sessions keep changing it; stop the applications first".into())
    }

    /// Reads all copies of a page. Adds the nodes that timed out to `slow`.
    fn read_copies(&self, page: PageId, slow: &mut Vec<NodeId>) -> Result<PageCopyComparison> {
        let comparison = self.volume.read_page_from_all_copies(page, slow)?;
        *slow = ComparisonFindings::from_comparison(&comparison).slow_nodes().map(NodeId::new).collect();
        Ok(comparison)
    }
}

fn page_image_from_node(page: &ComparedPage, node: u16, must_be_newest: bool) -> Result<Page> {
    let Some((_, chosen)) = page.copies.iter().find(|(other, _)| other.get() == node) else {
        return Err(format!("node {node} has no full segment for it").into());
    };
    let is_newest =
        chosen.unapplied_record.is_none() && page.copies.iter().all(|(_, copy)| copy.lsn <= chosen.lsn);
    match page.difference() {
        None => Err("its copies are equal".into()),
        _ if chosen.lsn == Lsn::ZERO => Err(format!("node {node} lacks it").into()),
        Some(PageCopyDifference::Diverged) if must_be_newest => {
            Err("its copies have diverged; choose with --page".into())
        }
        _ if must_be_newest && !is_newest => {
            Err(format!("the copy of node {node} lacks changes; choose with --page").into())
        }
        _ => require_page_image(chosen).cloned(),
    }
}

fn require_page_image(copy: &PageCopy) -> Result<&Page> {
    copy.image.as_ref().ok_or_else(|| Error::from("a node has sent no image"))
}

fn describe_copy(page: &ComparedPage, node: NodeId, copy: &PageCopy, with_items: bool) -> CopyReport {
    // Items are compared by their contents, because an insertion into an index moves them to other slots.
    let is_missing_somewhere = |item: &[u8]| {
        let mut images = page.copies.iter().filter_map(|(_, other)| other.image.as_ref());
        images.any(|image| image.items().all(|(_, other)| other != item))
    };
    let items = || copy.image.iter().flat_map(|image| image.items());
    let differing = items().filter(|(_, item)| with_items && is_missing_somewhere(item));
    CopyReport {
        node: node.get(),
        lsn: copy.lsn.get(),
        digest: copy.digest,
        items: items().count(),
        unapplied_lsn: copy.unapplied_record.map(|record| record.lsn.get()),
        unapplied_follows: copy.unapplied_record.map(|record| record.prev_page_lsn.get()),
        differing_items: differing.map(|(slot, item)| (slot, format_item_prefix(item))).collect(),
    }
}

/// Formats the start of an item as text. Bytes other than printable ASCII become dots.
fn format_item_prefix(item: &[u8]) -> String {
    let shown = item.iter().take(MAX_SHOWN_ITEM_BYTES);
    shown.map(|byte| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '.' }).collect()
}
