//! The events that wait for the end of their transaction, and what SET CONSTRAINTS has said.

use super::queue::{EventQueue, Position};
use super::{Event, Source, trigger_of};
use crate::spill::Work;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_plan::facts::TableRules;
use rustc_hash::FxHashMap;
use std::ops::Range;
use std::sync::Arc;

/// One transaction's deferred events. Making one allocates nothing.
#[derive(Default)]
pub struct DeferredEvents {
    queue: EventQueue,
    state: State,
    /// Code runs as a table's owner now; a trigger that it deferred would run as the session's user.
    is_restricted: bool,
    /// How many subtransactions are open.
    depth: usize,
    /// How things stood before the first change in a subtransaction, with its depth; outermost first.
    saved: Vec<(usize, Position, State)>,
}

/// What a rollback to a savepoint brings back, besides the end of the queue.
#[derive(Clone, Default)]
struct State {
    /// The sources with events that have not been handled.
    waiting: FxHashMap<Source, Waiting>,
    modes: Modes,
}

#[derive(Clone)]
struct Waiting {
    constraint: Deferrable,
    /// Shared by the source's events, so that they keep no other statements' plans alive.
    rules: Arc<TableRules>,
    /// The part of the queue in which they are.
    range: Range<Position>,
}

#[derive(Clone, Copy)]
struct Deferrable {
    oid: Oid,
    initially_deferred: bool,
}

/// What SET CONSTRAINTS has said; true is DEFERRED.
#[derive(Clone, Default)]
struct Modes {
    all: Option<bool>,
    named: FxHashMap<Oid, bool>,
}

impl Modes {
    fn defers(&self, constraint: Deferrable) -> bool {
        self.named.get(&constraint.oid).copied().or(self.all).unwrap_or(constraint.initially_deferred)
    }
}

impl DeferredEvents {
    /// Whether no event waits.
    pub fn is_empty(&self) -> bool {
        self.state.waiting.is_empty()
    }

    /// Whether it is as new, so that the end of a transaction has nothing to do with it.
    #[inline]
    pub fn is_unused(&self) -> bool {
        let DeferredEvents { queue, state: State { waiting, modes }, is_restricted, depth, saved } = self;
        queue.is_unused()
            && waiting.is_empty()
            && modes.all.is_none()
            && modes.named.is_empty()
            && !is_restricted
            && *depth == 0
            && saved.is_empty()
    }

    /// Whether an event waits that a change of this table has made.
    pub fn concern(&self, table: Oid) -> bool {
        self.state.waiting.values().any(|waiting| waiting.rules.relid == table)
    }

    /// Forbids or allows deferring events; says how it was.
    pub fn restrict(&mut self, is_restricted: bool) -> bool {
        std::mem::replace(&mut self.is_restricted, is_restricted)
    }

    /// SET CONSTRAINTS, for these or for all.
    pub fn set_mode(&mut self, constraints: Option<&[Oid]>, deferred: bool) {
        self.save();
        match constraints {
            Some(named) => self.state.modes.named.extend(named.iter().map(|oid| (*oid, deferred))),
            None => self.state.modes = Modes { all: Some(deferred), named: FxHashMap::default() },
        }
    }

    /// Keeps an event whose constraint is deferred now; gives any other back.
    pub(super) fn keep_if_deferred(&mut self, work: &Work, mut event: Event) -> PgResult<Option<Event>> {
        let Some(constraint) = deferrable(&event).filter(|found| self.state.modes.defers(*found)) else {
            return Ok(Some(event));
        };
        if self.is_restricted {
            let message = "cannot fire deferred trigger within security-restricted operation";
            return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
        }
        self.save();
        let start = self.queue.end();
        let first = || Waiting { constraint, rules: event.rules.clone(), range: start..start };
        let waiting = self.state.waiting.entry(event.source).or_insert_with(first);
        event.rules = waiting.rules.clone();
        self.queue.push(work, event)?;
        waiting.range.end = self.queue.end();
        Ok(None)
    }

    /// Hands out the next event whose constraint is not deferred any more; any event when the transaction is
    /// `committing`. `position` starts at 0 and is kept from call to call.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn next_due(&mut self, position: &mut u64, committing: bool) -> PgResult<Option<Event>> {
        self.save();
        let State { waiting, modes } = &mut self.state;
        let is_due = |waiting: &Waiting| committing || !modes.defers(waiting.constraint);
        if *position == 0 {
            let starts = waiting.values().filter(|own| is_due(own)).map(|own| own.range.start);
            *position = starts.min().unwrap_or(self.queue.end());
        }
        while let Some(event) = self.queue.read(position)? {
            let Some(own) = waiting.get_mut(&event.source) else { continue };
            if is_due(own) && own.range.start < *position {
                own.range.start = *position;
                if own.range.is_empty() {
                    waiting.remove(&event.source);
                }
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    /// See [`EventQueue::upcoming`].
    pub(super) fn upcoming(
        &mut self,
        source: Source,
        pool: &redoubt_buffer::BufferPool,
    ) -> PgResult<Vec<Vec<redoubt_functions::Datum>>> {
        let waiting = self.state.waiting.get(&source);
        waiting.map_or(Ok(Vec::new()), |waiting| self.queue.upcoming(source, waiting.range.start, pool))
    }

    /// A subtransaction begins.
    pub fn begin_subtransaction(&mut self) {
        self.depth += 1;
    }

    /// The innermost subtransaction ends. Unless it is `committed`, the events that it has made go, and those that
    /// it has handled wait again.
    pub fn end_subtransaction(&mut self, committed: bool) {
        let saved = if self.is_saved() { self.saved.pop() } else { None };
        self.depth -= 1;
        let Some((_, end, state)) = saved else { return };
        if !committed {
            self.queue.truncate(end);
            self.state = state;
        } else if !self.is_saved() {
            self.saved.push((self.depth, end, state));
        }
    }

    fn is_saved(&self) -> bool {
        self.saved.last().map_or(0, |(depth, ..)| *depth) == self.depth
    }

    fn save(&mut self) {
        if !self.is_saved() {
            self.saved.push((self.depth, self.queue.end(), self.state.clone()));
        }
    }
}

/// The constraint by which an event can be deferred.
fn deferrable(event: &Event) -> Option<Deferrable> {
    match event.source {
        Source::Trigger(oid) => {
            trigger_of(&event.rules, oid).filter(|trigger| trigger.tgdeferrable).map(|trigger| Deferrable {
                oid: trigger.tgconstraint,
                initially_deferred: trigger.tginitdeferred,
            })
        }
        Source::Index(oid) => {
            let mut constraints = event.rules.relation.constraints.iter();
            let row = constraints.find(|row| row.conindid == oid && row.contype != 'f')?;
            Some(Deferrable { oid: row.oid, initially_deferred: row.condeferred })
        }
    }
}
