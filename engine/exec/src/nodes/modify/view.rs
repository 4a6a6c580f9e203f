//! Modifies a view through its INSTEAD OF triggers.

use super::{ModifyTableState, finish_row, returned};
use crate::exec::Exec;
use crate::triggers::Fired;
use redoubt_analyze::query::CommandType;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::facts::{TriggerEvent, TriggerTiming};
use redoubt_plan::modify::ModifyTable;

impl ModifyTableState {
    pub(super) fn next_in_view<'a>(&mut self, x: &mut Exec<'a>, node: &'a ModifyTable) -> PgResult<bool> {
        while self.child.next(x)? {
            if instead_of_row(x, node, node.operation)? && finish_row(x, node)? {
                return Ok(true);
            }
        }
        self.done = true;
        Ok(false)
    }
}

/// Passes the current row through the INSTEAD OF triggers in turn. Returns whether it counts as changed, which it does
/// unless a trigger returned NULL.
pub(super) fn instead_of_row(x: &mut Exec<'_>, node: &ModifyTable, action: CommandType) -> PgResult<bool> {
    let event = match action {
        CommandType::Insert => TriggerEvent::Insert,
        CommandType::Update => TriggerEvent::Update,
        _ => TriggerEvent::Delete,
    };
    let old = match node.ctid.map(|slot| x.get(slot)) {
        Some(Datum::Record(row)) => Some(&row.fields[..]),
        _ => None,
    };
    let mut row = old.unwrap_or(&x.whole_row(node, node.new_row)?).to_vec();
    for &(attno, slot) in node.assigned.iter().filter(|_| action == CommandType::Update) {
        row[attno as usize - 1] = x.get(slot).clone();
    }
    let (relations, has_new) = (x.ctx.storage.relations, event != TriggerEvent::Delete);
    for trigger in &node.rules.triggers {
        if trigger.timing() != TriggerTiming::InsteadOf
            || !trigger.is_for(event)
            || !relations.is_enabled(trigger)
        {
            continue;
        }
        let new = has_new.then_some(&row[..]);
        match relations.fire(&Fired { old, new, ..Fired::new(trigger, event) })? {
            None => return Ok(false),
            Some(returned) if has_new => row = returned,
            Some(_) => {}
        }
    }
    match old.map(<[_]>::to_vec).zip(node.old_row) {
        Some((old, first)) => {
            x.set_row(first, &old);
            returned::deliver_old(x, node, None);
        }
        None => returned::clear_old(x, node),
    }
    returned::deliver_unstored(x, node);
    x.set_row(node.new_row, &row);
    Ok(true)
}
