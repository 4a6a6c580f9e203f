//! Read-ahead for foreign key checks. Once a check misses the buffer cache, the pages for the next checks are
//! prefetched together.

use super::queue::Position;
use super::{Event, EventQueue, Firing, Source, key_of, trigger_of};
use crate::look_ahead::hint;
use redoubt_access::Lookups;
use redoubt_buffer::{BufferPool, ColdReads, ReadAhead};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_txn::LockMode;

/// The maximum number of queued events examined for each check to prefetch.
const EVENTS_PER_CHECK: usize = 16;

/// For each trigger, its read-ahead window and the queue position at which that ends.
pub(super) type Windows = rustc_hash::FxHashMap<Source, (ReadAhead, Position)>;

impl EventQueue {
    /// Returns the new values of a source's next events, starting at `position`, unless they have been returned before.
    pub(super) fn upcoming(
        &mut self,
        source: Source,
        mut position: Position,
        pool: &BufferPool,
    ) -> PgResult<Vec<Vec<Datum>>> {
        let (mut ahead, end) =
            self.windows.as_ref().and_then(|all| all.get(&source)).copied().unwrap_or_default();
        let mut values = Vec::new();
        if position < end {
            return Ok(values);
        }
        let window = ahead.grow(pool);
        for _ in 0..window * EVENTS_PER_CHECK {
            let Some(event) = self.read(&mut position)? else { break };
            values.extend(event.new.filter(|_| event.source == source));
            if values.len() == window {
                break;
            }
        }
        self.windows.get_or_insert_default().insert(source, (ahead, position));
        Ok(values)
    }
}

impl Firing<'_> {
    /// Processes an event, and reads ahead if it missed the cache. `position` is where the statement's queue continues,
    /// or `None` for the transaction's queue.
    pub(super) fn fire_and_read_ahead(&mut self, event: &Event, position: Option<Position>) -> PgResult<()> {
        let before = ColdReads::now();
        self.fire(event)?;
        if before.have_grown() { self.read_ahead(event, position) } else { Ok(()) }
    }

    #[cold]
    fn read_ahead(&mut self, event: &Event, position: Option<Position>) -> PgResult<()> {
        let (storage, rules) = (self.ctx.storage, &event.rules);
        let (Source::Trigger(trigger), None) = (event.source, &event.old) else { return Ok(()) };
        let Some(key) = trigger_of(rules, trigger).and_then(|trigger| key_of(rules, trigger)) else {
            return Ok(());
        };
        if key.referenced_condition.is_some()
            || !storage.relations.lock_unchanged(&key.referenced_definition, LockMode::RowShare)?
        {
            return Ok(());
        }
        let upcoming = match position {
            Some(position) => self.events.upcoming(event.source, position, storage.engine.pool())?,
            None => {
                storage.relations.deferred().borrow_mut().upcoming(event.source, storage.engine.pool())?
            }
        };
        hint(storage.open_index(key.index.storage).and_then(|tree| {
            let (heap, mut lookups) = (storage.relations.open(key.referenced)?.heap, Lookups::default());
            for values in upcoming.iter().filter(|values| !values.iter().any(Datum::is_null)) {
                self.search_key(key, values)?.inspect(|search| lookups.add_key(&tree, search, Some(&heap)));
            }
            lookups.start();
            Ok(())
        }))
    }
}
