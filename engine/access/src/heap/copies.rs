//! Where an online rewrite has put the copy of each row version, and how much space the copies will take.

use std::sync::Arc;

use redoubt_error::PgResult;
use redoubt_txn::Txn;

use crate::compression;
use crate::heap::{Heap, RowVersionScan};
use crate::tuple::Tid;

/// Versions in consecutive slots of one block, whose copies are in consecutive slots of another.
struct Run {
    first_slot: u16,
    count: u16,
    first_copy: Tid,
}

/// Maps the TIDs of row versions to those of their copies. A slot may be reused, and then maps to its newest copy.
#[derive(Default)]
pub struct CopiedVersions {
    /// For each block of the old storage, its runs in the order in which they were copied.
    runs: Vec<Vec<Run>>,
    /// The copies since the last [`CopiedVersions::take_new_copies`], once that has been called.
    new_copies: Option<Vec<Tid>>,
}

impl CopiedVersions {
    pub(super) fn record(&mut self, from: Tid, copy: Tid) {
        if self.runs.len() <= from.block as usize {
            self.runs.resize_with(from.block as usize + 1, Vec::new);
        }
        let runs = &mut self.runs[from.block as usize];
        match runs.last_mut() {
            Some(run)
                if from.slot == run.first_slot + run.count
                    && copy == Tid::new(run.first_copy.block, run.first_copy.slot + run.count) =>
            {
                run.count += 1
            }
            _ => runs.push(Run { first_slot: from.slot, count: 1, first_copy: copy }),
        }
        self.new_copies.iter_mut().for_each(|copies| copies.push(copy));
    }

    pub(super) fn find(&self, from: Tid) -> Option<Tid> {
        let runs = self.runs.get(from.block as usize)?;
        let run =
            runs.iter().rfind(|run| (run.first_slot..run.first_slot + run.count).contains(&from.slot))?;
        Some(Tid::new(run.first_copy.block, run.first_copy.slot + (from.slot - run.first_slot)))
    }

    /// Returns the copies that were made since the last call. The first call returns none.
    pub fn take_new_copies(&mut self) -> Vec<Tid> {
        self.new_copies.replace(Vec::new()).unwrap_or_default()
    }
}

impl Heap {
    /// Estimates from a sample how many bytes the live rows take when they are compressed, as storage nodes keep them.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn estimate_packed_bytes(self: &Arc<Self>, txn: &Txn) -> PgResult<u64> {
        const SAMPLE_BLOCKS: u32 = 32;
        const MAX_BYTES_PER_BLOCK: usize = 1 << 20;
        let (blocks, snapshot) = (self.nblocks(), txn.latest_snapshot()?);
        let (mut sampled, mut packed_bytes) = (0, 0);
        for block in (0..blocks).step_by(blocks.div_ceil(SAMPLE_BLOCKS).max(1) as usize) {
            let scan = RowVersionScan::visible_to_snapshot(self.clone(), txn, snapshot.clone());
            let (mut scan, mut bytes) = (scan.with_block_range(&(block..block + 1)), Vec::new());
            while bytes.len() < MAX_BYTES_PER_BLOCK
                && let Some(row) = scan.next_row()?
            {
                bytes.extend_from_slice(&row.versions[0]);
            }
            packed_bytes += compression::compress(&bytes, 'l').unwrap_or(bytes).len() as u64;
            sampled += 1;
        }
        Ok(packed_bytes / sampled.max(1) * u64::from(blocks))
    }
}
