//! The Limit node. OFFSET and LIMIT are evaluated when it starts, and it fetches only as many rows as needed.

use crate::exec::Exec;
use crate::keys::is_same_group_key;
use crate::node::{Node, PlanState};
use crate::table::TableOidAndTid;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_plan::node::Limit;
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};

pub(crate) struct LimitState {
    id: NodeId,
    child: PlanState,
    phase: Phase,
    /// The number of rows still to return. `None` means no limit.
    remaining_rows: Option<u64>,
    /// For WITH TIES, the keys of the last row.
    last_keys: Vec<Datum>,
}

#[derive(PartialEq)]
enum Phase {
    Start,
    Running,
    /// The limit has been reached. Only rows that tie with the last one are returned.
    Ties,
    Done,
}

impl LimitState {
    pub(crate) fn new(id: NodeId, child: PlanState) -> Self {
        LimitState { id, child, phase: Phase::Start, remaining_rows: None, last_keys: Vec::new() }
    }

    fn start(&mut self, x: &mut Exec<'_>) -> PgResult<()> {
        let node = limit_plan_node(x, self.id);
        let offset = evaluate_row_count(
            x,
            node.offset.as_ref(),
            "OFFSET",
            code::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE,
        )?;
        self.remaining_rows =
            evaluate_row_count(x, node.count.as_ref(), "LIMIT", code::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE)?;
        if self.remaining_rows == Some(0) {
            self.phase = Phase::Done;
            return Ok(());
        }
        self.phase = Phase::Running;
        for _ in 0..offset.unwrap_or(0) {
            if !self.child.next(x)? {
                self.phase = Phase::Done;
                return Ok(());
            }
        }
        Ok(())
    }
}

/// Returns the plan of a Limit node.
fn limit_plan_node<'a>(x: &Exec<'a>, id: NodeId) -> &'a Limit {
    match &x.plan.nodes[id.index()].kind {
        NodeKind::Limit(node) => node,
        _ => unreachable!("the node is a limit"),
    }
}

fn evaluate_row_count<'a>(
    x: &mut Exec<'a>,
    value: Option<&'a redoubt_plan::program::CompiledValue>,
    name: &str,
    code: redoubt_error::SqlState,
) -> PgResult<Option<u64>> {
    let Some(value) = value else { return Ok(None) };
    match x.eval_value(value)? {
        Datum::Null => Ok(None),
        Datum::Int8(count) => match u64::try_from(*count) {
            Ok(count) => Ok(Some(count)),
            Err(_) => Err(PgError::new(code, format!("{name} must not be negative"))),
        },
        other => Err(other.type_mismatch_error("int8")),
    }
}

impl Node for LimitState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        if self.phase == Phase::Start {
            self.start(x)?;
        }
        let node = limit_plan_node(x, self.id);
        match self.phase {
            Phase::Running => {
                if !self.child.next(x)? {
                    self.phase = Phase::Done;
                    return Ok(false);
                }
                if let Some(left) = &mut self.remaining_rows {
                    *left -= 1;
                    if *left == 0 {
                        self.phase = if node.with_ties_keys.is_some() { Phase::Ties } else { Phase::Done };
                    }
                }
                if let Some(keys) = &node.with_ties_keys {
                    self.last_keys = keys.iter().map(|key| x.get(key.slot).clone()).collect();
                }
                Ok(true)
            }
            Phase::Ties => {
                if !self.child.next(x)? {
                    self.phase = Phase::Done;
                    return Ok(false);
                }
                for (key, last) in node.with_ties_keys.iter().flatten().zip(&self.last_keys) {
                    if !is_same_group_key(x, &key.equality, x.get(key.slot), last)? {
                        self.phase = Phase::Done;
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Phase::Done | Phase::Start => Ok(false),
        }
    }

    fn scanned_row(&self) -> Option<TableOidAndTid> {
        self.child.scanned_row()
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        self.phase = Phase::Start;
        self.last_keys.clear();
        self.child.reset(plan);
        true
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.phase = Phase::Start;
        self.child.rescan(x, changed)
    }
}
