//! Fetches single rows, either by TID or by following the HOT chain that an index entry points to.

use std::marker::PhantomData;

use redoubt_buffer::{AccessHint, BlockNo, PinnedPage, ReadAhead};
use redoubt_error::PgResult;
use redoubt_page::Page;
use redoubt_txn::{
    Horizon, ReadTarget, RowVersion, Snapshot, StatusPageMissing, VisibilityCache, Xid, XidState,
};

use crate::heap::Heap;
use crate::heap::page::{Item, item};
use crate::heap::partial::{DetoastedRow, MaybeToastedRow, MaybeToastedTuple};
use crate::tuple::{Tid, TupleRef, mask};

/// A reusable buffer that a fetched row version is copied into.
#[derive(Clone, Debug)]
pub struct FetchBuf<Row = DetoastedRow> {
    bytes: Vec<u8>,
    pub(super) visibility_cache: VisibilityCache,
    /// Whether the last row's page was not in the buffer pool.
    had_cache_miss: bool,
    read_ahead: ReadAhead,
    row_kind: PhantomData<Row>,
    /// The heap page of the last row fetched through an index. It stays pinned because the next row is often on the
    /// same page.
    pub(super) last_page: Option<PinnedPage>,
}

impl Default for FetchBuf {
    fn default() -> Self {
        Self::empty()
    }
}

impl FetchBuf {
    /// Returns the most recently fetched row version.
    ///
    /// # Panics
    /// If nothing has been fetched.
    pub fn tuple(&self) -> TupleRef<'_> {
        TupleRef::new(&self.bytes).expect("a row version was fetched")
    }

    /// Returns the bytes of the fetched row version, including its header.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl FetchBuf<MaybeToastedRow> {
    /// Creates a buffer for rows that are fetched without reading all of their TOASTed values.
    pub fn without_detoasting() -> Self {
        Self::empty()
    }

    /// Returns the most recently fetched row version.
    ///
    /// # Panics
    /// If nothing has been fetched.
    pub fn tuple(&self) -> MaybeToastedTuple<'_> {
        TupleRef::new(&self.bytes).expect("a row version was fetched").into()
    }
}

impl<Row> FetchBuf<Row> {
    fn empty() -> Self {
        let (bytes, visibility_cache, read_ahead) = Default::default();
        Self {
            bytes,
            visibility_cache,
            had_cache_miss: false,
            read_ahead,
            row_kind: PhantomData,
            last_page: None,
        }
    }

    /// Resets read-ahead for a new scan, which may need only one row.
    pub fn restart_read_ahead(&mut self) {
        self.read_ahead = ReadAhead::default();
    }

    /// Unpins the page and clears the cached visibility results, since the next fetch may use another snapshot.
    #[inline]
    pub fn reset(&mut self) {
        (self.last_page, self.had_cache_miss, self.visibility_cache, self.read_ahead) = Default::default();
        if self.bytes.capacity() > redoubt_page::PAGE_BYTES {
            self.bytes = Vec::new();
        }
    }

    /// Unpins the cached page.
    #[inline]
    pub fn unpin(&mut self) {
        self.last_page = None;
    }

    /// Returns the row's bytes, for detoasting in place.
    pub(super) fn bytes_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    pub(super) fn fill(&mut self, tuple: TupleRef<'_>) {
        self.bytes.clear();
        self.bytes.extend_from_slice(tuple.bytes());
    }
}

impl Heap {
    /// Copies the row version at exactly this TID into `buf`, if it exists and is visible to `snapshot`.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn fetch(&self, tid: Tid, snapshot: &Snapshot, buf: &mut FetchBuf) -> PgResult<bool> {
        if tid.block >= self.nblocks() {
            return Ok(false);
        }
        let pin = self.pin(tid.block)?;
        let found = self.retry_with_status_pages(|| {
            let page = pin.read();
            let Item::Tuple(tuple) = item(&page, tid.slot) else { return Ok(Ok(false)) };
            let sees = snapshot.is_visible(&tuple.mvcc_header(), &mut buf.visibility_cache)?;
            let copied = if sees { self.copy_row(tuple, buf) } else { Ok(()) };
            Ok(copied
                .and_then(|()| {
                    self.record_serializable_read(snapshot, [(tid.slot, tuple)], sees.then_some(tid))
                })
                .map(|()| sees))
        })??;
        if found {
            self.detoast_row(&mut buf.bytes)?;
        }
        Ok(found)
    }

    /// Finds the version visible to `snapshot` in the HOT chain that an index entry points to, copies it into `buf`,
    /// and returns its TID.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn fetch_from_index(
        &self,
        root: Tid,
        snapshot: &Snapshot,
        buf: &mut FetchBuf,
    ) -> PgResult<Option<Tid>> {
        let found = self.copy_visible_version(root, snapshot, buf)?;
        if found.is_some() {
            self.detoast_row(&mut buf.bytes)?;
        }
        Ok(found)
    }

    /// Like [`Heap::fetch_from_index`], but does not detoast the row.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn fetch_from_index_without_detoasting(
        &self,
        root: Tid,
        snapshot: &Snapshot,
        buf: &mut FetchBuf<MaybeToastedRow>,
    ) -> PgResult<Option<Tid>> {
        self.copy_visible_version(root, snapshot, buf)
    }

    #[inline]
    fn copy_visible_version<Row>(
        &self,
        root: Tid,
        snapshot: &Snapshot,
        buf: &mut FetchBuf<Row>,
    ) -> PgResult<Option<Tid>> {
        let Some(pin) = self.pin_block_for_index_fetch(root.block, buf)? else { return Ok(None) };
        let found = self.retry_with_status_pages(|| {
            let page = pin.read();
            let cache = &mut buf.visibility_cache;
            let found = find_in_hot_chain(&page, root.slot, |tuple| {
                snapshot.is_visible(&tuple.mvcc_header(), cache)
            })?;
            let found = found.map(|(slot, tuple)| {
                buf.fill(tuple);
                Tid::new(root.block, slot)
            });
            Ok(self
                .record_serializable_read(snapshot, HotChain::new(&page, root.slot), found)
                .map(|()| found))
        })??;
        buf.last_page = Some(pin);
        Ok(found)
    }

    /// Pins the block that an index entry points to, if the table still has it. If the block was not in the buffer
    /// pool, records that for [`Heap::prefetch_after_miss`].
    #[inline]
    pub(super) fn pin_block_for_index_fetch<Row>(
        &self,
        block: BlockNo,
        buf: &mut FetchBuf<Row>,
    ) -> PgResult<Option<PinnedPage>> {
        if block >= self.nblocks() {
            return Ok(None);
        }
        let id = self.space.block_page_id(&self.main_fork, block)?;
        let kept = buf.last_page.take().filter(|pin| pin.id() == id);
        let cached = kept.or_else(|| {
            self.read_stats()
                .count_block_hit_or_read(|| self.pool().pin_cached(id, AccessHint::Normal).ok_or(()))
                .ok()
        });
        buf.had_cache_miss = cached.is_none();
        cached.map_or_else(|| self.pin(block), Ok).map(Some)
    }

    /// Records a read for SERIALIZABLE isolation: checks a row's versions, up to the visible one, for read-write
    /// conflicts, and takes a predicate lock on the visible one. The caller must hold the page's latch.
    #[inline]
    pub(super) fn record_serializable_read<'a>(
        &self,
        snapshot: &Snapshot,
        versions: impl IntoIterator<Item = (u16, TupleRef<'a>)>,
        visible: Option<Tid>,
    ) -> PgResult<()> {
        let Some(reader) = snapshot.serializable_reader(self.table) else { return Ok(()) };
        for (slot, tuple) in versions {
            if let Some(tid) = visible.filter(|tid| tid.slot == slot) {
                reader.lock(ReadTarget::Row(self.row_key(tid)));
                return reader.check_conflict_out(&tuple.mvcc_header(), true);
            }
            reader.check_conflict_out(&tuple.mvcc_header(), false)?;
        }
        Ok(())
    }

    /// Returns the version of a row that is visible to `snapshot`. The caller must have found the row at `tid`,
    /// directly or through an index entry, and must still hold the earlier snapshot that it used for that.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn find_visible_version(&self, mut tid: Tid, snapshot: &Snapshot) -> PgResult<Option<Tid>> {
        if let Item::Redirect(first) = item(&self.pin(tid.block)?.read(), tid.slot) {
            tid.slot = first;
        }
        let mut buf = FetchBuf::default();
        while !self.fetch(tid, snapshot, &mut buf)? {
            let Some(next) = self.successor_tid(tid)? else { return Ok(None) };
            tid = next;
        }
        Ok(Some(tid))
    }

    /// Returns the TID of the version that replaced the one at `tid`, unless that update was rolled back.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn successor_tid(&self, tid: Tid) -> PgResult<Option<Tid>> {
        let Some(RowVersion { xmax, next_version: Some(next), .. }) = self.version_at(tid)? else {
            return Ok(None);
        };
        let next = Tid::new(next.block, next.slot);
        let is_successor = self.txns.xid_state_blocking(xmax)? != XidState::Aborted
            && self.version_at(next)?.is_some_and(|version| version.xmin == xmax);
        Ok(is_successor.then_some(next))
    }

    /// Returns the header of the row version at `tid`, if there is one.
    pub(crate) fn version_at(&self, tid: Tid) -> PgResult<Option<RowVersion>> {
        if tid.block >= self.nblocks() {
            return Ok(None);
        }
        let pin = self.pin(tid.block)?;
        let page = pin.read();
        let Item::Tuple(row) = item(&page, tid.slot) else { return Ok(None) };
        let next = row.ctid().is_valid().then(|| self.row_key(row.ctid()));
        Ok(Some(RowVersion { xmin: row.xmin(), xmax: row.xmax(), next_version: next }))
    }

    /// Prefetches the first several of the `next` blocks, if the last [`Heap::fetch_from_index`] did not find its page
    /// in the buffer pool.
    #[inline]
    pub fn prefetch_after_miss<Row>(&self, buf: &mut FetchBuf<Row>, next: impl Iterator<Item = BlockNo>) {
        if std::mem::take(&mut buf.had_cache_miss) {
            let mut last = None;
            let blocks = next
                .filter(|block| last.replace(*block) != Some(*block))
                .take(buf.read_ahead.grow_window(self.pool()));
            self.pool().fetch_ahead(
                &Vec::from_iter(self.space.block_page_ids(&self.main_fork, blocks)),
                AccessHint::Normal,
            );
        }
    }

    /// Sorts `roots`, which are TIDs from index entries, and retains those whose rows no current or future snapshot can
    /// see. Reads no pages from storage: a row that cannot be checked from memory alone counts as live.
    pub(crate) fn retain_dead_roots(&self, roots: &mut Vec<Tid>, horizon: &Horizon) {
        let mut all = std::mem::take(roots);
        all.sort_unstable();
        for rows in all.chunk_by(|a, b| a.block == b.block).filter(|rows| rows[0].block < self.nblocks()) {
            let Some(pin) = self.space.pin_cached(&self.main_fork, rows[0].block) else { continue };
            let page = pin.read();
            if super::visibility_map::is_all_visible(&page) {
                continue;
            }
            let is_dead = |(_, tuple)| matches!(super::prune::is_dead(tuple, horizon), Ok(true));
            roots.extend(rows.iter().filter(|root| HotChain::new(&page, root.slot).all(is_dead)));
        }
    }

    /// Copies the row version at `tid` without checking visibility. The version must be visible to some snapshot, since
    /// otherwise its TOAST values may already have been removed.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn fetch_ignoring_visibility(&self, tid: Tid, buf: &mut FetchBuf) -> PgResult<bool> {
        let found = self.fetch_without_detoasting(tid, buf)?;
        if found {
            self.detoast_row(&mut buf.bytes)?;
        }
        Ok(found)
    }

    /// Like [`Heap::fetch_ignoring_visibility`], but does not detoast the row.
    pub(super) fn fetch_without_detoasting<Row>(&self, tid: Tid, buf: &mut FetchBuf<Row>) -> PgResult<bool> {
        if tid.block >= self.nblocks() {
            return Ok(false);
        }
        let pin = self.pin(tid.block)?;
        let page = pin.read();
        let Item::Tuple(tuple) = item(&page, tid.slot) else { return Ok(false) };
        self.copy_row(tuple, buf).map(|()| true)
    }

    /// Copies a row from a latched page, which may be a sequence's.
    #[inline]
    fn copy_row<Row>(&self, tuple: TupleRef<'_>, buf: &mut FetchBuf<Row>) -> PgResult<()> {
        buf.fill(tuple);
        self.unlogged_sequence_row.update_copied_row(&mut buf.bytes)
    }
}

/// Walks the HOT chain that starts at the one-based slot `root`, and returns the first version for which `predicate`
/// returns true.
#[inline]
pub(super) fn find_in_hot_chain<'a>(
    page: &'a Page,
    root: u16,
    mut predicate: impl FnMut(TupleRef<'a>) -> Result<bool, StatusPageMissing>,
) -> Result<Option<(u16, TupleRef<'a>)>, StatusPageMissing> {
    // Most rows have one version.
    if let Item::Tuple(tuple) = item(page, root)
        && !tuple.has_flag(mask::HEAP_ONLY | mask::HOT_UPDATED)
    {
        return Ok(predicate(tuple)?.then_some((root, tuple)));
    }
    for (slot, tuple) in HotChain::new(page, root) {
        if predicate(tuple)? {
            return Ok(Some((slot, tuple)));
        }
    }
    Ok(None)
}

/// Iterates over the versions of one row on one page, oldest first.
pub(super) struct HotChain<'a> {
    page: &'a Page,
    next_slot: Option<u16>,
    /// The `xmax` of the previous version in the chain. If the `xmin` of the next version differs from it, the update
    /// was rolled back and the slot has been reused, so the chain ends.
    prior_xmax: Option<Xid>,
    /// The number of steps remaining. A chain cannot be longer than the page's slot count unless the page is corrupt.
    steps_left: u16,
}

impl<'a> HotChain<'a> {
    pub(super) fn new(page: &'a Page, root: u16) -> Self {
        Self { page, next_slot: Some(root), prior_xmax: None, steps_left: page.slot_count() }
    }
}

impl<'a> Iterator for HotChain<'a> {
    type Item = (u16, TupleRef<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let mut slot = self.next_slot.take()?;
        self.steps_left = self.steps_left.checked_sub(1)?;
        let mut found = item(self.page, slot);
        if let (Item::Redirect(first), None) = (found, self.prior_xmax) {
            // Only the root can be a redirect, and what it points to is heap-only.
            (slot, found, self.prior_xmax) = (first, item(self.page, first), Some(Xid::INVALID));
        }
        match found {
            Item::Tuple(tuple) => {
                match self.prior_xmax {
                    // An index entry never points to a heap-only version, so this one has reused the slot of the
                    // original row.
                    None if tuple.has_flag(mask::HEAP_ONLY) => return None,
                    Some(Xid::INVALID) if !tuple.has_flag(mask::HEAP_ONLY) => return None,
                    Some(xmax) if xmax != Xid::INVALID && tuple.xmin() != xmax => return None,
                    _ => (),
                }
                if tuple.has_flag(mask::HOT_UPDATED) {
                    self.next_slot = Some(tuple.ctid().slot);
                    self.prior_xmax = Some(tuple.xmax());
                }
                Some((slot, tuple))
            }
            Item::Redirect(_) | Item::Dead | Item::Unused => None,
        }
    }
}
