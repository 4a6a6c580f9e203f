//! The execution of a plan.

use crate::context::ExecContext;
use crate::cte::CteState;
use crate::instrument::Instrumentation;
use crate::interpret::ArrayCache;
use crate::lazy_detoast::ToastSources;
use crate::node::PlanState;
use crate::nodes::append::InitialPruning;
use crate::recheck::RecheckRows;
use crate::referential::EventQueue;
use crate::runtime_state::RuntimeState;
use crate::sent_texts::RawTextColumns;
use crate::spill::tuple_store::TupleStore;
use crate::subplan::SubPlanState;
use crate::table::TableOidAndTid;
use crate::triggers::TableTriggerState;
use redoubt_access::Tid;
use redoubt_analyze::query::CommandType;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::explain::Measurements;
use redoubt_plan::modify::RowLock;
use redoubt_plan::{Plan, Slot};
use redoubt_txn::Snapshot;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A callback that receives each result row.
pub type RowCallback<'a> = &'a mut dyn FnMut(&[Datum]) -> PgResult<()>;

/// Like [`RowCallback`], but also receives the text columns that were not converted to datums.
pub type ClientRowCallback<'a> = &'a mut dyn FnMut(&[Datum], Option<&RawTextColumns>) -> PgResult<()>;

/// An execution while it is running: its plan, context and frame (the values of all slots).
pub(crate) struct Exec<'a> {
    pub plan: &'a Plan,
    /// The same plan as `plan`, as an `Arc` for code that keeps a reference to it. `None` when only expressions are
    /// evaluated.
    pub shared_plan: Option<&'a Arc<Plan>>,
    pub ctx: &'a ExecContext<'a>,
    pub frame: Vec<Datum>,
    pub array_caches: Vec<Option<ArrayCache>>,
    pub subplans: Vec<Option<Box<SubPlanState>>>,
    pub ctes: Vec<Option<Box<CteState>>>,
    /// The working tables of recursive WITH queries.
    pub work_tables: Vec<TupleStore>,
    pub rows_processed: u64,
    /// During a recheck (EvalPlanQual), the row that each FROM item returns.
    pub recheck_rows: Option<RecheckRows>,
    /// Whether the caller will fetch all remaining rows with no other statement in between, so that rows may be
    /// computed ahead; see [`Execution::expect_fetch_of_all_rows`].
    pub fetches_all_rows: bool,
    /// The text columns that are sent to the client as stored bytes, without being converted to datums. Set only during
    /// [`Execution::fetch_for_client`].
    pub raw_text_columns: Option<Box<RawTextColumns>>,
    /// Whether an updated row is being moved to another partition.
    pub is_cross_partition_update: bool,
    /// The foreign key checks and other events to process at the end of the statement.
    pub after_statement_events: EventQueue,
    /// The tables with triggers that the statement changes.
    pub trigger_tables: Vec<TableTriggerState>,
    /// The instrumentation for EXPLAIN ANALYZE, or `None` if it is not enabled.
    pub instrumentation: Option<Box<Instrumentation>>,
    /// In a foreign key action, the snapshot to which every changed row must be visible.
    pub crosscheck_snapshot: Option<Arc<Snapshot>>,
    pub toast_sources: ToastSources,
    pub initial_pruning: InitialPruning,
}

impl<'a> Exec<'a> {
    #[inline]
    pub(crate) fn resume(plan: &'a Plan, ctx: &'a ExecContext<'a>, runtime: RuntimeState) -> Self {
        let RuntimeState {
            frame,
            array_caches,
            subplans,
            ctes,
            work_tables,
            rows_processed,
            events,
            tables_with_triggers: trigger_tables,
            instrumentation,
            crosscheck_snapshot,
            toast_sources,
            initial_pruning,
        } = runtime;
        Exec {
            plan,
            shared_plan: None,
            ctx,
            frame,
            array_caches,
            subplans,
            ctes,
            work_tables,
            rows_processed,
            recheck_rows: None,
            raw_text_columns: None,
            is_cross_partition_update: false,
            fetches_all_rows: false,
            after_statement_events: events,
            trigger_tables,
            instrumentation,
            crosscheck_snapshot,
            toast_sources,
            initial_pruning,
        }
    }

    #[inline]
    pub(crate) fn suspend(self) -> RuntimeState {
        let Exec {
            frame,
            array_caches,
            subplans,
            ctes,
            work_tables,
            rows_processed,
            after_statement_events: events,
            trigger_tables,
            instrumentation,
            crosscheck_snapshot,
            toast_sources,
            initial_pruning,
            ..
        } = self;
        RuntimeState {
            frame,
            array_caches,
            subplans,
            ctes,
            work_tables,
            rows_processed,
            events,
            tables_with_triggers: trigger_tables,
            instrumentation,
            crosscheck_snapshot,
            toast_sources,
            initial_pruning,
        }
    }

    #[inline]
    fn fetch_rows(
        &mut self,
        root: &mut PlanState,
        limit: u64,
        mut each: impl FnMut(&[Datum], Option<&RawTextColumns>) -> PgResult<()>,
    ) -> PgResult<u64> {
        let first = self.plan.first_column_slot.index();
        let end = first + self.plan.columns.len();
        if self.initial_pruning.is_none() {
            self.prune_initially()?;
        }
        for rows in 0..limit {
            if !root.next(self)? {
                self.finish_ctes()?;
                return self.process_after_events().map(|()| rows);
            }
            each(if first == end { &[] } else { &self.frame[first..end] }, self.raw_text_columns.as_deref())?;
        }
        Ok(limit)
    }

    /// Reads a slot.
    #[inline]
    pub(crate) fn get(&self, slot: Slot) -> &Datum {
        &self.frame[slot.index()]
    }

    /// Writes a slot.
    #[inline]
    pub(crate) fn set(&mut self, slot: Slot, value: Datum) {
        self.frame[slot.index()] = value;
    }
}

/// The output of a SELECT that is the action of a rule.
pub enum RuleSelectOutput<'a> {
    /// The start of a SELECT's result. Its rows follow.
    Start(&'a Plan),
    /// One result row.
    Row(&'a [Datum]),
}

/// An execution of a plan. It borrows nothing, so it can be kept between calls. Other crates run an execution only
/// through `RunningStatement` in `engine/statement`.
pub struct Execution {
    plan: Arc<Plan>,
    runtime: RuntimeState,
    root: PlanState,
    is_done: bool,
    fetches_all_rows: bool,
    /// All result rows and the index of the next one, if the plan was run to completion before the first row was
    /// returned.
    stored_rows: Option<Box<(TupleStore, usize)>>,
    /// The statement's parameter values. They are kept for the additional plans that rewrite rules generated from the
    /// statement, until those plans have run.
    params_for_rule_plans: Option<Box<[Datum]>>,
    /// The execution time so far, while timing is on.
    elapsed: Option<Duration>,
    has_failed: bool,
    raw_text_columns: Option<Box<RawTextColumns>>,
    /// A number that a caller sets when it caches the execution between runs, so that it can later tell whether the
    /// execution is still valid. 0 if it is not cached.
    pub cache_generation: u64,
}

impl Execution {
    /// Repositions the execution so that the next row is `row` (0-based), which was returned before. Returns false if
    /// the top node does not store its rows.
    pub fn rewind_to_row(&mut self, row: usize) -> bool {
        let went = self.root.rewind_to_row(row);
        self.is_done &= !went;
        went
    }
    /// Prepares an execution. `params` are the values of `$1`, `$2`, ...
    pub fn new(plan: Arc<Plan>, params: &[Datum]) -> Execution {
        let frame = plan.initial_frame_values.clone();
        let mut array_caches = Vec::new();
        array_caches.resize_with(plan.array_cache_count as usize, || None);
        let mut subplans = Vec::new();
        subplans.resize_with(plan.subplans.len(), || None);
        let mut ctes = Vec::new();
        ctes.resize_with(plan.ctes.len(), || None);
        let root = PlanState::new(&plan, plan.root);
        let mut work_tables = Vec::new();
        work_tables.resize_with(plan.ctes.len(), TupleStore::default);
        let runtime =
            RuntimeState { frame, array_caches, subplans, ctes, work_tables, ..RuntimeState::default() };
        let params_for_rule_plans = plan.rule_generated_plans.as_ref().map(|_| params.into());
        let mut execution = Execution {
            plan,
            runtime,
            root,
            is_done: false,
            fetches_all_rows: false,
            stored_rows: None,
            params_for_rule_plans,
            elapsed: None,
            has_failed: false,
            raw_text_columns: None,
            cache_generation: 0,
        };
        execution.set_params(params);
        execution
    }

    /// Sets the values of `$1`, `$2`, ... in an execution that has been [reset](Execution::reset).
    #[inline]
    pub fn set_params(&mut self, params: &[Datum]) {
        for (slot, value) in self.plan.param_slots.iter().zip(params) {
            if let Some(slot) = slot {
                self.runtime.frame[slot.index()].set_to_clone(value);
            }
        }
    }

    /// Ends the current run, finished or not, and prepares for the next. Nodes keep their open relations, so the next
    /// run must have the same user and catalogs, and the plan's tables must be locked. Returns false if the execution
    /// cannot be reused.
    pub fn reset(&mut self) -> bool {
        if self.has_failed || self.is_instrumented() || self.plan.rule_generated_plans.is_some() {
            return false;
        }
        self.root.reset(&self.plan);
        self.runtime.reset(&self.plan);
        (self.is_done, self.fetches_all_rows, self.stored_rows, self.elapsed) = (false, false, None, None);
        true
    }

    /// Enables instrumentation on a new execution: the rows and loops of every node and, with `timing`, their times.
    pub fn enable_instrumentation(&mut self, timing: bool) {
        self.runtime.instrumentation = Some(Box::new(Instrumentation::new(self.plan.nodes.len(), timing)));
    }

    /// Declares that all remaining rows will be fetched, with no other statement in between. Some rows may then be
    /// computed before they are requested.
    pub fn expect_fetch_of_all_rows(&mut self) {
        self.fetches_all_rows = true;
    }

    /// Whether instrumentation is enabled.
    fn is_instrumented(&self) -> bool {
        self.runtime.instrumentation.is_some()
    }

    /// Starts accumulating the time spent in [`Execution::next`].
    pub fn start_clock(&mut self) {
        self.elapsed = Some(Duration::ZERO);
    }

    /// Stops timing and returns the accumulated time, or `None` if timing was off.
    #[inline]
    pub fn stop_clock(&mut self) -> Option<Duration> {
        self.elapsed.take()
    }

    #[cold]
    fn next_row_with_timing(&mut self, ctx: &ExecContext<'_>) -> PgResult<bool> {
        let (spent, began) = (self.elapsed.take(), Instant::now());
        let found = self.next(ctx);
        self.elapsed = spent.map(|spent| spent + began.elapsed());
        found
    }

    /// Runs the plan to completion, including constraints and triggers, and stores its rows for later fetching.
    ///
    /// # Errors
    /// Returns any error from executing the statement.
    pub fn run_and_store_rows(&mut self, ctx: &ExecContext<'_>) -> PgResult<()> {
        let work = &ctx.storage.work_limits;
        let mut rows = TupleStore::new(work, self.plan.columns.len());
        self.fetch(ctx, u64::MAX, &mut |row| rows.push_result_row(work, row.iter().cloned()))?;
        self.stored_rows = Some(Box::new((rows, 0)));
        Ok(())
    }

    /// Completes the remaining work when no more rows are needed: data changes, constraint checks and AFTER triggers.
    /// For a SELECT, only the data-modifying WITH queries continue.
    ///
    /// # Errors
    /// Returns any error from executing the statement.
    pub fn finish(&mut self, ctx: &ExecContext<'_>) -> PgResult<()> {
        if self.plan.command != CommandType::Select || self.plan.rule_generated_plans.is_some() {
            return self.fetch(ctx, u64::MAX, &mut |_| Ok(())).map(drop);
        }
        self.with_nodes_then_finish(ctx, |exec, _| {
            exec.finish_ctes().and_then(|()| exec.process_after_events())
        })
    }

    /// Whether the plan's nodes have finished or failed, and so will not run again.
    #[inline]
    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Returns the statistics collected so far. They are empty unless instrumentation is enabled.
    pub fn measurements(&mut self) -> Measurements {
        match &mut self.runtime.instrumentation {
            Some(instrumentation) => Measurements { nodes: instrumentation.finish(), execution_ms: 0.0 },
            None => Measurements::default(),
        }
    }

    /// Sets the crosscheck snapshot of a foreign key action. Changing a row that is not visible to this snapshot fails
    /// with `40001`.
    pub(crate) fn set_crosscheck_snapshot(&mut self, snapshot: Option<Arc<Snapshot>>) {
        self.runtime.crosscheck_snapshot = snapshot;
    }

    /// Calls `run` with the plan's root node, for a caller that runs the nodes itself, and then marks the execution as
    /// done.
    pub(crate) fn with_nodes_then_finish<T>(
        &mut self,
        ctx: &ExecContext<'_>,
        run: impl FnOnce(&mut Exec<'_>, &mut PlanState) -> PgResult<T>,
    ) -> PgResult<T> {
        let result = self.with_nodes(ctx, run);
        (self.is_done, self.has_failed) = (true, result.is_err());
        result
    }

    fn with_nodes<T>(
        &mut self,
        ctx: &ExecContext<'_>,
        run: impl FnOnce(&mut Exec<'_>, &mut PlanState) -> T,
    ) -> T {
        let mut exec = Exec::resume(&self.plan, ctx, std::mem::take(&mut self.runtime));
        (exec.shared_plan, exec.fetches_all_rows) = (Some(&self.plan), self.fetches_all_rows);
        let result = run(&mut exec, &mut self.root);
        // The placeholder runtime is empty, so skip the cost of dropping it.
        std::mem::forget(std::mem::replace(&mut self.runtime, exec.suspend()));
        result
    }

    /// Returns the initial runtime state, for a caller that runs the plan's nodes itself.
    pub(crate) fn into_runtime(self) -> RuntimeState {
        self.runtime
    }

    /// Returns the plan.
    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Fetches the next result row. Returns false at the end, and on every later call.
    ///
    /// # Errors
    /// Returns any error from executing the statement. After an error the execution must be dropped.
    pub fn next(&mut self, ctx: &ExecContext<'_>) -> PgResult<bool> {
        if self.elapsed.is_some() {
            return self.next_row_with_timing(ctx);
        }
        if self.params_for_rule_plans.is_some() {
            self.run_rule_plans(ctx, &mut |_| Ok(()))?;
        }
        let Some(kept) = &mut self.stored_rows else { return self.fetch_one_row(ctx) };
        let (rows, at) = &mut **kept;
        ctx.storage.txn.backend().check_for_interrupts()?;
        if *at == rows.len() {
            return Ok(false);
        }
        let row = rows.row(*at)?;
        self.runtime.frame[self.plan.first_column_slot.index()..][..row.len()].clone_from_slice(row);
        *at += 1;
        Ok(true)
    }

    /// Passes up to `limit` rows to `each`, and returns their number. Fewer than `limit` means that the plan has
    /// finished.
    ///
    /// # Errors
    /// The same as [`Execution::next`], and any error from `each`.
    pub fn fetch(&mut self, ctx: &ExecContext<'_>, limit: u64, each: RowCallback<'_>) -> PgResult<u64> {
        if self.can_fetch_directly() {
            return self.run_nodes(ctx, limit, each);
        }
        let mut rows = 0;
        while rows < limit && self.next(ctx)? {
            each(self.row())?;
            rows += 1;
        }
        Ok(rows)
    }

    /// Like [`Execution::fetch`], for a caller that only copies the rows' text to a client.
    ///
    /// # Errors
    /// The same as [`Execution::fetch`].
    pub fn fetch_for_client(
        &mut self,
        ctx: &ExecContext<'_>,
        limit: u64,
        each: ClientRowCallback<'_>,
    ) -> PgResult<u64> {
        if self.is_done || !self.can_fetch_directly() {
            return self.fetch(ctx, limit, &mut |row| each(row, None));
        }
        let new_texts =
            || self.plan.has_output_only_columns().then(|| Box::new(RawTextColumns::new(&self.plan)));
        let texts = self.raw_text_columns.take().or_else(new_texts);
        let (fetched, mut texts) = self.with_nodes(ctx, |exec, root| {
            exec.raw_text_columns = texts;
            (exec.fetch_rows(root, limit, each), exec.raw_text_columns.take())
        });
        texts.iter_mut().for_each(|texts| texts.clear_and_shrink());
        self.raw_text_columns = texts;
        self.record_fetch_outcome(fetched, limit)
    }

    /// Whether rows can be fetched directly from the plan's nodes. That is not so while timing is on, while plans
    /// generated by rewrite rules have yet to run, or if the result has been stored.
    #[inline]
    fn can_fetch_directly(&self) -> bool {
        self.elapsed.is_none() && self.params_for_rule_plans.is_none() && self.stored_rows.is_none()
    }

    /// Runs to completion all the plans that rewrite rules generated from the statement, and stores the rows of the
    /// statement's own plan.
    ///
    /// # Errors
    /// Returns any error from the plans or from the callback `selected`.
    #[cold]
    pub fn run_rule_plans(
        &mut self,
        ctx: &ExecContext<'_>,
        selected: &mut dyn FnMut(RuleSelectOutput<'_>) -> PgResult<()>,
    ) -> PgResult<()> {
        let plan = self.plan.clone();
        let (Some(rewritten), Some(params)) =
            (&plan.rule_generated_plans, &self.params_for_rule_plans.take())
        else {
            return Ok(());
        };
        let mut rows = TupleStore::new(&ctx.storage.work_limits, plan.columns.len());
        let (mut others, mut processed) = (rewritten.additional_queries.iter(), 0);
        for place in 0..=others.len() {
            let other = if rewritten.main_query_index == Some(place) { None } else { others.next() };
            let query = other.filter(|other| !other.columns.is_empty());
            if let Some(query) = query {
                selected(RuleSelectOutput::Start(query))?;
            }
            let mut started = other.map(|other| Execution::new(other.clone(), params));
            started
                .iter_mut()
                .for_each(|other| other.set_crosscheck_snapshot(self.runtime.crosscheck_snapshot.clone()));
            let execution = started.as_mut().unwrap_or(&mut *self);
            ctx.storage.session_interface.run_in_next_command(&ctx.storage.snapshot, &mut |ctx| {
                while execution.fetch_one_row(ctx)? {
                    if other.is_none() {
                        rows.push_result_row(&ctx.storage.work_limits, execution.row().iter().cloned())?;
                    } else if query.is_some() {
                        selected(RuleSelectOutput::Row(execution.row()))?;
                    }
                }
                Ok(())
            })?;
            if rewritten.command_tag_index == Some(place) {
                processed = execution.rows_processed();
            }
        }
        ctx.storage.txn.command_id_for_write();
        (self.runtime.rows_processed, self.stored_rows) = (processed, Some(Box::new((rows, 0))));
        Ok(())
    }

    #[inline]
    fn fetch_one_row(&mut self, ctx: &ExecContext<'_>) -> PgResult<bool> {
        self.run_nodes(ctx, 1, &mut |_| Ok(())).map(|rows| rows == 1)
    }

    fn run_nodes(&mut self, ctx: &ExecContext<'_>, limit: u64, each: RowCallback<'_>) -> PgResult<u64> {
        if self.is_done {
            return Ok(0);
        }
        let fetched = self.with_nodes(ctx, |exec, root| exec.fetch_rows(root, limit, |row, _| each(row)));
        self.record_fetch_outcome(fetched, limit)
    }

    #[inline]
    fn record_fetch_outcome(&mut self, fetched: PgResult<u64>, limit: u64) -> PgResult<u64> {
        (self.is_done, self.has_failed) = (!matches!(fetched, Ok(rows) if rows == limit), fetched.is_err());
        fetched
    }

    /// Starts the plan again. It keeps to the partitions that it chose at its first start.
    pub fn restart(&mut self, params: &[Datum]) {
        let initial_pruning = self.runtime.initial_pruning.take();
        *self = Execution::new(self.plan.clone(), params);
        self.runtime.initial_pruning = initial_pruning;
    }

    /// Returns the visible columns of the current row.
    #[inline]
    pub fn row(&self) -> &[Datum] {
        let first = self.plan.first_column_slot.index();
        &self.runtime.frame[first..first + self.plan.columns.len()]
    }

    /// Returns the table and TID of the current row, for a plan whose rows come straight from a table scan
    /// ([`crate::CursorRowMapping::FromSingleScan`]).
    pub fn scanned_row(&self) -> Option<TableOidAndTid> {
        self.root.scanned_row()
    }

    /// Returns the table and TID that one of the plan's row locks has locked for the current row.
    pub fn locked_row(&self, lock: &RowLock) -> Option<TableOidAndTid> {
        let frame = &self.runtime.frame;
        let Datum::Tid(place) = &frame[lock.ctid.index()] else { return None };
        let table =
            lock.child_tables.as_ref().map_or(Ok(lock.relid), |tree| frame[tree.tableoid.index()].as_oid());
        Some((table.ok()?, Tid::new(place.block, place.slot)))
    }

    /// Returns the number of rows inserted, updated or deleted so far, for the command tag.
    pub fn rows_processed(&self) -> u64 {
        self.runtime.rows_processed
    }
}
