//! Batches the GIN entries of many rows and inserts them in key order, so that each leaf is found, latched and logged
//! only once.

use super::TargetTable;
use crate::context::OpenIndex;
use crate::exec::Exec;
use redoubt_access::{Tid, split_gin_keys};
use redoubt_buffer::RelNode;
use redoubt_error::PgResult;
use redoubt_plan::metadata::TriggerTiming;
use redoubt_plan::modify::ModifyTable;
use redoubt_txn::PredicateCheckTarget;
use std::ops::Range;

/// The size at which a batch of GIN entries is flushed. It is small enough that the batch needs no memory accounting.
const MAX_BATCH_BYTES: usize = 512 * 1024;

/// GIN entries that have not been inserted yet.
#[derive(Default)]
pub(super) struct GinBatch {
    keys: Vec<u8>,
    entries: Vec<PendingGinEntry>,
}

struct PendingGinEntry {
    /// The position of the index among the target's indexes.
    index_position: usize,
    key: Range<usize>,
    tid: Tid,
}

impl GinBatch {
    /// Returns an empty batch if the target has a GIN index and no trigger that runs between one row and the next.
    pub(super) fn for_target(node: &ModifyTable, target: &TargetTable) -> Option<GinBatch> {
        let mut triggers = node.write_info.triggers.iter();
        let is_of_use = target.indexes.iter().any(|index| matches!(index, OpenIndex::Gin(_)))
            && triggers.all(|trigger| trigger.timing() == TriggerTiming::After && trigger.tgqual.is_none());
        is_of_use.then(GinBatch::default)
    }

    pub(super) fn add(&mut self, index_position: usize, keys: &[u8], tid: Tid) {
        for key in split_gin_keys(keys) {
            self.entries.push(PendingGinEntry {
                index_position,
                key: self.keys.len()..self.keys.len() + key.len(),
                tid,
            });
            self.keys.extend_from_slice(key);
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.keys.len() + size_of_val(&self.entries[..]) >= MAX_BATCH_BYTES
    }
}

impl TargetTable {
    /// Inserts the pending GIN entries. This must happen before anything can see their rows.
    pub(super) fn flush_gin_batch(&mut self, x: &Exec<'_>, node: &ModifyTable) -> PgResult<()> {
        let Some(GinBatch { keys, entries }) = &mut self.gin_batch else { return Ok(()) };
        let (heap, key) = (&self.table.table.heap, |entry: &PendingGinEntry| &keys[entry.key.clone()]);
        entries.sort_by_key(|entry| (entry.index_position, key(entry)));
        for own in entries.chunk_by(|a, b| a.index_position == b.index_position) {
            let OpenIndex::Gin(tree) = &self.indexes[own[0].index_position] else {
                unreachable!("only GIN adds entries")
            };
            let mut rest = own;
            while let Some(first) = rest.first() {
                x.ctx.check_for_interrupts()?;
                let count = tree
                    .insert_batch_on_leaf(rest.iter().map(|entry| (key(entry), entry.tid, &[][..])), false)?;
                if count == 0 {
                    tree.insert_row(heap, key(first), first.tid, &[])?;
                }
                rest = &rest[count.max(1)..];
            }
            let storage = RelNode(node.indexes[own[0].index_position].index.file_number);
            for equal in own.chunk_by(|a, b| key(a) == key(b)) {
                x.ctx.storage.txn.record_serializable_write(
                    heap.table_id(),
                    PredicateCheckTarget::Key(storage, key(&equal[0])),
                )?;
            }
        }
        keys.clear();
        entries.clear();
        Ok(())
    }
}
