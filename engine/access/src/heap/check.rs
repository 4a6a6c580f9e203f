//! Verifies a table's pages and counts their contents, concurrently with writers.

use std::ops::Range;

use redoubt_buffer::{AccessHint, BlockNo, ReservedIdKind, kinds};
use redoubt_error::{ErrorClass, PgError, PgResult};
use redoubt_page::Page;
use redoubt_txn::{Snapshot, StatusPageMissing, VisibilityCache, XidState};

use crate::heap::Heap;
use crate::heap::fetch::find_in_hot_chain;
use crate::heap::page::{Item, SPECIAL_BYTES, item, tuple};
use crate::heap::visibility_map::is_all_visible;
use crate::page_stats::{RelationPageStats, visit_blocks};
use crate::tuple::{Tid, TupleRef, mask};
use crate::value::{TAG_COMPRESSED, TAG_EXTERNAL, ValueReader};

/// Options for verifying a table.
pub struct HeapCheckOptions<'a> {
    /// Column values are checked only in rows visible to this snapshot. In other rows, a value may have been removed,
    /// or may belong to a column whose creation was rolled back.
    pub snapshot: &'a Snapshot,
    /// The number of columns in the table.
    pub column_count: usize,
    /// Whether to read out-of-line TOAST values.
    pub check_toast: bool,
}

/// A corruption found in a table.
#[derive(Debug)]
pub struct HeapCorruption {
    /// The affected block.
    pub block: BlockNo,
    /// The one-based slot, or `None` if the whole page is affected.
    pub slot: Option<u16>,
    /// The zero-based column, or `None` if the whole row is affected.
    pub column: Option<usize>,
    /// A description of the problem.
    pub message: String,
}

/// The column and message of a problem found in a slot, if there is one.
type SlotProblem = Option<(Option<usize>, String)>;

impl Heap {
    /// Checks a range of blocks, and returns the first problem found in each slot.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn verify(
        &self,
        blocks: Range<BlockNo>,
        check: &HeapCheckOptions<'_>,
    ) -> PgResult<Vec<HeapCorruption>> {
        let mut found = Vec::new();
        visit_blocks(&self.space, &self.main_fork, blocks, AccessHint::Once, |block, page| {
            if let Some(message) = self.check_page(block, page)? {
                found.push(HeapCorruption { block, slot: None, column: None, message: message.into() });
                return Ok(());
            }
            for slot in 1..=page.slot_count() {
                let finding = self.check_slot(block, page, slot, check)?;
                found.extend(finding.map(|(column, message)| HeapCorruption {
                    block,
                    slot: Some(slot),
                    column,
                    message,
                }));
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// Calls `visit` with each row visible to `snapshot` and the root TID of its HOT chain, in root order. These are
    /// the rows that index entries must point to.
    ///
    /// # Errors
    /// An error from the volume or from `visit`.
    pub fn visit_rows_with_root_tids(
        &self,
        snapshot: &Snapshot,
        visit: &mut dyn FnMut(Tid, TupleRef<'_>) -> PgResult<()>,
    ) -> PgResult<()> {
        let (mut bytes, mut cache) = (Vec::new(), VisibilityCache::default());
        visit_blocks(&self.space, &self.main_fork, 0..self.nblocks(), AccessHint::Once, |block, page| {
            for root in (1..=page.slot_count()).map(|slot| Tid::new(block, slot)) {
                let seen = self.retry_with_status_pages(|| {
                    find_in_hot_chain(page, root.slot, |row| {
                        snapshot.is_visible(&row.mvcc_header(), &mut cache)
                    })
                })?;
                let Some((_, row)) = seen else { continue };
                row.bytes().clone_into(&mut bytes);
                self.detoast_row(&mut bytes)?;
                visit(root, TupleRef::new(&bytes).expect("it has kept its header"))?;
            }
            Ok(())
        })
    }

    /// Counts row versions. Versions inserted or deleted by an in-progress transaction count as live.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn page_stats(&self) -> PgResult<RelationPageStats> {
        let mut census = RelationPageStats { block_count: self.nblocks(), ..RelationPageStats::default() };
        visit_blocks(&self.space, &self.main_fork, 0..census.block_count, AccessHint::Once, |_, page| {
            census.free_bytes += page.reclaimable_free_bytes() as u64;
            for row in (1..=page.slot_count()).filter_map(|slot| tuple(page, slot)) {
                let items = if self.retry_with_status_pages(|| self.is_aborted_or_deleted(row))? {
                    &mut census.dead_items
                } else {
                    &mut census.live_items
                };
                items.add(row.bytes());
            }
            Ok(())
        })?;
        Ok(census)
    }

    fn is_aborted_or_deleted(&self, row: TupleRef<'_>) -> Result<bool, StatusPageMissing> {
        Ok(self.txns.xid_state(row.xmin())? == XidState::Aborted
            || matches!(self.txns.xid_state(row.xmax())?, XidState::Committed(_)))
    }

    fn check_page(&self, block: BlockNo, page: &Page) -> PgResult<Option<&'static str>> {
        if page.validate().is_err() || page.kind() != kinds::HEAP || page.special().len() != SPECIAL_BYTES {
            return Ok(Some("page is not a valid heap page"));
        }
        // Vacuum may have marked the page since it was copied.
        let is_mismarked = !is_all_visible(page)
            && !self.pool().is_replaying()
            && self.is_all_visible(block)?
            && self.pin(block)?.read().lsn() == page.lsn();
        Ok(is_mismarked.then_some("page is not marked all-visible but its visibility map bit is set"))
    }

    fn check_slot(
        &self,
        block: BlockNo,
        page: &Page,
        slot: u16,
        check: &HeapCheckOptions<'_>,
    ) -> PgResult<SlotProblem> {
        let of_row = |message: String| Ok(Some((None, message)));
        let row = match item(page, slot) {
            Item::Tuple(row) => row,
            Item::Unused if page.item(slot - 1).is_some() => {
                return of_row("item is shorter than a tuple header".into());
            }
            Item::Redirect(to) if !tuple(page, to).is_some_and(|row| row.has_flag(mask::HEAP_ONLY)) => {
                return of_row(format!(
                    "line pointer redirection to offset {to}, which is not a heap-only tuple"
                ));
            }
            _ => return Ok(None),
        };
        // On a read replica, pages can be newer than its view of transactions.
        let next = if self.pool().is_replaying() {
            self.space.reserved_id_limit(ReservedIdKind::Xid)
        } else {
            self.txns.next_xid().get()
        };
        for (name, xid) in [("xmin", row.xmin().get()), ("xmax", row.xmax().get())] {
            if xid >= next {
                return of_row(format!("{name} {xid} equals or exceeds next valid transaction ID {next}"));
            }
        }
        if row.has_flag(mask::HOT_UPDATED) && (!row.xmax().is_valid() || row.ctid().block != block) {
            return of_row("tuple has been HOT updated, but has no successor on its page".into());
        }
        if is_all_visible(page) && self.retry_with_status_pages(|| self.is_aborted_or_deleted(row))? {
            return of_row("tuple is dead, but its page is marked all-visible".into());
        }
        if self.is_overflow_fork
            || !self.retry_with_status_pages(|| {
                check.snapshot.is_visible(&row.mvcc_header(), &mut VisibilityCache::default())
            })?
        {
            return Ok(None);
        }
        if row.natts() > check.column_count {
            return of_row(format!(
                "number of attributes {} exceeds maximum expected for table {}",
                row.natts(),
                check.column_count
            ));
        }
        let mut values = row.values();
        for column in 0..row.natts() {
            match values.next_stored_bytes().and_then(|value| self.check_value(row, value, check)) {
                Err(error) if error.class() == ErrorClass::InternalError => {
                    return Ok(Some((Some(column), error.message().into())));
                }
                other => other?,
            }
        }
        if values.is_empty() { Ok(None) } else { of_row("tuple has bytes beyond its last attribute".into()) }
    }

    fn check_value(&self, row: TupleRef<'_>, value: &[u8], check: &HeapCheckOptions<'_>) -> PgResult<()> {
        match value.first() {
            Some(&(TAG_EXTERNAL | TAG_COMPRESSED)) if !row.has_flag(mask::HAS_EXTERNAL) => {
                Err(PgError::internal("value is external, but the tuple header says that none is"))
            }
            Some(&TAG_EXTERNAL) if !check.check_toast => Ok(()),
            Some(&(TAG_EXTERNAL | TAG_COMPRESSED)) => {
                ValueReader::new(&self.detoast_value(value)?).read().map(drop)
            }
            _ => ValueReader::new(value).read().map(drop),
        }
    }
}
