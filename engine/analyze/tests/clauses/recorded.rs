//! Test cases with results recorded from PostgreSQL.

use crate::client::{Client, ServerError, StatementDescription};
use crate::{analyze, schema};
use redoubt_analyze::Params;
use redoubt_analyze::query::{CommandType, Query};
use redoubt_catalog::MemoryCatalog;
use redoubt_error::{PgError, code};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// Indentation of the result lines under each statement.
const INDENT: &str = "    ";

#[test]
fn analyzer_results_match_those_recorded_from_postgresql() {
    let directory = Path::new("tests/clauses/cases");
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let mut reference = std::env::var("REDOUBT_REFERENCE").ok().map(|address| ReferenceServer::new(&address));
    let catalog = schema::build_catalog();
    let (mut compared, mut not_built, mut differences) = (0, 0, String::new());
    for file in files {
        let mut text = std::fs::read_to_string(&file).unwrap();
        if let Some(reference) = &mut reference {
            text = reference.record_results(&text);
            std::fs::write(&file, &text).unwrap();
        }
        for (sql, expected) in parse_cases(&text) {
            compared += 1;
            match run_analyzer(&catalog, &sql) {
                AnalysisOutcome::Unimplemented(what) => {
                    not_built += 1;
                    println!("NOT BUILT: {what}: {sql}");
                }
                AnalysisOutcome::Analyzed(answer) if answer != expected => {
                    let name = file.file_name().unwrap().to_string_lossy().into_owned();
                    write!(differences, "{name}: {sql}\n  PostgreSQL:\n{expected}  ours:\n{answer}").unwrap();
                }
                AnalysisOutcome::Analyzed(_) => {}
            }
        }
    }
    println!("{compared} statements compared, {not_built} not built");
    assert!(differences.is_empty(), "{differences}");
}

/// Parses a case file into pairs of a one-line statement and the indented result lines that follow it.
fn parse_cases(text: &str) -> Vec<(String, String)> {
    let mut cases: Vec<(String, String)> = Vec::new();
    for line in text.lines() {
        if let Some(answer) = line.strip_prefix(INDENT) {
            let (_, expected) = cases.last_mut().expect("an answer follows its statement");
            writeln!(expected, "{INDENT}{answer}").unwrap();
        } else if !line.is_empty() && !line.starts_with('#') {
            cases.push((line.to_owned(), String::new()));
        }
    }
    cases
}

enum AnalysisOutcome {
    Analyzed(String),
    Unimplemented(String),
}

fn run_analyzer(catalog: &MemoryCatalog, sql: &str) -> AnalysisOutcome {
    AnalysisOutcome::Analyzed(match analyze(catalog, sql) {
        Ok((query, params)) => describe_query(catalog, &query, &params),
        Err(error)
            if error.code() == code::FEATURE_NOT_SUPPORTED
                && error.message().ends_with("not supported yet") =>
        {
            return AnalysisOutcome::Unimplemented(error.message().to_owned());
        }
        Err(error) => format_pg_error(sql, &error),
    })
}

fn describe_query(catalog: &MemoryCatalog, query: &Query, params: &Params) -> String {
    let name = |oid, typmod: i32| {
        let path = [schema::PG_CATALOG, schema::PUBLIC];
        catalog.view().format_type(oid, Some(typmod), &path).unwrap()
    };
    let output = if query.command == CommandType::Select { &query.target_list } else { &query.returning };
    let columns: Vec<(String, String)> = output
        .iter()
        .filter(|entry| !entry.junk)
        .map(|entry| (entry.name.to_string(), name(entry.expr.ty().type_oid, entry.expr.ty().typmod)))
        .collect();
    let params: Vec<String> = params.types().iter().map(|oid| name(*oid, -1)).collect();
    format_description(&params, &columns)
}

fn format_description(params: &[String], columns: &[(String, String)]) -> String {
    let mut out = String::new();
    if !params.is_empty() {
        writeln!(out, "{INDENT}parameters {}", params.join(", ")).unwrap();
    }
    let columns: Vec<String> = columns.iter().map(|(name, ty)| format!("{name} {ty}")).collect();
    writeln!(out, "{INDENT}({})", columns.join(", ")).unwrap();
    out
}

fn format_pg_error(sql: &str, error: &PgError) -> String {
    let fields = error.fields();
    // PostgreSQL counts characters from 1.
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
    let mut out = format!("{INDENT}{} at {}: {}\n", error.code, error.position, error.message);
    for (label, text) in [("DETAIL", &error.detail), ("HINT", &error.hint)] {
        if let Some(text) = text {
            writeln!(out, "{INDENT}{label}: {text}").unwrap();
        }
    }
    out
}

/// A reference server with the test schema in a dedicated database.
struct ReferenceServer {
    client: Client,
    type_names: BTreeMap<(u32, i32), String>,
}

impl ReferenceServer {
    fn new(address: &str) -> ReferenceServer {
        let mut admin = Client::connect(address, "postgres");
        admin.query("drop database if exists redoubt_analyze").unwrap();
        admin.query("create database redoubt_analyze").unwrap();
        let mut client = Client::connect(address, "redoubt_analyze");
        client.query(schema::SCHEMA_SQL).unwrap();
        ReferenceServer { client, type_names: BTreeMap::new() }
    }

    fn record_results(&mut self, text: &str) -> String {
        let mut out = String::new();
        for line in text.lines().filter(|line| !line.starts_with(INDENT)) {
            writeln!(out, "{line}").unwrap();
            if !line.is_empty() && !line.starts_with('#') {
                let answer = match self.client.describe(line) {
                    Ok(shape) => self.format_result(&shape),
                    Err(error) => format_server_error(&error),
                };
                out.push_str(&answer);
            }
        }
        out
    }

    fn format_result(&mut self, shape: &StatementDescription) -> String {
        let params: Vec<String> = shape.params.iter().map(|oid| self.type_name(*oid, -1)).collect();
        let mut columns = Vec::new();
        for (name, oid, typmod) in &shape.columns {
            columns.push((name.clone(), self.type_name(*oid, *typmod)));
        }
        format_description(&params, &columns)
    }

    fn type_name(&mut self, oid: u32, typmod: i32) -> String {
        if let Some(known) = self.type_names.get(&(oid, typmod)) {
            return known.clone();
        }
        let rows = self.client.query(&format!("select format_type({oid}, {typmod})")).unwrap();
        self.type_names.entry((oid, typmod)).or_insert_with(|| rows[0][0].clone()).clone()
    }
}
