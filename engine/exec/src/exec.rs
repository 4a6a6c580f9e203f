//! Executions: a plan being run.

use crate::context::ExecContext;
use crate::cte::CteState;
use crate::instrument::Meter;
use crate::interpret::ArrayCache;
use crate::late_values::UnreadSources;
use crate::node::PlanState;
use crate::recheck::Candidates;
use crate::referential::EventQueue;
use crate::sent_texts::SentTexts;
use crate::spill::tuple_store::TupleStore;
use crate::subplan::SubPlanState;
use crate::table::TableRow;
use crate::triggers::Touched;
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

/// What an execution keeps besides its nodes' own state.
#[derive(Default)]
pub(crate) struct Runtime {
    pub frame: Vec<Datum>,
    pub arrays: Vec<Option<ArrayCache>>,
    pub subplans: Vec<Option<Box<SubPlanState>>>,
    pub ctes: Vec<Option<Box<CteState>>>,
    /// Working tables of recursive WITH queries.
    pub work_tables: Vec<TupleStore>,
    /// Rows changed, for the command tag.
    pub processed: u64,
    /// Foreign keys to look after when the statement is done.
    pub events: EventQueue,
    /// Tables with triggers that the statement changes.
    pub touched: Vec<Touched>,
    /// What EXPLAIN ANALYZE measures.
    pub meter: Option<Box<Meter>>,
    /// In the action of a foreign key: the snapshot that must see every row that is changed.
    pub crosscheck: Option<Arc<Snapshot>>,
    pub unread_sources: UnreadSources,
}

impl Runtime {
    /// Forgets all that a run has left.
    fn reset(&mut self, plan: &Plan) {
        let Runtime {
            frame,
            arrays,
            subplans,
            ctes,
            work_tables,
            processed,
            events,
            touched,
            meter,
            crosscheck,
            unread_sources,
        } = self;
        for (slot, first) in frame.iter_mut().zip(&plan.frame) {
            if first.is_null() { slot.set(Datum::Null) } else { slot.set_copy(first) }
        }
        arrays.fill_with(|| None);
        subplans.iter_mut().flatten().for_each(|subplan| subplan.reset(plan));
        ctes.fill_with(|| None);
        work_tables.fill_with(TupleStore::default);
        (*processed, *meter, *crosscheck) = (0, None, None);
        if !events.is_unused() {
            *events = EventQueue::default();
        }
        touched.clear();
        if !unread_sources.is_empty() {
            unread_sources.clear();
        }
    }
}

/// Takes the rows of a result.
pub type EachRow<'a> = &'a mut dyn FnMut(&[Datum]) -> PgResult<()>;

/// The same, with the columns that are not among the datums.
pub type EachSentRow<'a> = &'a mut dyn FnMut(&[Datum], Option<&SentTexts>) -> PgResult<()>;

/// An execution while it runs: plan, circumstances, frame.
pub(crate) struct Exec<'a> {
    pub plan: &'a Plan,
    /// The same, for those who keep it; absent where there are only expressions to compute.
    pub shared_plan: Option<&'a Arc<Plan>>,
    pub ctx: &'a ExecContext<'a>,
    pub frame: Vec<Datum>,
    pub arrays: Vec<Option<ArrayCache>>,
    pub subplans: Vec<Option<Box<SubPlanState>>>,
    pub ctes: Vec<Option<Box<CteState>>>,
    /// Working tables of recursive WITH queries.
    pub work_tables: Vec<TupleStore>,
    pub processed: u64,
    /// While a row is checked again: the rows that the FROM items deliver.
    pub candidates: Option<Candidates>,
    /// See [`Execution::will_fetch_all`].
    pub is_fetched_whole: bool,
    /// During [`Execution::send`].
    pub sent_texts: Option<Box<SentTexts>>,
    /// An updated row is on its way to another partition.
    pub is_moving: bool,
    /// Foreign keys to look after when the statement is done.
    pub events: EventQueue,
    /// Tables with triggers that the statement changes.
    pub touched: Vec<Touched>,
    /// What EXPLAIN ANALYZE measures; absent otherwise.
    pub meter: Option<Box<Meter>>,
    /// In the action of a foreign key: the snapshot that must see every row that is changed.
    pub crosscheck: Option<Arc<Snapshot>>,
    pub unread_sources: UnreadSources,
}

impl<'a> Exec<'a> {
    #[inline]
    pub(crate) fn resume(plan: &'a Plan, ctx: &'a ExecContext<'a>, runtime: Runtime) -> Self {
        let Runtime {
            frame,
            arrays,
            subplans,
            ctes,
            work_tables,
            processed,
            events,
            touched,
            meter,
            crosscheck,
            unread_sources,
        } = runtime;
        Exec {
            plan,
            shared_plan: None,
            ctx,
            frame,
            arrays,
            subplans,
            ctes,
            work_tables,
            processed,
            candidates: None,
            sent_texts: None,
            is_moving: false,
            is_fetched_whole: false,
            events,
            touched,
            meter,
            crosscheck,
            unread_sources,
        }
    }

    #[inline]
    pub(crate) fn suspend(self) -> Runtime {
        let Exec {
            frame,
            arrays,
            subplans,
            ctes,
            work_tables,
            processed,
            events,
            touched,
            meter,
            crosscheck,
            unread_sources,
            ..
        } = self;
        Runtime {
            frame,
            arrays,
            subplans,
            ctes,
            work_tables,
            processed,
            events,
            touched,
            meter,
            crosscheck,
            unread_sources,
        }
    }

    #[inline]
    fn fetch_from(
        &mut self,
        root: &mut PlanState,
        limit: u64,
        mut each: impl FnMut(&[Datum], Option<&SentTexts>) -> PgResult<()>,
    ) -> PgResult<u64> {
        let first = self.plan.first_column.index();
        let end = first + self.plan.columns.len();
        for rows in 0..limit {
            if !root.next(self)? {
                self.finish_ctes()?;
                return self.run_events().map(|()| rows);
            }
            each(if first == end { &[] } else { &self.frame[first..end] }, self.sent_texts.as_deref())?;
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

/// The output of a SELECT that is a rule's action.
pub enum Selected<'a> {
    /// Its rows follow.
    Begins(&'a Plan),
    /// One of them.
    Row(&'a [Datum]),
}

/// An execution of a plan. It holds no borrow, so it may be kept between calls. Other crates run one only through the
/// `RunningStatement` of `engine/statement`.
pub struct Execution {
    plan: Arc<Plan>,
    runtime: Runtime,
    root: PlanState,
    done: bool,
    is_fetched_whole: bool,
    /// All rows and the number of the next, if the plan has run to its end before the first was given.
    kept: Option<Box<(TupleStore, usize)>>,
    /// The parameters, until the plans that rules have made of the statement have run.
    for_rules: Option<Box<[Datum]>>,
    /// The time that it has taken, while its clock runs.
    spent: Option<Duration>,
    has_failed: bool,
    sent_texts: Option<Box<SentTexts>>,
    /// For whoever keeps it between runs: under which of its circumstances it was made. 0 if nobody does.
    pub generation: u64,
}

impl Execution {
    /// Makes a row that was delivered before, counted from 0, the next one. False if the plan's top keeps no rows.
    pub fn go_back(&mut self, row: usize) -> bool {
        let went = self.root.go_back(row);
        self.done &= !went;
        went
    }
    /// Prepares an execution. `params` are the values of `$1`, `$2`, ...
    pub fn new(plan: Arc<Plan>, params: &[Datum]) -> Execution {
        let frame = plan.frame.clone();
        let mut arrays = Vec::new();
        arrays.resize_with(plan.array_caches as usize, || None);
        let mut subplans = Vec::new();
        subplans.resize_with(plan.subplans.len(), || None);
        let mut ctes = Vec::new();
        ctes.resize_with(plan.ctes.len(), || None);
        let root = PlanState::new(&plan, plan.root);
        let mut work_tables = Vec::new();
        work_tables.resize_with(plan.ctes.len(), TupleStore::default);
        let runtime = Runtime { frame, arrays, subplans, ctes, work_tables, ..Runtime::default() };
        let for_rules = plan.rewritten.as_ref().map(|_| params.into());
        let mut execution = Execution {
            plan,
            runtime,
            root,
            done: false,
            is_fetched_whole: false,
            kept: None,
            for_rules,
            spent: None,
            has_failed: false,
            sent_texts: None,
            generation: 0,
        };
        execution.set_params(params);
        execution
    }

    /// Gives the values of `$1`, `$2`, ... to an execution that has been [reset](Execution::reset).
    #[inline]
    pub fn set_params(&mut self, params: &[Datum]) {
        for (slot, value) in self.plan.params.iter().zip(params) {
            if let Some(slot) = slot {
                self.runtime.frame[slot.index()].set_copy(value);
            }
        }
    }

    /// Ends a run, wherever it stands, and prepares the next. Its nodes keep their open relations, so that run must be by the
    /// same user, under the same catalogs, and with the plan's tables locked. False if it cannot run again.
    pub fn reset(&mut self) -> bool {
        if self.has_failed || self.is_measured() || self.plan.rewritten.is_some() {
            return false;
        }
        self.root.reset(&self.plan);
        self.runtime.reset(&self.plan);
        (self.done, self.is_fetched_whole, self.kept, self.spent) = (false, false, None, None);
        true
    }

    /// Makes a new execution measure the rows and loops of every node and, with `timing`, their times.
    pub fn measure(&mut self, timing: bool) {
        self.runtime.meter = Some(Box::new(Meter::new(self.plan.nodes.len(), timing)));
    }

    /// All remaining rows will be fetched, with no other statement in between. Some may then be computed early.
    pub fn will_fetch_all(&mut self) {
        self.is_fetched_whole = true;
    }

    /// Whether it is measured.
    fn is_measured(&self) -> bool {
        self.runtime.meter.is_some()
    }

    /// Adds up the time of [`Execution::next`] from now on.
    pub fn start_clock(&mut self) {
        self.spent = Some(Duration::ZERO);
    }

    /// That time, if the clock was running.
    #[inline]
    pub fn stop_clock(&mut self) -> Option<Duration> {
        self.spent.take()
    }

    #[cold]
    fn timed_next(&mut self, ctx: &ExecContext<'_>) -> PgResult<bool> {
        let (spent, began) = (self.spent.take(), Instant::now());
        let found = self.next(ctx);
        self.spent = spent.map(|spent| spent + began.elapsed());
        found
    }

    /// Runs the plan to its end, constraints and triggers included, and keeps its rows to be fetched.
    ///
    /// # Errors
    /// Those of the statement.
    pub fn run_and_keep_rows(&mut self, ctx: &ExecContext<'_>) -> PgResult<()> {
        let work = &ctx.storage.work;
        let mut rows = TupleStore::new(work, self.plan.columns.len());
        self.fetch(ctx, u64::MAX, &mut |row| rows.push_result(work, row.iter().cloned()))?;
        self.kept = Some(Box::new((rows, 0)));
        Ok(())
    }

    /// Does the work that is left when no more rows are wanted: changes, checks of constraints, and AFTER triggers. Of a query,
    /// only the data-modifying WITH queries go on.
    ///
    /// # Errors
    /// Those of the statement.
    pub fn finish(&mut self, ctx: &ExecContext<'_>) -> PgResult<()> {
        if self.plan.command != CommandType::Select || self.plan.rewritten.is_some() {
            return self.fetch(ctx, u64::MAX, &mut |_| Ok(())).map(drop);
        }
        self.drive_to_end(ctx, |exec, _| exec.finish_ctes().and_then(|()| exec.run_events()))
    }

    /// Whether its nodes will not run again: they have ended or failed.
    #[inline]
    pub fn is_done(&self) -> bool {
        self.done
    }

    /// What was measured so far; nothing unless the execution was made to measure.
    pub fn measurements(&mut self) -> Measurements {
        match &mut self.runtime.meter {
            Some(meter) => Measurements { nodes: meter.finish(), execution_ms: 0.0 },
            None => Measurements::default(),
        }
    }

    /// Fails with `40001` on changing a row that this snapshot does not see.
    pub(crate) fn crosscheck(&mut self, snapshot: Option<Arc<Snapshot>>) {
        self.runtime.crosscheck = snapshot;
    }

    /// Lends the nodes to a caller that runs them itself, and for the last time.
    pub(crate) fn drive_to_end<T>(
        &mut self,
        ctx: &ExecContext<'_>,
        run: impl FnOnce(&mut Exec<'_>, &mut PlanState) -> PgResult<T>,
    ) -> PgResult<T> {
        let result = self.drive(ctx, run);
        (self.done, self.has_failed) = (true, result.is_err());
        result
    }

    fn drive<T>(&mut self, ctx: &ExecContext<'_>, run: impl FnOnce(&mut Exec<'_>, &mut PlanState) -> T) -> T {
        let mut exec = Exec::resume(&self.plan, ctx, std::mem::take(&mut self.runtime));
        (exec.shared_plan, exec.is_fetched_whole) = (Some(&self.plan), self.is_fetched_whole);
        let result = run(&mut exec, &mut self.root);
        // What stood in its place is empty, and dropping it would only find that out.
        std::mem::forget(std::mem::replace(&mut self.runtime, exec.suspend()));
        result
    }

    /// The state before the first row, for what drives the plan's nodes itself.
    pub(crate) fn into_runtime(self) -> Runtime {
        self.runtime
    }

    /// The plan.
    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Fetches the next row of the result; false at the end, and ever after.
    ///
    /// # Errors
    /// Those of the statement. After an error the execution must be dropped.
    pub fn next(&mut self, ctx: &ExecContext<'_>) -> PgResult<bool> {
        if self.spent.is_some() {
            return self.timed_next(ctx);
        }
        if self.for_rules.is_some() {
            self.run_rewritten(ctx, &mut |_| Ok(()))?;
        }
        let Some(kept) = &mut self.kept else { return self.step(ctx) };
        let (rows, at) = &mut **kept;
        ctx.storage.txn.backend().check_for_interrupts()?;
        if *at == rows.len() {
            return Ok(false);
        }
        let row = rows.row(*at)?;
        self.runtime.frame[self.plan.first_column.index()..][..row.len()].clone_from_slice(row);
        *at += 1;
        Ok(true)
    }

    /// Hands up to `limit` rows to `each`, and says how many. If they are fewer, the plan has run to its end.
    ///
    /// # Errors
    /// As [`Execution::next`], and those of `each`.
    pub fn fetch(&mut self, ctx: &ExecContext<'_>, limit: u64, each: EachRow<'_>) -> PgResult<u64> {
        if self.goes_straight() {
            return self.run_nodes(ctx, limit, each);
        }
        let mut rows = 0;
        while rows < limit && self.next(ctx)? {
            each(self.row())?;
            rows += 1;
        }
        Ok(rows)
    }

    /// As [`Execution::fetch`], for one who only copies the rows' text to a client.
    ///
    /// # Errors
    /// As [`Execution::fetch`].
    pub fn send(&mut self, ctx: &ExecContext<'_>, limit: u64, each: EachSentRow<'_>) -> PgResult<u64> {
        if self.done || !self.goes_straight() {
            return self.fetch(ctx, limit, &mut |row| each(row, None));
        }
        let new_texts = || self.plan.has_only_sent().then(|| Box::new(SentTexts::new(&self.plan)));
        let texts = self.sent_texts.take().or_else(new_texts);
        let (fetched, mut texts) = self.drive(ctx, |exec, root| {
            exec.sent_texts = texts;
            (exec.fetch_from(root, limit, each), exec.sent_texts.take())
        });
        texts.iter_mut().for_each(|texts| texts.shrink());
        self.sent_texts = texts;
        self.end_fetch(fetched, limit)
    }

    /// Whether rows come from the nodes as they are asked for, and nobody times them.
    #[inline]
    fn goes_straight(&self) -> bool {
        self.spent.is_none() && self.for_rules.is_none() && self.kept.is_none()
    }

    /// Runs all plans of the statement, each to its end, and keeps the rows of this one.
    ///
    /// # Errors
    /// Those of the plans and of `selected`.
    #[cold]
    pub fn run_rewritten(
        &mut self,
        ctx: &ExecContext<'_>,
        selected: &mut dyn FnMut(Selected<'_>) -> PgResult<()>,
    ) -> PgResult<()> {
        let plan = self.plan.clone();
        let (Some(rewritten), Some(params)) = (&plan.rewritten, &self.for_rules.take()) else {
            return Ok(());
        };
        let mut rows = TupleStore::new(&ctx.storage.work, plan.columns.len());
        let (mut others, mut processed) = (rewritten.others.iter(), 0);
        for place in 0..=others.len() {
            let other = if rewritten.place == Some(place) { None } else { others.next() };
            let query = other.filter(|other| !other.columns.is_empty());
            if let Some(query) = query {
                selected(Selected::Begins(query))?;
            }
            let mut started = other.map(|other| Execution::new(other.clone(), params));
            started.iter_mut().for_each(|other| other.crosscheck(self.runtime.crosscheck.clone()));
            let execution = started.as_mut().unwrap_or(&mut *self);
            ctx.storage.relations.in_next_command(&ctx.storage.snapshot, &mut |ctx| {
                while execution.step(ctx)? {
                    if other.is_none() {
                        rows.push_result(&ctx.storage.work, execution.row().iter().cloned())?;
                    } else if query.is_some() {
                        selected(Selected::Row(execution.row()))?;
                    }
                }
                Ok(())
            })?;
            if rewritten.counted == Some(place) {
                processed = execution.processed();
            }
        }
        ctx.storage.txn.command_for_write();
        (self.runtime.processed, self.kept) = (processed, Some(Box::new((rows, 0))));
        Ok(())
    }

    #[inline]
    fn step(&mut self, ctx: &ExecContext<'_>) -> PgResult<bool> {
        self.run_nodes(ctx, 1, &mut |_| Ok(())).map(|rows| rows == 1)
    }

    fn run_nodes(&mut self, ctx: &ExecContext<'_>, limit: u64, each: EachRow<'_>) -> PgResult<u64> {
        if self.done {
            return Ok(0);
        }
        let fetched = self.drive(ctx, |exec, root| exec.fetch_from(root, limit, |row, _| each(row)));
        self.end_fetch(fetched, limit)
    }

    #[inline]
    fn end_fetch(&mut self, fetched: PgResult<u64>, limit: u64) -> PgResult<u64> {
        (self.done, self.has_failed) = (!matches!(fetched, Ok(rows) if rows == limit), fetched.is_err());
        fetched
    }

    /// The visible columns of the current row.
    #[inline]
    pub fn row(&self) -> &[Datum] {
        let first = self.plan.first_column.index();
        &self.runtime.frame[first..first + self.plan.columns.len()]
    }

    /// Where the current row is, in a plan that is [`crate::Updatable::ByScan`].
    pub fn scanned_row(&self) -> Option<TableRow> {
        self.root.scanned_row()
    }

    /// What one of the plan's locks has locked for the current row.
    pub fn locked_row(&self, lock: &RowLock) -> Option<TableRow> {
        let frame = &self.runtime.frame;
        let Datum::Tid(place) = &frame[lock.ctid.index()] else { return None };
        let table = lock.tree.as_ref().map_or(Ok(lock.relid), |tree| frame[tree.tableoid.index()].as_oid());
        Some((table.ok()?, Tid::new(place.block, place.slot)))
    }

    /// Rows inserted, updated or deleted so far, for the command tag.
    pub fn processed(&self) -> u64 {
        self.runtime.processed
    }
}
