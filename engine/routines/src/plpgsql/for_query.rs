//! FOR loops over the rows of a query.
//!
//! If a loop cannot commit or roll back, PostgreSQL fetches its rows in batches, and runs the body only after fetching
//! each batch. This is observable if the query locks rows, has side effects or fails, so the same batches are
//! fetched here.

use super::loop_queries::LoopQueryHandle;
use super::machine::Machine;
use super::program::{Loop, QuerySource, Target};
use super::query::{RowStream, cannot_open_cursor_error};
use super::run::Flow;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use std::collections::VecDeque;

const FIRST_PREFETCH_ROWS: usize = 10;
const SUBSEQUENT_PREFETCH_ROWS: usize = 50;
/// The maximum size of a batch of rows that a FOR loop prefetches. It keeps a loop over large values within the memory
/// limit.
const MAX_BATCH_BYTES: usize = 16 << 20;

/// The source of a loop's rows.
enum LoopSource<'s> {
    Local(RowStream<'s>),
    /// A query that is registered with the session, because the loop's body may have to end it in order to commit.
    SessionOwned(LoopQueryHandle<'s>),
}

impl LoopSource<'_> {
    #[inline]
    fn next(&mut self, machine: &Machine<'_>) -> PgResult<bool> {
        match self {
            LoopSource::Local(rows) => rows.next(machine),
            LoopSource::SessionOwned(query) => query.next(machine),
        }
    }

    #[inline]
    fn row(&self) -> &[Datum] {
        match self {
            LoopSource::Local(rows) => rows.row(),
            LoopSource::SessionOwned(query) => &query.row,
        }
    }
}

/// The rows that have been fetched ahead of the loop.
struct PrefetchedRows {
    rows: VecDeque<Vec<Datum>>,
    next_batch_size: usize,
    is_at_end: bool,
}

impl PrefetchedRows {
    /// Creates the prefetch buffer for a loop, or returns `None` if its rows are fetched one at a time.
    fn new_if_needed(machine: &Machine<'_>, rows: &RowStream<'_>) -> Option<PrefetchedRows> {
        let RowStream::Running(running) = rows else { return None };
        (machine.prefetches_rows && !running.statement.changes_rows()).then(|| PrefetchedRows {
            rows: VecDeque::new(),
            next_batch_size: FIRST_PREFETCH_ROWS,
            is_at_end: false,
        })
    }

    fn next(&mut self, machine: &Machine<'_>, source: &mut LoopSource<'_>) -> PgResult<Option<Vec<Datum>>> {
        if self.rows.is_empty() && !self.is_at_end {
            self.fetch_batch(machine, source)?;
        }
        Ok(self.rows.pop_front())
    }

    fn fetch_batch(&mut self, machine: &Machine<'_>, source: &mut LoopSource<'_>) -> PgResult<()> {
        let size = std::mem::replace(&mut self.next_batch_size, SUBSEQUENT_PREFETCH_ROWS);
        let mut bytes = 0;
        while self.rows.len() < size && bytes < MAX_BATCH_BYTES && !self.is_at_end {
            if source.next(machine)? {
                bytes += source.row().iter().map(Datum::payload_bytes).sum::<usize>();
                self.rows.push_back(source.row().to_vec());
            } else {
                self.is_at_end = true;
            }
        }
        Ok(())
    }
}

impl<'s> Machine<'s> {
    /// Executes a FOR loop over the rows of a query.
    pub fn run_query_loop(&mut self, targets: &[Target], rows: &QuerySource, body: &Loop) -> PgResult<Flow> {
        let mut rows =
            self.open_row_stream(rows, |tag, _| cannot_open_cursor_error(&format!("{tag} query")))?;
        let mut forbids_commit = !rows.is_select();
        if let RowStream::Running(running) = &mut rows {
            forbids_commit |= running.statement.changes_rows();
            running.begin_loop(self)?;
        }
        let columns = rows.columns();
        let mut batches = PrefetchedRows::new_if_needed(self, &rows);
        let mut rows = match rows {
            RowStream::Running(running) if body.may_end_transaction => {
                LoopSource::SessionOwned(LoopQueryHandle::new(self, running))
            }
            rows => LoopSource::Local(rows),
        };
        let (mut found, mut flow) = (false, Flow::Next);
        self.active_dml_loop_count += u32::from(forbids_commit);
        loop {
            if let Some(batches) = &mut batches {
                let Some(row) = batches.next(self, &mut rows)? else { break };
                self.assign_row(targets, Some(&row), &columns)?;
            } else if rows.next(self)? {
                self.assign_row(targets, Some(rows.row()), &columns)?;
            } else {
                break;
            }
            found = true;
            if let Some(ended) = self.run_iteration(body)? {
                flow = ended;
                break;
            }
        }
        self.active_dml_loop_count -= u32::from(forbids_commit);
        match rows {
            LoopSource::Local(rows) => _ = rows.finish(self)?,
            LoopSource::SessionOwned(query) => query.finish(self)?,
        }
        if !found {
            self.assign_row(targets, None, &columns)?;
        }
        self.set_found(found);
        Ok(flow)
    }
}
