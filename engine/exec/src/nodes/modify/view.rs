//! Modifies a view through its INSTEAD OF triggers.

use super::{ModifyTableState, finish_row, returning};
use crate::exec::Exec;
use crate::triggers::TriggerFiring;
use redoubt_analyze::query::CommandType;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::metadata::{TriggerEvent, TriggerTiming};
use redoubt_plan::modify::ModifyTable;

impl ModifyTableState {
    pub(super) fn next_view_row<'a>(&mut self, x: &mut Exec<'a>, node: &'a ModifyTable) -> PgResult<bool> {
        while self.child.next(x)? {
            if fire_instead_of_triggers(x, node, node.operation)? && finish_row(x, node)? {
                return Ok(true);
            }
        }
        self.is_done = true;
        Ok(false)
    }
}

/// Passes the current row through the INSTEAD OF triggers in turn. Returns whether it counts as changed, which it does
/// unless a trigger returned NULL.
pub(super) fn fire_instead_of_triggers(
    x: &mut Exec<'_>,
    node: &ModifyTable,
    action: CommandType,
) -> PgResult<bool> {
    let event = match action {
        CommandType::Insert => TriggerEvent::Insert,
        CommandType::Update => TriggerEvent::Update,
        _ => TriggerEvent::Delete,
    };
    let old = match node.ctid.map(|slot| x.get(slot)) {
        Some(Datum::Record(row)) => Some(&row.fields[..]),
        _ => None,
    };
    let mut row = old.unwrap_or(&x.detoasted_row(node, node.new_row)?).to_vec();
    for &(attno, slot) in node.assigned_columns.iter().filter(|_| action == CommandType::Update) {
        row[attno as usize - 1] = x.get(slot).clone();
    }
    let (relations, has_new) = (x.ctx.storage.session_interface, event != TriggerEvent::Delete);
    for trigger in &node.write_info.triggers {
        if trigger.timing() != TriggerTiming::InsteadOf
            || !trigger.fires_on(event)
            || !relations.is_trigger_enabled(trigger)
        {
            continue;
        }
        let new = has_new.then_some(&row[..]);
        match relations
            .fire_trigger(&TriggerFiring { old, new, ..TriggerFiring::new(trigger, event) }, None)?
        {
            None => return Ok(false),
            Some(returned) if has_new => row = returned,
            Some(_) => {}
        }
    }
    match old.map(<[_]>::to_vec).zip(node.old_row) {
        Some((old, first)) => {
            x.set_row(first, &old);
            returning::set_returning_old_columns(x, node, None);
        }
        None => returning::clear_old_columns(x, node),
    }
    returning::set_view_or_foreign_system_columns(x, node);
    x.set_row(node.new_row, &row);
    Ok(true)
}
