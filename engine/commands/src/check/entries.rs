//! Sorts an index's entries by heap TID, so that they can be matched with the table in one pass.

use super::Rows;
use crate::ddl::index_builds::index_pair::Pair;
use crate::maintenance::memory_for;
use redoubt_access::{BTree, BTreeScan, Direction, KeyRange, Nearest, Tid, TreeCheck};
use redoubt_buffer::RelNode;
use redoubt_error::PgResult;
use redoubt_exec::ExternalSort;
use redoubt_plan::facts::{IndexFacts, IndexForm};
use std::cmp::Ordering;
use std::sync::Arc;

pub(super) struct Entries {
    sorted: ExternalSort<Pair>,
    next: Option<Pair>,
}

impl Entries {
    /// Reads a whole index and verifies its structure. Not for BRIN, whose entries do not point to rows.
    pub(super) fn read(rows: &Rows<'_>, index: &IndexFacts) -> PgResult<Self> {
        let tx = rows.scope.tx;
        let mut sorted = ExternalSort::new(&tx.work(), memory_for(tx));
        let mut add = |key: &[u8], payload: &[u8], tid: Tid| {
            tx.facts.backend.check_for_interrupts()?;
            sorted.push(Pair::new(key, payload, tid, (true, false)), &mut by_row)
        };
        match &index.form {
            IndexForm::Searched(columns) => {
                rows.scope.engine().gist(RelNode(index.storage))?.verify(columns, &mut add)?;
            }
            &IndexForm::Nearest { method, class, .. } => {
                let mut index = Nearest::new(verified_tree(rows, index)?, method, class, 0);
                index.visit_rows(&mut |vector, tid| add(vector, &[], tid))?;
            }
            _ => {
                let mut scan = BTreeScan::new(verified_tree(rows, index)?, KeyRange::all());
                while let Some(entry) = scan.next(Direction::Forward)? {
                    add(entry.key, entry.payload, entry.tid)?;
                }
            }
        }
        sorted.finish(&mut by_row)?;
        Ok(Self { next: sorted.next(&mut by_row)?.cloned(), sorted })
    }

    /// Returns the next entry if its TID satisfies the predicate.
    pub(super) fn next_if(&mut self, is_wanted: impl Fn(Tid) -> bool) -> PgResult<Option<Pair>> {
        let Some(entry) = self.next.take_if(|entry| is_wanted(entry.tid)) else { return Ok(None) };
        self.next = self.sorted.next(&mut by_row)?.cloned();
        Ok(Some(entry))
    }
}

/// Returns the B-tree that stores an index, after verifying that searches find the same entries as a scan of its
/// leaves.
pub(super) fn verified_tree(rows: &Rows<'_>, index: &IndexFacts) -> PgResult<Arc<BTree>> {
    let engine = rows.scope.engine();
    let tree = engine.btree(RelNode(index.storage))?;
    tree.verify(TreeCheck { parents: !engine.pool().is_replaying(), descents: false }, &mut |_, _| ())?;
    Ok(tree)
}

fn by_row(a: &Pair, b: &Pair) -> PgResult<Ordering> {
    Ok(a.tid.cmp(&b.tid).then_with(|| a.key().cmp(b.key())))
}
