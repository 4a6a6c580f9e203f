//! Tests every family of types in every context in which values are compared.
//!
//! A round fills three tables with values of one family, many of them equal but not identical, and runs random
//! statements under random planner settings. Results consist of row numbers and counts, because the plan determines
//! which of several equal values represents a group.

mod families;
mod round;
mod templates;

use super::ageing::{PROGRAM_LIMIT_EXCEEDED, are_both_violation_errors};
use super::{Generator, PlannerSwitches, ReplicaChecker, Servers, TableAger, ViewChecker};
use crate::ComparisonTally;
use crate::raw_client::Message;
use crate::rng::SeededRng;
use crate::side_by_side::{Comparison, SessionPair, compare_responses, first_error, sorted_rows};
use families::{FAMILIES, TYPE_DEFINITIONS_SQL};
use round::FamilyGenerator;

pub const GENERATOR: Generator =
    Generator { name: "types", default_cases: FAMILIES.len() * CASES_PER_ROUND * 2, ages_tables: true, run };

/// The number of statements that run on the same tables.
const CASES_PER_ROUND: usize = 40;
const CASES_PER_SCHEMA_CHANGE: usize = 20;
/// The names of the test tables. Every statement reads the first one.
const TABLE_NAMES: [&str; 3] = ["a", "b", "c"];
/// SQL that disables Memoize and partition pruning in PostgreSQL, which loses rows when it prunes partitions below a
/// Memoize node.
const POSTGRES_WORKAROUND_SQL: &str = "SET enable_memoize = off; SET enable_partition_pruning = off";
/// The plan methods that may be switched off in Redoubt.
const PLANNER_METHOD_NAMES: [&str; 8] =
    ["hashjoin", "mergejoin", "nestloop", "hashagg", "sort", "seqscan", "indexscan", "bitmapscan"];

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut ComparisonTally) -> Result<(), String> {
    let mut both = SessionPair::new(servers, TYPE_DEFINITIONS_SQL)?;
    both.postgres.query(POSTGRES_WORKAROUND_SQL);
    let (mut dice, mut ageing) = (SeededRng::new(seed), TableAger::new(servers, seed, &[])?);
    let mut switches = PlannerSwitches::new(servers, seed);
    let mut replicas = ReplicaChecker::new(servers, seed)?;
    let mut definitions = ViewChecker::new(servers);
    // The view definitions must run in the time zone that the families' setup gives the other sessions.
    definitions.run_query("SET TimeZone = 'America/New_York'")?;
    for (first, family) in (0..cases).step_by(CASES_PER_ROUND).zip(FAMILIES.iter().cycle()) {
        let mut round = FamilyGenerator::new(family, &mut dice);
        let tables = round.create_tables_sql();
        both.execute(&tables)?;
        ageing.age_each_table(&TABLE_NAMES[..1], tally)?;
        for number in first..cases.min(first + CASES_PER_ROUND) {
            if number % CASES_PER_SCHEMA_CHANGE == 0 {
                ageing.randomly_alter_one_table(&TABLE_NAMES, tally)?;
            }
            let role = format!("SET ROLE {}; ", ageing.random_role());
            let (statement, settings) =
                (round.random_statement(), random_settings(round.rng) + &switches.random_settings());
            let (asked, answers) =
                check_statement(&mut both, &mut definitions, &role, &statement, &settings)?;
            tally.record(&format!("{asked}\n  after: {tables}"), answers);
            replicas.record_query(&format!("{role}{settings}{statement}"), sorted_rows);
        }
        replicas.run_round(&TABLE_NAMES, tally)?;
        ageing.unsubscribe(tally)?;
        servers.check_and_record_corruption(tally, &tables, &TABLE_NAMES);
        super::dumps::check_dump(servers, &tables, tally)?;
        tally.schema_change_history.clear();
        both.execute("DROP TABLE a, b, c")?;
    }
    Ok(())
}

fn random_settings(rng: &mut SeededRng) -> String {
    let off = PLANNER_METHOD_NAMES.iter().filter(|_| rng.chance(40));
    off.map(|method| format!("SET enable_{method} = off; ")).collect()
}

/// Compares a statement's result with PostgreSQL's in three ways: in the row executor, in DataFusion (which may reject
/// it), and as a deparsed view. Returns the SQL text that determined the outcome, and the outcome.
fn check_statement(
    both: &mut SessionPair,
    definitions: &mut ViewChecker,
    role: &str,
    statement: &str,
    settings: &str,
) -> Result<(String, Comparison), String> {
    let theirs = run_and_roll_back(&mut both.postgres, &format!("{role}{statement}"))?;
    let by_rows = format!("{role}{settings}SET redoubt.executor = row; {statement}");
    let ours = run_and_roll_back(&mut both.redoubt, &by_rows)?;
    // An index build may hit either a duplicate or an oversized key first.
    let is_too_long =
        |answer| first_error(answer).is_some_and(|error| error.starts_with(PROGRAM_LIMIT_EXCEEDED));
    if (is_too_long(&theirs) || is_too_long(&ours)) && are_both_violation_errors(&theirs, &ours) {
        return Ok((by_rows, Comparison::BothFailed));
    }
    let mut answers = compare_responses(&theirs, &ours, sorted_rows);
    if answers == Comparison::Same && statement.starts_with("SELECT") {
        let by_columns = format!("{role}SET redoubt.executor = datafusion; {statement}");
        let answers =
            compare_responses(&theirs, &run_and_roll_back(&mut both.redoubt, &by_columns)?, sorted_rows);
        if matches!(answers, Comparison::Different(_)) {
            return Ok((by_columns, answers));
        }
    }
    if answers == Comparison::Same {
        answers = definitions.check(&by_rows, &theirs, sorted_rows)?;
    }
    // The row executor must support every statement that PostgreSQL runs.
    Ok((
        by_rows,
        if let Comparison::Unsupported(what) = answers { Comparison::Different(what) } else { answers },
    ))
}

fn run_and_roll_back(client: &mut crate::raw_client::RawClient, text: &str) -> Result<Vec<Message>, String> {
    let answer = client.query(&format!("BEGIN; {text}"));
    if answer.last().is_none_or(|last| last.kind != b'Z') {
        return Err(format!("a server closed the connection on: {text}"));
    }
    client.query("ROLLBACK");
    Ok(answer)
}
