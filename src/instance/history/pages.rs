//! Stores the console's history or event log, as a set of numbered pages. They are kept in a relation that is not in
//! any catalog and is written outside transactions.
//!
//! Block 0 maps each slot to its block number, or to 0, as a little-endian `u16`. A slot's content is its block's
//! special area.

use redoubt_access::Engine;
use redoubt_buffer::fields::u16_at;
use redoubt_buffer::{AccessHint, BlockNo, RelKey, RelNode, Relation, kinds};
use redoubt_console::history::{HistoryPages, TOTAL_PAGE_SLOTS};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Op, PatchTarget};
use std::sync::Arc;

const SLOT_MAP_BYTES: usize = 2 * TOTAL_PAGE_SLOTS as usize;

pub(super) struct VolumePages(Arc<Engine>, RelKey);

impl VolumePages {
    pub(super) fn new(engine: &Arc<Engine>, node: RelNode) -> Self {
        Self(engine.clone(), RelKey::main(node))
    }

    /// Returns the block that stores one slot of the console's history, if the slot has a block. On a reader, the
    /// slot-to-block map may refer to a block beyond the relation length that is known so far.
    fn block_for_slot(&self, relation: &Relation, slot: u64) -> PgResult<Option<BlockNo>> {
        if relation.nblocks() == 0 {
            return Ok(None);
        }
        let pin = self.0.space().pin(relation, 0)?;
        let map = pin.read();
        if map.kind() != kinds::CONSOLE_HISTORY || map.special().len() != SLOT_MAP_BYTES {
            return Err(PgError::new(code::DATA_CORRUPTED, "the console's history is damaged"));
        }
        let block = u16_at(map.special(), 2 * slot as usize).into();
        Ok((1..relation.nblocks()).contains(&block).then_some(block))
    }

    fn apply_page_op(&self, relation: &Relation, block: BlockNo, op: &Op<'_>, bytes: usize) -> PgResult<()> {
        // The history is small, and must not be throttled behind bulk jobs.
        let _unthrottled = redoubt_buffer::DeferThrottleGuard::begin();
        let pin = self.0.space().pin_with_hint(relation, block, AccessHint::Once)?;
        let mut mtr = self.0.pool().begin_mtr(1, 64 + bytes)?;
        let page = mtr.latch(&pin);
        mtr.change(page, op);
        mtr.commit();
        Ok(())
    }
}

impl HistoryPages for VolumePages {
    fn read_slot(&self, slot: u64) -> PgResult<Vec<u8>> {
        let Some(relation) = self.0.space().relation(self.1)? else { return Ok(Vec::new()) };
        let Some(block) = self.block_for_slot(&relation, slot)? else { return Ok(Vec::new()) };
        Ok(self.0.space().pin_with_hint(&relation, block, AccessHint::Once)?.read().special().to_vec())
    }

    fn write_slot(&self, slot: u64, content: &[u8]) -> PgResult<()> {
        let space = self.0.space();
        let relation = space.relation(self.1)?.map_or_else(|| space.create_relation(self.1, 0), Ok)?;
        if relation.nblocks() == 0 {
            space.extend(&relation, kinds::CONSOLE_HISTORY, &[0; SLOT_MAP_BYTES])?;
        }
        if let Some(block) = self.block_for_slot(&relation, slot)? {
            return self.apply_page_op(
                &relation,
                block,
                &Op::Initialise { kind: kinds::CONSOLE_HISTORY, special: content },
                content.len(),
            );
        }
        // A crash between these two steps leaves one block unused.
        let bytes = &(space.extend(&relation, kinds::CONSOLE_HISTORY, content)?.0 as u16).to_le_bytes();
        let entry = Op::PatchBytes { target: PatchTarget::Special, offset: 2 * slot as u16, bytes };
        self.apply_page_op(&relation, 0, &entry, bytes.len())
    }
}
