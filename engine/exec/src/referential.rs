//! The work that follows a row change: foreign key checks and actions, rechecks of deferrable unique and exclusion
//! constraints, and AFTER triggers. Each is an event that is queued until the end of the statement or, if its
//! constraint is deferred, of the transaction (`referential/README.md`).

mod actions;
mod deferred;
mod index_check;
mod lookup;
mod queue;
mod read_ahead;
mod row_events;

pub use deferred::DeferredEvents;
pub(crate) use index_check::{exclusion_violation, unique_violation};
pub(crate) use queue::EventQueue;
pub(crate) use row_events::{RowChangeKind, logs_changed_rows, record_row_change, record_row_move};

use crate::context::ExecContext;
use crate::exec::Exec;
use crate::triggers::{RowTids, TableTriggerState};
use queue::QueuePosition;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_plan::metadata::{ForeignAction, ForeignKey, PgTrigger, Relation, TableWriteInfo};
use redoubt_txn::LockMode;
use std::sync::Arc;

/// The trigger or index that an event is for.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum EventSource {
    /// An event for the trigger with this OID. It carries whole rows for a user trigger, and only the key columns for a
    /// foreign key trigger.
    Trigger(Oid),
    /// An event for the index of a deferrable constraint. It carries the values of the index's columns.
    DeferrableIndex(Oid),
}

/// One row change, queued for one trigger or index.
#[derive(Clone)]
pub struct RowEvent {
    /// The constraints and triggers of the changed table.
    pub(crate) write_info: Arc<TableWriteInfo>,
    pub(crate) source: EventSource,
    /// The user who made the change.
    pub(crate) user: Oid,
    pub(crate) tids: RowTids,
    /// The old values, if they are needed.
    pub(crate) old_values: Option<Vec<Datum>>,
    /// The new values, unless the row was deleted.
    pub(crate) new_values: Option<Vec<Datum>>,
}

impl RowEvent {
    /// Processes a deferred event, using the current catalogs.
    ///
    /// # Errors
    /// A constraint violation, or any error from a trigger function.
    pub fn fire(mut self, ctx: &ExecContext<'_>) -> PgResult<()> {
        let Some(rules) = ctx.storage.session_interface.table_write_info(self.write_info.relid)? else {
            return Ok(());
        };
        self.write_info = rules;
        let mut firing =
            AfterEventProcessor { ctx, events: EventQueue::default(), trigger_tables: Vec::new() };
        firing.fire_event_and_prefetch(&self, None)?;
        firing.finish()
    }

    /// Returns the other table that a foreign key event reads or changes, and the lock mode for it.
    fn foreign_key_other_table(&self) -> Option<(&Arc<Relation>, LockMode)> {
        let EventSource::Trigger(trigger) = self.source else { return None };
        let key = foreign_key_for_trigger(&self.write_info, find_trigger(&self.write_info, trigger)?)?;
        if self.old_values.is_none() {
            return Some((&key.referenced_definition, LockMode::RowShare));
        }
        let mode = match if self.new_values.is_some() { key.on_update } else { key.on_delete } {
            ForeignAction::NoAction | ForeignAction::Restrict => LockMode::RowShare,
            _ => LockMode::RowExclusive,
        };
        Some((&key.referencing_relation, mode))
    }
}

/// Processes events at the end of a statement. Changes made by foreign key actions count as part of the statement, so
/// their events are added to its queue.
pub(crate) struct AfterEventProcessor<'a> {
    pub ctx: &'a ExecContext<'a>,
    events: EventQueue,
    pub trigger_tables: Vec<TableTriggerState>,
}

impl AfterEventProcessor<'_> {
    fn finish(mut self) -> PgResult<()> {
        let deferred = self.ctx.storage.session_interface.deferred_events();
        let outer_count = deferred.borrow().action_events.len();
        let result = self.process_queue(outer_count);
        deferred.borrow_mut().action_events.truncate(outer_count);
        result
    }

    /// Tells the transaction which tables have events of foreign key actions from `position` on, so that a trigger
    /// cannot alter those tables. The first `outer_count` entries of the transaction's list belong to outer statements.
    fn publish_action_events(&mut self, outer_count: usize, position: QueuePosition) {
        let Some(added) = &mut self.events.last_position_by_table else { return };
        let mut deferred = self.ctx.storage.session_interface.deferred_events().borrow_mut();
        deferred.action_events.resize_with(outer_count + 1, Default::default);
        let own = &mut deferred.action_events[outer_count];
        own.last_position_by_table.extend(std::mem::take(added));
        own.current_position = position;
        own.statement_trigger_tables.clear();
        own.statement_trigger_tables.extend(
            self.trigger_tables.iter().filter_map(TableTriggerState::table_with_unfired_statement_trigger),
        );
    }

    /// Tells the transaction that the AFTER STATEMENT triggers of one foreign key action on a table have fired.
    pub(crate) fn publish_statement_triggers_fired(&self, table: Oid) {
        if self.events.last_position_by_table.is_some()
            && let Some(own) =
                self.ctx.storage.session_interface.deferred_events().borrow_mut().action_events.last_mut()
            && let Some(at) = own.statement_trigger_tables.iter().position(|pending| *pending == table)
        {
            own.statement_trigger_tables.swap_remove(at);
        }
    }

    fn process_queue(&mut self, outer_count: usize) -> PgResult<()> {
        let storage = self.ctx.storage;
        let mut position = 0;
        loop {
            self.publish_action_events(outer_count, position);
            self.fire_after_statement(position)?;
            let Some(event) = self.events.take(&mut position)? else { break };
            self.ctx.check_for_interrupts()?;
            let due = storage
                .session_interface
                .deferred_events()
                .borrow_mut()
                .queue_if_deferred(&storage.work_limits, event)?;
            if let Some(event) = due {
                self.fire_event_and_prefetch(&event, Some(position))?;
            }
        }
        storage.txn.advance_command()?;
        self.fire_after_statement(u64::MAX)
    }

    /// Processes one event.
    ///
    /// The table at the other end of a foreign key is locked only at this point, so it may have been altered since the
    /// statement was planned. The event may also come from a table that was created after the statement began. In those
    /// cases the event is processed with the current catalogs.
    fn process_event(&mut self, event: &RowEvent) -> PgResult<()> {
        let (txn, relations) = (self.ctx.storage.txn, self.ctx.storage.session_interface);
        // The event must see the effects of the statement and of earlier events.
        txn.advance_command()?;
        let is_unchanged = event
            .foreign_key_other_table()
            .map_or(Ok(true), |(table, mode)| relations.lock_and_check_unchanged(table, mode))?;
        if is_unchanged && !relations.has_stale_catalogs() {
            return self.dispatch_event(event, &event.write_info);
        }
        relations.with_snapshot(txn.statement_snapshot()?, &mut |ctx| {
            let Some(rules) = ctx.storage.session_interface.table_write_info(event.write_info.relid)? else {
                return Ok(());
            };
            if let (EventSource::Trigger(oid), Some(_)) = (event.source, event.foreign_key_other_table())
                && find_trigger(&rules, oid).is_none()
            {
                let message = format!(
                    "a foreign key of \"{}\" was altered while a statement was changing the table",
                    rules.relation.name
                );
                return Err(PgError::new(code::OBJECT_IN_USE, message));
            }
            let mut current = AfterEventProcessor {
                ctx,
                events: std::mem::take(&mut self.events),
                trigger_tables: std::mem::take(&mut self.trigger_tables),
            };
            current.dispatch_event(event, &rules)?;
            (self.events, self.trigger_tables) = (current.events, current.trigger_tables);
            Ok(())
        })
    }

    /// Dispatches an event to its check, action or trigger. Does nothing if its trigger or index has been dropped.
    fn dispatch_event(&mut self, event: &RowEvent, rules: &TableWriteInfo) -> PgResult<()> {
        let (old, new) = (event.old_values.as_deref(), event.new_values.as_deref());
        let trigger = match event.source {
            EventSource::DeferrableIndex(index) => {
                return self.recheck_index_constraint(rules, index, event.tids.new, new.unwrap_or_default());
            }
            EventSource::Trigger(oid) => find_trigger(rules, oid),
        };
        let Some(trigger) = trigger else { return Ok(()) };
        match (foreign_key_for_trigger(rules, trigger), old) {
            (None, _) => self.fire_after_row(trigger, old, new, event.tids, event.user),
            (Some(key), None) => self.check_referencing_row(key, event.tids.new, new.unwrap_or_default()),
            (Some(key), Some(old)) => self.apply_referential_action(key, old, new),
        }
    }
}

fn find_trigger(rules: &TableWriteInfo, oid: Oid) -> Option<&Arc<PgTrigger>> {
    rules.relation.triggers.iter().find(|trigger| trigger.oid == oid)
}

/// Returns the foreign key that a trigger enforces, or `None` for a user trigger.
fn foreign_key_for_trigger<'r>(
    rules: &'r TableWriteInfo,
    trigger: &PgTrigger,
) -> Option<&'r Arc<ForeignKey>> {
    if trigger.is_foreign_key_check() {
        return rules.foreign_keys.iter().find(|key| key.oid == trigger.tgconstraint);
    }
    let at = rules.referenced_by.binary_search_by_key(&trigger.tgconstraint, |key| key.oid).ok()?;
    Some(&rules.referenced_by[at])
}

impl Exec<'_> {
    pub(crate) fn queue_event(&mut self, event: RowEvent) -> PgResult<()> {
        self.after_statement_events.push(&self.ctx.storage.work_limits, event)
    }

    /// Processes the statement's events, or defers them to the end of the transaction, and fires its AFTER STATEMENT
    /// triggers.
    ///
    /// # Errors
    /// Constraint violations, and any error from actions and triggers.
    pub(crate) fn process_after_events(&mut self) -> PgResult<()> {
        if self.after_statement_events.end_position() == 0 && self.trigger_tables.is_empty() {
            return Ok(());
        }
        let mut firing = AfterEventProcessor {
            ctx: self.ctx,
            events: std::mem::take(&mut self.after_statement_events),
            trigger_tables: Vec::new(),
        };
        firing.merge_trigger_tables(std::mem::take(&mut self.trigger_tables))?;
        firing.finish()
    }
}
