//! Out-of-line storage for values that are too large for their rows (PostgreSQL's TOAST). A value is stored in chunks
//! in the table's overflow fork, and the row holds a short pointer to it.
//!
//! Each chunk is an ordinary row version, so it follows its transaction's outcome. It is inserted by the transaction
//! that stores the value, and deleted by the one that deletes or replaces the last row version that points to it. An
//! update that does not change a value copies the pointer. The chunks of a visible row version always exist, because
//! vacuum removes a chunk only when the row version that was deleted with it is invisible to everyone. Pointers are
//! resolved before a row leaves this crate, unless it leaves as a [`crate::MaybeToastedTuple`].
//!
//! ```text
//! pointer   0x50, u32 length of the stored value, u32 block and u16 slot of the first chunk
//! chunk     a row version without columns: u32 block and u16 slot of the next chunk (slot 0: none), then data
//! ```

use crate::Engine;
use crate::compression;
use crate::heap::FetchBuf;
use crate::page_stats::visit_blocks;
use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use redoubt_buffer::fields::{u16_at, u32_at};
use redoubt_buffer::{AccessHint, Fork, RelKey, RelNode};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Op, Page, PageId, PatchTarget};
use redoubt_txn::{Snapshot, TableId, Txn, VisibilityCache, Xid, XidState};
use rustc_hash::FxHashMap;

use crate::heap::free_space::BYTES_PER_CATEGORY;
use crate::heap::page::{mark_prunable, tuple};
use crate::heap::visibility_map::BlockToModify;
use crate::heap::{Heap, InsertOptions, MAX_TUPLE_BYTES};
use crate::tuple::{HEADER_BYTES, Tid, TupleRef, XMAX_OFFSET, encode_xmax_fields, mask, set_external_flag};
use crate::value::{TAG_COMPRESSED, TAG_EXTERNAL, compressed};

pub(super) const TOAST_POINTER_BYTES: usize = 11;
const NEXT_CHUNK_TID_BYTES: usize = 6;
/// The number of data bytes in a TOAST chunk. A chunk is 32 bytes smaller than the space on a page, because the
/// free-space map rounds down to multiples of 32. With larger chunks, the map would report even an empty page as too
/// full.
const TOAST_CHUNK_BYTES: usize = MAX_TUPLE_BYTES - HEADER_BYTES - NEXT_CHUNK_TID_BYTES - BYTES_PER_CATEGORY;
/// The statistics count a chunk as one row for each started quarter of a page. That is the size of PostgreSQL's chunks,
/// so that autovacuum's thresholds stand for the same amounts of space.
const COUNTED_ROWS_PER_CHUNK: usize = 4;

/// A pointer to an out-of-line value: its stored length and its first chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoredToastPointer {
    pub(super) len: usize,
    pub(super) first_chunk: Tid,
}

impl StoredToastPointer {
    pub(super) fn encode(self) -> [u8; TOAST_POINTER_BYTES] {
        let mut bytes = [TAG_EXTERNAL; TOAST_POINTER_BYTES];
        // A value is shorter than 2^30 bytes in PostgreSQL; the length was checked.
        bytes[1..5].copy_from_slice(&(self.len as u32).to_le_bytes());
        bytes[5..9].copy_from_slice(&self.first_chunk.block.to_le_bytes());
        bytes[9..].copy_from_slice(&self.first_chunk.slot.to_le_bytes());
        bytes
    }

    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        (value.len() == TOAST_POINTER_BYTES && value[0] == TAG_EXTERNAL).then(|| Self {
            len: u32_at(value, 1) as usize,
            first_chunk: Tid::new(u32_at(value, 5), u16_at(value, 9)),
        })
    }
}

impl Engine {
    /// Finds the tables whose TOAST storage has no visibility map yet, because it has never been vacuumed or only by
    /// release 0.6.0 and earlier. Returns for each the number of blocks there, and of the rows that they can hold.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn unvacuumed_toast_sizes(&self) -> PgResult<FxHashMap<RelNode, (u64, u64)>> {
        let space = self.space();
        let mut sizes = FxHashMap::default();
        for key in space.relation_keys().into_iter().filter(|key| key.fork == Fork::Overflow) {
            let map = RelKey { fork: Fork::OverflowVisibility, ..key };
            if !space.relation_forks(key.node).contains(&map)
                && let Some(overflow) = space.relation(key)?
            {
                let blocks = u64::from(overflow.nblocks());
                sizes.insert(key.node, (blocks, blocks * COUNTED_ROWS_PER_CHUNK as u64));
            }
        }
        Ok(sizes)
    }
}

impl Heap {
    /// Sets the TOAST table under which changes to out-of-line values are counted.
    pub fn set_toast_table(&self, oid: u32) {
        if self.toast_table.load(Ordering::Relaxed) != oid {
            self.toast_table.store(oid, Ordering::Relaxed);
        }
    }

    fn toast_table_id(&self) -> TableId {
        match self.toast_table.load(Ordering::Relaxed) {
            0 => self.table,
            relation => TableId { relation, ..self.table },
        }
    }

    /// Returns the number of rows that the statistics count for a row version of this heap.
    pub(super) fn counted_rows(&self, row: TupleRef<'_>) -> u64 {
        if !self.is_overflow_fork {
            return 1;
        }
        counted_toast_rows(row.bytes().len().saturating_sub(HEADER_BYTES + NEXT_CHUNK_TID_BYTES))
    }

    /// Returns the compression method of the value in the zero-based `column` of a row version.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn column_compression(&self, tid: Tid, column: usize) -> PgResult<Option<&'static str>> {
        let mut row = FetchBuf::default();
        if !self.fetch_without_detoasting(tid, &mut row)? {
            return Ok(None);
        }
        let Some(value) = stored_column_values(row.bytes())?.get(column).copied() else { return Ok(None) };
        Ok(self.fetch_without_decompressing(value)?.and_then(|stored| compression::method_name(&stored)))
    }

    /// Returns the number of blocks in the overflow fork, which stores the table's TOAST values.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn toast_block_count(&self) -> PgResult<u32> {
        Ok(self.overflow_fork()?.map_or(0, |overflow| overflow.nblocks()))
    }

    /// Checks that each TOAST chunk links to the next. With `wait_for_writers`, waits for the transactions that have
    /// modified chunks, so that their values are checked too.
    ///
    /// # Errors
    /// `XX001` for a broken link. Also fails if waiting fails or a page cannot be read.
    pub fn verify_toast_chunks(&self, txn: &Txn, wait_for_writers: bool) -> PgResult<()> {
        let Some(overflow) = self.overflow_fork()? else { return Ok(()) };
        visit_blocks(
            &self.space,
            &overflow.main_fork,
            0..overflow.nblocks(),
            AccessHint::Once,
            |block, page| {
                for piece in (1..=page.slot_count()).filter_map(|slot| tuple(page, slot)) {
                    for xid in [piece.xmin(), piece.xmax()]
                        .into_iter()
                        .filter(|xid| wait_for_writers && xid.is_valid())
                    {
                        if matches!(
                            self.retry_with_status_pages(|| txn.xid_state(xid))?,
                            XidState::Running(_)
                        ) && !txn.is_current_xid(xid)
                        {
                            txn.wait_for_xid(xid)?;
                        }
                    }
                }
                overflow.verify_chunk_links(block, &txn.latest_snapshot()?)
            },
        )
    }

    /// Checks the links between the visible TOAST chunks in one block and their successors. The block is read after the
    /// snapshot was taken, so those successors cannot have been removed.
    fn verify_chunk_links(&self, block: u32, snapshot: &Snapshot) -> PgResult<()> {
        let (mut page, mut cache) = (Page::never_written(PageId::new(0)), VisibilityCache::default());
        page.copy_from(&self.pin_with_access(block, AccessHint::Once)?.read());
        for piece in (1..=page.slot_count()).filter_map(|slot| tuple(&page, slot)) {
            let next = next_chunk_tid(piece)?;
            if next.is_valid()
                && self.retry_with_status_pages(|| snapshot.is_visible(&piece.mvcc_header(), &mut cache))?
            {
                let pin = self.pin_with_access(next.block, AccessHint::Once)?;
                let maker = tuple(&pin.read(), next.slot).map(TupleRef::xmin);
                if maker != Some(piece.xmin()) {
                    return Err(missing_chunk_error());
                }
            }
        }
        Ok(())
    }

    /// Replaces the TOAST pointers and compressed values in a row with plain values. Must not be called under a latch.
    pub(super) fn detoast_row(&self, row: &mut Vec<u8>) -> PgResult<()> {
        let is_short = TupleRef::new(row).is_none_or(|row| !row.has_flag(mask::HAS_EXTERNAL));
        if is_short {
            return Ok(());
        }
        *row = self.detoast_columns(row, &|_| true)?;
        Ok(())
    }

    pub(super) fn detoast_columns(&self, row: &[u8], is_wanted: &dyn Fn(usize) -> bool) -> PgResult<Vec<u8>> {
        let (mut whole, mut has_references) = (row[..HEADER_BYTES].to_vec(), false);
        for (column, value) in stored_column_values(row)?.into_iter().enumerate() {
            if is_toasted(value) && is_wanted(column) {
                whole.extend(self.detoast_value(value)?);
            } else {
                has_references |= is_toasted(value);
                whole.extend_from_slice(value);
            }
        }
        set_external_flag(&mut whole, has_references);
        Ok(whole)
    }

    /// Marks out-of-line values as deleted by `txn`, which is deleting or replacing the row version that points to
    /// them.
    pub(super) fn delete_toast_values(&self, txn: &Txn, references: &[StoredToastPointer]) -> PgResult<()> {
        if references.is_empty() {
            return Ok(());
        }
        let xid = self.xid_for_write(txn)?;
        let overflow = self.overflow_fork()?.ok_or_else(missing_chunk_error)?;
        for reference in references {
            txn.backend()
                .count_rows(self.toast_table_id(), |rows| rows.deleted += counted_toast_rows(reference.len));
            let (mut at, mut more_pieces) = (reference.first_chunk, reference.len / TOAST_CHUNK_BYTES);
            while at.is_valid() {
                at = overflow.delete_chunk(txn, xid, at, more_pieces)?;
                more_pieces = more_pieces.saturating_sub(1);
            }
        }
        Ok(())
    }

    /// Marks one TOAST chunk as deleted, and returns the TID of the next.
    fn delete_chunk(&self, txn: &Txn, xid: Xid, at: Tid, remaining_chunks: usize) -> PgResult<Tid> {
        self.pool().throttle()?;
        let pin = self.pin_toast_chunk(at.block, remaining_chunks)?;
        let mut chunk_block = BlockToModify { pin, block: at.block, visibility_map_page: None };
        let (mut mtr, page) = loop {
            self.inspect_block_and_pin_vm_page(&mut chunk_block, |_| ())?;
            let mut mtr = self.pool().begin_mtr(2, 192)?;
            if let Ok(page) = chunk_block.latch(&mut mtr) {
                break (mtr, page);
            }
        };
        let piece = tuple(mtr.page(page), at.slot).ok_or_else(missing_chunk_error)?;
        let next = next_chunk_tid(piece)?;
        let end = encode_xmax_fields(xid, txn.command_id_for_write().into(), Tid::INVALID, piece.infomask());
        let target = PatchTarget::Slot(at.slot - 1);
        mtr.change(page, &Op::PatchBytes { target, offset: XMAX_OFFSET, bytes: &end });
        mark_prunable(&mut mtr, page, xid);
        chunk_block.record_change(self, &mut mtr, page);
        mtr.commit();
        Ok(next)
    }

    /// Stores a value out of line. The last chunk is written first, so that each chunk can point to the next.
    pub(super) fn store_toast_value(&self, txn: &Txn, value: &[u8]) -> PgResult<StoredToastPointer> {
        let overflow = self.ensure_overflow_fork()?;
        if u32::try_from(value.len()).is_err() {
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "value is too long to be stored"));
        }
        txn.backend()
            .count_rows(self.toast_table_id(), |rows| rows.inserted += counted_toast_rows(value.len()));
        let mut next = Tid::INVALID;
        let mut row = Vec::with_capacity(MAX_TUPLE_BYTES);
        for piece in value.chunks(TOAST_CHUNK_BYTES).rev() {
            row.clear();
            row.resize(HEADER_BYTES, 0);
            row.extend_from_slice(&next.block.to_le_bytes());
            row.extend_from_slice(&next.slot.to_le_bytes());
            row.extend_from_slice(piece);
            next = overflow.insert(txn, &mut row, InsertOptions::default())?;
        }
        Ok(StoredToastPointer { len: value.len(), first_chunk: next })
    }

    /// Returns the plain value for a TOAST pointer or an inline compressed value.
    pub(super) fn detoast_value(&self, value: &[u8]) -> PgResult<Vec<u8>> {
        compression::decompress_if_needed(
            self.fetch_without_decompressing(value)?.ok_or_else(missing_chunk_error)?,
        )
    }

    /// Like [`Heap::detoast_value`], but does not decompress. Returns `None` for a plain value.
    pub(super) fn fetch_without_decompressing<'a>(&self, value: &'a [u8]) -> PgResult<Option<Cow<'a, [u8]>>> {
        match StoredToastPointer::decode(value) {
            Some(reference) => Ok(Some(self.load_toast_value(reference)?.into())),
            None => Ok(compressed::decode(value).map(Cow::Borrowed)),
        }
    }

    /// Reassembles an out-of-line value from its chunks.
    pub(super) fn load_toast_value(&self, reference: StoredToastPointer) -> PgResult<Vec<u8>> {
        let overflow = self.overflow_fork()?.ok_or_else(missing_chunk_error)?;
        compression::reserve_value_memory(reference.len)?;
        let mut value = Vec::with_capacity(reference.len.min(1 << 20));
        let mut at = reference.first_chunk;
        while at.is_valid() {
            let pin =
                overflow.pin_toast_chunk(at.block, (reference.len - value.len()) / TOAST_CHUNK_BYTES)?;
            let page = pin.read();
            let piece = tuple(&page, at.slot).ok_or_else(missing_chunk_error)?;
            at = next_chunk_tid(piece)?;
            let bytes = &piece.bytes()[HEADER_BYTES + NEXT_CHUNK_TID_BYTES..];
            value.extend_from_slice(bytes);
            if bytes.is_empty() || value.len() > reference.len {
                return Err(missing_chunk_error());
            }
        }
        if value.len() == reference.len { Ok(value) } else { Err(missing_chunk_error()) }
    }

    /// Returns the overflow fork, which stores out-of-line TOAST values, if the table has one.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn overflow_fork(&self) -> PgResult<Option<Arc<Heap>>> {
        if self.is_overflow_fork {
            return Ok(None);
        }
        let mut overflow = self.overflow_fork.lock();
        if overflow.is_none() && self.space.relation(self.overflow_fork_key())?.is_some() {
            *overflow = Some(Arc::new(self.open_overflow_fork()?));
        }
        Ok(overflow.clone())
    }

    fn ensure_overflow_fork(&self) -> PgResult<Arc<Heap>> {
        if let Some(overflow) = self.overflow_fork()? {
            return Ok(overflow);
        }
        let mut overflow = self.overflow_fork.lock();
        if overflow.is_none() {
            // The fork has no creating transaction of its own. It is removed together with the table.
            self.space.create_relation(self.overflow_fork_key(), 0)?;
            *overflow = Some(Arc::new(self.open_overflow_fork()?));
        }
        Ok(overflow.clone().expect("it was just made"))
    }

    fn open_overflow_fork(&self) -> PgResult<Heap> {
        Heap::open_fork(self.space.clone(), self.txns.clone(), self.overflow_fork_key(), self.table)
    }

    fn overflow_fork_key(&self) -> RelKey {
        RelKey { node: self.rel_node(), fork: Fork::Overflow }
    }
}

/// Returns the TOAST pointers in a row, with their column numbers.
pub(super) fn toast_pointers_by_column(row: &[u8]) -> PgResult<Vec<(usize, StoredToastPointer)>> {
    let Some(row) = TupleRef::new(row).filter(|row| row.has_flag(mask::HAS_EXTERNAL)) else {
        return Ok(Vec::new());
    };
    let (mut values, mut found) = (row.values(), Vec::new());
    for column in 0..row.natts() {
        found.extend(
            StoredToastPointer::decode(values.next_stored_bytes()?).map(|reference| (column, reference)),
        );
    }
    Ok(found)
}

/// Returns the TOAST pointers in a row version.
pub(super) fn toast_pointers(row: TupleRef<'_>) -> PgResult<Vec<StoredToastPointer>> {
    Ok(toast_pointers_by_column(row.bytes())?.into_iter().map(|(_, reference)| reference).collect())
}

pub(super) fn stored_column_values(row: &[u8]) -> PgResult<Vec<&[u8]>> {
    let tuple = TupleRef::new(row).ok_or_else(missing_chunk_error)?;
    let mut values = tuple.values();
    (0..tuple.natts()).map(|_| values.next_stored_bytes()).collect()
}

/// Whether a stored value is a TOAST pointer or is compressed.
pub(super) fn is_toasted(value: &[u8]) -> bool {
    matches!(value, [TAG_EXTERNAL | TAG_COMPRESSED, ..])
}

fn counted_toast_rows(value_bytes: usize) -> u64 {
    value_bytes.div_ceil(TOAST_CHUNK_BYTES.div_ceil(COUNTED_ROWS_PER_CHUNK)) as u64
}

fn next_chunk_tid(chunk: TupleRef<'_>) -> PgResult<Tid> {
    let bytes = &chunk.bytes()[HEADER_BYTES..];
    if bytes.len() < NEXT_CHUNK_TID_BYTES {
        return Err(missing_chunk_error());
    }
    Ok(Tid::new(u32_at(bytes, 0), u16_at(bytes, 4)))
}

#[cold]
fn missing_chunk_error() -> PgError {
    PgError::data_corrupted("a chunk of a TOASTed value is missing")
}
