//! Out-of-line storage for values that are too large for their rows (PostgreSQL's TOAST). A value is stored in chunks
//! in the table's overflow fork, and the row holds a short pointer to it.
//!
//! Each chunk is an ordinary row version, so it follows its transaction's outcome. It is inserted by the transaction
//! that stores the value, and deleted by the one that deletes or replaces the last row version that points to it. An
//! update that does not change a value copies the pointer. The chunks of a visible row version always exist, because
//! vacuum removes a chunk only when the row version that was deleted with it is invisible to everyone. Pointers are
//! resolved before a row leaves this crate, unless it leaves as a [`crate::PartialTuple`].
//!
//! ```text
//! pointer   0x50, u32 length of the stored value, u32 block and u16 slot of the first chunk
//! chunk     a row version without columns: u32 block and u16 slot of the next chunk (slot 0: none), then data
//! ```

use crate::census::visit_blocks;
use crate::compression;
use crate::heap::FetchBuf;
use std::borrow::Cow;
use std::sync::Arc;

use redoubt_buffer::fields::{u16_at, u32_at};
use redoubt_buffer::{Access, Fork, RelKey};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Op, Page, PageId, PatchTarget};
use redoubt_txn::{Snapshot, Txn, ViewCache, Xid, XidState};

use crate::heap::free_space::STEP_BYTES;
use crate::heap::page::{note_prunable, tuple};
use crate::heap::{Heap, InsertOptions, MAX_TUPLE_BYTES};
use crate::tuple::{AT_XMAX, HEADER_BYTES, Tid, TupleRef, encode_end, mask, set_external};
use crate::value::{COMPRESSED, EXTERNAL, compressed};

pub(super) const REFERENCE_BYTES: usize = 11;
const NEXT_BYTES: usize = 6;
/// The data bytes per chunk. A chunk is one free-space category smaller than a page, because the map rounds down and
/// would otherwise never offer an empty page for it.
const PIECE_BYTES: usize = MAX_TUPLE_BYTES - HEADER_BYTES - NEXT_BYTES - STEP_BYTES;

/// A pointer to an out-of-line value: its stored length and its first chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reference {
    pub(super) len: usize,
    pub(super) first: Tid,
}

impl Reference {
    pub(super) fn encode(self) -> [u8; REFERENCE_BYTES] {
        let mut bytes = [EXTERNAL; REFERENCE_BYTES];
        // A value is shorter than 2^30 bytes in PostgreSQL; the length was checked.
        bytes[1..5].copy_from_slice(&(self.len as u32).to_le_bytes());
        bytes[5..9].copy_from_slice(&self.first.block.to_le_bytes());
        bytes[9..].copy_from_slice(&self.first.slot.to_le_bytes());
        bytes
    }

    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        (value.len() == REFERENCE_BYTES && value[0] == EXTERNAL).then(|| Self {
            len: u32_at(value, 1) as usize,
            first: Tid::new(u32_at(value, 5), u16_at(value, 9)),
        })
    }
}

impl Heap {
    /// Returns the compression method of the value in the zero-based `column` of a row version.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn compression_of(&self, tid: Tid, column: usize) -> PgResult<Option<&'static str>> {
        let mut row = FetchBuf::default();
        if !self.fetch_short(tid, &mut row)? {
            return Ok(None);
        }
        let Some(value) = raw_values(row.bytes())?.get(column).copied() else { return Ok(None) };
        Ok(self.stored_form(value)?.and_then(|stored| compression::method_of(&stored)))
    }

    /// Returns the number of blocks in the overflow fork.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn overflow_blocks(&self) -> PgResult<u32> {
        Ok(self.overflow()?.map_or(0, |overflow| overflow.nblocks()))
    }

    /// Checks that each TOAST chunk links to the next. With `waits`, waits for the transactions that have modified
    /// chunks, so that their values are checked too.
    ///
    /// # Errors
    /// `XX001` for a broken link. Also fails if waiting fails or a page cannot be read.
    pub fn verify_pieces(&self, txn: &Txn, waits: bool) -> PgResult<()> {
        let Some(overflow) = self.overflow()? else { return Ok(()) };
        visit_blocks(&self.space, &overflow.main, 0..overflow.nblocks(), Access::Once, |block, page| {
            for piece in (1..=page.slot_count()).filter_map(|slot| tuple(page, slot)) {
                for xid in [piece.xmin(), piece.xmax()].into_iter().filter(|xid| waits && xid.is_valid()) {
                    if matches!(self.retry(|| txn.state_of(xid))?, XidState::Running(_)) && !txn.is_own(xid) {
                        txn.wait_for(xid)?;
                    }
                }
            }
            overflow.verify_links(block, &txn.latest_snapshot()?)
        })
    }

    /// Checks the links of the visible chunks in one block. The block is read after the snapshot was taken, so the
    /// successors of those chunks cannot have been removed.
    fn verify_links(&self, block: u32, snapshot: &Snapshot) -> PgResult<()> {
        let (mut page, mut cache) = (Page::absent(PageId::new(0)), ViewCache::default());
        page.copy_from(&self.pin_for(block, Access::Once)?.read());
        for piece in (1..=page.slot_count()).filter_map(|slot| tuple(&page, slot)) {
            let next = next_of(piece)?;
            if next.is_valid() && self.retry(|| snapshot.sees(&piece.stamps(), &mut cache))? {
                let pin = self.pin_for(next.block, Access::Once)?;
                let maker = tuple(&pin.read(), next.slot).map(TupleRef::xmin);
                if maker != Some(piece.xmin()) {
                    return Err(missing_piece());
                }
            }
        }
        Ok(())
    }

    /// Replaces the TOAST pointers and compressed values in a row with plain values. Must not be called under a latch.
    pub(super) fn complete(&self, row: &mut Vec<u8>) -> PgResult<()> {
        let is_short = TupleRef::new(row).is_none_or(|row| !row.has(mask::EXTERNAL));
        if is_short {
            return Ok(());
        }
        *row = self.resolve(row, &|_| true)?;
        Ok(())
    }

    pub(super) fn resolve(&self, row: &[u8], is_wanted: &dyn Fn(usize) -> bool) -> PgResult<Vec<u8>> {
        let (mut whole, mut has_references) = (row[..HEADER_BYTES].to_vec(), false);
        for (column, value) in raw_values(row)?.into_iter().enumerate() {
            if is_indirect(value) && is_wanted(column) {
                whole.extend(self.long_value(value)?);
            } else {
                has_references |= is_indirect(value);
                whole.extend_from_slice(value);
            }
        }
        set_external(&mut whole, has_references);
        Ok(whole)
    }

    /// Marks out-of-line values as deleted by `txn`, which is deleting or replacing the row version that points to
    /// them.
    pub(super) fn end_external(&self, txn: &Txn, references: &[Reference]) -> PgResult<()> {
        if references.is_empty() {
            return Ok(());
        }
        let xid = self.xid_of(txn)?;
        let overflow = self.overflow()?.ok_or_else(missing_piece)?;
        for reference in references {
            let (mut at, mut more_pieces) = (reference.first, reference.len / PIECE_BYTES);
            while at.is_valid() {
                at = overflow.end_piece(txn, xid, at, more_pieces)?;
                more_pieces = more_pieces.saturating_sub(1);
            }
        }
        Ok(())
    }

    /// Marks one chunk as deleted, and returns the TID of the next.
    fn end_piece(&self, txn: &Txn, xid: Xid, at: Tid, more_pieces: usize) -> PgResult<Tid> {
        self.pool().throttle()?;
        let pin = self.pin_piece(at.block, more_pieces)?;
        let mut mtr = self.pool().begin_mtr(1, 128)?;
        let page = mtr.latch(&pin);
        let piece = tuple(mtr.page(page), at.slot).ok_or_else(missing_piece)?;
        let next = next_of(piece)?;
        let end = encode_end(xid, txn.command_for_write().into(), Tid::INVALID, piece.infomask());
        let target = PatchTarget::Slot(at.slot - 1);
        mtr.change(page, &Op::PatchBytes { target, offset: AT_XMAX, bytes: &end });
        note_prunable(&mut mtr, page, xid);
        mtr.commit();
        Ok(next)
    }

    /// Stores a value out of line. The last chunk is written first, so that each chunk can point to the next.
    pub(super) fn store(&self, txn: &Txn, value: &[u8]) -> PgResult<Reference> {
        let overflow = self.overflow_or_create()?;
        if u32::try_from(value.len()).is_err() {
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "value is too long to be stored"));
        }
        let mut next = Tid::INVALID;
        let mut row = Vec::with_capacity(MAX_TUPLE_BYTES);
        for piece in value.chunks(PIECE_BYTES).rev() {
            row.clear();
            row.resize(HEADER_BYTES, 0);
            row.extend_from_slice(&next.block.to_le_bytes());
            row.extend_from_slice(&next.slot.to_le_bytes());
            row.extend_from_slice(piece);
            next = overflow.insert(txn, &mut row, InsertOptions::default())?;
        }
        Ok(Reference { len: value.len(), first: next })
    }

    /// Returns the plain value for a TOAST pointer or an inline compressed value.
    pub(super) fn long_value(&self, value: &[u8]) -> PgResult<Vec<u8>> {
        compression::expand(self.stored_form(value)?.ok_or_else(missing_piece)?)
    }

    /// Like [`Heap::detoast_value`], but does not decompress. Returns `None` for a plain value.
    pub(super) fn stored_form<'a>(&self, value: &'a [u8]) -> PgResult<Option<Cow<'a, [u8]>>> {
        match Reference::decode(value) {
            Some(reference) => Ok(Some(self.load(reference)?.into())),
            None => Ok(compressed::decode(value).map(Cow::Borrowed)),
        }
    }

    /// Reassembles an out-of-line value from its chunks.
    pub(super) fn load(&self, reference: Reference) -> PgResult<Vec<u8>> {
        let overflow = self.overflow()?.ok_or_else(missing_piece)?;
        compression::claim_value(reference.len)?;
        let mut value = Vec::with_capacity(reference.len.min(1 << 20));
        let mut at = reference.first;
        while at.is_valid() {
            let pin = overflow.pin_piece(at.block, (reference.len - value.len()) / PIECE_BYTES)?;
            let page = pin.read();
            let piece = tuple(&page, at.slot).ok_or_else(missing_piece)?;
            at = next_of(piece)?;
            let bytes = &piece.bytes()[HEADER_BYTES + NEXT_BYTES..];
            value.extend_from_slice(bytes);
            if bytes.is_empty() || value.len() > reference.len {
                return Err(missing_piece());
            }
        }
        if value.len() == reference.len { Ok(value) } else { Err(missing_piece()) }
    }

    /// Returns the overflow fork, if the table has one.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn overflow(&self) -> PgResult<Option<Arc<Heap>>> {
        if self.is_overflow {
            return Ok(None);
        }
        let mut overflow = self.overflow.lock();
        if overflow.is_none() && self.space.relation(self.overflow_key())?.is_some() {
            *overflow = Some(Arc::new(self.open_overflow()?));
        }
        Ok(overflow.clone())
    }

    fn overflow_or_create(&self) -> PgResult<Arc<Heap>> {
        if let Some(overflow) = self.overflow()? {
            return Ok(overflow);
        }
        let mut overflow = self.overflow.lock();
        if overflow.is_none() {
            // The fork has no creating transaction of its own. It is removed together with the table.
            self.space.create_relation(self.overflow_key(), 0)?;
            *overflow = Some(Arc::new(self.open_overflow()?));
        }
        Ok(overflow.clone().expect("it was just made"))
    }

    fn open_overflow(&self) -> PgResult<Heap> {
        Heap::open_fork(self.space.clone(), self.txns.clone(), self.overflow_key(), self.table)
    }

    fn overflow_key(&self) -> RelKey {
        RelKey { node: self.node(), fork: Fork::Overflow }
    }
}

/// Returns the TOAST pointers in a row, with their column numbers.
pub(super) fn references(row: &[u8]) -> PgResult<Vec<(usize, Reference)>> {
    let Some(row) = TupleRef::new(row).filter(|row| row.has(mask::EXTERNAL)) else { return Ok(Vec::new()) };
    let (mut values, mut found) = (row.values(), Vec::new());
    for column in 0..row.natts() {
        found.extend(Reference::decode(values.raw()?).map(|reference| (column, reference)));
    }
    Ok(found)
}

/// Returns the TOAST pointers in a row version.
pub(super) fn references_of(row: TupleRef<'_>) -> PgResult<Vec<Reference>> {
    Ok(references(row.bytes())?.into_iter().map(|(_, reference)| reference).collect())
}

pub(super) fn raw_values(row: &[u8]) -> PgResult<Vec<&[u8]>> {
    let tuple = TupleRef::new(row).ok_or_else(missing_piece)?;
    let mut values = tuple.values();
    (0..tuple.natts()).map(|_| values.raw()).collect()
}

/// Whether a stored value is a TOAST pointer or is compressed.
pub(super) fn is_indirect(value: &[u8]) -> bool {
    matches!(value, [EXTERNAL | COMPRESSED, ..])
}

fn next_of(piece: TupleRef<'_>) -> PgResult<Tid> {
    let bytes = &piece.bytes()[HEADER_BYTES..];
    if bytes.len() < NEXT_BYTES {
        return Err(missing_piece());
    }
    Ok(Tid::new(u32_at(bytes, 0), u16_at(bytes, 4)))
}

#[cold]
fn missing_piece() -> PgError {
    PgError::damaged_data("a piece of a long value is missing")
}
