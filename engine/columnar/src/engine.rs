//! What the binary passes to the layers that plan and run statements.

use crate::choose::{
    INDEX_LOOKUP_COST_FACTOR, RescanCosts, index_savings_if_cached, offload_subtrees, offload_whole_plan,
    runs_subqueries_once, total_cost, uses_indexes,
};
use crate::distributed::{DistributionOptions, PeerConnections};
use crate::run::DataFusionExecutor;
use crate::user_types::with_base_types;
use crate::{cache, cache_file, row_group_reader};
use redoubt_access::{Engine, TableId};
use redoubt_error::PgResult;
use redoubt_exec::Offload;
use redoubt_exec::columnar::{
    CachedTable, ColumnarEngine, ColumnarOptions, ColumnarPeers, ReadReplicaDirectory, TableToCache,
};
use redoubt_functions::Env;
use redoubt_plan::hints::Hints;
use redoubt_plan::{DISABLE_COST, Plan};
use std::any::Any;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;

/// DataFusion as the second executor.
pub struct DataFusion;

impl ColumnarEngine for DataFusion {
    fn is_expensive(&self, row_plan: &Plan, min_cost: f64) -> bool {
        let RescanCosts { seq_scan_cost, index_lookup_cost } = RescanCosts::for_plan(row_plan);
        let cost = total_cost(row_plan);
        // The penalty cost for a hint that cannot be followed does not represent real work.
        let is_penalty = row_plan.settings.hints.is_some() && cost >= DISABLE_COST;
        cost + seq_scan_cost + index_lookup_cost >= min_cost && !is_penalty
    }

    fn choose_plan(
        &self,
        row_plan: Plan,
        scan_plan: Box<dyn FnOnce() -> PgResult<Plan> + '_>,
        min_cost: f64,
        options: ColumnarOptions,
        env: &dyn Env,
    ) -> PgResult<Plan> {
        let RescanCosts { seq_scan_cost, index_lookup_cost } = RescanCosts::for_plan(&row_plan);
        let rescans = seq_scan_cost + index_lookup_cost;
        let executor = new_executor(options);
        let has_indexes = uses_indexes(&row_plan);
        let (plan, saved) = offload_subtrees(with_base_types(row_plan, env)?, min_cost, &executor, false);
        if !runs_subqueries_once(&plan) && rescans == 0.0
            || plan.settings.hints.as_deref().is_some_and(Hints::has_affected_plan)
        {
            return Ok(plan);
        }
        let (other, other_saved) =
            offload_subtrees(with_base_types(scan_plan()?, env)?, min_cost, &executor, has_indexes);
        let is_another = if rescans > 0.0 { runs_subqueries_once(&other) } else { other_saved > 0.0 };
        // Abandon index lookups only if they would be slower even with all their pages in memory.
        let by_rows = match index_lookup_cost > seq_scan_cost && has_indexes {
            true => (total_cost(&plan) - saved) * INDEX_LOOKUP_COST_FACTOR,
            false => total_cost(&plan) - saved - index_savings_if_cached(&plan),
        };
        let is_cheaper = total_cost(&other) - other_saved < by_rows + rescans;
        Ok(if is_another && is_cheaper { other } else { plan })
    }

    fn offload_whole_plan(&self, plan: Plan, env: &dyn Env) -> PgResult<Plan> {
        offload_whole_plan(with_base_types(plan, env)?)
    }

    fn executor(&self, options: ColumnarOptions) -> Box<dyn Offload> {
        Box::new(new_executor(options))
    }

    fn connect_peers(
        &self,
        readers: Arc<dyn ReadReplicaDirectory>,
        version: &str,
        engine: Arc<Engine>,
        cache_bytes: usize,
        temporary_directory: PathBuf,
    ) -> Arc<dyn ColumnarPeers> {
        PeerConnections::new(readers, version, engine, cache_bytes, temporary_directory)
    }

    fn enable_cache_file(&self, directory: PathBuf, limit_bytes: u64) {
        cache_file::enable_cache_file(directory, limit_bytes);
    }

    fn cached_tables(&self) -> Vec<CachedTable> {
        cache::cached_tables()
    }

    fn recently_scanned_tables(&self) -> Vec<TableId> {
        cache::recently_scanned_tables()
    }

    fn prewarm(&self, table: TableToCache<'_>) -> PgResult<u32> {
        row_group_reader::prewarm(table.heap, (table.desc, table.env), table.snapshot, table.cache_bytes)
    }

    fn refresh_cached_columns(&self, table: TableToCache<'_>, is_idle: &dyn Fn() -> bool) -> PgResult<()> {
        let TableToCache { heap, desc, env, snapshot, cache_bytes } = table;
        row_group_reader::refresh_cached_columns(&heap, (desc, env), snapshot, cache_bytes, is_idle)
    }
}

impl ColumnarPeers for PeerConnections {
    fn run_fragments(self: Arc<Self>, socket: UnixStream) {
        self.serve(socket);
    }
}

fn new_executor(options: ColumnarOptions) -> DataFusionExecutor {
    let distribution = options.peers.map(|peers| {
        let peers: Arc<dyn Any + Send + Sync> = peers;
        DistributionOptions {
            peers: peers.downcast().expect("the peers come from `connect_peers`"),
            max_readers: options.max_readers,
            min_split_table_blocks: options.min_split_table_blocks,
        }
    });
    DataFusionExecutor {
        memory_bytes: options.memory_bytes,
        column_cache_limit_bytes: options.column_cache_limit_bytes,
        work_limits: options.work_limits,
        forbids_row_executor_fallback: options.forbids_row_executor_fallback,
        distribution,
    }
}
