//! Sorts an index's entries by heap TID, so that they can be matched with the table in one pass.

use super::VisibleRows;
use crate::ddl::index_builds::build_entry::BuildEntry;
use crate::maintenance::maintenance_memory_bytes;
use redoubt_access::{BTree, BTreeScan, Direction, KeyRange, Tid, TreeCheckOptions, VectorIndex};
use redoubt_buffer::RelNode;
use redoubt_error::PgResult;
use redoubt_exec::ExternalSort;
use redoubt_plan::metadata::{IndexForm, IndexInfo};
use std::cmp::Ordering;
use std::sync::Arc;

pub(super) struct SortedEntries {
    sorted: ExternalSort<BuildEntry>,
    next_entry: Option<BuildEntry>,
}

impl SortedEntries {
    /// Reads all entries of an index, and verifies its structure. It cannot be used for BRIN, whose entries do not
    /// point to rows.
    pub(super) fn read(rows: &VisibleRows<'_>, index: &IndexInfo) -> PgResult<Self> {
        let tx = rows.scope.tx;
        let mut sorted = ExternalSort::for_maintenance(&tx.work_limits(), maintenance_memory_bytes(tx));
        let mut add = |key: &[u8], payload: &[u8], tid: Tid| {
            tx.session_info.backend.check_for_interrupts()?;
            sorted.push(BuildEntry::new(key, payload, tid, (true, false)), &mut compare_by_tid)
        };
        match &index.form {
            IndexForm::Gist(columns) => {
                rows.scope.engine().gist(RelNode(index.file_number))?.verify(columns, &mut add)?;
            }
            &IndexForm::Vector { method, class, .. } => {
                let mut index = VectorIndex::new(open_verified_btree(rows, index)?, method, class, 0);
                index.visit_rows(&mut |vector, tid| add(vector, &[], tid))?;
            }
            _ => {
                let mut scan = BTreeScan::new(open_verified_btree(rows, index)?, KeyRange::all());
                while let Some(entry) = scan.next(Direction::Forward)? {
                    add(entry.key, entry.payload, entry.tid)?;
                }
            }
        }
        sorted.finish(&mut compare_by_tid)?;
        Ok(Self { next_entry: sorted.next(&mut compare_by_tid)?.cloned(), sorted })
    }

    /// Returns the next entry if its TID satisfies the predicate.
    pub(super) fn next_if(&mut self, is_wanted: impl Fn(Tid) -> bool) -> PgResult<Option<BuildEntry>> {
        let Some(entry) = self.next_entry.take_if(|entry| is_wanted(entry.tid)) else { return Ok(None) };
        self.next_entry = self.sorted.next(&mut compare_by_tid)?.cloned();
        Ok(Some(entry))
    }
}

/// Returns the B-tree that stores an index, after verifying that searches find the same entries as a scan of its
/// leaves.
pub(super) fn open_verified_btree(rows: &VisibleRows<'_>, index: &IndexInfo) -> PgResult<Arc<BTree>> {
    let engine = rows.scope.engine();
    let tree = engine.btree(RelNode(index.file_number))?;
    tree.verify(
        TreeCheckOptions { check_parents: !engine.pool().is_replaying(), check_root_descent: false },
        &mut |_, _| (),
    )?;
    Ok(tree)
}

fn compare_by_tid(a: &BuildEntry, b: &BuildEntry) -> PgResult<Ordering> {
    Ok(a.tid.cmp(&b.tid).then_with(|| a.key().cmp(b.key())))
}
