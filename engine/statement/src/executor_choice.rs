//! The choice between the row executor and DataFusion (`redoubt.executor`).

use crate::pipeline::{PlanOptions, StatementOrigin};
use crate::scope::StatementScope;
use crate::session_info::SharedState;
use crate::settings::{Parameter, Settings};
use crate::transaction::Transaction;
use crate::work_limits::limited_memory_kib;
use redoubt_analyze::query::{CommandType, Query};
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_exec::Offload;
use redoubt_exec::columnar::{ColumnarEngine, ColumnarOptions, ReadReplicaDirectory};
use redoubt_plan::Plan;
use redoubt_plan::hints::Hints;
use redoubt_plan::metadata::{PlannerSettings, Rewrite};
use std::sync::{Arc, OnceLock};

static COLUMNAR_ENGINE: OnceLock<&'static dyn ColumnarEngine> = OnceLock::new();

/// Passes the second executor in, before any instance starts. Without it, the row executor runs every statement.
pub fn register_columnar_engine(engine: &'static dyn ColumnarEngine) {
    COLUMNAR_ENGINE.get_or_init(|| engine);
}

/// Returns the second executor, if the program has one.
pub fn columnar_engine() -> Option<&'static dyn ColumnarEngine> {
    COLUMNAR_ENGINE.get().copied()
}

fn column_cache_bytes(settings: &Settings) -> usize {
    let half_of_pool = || settings.int(Parameter::SharedBuffers) as usize * redoubt_page::PAGE_BYTES / 2;
    usize::try_from(settings.int(Parameter::RedoubtColumnCache))
        .map_or_else(|_| half_of_pool(), |kib| kib * 1024)
}

/// Configures the column cache's backing file.
pub fn configure_column_cache_file(settings: &Settings) {
    const MAX_DEFAULT_CACHE_FILE_BYTES: u64 = 16 << 30;
    let of_disk = || {
        let disk = rustix::fs::statvfs(settings.text(Parameter::DataDirectory));
        disk.map_or(0, |disk| {
            (disk.f_bavail / 20).saturating_mul(disk.f_frsize).min(MAX_DEFAULT_CACHE_FILE_BYTES)
        })
    };
    let bytes = u64::try_from(settings.int(Parameter::ColumnCacheFileSize))
        .map_or_else(|_| of_disk(), |kib| kib * 1024);
    if let Some(columnar) = columnar_engine() {
        columnar.enable_cache_file(crate::work_limits::temp_file_directory(settings), bytes);
    }
}

impl SharedState {
    /// Enables distributing the work of a query among the cluster's readers, by initializing
    /// [`SharedState::peer_connections`].
    pub fn enable_distributed_queries(
        &self,
        readers: Arc<dyn ReadReplicaDirectory>,
        version: &str,
        settings: &Settings,
    ) {
        let Some(columnar) = columnar_engine() else { return };
        let directory = crate::work_limits::temp_file_directory(settings);
        self.peer_connections.get_or_init(|| {
            columnar.connect_peers(
                readers,
                version,
                self.engine.clone(),
                column_cache_bytes(settings),
                directory,
            )
        });
    }
}

impl StatementScope<'_> {
    /// Returns the plan with the parts that DataFusion should run marked as offloaded. `run_planner` plans the same
    /// query with other settings.
    ///
    /// # Errors
    /// `0A000` if DataFusion must run the whole statement and cannot, or any error from planning.
    pub(crate) fn choose_executor(
        &self,
        columnar: &dyn ColumnarEngine,
        row_plan: Plan,
        run_planner: impl FnOnce(&PlannerSettings) -> PgResult<Plan>,
    ) -> PgResult<Plan> {
        let tx = self.tx;
        let hints = row_plan.settings.hints.clone();
        let asked = hints.as_ref().and_then(|hints| hints.parallelism(&row_plan));
        if asked.is_some_and(|asked| asked.workers == 0) {
            return Ok(row_plan);
        }
        if tx.requires_datafusion() || asked.is_some_and(|asked| asked.ignores_cost) {
            let has_hints = hints.is_some();
            let settings =
                PlannerSettings { inlines_shared_ctes: true, ..tx.columnar_planner_settings(hints) };
            let whole =
                run_planner(&settings).and_then(|plan| columnar.offload_whole_plan(plan, &self.env()));
            // A hint must never make a statement fail.
            return if has_hints { Ok(propagate_transient_error(whole)?.unwrap_or(row_plan)) } else { whole };
        }
        let min_cost = tx.settings.real(Parameter::RedoubtDatafusionAboveCost);
        // DataFusion only does sequential scans.
        let may_scan =
            row_plan.read_only && row_plan.has_nonempty_table && tx.settings.bool(Parameter::EnableSeqscan);
        if !may_scan || min_cost < 0.0 || !columnar.is_expensive(&row_plan, min_cost) {
            return Ok(row_plan);
        }
        let scan_plan = Box::new(|| run_planner(&tx.columnar_planner_settings(hints)));
        columnar.choose_plan(row_plan, scan_plan, min_cost, tx.columnar_options(), &self.env())
    }
}

impl Transaction<'_> {
    /// Returns the second executor if it might run a part of this query. Only then is the query kept for a second plan.
    pub(crate) fn columnar_candidate(
        self,
        query: &Query,
        has_hints: bool,
        options: &PlanOptions<'_>,
    ) -> Option<&'static dyn ColumnarEngine> {
        let is_candidate = options.origin == StatementOrigin::Client
            && match &*self.settings.text(Parameter::RedoubtExecutor) {
                "row" => false,
                // A hint must not take a cursor's scan away from WHERE CURRENT OF.
                "datafusion" => !(options.is_cursor && has_hints),
                // A cursor may never fetch the rest of its rows, but DataFusion computes whole batches.
                _ if options.is_cursor => false,
                _ => has_hints || query.command == CommandType::Select && query.row_marks.is_empty(),
            };
        columnar_engine().filter(|_| is_candidate)
    }

    /// Returns a DataFusion executor if parts of the plan are offloaded to DataFusion. Most plans have no such parts,
    /// and skip the setup.
    pub fn datafusion_for_plan(self, plan: &Plan) -> Option<Box<dyn Offload>> {
        plan.offloaded_subtrees().next()?;
        let mut options = self.columnar_options();
        if let Some(asked) = plan.settings.hints.as_ref().and_then(|hints| hints.parallelism(plan)) {
            options.max_readers = asked.workers;
        }
        Some(columnar_engine()?.executor(options))
    }

    fn columnar_options(self) -> ColumnarOptions {
        ColumnarOptions {
            memory_bytes: limited_memory_kib(&self.settings.borrow(), Parameter::RedoubtDatafusionMem)
                as usize
                * 1024,
            column_cache_limit_bytes: self.column_cache_bytes(),
            work_limits: self.work_limits(),
            forbids_row_executor_fallback: self.requires_datafusion(),
            peers: self.session_info.shared.peer_connections.get().cloned(),
            max_readers: self.settings.int(Parameter::MaxReadersPerQuery) as usize,
            min_split_table_blocks: self.settings.int(Parameter::MinParallelTableScanSize) as u32,
        }
    }

    /// Whether every client query must run in DataFusion.
    pub(crate) fn requires_datafusion(self) -> bool {
        &*self.settings.text(Parameter::RedoubtExecutor) == "datafusion"
    }

    /// Returns the size of the column cache, in bytes.
    pub fn column_cache_bytes(self) -> usize {
        column_cache_bytes(&self.settings.borrow())
    }

    /// Returns planner settings that produce plans DataFusion can run: sequential scans, hash joins and hash
    /// aggregation.
    fn columnar_planner_settings(self, hints: Option<Arc<Hints>>) -> PlannerSettings {
        let session = self.planner_settings();
        PlannerSettings {
            enable_indexscan: false,
            enable_indexonlyscan: false,
            enable_bitmapscan: false,
            enable_tidscan: false,
            enable_incremental_sort: false,
            enable_mergejoin: false,
            enable_nestloop: false,
            enable_seqscan: true,
            enable_hashjoin: true,
            enable_hashagg: true,
            enable_sort: true,
            decorrelates_aggregates: true,
            has_runtime_join_filters: true,
            semi_joins_hash_smaller_side: true,
            // A sort key that is folded to a constant loses its sort, which DataFusion's windows and limits need.
            rewrites: session.rewrites.without(Rewrite::RowListsToSubqueries).without(Rewrite::ValuesPullup),
            work_mem_kb: limited_memory_kib(&self.settings.borrow(), Parameter::RedoubtDatafusionMem) / 2,
            hints,
            ..session
        }
    }
}
