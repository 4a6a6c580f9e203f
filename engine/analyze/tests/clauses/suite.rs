//! Runs whole SQL scripts statement by statement against a real PostgreSQL server. For every plannable statement, the
//! analyzer's columns, parameter types and errors are compared with the server's, using the server's catalogs at that
//! point.
//!
//! Runs only when `REDOUBT_REFERENCE` holds a server's address (`host:port`, user `postgres`, trusted) and
//! `REDOUBT_SUITE` a directory of scripts, such as PostgreSQL's regression suite. `REDOUBT_SUITE_ONLY` limits it to
//! some files (names without `.sql`, separated by commas), and `REDOUBT_SUITE_FIRST` names files that are run first
//! without comparison. Differences are printed. A statement that the analyzer rejects as unimplemented does not count
//! as a difference.

mod import;
mod script;

use crate::client::{Client, ServerError, StatementDescription};
use crate::env::CatalogEnv;
use redoubt_analyze::query::{CommandType, Query, TargetEntry};
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement};
use redoubt_catalog::MemoryCatalog;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, PlainEnv, Settings};
use redoubt_sql::tree::DmlStatement;
use std::collections::BTreeMap;
use std::path::Path;

const DATABASE: &str = "redoubt_suite";

#[derive(Default)]
struct ComparisonCounts {
    matching_count: usize,
    unimplemented: BTreeMap<String, usize>,
    different: usize,
}

#[test]
fn script_analysis_matches_postgresql() {
    let (Ok(address), Ok(suite)) = (std::env::var("REDOUBT_REFERENCE"), std::env::var("REDOUBT_SUITE"))
    else {
        println!("SKIPPED: REDOUBT_REFERENCE and REDOUBT_SUITE name no server and scripts");
        return;
    };
    let list = |name: &str| -> Vec<String> {
        let value = std::env::var(name).unwrap_or_default();
        value.split(',').filter(|file| !file.is_empty()).map(str::to_owned).collect()
    };
    let mut session = Session::new(&address);
    for file in list("REDOUBT_SUITE_FIRST") {
        session.run_script(Path::new(&suite), &file, false);
    }
    let mut files = list("REDOUBT_SUITE_ONLY");
    if files.is_empty() {
        let entries = std::fs::read_dir(&suite).unwrap().map(|entry| entry.unwrap().path());
        files = entries.filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned())).collect();
        files.sort();
    }
    for file in &files {
        session.run_script(Path::new(&suite), file, true);
    }
    let report = &session.comparison_counts;
    let not_built: usize = report.unimplemented.values().sum();
    println!("{} the same, {} different, {not_built} not built:", report.matching_count, report.different);
    let mut reasons: Vec<_> = report.unimplemented.iter().collect();
    reasons.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    for (reason, count) in reasons {
        println!("  {count} {reason}");
    }
    assert_eq!(report.different, 0);
}

/// The catalogs, search path and settings imported from the server for the analyzer.
struct ServerState {
    catalog: MemoryCatalog,
    search_path: Vec<Oid>,
    settings: Settings,
}

struct Session {
    client: Client,
    /// The cached server state, cleared whenever it may have changed.
    server_state: Option<ServerState>,
    comparison_counts: ComparisonCounts,
}

impl Session {
    fn new(address: &str) -> Session {
        let mut admin = Client::connect(address, "postgres");
        admin.query(&format!("drop database if exists {DATABASE} (force)")).unwrap();
        admin
            .query(&format!("create database {DATABASE} template template0 lc_collate 'C' lc_ctype 'C'"))
            .unwrap();
        let mut client = Client::connect(address, DATABASE);
        client.query("set statement_timeout = '5s'; set lock_timeout = '2s'").unwrap();
        Session { client, server_state: None, comparison_counts: ComparisonCounts::default() }
    }

    fn run_script(&mut self, suite: &Path, file: &str, compare: bool) {
        let text = std::fs::read(suite.join(file).with_extension("sql")).expect("the script exists");
        let text = String::from_utf8_lossy(&text).into_owned();
        let (same, different) = (self.comparison_counts.matching_count, self.comparison_counts.different);
        for statement in script::split_statements(&text) {
            self.run_statement(file, &statement, compare);
        }
        let report = &self.comparison_counts;
        println!(
            "{file}: {} the same, {} different",
            report.matching_count - same,
            report.different - different
        );
    }

    fn run_statement(&mut self, file: &str, sql: &str, compare: bool) {
        let parsed = redoubt_sql::parse(sql);
        let dml = parsed.as_ref().ok().and_then(|list| list.first()).and_then(|first| first.kind.as_dml());
        match dml {
            Some(dml) if compare => self.compare_statement(file, sql, &dml),
            Some(_) => {}
            None => self.server_state = None,
        }
        let _ = self.client.query(sql);
    }

    fn compare_statement(&mut self, file: &str, sql: &str, dml: &DmlStatement) {
        let theirs = match self.client.describe(sql) {
            Ok(shape) => Ok(shape),
            Err(error) if matches!(error.code.as_str(), "25P02" | "57014") => return,
            Err(error) => Err(error),
        };
        let mut answer = self.analyze_and_compare(sql, dml, &theirs);
        if matches!(&answer, Some(Comparison::Different(..))) {
            // A function may have created tables. Uncommitted changes are visible only within their own transaction.
            self.server_state = None;
            answer = self.analyze_and_compare(sql, dml, &theirs);
        }
        match answer {
            None => {}
            Some(Comparison::Same) => self.comparison_counts.matching_count += 1,
            Some(Comparison::Unimplemented(what)) => {
                *self.comparison_counts.unimplemented.entry(what).or_default() += 1
            }
            Some(Comparison::Different(theirs, ours)) => {
                self.comparison_counts.different += 1;
                println!("{file}: {sql}\n  PostgreSQL: {theirs}\n  ours:       {ours}");
            }
        }
    }

    fn analyze_and_compare(
        &mut self,
        sql: &str,
        dml: &DmlStatement,
        theirs: &Result<StatementDescription, ServerError>,
    ) -> Option<Comparison> {
        if self.server_state.is_none() {
            self.server_state = import::read_server_state(&mut self.client);
        }
        let known = self.server_state.as_ref()?;
        let ours = match known.analyze(dml) {
            Ok((query, params)) => known.describe_query(&query, &params),
            Err(error) if is_unimplemented(&error) => {
                return Some(Comparison::Unimplemented(error.message().to_owned()));
            }
            Err(error) => format_pg_error(sql, &error),
        };
        let theirs = match theirs {
            Ok(shape) => {
                let params: Vec<String> = shape.params.iter().map(|oid| known.type_name(*oid, -1)).collect();
                let column = |(name, oid, typmod): &(String, u32, i32)| {
                    format!("{name} {}", known.type_name(*oid, *typmod))
                };
                let columns: Vec<String> = shape.columns.iter().map(column).collect();
                format!("{params:?} ({})", columns.join(", "))
            }
            Err(error) => format_server_error(error),
        };
        Some(if ours == theirs { Comparison::Same } else { Comparison::Different(theirs, ours) })
    }
}

/// The result of comparing one statement.
enum Comparison {
    Same,
    Unimplemented(String),
    /// The results differ. Holds the server's result, then the analyzer's.
    Different(String, String),
}

fn is_unimplemented(error: &PgError) -> bool {
    error.code() == code::FEATURE_NOT_SUPPORTED && error.message().ends_with("not supported yet")
}

impl ServerState {
    fn analyze(&self, dml: &DmlStatement) -> PgResult<(Query, Params)> {
        let (catalog, search_path) = (&self.catalog, &self.search_path[..]);
        let env = CatalogEnv { catalog, search_path, base_env: PlainEnv::new(self.settings.clone(), 0) };
        let params = Params::with_inferred_types(Vec::new());
        analyze_statement(dml, AnalyzeContext { catalog: catalog.view(), env: &env, search_path, params })
    }

    fn type_name(&self, oid: Oid, typmod: i32) -> String {
        self.catalog.view().format_type(oid, Some(typmod), &self.search_path).unwrap()
    }

    fn describe_query(&self, query: &Query, params: &Params) -> String {
        let output = if query.command == CommandType::Select { &query.target_list } else { &query.returning };
        let column = |entry: &TargetEntry| {
            // The protocol reports a domain as its base type.
            let ty = entry.expr.ty();
            let (oid, typmod) = self.catalog.view().base_type(ty.type_oid, ty.typmod).unwrap();
            format!("{} {}", entry.name, self.type_name(oid, typmod))
        };
        let columns: Vec<String> = output.iter().filter(|entry| !entry.junk).map(column).collect();
        let params: Vec<String> = params.types().iter().map(|oid| self.type_name(*oid, -1)).collect();
        format!("{params:?} ({})", columns.join(", "))
    }
}

fn format_pg_error(sql: &str, error: &PgError) -> String {
    let fields = error.fields();
    let position = fields.position.map_or(0, |offset| sql[..offset.min(sql.len())].chars().count() + 1);
    format_server_error(&ServerError {
        code: fields.code.to_string(),
        message: fields.message.clone(),
        position,
        detail: fields.detail.clone(),
        hint: fields.hint.clone(),
    })
}

fn format_server_error(error: &ServerError) -> String {
    format!(
        "{} at {}: {} {} {}",
        error.code,
        error.position,
        error.message,
        error.detail.as_deref().unwrap_or_default(),
        error.hint.as_deref().unwrap_or_default()
    )
}
