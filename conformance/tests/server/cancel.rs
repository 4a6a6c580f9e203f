//! The cancel sweep: runs every kind of plan node endlessly under every kind of consumer, and checks that a timeout, a
//! cancel and a terminate request each stop it. Also covers statements that never finish analysis, planning or EXPLAIN.
//!
//! The cases are in `conformance/cancel`. `CANCEL_ONLY` selects the runs whose names contain its value.

mod cases;
mod subject;

use cases::{Case, Work};
use redoubt_conformance::project_path;
use std::time::Duration;
use subject::{Stop, Subject};

/// The target for the CPU time that a statement uses after a stop request. Runs that exceed it are listed.
const GOAL: Duration = Duration::from_millis(100);

/// A statement that consumes the rows of a query.
struct Consumer {
    name: &'static str,
    /// A setup statement that runs first and is not interrupted.
    before: &'static str,
    statement: &'static str,
}

const fn consumer(name: &'static str, statement: &'static str) -> Consumer {
    Consumer { name, before: "", statement }
}

const DECLARE: &str = "DECLARE c NO SCROLL CURSOR FOR {query}";

const CONSUMERS: [Consumer; 10] = [
    consumer("client", "{with} {query}"),
    consumer("aggregate", "{with} SELECT count(a) FROM ({query} OFFSET 0) counted"),
    consumer("INSERT", "{with} INSERT INTO sink {query}"),
    consumer("CREATE TABLE AS", "CREATE TABLE copied AS {with} {query}"),
    consumer("COPY", "COPY ({with} {query}) TO STDOUT"),
    Consumer { name: "FETCH", before: DECLARE, statement: "FETCH ALL FROM c" },
    Consumer { name: "MOVE", before: DECLARE, statement: "MOVE ALL IN c" },
    consumer("loop", "DO $$ DECLARE r record; BEGIN FOR r IN {with} {query} LOOP END LOOP; END $$"),
    consumer("RETURN QUERY", "SELECT count(*) FROM rows_of($$ {with} {query} $$)"),
    consumer("EXPLAIN ANALYZE", "EXPLAIN (ANALYZE, TIMING OFF) {with} {query}"),
];

#[test]
fn every_node_under_every_consumer() {
    sweep(Duration::from_millis(150), |_, _| true);
}

/// Runs each case once, rotating through the consumers and the stop methods.
#[test]
fn a_slice_of_the_sweep() {
    sweep(Duration::from_millis(30), |case, (run, runs)| run == case % runs);
}

#[test]
fn every_kind_of_node_has_a_case() {
    let source =
        std::fs::read_to_string(project_path("engine/plan/src/node.rs")).expect("the source is there");
    let (_, rest) = source.split_once("pub enum NodeKind {").expect("the file defines NodeKind");
    let variants = rest.lines().take_while(|line| *line != "}").filter_map(|line| {
        let name = line.strip_prefix("    ")?.split(|c: char| !c.is_alphanumeric()).next()?;
        name.starts_with(char::is_uppercase).then_some(name)
    });
    let (variants, cases) = (Vec::from_iter(variants), cases::read("endless.txt"));
    assert!(variants.contains(&"SeqScan"), "the variants were not found: {variants:?}");
    let has_case = |kind: &&str| cases.iter().any(|case| case.node.as_deref() == Some(kind));
    let missing = Vec::from_iter(variants.into_iter().filter(|kind| !has_case(kind)));
    assert!(missing.is_empty(), "conformance/cancel/endless.txt needs a case for {missing:?}");
}

/// Planning would never finish if a rewrite doubled an expression at every level of these chains.
#[test]
fn chains_of_subqueries_are_planned() {
    let (mut subject, mut faults) = (Subject::start("chains"), Vec::new());
    for case in cases::read("chains.txt") {
        let Work::MadeBy(maker) = &case.work else { panic!("{} needs `made by`", case.name) };
        let statement = subject.value_of(maker);
        match subject.answer(&case.settings, &statement) {
            Ok(answer) if case.answer.as_ref().is_none_or(|expected| *expected == answer) => {}
            outcome => faults.push(format!("{}: {outcome:?}", case.name)),
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// Runs the cases, stopping each statement after `delay`. `is_chosen` selects runs by the case's index, the run's index
/// and the case's number of runs.
fn sweep(delay: Duration, is_chosen: fn(usize, (usize, usize)) -> bool) {
    let only = std::env::var("CANCEL_ONLY").unwrap_or_default();
    let mut subject = Subject::start(&format!("cancel-{}", delay.as_millis()));
    let (mut faults, mut times) = (Vec::new(), Vec::new());
    for (number, case) in cases::read("endless.txt").iter().enumerate() {
        faults.extend(check_plan(&subject, case).err());
        let statements = statements_of(&subject, case);
        let runs = statements.len() * Stop::ALL.len();
        let pairs =
            Stop::ALL.iter().flat_map(|stop| statements.iter().map(move |statement| (*stop, statement)));
        for (run, (stop, (consumer, before, statement))) in pairs.enumerate() {
            let name = format!("{}, {consumer}, {stop:?}", case.name);
            if !is_chosen(number, (run, runs)) || !name.contains(&only) {
                continue;
            }
            match subject.stop(&format!("{}; {before}", case.settings), statement, stop, delay) {
                Ok(time) => times.push((time, name)),
                Err(fault) => {
                    println!("{name}: {fault}");
                    faults.push(format!("{name}: {fault}"));
                }
            }
        }
    }
    times.sort();
    for (time, name) in times.iter().filter(|(time, _)| *time > GOAL) {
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

/// Returns the name, the setup statement and the statement to stop, for each consumer that applies to the case.
fn statements_of(subject: &Subject, case: &Case) -> Vec<(&'static str, String, String)> {
    let query = match &case.work {
        Work::Query(query) => query,
        Work::Statement(statement) => return vec![("alone", String::new(), statement.clone())],
        Work::MadeBy(maker) => return vec![("alone", String::new(), subject.value_of(maker))],
    };
    let fill = |text: &str| text.replace("{with}", &case.with).replace("{query}", query);
    // A cursor cannot have a data-modifying WITH query.
    let suitable = CONSUMERS.iter().filter(|consumer| case.with.is_empty() || consumer.before.is_empty());
    suitable.map(|consumer| (consumer.name, fill(consumer.before), fill(consumer.statement))).collect()
}

/// Checks that the query's plan still contains the node that the case is meant to test.
fn check_plan(subject: &Subject, case: &Case) -> Result<(), String> {
    let (Work::Query(query), Some(shown)) = (&case.work, &case.shown) else { return Ok(()) };
    let plan = subject.value_of(&format!("{}; EXPLAIN (COSTS OFF) {} {query}", case.settings, case.with));
    if plan.contains(shown) {
        Ok(())
    } else {
        Err(format!("{}: the plan has no {shown}:\n{plan}", case.name))
    }
}
