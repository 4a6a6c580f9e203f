//! Stores the records of prepared transactions in a dedicated relation (`storage/page/FORMAT.md`).

use std::collections::BTreeMap;

use parking_lot::Mutex;
use redoubt_buffer::fields::u64_at;
use redoubt_buffer::{BlockNo, Lsn, PREPARED_TRANSACTIONS_NODE, RelKey, Space, kinds};
use redoubt_error::{PgError, PgResult};
use redoubt_page::Op;
use serde::{Deserialize, Serialize};

use super::PreparedInfo;
use super::row_locks::LockedTidGroup;
use crate::commit_record::log_current_timestamp_record;
use crate::locks::{LockMode, LockTag};
use crate::rowlocks::RowLockMode;
use crate::serializable::TableId;
use crate::xid::Xid;

const RELATION_KEY: RelKey = RelKey::main(PREPARED_TRANSACTIONS_NODE);
/// A prepared transaction's record is stored in chunks. This is the size of each chunk's header: the transaction ID,
/// the chunk number and the number of chunks.
const HEADER_BYTES: usize = 24;
const CHUNK_BYTES: usize = 8000;

/// The state that the next writer needs to recover a prepared transaction. The field names are part of the on-disk
/// format.
#[derive(Serialize, Deserialize)]
pub(super) struct PrepareRecord {
    pub(super) info: PreparedInfo,
    /// The IDs of the transaction and its subtransactions, in ascending order.
    pub(super) xids: Vec<Xid>,
    /// The ID below which every transaction had aborted or committed durably when this one was prepared.
    pub(super) xmin: Xid,
    pub(super) locks: Vec<(LockTag, LockMode)>,
    /// The row locks as stored up to format 6: the relation file, block, slot and mode of each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) row_locks: Vec<(u32, u32, u16, RowLockMode)>,
    /// The row locks, in format 7 and later.
    #[serde(default)]
    pub(super) row_lock_tiles: Vec<LockedTidGroup>,
    /// The tables that the transaction has read, if it is serializable.
    pub(super) tables_read: Option<Vec<TableId>>,
    /// The transaction's entries in the change log.
    pub(super) changes: Option<crate::changes::PendingChanges>,
}

#[derive(Default)]
pub(super) struct PrepareRecordStore {
    free_blocks: Mutex<Vec<BlockNo>>,
}

impl PrepareRecordStore {
    /// Writes a prepare record to the volume, and returns the blocks that store it and the end LSN of the write.
    pub(super) fn write(&self, space: &Space, record: &PrepareRecord) -> PgResult<(Vec<BlockNo>, Lsn)> {
        let bytes = serde_json::to_vec(record).expect("a record has only lists, strings and numbers");
        let (blocks, mut end) = (self.allocate(space, bytes.len().div_ceil(CHUNK_BYTES))?, Lsn::ZERO);
        log_current_timestamp_record(space).inspect_err(|_| self.release_blocks(&blocks))?;
        for (number, (block, piece)) in (0..).zip(blocks.iter().zip(bytes.chunks(CHUNK_BYTES))) {
            let header = [record.info.xid.get(), number, blocks.len() as u64].map(u64::to_le_bytes);
            end = write_page(space, *block, &[header.as_flattened(), piece].concat())
                .inspect_err(|_| self.release_blocks(&blocks))?;
        }
        Ok((blocks, end))
    }

    /// Invalidates a prepared transaction's stored record by erasing the first of its `blocks`.
    pub(super) fn invalidate_record(space: &Space, blocks: &[BlockNo]) -> PgResult<Lsn> {
        log_current_timestamp_record(space)?;
        write_page(space, blocks[0], &[])
    }

    pub(super) fn release_blocks(&self, blocks: &[BlockNo]) {
        self.free_blocks.lock().extend(blocks);
    }

    /// Reads the complete prepare records of the transactions for which `is_open` returns true, each with the blocks
    /// that store it. Lists all other blocks as unused.
    pub(super) fn read(
        space: &Space,
        is_open: impl Fn(Xid) -> PgResult<bool>,
    ) -> PgResult<PreparedStoreContents> {
        let mut contents = PreparedStoreContents::default();
        let Some(relation) = space.relation(RELATION_KEY)? else { return Ok(contents) };
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for block in 0..relation.nblocks() {
            match space.pin(&relation, block)?.read().special().split_at_checked(HEADER_BYTES) {
                Some((header, piece)) => {
                    let [xid, number, count] = [0, 8, 16].map(|at| u64_at(header, at));
                    found.entry((Xid::new(xid), count)).or_default().push((number, block, piece.to_vec()));
                }
                None => contents.unused_blocks.push(block),
            }
        }
        for ((xid, count), mut pieces) in found {
            pieces.sort_unstable();
            let blocks: Vec<_> = pieces.iter().map(|(_, block, _)| *block).collect();
            if pieces.len() as u64 != count || !is_open(xid)? {
                contents.unused_blocks.extend(blocks);
                continue;
            }
            let bytes: Vec<u8> = pieces.into_iter().flat_map(|(_, _, piece)| piece).collect();
            let record = serde_json::from_slice(&bytes).ok().filter(|record: &PrepareRecord| {
                record.info.xid == xid && record.xids.first() == Some(&xid) && record.xids.is_sorted()
            });
            contents.records.push((record.ok_or_else(|| corrupt_record_error(xid))?, blocks));
        }
        Ok(contents)
    }

    fn allocate(&self, space: &Space, count: usize) -> PgResult<Vec<BlockNo>> {
        let mut free = self.free_blocks.lock();
        let relation =
            space.relation(RELATION_KEY)?.map_or_else(|| space.create_relation(RELATION_KEY, 0), Ok)?;
        while free.len() < count {
            free.push(space.extend(&relation, kinds::PREPARED_TRANSACTION, &[])?.0);
        }
        let kept = free.len() - count;
        Ok(free.split_off(kept))
    }
}

#[derive(Default)]
pub(super) struct PreparedStoreContents {
    /// The record of each prepared transaction, with the blocks that store it, oldest first.
    pub(super) records: Vec<(PrepareRecord, Vec<BlockNo>)>,
    pub(super) unused_blocks: Vec<BlockNo>,
}

pub(super) fn corrupt_record_error(xid: Xid) -> PgError {
    PgError::data_corrupted(format!("the record of prepared transaction {xid} is damaged"))
}

fn write_page(space: &Space, block: BlockNo, special: &[u8]) -> PgResult<Lsn> {
    let pin = space.pin(&*space.existing_relation(RELATION_KEY)?, block)?;
    let mut mtr = space.pool().begin_mtr(1, 64 + special.len())?;
    let page = mtr.latch(&pin);
    mtr.change(page, &Op::Initialise { kind: kinds::PREPARED_TRANSACTION, special });
    Ok(mtr.commit())
}
