//! FOR loops over the rows of a query.
//!
//! If a loop cannot commit or roll back, PostgreSQL fetches its rows in batches, and runs the body only after fetching
//! each batch. This is observable if the query locks rows or calls functions with side effects, so such queries are
//! fetched in the same batches here.

use super::loop_queries::LoopQueryHandle;
use super::machine::{Machine, RunningQuery};
use super::program::{Loop, QuerySource, Target};
use super::query::{RowStream, cannot_open_cursor_error};
use super::run::Flow;
use redoubt_analyze::properties::FunctionEffect;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::SessionInterface;
use redoubt_functions::Datum;
use redoubt_plan::Plan;
use redoubt_statement::scope::StatementScope;
use redoubt_txn::CommandId;
use redoubt_version::Leniency;
use std::collections::VecDeque;

const FIRST_PREFETCH_ROWS: usize = 10;
const SUBSEQUENT_PREFETCH_ROWS: usize = 50;
/// The maximum size of a batch of rows that a FOR loop prefetches. It keeps a loop over large values within the memory
/// limit.
const MAX_BATCH_BYTES: usize = 16 << 20;

/// The source of a loop's rows.
enum LoopSource<'s> {
    Local(RowStream<'s>),
    /// A query that is registered with the session, because the loop's body may have to end it in order to commit or to
    /// run DDL.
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
    has_side_effects: bool,
    is_at_end: bool,
    /// The error raised when fetching the row that follows the prefetched ones. It is only reported if the loop reaches
    /// that row.
    deferred_error: Option<PgError>,
}

impl PrefetchedRows {
    /// Creates the prefetch buffer for a loop, or returns `None` if the rows can just as well be fetched one at a time.
    fn new_if_needed(machine: &Machine<'_>, rows: &RowStream<'_>) -> PgResult<Option<PrefetchedRows>> {
        let RowStream::Running(running) = rows else { return Ok(None) };
        if !machine.prefetches_rows || running.statement.changes_rows() {
            return Ok(None);
        }
        let plan = running.statement.plan();
        let has_effects = has_side_effects(&running.scope, plan)?;
        let is_needed = has_effects
            || !plan.read_only
            || machine.caller.tx.strict_mode_rejects(Leniency::UnreachedLoopErrors);
        Ok(is_needed.then(|| PrefetchedRows {
            rows: VecDeque::new(),
            next_batch_size: FIRST_PREFETCH_ROWS,
            has_side_effects: has_effects,
            is_at_end: false,
            deferred_error: None,
        }))
    }

    fn next(&mut self, machine: &Machine<'_>, source: &mut LoopSource<'_>) -> PgResult<Option<Vec<Datum>>> {
        if self.rows.is_empty() && !self.is_at_end {
            self.fetch_batch(machine, source)?;
        }
        match self.rows.pop_front() {
            Some(row) => Ok(Some(row)),
            None => self.deferred_error.take().map_or(Ok(None), Err),
        }
    }

    fn fetch_batch(&mut self, machine: &Machine<'_>, source: &mut LoopSource<'_>) -> PgResult<()> {
        let size = std::mem::replace(&mut self.next_batch_size, SUBSEQUENT_PREFETCH_ROWS);
        let mut bytes = 0;
        while self.rows.len() < size && bytes < MAX_BATCH_BYTES && !self.is_at_end {
            let before = self.next_unused_command_id(machine)?;
            match source.next(machine) {
                Ok(true) => {
                    bytes += source.row().iter().map(Datum::payload_bytes).sum::<usize>();
                    self.rows.push_back(source.row().to_vec());
                }
                Ok(false) => self.is_at_end = true,
                Err(error) => {
                    // Raise the error now if the failed call has written anything, because only raising it undoes those
                    // writes.
                    if error.is_transient()
                        || machine.caller.tx.strict_mode_rejects(Leniency::UnreachedLoopErrors)
                        || self.next_unused_command_id(machine)? != before
                    {
                        return Err(error);
                    }
                    (self.is_at_end, self.deferred_error) = (true, Some(error));
                }
            }
        }
        Ok(())
    }

    /// Returns a command ID that changes whenever a function called by the loop's query writes something. Returns
    /// `None` if the query has no side effects.
    fn next_unused_command_id(&self, machine: &Machine<'_>) -> PgResult<Option<CommandId>> {
        if !self.has_side_effects {
            return Ok(None);
        }
        let txn = machine.caller.tx.txn();
        txn.advance_command().map(|()| Some(txn.command()))
    }
}

/// Whether computing a row of the plan may have side effects, or may see changes made by the loop's body.
fn has_side_effects(scope: &StatementScope<'_>, plan: &Plan) -> PgResult<bool> {
    if let Some(known) = plan.has_side_effects.get() {
        return Ok(*known);
    }
    let found = detect_side_effects(scope, plan)?;
    Ok(*plan.has_side_effects.get_or_init(|| found))
}

fn detect_side_effects(scope: &StatementScope<'_>, plan: &Plan) -> PgResult<bool> {
    for site in plan.call_sites.iter().filter(|site| site.proc_oid != 0) {
        let function = scope.function_properties(site.proc_oid)?;
        if function
            .is_none_or(|function| function.is_volatile() || function.effect == FunctionEffect::RunsQueries)
        {
            return Ok(true);
        }
    }
    Ok(plan.may_check_domain_constraints)
}

impl<'s> Machine<'s> {
    /// Registers a FOR loop's query with the session. A query with side effects is materialized now. Otherwise a
    /// statement in the loop's body could force it to be materialized, and the side effects would occur in the middle
    /// of that statement.
    fn register_loop_query(&mut self, running: RunningQuery<'s>) -> PgResult<LoopQueryHandle<'s>> {
        let plan = running.statement.plan();
        let is_visible = !plan.read_only || has_side_effects(&running.scope, plan)?;
        let query = LoopQueryHandle::new(self, running);
        if is_visible {
            self.materialize_loop_queries_early()?;
        }
        Ok(query)
    }

    /// Executes a FOR loop over the rows of a query.
    pub fn run_query_loop(&mut self, targets: &[Target], rows: &QuerySource, body: &Loop) -> PgResult<Flow> {
        let mut rows =
            self.open_row_stream(rows, |tag, _| cannot_open_cursor_error(&format!("{tag} query")))?;
        let mut forbids_commit = !rows.is_select();
        if let RowStream::Running(running) = &mut rows {
            forbids_commit |= running.statement.changes_rows()
                && self.caller.tx.strict_mode_rejects(Leniency::CommitInChangingLoop);
            running.begin_loop(self)?;
        }
        let (columns, mut batches) = (rows.columns(), PrefetchedRows::new_if_needed(self, &rows)?);
        let mut rows = match rows {
            RowStream::Running(running) if body.may_end_transaction => {
                LoopSource::SessionOwned(self.register_loop_query(running)?)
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
            LoopSource::Local(RowStream::Running(running))
                if batches.is_some_and(|batches| batches.deferred_error.is_some()) =>
            {
                running.abort(self);
            }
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
