//! The Unique and Group nodes, which return the first of each run of adjacent rows with equal keys.

use crate::exec::Exec;
use crate::keys::is_same_group_key;
use crate::node::{Node, PlanState};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};

pub(crate) struct UniqueState {
    id: NodeId,
    child: PlanState,
    /// The keys of the last row returned.
    last_keys: Option<Vec<Datum>>,
}

impl UniqueState {
    pub(crate) fn new(id: NodeId, child: PlanState) -> Self {
        UniqueState { id, child, last_keys: None }
    }
}

impl Node for UniqueState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let keys = match &x.plan.nodes[self.id.index()].kind {
            NodeKind::Unique { keys, .. } | NodeKind::Group { keys, .. } => keys,
            _ => unreachable!(),
        };
        while self.child.next(x)? {
            let Some(last) = &mut self.last_keys else {
                self.last_keys = Some(keys.iter().map(|key| x.get(key.slot).clone()).collect());
                return Ok(true);
            };
            for (key, value) in keys.iter().zip(last.iter()) {
                if !is_same_group_key(x, &key.equality, x.get(key.slot), value)? {
                    for (key, value) in keys.iter().zip(last.iter_mut()) {
                        value.set_to_clone(x.get(key.slot));
                    }
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        self.last_keys = None;
        self.child.reset(plan);
        true
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.last_keys = None;
        self.child.rescan(x, changed)
    }
}
