//! Grouping sets that each begin the list of keys, over input sorted by it: one group of each set is open at a time.

use super::aggregation;
use crate::aggregates::{CallState, new_states};
use crate::exec::Exec;
use crate::keys::same_key;
use crate::node::{Node, PlanState};
use crate::spill::Reservation;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::aggregate::{Aggregation, GroupingSets};
use redoubt_plan::{NodeId, SlotSet};

pub(crate) struct RollupState {
    id: NodeId,
    child: PlanState,
    /// How many keys each set has, ascending.
    widths: Vec<usize>,
    /// The groups of the first sets.
    open: Vec<Group>,
    /// A row that was read and is in no group yet, with how many keys it shares with the one before.
    pending: Option<(Vec<Datum>, usize)>,
    done: bool,
}

struct Group {
    keys: Vec<Datum>,
    carried: Vec<Datum>,
    states: Box<[CallState]>,
    held: Reservation,
}

impl RollupState {
    pub(crate) fn new(id: NodeId, child: PlanState, sets: &GroupingSets) -> Self {
        let mut widths =
            Vec::from_iter(sets.sets.iter().map(|members| members.partition_point(|member| *member)));
        widths.sort_unstable();
        RollupState { id, child, widths, open: Vec::new(), pending: None, done: false }
    }

    /// Reads on until a group ends.
    fn read<'a>(&mut self, x: &mut Exec<'a>, node: &'a Aggregation) -> PgResult<()> {
        match self.pending.take() {
            Some((row, _)) => x.write_live(self.child.id(), row),
            None => self.done = !self.child.next(x)?,
        }
        // The empty set has a group even of no rows.
        for &width in self.widths[self.open.len()..].iter().filter(|width| !self.done || **width == 0) {
            self.open.push(Group {
                keys: node.keys[..width].iter().map(|key| x.get(key.slot).clone()).collect(),
                carried: node.carried.iter().map(|(from, _)| x.get(*from).clone()).collect(),
                states: new_states(&node.calls, x),
                held: x.ctx.storage.work.reserve(),
            });
        }
        while !self.done {
            let last = self.open.last().map_or(&[][..], |group| &group.keys);
            for (shared, (key, value)) in node.keys.iter().zip(last).enumerate() {
                if !same_key(x, &key.equality, x.get(key.slot), value)? {
                    self.pending = Some((x.read_live(self.child.id()), shared));
                    return Ok(());
                }
            }
            for group in &mut self.open {
                for (call, state) in node.calls.iter().zip(group.states.iter_mut()) {
                    x.accumulate(call, state, &mut group.held)?;
                }
            }
            x.ctx.check_for_interrupts()?;
            self.done = !self.child.next(x)?;
        }
        Ok(())
    }
}

impl Node for RollupState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = aggregation(x, self.id);
        let has_ended = self
            .open
            .last()
            .zip(self.pending.as_ref())
            .is_some_and(|(group, (_, shared))| group.keys.len() > *shared);
        if !self.done && !has_ended {
            self.read(x, node)?;
        }
        let Some(mut group) = self.open.pop() else { return Ok(false) };
        for (at, slot) in node.key_outs.iter().enumerate() {
            x.set(*slot, group.keys.get(at).cloned().unwrap_or(Datum::Null));
        }
        node.carried.iter().zip(group.carried).for_each(|((_, slot), value)| x.set(*slot, value));
        for (keys, slot) in node.sets.iter().flat_map(|sets| &sets.groupings) {
            x.set(
                *slot,
                Datum::Int4(keys.iter().fold(0, |mask, key| mask << 1 | i32::from(*key >= group.keys.len()))),
            );
        }
        for (call, state) in node.calls.iter().zip(group.states.iter_mut()) {
            x.finish_call(call, state)?;
        }
        Ok(true)
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        (self.open, self.pending, self.done) = (Vec::new(), None, false);
        self.child.rescan(x, changed)
    }
}
