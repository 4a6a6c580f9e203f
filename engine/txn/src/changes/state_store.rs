//! Stores replication slots and replication origins in the volume, one per page (`storage/page/FORMAT.md`).

use redoubt_buffer::{BlockNo, Lsn, REPLICATION_STATE_NODE, RelKey, Space, kinds};
use redoubt_error::PgResult;
use redoubt_page::Op;
use serde::{Deserialize, Serialize};

use super::origins::OriginProgress;
use super::slots::Slot;
use crate::commit_record::log_current_timestamp_record;

const RELATION_KEY: RelKey = RelKey::main(REPLICATION_STATE_NODE);

/// A stored replication slot or replication origin. The variant and field names are part of the on-disk format.
#[derive(Serialize, Deserialize)]
pub(super) enum StateRecord {
    Slot(Slot),
    Origin(OriginProgress),
}

#[derive(Default)]
pub(super) struct ReplicationStateStore {
    free_blocks: Vec<BlockNo>,
}

impl ReplicationStateStore {
    pub(super) fn load_records(&mut self, space: &Space) -> PgResult<Vec<StateRecord>> {
        let mut records = Vec::new();
        let Some(relation) = space.relation(RELATION_KEY)? else { return Ok(records) };
        for block in 0..relation.nblocks() {
            match space.pin(&relation, block)?.read().special() {
                [] => self.free_blocks.push(block),
                bytes => {
                    records.push(serde_json::from_slice(bytes).map_err(|_| super::ring::corrupt_log_error())?)
                }
            }
        }
        Ok(records)
    }

    pub(super) fn allocate_block(&mut self, space: &Space) -> PgResult<BlockNo> {
        let relation =
            space.relation(RELATION_KEY)?.map_or_else(|| space.create_relation(RELATION_KEY, 0), Ok)?;
        self.free_blocks
            .pop()
            .map_or_else(|| Ok(space.extend(&relation, kinds::REPLICATION_STATE, &[])?.0), Ok)
    }

    pub(super) fn erase(&mut self, space: &Space, block: BlockNo) -> PgResult<Lsn> {
        log_current_timestamp_record(space)?;
        write_page(space, block, &[]).inspect(|_| self.free_blocks.push(block))
    }
}

impl StateRecord {
    pub(super) fn write(&self, space: &Space, block: BlockNo) -> PgResult<Lsn> {
        if !matches!(self, Self::Origin(origin) if origin.depends_on_commit()) {
            log_current_timestamp_record(space)?;
        }
        write_page(space, block, &serde_json::to_vec(self).expect("a record has only strings and numbers"))
    }
}

fn write_page(space: &Space, block: BlockNo, special: &[u8]) -> PgResult<Lsn> {
    let pin = space.pin(&*space.existing_relation(RELATION_KEY)?, block)?;
    let mut mtr = space.pool().begin_mtr(1, 64 + special.len())?;
    let page = mtr.latch(&pin);
    mtr.change(page, &Op::Initialise { kind: kinds::REPLICATION_STATE, special });
    Ok(mtr.commit())
}
