//! A fixture for the tests of rewrites. It analyzes a statement against the catalogs of a new database.

use crate::builder::Builder;
use crate::{CatalogReader, PlannerCache, PlannerContext, PlannerHost, PlannerSettings, SampledTable};
use redoubt_analyze::query::Query;
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement};
use redoubt_catalog::{Index, MemoryCatalog, Relation};
use redoubt_error::PgResult;
use redoubt_functions::{Oid, PlainEnv, ScalarFn, Settings};
use std::cell::{Ref, RefCell};
use std::sync::Arc;

/// Analyzes and renumbers the statement, and calls `rewrite` with the result.
pub(super) fn with_analyzed_query<T>(
    sql: &str,
    rewrite: impl FnOnce(&Builder<'_>, Query) -> PgResult<T>,
) -> T {
    thread_local! {
        static CATALOG: MemoryCatalog = MemoryCatalog::new();
    }
    let run = |catalog: &MemoryCatalog| {
        let (env, search_path) =
            (&PlainEnv::new(Settings::default(), 0), &[redoubt_catalog::ddl::PG_CATALOG]);
        let statements = redoubt_sql::parse(sql)?;
        let statement = statements[0].kind.as_dml().expect("a statement that is planned");
        let context = AnalyzeContext { catalog: catalog.view(), env, search_path, params: Params::default() };
        let (mut query, _) = analyze_statement(&statement, context)?;
        let catalog = &CatalogReader { view: catalog.view(), env, search_path, host: &NoStorage::default() };
        let context = PlannerContext {
            catalog,
            env,
            settings: &PlannerSettings::default(),
            params: None,
            tuple_fraction: 0.0,
        };
        let mut builder = Builder::new(&context);
        builder.flatten_statement(&mut query)?;
        rewrite(&builder, query)
    };
    CATALOG.with(run).expect(sql)
}

#[derive(Default)]
struct NoStorage(RefCell<PlannerCache>);

impl PlannerHost for NoStorage {
    fn query_remote_value(&self, _: Oid, _: Oid, _: crate::foreign::RemoteStatement<'_>) -> PgResult<String> {
        unreachable!("the fixture has no foreign table")
    }

    fn sees_detaching_partition(&self, _: Oid) -> PgResult<bool> {
        Ok(true)
    }

    fn uses_format_4_partition_hash(&self) -> bool {
        false
    }

    fn cache(&self) -> Ref<'_, PlannerCache> {
        self.0.borrow()
    }

    fn sampled_stats(&self, _: &Relation) -> PgResult<Option<Arc<SampledTable>>> {
        Ok(None)
    }

    fn prefetch_relations(&self, _: &[Oid]) -> PgResult<()> {
        Ok(())
    }

    fn relation_pages(&self, _: &Relation) -> PgResult<u32> {
        Ok(0)
    }

    fn index_size(&self, _: &Index) -> PgResult<(u32, u32)> {
        Ok((0, 0))
    }

    fn are_constraints_valid_for_snapshot(&self, _: &Relation) -> PgResult<bool> {
        Ok(true)
    }

    fn is_index_valid_for_snapshot(&self, _: &Index) -> PgResult<bool> {
        Ok(true)
    }

    fn internal_function(&self, source: &str) -> Option<ScalarFn> {
        redoubt_functions::builtin(source)
    }
}
