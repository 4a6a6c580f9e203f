//! A fixture for the tests of rewrites. It analyzes a statement against the catalogs of a new database.

use super::level::JoinTree;
use super::prep::prepare::build_join_tree;
use crate::builder::Builder;
use crate::{CatalogReader, PlannerCache, PlannerContext, PlannerHost, PlannerSettings, SampledTable};
use redoubt_analyze::query::Query;
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement};
use redoubt_catalog::{Index, MemoryCatalog, Relation};
use redoubt_error::PgResult;
use redoubt_functions::{Oid, PlainEnv, ScalarFn, Settings};
use std::cell::{Ref, RefCell};
use std::sync::Arc;

/// Analyzes the statement, flattens its range tables, and calls `rewrite` with the result.
pub(super) fn with_analyzed_query<T>(
    sql: &str,
    rewrite: impl FnOnce(&mut Builder<'_>, Query) -> PgResult<T>,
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
        let catalog =
            &CatalogReader { view: catalog.view(), env, search_path, host: &StoragelessHost::default() };
        let context = PlannerContext {
            catalog,
            env,
            settings: &PlannerSettings::default(),
            params: None,
            tuple_fraction: 0.0,
        };
        let mut builder = Builder::new(&context);
        builder.flatten_statement(&mut query)?;
        rewrite(&mut builder, query)
    };
    CATALOG.with(run).expect(sql)
}

/// Applies `rewrite` to the join tree of each statement, and compares the result's shape with the expected one, such as
/// `(a Left b), c`. In a statement, `$a`, `$b` and `$c` stand for tables with the unique key `id` and the
/// columns `x` and `y`.
pub(super) fn check_join_trees(
    cases: &[(&str, &str)],
    rewrite: impl Fn(&mut Builder<'_>, &mut Query, JoinTree) -> PgResult<JoinTree>,
) {
    let shapes = cases.iter().map(|&(case, _)| {
        let sql = ["a", "b", "c"].iter().fold(case.to_owned(), |sql, name| {
            sql.replace(&format!("${name}"), &format!("pg_catalog.pg_cast {name}(id, x, y)"))
        });
        let shape = with_analyzed_query(&sql, |builder, mut query| {
            let tree = build_join_tree(std::mem::take(&mut query.jointree));
            let tree = rewrite(builder, &mut query, tree)?;
            Ok(tree_shape(builder, &tree))
        });
        (case, shape)
    });
    let wrong = Vec::from_iter(
        shapes
            .zip(cases)
            .filter(|((_, shape), (_, expected))| shape != expected)
            .map(|((case, shape), (_, expected))| format!("{case}: expected {expected}, found {shape}")),
    );
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Prints the joins of a tree without their conditions.
fn tree_shape(builder: &Builder<'_>, tree: &JoinTree) -> String {
    match tree {
        JoinTree::Rel(range) => builder.ranges[*range].alias.to_string(),
        JoinTree::From { items, .. } => {
            Vec::from_iter(items.iter().map(|item| tree_shape(builder, item))).join(", ")
        }
        JoinTree::Join { join, left, right, .. } => {
            format!("({} {join:?} {})", tree_shape(builder, left), tree_shape(builder, right))
        }
    }
}

#[derive(Default)]
struct StoragelessHost(RefCell<PlannerCache>);

impl PlannerHost for StoragelessHost {
    fn query_remote_value(
        &self,
        _: &crate::foreign::RemoteTable,
        _: Oid,
        _: crate::foreign::RemoteStatement<'_>,
    ) -> PgResult<String> {
        unreachable!("the fixture has no foreign table")
    }

    fn has_privileges(&self, _: &crate::node::RequiredPrivileges) -> PgResult<bool> {
        Ok(true)
    }

    fn calls_restricted_function(&self, _: &Query) -> PgResult<bool> {
        Ok(false)
    }

    fn sees_detaching_partition(&self, _: Oid) -> PgResult<bool> {
        Ok(true)
    }

    fn unmigrated_partition_hash(&self) -> Option<&'static str> {
        None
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
        redoubt_functions::find_builtin_by_prosrc(source)
    }
}
