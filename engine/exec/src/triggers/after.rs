//! Fires AFTER triggers as a statement's event queue is processed, and keeps their transition tables until then.

use super::{
    RowTids, StatementEventState, TableTriggerState, TransitionTables, TriggerFiring, trigger_matches,
};
use crate::referential::AfterEventProcessor;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_plan::metadata::{PgTrigger, TriggerEvent, TriggerTiming};
use std::sync::Arc;

impl AfterEventProcessor<'_> {
    /// Returns the state of an event (such as INSERT) on a table named in the statement, if its transition tables still
    /// accept rows.
    fn find_open_event_state(&mut self, table: Oid, event: TriggerEvent) -> Option<&mut StatementEventState> {
        let named = self
            .trigger_tables
            .iter_mut()
            .filter(|touched| touched.is_named_in_statement && touched.write_info.relid == table);
        named
            .flat_map(|touched| &mut touched.statement_events)
            .find(|done| done.event == event && !done.are_transition_tables_closed)
    }

    /// Returns the transition tables for a row trigger, and closes them so that further changes go to new ones. It
    /// picks the oldest remaining transition tables for this table and event, since any earlier ones were dropped when
    /// their statement triggers fired.
    fn close_transition_tables(&mut self, table: Oid, event: TriggerEvent) -> Option<&TransitionTables> {
        let is_it = |part: &TableTriggerState| {
            part.is_named_in_statement
                && part.write_info.relid == table
                && part.statement_events.iter().any(|done| done.event == event)
        };
        let at = self.trigger_tables.iter().position(is_it)?;
        // An action may still postpone the part's other events, so each gets its own entry, in firing order.
        while self.trigger_tables[at].statement_events.len() > 1 {
            let part = &mut self.trigger_tables[at];
            let single = TableTriggerState {
                statement_events: vec![part.statement_events.remove(0)],
                write_info: part.write_info.clone(),
                ..*part
            };
            self.trigger_tables.insert(at + 1, single);
        }
        let done = &mut self.trigger_tables.iter_mut().find(|part| is_it(part))?.statement_events[0];
        done.are_transition_tables_closed = true;
        Some(&done.transition_tables)
    }

    /// Merges in the trigger state from one part of the statement, such as a foreign key action, so that AFTER
    /// STATEMENT triggers fire once per table and event.
    pub(crate) fn merge_trigger_tables(&mut self, tables: Vec<TableTriggerState>) -> PgResult<()> {
        let ctx = self.ctx;
        for mut touched in tables.into_iter().filter(|touched| touched.is_named_in_statement) {
            let is_repeated = |done: &StatementEventState| {
                !done.are_transition_tables_closed
                    && touched.statement_events.iter().any(|later| later.event == done.event)
            };
            for earlier in &mut self.trigger_tables {
                if earlier.write_info.relid == touched.write_info.relid
                    && earlier.statement_events.iter().any(is_repeated)
                {
                    match earlier.has_fired_after_statement {
                        true => earlier.statement_events.retain(|done| !is_repeated(done)),
                        false => {
                            earlier.event_queue_end_position =
                                earlier.event_queue_end_position.max(touched.event_queue_end_position)
                        }
                    }
                }
            }
            // Among parts that end at one position of the queue, the one that was postponed last fires last.
            self.trigger_tables.sort_by_key(|earlier| {
                earlier.write_info.relid == touched.write_info.relid
                    && earlier.statement_events.iter().any(is_repeated)
            });
            let mut moved = Ok(());
            touched.statement_events.retain_mut(|done| {
                let Some(known) = self.find_open_event_state(touched.write_info.relid, done.event) else {
                    return true;
                };
                if moved.is_ok() {
                    moved = known.transition_tables.append(ctx, &mut done.transition_tables);
                }
                known
                    .should_fire_by_trigger
                    .retain(|(oid, _)| done.should_fire_by_trigger.iter().all(|(later, _)| later != oid));
                known.should_fire_by_trigger.append(&mut done.should_fire_by_trigger);
                let more =
                    done.assigned_columns.iter().filter(|attno| !known.assigned_columns.contains(attno));
                known.assigned_columns = known.assigned_columns.iter().chain(more).copied().collect();
                false
            });
            moved?;
            if !touched.statement_events.is_empty() {
                self.trigger_tables.push(touched);
            }
        }
        Ok(())
    }

    /// Fires an AFTER ROW trigger.
    pub(crate) fn fire_after_row(
        &mut self,
        trigger: &Arc<PgTrigger>,
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
        tids: RowTids,
        user: Oid,
    ) -> PgResult<()> {
        let event = match (old, new) {
            (None, _) => TriggerEvent::Insert,
            (Some(_), None) => TriggerEvent::Delete,
            (Some(_), Some(_)) => TriggerEvent::Update,
        };
        let relations = self.ctx.storage.session_interface;
        let has_tables = trigger.tgoldtable.is_some() || trigger.tgnewtable.is_some();
        let transition_tables =
            if has_tables { self.close_transition_tables(trigger.tgrelid, event) } else { None };
        TriggerFiring {
            old,
            new,
            transition_tables,
            old_and_new_tids: tids,
            ..TriggerFiring::new(trigger, event)
        }
        .fire_after_trigger(relations, user)
    }

    /// Fires the AFTER STATEMENT triggers of the tables that the statement names. Only the parts of the statement (main
    /// query, WITH queries, foreign key actions) that had ended by event queue position `position` are included.
    pub(crate) fn fire_after_statement(&mut self, position: u64) -> PgResult<()> {
        if self.trigger_tables.is_empty() {
            return Ok(());
        }
        let mut ended = Vec::from_iter(self.trigger_tables.extract_if(.., |touched| {
            !touched.has_fired_after_statement && touched.event_queue_end_position <= position
        }));
        ended.sort_by_key(|touched| touched.event_queue_end_position);
        for mut touched in ended.into_iter().filter(|touched| touched.is_named_in_statement) {
            self.ctx.storage.txn.advance_command()?;
            // For an INSERT that also updates, the UPDATE triggers fire before the INSERT triggers.
            for StatementEventState {
                event,
                assigned_columns,
                transition_tables,
                should_fire_by_trigger: trigger_decisions,
                ..
            } in touched.statement_events.iter().rev()
            {
                for trigger in &touched.write_info.triggers {
                    if !trigger_matches(trigger, *event, TriggerTiming::After, false, assigned_columns) {
                        continue;
                    }
                    let firing = TriggerFiring {
                        transition_tables: Some(transition_tables),
                        ..TriggerFiring::new(trigger, *event)
                    };
                    let tested = trigger_decisions
                        .iter()
                        .find(|(oid, _)| *oid == trigger.oid)
                        .map(|(_, applies)| *applies);
                    if tested.map_or_else(|| firing.should_fire(self.ctx.storage.session_interface), Ok)? {
                        firing.fire_after_trigger(self.ctx.storage.session_interface, touched.user)?;
                    }
                }
            }
            self.publish_statement_triggers_fired(touched.write_info.relid);
            // Once a trigger has seen transition tables, further changes count as a new statement.
            let saw_rows =
                |trigger: &&Arc<PgTrigger>| trigger.tgoldtable.is_some() || trigger.tgnewtable.is_some();
            touched.statement_events.retain(|done| {
                !touched
                    .write_info
                    .triggers
                    .iter()
                    .filter(saw_rows)
                    .any(|trigger| trigger.fires_on(done.event))
            });
            self.trigger_tables.insert(0, TableTriggerState { has_fired_after_statement: true, ..touched });
        }
        Ok(())
    }
}

impl TableTriggerState {
    /// Returns the table's OID if one of its AFTER STATEMENT triggers has yet to fire.
    pub(crate) fn table_with_unfired_statement_trigger(&self) -> Option<Oid> {
        let has_trigger = |state: &StatementEventState| {
            self.write_info.triggers.iter().any(|trigger| {
                trigger_matches(trigger, state.event, TriggerTiming::After, false, &state.assigned_columns)
            })
        };
        (!self.has_fired_after_statement && self.statement_events.iter().any(has_trigger))
            .then_some(self.write_info.relid)
    }
}
