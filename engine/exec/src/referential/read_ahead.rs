//! Read-ahead for foreign key checks. Once a check misses the buffer cache, the pages for the next checks are
//! prefetched together.

use super::queue::QueuePosition;
use super::{AfterEventProcessor, EventQueue, EventSource, RowEvent, find_trigger, foreign_key_for_trigger};
use crate::look_ahead::ignore_prefetch_error;
use redoubt_access::IndexPrefetcher;
use redoubt_buffer::{BufferPool, ColdReadCount, ReadAhead};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_txn::LockMode;

/// Limits the search of the event queue for foreign key checks to prefetch pages for. At most this many events are
/// examined per check.
const MAX_EVENTS_SCANNED_PER_PREFETCH: usize = 16;

/// For each trigger, its read-ahead window and the event queue position at which the window ends.
pub(super) type ReadAheadWindows = rustc_hash::FxHashMap<EventSource, (ReadAhead, QueuePosition)>;

impl EventQueue {
    /// Returns the new row values of the next events of a trigger or index, starting at `position`, so that their pages
    /// can be prefetched. Events that an earlier call returned are not returned again.
    pub(super) fn next_values_to_prefetch(
        &mut self,
        source: EventSource,
        mut position: QueuePosition,
        pool: &BufferPool,
    ) -> PgResult<Vec<Vec<Datum>>> {
        let (mut ahead, end) =
            self.read_ahead_windows.as_ref().and_then(|all| all.get(&source)).copied().unwrap_or_default();
        let mut values = Vec::new();
        if position < end {
            return Ok(values);
        }
        let window = ahead.grow_window(pool);
        for _ in 0..window * MAX_EVENTS_SCANNED_PER_PREFETCH {
            let Some(event) = self.read(&mut position)? else { break };
            values.extend(event.new_values.filter(|_| event.source == source));
            if values.len() == window {
                break;
            }
        }
        self.read_ahead_windows.get_or_insert_default().insert(source, (ahead, position));
        Ok(values)
    }
}

impl AfterEventProcessor<'_> {
    /// Processes an event and, if it missed the buffer cache, prefetches pages for the following events. `position` is
    /// that of the next event in the statement's queue, or `None` if the event came from the transaction's deferred
    /// queue.
    pub(super) fn fire_event_and_prefetch(
        &mut self,
        event: &RowEvent,
        position: Option<QueuePosition>,
    ) -> PgResult<()> {
        let before = ColdReadCount::current();
        self.process_event(event)?;
        if before.has_increased() { self.read_ahead(event, position) } else { Ok(()) }
    }

    #[cold]
    fn read_ahead(&mut self, event: &RowEvent, position: Option<QueuePosition>) -> PgResult<()> {
        let (storage, rules) = (self.ctx.storage, &event.write_info);
        let (EventSource::Trigger(trigger), None) = (event.source, &event.old_values) else { return Ok(()) };
        let Some(key) =
            find_trigger(rules, trigger).and_then(|trigger| foreign_key_for_trigger(rules, trigger))
        else {
            return Ok(());
        };
        if key.condition_by_referencing_key.is_some()
            || !storage
                .session_interface
                .lock_and_check_unchanged(&key.referenced_definition, LockMode::RowShare)?
        {
            return Ok(());
        }
        let upcoming = match position {
            Some(position) => {
                self.events.next_values_to_prefetch(event.source, position, storage.engine.pool())?
            }
            None => storage
                .session_interface
                .deferred_events()
                .borrow_mut()
                .values_to_prefetch(event.source, storage.engine.pool())?,
        };
        ignore_prefetch_error(storage.open_btree(key.index.file_number).and_then(|tree| {
            let (heap, mut lookups) =
                (storage.session_interface.open(key.referenced_table)?.heap, IndexPrefetcher::default());
            for values in upcoming.iter().filter(|values| !values.iter().any(Datum::is_null)) {
                self.build_search_key(key, values)?
                    .inspect(|search| lookups.add_key(&tree, search, Some(&heap)));
            }
            lookups.start_prefetch();
            Ok(())
        }))
    }
}
