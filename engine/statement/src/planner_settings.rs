//! Collects the settings that control the planner, and lists those that differ from their defaults.

use crate::scope::StatementScope;
use crate::settings::{Flag, Parameter, SettingSource, value};
use crate::transaction::Transaction;
use redoubt_error::PgResult;
use redoubt_plan::CatalogReader;
use redoubt_plan::metadata::{ConstraintExclusion, PlannerContext, PlannerSettings, Rewrite, RewriteSet};

/// Each planner rewrite, with the parameter that enables it.
const REWRITE_PARAMETERS: &[(Rewrite, Parameter)] = &[
    (Rewrite::AntiJoins, Parameter::EnableAntiJoins),
    (Rewrite::BooleanFolding, Parameter::EnableBooleanFolding),
    (Rewrite::CrossTypeIndex, Parameter::EnableCrossTypeIndex),
    (Rewrite::DistinctLimit, Parameter::EnableDistinctLimit),
    (Rewrite::EmptyRelations, Parameter::EnableEmptyRelations),
    (Rewrite::FunctionInlining, Parameter::EnableFunctionInlining),
    (Rewrite::HashedExists, Parameter::EnableHashedExists),
    (Rewrite::JoinRemoval, Parameter::EnableJoinRemoval),
    (Rewrite::DeferredDetoast, Parameter::EnableLateValues),
    (Rewrite::LateralPullup, Parameter::EnableLateralPullup),
    (Rewrite::MinMax, Parameter::EnableMinMax),
    (Rewrite::OrRestrictions, Parameter::EnableOrRestrictions),
    (Rewrite::OrderedAppend, Parameter::EnableOrderedAppend),
    (Rewrite::ParameterizedSubqueries, Parameter::EnableParameterizedSubqueries),
    (Rewrite::PlaceholderVars, Parameter::EnablePlaceholders),
    (Rewrite::RangeBounds, Parameter::EnableRangeBounds),
    (Rewrite::RowFolding, Parameter::EnableRowFolding),
    (Rewrite::RowListsToSubqueries, Parameter::EnableRowListJoins),
    (Rewrite::SublinkJoins, Parameter::EnableSublinkJoins),
    (Rewrite::SubqueryPushdown, Parameter::EnableSubqueryPushdown),
    (Rewrite::ValuesPullup, Parameter::EnableValuesPullup),
];

impl<'s> Transaction<'s> {
    /// Returns the session's current planner settings.
    pub fn planner_settings(self) -> PlannerSettings {
        use Parameter as P;
        let settings = self.settings.borrow();
        let switched_off = REWRITE_PARAMETERS.iter().filter(|(_, switch)| !settings.bool(*switch));
        PlannerSettings {
            seq_page_cost: settings.real(P::SeqPageCost),
            random_page_cost: settings.real(P::RandomPageCost),
            cpu_tuple_cost: settings.real(P::CpuTupleCost),
            cpu_index_tuple_cost: settings.real(P::CpuIndexTupleCost),
            cpu_operator_cost: settings.real(P::CpuOperatorCost),
            effective_cache_size_pages: settings.int(P::EffectiveCacheSize) as f64,
            work_mem_kb: settings.int(P::WorkMem),
            hash_mem_multiplier: settings.real(P::HashMemMultiplier),
            cursor_tuple_fraction: settings.real(P::CursorTupleFraction),
            from_collapse_limit: settings.int(P::FromCollapseLimit) as usize,
            join_collapse_limit: settings.int(P::JoinCollapseLimit) as usize,
            max_prunable_partitions: usize::MAX,
            enable_seqscan: settings.bool(P::EnableSeqscan),
            enable_indexscan: settings.bool(P::EnableIndexscan),
            enable_indexonlyscan: settings.bool(P::EnableIndexonlyscan),
            enable_bitmapscan: settings.bool(P::EnableBitmapscan),
            enable_tidscan: settings.bool(P::EnableTidscan),
            enable_sort: settings.bool(P::EnableSort),
            enable_hashagg: settings.bool(P::EnableHashagg),
            enable_nestloop: settings.bool(P::EnableNestloop),
            enable_material: settings.bool(P::EnableMaterial),
            enable_memoize: settings.bool(P::EnableMemoize),
            enable_incremental_sort: settings.bool(P::EnableIncrementalSort),
            enable_mergejoin: settings.bool(P::EnableMergejoin),
            enable_hashjoin: settings.bool(P::EnableHashjoin),
            enable_partitionwise_join: settings.bool(P::EnablePartitionwiseJoin),
            enable_partitionwise_aggregate: settings.bool(P::EnablePartitionwiseAggregate),
            enable_partition_pruning: settings.bool(P::EnablePartitionPruning),
            constraint_exclusion: match settings.text(P::ConstraintExclusion) {
                "on" => ConstraintExclusion::On,
                "off" => ConstraintExclusion::Off,
                _ => ConstraintExclusion::Partition,
            },
            decorrelates_aggregates: false,
            has_runtime_join_filters: false,
            semi_joins_hash_smaller_side: false,
            rewrites: switched_off.fold(RewriteSet::ALL, |on, (rewrite, _)| on.without(*rewrite)),
            inlines_shared_ctes: false,
            verifies_plans: settings.bool(P::VerifyPlans),
            index_scan_batch_rows: settings.int(P::BatchRows) as usize,
            always_computes_rows_ahead: settings.bool(P::AlwaysLookAhead),
            hints: None,
            hypothetical_indexes: None,
            rechecks_all_rows: settings.bool(P::RecheckAllRows),
        }
    }

    /// Calls `plan` with a planner context for this scope and these settings.
    pub fn with_planner<R>(
        self,
        scope: &StatementScope<'_>,
        settings: &PlannerSettings,
        plan: impl FnOnce(&PlannerContext<'_>) -> PgResult<R>,
    ) -> PgResult<R> {
        let env = scope.env();
        let facts =
            CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: scope };
        plan(&PlannerContext { catalog: &facts, env: &env, settings, params: None, tuple_fraction: 0.0 })
    }

    /// Returns the planner settings that differ from their built-in defaults, with their values as SHOW prints them.
    pub fn changed_planner_settings(self) -> Vec<(&'static str, String)> {
        let changed = |parameter: &&Parameter| {
            let (value, _, source) = self.settings.borrow().pg_settings_values(**parameter);
            source != SettingSource::Default && value != default_value_text(**parameter)
        };
        let listed = self.settings.borrow().listed_parameters();
        listed
            .iter()
            .filter(|parameter| parameter.has_flag(Flag::Explain))
            .filter(changed)
            .map(|parameter| (parameter.definition().name, self.settings.borrow().show_parameter(*parameter)))
            .collect()
    }
}

/// A parameter's built-in value, as `pg_settings` shows values.
fn default_value_text(parameter: Parameter) -> String {
    let definition = parameter.definition();
    value::show_without_unit(&value::parse(definition, definition.default).expect("defaults are valid"))
}
