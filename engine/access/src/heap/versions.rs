//! Scans every row of a table with its versions, to find what a new index must point to.
//!
//! A new index also serves existing snapshots, so it must include rows that only they can see. Its entries point to the
//! root of a HOT chain, not to an individual version (PostgreSQL's `heapam_index_build_range_scan`).

use std::sync::Arc;

use redoubt_buffer::{AccessHint, BlockNo, PinnedPage};
use redoubt_error::PgResult;
use redoubt_page::{Lsn, Page, PageId};
use redoubt_txn::{Horizon, Snapshot, StatusPageMissing, Txn, VisibilityCache, XidState, XidVisibility};

use crate::heap::Heap;
use crate::heap::fetch::HotChain;
use crate::heap::page::{Item, item};
use crate::heap::prune::is_dead;
use crate::heap::read_ahead::ScanReadAhead;
use crate::tuple::{Tid, TupleRef, mask};

/// A row version that is or may become visible to some snapshot.
#[derive(Clone, Copy, Debug)]
struct PossiblyVisibleVersion {
    slot: u16,
    /// Whether the version has been neither deleted nor updated.
    is_live: bool,
}

/// One row and its versions, as returned by [`RowVersionScan::next_row`].
#[derive(Debug)]
pub struct RowWithVersions<'a> {
    /// The root of the row's HOT chain, which index entries point to.
    pub hot_chain_root: Tid,
    /// The versions that some snapshot may see, oldest first. Never empty.
    pub versions: &'a [Vec<u8>],
    /// Whether the newest version is live, and therefore subject to uniqueness checks.
    pub is_live: bool,
    version_slots: &'a [PossiblyVisibleVersion],
}

impl RowWithVersions<'_> {
    /// Returns the TID of the version at this index in `versions`.
    pub fn version_tid(&self, version: usize) -> Tid {
        Tid::new(self.hot_chain_root.block, self.version_slots[version].slot)
    }
}

/// A scan over all rows of a table that any snapshot may see. The caller must hold a lock that excludes writers, or use
/// [`RowVersionScan::visible_to_snapshot`]. Changes by the caller's own transaction count as committed.
pub struct RowVersionScan<'a> {
    heap: Arc<Heap>,
    txn: &'a Txn,
    horizon: Horizon,
    current_block: BlockNo,
    end_block: BlockNo,
    read_ahead: ScanReadAhead,
    page: Page,
    /// The next one-based slot of the page to examine.
    next_slot: u16,
    versions: Vec<Vec<u8>>,
    version_slots: Vec<PossiblyVisibleVersion>,
    filter: VersionFilter,
    /// Whether each column is detoasted. `None` stands for all.
    detoasted_columns: Option<Vec<bool>>,
    /// Pages that have not changed after this LSN are skipped.
    unchanged_since: Option<Lsn>,
}

/// Selects which of the possibly visible versions are returned.
enum VersionFilter {
    All,
    VisibleTo(Snapshot),
    CreatedBefore(Snapshot),
}

impl<'a> RowVersionScan<'a> {
    /// Creates a scan over all blocks that the table currently has.
    pub fn new(heap: Arc<Heap>, txn: &'a Txn) -> Self {
        let end_block = heap.nblocks();
        let horizon = heap.horizon();
        let page = Page::never_written(PageId::new(0));
        let read_ahead = ScanReadAhead::default();
        let (next_slot, versions, filter) = (u16::MAX, Vec::new(), VersionFilter::All);
        RowVersionScan {
            heap,
            txn,
            horizon,
            current_block: 0,
            end_block,
            read_ahead,
            page,
            next_slot,
            versions,
            version_slots: Vec::new(),
            filter,
            detoasted_columns: None,
            unchanged_since: None,
        }
    }

    /// Creates a scan that returns only the versions visible to `snapshot`, all as live. Writers may run concurrently.
    pub fn visible_to_snapshot(heap: Arc<Heap>, txn: &'a Txn, snapshot: Snapshot) -> Self {
        RowVersionScan { filter: VersionFilter::VisibleTo(snapshot), ..Self::new(heap, txn) }
    }

    /// Like [`RowVersionScan::visible_to_snapshot`], but also returns the versions that only older snapshots see.
    pub fn created_before_snapshot(heap: Arc<Heap>, txn: &'a Txn, snapshot: Snapshot) -> Self {
        RowVersionScan { filter: VersionFilter::CreatedBefore(snapshot), ..Self::new(heap, txn) }
    }

    /// Restricts the scan to a range of blocks.
    pub fn with_block_range(self, blocks: &std::ops::Range<BlockNo>) -> Self {
        RowVersionScan {
            current_block: blocks.start.min(self.end_block),
            end_block: blocks.end.min(self.end_block),
            ..self
        }
    }

    /// Restricts the scan to the pages that have changed after `lsn`.
    pub fn with_pages_changed_after(self, lsn: Lsn) -> Self {
        RowVersionScan { unchanged_since: Some(lsn), ..self }
    }

    /// Detoasts only the columns that `wanted` marks. The caller must not decode the others.
    pub fn with_detoasted_columns(self, wanted: Vec<bool>) -> Self {
        RowVersionScan { detoasted_columns: Some(wanted), ..self }
    }

    /// Returns the next row, in the physical order of the roots.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn next_row(&mut self) -> PgResult<Option<RowWithVersions<'_>>> {
        loop {
            if self.next_slot == u16::MAX || self.next_slot > self.page.slot_count() {
                if self.current_block == self.end_block {
                    return Ok(None);
                }
                self.read_ahead.prefetch_before_read(
                    &self.heap,
                    self.current_block,
                    self.end_block,
                    AccessHint::Once,
                );
                let pin = self.heap.pin_with_access(self.current_block, AccessHint::Once)?;
                self.page.copy_from(&pin.read());
                (self.current_block, self.next_slot) = (self.current_block + 1, 1);
                if self.unchanged_since.is_some_and(|lsn| self.page.lsn() <= lsn) {
                    self.next_slot = u16::MAX;
                }
                continue;
            }
            let root = self.next_slot;
            self.next_slot += 1;
            if let Some(is_live) = self.read_chain_versions(None, root)? {
                let root = Tid::new(self.current_block - 1, root);
                return Ok(Some(RowWithVersions {
                    hot_chain_root: root,
                    versions: &self.versions,
                    is_live,
                    version_slots: &self.version_slots,
                }));
            }
        }
    }

    /// Returns the row whose HOT chain starts at `hot_chain_root`, for callers that do not read rows in physical order.
    /// Returns `None` if [`RowVersionScan::next_row`] would skip the row.
    ///
    /// # Errors
    /// Same as [`RowVersionScan::next_row`].
    pub fn row_at_hot_chain_root(&mut self, root: Tid) -> PgResult<Option<RowWithVersions<'_>>> {
        // The next row is likely to be on another page, so copying this one would be wasted.
        let pin = self.heap.pin_with_access(root.block, AccessHint::Normal)?;
        let live = self.read_chain_versions(Some(&pin), root.slot)?;
        Ok(live.map(|is_live| RowWithVersions {
            hot_chain_root: root,
            versions: &self.versions,
            is_live,
            version_slots: &self.version_slots,
        }))
    }

    /// Reads the possibly visible versions of a HOT chain, from `pin` or else from the scan's page, and returns whether
    /// the newest is live. Returns `None` if there are none, or if no chain starts in this slot.
    fn read_chain_versions(&mut self, pin: Option<&PinnedPage>, root: u16) -> PgResult<Option<bool>> {
        let RowVersionScan {
            heap,
            txn,
            horizon,
            page,
            versions,
            version_slots: found,
            filter,
            detoasted_columns,
            ..
        } = self;
        let mut copy_versions = |page: &Page| -> Result<(), StatusPageMissing> {
            found.clear();
            match (item(page, root), &*filter) {
                (Item::Tuple(tuple), _) if tuple.has_flag(mask::HEAP_ONLY) => {}
                (Item::Dead | Item::Unused, _) => {}
                (_, VersionFilter::All) => add_possibly_visible_versions(page, root, txn, horizon, found)?,
                (_, VersionFilter::VisibleTo(snapshot)) => {
                    add_versions_up_to_snapshot(page, root, snapshot, None, found)?
                }
                (_, VersionFilter::CreatedBefore(snapshot)) => {
                    add_versions_up_to_snapshot(page, root, snapshot, Some(horizon), found)?
                }
            }
            if !found.is_empty() {
                versions.resize_with(found.len(), Vec::new);
            }
            for (version, bytes) in found.iter().zip(versions.iter_mut()) {
                let Item::Tuple(tuple) = item(page, version.slot) else { unreachable!("it was one") };
                tuple.bytes().clone_into(bytes);
            }
            Ok(())
        };
        heap.retry_with_status_pages(|| match pin {
            Some(pin) => copy_versions(&pin.read()),
            None => copy_versions(page),
        })?;
        let is_wanted =
            |column: usize| detoasted_columns.as_ref().is_none_or(|wanted| wanted.get(column) == Some(&true));
        let mut at = 0;
        while let Some(version) = found.get(at) {
            let row = &mut versions[at];
            let tuple = TupleRef::new(row).expect("it was one");
            let xmax = tuple.xmax();
            let detoasted = match tuple.has_flag(mask::HAS_EXTERNAL) {
                true => heap.detoast_columns(row, &is_wanted).map(|plain| *row = plain),
                false => Ok(()),
            };
            match detoasted {
                Ok(()) => at += 1,
                // A new writer's horizon starts lower than the last one's, which may have vacuumed the TOAST storage
                // but not yet the rows. No snapshot sees such a version.
                Err(error)
                    if error.code() == redoubt_error::code::DATA_CORRUPTED
                        && !version.is_live
                        && matches!(heap.txns.xid_state_blocking(xmax)?, XidState::Committed(_)) =>
                {
                    found.remove(at);
                    versions.remove(at);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(found.last().map(|newest| newest.is_live))
    }
}

/// Appends the version of a HOT chain that is visible to `snapshot`. With a `horizon`, it is preceded by the earlier
/// versions that some snapshot may still see.
fn add_versions_up_to_snapshot(
    page: &Page,
    root: u16,
    snapshot: &Snapshot,
    horizon: Option<&Horizon>,
    found: &mut Vec<PossiblyVisibleVersion>,
) -> Result<(), StatusPageMissing> {
    let mut cache = VisibilityCache::default();
    for (slot, tuple) in HotChain::new(page, root) {
        if snapshot.is_visible(&tuple.mvcc_header(), &mut cache)? {
            found.push(PossiblyVisibleVersion { slot, is_live: true });
            break;
        }
        if let Some(horizon) = horizon
            && snapshot.xid_visibility(tuple.xmin())? == XidVisibility::Committed
            && !is_dead(tuple, horizon)?
        {
            found.push(PossiblyVisibleVersion { slot, is_live: false });
        }
    }
    Ok(())
}

/// Appends the versions of a HOT chain that some snapshot may see.
fn add_possibly_visible_versions(
    page: &Page,
    root: u16,
    txn: &Txn,
    horizon: &Horizon,
    found: &mut Vec<PossiblyVisibleVersion>,
) -> Result<(), StatusPageMissing> {
    for (slot, tuple) in HotChain::new(page, root) {
        if !is_dead(tuple, horizon)? && !is_xmin_aborted(tuple, txn)? {
            found.push(PossiblyVisibleVersion { slot, is_live: is_live(tuple, txn)? });
        }
    }
    Ok(())
}

/// Whether the transaction that inserted the version has aborted.
fn is_xmin_aborted(tuple: TupleRef<'_>, txn: &Txn) -> Result<bool, StatusPageMissing> {
    Ok(txn.xid_state(tuple.xmin())? == XidState::Aborted)
}

/// Whether the version has no `xmax`, or its `xmax` has aborted.
fn is_live(tuple: TupleRef<'_>, txn: &Txn) -> Result<bool, StatusPageMissing> {
    let xmax = tuple.xmax();
    Ok(!xmax.is_valid() || txn.xid_state(xmax)? == XidState::Aborted)
}
