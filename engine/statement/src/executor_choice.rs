//! The choice between the row executor and DataFusion (`redoubt.executor`).

use crate::session_info::SharedState;
use crate::settings::{Parameter, Settings};
use crate::transaction::Transaction;
use redoubt_columnar::{
    DataFusionExecutor, DistributionOptions, INDEX_LOOKUP_COST_FACTOR, PeerConnections, RescanCosts,
    index_savings_if_cached, offload_subtrees, offload_whole_plan, runs_subqueries_once, total_cost,
    uses_indexes, with_base_types,
};
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::Env;
use redoubt_plan::hints::Hints;
use redoubt_plan::metadata::PlannerSettings;
use redoubt_plan::metadata::Rewrite;
use redoubt_plan::{DISABLE_COST, Plan};
use std::sync::Arc;

pub use redoubt_columnar::{
    ReadReplicaDirectory, cached_tables, prewarm, recently_scanned_tables, refresh_cached_columns,
};

/// The source of a statement that is being planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatementOrigin {
    /// The client sent the statement. `redoubt.executor` determines which executor runs it.
    Client,
    /// The server generated the statement. The row executor always runs it, and row security policies do not apply.
    ServerGenerated,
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
    redoubt_columnar::enable_cache_file(crate::work_limits::temp_file_directory(settings), bytes);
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
        let (cache_bytes, directory) =
            (column_cache_bytes(settings), crate::work_limits::temp_file_directory(settings));
        self.peer_connections.get_or_init(|| {
            PeerConnections::new(readers, version, self.engine.clone(), cache_bytes, directory)
        });
    }
}

impl Transaction<'_> {
    /// Returns a DataFusion executor if parts of the plan are offloaded to DataFusion. Most plans have no such parts,
    /// and skip the setup.
    pub fn datafusion_for_plan(self, plan: &Plan) -> Option<DataFusionExecutor> {
        plan.offloaded_subtrees().next()?;
        let mut executor = self.datafusion();
        let asked = plan.settings.hints.as_ref().and_then(|hints| hints.parallelism(plan));
        if let (Some(sharing), Some(asked)) = (&mut executor.distribution, asked) {
            sharing.max_readers = asked.workers;
        }
        Some(executor)
    }

    /// Returns a DataFusion executor configured from the session's settings.
    fn datafusion(self) -> DataFusionExecutor {
        let memory_kib = self.settings.int(Parameter::RedoubtDatafusionMem);
        DataFusionExecutor {
            memory_bytes: memory_kib as usize * 1024,
            column_cache_limit_bytes: self.column_cache_bytes(),
            work_limits: self.work_limits(),
            forbids_row_executor_fallback: self.requires_datafusion(),
            distribution: self.session_info.shared.peer_connections.get().map(|peers| DistributionOptions {
                peers: peers.clone(),
                max_readers: self.settings.int(Parameter::MaxReadersPerQuery) as usize,
                min_split_table_blocks: self.settings.int(Parameter::MinParallelTableScanSize) as u32,
            }),
        }
    }

    /// Whether every client query must run in DataFusion.
    pub(crate) fn requires_datafusion(self) -> bool {
        &*self.settings.text(Parameter::RedoubtExecutor) == "datafusion"
    }

    /// Returns the plan with the parts that DataFusion should run marked as offloaded. `fraction` is the expected
    /// fraction of rows to be fetched, or 0 for all. `replan` plans the same statement with other settings.
    ///
    /// # Errors
    /// `0A000` if DataFusion must run the whole statement and cannot, or any error from planning.
    pub(crate) fn choose_executor(
        self,
        plan: Plan,
        fraction: f64,
        env: &dyn Env,
        replan: impl FnOnce(&PlannerSettings) -> PgResult<Plan>,
    ) -> PgResult<Plan> {
        let replan = |settings: &PlannerSettings| with_base_types(replan(settings)?, env);
        let hints = plan.settings.hints.clone();
        let asked = hints.as_ref().and_then(|hints| hints.parallelism(&plan));
        // A hint must not take a cursor's scan away from WHERE CURRENT OF.
        let by_rows = &*self.settings.text(Parameter::RedoubtExecutor) == "row"
            || fraction > 0.0 && hints.is_some()
            || asked.is_some_and(|asked| asked.workers == 0);
        if !by_rows && (self.requires_datafusion() || asked.is_some_and(|asked| asked.ignores_cost)) {
            let has_hints = hints.is_some();
            let settings =
                PlannerSettings { inlines_shared_ctes: true, ..self.columnar_planner_settings(hints) };
            let whole = replan(&settings).and_then(offload_whole_plan);
            // A hint must never make a statement fail.
            return if has_hints { Ok(propagate_transient_error(whole)?.unwrap_or(plan)) } else { whole };
        }
        let min_cost = self.settings.real(Parameter::RedoubtDatafusionAboveCost);
        // A caller that fetches only some rows may never request the rest, but DataFusion computes whole batches.
        let in_part = fraction > 0.0;
        if by_rows || in_part || !plan.read_only || !plan.has_nonempty_table || min_cost < 0.0 {
            return Ok(plan);
        }
        let RescanCosts { seq_scan_cost, index_lookup_cost } = RescanCosts::for_plan(&plan);
        let rescans = seq_scan_cost + index_lookup_cost;
        // DataFusion only does sequential scans.
        if total_cost(&plan) + rescans < min_cost || !self.planner_settings().enable_seqscan {
            return Ok(plan);
        }
        // The penalty cost for a hint that cannot be followed does not represent real work.
        if hints.is_some() && total_cost(&plan) >= DISABLE_COST {
            return Ok(plan);
        }
        let (executor, has_indexes) = (self.datafusion(), uses_indexes(&plan));
        let (plan, saved) = offload_subtrees(with_base_types(plan, env)?, min_cost, &executor, false);
        if !runs_subqueries_once(&plan) && rescans == 0.0
            || hints.as_deref().is_some_and(Hints::has_affected_plan)
        {
            return Ok(plan);
        }
        // Only an expensive statement gets here and is planned a second time.
        let (other, other_saved) = offload_subtrees(
            replan(&self.columnar_planner_settings(hints))?,
            min_cost,
            &executor,
            has_indexes,
        );
        let is_another = if rescans > 0.0 { runs_subqueries_once(&other) } else { other_saved > 0.0 };
        // Abandon index lookups only if they would be slower even with all their pages in memory.
        let by_rows = match index_lookup_cost > seq_scan_cost && has_indexes {
            true => (total_cost(&plan) - saved) * INDEX_LOOKUP_COST_FACTOR,
            false => total_cost(&plan) - saved - index_savings_if_cached(&plan),
        };
        let is_cheaper = total_cost(&other) - other_saved < by_rows + rescans;
        Ok(if is_another && is_cheaper { other } else { plan })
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
            work_mem_kb: self.settings.int(Parameter::RedoubtDatafusionMem) / 2,
            hints,
            ..session
        }
    }
}
