//! Runs every kind of plan node endlessly under every kind of statement that consumes rows, and checks that a timeout,
//! a cancel and a terminate request each stop it. Also covers statements that never finish analysis, planning or
//! EXPLAIN.
//!
//! The cases are in `conformance/cancel`. `CANCEL_ONLY` selects the runs whose names contain its value.

mod cases;
mod test_server;

use cases::{Case, CaseSql};
use redoubt_conformance::project_path;
use std::time::Duration;
use test_server::{CancelServer, StopMethod};

/// The CPU time within which a statement should stop after a stop request. The test lists the runs that take longer.
const TARGET_STOP_TIME: Duration = Duration::from_millis(100);

/// A statement that consumes the rows of a query.
struct RowConsumer {
    name: &'static str,
    /// A setup statement that runs first and is not interrupted.
    setup: &'static str,
    statement: &'static str,
}

const fn row_consumer(name: &'static str, statement: &'static str) -> RowConsumer {
    RowConsumer { name, setup: "", statement }
}

const DECLARE_CURSOR_TEMPLATE: &str = "DECLARE c NO SCROLL CURSOR FOR {query}";

const CONSUMERS: [RowConsumer; 10] = [
    row_consumer("client", "{with} {query}"),
    row_consumer("aggregate", "{with} SELECT count(a) FROM ({query} OFFSET 0) counted"),
    row_consumer("INSERT", "{with} INSERT INTO sink {query}"),
    row_consumer("CREATE TABLE AS", "CREATE TABLE copied AS {with} {query}"),
    row_consumer("COPY", "COPY ({with} {query}) TO STDOUT"),
    RowConsumer { name: "FETCH", setup: DECLARE_CURSOR_TEMPLATE, statement: "FETCH ALL FROM c" },
    RowConsumer { name: "MOVE", setup: DECLARE_CURSOR_TEMPLATE, statement: "MOVE ALL IN c" },
    row_consumer("loop", "DO $$ DECLARE r record; BEGIN FOR r IN {with} {query} LOOP END LOOP; END $$"),
    row_consumer("RETURN QUERY", "SELECT count(*) FROM rows_of($$ {with} {query} $$)"),
    row_consumer("EXPLAIN ANALYZE", "EXPLAIN (ANALYZE, TIMING OFF) {with} {query}"),
];

#[test]
fn every_plan_node_can_be_interrupted_in_every_kind_of_statement() {
    run_cancel_cases(Duration::from_millis(150), |_, _| true);
}

/// Runs each case once. Successive cases rotate through the kinds of statement that consume a query's rows, and through
/// the ways of stopping a statement.
#[test]
fn every_case_can_be_stopped_using_rotating_statement_kinds() {
    run_cancel_cases(Duration::from_millis(30), |case, (run, runs)| run == case % runs);
}

#[test]
fn every_plan_node_kind_has_a_cancellation_test() {
    let source =
        std::fs::read_to_string(project_path("engine/plan/src/node.rs")).expect("the source is there");
    let (_, rest) = source.split_once("pub enum NodeKind {").expect("the file defines NodeKind");
    let variants = rest.lines().take_while(|line| *line != "}").filter_map(|line| {
        let name = line.strip_prefix("    ")?.split(|c: char| !c.is_alphanumeric()).next()?;
        name.starts_with(char::is_uppercase).then_some(name)
    });
    let (variants, cases) = (Vec::from_iter(variants), cases::read_cases("endless.txt"));
    assert!(variants.contains(&"SeqScan"), "the variants were not found: {variants:?}");
    let has_case = |kind: &&str| cases.iter().any(|case| case.plan_node_kind.as_deref() == Some(kind));
    let missing = Vec::from_iter(variants.into_iter().filter(|kind| !has_case(kind)));
    assert!(missing.is_empty(), "conformance/cancel/endless.txt needs a case for {missing:?}");
}

/// Checks that long chains of subqueries can be planned. Planning would never finish if a rewrite doubled an expression
/// at every level of these chains.
#[test]
fn planning_finishes_for_long_chains_of_subqueries() {
    let (mut subject, mut faults) = (CancelServer::start("chains"), Vec::new());
    for case in cases::read_cases("chains.txt") {
        let CaseSql::GeneratedBy(maker) = &case.sql else { panic!("{} needs `made by`", case.name) };
        let statement = subject.query_column(maker);
        match subject.run_to_completion(&case.settings, &statement) {
            Ok(answer) if case.expected_result.as_ref().is_none_or(|expected| *expected == answer) => {}
            outcome => faults.push(format!("{}: {outcome:?}", case.name)),
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// Runs the cases, stopping each statement after `delay`. `is_chosen` selects runs by the case's index, the run's index
/// and the case's number of runs.
fn run_cancel_cases(delay: Duration, is_chosen: fn(usize, (usize, usize)) -> bool) {
    let only = std::env::var("CANCEL_ONLY").unwrap_or_default();
    let mut subject = CancelServer::start(&format!("cancel-{}", delay.as_millis()));
    let (mut faults, mut times) = (Vec::new(), Vec::new());
    for (number, case) in cases::read_cases("endless.txt").iter().enumerate() {
        faults.extend(check_plan(&subject, case).err());
        let statements = statements_for_case(&subject, case);
        let runs = statements.len() * StopMethod::ALL.len();
        let pairs = StopMethod::ALL
            .iter()
            .flat_map(|stop| statements.iter().map(move |statement| (*stop, statement)));
        for (run, (stop, (consumer, before, statement))) in pairs.enumerate() {
            let name = format!("{}, {consumer}, {stop:?}", case.name);
            if !is_chosen(number, (run, runs)) || !name.contains(&only) {
                continue;
            }
            match subject.run_and_stop(&format!("{}; {before}", case.settings), statement, stop, delay) {
                Ok(time) => times.push((time, name)),
                Err(fault) => {
                    println!("{name}: {fault}");
                    faults.push(format!("{name}: {fault}"));
                }
            }
        }
    }
    times.sort();
    for (time, name) in times.iter().filter(|(time, _)| *time > TARGET_STOP_TIME) {
        println!("{name}: stops after {time:?}");
    }
    if let Some((longest, name)) = times.last() {
        let median = times[times.len() / 2].0;
        println!(
            "{} runs stop after {median:?} in the median, and {longest:?} at most ({name})",
            times.len()
        );
    }
    assert!(faults.is_empty(), "{} runs fail: {faults:#?}", faults.len());
}

/// Returns one run for each way of consuming the case's rows: the run's name, its setup statement, and the statement to
/// stop.
fn statements_for_case(subject: &CancelServer, case: &Case) -> Vec<(&'static str, String, String)> {
    let query = match &case.sql {
        CaseSql::Query(query) => query,
        CaseSql::Statement(statement) => return vec![("alone", String::new(), statement.clone())],
        CaseSql::GeneratedBy(maker) => return vec![("alone", String::new(), subject.query_column(maker))],
    };
    let fill = |text: &str| text.replace("{with}", &case.with_clause).replace("{query}", query);
    // A cursor cannot have a data-modifying WITH query.
    let suitable =
        CONSUMERS.iter().filter(|consumer| case.with_clause.is_empty() || consumer.setup.is_empty());
    suitable.map(|consumer| (consumer.name, fill(consumer.setup), fill(consumer.statement))).collect()
}

/// Checks that the query's plan still contains the node that the case is meant to test.
fn check_plan(subject: &CancelServer, case: &Case) -> Result<(), String> {
    let (CaseSql::Query(query), Some(shown)) = (&case.sql, &case.expected_plan_text) else { return Ok(()) };
    let plan =
        subject.query_column(&format!("{}; EXPLAIN (COSTS OFF) {} {query}", case.settings, case.with_clause));
    if plan.contains(shown) {
        Ok(())
    } else {
        Err(format!("{}: the plan has no {shown}:\n{plan}", case.name))
    }
}
