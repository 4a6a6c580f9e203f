//! The events deferred to the end of the transaction, and the modes set by SET CONSTRAINTS.

use super::queue::{EventQueue, QueuePosition};
use super::{EventSource, RowEvent, find_trigger};
use crate::spill::WorkLimits;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_plan::metadata::TableWriteInfo;
use rustc_hash::FxHashMap;
use std::ops::Range;
use std::sync::Arc;

/// One transaction's deferred events. Creating this allocates nothing.
#[derive(Default)]
pub struct DeferredEvents {
    queue: EventQueue,
    state: DeferredEventsSavepoint,
    /// Whether a security-restricted operation is running as a table's owner. Deferring a trigger is then forbidden,
    /// because it would later run as the session's user.
    is_security_restricted: bool,
    /// The number of open subtransactions.
    subtransaction_depth: usize,
    /// The states to restore on rollback to a savepoint, outermost subtransaction first. Each is saved before a
    /// subtransaction's first change to the deferred events or modes, together with the subtransaction's depth.
    savepoint_states: Vec<(usize, QueuePosition, DeferredEventsSavepoint)>,
    /// An entry for each running statement that is processing its events and has run a foreign key action, outermost
    /// first.
    pub(super) action_events: Vec<ForeignKeyActionEvents>,
}

/// The events that foreign key actions have added to a statement's queue.
#[derive(Default)]
pub(super) struct ForeignKeyActionEvents {
    pub last_position_by_table: FxHashMap<Oid, QueuePosition>,
    /// The position of the event that is being processed.
    pub current_position: QueuePosition,
    /// The tables whose AFTER STATEMENT triggers have yet to fire, once for each action.
    pub statement_trigger_tables: Vec<Oid>,
}

/// The state of the deferred events that a rollback to a savepoint restores. The rollback also truncates the event
/// queue.
#[derive(Clone, Default)]
struct DeferredEventsSavepoint {
    /// The triggers and indexes that have unprocessed events.
    pending_by_source: FxHashMap<EventSource, PendingEvents>,
    modes: ConstraintModes,
}

#[derive(Clone)]
struct PendingEvents {
    constraint: DeferrableConstraint,
    /// The table's constraints and triggers. All events of this trigger or index share this one copy. If each event
    /// kept its own, it would keep the plan of the statement that queued it alive.
    write_info: Arc<TableWriteInfo>,
    /// The range of the queue that contains the events.
    queue_range: Range<QueuePosition>,
}

#[derive(Clone, Copy)]
struct DeferrableConstraint {
    oid: Oid,
    initially_deferred: bool,
}

/// The modes set by SET CONSTRAINTS. True means DEFERRED.
#[derive(Clone, Default)]
struct ConstraintModes {
    mode_for_all: Option<bool>,
    mode_by_constraint: FxHashMap<Oid, bool>,
}

impl ConstraintModes {
    fn is_deferred(&self, constraint: DeferrableConstraint) -> bool {
        self.mode_by_constraint
            .get(&constraint.oid)
            .copied()
            .or(self.mode_for_all)
            .unwrap_or(constraint.initially_deferred)
    }
}

impl DeferredEvents {
    /// Whether no event is pending.
    pub fn is_empty(&self) -> bool {
        self.state.pending_by_source.is_empty()
    }

    /// Whether the deferred events are still in their initial state, so that nothing needs to be done at the end of the
    /// transaction.
    #[inline]
    pub fn is_in_initial_state(&self) -> bool {
        let DeferredEvents {
            queue,
            state: DeferredEventsSavepoint { pending_by_source, modes },
            is_security_restricted,
            subtransaction_depth,
            action_events: _,
            savepoint_states,
        } = self;
        queue.has_never_had_events()
            && pending_by_source.is_empty()
            && modes.mode_for_all.is_none()
            && modes.mode_by_constraint.is_empty()
            && !is_security_restricted
            && *subtransaction_depth == 0
            && savepoint_states.is_empty()
    }

    /// Whether any pending event was caused by a change to this table.
    pub fn has_pending_for(&self, table: Oid) -> bool {
        self.state.pending_by_source.values().any(|waiting| waiting.write_info.relid == table)
    }

    /// Whether a foreign key action has changed this table, and a running statement has yet to process the events.
    pub fn has_pending_fk_action_events(&self, table: Oid) -> bool {
        self.action_events.iter().any(|events| {
            events.last_position_by_table.get(&table).is_some_and(|last| *last >= events.current_position)
                || events.statement_trigger_tables.contains(&table)
        })
    }

    /// Returns the tables for which [`Self::has_pending_for`] or [`Self::has_pending_fk_action_events`] holds, possibly
    /// more than once.
    pub fn tables_with_pending_events(&self) -> impl Iterator<Item = Oid> {
        let of_actions = self
            .action_events
            .iter()
            .flat_map(|events| events.last_position_by_table.keys().chain(&events.statement_trigger_tables));
        let deferred = self.state.pending_by_source.values().map(|waiting| waiting.write_info.relid);
        of_actions.copied().filter(|table| self.has_pending_fk_action_events(*table)).chain(deferred)
    }

    /// Forbids deferring events while a security-restricted operation runs, or allows it again. Returns the previous
    /// setting.
    pub fn set_security_restricted(&mut self, is_restricted: bool) -> bool {
        std::mem::replace(&mut self.is_security_restricted, is_restricted)
    }

    /// Applies SET CONSTRAINTS to the given constraints, or to all if `None`.
    pub fn set_mode(&mut self, constraints: Option<&[Oid]>, deferred: bool) {
        self.save_savepoint_state();
        match constraints {
            Some(named) => {
                self.state.modes.mode_by_constraint.extend(named.iter().map(|oid| (*oid, deferred)))
            }
            None => {
                self.state.modes =
                    ConstraintModes { mode_for_all: Some(deferred), mode_by_constraint: FxHashMap::default() }
            }
        }
    }

    /// Queues an event if its constraint is currently deferred. Otherwise returns the event to the caller.
    pub(super) fn queue_if_deferred(
        &mut self,
        work: &WorkLimits,
        mut event: RowEvent,
    ) -> PgResult<Option<RowEvent>> {
        let Some(constraint) =
            deferrable_constraint(&event).filter(|found| self.state.modes.is_deferred(*found))
        else {
            return Ok(Some(event));
        };
        if self.is_security_restricted {
            let message = "cannot fire deferred trigger within security-restricted operation";
            return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
        }
        self.save_savepoint_state();
        let start = self.queue.end_position();
        let first =
            || PendingEvents { constraint, write_info: event.write_info.clone(), queue_range: start..start };
        let waiting = self.state.pending_by_source.entry(event.source).or_insert_with(first);
        event.write_info = waiting.write_info.clone();
        self.queue.push(work, event)?;
        waiting.queue_range.end = self.queue.end_position();
        Ok(None)
    }

    /// Returns the next event whose constraint is no longer deferred, or any event if the transaction is `committing`.
    /// `position` must start at 0 and be preserved between calls.
    ///
    /// # Errors
    /// Fails if the temporary file cannot be read.
    pub fn next_due_event(&mut self, position: &mut u64, committing: bool) -> PgResult<Option<RowEvent>> {
        self.save_savepoint_state();
        let DeferredEventsSavepoint { pending_by_source, modes } = &mut self.state;
        let is_due = |waiting: &PendingEvents| committing || !modes.is_deferred(waiting.constraint);
        if *position == 0 {
            let starts =
                pending_by_source.values().filter(|own| is_due(own)).map(|own| own.queue_range.start);
            *position = starts.min().unwrap_or(self.queue.end_position());
        }
        while let Some(event) = self.queue.read(position)? {
            let Some(own) = pending_by_source.get_mut(&event.source) else { continue };
            if is_due(own) && own.queue_range.start < *position {
                own.queue_range.start = *position;
                if own.queue_range.is_empty() {
                    pending_by_source.remove(&event.source);
                }
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    /// Returns the new row values of the next deferred events of a trigger or index, so that their pages can be
    /// prefetched; see [`EventQueue::next_values_to_prefetch`].
    pub(super) fn values_to_prefetch(
        &mut self,
        source: EventSource,
        pool: &redoubt_buffer::BufferPool,
    ) -> PgResult<Vec<Vec<redoubt_functions::Datum>>> {
        let waiting = self.state.pending_by_source.get(&source);
        waiting.map_or(Ok(Vec::new()), |waiting| {
            self.queue.next_values_to_prefetch(source, waiting.queue_range.start, pool)
        })
    }

    /// Records the start of a subtransaction.
    pub fn begin_subtransaction(&mut self) {
        self.subtransaction_depth += 1;
    }

    /// Ends the innermost subtransaction. Unless it is `committed`, the events that it queued are discarded, and those
    /// that it processed become pending again.
    pub fn end_subtransaction(&mut self, committed: bool) {
        let saved = if self.is_savepoint_state_saved() { self.savepoint_states.pop() } else { None };
        self.subtransaction_depth -= 1;
        let Some((_, end, state)) = saved else { return };
        if !committed {
            self.queue.truncate(end);
            self.state = state;
        } else if !self.is_savepoint_state_saved() {
            self.savepoint_states.push((self.subtransaction_depth, end, state));
        }
    }

    fn is_savepoint_state_saved(&self) -> bool {
        self.savepoint_states.last().map_or(0, |(depth, ..)| *depth) == self.subtransaction_depth
    }

    fn save_savepoint_state(&mut self) {
        if !self.is_savepoint_state_saved() {
            self.savepoint_states.push((
                self.subtransaction_depth,
                self.queue.end_position(),
                self.state.clone(),
            ));
        }
    }
}

/// Returns the constraint under which an event can be deferred, if any.
fn deferrable_constraint(event: &RowEvent) -> Option<DeferrableConstraint> {
    match event.source {
        EventSource::Trigger(oid) => {
            find_trigger(&event.write_info, oid).filter(|trigger| trigger.tgdeferrable).map(|trigger| {
                DeferrableConstraint { oid: trigger.tgconstraint, initially_deferred: trigger.tginitdeferred }
            })
        }
        EventSource::DeferrableIndex(oid) => {
            let mut constraints = event.write_info.relation.constraints.iter();
            let row = constraints.find(|row| row.conindid == oid && row.contype != 'f')?;
            Some(DeferrableConstraint { oid: row.oid, initially_deferred: row.condeferred })
        }
    }
}
