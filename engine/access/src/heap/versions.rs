//! Every row of a table with its versions, for building an index: what a new index must lead to.
//!
//! An index serves the snapshots that are already taken as well, so rows that only those see belong into it; and it
//! leads to the root of a chain of versions, not to the version (PostgreSQL's `heapam_index_build_range_scan`).

use std::sync::Arc;

use redoubt_buffer::{Access, BlockNo};
use redoubt_error::PgResult;
use redoubt_page::{Page, PageId};
use redoubt_txn::{Horizon, Snapshot, StatusMissing, Txn, View, ViewCache, XidState};

use crate::heap::Heap;
use crate::heap::ahead::ScanAhead;
use crate::heap::fetch::Chain;
use crate::heap::page::{Item, item};
use crate::heap::prune::is_dead;
use crate::tuple::{Tid, TupleRef, mask};

/// A version of a row that somebody sees or may come to see.
#[derive(Clone, Copy, Debug)]
struct Version {
    slot: u16,
    /// Nobody has deleted or replaced it.
    live: bool,
}

/// One row as [`RowVersions::next_row`] gives it.
#[derive(Debug)]
pub struct RowChain<'a> {
    /// Where index entries point.
    pub root: Tid,
    /// Its versions that somebody may see, oldest first; the last is the newest. Never empty.
    pub versions: &'a [Vec<u8>],
    /// Whether the newest version is alive, so that it counts for uniqueness.
    pub live: bool,
    places: &'a [Version],
}

impl RowChain<'_> {
    /// The place of one of its versions.
    pub fn place_of(&self, version: usize) -> Tid {
        Tid::new(self.root.block, self.places[version].slot)
    }
}

/// A pass over all rows of a table that anybody may see. The caller's lock keeps writers out, or [`RowVersions::seen_by`] is
/// used; what the own transaction has changed is seen as changed.
pub struct RowVersions<'a> {
    heap: Arc<Heap>,
    txn: &'a Txn,
    horizon: Horizon,
    block: BlockNo,
    end: BlockNo,
    ahead: ScanAhead,
    page: Page,
    /// The next slot of the page to look at, from 1.
    slot: u16,
    versions: Vec<Vec<u8>>,
    places: Vec<Version>,
    wanted: Wanted,
}

/// Which of the versions that somebody may see are given.
enum Wanted {
    All,
    SeenBy(Snapshot),
    MadeBefore(Snapshot),
}

impl<'a> RowVersions<'a> {
    /// Over the whole table as it is now.
    pub fn new(heap: Arc<Heap>, txn: &'a Txn) -> Self {
        let end = heap.nblocks();
        let horizon = heap.txns.horizon();
        let page = Page::absent(PageId::new(0));
        let ahead = ScanAhead::default();
        let (slot, versions, wanted) = (u16::MAX, Vec::new(), Wanted::All);
        RowVersions {
            heap,
            txn,
            horizon,
            block: 0,
            end,
            ahead,
            page,
            slot,
            versions,
            places: Vec::new(),
            wanted,
        }
    }

    /// Only the versions that a snapshot sees, while writers go on. They all count as alive.
    pub fn seen_by(heap: Arc<Heap>, txn: &'a Txn, snapshot: Snapshot) -> Self {
        RowVersions { wanted: Wanted::SeenBy(snapshot), ..Self::new(heap, txn) }
    }

    /// As [`RowVersions::seen_by`], and also the versions that only older snapshots see.
    pub fn made_before(heap: Arc<Heap>, txn: &'a Txn, snapshot: Snapshot) -> Self {
        RowVersions { wanted: Wanted::MadeBefore(snapshot), ..Self::new(heap, txn) }
    }

    /// Only the rows of some blocks.
    pub fn within(self, blocks: &std::ops::Range<BlockNo>) -> Self {
        RowVersions { block: blocks.start.min(self.end), end: blocks.end.min(self.end), ..self }
    }

    /// The next row, in physical order of roots.
    ///
    /// # Errors
    /// What the volume says.
    pub fn next_row(&mut self) -> PgResult<Option<RowChain<'_>>> {
        loop {
            if self.slot == u16::MAX || self.slot > self.page.slot_count() {
                if self.block == self.end {
                    return Ok(None);
                }
                self.ahead.approach(&self.heap, self.block, self.end, Access::Once);
                self.load(self.block, Access::Once)?;
                continue;
            }
            let root = self.slot;
            self.slot += 1;
            if let Some(live) = self.read_row(root)? {
                let root = Tid::new(self.block - 1, root);
                return Ok(Some(RowChain { root, versions: &self.versions, live, places: &self.places }));
            }
        }
    }

    /// The row whose root is here, for who wants them in another order; nothing if [`RowVersions::next_row`] would pass it
    /// over.
    ///
    /// # Errors
    /// As there.
    pub fn row_at(&mut self, root: Tid) -> PgResult<Option<RowChain<'_>>> {
        if self.slot == u16::MAX || self.block != root.block + 1 {
            self.load(root.block, Access::Normal)?;
        }
        let live = self.read_row(root.slot)?;
        Ok(live.map(|live| RowChain { root, versions: &self.versions, live, places: &self.places }))
    }

    fn load(&mut self, block: BlockNo, access: Access) -> PgResult<()> {
        let pin = self.heap.pin_for(block, access)?;
        self.page.copy_from(&pin.read());
        (self.block, self.slot) = (block + 1, 1);
        Ok(())
    }

    /// Reads the versions of a chain that somebody may see, and says whether the newest is alive; nothing if there are none,
    /// or no chain begins in this slot.
    fn read_row(&mut self, root: u16) -> PgResult<Option<bool>> {
        let is_root = match item(&self.page, root) {
            Item::Tuple(tuple) => !tuple.has(mask::HEAP_ONLY),
            Item::Redirect(_) => true,
            Item::Dead | Item::Unused => false,
        };
        if !is_root {
            return Ok(None);
        }
        let found = self.heap.retry(|| match &self.wanted {
            Wanted::All => visible_versions(&self.page, root, self.txn, &self.horizon),
            Wanted::SeenBy(snapshot) => versions_up_to(&self.page, root, snapshot, None),
            Wanted::MadeBefore(snapshot) => versions_up_to(&self.page, root, snapshot, Some(&self.horizon)),
        })?;
        self.versions.resize_with(found.len(), Vec::new);
        for (version, bytes) in found.iter().zip(&mut self.versions) {
            let Item::Tuple(tuple) = item(&self.page, version.slot) else { unreachable!("it was one") };
            tuple.bytes().clone_into(bytes);
            self.heap.complete(bytes)?;
        }
        self.places = found;
        Ok(self.places.last().map(|newest| newest.live))
    }
}

/// The version of a chain that a snapshot sees. With a horizon, those before it that are not dead for everybody come first.
fn versions_up_to(
    page: &Page,
    root: u16,
    snapshot: &Snapshot,
    horizon: Option<&Horizon>,
) -> Result<Vec<Version>, StatusMissing> {
    let (mut found, mut cache) = (Vec::new(), ViewCache::default());
    for (slot, tuple) in Chain::new(page, root) {
        if snapshot.sees(&tuple.stamps(), &mut cache)? {
            found.push(Version { slot, live: true });
            break;
        }
        if let Some(horizon) = horizon
            && snapshot.view(tuple.xmin())? == View::Committed
            && !is_dead(tuple, horizon)?
        {
            found.push(Version { slot, live: false });
        }
    }
    Ok(found)
}

/// The versions of a chain that are not dead for everybody.
fn visible_versions(
    page: &Page,
    root: u16,
    txn: &Txn,
    horizon: &Horizon,
) -> Result<Vec<Version>, StatusMissing> {
    let mut found = Vec::with_capacity(1);
    for (slot, tuple) in Chain::new(page, root) {
        if !is_dead(tuple, horizon)? && !has_failed(tuple, txn)? {
            found.push(Version { slot, live: is_live(tuple, txn)? });
        }
    }
    Ok(found)
}

/// Whether the transaction that made the version has failed.
fn has_failed(tuple: TupleRef<'_>, txn: &Txn) -> Result<bool, StatusMissing> {
    Ok(txn.state_of(tuple.xmin())? == XidState::Aborted)
}

/// Whether nobody has ended the version, or whoever has tried failed.
fn is_live(tuple: TupleRef<'_>, txn: &Txn) -> Result<bool, StatusMissing> {
    let xmax = tuple.xmax();
    Ok(!xmax.is_valid() || txn.state_of(xmax)? == XidState::Aborted)
}
