//! Checking a row again after a concurrent update (PostgreSQL's EvalPlanQual).
//!
//! READ COMMITTED takes the newest version of a row that somebody else has changed, provided that it
//! still satisfies the statement. To find out, the plan below the ModifyTable or LockRows node runs
//! once more in an execution of its own, in which each FROM item of the statement delivers just one
//! row: the newest version for the locked table, the row that it was joined with for all others.

use crate::exec::Exec;
use crate::node::PlanState;
use crate::spill::tuple_store::TupleStore;
use redoubt_access::{FetchBuf, Tid};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use redoubt_plan::modify::{SourceMark, TreeMembers};
use redoubt_plan::{NodeId, Slot};
use rustc_hash::FxHashMap;

/// The one row that a FROM item delivers.
pub(crate) enum Candidate {
    /// A version of a table's row.
    Row {
        /// Its place.
        tid: Tid,
        /// Its bytes.
        bytes: Vec<u8>,
    },
    /// Values of something that is no table.
    Values(Vec<(Slot, Datum)>),
    /// No row: the item was null-extended by an outer join.
    Nothing,
}

/// What the FROM items deliver while a row is checked again, by range-table entry.
pub(crate) type Candidates = FxHashMap<usize, Candidate>;

impl<'a> Exec<'a> {
    /// The rows that the other FROM items had when the current row came.
    pub(crate) fn current_candidates(&self, marks: &[SourceMark]) -> PgResult<Candidates> {
        let mut candidates = Candidates::default();
        for mark in marks {
            let (mut range, mut relid) = (mark.range, mark.relid);
            let candidate = match mark.ctid {
                None => {
                    let values = mark.slots.iter().map(|slot| (*slot, self.get(*slot).clone()));
                    Candidate::Values(values.collect())
                }
                Some(ctid) => match self.get(ctid) {
                    Datum::Tid(place) => {
                        let tid = Tid::new(place.block, place.slot);
                        (range, relid) =
                            self.row_source((range, relid), mark.tree.as_ref(), &mut candidates)?;
                        let table = self.ctx.storage.relations.open(relid)?;
                        let mut buf = FetchBuf::default();
                        if table.heap.fetch_any(tid, &mut buf)? {
                            Candidate::Row { tid, bytes: buf.bytes().to_vec() }
                        } else {
                            Candidate::Nothing
                        }
                    }
                    _ => Candidate::Nothing,
                },
            };
            candidates.insert(range, candidate);
            if matches!(candidates[&range], Candidate::Nothing) {
                nowhere(mark.tree.as_ref(), &mut candidates);
            }
        }
        Ok(candidates)
    }

    /// The range-table entry and table that a FROM item's current row is in. The other tables of a tree get no row.
    pub(crate) fn row_source(
        &self,
        item: (usize, Oid),
        tree: Option<&TreeMembers>,
        candidates: &mut Candidates,
    ) -> PgResult<(usize, Oid)> {
        let Some(tree) = tree else { return Ok(item) };
        nowhere(Some(tree), candidates);
        let found = match self.get(tree.tableoid) {
            Datum::Oid(relid) => tree.tables.iter().find(|(_, table)| table == relid).copied(),
            _ => None,
        };
        found.ok_or_else(|| PgError::internal("a row of an inheritance tree has no table"))
    }

    /// Runs the subtree over these rows. If a row comes out, the values of the subtree's live slots.
    pub(crate) fn recheck(&mut self, child: NodeId, candidates: Candidates) -> PgResult<Option<Vec<Datum>>> {
        // A WITH query that is half done has its place in this execution's frame.
        self.complete_ctes()?;
        let mut inner = Exec {
            plan: self.plan,
            shared_plan: self.shared_plan,
            ctx: self.ctx,
            frame: self.frame.clone(),
            arrays: std::iter::repeat_with(|| None).take(self.arrays.len()).collect(),
            subplans: std::iter::repeat_with(|| None).take(self.subplans.len()).collect(),
            ctes: std::mem::take(&mut self.ctes),
            work_tables: std::iter::repeat_with(TupleStore::default).take(self.work_tables.len()).collect(),
            processed: 0,
            candidates: Some(candidates),
            is_moving: false,
            events: std::mem::take(&mut self.events),
            touched: std::mem::take(&mut self.touched),
            meter: None,
        };
        let mut root = PlanState::new(self.plan, child);
        let found = root.next(&mut inner);
        let completed = inner.complete_ctes();
        self.ctes = std::mem::take(&mut inner.ctes);
        self.processed += inner.processed;
        self.events = std::mem::take(&mut inner.events);
        self.touched = std::mem::take(&mut inner.touched);
        completed?;
        if !found? {
            return Ok(None);
        }
        let live = &self.plan.nodes[child.index()].live;
        Ok(Some(live.iter().map(|slot| inner.get(*slot).clone()).collect()))
    }

    /// Saves a subtree's live slots, to be put back by [`Exec::write_live`].
    pub(crate) fn read_live(&self, child: NodeId) -> Vec<Datum> {
        self.plan.nodes[child.index()].live.iter().map(|slot| self.get(*slot).clone()).collect()
    }

    /// Writes a subtree's live slots.
    pub(crate) fn write_live(&mut self, child: NodeId, values: Vec<Datum>) {
        for (slot, value) in self.plan.nodes[child.index()].live.iter().zip(values) {
            self.frame[slot.index()] = value;
        }
    }
}

/// None of a tree's tables has a row.
pub(crate) fn nowhere(tree: Option<&TreeMembers>, candidates: &mut Candidates) {
    for (range, _) in tree.iter().flat_map(|tree| &tree.tables) {
        candidates.insert(*range, Candidate::Nothing);
    }
}
