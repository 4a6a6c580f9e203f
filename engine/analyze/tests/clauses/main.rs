//! Analyzes statements against a small schema, and checks that their columns, parameters and errors match PostgreSQL's
//! and that their trees are as expected.
//!
//! `cases/*.txt` holds statements with PostgreSQL's results. If `REDOUBT_REFERENCE` is set to a server's address
//! (`host:port`, user `postgres`, trusted), the results are recorded again and the files rewritten before the
//! comparison.

mod client;
mod definitions;
mod dml_trees;
mod env;
mod print;
mod printed;
mod recorded;
mod schema;
mod suite;
mod system_views;
mod trees;

use env::CatalogEnv;
use redoubt_analyze::query::Query;
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement};
use redoubt_catalog::MemoryCatalog;
use redoubt_error::PgResult;
use redoubt_functions::{Oid, PlainEnv, Settings};

/// Parses and analyzes one statement.
pub fn analyze(catalog: &MemoryCatalog, sql: &str) -> PgResult<(Query, Params)> {
    analyze_with_search_path(catalog, sql, &[schema::PG_CATALOG, schema::PUBLIC])
}

/// Parses and analyzes one statement with the given search path.
pub fn analyze_with_search_path(
    catalog: &MemoryCatalog,
    sql: &str,
    search_path: &[Oid],
) -> PgResult<(Query, Params)> {
    let env = CatalogEnv { catalog, search_path, base_env: PlainEnv::new(Settings::default(), 0) };
    let statements = redoubt_sql::parse(sql)?;
    let statement = statements[0].kind.as_dml().expect("a statement that is planned");
    let params = Params::with_inferred_types(Vec::new());
    analyze_statement(&statement, AnalyzeContext { catalog: catalog.view(), env: &env, search_path, params })
}
