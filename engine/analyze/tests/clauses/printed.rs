//! Deparser tests. `printed/*.txt` holds the output of PostgreSQL's `pg_get_viewdef` and `pg_get_expr`. Lines that
//! start with `|` are the plain form, and lines with `~` are the pretty form where it differs.

use crate::client::Client;
use crate::env::CatalogEnv;
use crate::schema;
use redoubt_analyze::query::{Expr, Query};
use redoubt_analyze::{
    AnalyzeContext, DeparseContext, ExpressionTableInfo, Params, ParseExprKind, analyze_expression,
    analyze_statement, deparse_expr, deparse_query,
};
use redoubt_catalog::MemoryCatalog;
use redoubt_functions::{Oid, PlainEnv, Settings};
use std::path::PathBuf;
use std::sync::Arc;

const USER_SEARCH_PATH: [Oid; 2] = [schema::PG_CATALOG, schema::PUBLIC];
const SYSTEM_SEARCH_PATH: [Oid; 1] = [schema::PG_CATALOG];

/// Checks the test cases in a file. If a reference PostgreSQL server is configured, the expected results are first
/// recorded from it again.
fn check_recorded_cases(
    file: &str,
    query_reference: impl Fn(&mut Client, &str) -> [String; 2],
    ours: impl Fn(&str) -> [String; 2],
) {
    let path = PathBuf::from("tests/clauses/printed").join(file);
    let mut text = std::fs::read_to_string(&path).unwrap();
    if let Ok(address) = std::env::var("REDOUBT_REFERENCE") {
        let mut client = connect_reference(&address, file.trim_end_matches(".txt"));
        let statements = text.lines().filter(|line| !line.starts_with(['|', '~']));
        text = statements.map(|line| format_case(line, |sql| query_reference(&mut client, sql))).collect();
        std::fs::write(&path, &text).unwrap();
    }
    let statements = text.lines().filter(|line| !line.starts_with(['|', '~']));
    let printed: String = statements.map(|line| format_case(line, &ours)).collect();
    let wrong: Vec<(&str, &str)> =
        text.lines().zip(printed.lines()).filter(|(want, got)| want != got).collect();
    assert!(wrong.is_empty() && text == printed, "first difference: {:?}\n{printed}", wrong.first());
}

/// Formats a case as it appears in the file.
fn format_case(line: &str, deparse: impl FnOnce(&str) -> [String; 2]) -> String {
    let mut out = format!("{line}\n");
    if line.is_empty() || line.starts_with('#') {
        return out;
    }
    let [plain, pretty] = deparse(line);
    let mut add = |mark: char, text: &str| text.lines().for_each(|line| out += &format!("{mark}{line}\n"));
    add('|', &plain);
    if pretty != plain {
        add('~', &pretty);
    }
    out
}

fn connect_reference(address: &str, name: &str) -> Client {
    let database = format!("redoubt_printed_{name}");
    let mut admin = Client::connect(address, "postgres");
    admin.query(&format!("drop database if exists {database}")).unwrap();
    admin.query(&format!("create database {database}")).unwrap();
    let mut client = Client::connect(address, &database);
    client.query(schema::SCHEMA_SQL).unwrap();
    client
}

fn make_env<'a>(catalog: &'a MemoryCatalog, search_path: &'a [Oid]) -> CatalogEnv<'a> {
    CatalogEnv { catalog, search_path, base_env: PlainEnv::new(Settings::default(), 0) }
}

fn analyze(catalog: &MemoryCatalog, sql: &str, search_path: &[Oid]) -> Query {
    let statements = redoubt_sql::parse(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
    let statement = statements[0].kind.as_dml().expect("a query");
    let (env, params) = (make_env(catalog, search_path), Params::with_inferred_types(Vec::new()));
    let context = AnalyzeContext { catalog: catalog.view(), env: &env, search_path, params };
    analyze_statement(&statement, context).unwrap_or_else(|error| panic!("{sql}: {error}")).0
}

fn deparse_view(catalog: &MemoryCatalog, query: &Query, search_path: &[Oid], pretty: bool) -> String {
    let env = make_env(catalog, search_path);
    let names: Vec<Arc<str>> =
        query.target_list.iter().filter(|target| !target.junk).map(|target| target.name.clone()).collect();
    let context = DeparseContext { catalog: catalog.view(), env: &env, search_path, pretty };
    deparse_query(query, Some(&names), context).unwrap() + ";"
}

#[test]
fn views_are_printed_as_postgresql_prints_them() {
    let catalog = schema::build_catalog();
    let ask = |client: &mut Client, sql: &str| {
        client.query(&format!("create view _v as {sql}")).unwrap_or_else(|error| panic!("{sql}: {error:?}"));
        let rows = client.query("select pg_get_viewdef('_v'), pg_get_viewdef('_v', true)").unwrap();
        client.query("drop view _v").unwrap();
        [rows[0][0].clone(), rows[0][1].clone()]
    };
    check_recorded_cases("views.txt", ask, |sql| {
        let query = analyze(&catalog, sql, &USER_SEARCH_PATH);
        [false, true].map(|pretty| deparse_view(&catalog, &query, &USER_SEARCH_PATH, pretty))
    });
}

/// A view's deparsed text must mean the same when parsed with only `pg_catalog` in the search path.
#[test]
fn deparsed_views_round_trip() {
    let catalog = schema::build_catalog();
    let path = PathBuf::from("tests/clauses/printed/views.txt");
    let text = std::fs::read_to_string(path).unwrap();
    for sql in text.lines().filter(|line| !line.is_empty() && !line.starts_with(['|', '~', '#'])) {
        let query = analyze(&catalog, sql, &USER_SEARCH_PATH);
        for pretty in [false, true] {
            let kept = deparse_view(&catalog, &query, &SYSTEM_SEARCH_PATH, pretty);
            let again = analyze(&catalog, &kept, &SYSTEM_SEARCH_PATH);
            assert_eq!(deparse_view(&catalog, &again, &SYSTEM_SEARCH_PATH, pretty), kept, "{sql}");
        }
    }
}

fn lookup_table_shape(catalog: &MemoryCatalog, name: &str) -> ExpressionTableInfo {
    let relation = catalog.view().relation_by_name(schema::PUBLIC, name).unwrap().expect("a table");
    ExpressionTableInfo {
        name: relation.name.clone(),
        relid: relation.oid,
        desc: relation.desc.clone(),
        row_type: relation.class.reltype,
    }
}

fn analyze_in_table(
    catalog: &MemoryCatalog,
    sql: &str,
    shape: &ExpressionTableInfo,
    search_path: &[Oid],
) -> Expr {
    let raw = redoubt_sql::parse_expression(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
    let (env, params) = (make_env(catalog, search_path), Params::with_fixed_types(Vec::new()));
    let context = AnalyzeContext { catalog: catalog.view(), env: &env, search_path, params };
    analyze_expression(&raw, ParseExprKind::Other, Some(shape), context)
        .unwrap_or_else(|error| panic!("{sql}: {error}"))
}

/// Checks that expressions are deparsed as PostgreSQL prints them, with unqualified columns. Each input line is `table:
/// expression`.
#[test]
fn expressions_are_printed_as_postgresql_prints_them() {
    let catalog = schema::build_catalog();
    let ask = |client: &mut Client, line: &str| {
        let (table, expr) = line.split_once(": ").expect("table: expression");
        // The COALESCE test turns any value into a boolean condition.
        let add =
            format!("alter table {table} add constraint _c check (coalesce({expr}, null) is null) not valid");
        client.query(&add).unwrap_or_else(|error| panic!("{line}: {error:?}"));
        let rows = client
            .query("select pg_get_expr(conbin, conrelid), pg_get_expr(conbin, conrelid, true) from pg_constraint where conname = '_c'")
            .unwrap();
        client.query(&format!("alter table {table} drop constraint _c")).unwrap();
        [rows[0][0].clone(), rows[0][1].clone()]
    };
    check_recorded_cases("expressions.txt", ask, |line| {
        let (name, expr) = line.split_once(": ").expect("table: expression");
        let shape = lookup_table_shape(&catalog, name);
        let condition = format!("coalesce({expr}, null) is null");
        let tree = analyze_in_table(&catalog, &condition, &shape, &USER_SEARCH_PATH);
        let print = |search_path: &[Oid], pretty, tree: &Expr| {
            let env = make_env(&catalog, search_path);
            let context = DeparseContext { catalog: catalog.view(), env: &env, search_path, pretty };
            deparse_expr(tree, Some(&shape), context).unwrap()
        };
        for pretty in [false, true] {
            let kept = print(&SYSTEM_SEARCH_PATH, pretty, &tree);
            let again = analyze_in_table(&catalog, &kept, &shape, &SYSTEM_SEARCH_PATH);
            assert_eq!(print(&SYSTEM_SEARCH_PATH, pretty, &again), kept, "{line}");
        }
        [print(&USER_SEARCH_PATH, false, &tree), print(&USER_SEARCH_PATH, true, &tree)]
    });
}
